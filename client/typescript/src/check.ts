// Checks arguments and converts them to what the addon takes. The addon would reject a whole batch for one
// bad argument, and would take NaN, which JSON turns into null, for an absent one.
import { isDate, isUint8Array } from 'node:util/types';
import { invalid } from './failure';
import type { Packer } from './packer';

export type Check<T = unknown> = (value: unknown, name: string, packer?: Packer) => T;

export const MILLIS_MAX = 1000 * 365 * 86_400_000;

/** Does not show the value, which may be a secret. */
export function expected(name: string, what: string): never {
  throw invalid(`${name} must be ${what}`);
}

export const string: Check<string> = (value, name) => {
  if (typeof value !== 'string') expected(name, 'a string');
  return value.isWellFormed() ? value : expected(name, 'a string without lone surrogates');
};

export const nonEmpty: Check<string> = (value, name) =>
  string(value, name) || expected(name, 'a non-empty string');

export const boolean: Check<boolean> = (value, name) =>
  typeof value === 'boolean' ? value : expected(name, 'a boolean');

export function integer(min: number, max: number): Check<number> {
  return (value, name) =>
    typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max
      ? value
      : expected(name, `an integer from ${min} to ${max}`);
}

export const u32 = integer(0, 2 ** 32 - 1);
export const count = integer(0, Number.MAX_SAFE_INTEGER);

export const PARTITIONS_MAX = 1024;
export const partition = integer(0, PARTITIONS_MAX - 1);
export const partitions = integer(0, PARTITIONS_MAX);

export const big: Check<string> = (value, name) =>
  typeof value === 'bigint' && BigInt.asUintN(64, value) === value
    ? String(value)
    : expected(name, 'an unsigned 64-bit bigint');

export const millis: Check<number> = (value, name) =>
  typeof value === 'number' && value >= 0 && value <= MILLIS_MAX
    ? value
    : expected(name, 'a number of milliseconds, from 0 to 1000 years');

export const millisPair: Check = (value, name) =>
  Array.isArray(value) && value.length === 2
    ? [millis(value[0], name), millis(value[1], name)]
    : expected(name, 'two numbers of milliseconds');

export const date: Check<number> = (value, name) =>
  isDate(value) && +value >= 0 && +value <= MILLIS_MAX ? +value : expected(name, 'a Date from 1970 to 2968');

export const blob: Check = (value, name, packer) => {
  if (isUint8Array(value)) return packer!.add(value);
  return typeof value === 'string'
    ? packer!.add(string(value, name))
    : expected(name, 'a string or a Uint8Array');
};

function record(value: unknown, name: string): Record<string, unknown> {
  // Not a Map, an array or a bare AbortSignal, which would look like an empty object.
  if (Object.prototype.toString.call(value) !== '[object Object]') expected(name, 'a plain object');
  return value as Record<string, unknown>;
}

export const headers: Check = (value, name, packer) =>
  Object.entries(record(value, name)).map(([key, item]) => [
    string(key, 'a header name'),
    blob(item, `header ${key}`, packer),
  ]);

export const strings: Check<string[]> = (value, name) =>
  Array.isArray(value)
    ? Array.from(value, (item) => string(item, `each of ${name}`))
    : expected(name, 'an array');

export function oneOf(...choices: string[]): Check {
  return (value, name) =>
    choices.includes(value as string) ? value : expected(name, `one of ${choices.join(', ')}`);
}

// The next two return nothing, because they stay on this side.

export const signal: Check<void> = (value, name) => {
  if (typeof (value as AbortSignal | null)?.throwIfAborted !== 'function') expected(name, 'an AbortSignal');
};

export const callback: Check<void> = (value, name) => {
  if (typeof value !== 'function') expected(name, 'a function');
};

/**
 * Checks an options object, and renames its keys: to snake case, and with `_ms` after a time. The keys in
 * `nullable` may be `null`.
 */
export function shape<O>(checks: Record<keyof O, Check>, nullable: readonly string[] = []) {
  const fields = new Map<string, [string, Check]>();
  for (const [key, check] of Object.entries<Check>(checks)) {
    const unit = check === millis || check === millisPair || check === date ? '_ms' : '';
    fields.set(key, [key.replace(/[A-Z]/g, '_$&').toLowerCase() + unit, check]);
  }
  return (value: unknown, name = 'options', packer?: Packer): Record<string, unknown> => {
    const wire: Record<string, unknown> = {};
    if (value === undefined) return wire;
    const given = record(value, name);
    for (const key in given) {
      const field = fields.get(key);
      if (!field) throw invalid(`unknown key "${key}" in ${name}; expected ${[...fields.keys()].join(', ')}`);
      if (given[key] === null && nullable.includes(key)) wire[field[0]] = null;
      else if (given[key] !== undefined) wire[field[0]] = field[1](given[key], key, packer);
    }
    return wire;
  };
}

const callOptions = shape({ signal });

/** For calls that have no other option. */
export function signalOf(options?: { signal?: AbortSignal }): AbortSignal | undefined {
  callOptions(options);
  return options?.signal;
}
