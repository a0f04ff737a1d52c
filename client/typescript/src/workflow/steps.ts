// Turns the arguments of `Run.step` into a request for the engine.
import { isDeepStrictEqual } from 'node:util';
import { isDate, isPromise } from 'node:util/types';
import * as check from '../check';
import { type Codec, json } from '../codec';
import type { Engine } from '../engine';
import { invalid } from '../failure';
import { stringify } from '../json';
import { messageChecks, type MessageOptions, outgoing } from '../message';
import { Packer } from '../packer';
import { Queue } from '../queue';
import { Operation } from './operation';

/**
 * A function, a queue or its name. It gets the step's argument if the step succeeds and the run then fails. On a
 * queue, it also gets the key, subject and headers of the step's message.
 */
export type Undo<A> = ((argument: A) => unknown) | Queue<A> | string;

export interface LocalStepOptions<A> {
  undo?: Undo<A>;
  /** The step rejects with `StepFailed` after this many. By default, the workflow's limit parks the run. */
  attempts?: number;
  /** The first and the longest delay between attempts, in milliseconds. Default: the workflow's. */
  backoff?: readonly [first: number, longest: number];
  /**
   * Milliseconds after which `Step.signal` aborts. The attempt still lasts until the function ends. It has then
   * failed, unless the function returns.
   */
  timeout?: number;
}

export interface QueueStepOptions<A, R> extends Pick<
  MessageOptions,
  'id' | 'key' | 'subject' | 'headers' | 'priority'
> {
  undo?: Undo<A>;
  /** By which replays find its result. Default: that of the queue. */
  name?: string;
  /** The one whose acknowledgement ends the step. Default: `default`. */
  subscription?: string;
  /** The message's time to live, in milliseconds. The step fails if it expires. */
  timeout?: number;
  /** Gets the parsed result, and returns it or throws. */
  validate?: (value: unknown) => R;
}

/** @internal What a local step calls. */
export interface Body {
  call: () => unknown;
  keepsResult: boolean;
  timeout?: number | undefined;
}

/** @internal */
export interface Prepared {
  name: string;
  wire: object;
  data?: Buffer | undefined;
  codec?: Codec<unknown>;
  body?: Body;
  /** What the journal records of a local step's argument, if that is not all of it. */
  incomplete?: string | undefined;
}

/** @internal The time until a deadline is negative once that has passed, and `Infinity` stands for never. */
export const duration: check.Check<number> = (value, name) =>
  check.millis(typeof value === 'number' ? Math.min(Math.max(0, value), check.MILLIS_MAX) : value, name);

const undo: check.Check<void> = (value, name) => {
  if (typeof value === 'function' || typeof value === 'string' || value instanceof Queue) return;
  check.expected(name, 'a function, a queue or its name');
};
const localChecks = {
  undo,
  attempts: check.integer(1, 2 ** 32 - 1),
  backoff: check.millisPair,
  timeout: duration,
};
const localOptions = check.shape<LocalStepOptions<unknown>>(localChecks);
const { id, key, subject, headers, priority } = messageChecks;
const queueOptions = check.shape<QueueStepOptions<unknown, unknown>>({
  ...{ id, key, subject, headers, priority },
  undo,
  name: check.nonEmpty,
  subscription: check.string,
  timeout: duration,
  validate: check.callback,
});

/** `undefined` for a value that is not entirely data. */
function fingerprint(value: unknown): string | undefined {
  try {
    // Refuses what is not data, also inside an instance.
    stringify(value);
    return stringify(withoutServices(value));
  } catch {
    return undefined;
  }
}

/** The data in a value that also holds something else, such as a `Map` or `Infinity`. */
function partialFingerprint(value: unknown): string | undefined {
  const lenient = (_: string, item: unknown) =>
    typeof item === 'bigint' || (typeof item === 'number' && !Number.isFinite(item)) ? String(item) : item;
  try {
    return JSON.stringify(isBundle(value) ? membersWithoutServices(value) : withoutServices(value), lenient);
  } catch {
    return undefined;
  }
}

/** The properties of an object and of its classes. */
function membersOf(value: object): PropertyDescriptor[] {
  const names = Reflect.ownKeys(value).filter((name) => name !== 'constructor');
  const own = names.map((name) => Object.getOwnPropertyDescriptor(value, name) ?? {});
  const prototype = Object.getPrototypeOf(value) as object | null;
  return prototype && Object.getPrototypeOf(prototype) ? [...own, ...membersOf(prototype)] : own;
}

const INSTANCE = '(an instance)';

const isMethod = (member: PropertyDescriptor) => typeof member.value === 'function';

/** An object with methods may be a service, whose state differs in each replay. `toJSON` marks it as data. */
function withoutServices(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(withoutServices);
  if (!value || typeof value !== 'object' || 'toJSON' in value) return value;
  return membersOf(value).some(isMethod) ? INSTANCE : membersWithoutServices(value);
}

const membersWithoutServices = (value: object) =>
  Object.fromEntries(Object.entries(value).map(([name, item]) => [name, withoutServices(item)]));

/** Whether it is a literal such as `{ id, fetch }`, whose functions do not use its other members. */
function isBundle(value: unknown): value is object {
  if (!value || Object.getPrototypeOf(value) !== Object.prototype) return false;
  const usesThis = (member: unknown) =>
    typeof member === 'function' && /\bthis\b/.test(Function.prototype.toString.call(member));
  return !Object.hasOwn(value, 'toJSON') && !Object.values(value).some(usesThis);
}

