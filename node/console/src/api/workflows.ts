// Finds the workflows among the queues.
import { asApiError, type ApiError } from './client';
import * as reads from './reads';
import { runs } from './runs';
import type { Schemas } from './types';

/** How many queues one page of workflows is chosen from. */
const QUEUES_MAX = 10_000;

type QueueRow = Schemas['QueueRow'];

export interface WorkflowRow extends QueueRow {
  counts?: Schemas['RunCounts'];
  /** Why it has no counts. */
  error?: ApiError;
}

/** Keeps those of the queues that are workflows. */
export function among(names: string[]): reads.Query<string[]> {
  async function isWorkflow(name: string, signal?: AbortSignal) {
    const { queues } = await reads.queues({ contains: name }).load(signal);
    return queues.some((it) => it.name === name && it.workflow);
  }
  return {
    id: JSON.stringify(names),
    async load(signal) {
      const found = await Promise.all(names.map((name) => isWorkflow(name, signal)));
      return names.filter((_, index) => found[index]);
    },
  };
}

async function counted(queue: QueueRow, signal?: AbortSignal): Promise<WorkflowRow> {
  try {
    // Every page has all counts, and one of a finished state needs no scan.
    return { ...queue, counts: (await runs(queue.name, 'cancelled', undefined, 1).load(signal)).counts };
  } catch (thrown) {
    signal?.throwIfAborted();
    return { ...queue, error: asApiError(thrown) };
  }
}

/** A page may be short, or even empty, although more follow. */
export function list(contains?: string, after?: string): reads.Query<{ workflows: WorkflowRow[]; next?: string }> {
  const listing = reads.queues({ contains, after, limit: QUEUES_MAX });

  return {
    id: listing.id,
    async load(signal) {
      const { queues, more } = await listing.load(signal);
      const candidates = queues.filter((it) => it.workflow);
      const page = candidates.slice(0, reads.PAGE_ROWS);
      const workflows = await Promise.all(page.map((it) => counted(it, signal)));
      const last = page.length < candidates.length ? page.at(-1) : more ? queues.at(-1) : undefined;
      return { workflows, next: last?.name };
    },
  };
}

/** Splits `WORKFLOW/ID`. Both parts may contain slashes, so the names of the queues decide. */
export function splitRun(text: string): reads.Query<{ workflow: string; id: string } | null> {
  const listing = reads.queues({ contains: text.split('/')[0] });
  return {
    id: text,
    async load(signal) {
      const { queues } = await listing.load(signal);
      const named = queues.filter((it) => it.workflow && text.startsWith(`${it.name}/`));
      const [workflow, other] = named.map((it) => it.name);
      return workflow && !other ? { workflow, id: text.slice(workflow.length + 1) } : null;
    },
  };
}
