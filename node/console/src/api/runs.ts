// Reads the runs of a workflow, and their journals.
import { valuesAt } from '../lib/json';
import { request, send, urlOf } from './client';
import { runPath, runsPath, scoped } from './paths';
import { PAGE_ROWS, SCANS_MAX, type Query } from './reads';
import type { RunName, RunPage, Schemas } from './types';

export function runs(workflow: string, state?: string, after?: string, limit = PAGE_ROWS): Query<Schemas['Runs']> {
  const call = scoped(runsPath(workflow), { state, after, limit, partial: true });
  return {
    id: urlOf(call),
    async load(signal) {
      let page = await send<Schemas['Runs']>(call, signal);
      // The node bounds its scan for a state, so a page may be empty although more follow.
      for (let scans = 1; page.next && page.runs.length === 0 && scans < SCANS_MAX; scans += 1) {
        page = await send({ ...call, params: { ...call.params, after: page.next } }, signal);
      }
      return page;
    },
  };
}

export function run(name: RunName, from?: string, limit = PAGE_ROWS): Query<RunPage> {
  const call = scoped(runPath(name), { from, limit, partition: name.partition });
  return {
    id: urlOf(call),
    async load(signal) {
      const response = await (await request(call, signal)).text();
      const page: Schemas['RunTimeline'] = JSON.parse(response);
      const paths = page.timeline.map((_, index) => `timeline.${index}.value`);
      const [result, ...values] = valuesAt(response, ['result', ...paths]);
      return { ...page, result, timeline: page.timeline.map((entry, index) => ({ ...entry, value: values[index] })) };
    },
  };
}
