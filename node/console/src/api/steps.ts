// Finds out why the steps on queues, and the children, of a run do not finish.
import { track, type OpenCall } from '../lib/calls';
import { send, urlOf } from './client';
import { status } from './find';
import { runPath, scoped } from './paths';
import { queue, SCANS_MAX, type Query } from './reads';
import type { RunName, Schemas } from './types';

/** As in the command line. */
export const LOOKUPS_MAX = 8;
const LOOKUP_MS = 4000;

export interface StuckStep extends OpenCall {
  kind: 'missing' | 'parked' | 'withKey' | 'retrying' | 'paused' | 'unserved';
  isChild?: boolean;
  reason?: string;
}

async function lookUp(call: OpenCall, signal: AbortSignal): Promise<StuckStep | undefined> {
  const [{ state, attempt, with_key, failures }, { settings, subscriptions }] = await Promise.all([
    status({ queue: call.queue, sub: 'default' }, call.id).load(signal),
    queue(call.queue).load(signal),
  ]);
  const sub = subscriptions.find((it) => it.name === 'default');
  const step = { ...call, isChild: Boolean(settings.workflow) };
  const reason = failures.at(-1)?.reason;
  if (with_key) return { ...step, kind: 'withKey' };
  if (state === 'parked' || (state === 'retrying' && attempt > 1)) return { ...step, kind: state, reason };
  if (state === 'ready' && sub?.paused) return { ...step, kind: 'paused' };
  if (state === 'ready' && sub?.stats.consumers === 0) return { ...step, kind: 'unserved' };
}

/** Reads the journal once, and then only its new entries. `startedAt` tells runs apart that reuse an id. */
export function stuckSteps(run: RunName, startedAt: string): Query<{ stuck: StuckStep[]; open: number }> {
  const call = scoped(runPath(run), { partition: run.partition });
  const open = new Map<string, OpenCall>();
  let from = 0;

  async function catchUp(signal?: AbortSignal): Promise<boolean> {
    for (let scans = 0; scans < SCANS_MAX; scans += 1) {
      const { timeline, next } = await send<Schemas['RunTimeline']>(
        { ...call, params: { ...call.params, from } },
        signal,
      );
      track(open, timeline);
      from = next ?? (timeline.at(-1)?.number ?? from - 1) + 1;
      if (!next) return true;
    }
    return false;
  }

  return {
    id: `${urlOf(call)} ${startedAt}`,
    async load(signal) {
      if (!(await catchUp(signal))) return { stuck: [], open: 0 };
      const calls = [...open.values()].sort((a, b) => Number(b.isMissing) - Number(a.isMissing));
      const limited = AbortSignal.any([AbortSignal.timeout(LOOKUP_MS), ...(signal ? [signal] : [])]);
      // A lookup fails if the message has just finished, or if the user may not read its queue.
      const check = async (it: OpenCall): Promise<StuckStep | undefined> =>
        it.isMissing ? { ...it, kind: 'missing' } : lookUp(it, limited).catch(() => undefined);
      const found = await Promise.all(calls.slice(0, LOOKUPS_MAX).map(check));
      return { stuck: found.filter((it) => it !== undefined), open: calls.length };
    },
  };
}
