import { path, type Params } from '../lib/query';
import { route } from '../state/route.svelte';
import type { RunName, Source } from './types';

export const exchangePath = (exchange: string) => path`exchanges/${exchange}`;
export const queuePath = (queue: string) => path`queues/${queue}`;
export const subPath = ({ queue, sub }: Source) => path`queues/${queue}/subscriptions/${sub}`;
export const messagePath = (queue: string, position: number | string) => path`queues/${queue}/messages/${position}`;
export const idPath = (queue: string, id: string) => path`queues/${queue}/ids/${id}`;
export const runsPath = (workflow: string) => path`workflows/${workflow}/runs`;
export const runPath = ({ workflow, id }: RunName) => path`workflows/${workflow}/runs/${id}`;

export const unlessDefault = (name: string) => (name === 'default' ? undefined : name);

/** A path in the selected namespace. Routes of the whole cluster reject the parameter. */
export const scoped = (path: string, params: Params = {}) => ({
  path,
  params: { ...params, namespace: unlessDefault(route.namespace) },
});

/** A path in the partition that the screen shows, if any. */
export const local = (path: string, params: Params = {}) => scoped(path, { ...params, partition: route.partition });

/** A path below a subscription, in the source's partition if it has one. */
export const below = (source: Source, rest: string, params: Params = {}) =>
  scoped(`${subPath(source)}/${rest}`, { ...params, partition: source.partition });
