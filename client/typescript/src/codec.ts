import { isUtf8 } from 'node:buffer';
import { isPromise, isUint8Array } from 'node:util/types';
import * as check from './check';
import { DecodeError, EncodeError } from './errors';
import { describe, ignore } from './failure';
import { parse, stringify } from './json';

/** Converts between values and bytes. Its methods throw to reject their input. */
export interface Codec<T> {
  /** Sent with each message; empty means unspecified. */
  readonly contentType: string;
  /** A string stands for its UTF-8. */
  encode(value: T): Uint8Array | string;
  decode(body: Uint8Array): T;
  /** Whether to decode a message of this type. Default: only its own. An unspecified type is always tried. */
  accepts?(contentType: string): boolean;
}

function utf8(body: Uint8Array): string {
  if (!isUtf8(body)) throw new TypeError('it is not UTF-8');
  return Buffer.from(body.buffer, body.byteOffset, body.length).toString();
}

function essence(contentType: string): string {
  return contentType.split(';', 1)[0]!.trim().toLowerCase();
}

function isJson(type: string): boolean {
  return type === 'application/json' || /^application\/json$|\+json$/.test(essence(type));
}

/** `curl -d` sends the form type unless it is given another. */
function isUnspecified(type: string): boolean {
  return ['', 'application/x-www-form-urlencoded'].includes(essence(type));
}

/**
 * JSON, the default codec. An integer that a `number` would round is read as a `bigint`. `validate` gets each
 * value as it is read, or would be read after a write, and returns it or throws. Without it, `T` is not
 * checked.
 */
export function json<T = unknown>(validate?: (value: unknown) => T): Codec<T> {
  if (validate !== undefined) check.callback(validate, 'validate');
  return {
    contentType: 'application/json',
    accepts: (type) => isJson(type) || isUnspecified(type),
    encode(value) {
      const encoded = stringify(value);
      const checked = validate?.(parse(encoded));
      // A write cannot wait for it, and an unhandled rejection would end the process.
      if (validate && isPromise(checked)) checked.catch(ignore);
      return encoded;
    },
    decode(body) {
      const value = parse(utf8(body));
      return validate ? validate(value) : (value as T);
    },
  };
}

/** Strings, as UTF-8. It also reads a JSON message that is a string. */
export const text: Codec<string> = {
  contentType: 'text/plain; charset=utf-8',
  encode: (value) => check.string(value, 'it'),
  decode: utf8,
};

/** Raw bodies of any content type. */
export const bytes: Codec<Uint8Array> = {
  contentType: '',
  encode: (value) => (isUint8Array(value) ? value : check.expected('it', 'a Uint8Array')),
  decode: (body) => body,
};

/** @internal */
export function checkCodec(value: unknown, name: string): void {
  const codec = value as Codec<unknown> | null;
  if (typeof codec?.encode !== 'function' || typeof codec.decode !== 'function') {
    check.expected(name, 'json(), text, bytes or another Codec');
  }
  check.string(codec.contentType, 'contentType');
}

/** @internal */
export function encode<T>(codec: Codec<T>, value: T): Uint8Array | string {
  try {
    const body = codec.encode(value);
    return isUint8Array(body) ? body : check.string(body, "a codec's result that is not a Uint8Array");
  } catch (cause) {
    throw new EncodeError(`the value cannot be encoded: ${describe(cause)}`, {
      action: 'fix the value',
      cause,
    });
  }
}

/** @internal For results, progress and events. */
export function encodeJson(value: unknown, what: string, bytesMax: number): string {
  const encoded = encode(json(), value) as string;
  const size = Buffer.byteLength(encoded);
  if (size <= bytesMax) return encoded;
  throw new EncodeError(`${what} has ${size} bytes of JSON; the limit is ${bytesMax}`, {
    action: 'store the value elsewhere, and pass a reference to it',
  });
}

/** @internal Adds a plain property, unless it cannot be decoded: then only reading that property fails. */
export function withDecoded<O extends object, K extends string, T>(target: O, name: K, read: () => T) {
  let property: PropertyDescriptor;
  try {
    property = { value: read(), writable: true };
  } catch (error) {
    property = {
      get() {
        throw error;
      },
    };
  }
  const described = { ...property, enumerable: true, configurable: true };
  return Object.defineProperty(target, name, described) as O & Record<K, T>;
}

function accepts<T>(codec: Codec<T>, type: string): boolean {
  const own = codec.contentType;
  if (codec.accepts) return codec.accepts(type) || isUnspecified(type);
  return type === own || !own || isUnspecified(type) || essence(type) === essence(own);
}

/** @internal */
export function decode<T>(codec: Codec<T>, body: Uint8Array, what: string, type?: string): T {
  try {
    if (type === undefined || accepts(codec, type)) return codec.decode(body);
    if ((codec.decode as unknown) === utf8 && isJson(type))
      return check.string(JSON.parse(utf8(body)), 'its JSON') as T;
    throw new TypeError(`its content type is "${type}", not "${codec.contentType}"`);
  } catch (cause) {
    const action = 'use the codec that it was written with, or read the raw bytes';
    throw new DecodeError(`${what} cannot be decoded: ${describe(cause)}`, { action, cause });
  }
}
