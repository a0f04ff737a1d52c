import { path, type Params } from '../../lib/query';
import type { Options } from '../../lib/shell';
import { runPath, scoped } from '../paths';
import type { RunName } from '../types';
import type { Command } from './command';

const post = (run: RunName, rest: string, params: Params) => ({
  method: 'POST',
  ...scoped(`${runPath(run)}/${rest}`, { ...params, partition: run.partition }),
});

/** The command line selects a run's partition by its key. */
function cli(verb: string, run: RunName, options: Options, ...operands: string[]): Command['cli'] {
  const key = typeof run.partition === 'number' ? (run.key ?? undefined) : undefined;
  return {
    name: `workflow ${verb}`,
    operands: [run.workflow, run.id, ...operands],
    options: { partition: undefined, key, ...options },
  };
}

export const signalRun = (run: RunName, event: string, jsonText: string, signalId?: string): Command => ({
  call: { ...post(run, path`events/${event}`, { signal_id: signalId }), jsonText },
  cli: cli('signal', run, { 'signal-id': signalId }, event, jsonText),
});

export const resumeRun = (run: RunName, ignoresArguments: boolean): Command => ({
  call: post(run, 'resume', { ignore_arguments: ignoresArguments || undefined }),
  cli: cli('resume', run, { 'ignore-arguments': ignoresArguments }),
});

export const cancelRun = (run: RunName, force: boolean): Command => ({
  call: post(run, 'cancel', { force: force || undefined }),
  cli: cli('cancel', run, { force }),
});
