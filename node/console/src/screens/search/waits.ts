// A wait leaves a record and up to two messages, and any of them may be gone. Together they tell how it ended.
import type { Join } from '../../lib/joins';
import { waitOf, type Wait } from '../../lib/waits';
import type { Step } from './timeline';

/** A signal, or a timeout in another partition, publishes the timer's message again without its delay. */
function replaces(later: Step, timer: Step): boolean {
  const isSame = later.id === timer.id && later.source.queue === timer.source.queue;
  const isOther = later.position !== timer.position || later.source.partition !== timer.source.partition;
  return isSame && isOther && later.published_at >= timer.published_at && !later.content?.delay_ms;
}

function ending(step: Step, steps: Step[], record: Join | undefined, now: number): Wait['phase'] {
  const { content, progress, published_at } = step;
  const isCancelled = progress.outcome === 'cancelled';
  if ((content || isCancelled) && steps.some((it) => replaces(it, step))) return 'replaced';
  if (isCancelled) return 'over';
  if (record?.state === 'delivered') return content ? 'replaced' : 'event';
  if (content) return Date.parse(published_at) + (content.delay_ms ?? 0) <= now ? 'timeout' : 'over';
  const hasFired = progress.state !== 'done' || progress.outcome === 'acknowledged';
  return record && record.state !== 'early' && hasFired ? 'timeout' : 'over';
}

export const withWaits = (steps: Step[], joins: Join[], now: number): Step[] =>
  steps.map((step) => {
    const wait = waitOf(step.id, step.progress, step.content);
    if (wait?.phase !== 'over') return { ...step, wait };
    const record = joins.find((it) => it.key === step.id);
    return { ...step, wait: { ...wait, phase: ending(step, steps, record, now) } };
  });

/** Corrects a waiter's record by its timer, which may have been rescheduled or cancelled. */
export function withTimer(join: Join, steps: Step[]): Join {
  const own = steps.filter((it) => it.id === join.key && it.source.queue === join.queue);
  if (join.state !== 'waiting' || !join.hasTimer || own.length === 0) return join;
  const timer = own.find((it) => it.wait?.phase === 'waiting');
  if (timer) return { ...join, until: timer.progress.due_at ?? join.until };
  return { ...join, state: own.some((it) => it.wait?.phase === 'timeout') ? 'timed_out' : 'ended', until: undefined };
}
