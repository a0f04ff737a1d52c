// Tracks which steps on queues, and which children, a run still waits for.
import type { TimelineEntry } from '../api/types';

export interface OpenCall {
  step: string;
  queue: string;
  id: string;
  /** Its message was purged, or its subscription was moved or deleted. */
  isMissing: boolean;
}

const ENDINGS = ['returned', 'rejected', 'step_failed', 'step_cancelled'];

/** Applies the next entries of a journal to the open calls, which are keyed by step. */
export function track(open: Map<string, OpenCall>, entries: Pick<TimelineEntry, 'kind' | 'name' | 'queue' | 'id'>[]) {
  for (const { kind, name, queue, id } of entries) {
    const step = name ?? '';
    const call = open.get(step);
    if (kind === 'started') open.clear();
    else if (kind === 'called' && queue && id) open.set(step, { step, queue, id, isMissing: false });
    else if (kind === 'missing' && call) open.set(step, { ...call, isMissing: true });
    else if (ENDINGS.includes(kind)) open.delete(step);
  }
}
