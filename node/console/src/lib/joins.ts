// The records of fan-ins and events, in the format of `node/machine/src/joins.rs`.
import type { Entry } from '../api/types';
import { fromBase64 } from './bytes';

export const FAN_IN_PREFIX = 'fan-in/';
export const EVENT_PREFIX = 'event/';

const CHILDREN_MAX = 100_000;
const MISSING_MAX = 10;
/** A waiter's record expires this long after its timeout. */
const KEPT_MS = 7 * 86_400_000;

export interface Children {
  done: number;
  of: number;
  /** At most the first ten. */
  missing: number[];
}

export interface Join {
  key: string;
  name: string;
  /** `ended`: the waiter is gone before its timeout, which its record does not show. */
  state: 'open' | 'complete' | 'timed_out' | 'waiting' | 'ended' | 'early' | 'late' | 'delivered';
  /** Set for a fan-in. */
  children?: Children;
  /** The queue that waits. */
  queue?: string;
  /** When it times out. */
  until?: string;
  /** The waiter is a delayed message. */
  hasTimer?: boolean;
  /** The JSON of an event that nobody has received. */
  value?: string;
}

type Fields = Record<string, unknown>;
type Parsed = Omit<Join, 'key' | 'name'> | undefined;

const fields = (value: unknown): Fields => (typeof value === 'object' && value ? (value as Fields) : {});
const text = (value: unknown) => (typeof value === 'string' && value ? value : undefined);
const time = (ms: unknown) => (typeof ms === 'number' && ms > 0 ? new Date(ms).toISOString() : undefined);

/** The name of the event that a key or a message's id stands for. */
export const eventName = (id?: string | null): string | undefined =>
  id?.startsWith(EVENT_PREFIX) ? id.slice(EVENT_PREFIX.length) : undefined;

function childrenOf({ of, done }: Fields): Children | undefined {
  if (typeof of !== 'number' || !Number.isInteger(of) || of < 1 || of > CHILDREN_MAX) return undefined;
  if (typeof done !== 'string') return undefined;
  const bits = fromBase64(done);
  const children: Children = { done: 0, of, missing: [] };
  for (let index = 0; index < of; index += 1) {
    if ((bits[index >> 3] ?? 0) & (1 << (index & 7))) children.done += 1;
    else if (children.missing.length < MISSING_MAX) children.missing.push(index);
  }
  return children;
}

function fanIn(json: unknown): Parsed {
  const { fan_in, timed_fan_in, expired_fan_in } = fields(json);
  const timed = fields(timed_fan_in);
  const stored = fields(fan_in ?? expired_fan_in ?? timed.children);
  const children = childrenOf(stored);
  if (!children) return undefined;
  const state = children.done === children.of ? 'complete' : 'open';
  const until = time(fields(timed.timeout).due_ms);
  return { state: expired_fan_in ? 'timed_out' : state, children, queue: text(stored.queue), until };
}

function event(json: unknown, expires_at: Entry['expires_at']): Parsed {
  if (json === 'delivered') return { state: 'delivered' };
  const { early, late, waiting, waiting_without_timer } = fields(json);
  if (typeof early === 'string') return { state: 'early', value: early };
  if (typeof late === 'string') return { state: 'late', value: late };
  const waiter = fields(waiting ?? waiting_without_timer);
  const queue = text(waiter.queue);
  if (!queue) return undefined;
  const until = time(waiter.due_ms) ?? time(Date.parse(expires_at ?? '') - KEPT_MS);
  return { state: 'waiting', queue, until, hasTimer: Boolean(waiting) };
}

/** The record in a key, if it holds one. Users can write anything there. */
export function joinOf({ key, value, expires_at }: Entry): Join | undefined {
  const prefix = [FAN_IN_PREFIX, EVENT_PREFIX].find((it) => key.startsWith(it));
  if (!prefix || !value) return undefined;
  try {
    const json: unknown = JSON.parse(value);
    const parsed = prefix === FAN_IN_PREFIX ? fanIn(json) : event(json, expires_at);
    return parsed && { key, name: key.slice(prefix.length), ...parsed };
  } catch {
    // Not JSON, not Base64, or not a time.
    return undefined;
  }
}

/** A waiter's record does not change at its timeout, so the time decides. */
export function stateAt({ state, until }: Join, now: number): Join['state'] {
  const isOver = until !== undefined && Date.parse(until) <= now;
  return isOver && (state === 'waiting' || state === 'ended') ? 'timed_out' : state;
}
