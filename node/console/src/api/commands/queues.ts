import type { Options } from '../../lib/shell';
import { duration } from '../../lib/units';
import { queuePath, scoped, subPath } from '../paths';
import type { QueueSettings, Source, SubscriptionOptions, SubscriptionSettings } from '../types';
import type { Command } from './command';

/** With a revision it updates, unless someone else changed the settings first. Without one it creates. */
function put(path: string, json: unknown, revision?: number) {
  const headers = revision === undefined ? undefined : { 'If-Match': `"${revision}"` };
  return { method: 'PUT', ...scoped(path), headers, json };
}

export const putQueue = (queue: string, settings: QueueSettings, options: Options, revision?: number): Command => ({
  call: put(queuePath(queue), settings, revision),
  cli: { name: revision ? 'queue update' : 'queue create', operands: [queue], options },
});

export const putSub = (
  source: Source,
  settings: SubscriptionSettings,
  options: Options,
  revision?: number,
): Command => ({
  call: put(subPath(source), settings, revision),
  cli: { name: revision ? 'sub update' : 'sub create', operands: [source.queue, source.sub], options },
});

/** The request replaces all options, so the command line names them all. */
export const putSubOptions = (source: Source, json: SubscriptionOptions): Command => ({
  call: put(`${subPath(source)}/options`, json),
  cli: {
    name: 'sub update',
    operands: [source.queue, source.sub],
    options: {
      rate: json.rate ? `${json.rate}/${duration.write(json.rate_period_ms || 1000)}` : 0,
      burst: json.burst || undefined,
      'max-concurrency': json.max_concurrency ?? 0,
      'limit-per': json.limit_per ?? '',
      'keep-status': duration.write(json.keep_status_ms ?? 0),
    },
  },
});

export const purgeQueue = (queue: string): Command => ({
  call: { method: 'POST', ...scoped(`${queuePath(queue)}/purge`) },
  cli: { name: 'queue purge', operands: [queue] },
});

export const deleteQueue = (queue: string): Command => ({
  call: { method: 'DELETE', ...scoped(queuePath(queue)) },
  cli: { name: 'queue delete', operands: [queue] },
});

export const deleteSub = (source: Source): Command => ({
  call: { method: 'DELETE', ...scoped(subPath(source)) },
  cli: { name: 'sub delete', operands: [source.queue, source.sub] },
});

export const switchSub = (source: Source, action: 'pause' | 'resume'): Command => ({
  call: { method: 'POST', ...scoped(`${subPath(source)}/${action}`) },
  cli: { name: `sub ${action}`, operands: [source.queue, source.sub] },
});
