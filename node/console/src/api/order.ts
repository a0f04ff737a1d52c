// Everything about one order: its messages, its fan-ins and events, and the messages that wait for those events.
import { EVENT_PREFIX, eventName, FAN_IN_PREFIX, joinOf, type Join } from '../lib/joins';
import { keptMessage } from '../lib/kept';
import { hasWord, isPartOf } from '../lib/words';
import { asApiError, send } from './client';
import { find, status, type Found } from './find';
import { scoped } from './paths';
import type { Query } from './reads';
import type { Content, Schemas } from './types';

/** Keys of each kind that are read to find the text inside a name. */
const KEYS_MAX = 1000;
const JOINS_MAX = 20;
/** Each one searches all queues. */
const WAITS_MAX = 5;

export interface Order {
  found: Found;
  joins: Join[];
  /** The messages with the id of each event. */
  waits: { id: string; found: Found }[];
  /** Some fan-ins, events or waits were left out. */
  isCut: boolean;
}

/** Keys of partition 0, or `undefined` if the user may not read them or no key can begin like that. */
async function keys(prefix: string, limit: number, signal?: AbortSignal) {
  try {
    return await send<Schemas['Entries']>(scoped('kv', { prefix, limit }), signal);
  } catch (thrown) {
    if ([400, 403].includes(asApiError(thrown).status)) return undefined;
    throw thrown;
  }
}

const mentions = ({ id, key, headers, body }: Content, text: string) =>
  [id, key, ...Object.values(headers).flat()].includes(text) || hasWord(body ?? '', text);

async function records(prefix: string, text: string, signal?: AbortSignal) {
  const all = await keys(prefix, KEYS_MAX, signal);
  // A narrower prefix reaches beyond that page, and may be all that the user's grant covers.
  const near = all && !all.more ? undefined : await keys(prefix + text, KEYS_MAX, signal);
  const read = [...(near?.entries ?? []), ...(all?.entries ?? [])];
  const byName = read.filter(({ key }) => key === text || isPartOf(key.slice(prefix.length), text));
  const byMessage = read.filter((it) => {
    const message = keptMessage(it);
    return message && mentions(message, text);
  });
  return { entries: [...byName, ...byMessage], isCut: Boolean(all?.more || near?.more), isDenied: !all && !near };
}

/** The ids of waiters that the text names by their key, a header or their body. */
function waitersIn({ subscriptions }: Found, text: string): string[] {
  return subscriptions
    .flatMap((it) => it.messages)
    .filter((it) => mentions(it, text))
    .flatMap(({ id }) => (id && eventName(id) !== undefined ? [id] : []));
}

/** A cancelled or purged waiter leaves its record as it was. */
async function checked(join: Join, waits: Order['waits'], signal?: AbortSignal): Promise<Join> {
  const isMissing = waits.find((it) => it.id === join.key)?.found.subscriptions.length === 0;
  if (!join.hasTimer || !join.queue || !isMissing) return join;
  const isGone = await status({ queue: join.queue, sub: 'default' }, join.key)
    .load(signal)
    .then(
      () => false,
      (thrown) => ['UNKNOWN_MESSAGE', 'UNKNOWN_QUEUE'].includes(asApiError(thrown).problem?.reason ?? ''),
    );
  return isGone ? { ...join, state: 'ended' } : join;
}

/** Searches the namespace, or goes on where `earlier` stopped. */
export function order(text: string, earlier?: Order): Query<Order> {
  const search = (what: string, before: Found | undefined, signal?: AbortSignal) =>
    before && !before.next ? before : find(what, before).load(signal);

  async function load(signal?: AbortSignal): Promise<Order> {
    const [found, fanIns, events] = await Promise.all([
      search(text, earlier?.found, signal),
      records(FAN_IN_PREFIX, text, signal),
      records(EVENT_PREFIX, text, signal),
    ]);
    const guess = events.isDenied ? [EVENT_PREFIX + text] : [];
    const recorded = events.entries.filter(joinOf).map((it) => it.key);
    const ids = [...new Set([...recorded, ...waitersIn(found, text), ...guess])];
    const lookups = ids.slice(0, WAITS_MAX).map(async (id) => {
      const before = earlier?.waits.find((it) => it.id === id)?.found;
      const [messages, page] = await Promise.all([
        // A guessed id may be too long to be one.
        Promise.resolve(id === text ? found : search(id, before, signal)).catch((thrown): Found => {
          if (asApiError(thrown).status === 400) return { subscriptions: [] };
          throw thrown;
        }),
        recorded.includes(id) || events.isDenied ? undefined : keys(id, 1, signal),
      ]);
      return { id, found: messages, entries: page?.entries.filter((it) => it.key === id) ?? [] };
    });
    const waits = await Promise.all(lookups);
    const entries = [...fanIns.entries, ...events.entries, ...waits.flatMap((it) => it.entries)];
    const all = [...new Map(entries.map((it) => [it.key, it])).values()].flatMap((it) => joinOf(it) ?? []);
    const joins = await Promise.all(all.slice(0, JOINS_MAX).map((it) => checked(it, waits, signal)));
    const isCut = fanIns.isCut || events.isCut || all.length > JOINS_MAX || ids.length > WAITS_MAX;
    return { found, joins, waits, isCut };
  }

  return { id: find(text).id, load };
}

/** The last queue that every search has reached, if more follow. */
export const nextOf = ({ found, waits }: Order): string | undefined =>
  [found, ...waits.map((it) => it.found)].flatMap((it) => it.next ?? []).sort()[0];
