// What is known about runs.
import { decode, json } from '../codec';
import type { Span } from '../packer';

export type RunState = 'queued' | 'running' | 'waiting' | 'parked' | 'completed' | 'failed' | 'cancelled';

/** A run's id, or its id and key. Without the key, a call may search all partitions. */
export type RunId = string | { readonly id: string; readonly key?: string | Uint8Array | undefined };

export interface Started {
  readonly id: string;
  readonly key?: string | Uint8Array | undefined;
  /** Whether the workflow already had a run with this id, so that nothing was started. */
  readonly duplicate: boolean;
}

/** An unfinished run that the current code cannot continue. */
export interface Mismatch {
  readonly id: string;
  readonly problem: string;
}

export interface RunInfo {
  readonly id: string;
  readonly key: Uint8Array;
  readonly partition?: number;
  readonly state: RunState;
  readonly startedAt: Date;
  readonly endedAt?: Date;
  readonly waitingFor?: string;
  /** When its sleep, timeout or backoff ends. */
  readonly wakesAt?: Date;
  readonly error?: string;
  /** The name of the worker that executes it. */
  readonly worker?: string;
  /** The number of its signals that the code has not received. */
  readonly unread: number;
  readonly cancelRequested: boolean;
}

/** An entry of a run's journal. */
export interface TimelineEntry {
  readonly number: number;
  readonly at: Date;
  readonly kind: string;
  readonly name?: string;
  /** Parsed JSON, or the bytes of an input that is not JSON. */
  readonly value?: unknown;
  /** The beginning of a step's argument. */
  readonly argument?: string;
  readonly error?: string;
  readonly stack?: string;
  readonly attempt?: number;
  /** Of a wait or a backoff, in milliseconds. */
  readonly duration?: number;
  readonly queue?: string;
  readonly id?: string;
  readonly unread: boolean;
}

export interface RunDetails extends RunInfo {
  readonly result?: unknown;
  readonly stack?: string;
  /** The id of the earlier run of its key, for which it waits. */
  readonly behind?: string;
  readonly timeline: TimelineEntry[];
}

function valueOf(body: Uint8Array): unknown {
  try {
    return decode(json(), body, 'the value');
  } catch {
    return body;
  }
}

function field(name: string, value: unknown, data: Uint8Array): unknown {
  if (name.endsWith('at_ms')) return new Date(value as number);
  if (name === 'key') return data.subarray(...(value as Span));
  if (name === 'value' || name === 'result') return valueOf(data.subarray(...(value as Span)));
  return name === 'timeline' ? (value as object[]).map((entry) => fromWire(entry, data)) : value;
}

/** @internal Converts a run or an entry. What is not set is left out. */
export function fromWire<T>(wire: object, data: Uint8Array): T {
  const camel = (name: string) =>
    name.replace(/_ms$/, '').replace(/_(.)/g, (_, it: string) => it.toUpperCase());
  const given = Object.entries(wire).filter(([, value]) => value !== null);
  return Object.fromEntries(given.map(([name, value]) => [camel(name), field(name, value, data)])) as T;
}
