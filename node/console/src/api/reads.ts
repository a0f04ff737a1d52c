import type { Bytes } from '../lib/bytes';
import type { Params } from '../lib/query';
import { isSharded } from '../lib/shards';
import { asApiError, send, sendForBytes, urlOf, type Call } from './client';
import type { OpenApi } from './openapi';
import { below, exchangePath, local, messagePath, queuePath, scoped } from './paths';
import type { Cluster, KafkaOffset, Schemas, Source } from './types';

/** Something to load. Queries with the same id load the same thing. */
export interface Query<T> {
  id: string;
  load(signal?: AbortSignal): Promise<T>;
}

export const PAGE_ROWS = 100;
export const PAGE_MESSAGES = 50;
export const PREVIEW_BYTES = 160;
export const FIELDS_BYTES = 16 * 1024;
export const BODY_PAGE_BYTES = 64 * 1024;
/** One request scans at most 20,000 messages; this many are made before the user has to ask for more. */
export const SCANS_MAX = 10;

export const query = <T>(call: Call): Query<T> => ({ id: urlOf(call), load: (signal) => send<T>(call, signal) });
const get = <Name extends keyof Schemas>(call: Call) => query<Schemas[Name]>(call);

/** Follows `next`, and merges the pages, until `isEnough` or the bound. */
function scan<T extends { next?: number | null }>(
  call: Call,
  merge: (all: T, page: T) => T,
  isEnough?: (all: T) => boolean,
): Query<T> {
  return {
    id: urlOf(call),
    async load(signal) {
      let all = await send<T>(call, signal);
      for (let scans = 1; all.next && scans < SCANS_MAX && !isEnough?.(all); scans += 1) {
        all = merge(all, await send<T>({ ...call, params: { ...call.params, from: all.next } }, signal));
      }
      return all;
    },
  };
}

export const identity = () => get<'Identity'>({ path: 'session' });
export const shards = () => get<'Shards'>({ path: 'shards' });
export const clusterLoad = () => get<'Load'>({ path: 'cluster/load' });
export const namespaces = (after?: string) => get<'Namespaces'>({ path: 'namespaces', params: { after } });
export const users = (after?: string) => get<'Users'>({ path: 'users', params: { after } });
export const audit = (params: Params) => get<'AuditLog'>({ path: 'audit', params: { ...params, limit: PAGE_ROWS } });
export const openApi = () => query<OpenApi>({ path: 'openapi.json' });

export const cluster = (): Query<Cluster> => ({
  id: 'cluster',
  async load(signal) {
    // During an upgrade, a load balancer may pick a node whose release has no shards.
    const unlessMissing = (thrown: unknown) => (asApiError(thrown).status === 404 ? undefined : Promise.reject(thrown));
    const [status, layout] = await Promise.all([
      send<Schemas['Cluster']>({ path: 'cluster' }, signal),
      shards().load(signal).catch(unlessMissing),
    ]);
    return layout && isSharded(layout) ? { ...status, layout } : status;
  },
});

export const overview = () => get<'Overview'>(scoped('overview', { partial: true }));
export const queues = (params: Params) => get<'Queues'>(scoped('queues', { ...params, partial: true }));
export const queue = (name: string) => get<'Queue'>(scoped(queuePath(name), { partial: true }));
export const queueOptions = (name: string) => get<'QueueOptions'>(scoped(`${queuePath(name)}/options`));
export const exchanges = (after?: string) => get<'Exchanges'>(scoped('exchanges', { after }));
export const bindings = (exchange: string) => get<'Bindings'>(scoped(`${exchangePath(exchange)}/bindings`));
export const explain = (source: Source) => get<'Explanation'>(below(source, 'explain'));
export const schedules = (after?: string) => get<'Schedules'>(scoped('schedules', { after }));
export const producers = (after?: string) => get<'Producers'>(scoped('producers', { after }));
export const connections = (params: Params) => get<'Connections'>(scoped('connections', params));
export const kafkaGroups = (group?: string) =>
  query<{ offsets: KafkaOffset[]; more?: boolean }>(scoped('kafka-groups', { group }));
export const entries = (params: Params) => get<'Entries'>(local('kv', { ...params, limit: PAGE_ROWS }));

export const rates = (source: Source | undefined, span: string) =>
  get<'RateHistory'>(source ? below(source, 'rates', { span }) : scoped('rates', { span }));

export const consumers = (source?: Source, after?: string) =>
  get<'Consumers'>(source ? below(source, 'consumers') : scoped('consumers', { after }));

export const message = (queue: string, position: string) =>
  get<'MessageDetail'>(local(messagePath(queue, position), { max_body_bytes: BODY_PAGE_BYTES }));

export function body(queue: string, position: number | string): Query<Bytes> {
  const call = local(`${messagePath(queue, position)}/body`);
  return { id: urlOf(call), load: (signal) => sendForBytes(call, signal) };
}

export const trace = (queue: string, position: number) =>
  scan<Schemas['MessageTrace']>(local(`${messagePath(queue, position)}/trace`), (all, page) => ({
    events: [...all.events, ...page.events],
    next: page.next,
  }));

export const search = (source: Source, params: Params, count = PAGE_MESSAGES, bodyBytes = PREVIEW_BYTES) =>
  scan<Schemas['FoundMessages']>(
    below(source, 'messages', { ...params, count, max_body_bytes: bodyBytes }),
    (all, page) => ({ messages: [...all.messages, ...page.messages], next: page.next }),
    (all) => all.messages.length >= count,
  );

export const parkedKinds = (source: Source) =>
  scan<Schemas['ParkedReasons']>(below(source, 'parked', { by_kind: true }), (all, page) => {
    const reasons = new Map(all.reasons.map((it) => [it.reason, it]));
    for (const it of page.reasons) {
      const known = reasons.get(it.reason);
      const last_failed_at = [known?.last_failed_at, it.last_failed_at].filter(Boolean).sort().at(-1);
      reasons.set(it.reason, known ? { ...known, messages: known.messages + it.messages, last_failed_at } : it);
    }
    return { reasons: [...reasons.values()], with_key: all.with_key + page.with_key, next: page.next };
  });
