import { exchangePath, queuePath, unlessDefault } from '../api/paths';
import type { RunName, Source } from '../api/types';
import { keyOf, type Keyed } from '../lib/keys';
import { path, type Params } from '../lib/query';
import { link } from './route.svelte';

/** Without a subscription, the screen picks `default`, or else the first. */
export const queueLink = (
  { queue, sub, partition }: Partial<Source> & { queue: string },
  view = '',
  params: Params = {},
) => link(queuePath(queue) + (view && `/${view}`), { sub: sub && unlessDefault(sub), partition, ...params });

export const keyLink = (source: Source, keyed: Keyed) => queueLink(source, 'key', keyOf(keyed));

export const exchangeLink = (exchange: string) => link(exchangePath(exchange));

export const workflowLink = (workflow: string, params: Params = {}) => link(path`workflows/${workflow}`, params);

export const runLink = ({ workflow, id, partition }: RunName) => link(path`workflows/${workflow}/${id}`, { partition });

export const searchLink = (text: string) => link('search', { text });

/** The status of an id, which outlives its message. */
export const statusLink = (source: Source, id: string) => queueLink(source, 'messages', { id, state: 'any' });