function copyOf(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(copyOf);
  if (isDate(value)) return new Date(+value);
  if (!value || typeof value !== 'object') return value;
  const prototype = Object.getPrototypeOf(value) as object | null;
  // Methods and getters may need private fields, which cannot be copied.
  const hasCode = () => 'toJSON' in value || membersOf(value).some((it) => isMethod(it) || 'get' in it);
  if (prototype !== Object.prototype && hasCode()) return value;
  const copy = Object.fromEntries(Object.entries(value).map(([name, item]) => [name, copyOf(item)]));
  return Object.setPrototypeOf(copy, prototype);
}

/** Each attempt gets its own copy of data, because a replay would not repeat the changes that it makes. */
function bind(target: (argument: unknown) => unknown, argument: unknown, isData: boolean): () => unknown {
  const kept = isData ? copyOf(argument) : argument;
  return () => target(isData ? copyOf(kept) : kept);
}

/** `length` is also 0 for a default or a rest parameter, and for some bound functions and mocks. */
function takesNothing(target: (argument: unknown) => unknown): boolean {
  const source = Function.prototype.toString.call(target);
  return target.length === 0 && /^[^(]*\(\s*\)/.test(source) && !/\barguments\b|\[native code]/.test(source);
}

/** Data may have the same keys, so it also takes a function as `undo`, or a target without a parameter. */
function looksLikeOptions(argument: unknown, target: (argument: unknown) => unknown): boolean {
  if (!argument || Object.getPrototypeOf(argument) !== Object.prototype) return false;
  const keys = Object.keys(argument);
  if (keys.length === 0 || !keys.every((it) => Object.hasOwn(localChecks, it))) return false;
  const { undo } = argument as LocalStepOptions<unknown>;
  return typeof undo === 'function' || undo instanceof Queue || takesNothing(target);
}

/** @internal */
export function prepareLocal(
  name: string,
  target: (argument: unknown) => unknown,
  argument: unknown,
  options: LocalStepOptions<unknown> | undefined,
): Prepared {
  if (options === undefined && looksLikeOptions(argument, target)) {
    throw invalid("a step's options come after its argument: run.step(name, call, undefined, options)");
  }
  const { attempts, backoff_ms, timeout } = localOptions(options);
  const packer = new Packer();
  const whole = fingerprint(argument);
  const text = whole ?? partialFingerprint(argument);
  const wire = { attempts, backoff_ms, argument: text === undefined ? null : packer.add(text) };
  const body = {
    call: bind(target, argument, whole !== undefined),
    keepsResult: true,
    timeout: timeout as number | undefined,
  };
  const isComplete = argument === undefined || (whole !== undefined && !whole.includes(INSTANCE));
  const incomplete = isComplete ? undefined : (text ?? '');
  return { name: check.nonEmpty(name, "a step's name"), wire, data: packer.data, body, incomplete };
}

/** @internal Refuses repeats of a step that differ only in what the journal lacks: a replay could swap them. */
export class OpaqueArguments {
  readonly #first = new Map<string, unknown>();

  /** Returns the error for such a repeat. */
  check({ name, incomplete }: Prepared, argument: unknown): Error | undefined {
    if (incomplete === undefined) return undefined;
    const key = `${name}\0${incomplete}`;
    if (!this.#first.has(key)) this.#first.set(key, argument);
    if (isDeepStrictEqual(this.#first.get(key), argument)) return undefined;
    return invalid(
      `the step "${name}" repeats with another argument that replays cannot compare; ` +
        'pass { id, item } with a plain id, give its class a toJSON, or reuse the object if it is a service',
    );
  }
}

/** @internal */
export function prepareCall(
  engine: Engine,
  target: unknown,
  value: unknown,
  options?: QueueStepOptions<unknown, unknown>,
  isChild = false,
): Prepared {
  if (typeof target !== 'string' && !(target instanceof Queue)) {
    check.expected("a step's first argument", 'its name or a queue');
  }
  if (isPromise(value) || value instanceof Operation) {
    throw invalid(
      "a step's value is a promise; await it, or pass a function without calling it: run.step(name, call, argument)",
    );
  }
  const queue = check.nonEmpty(typeof target === 'string' ? target : target.name, 'the queue name');
  const codec = typeof target === 'string' ? json() : (target.codec as Codec<unknown>);
  const packer = new Packer();
  const { name, subscription, timeout, ...message } = outgoing(
    engine,
    packer,
    codec,
    value ?? null,
    options,
    queueOptions,
  );
  const call = {
    queue,
    subscription,
    content_type: codec.contentType,
    message: { ...message, ttl_ms: timeout },
    is_child: isChild,
  };
  const wire = { argument: message.body, call };
  return { name: (name as string) ?? queue, wire, data: packer.data, codec: json(options?.validate) };
}

/** @internal */
export function prepareUndo(
  engine: Engine,
  argument: unknown,
  { undo: target, key, subject, headers }: QueueStepOptions<unknown, unknown> = {},
): Prepared | undefined {
  if (target === undefined) return undefined;
  if (typeof target !== 'function') return prepareCall(engine, target, argument, { key, subject, headers });
  const call = bind(target, argument, fingerprint(argument) !== undefined);
  return { name: 'undo', wire: {}, body: { call, keepsResult: false } };
}
