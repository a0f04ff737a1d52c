// Reads that return statuses, whose progress and result must keep their digits.
import { valuesAt } from '../lib/json';
import { request, urlOf } from './client';
import { idPath, scoped, unlessDefault } from './paths';
import { SCANS_MAX, type Query } from './reads';
import type { Matches, Schemas, Source, Status } from './types';

/** After this long, a search shows what it has and lets the user ask for more. */
const SEARCH_MS = 3000;

function exact(status: Schemas['MessageStatus'], response: string, prefix = ''): Status {
  const [progress, result] = valuesAt(response, [`${prefix}progress`, `${prefix}result`]);
  return { ...status, progress, result };
}

export function status({ queue, sub, partition }: Source, id: string): Query<Status> {
  const call = scoped(idPath(queue, id), { subscription: unlessDefault(sub), partition });
  return {
    id: urlOf(call),
    async load(signal) {
      const response = await (await request(call, signal)).text();
      return exact(JSON.parse(response), response);
    },
  };
}

export interface Found {
  subscriptions: Matches[];
  /** The last queue that was searched, if more follow. */
  next?: string | null;
}

/** Searches the namespace's queues, or those that `earlier` has not reached. */
export function find(text: string, earlier: Found = { subscriptions: [] }): Query<Found> {
  const call = scoped('search', { text });
  return {
    id: urlOf(call),
    async load(signal) {
      const [subscriptions, deadline] = [[...earlier.subscriptions], performance.now() + SEARCH_MS];
      let after = earlier.next;
      for (let scans = 0; scans < SCANS_MAX && performance.now() < deadline; scans += 1) {
        const response = await (await request({ ...call, params: { ...call.params, after } }, signal)).text();
        const page: Schemas['AllMatches'] = JSON.parse(response);
        for (const [index, { status, ...rest }] of page.subscriptions.entries())
          subscriptions.push({
            ...rest,
            ...(status && { status: exact(status, response, `subscriptions.${index}.status.`) }),
          });
        after = page.next;
        if (!after) break;
      }
      return { subscriptions, next: after };
    },
  };
}
