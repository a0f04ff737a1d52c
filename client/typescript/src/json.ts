// JSON that changes no value silently. Common values take the built-in functions after one cheap check.
import { isDate } from 'node:util/types';
import * as check from './check';
import { bigintsAsText } from './printable';

// TypeScript 6, which ESLint and TypeDoc use, has no types for a number's own text.
declare const JSON: typeof globalThis.JSON & {
  rawJSON(text: string): object;
  parse(
    text: string,
    reviver: (key: string, value: unknown, context: { source: string }) => unknown,
  ): unknown;
};

/** A cycle is left to `JSON.stringify`, which explains it. */
const DEPTH_MAX = 64;
/** From here on, `JSON.stringify` writes an exponent, so no reader expects exact digits. */
const EXPONENT_FROM = 1e21;

/** Whether `JSON.stringify` is known to be right for the value. */
function isSimple(value: unknown, depth: number): boolean {
  if (typeof value === 'string') return value.isWellFormed();
  if (typeof value === 'number') return Math.abs(value) <= Number.MAX_SAFE_INTEGER;
  if (typeof value !== 'object') return typeof value === 'boolean';
  if (value === null) return true;
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === Date.prototype) return !Number.isNaN(+value);
  if (depth > DEPTH_MAX || 'toJSON' in value) return false;
  if (Array.isArray(value)) {
    for (const item of value) if (!isSimple(item, depth + 1)) return false;
    return true;
  }
  if (prototype !== Object.prototype) return false;
  for (const key in value) {
    const item = (value as Record<string, unknown>)[key];
    if (!key.isWellFormed() || (item !== undefined && !isSimple(item, depth + 1))) return false;
  }
  return true;
}

function refuse(what: string, key: string): never {
  throw new TypeError(`JSON has no ${what}${key && ` (at "${key}")`}`);
}

/** The prototype of an instance of a class; nothing for a plain object. */
function classOf(value: object): object | undefined {
  const prototype = Object.getPrototypeOf(value) as object | null;
  return prototype && Object.getPrototypeOf(prototype) ? prototype : undefined;
}

function checkObject(value: object, key: string): unknown {
  if (Array.isArray(value)) return value;
  const tag = Object.prototype.toString.call(value).slice('[object '.length, -1);
  if (tag !== 'Object') refuse(tag, key);
  const members = Object.keys(value).length > 0 ? {} : Object.getOwnPropertyDescriptors(classOf(value) ?? {});
  if (Object.values<PropertyDescriptor>(members).some((member) => 'get' in member)) {
    refuse('object with only private fields; give it a toJSON method', key);
  }
  return value;
}

/** `value` is the result of `toJSON`, if there is one. */
function replace(this: Record<string, unknown>, key: string, value: unknown): unknown {
  check.string(key, 'a key');
  switch (typeof value) {
    case 'string':
      return check.string(value, 'text');
    case 'boolean':
      return value;
    case 'bigint':
      return JSON.rawJSON(String(value));
    case 'number':
      if (!Number.isFinite(value)) refuse(String(value), key);
      // `JSON.stringify` pads the shortest digits with zeros, which may be another integer.
      return Math.abs(value) > Number.MAX_SAFE_INTEGER && Math.abs(value) < EXPONENT_FROM
        ? JSON.rawJSON(String(BigInt(value)))
        : value;
    case 'object': {
      const original = this[key] as { toJSON?: unknown } | null;
      if (value === null) return isDate(original) ? refuse('invalid Date', key) : null;
      return original?.toJSON === bigintsAsText ? original : checkObject(value, key);
    }
    default: {
      const isMethod = typeof value === 'function' && classOf(this) !== undefined;
      return !Array.isArray(this) && (value === undefined || isMethod)
        ? undefined
        : refuse(typeof value, key);
    }
  }
}

export function stringify(value: unknown): string {
  if (isSimple(value, 0)) return JSON.stringify(value);
  const text = JSON.stringify(value, replace) as string | undefined;
  return text ?? refuse('undefined', '');
}

/** A number with an exponent or more than 15 digits. It may also match inside a string. */
const MAY_NOT_FIT = /(?:^|[:,[\s])-?\d(?:[\d.]{15}|[\d.]*[eE])/;
const TOKEN = /\\.|"|-?\d[\d.eE+-]*/g;

function digitsOf(literal: string): string {
  return /[1-9](?:\d*[1-9])?/.exec(literal.replace(/[eE].*|\./g, ''))?.[0] ?? '';
}

/** Whether the literal is a way to print the number: the shortest, or rounded or cut to its length. */
function prints(literal: string, number: number): boolean {
  if (String(number) === literal) return true;
  const digits = digitsOf(literal);
  if (digits === '') return true;
  if (!Number.isFinite(number) || digits.length > 100) return false;
  return (
    [undefined, digits.length - 1].some((places) => digitsOf(number.toExponential(places)) === digits) ||
    digitsOf(number.toExponential(100)).startsWith(digits)
  );
}

function isInteger(literal: string): boolean {
  return !/[.eE]/.test(literal);
}

function isExact(integer: string): boolean {
  return (
    Number.isSafeInteger(+integer) || (Number.isFinite(+integer) && BigInt(+integer) === BigInt(integer))
  );
}

/** An integer that a `number` would round becomes a `bigint`. Any other such number is an error. */
export function parse(text: string): unknown {
  const value: unknown = JSON.parse(text);
  if (!MAY_NOT_FIT.test(text)) return value;
  // A reviver is slower than this scan and limits the depth, so it runs only to make a bigint.
  let [isInString, hasBigint] = [false, false];
  for (const token of text.match(TOKEN) ?? []) {
    if (token === '"') isInString = !isInString;
    if (isInString || token === '"') continue;
    if (isInteger(token)) hasBigint ||= !isExact(token);
    else if (!prints(token, +token)) throw new RangeError('it has a number that JavaScript would round');
  }
  if (!hasBigint) return value;
  return JSON.parse(text, (_: string, item: unknown, { source }: { source: string }) =>
    typeof item === 'number' && isInteger(source) && !isExact(source) ? BigInt(source) : item,
  );
}
