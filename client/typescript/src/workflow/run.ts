// The operations of a workflow's code.
import { isDate, isPromise } from 'node:util/types';
import * as check from '../check';
import { type Codec, decode, json } from '../codec';
import { ConfigError, DecodeError } from '../errors';
import { ignore, invalid } from '../failure';
import type { Queue } from '../queue';
import type { Execution, Resolution } from './execution';
import { Cancelled, EventTimeout, StepFailed } from './failures';
import { Group, Operation } from './operation';
import {
  duration,
  type LocalStepOptions,
  OpaqueArguments,
  prepareCall,
  type Prepared,
  prepareLocal,
  prepareUndo,
  type QueueStepOptions,
} from './steps';

/** A value after its round trip through the journal's JSON: `undefined` is `null`, and a `Date` is a string. */
export type Recorded<T> = unknown extends T ? T : T extends void ? null : Plain<T>;
type Plain<T> = T extends { toJSON(): infer J } ? J : T extends object ? { [K in keyof T]: Plain<T[K]> } : T;

/** The result of an operation, a promise or a function. */
type ResultOf<B> = Awaited<B extends () => infer R ? R : B>;

/** What `Run.child` needs of a `Workflow`. */
interface Child<I, O> {
  readonly queue: Queue<I>;
  result(run: string): Promise<O>;
}

export interface EventOptions<T> {
  /** Milliseconds after which it rejects with `EventTimeout`. Default: no limit. */
  timeout?: number;
  /** Gets the parsed value, and returns it or throws. */
  validate?: (value: unknown) => T;
}

const eventOptions = check.shape<EventOptions<unknown>>({ timeout: duration, validate: check.callback });

const PLAIN_BRANCH =
  'run.any cannot stop a plain promise that loses; pass a function that begins the work: run.any([() => helper(), ...]). ' +
  'To await it again later, pass an operation: const shared = run.all([() => helper()])';

/** For code that must not continue. */
const never = () => new Promise<never>(ignore);

function resultOf(resolution: Resolution, data: Uint8Array, name: string, codec: Codec<unknown>): unknown {
  if (resolution[0] === 'failed') throw new StepFailed(resolution[2], resolution[3]);
  if (resolution[0] === 'timeout') throw new EventTimeout(name);
  if (resolution[0] === 'cancelled') throw new Cancelled();
  const value = decode(codec, data, `the value of ${name}`);
  if (isPromise(value)) {
    value.catch(ignore);
    throw invalid(`the validator of ${name} has returned a promise; it must be synchronous`);
  }
  if (resolution[0] === 'skipped') throw new DecodeError(resolution[2], { action: 'catch it to go on' });
  return value;
}

/** A step or a child. It begins at once, and never pauses. */
class Call extends Operation<unknown> {
  constructor(execution: Execution, step: Prepared, undo: Prepared | undefined) {
    super(execution, `the step "${step.name}"`);
    try {
      const op = execution.issue(step, undo);
      if (op === undefined) return;
      const { name, codec = json() } = step;
      const receive = (resolution: Resolution, data: Uint8Array) => {
        try {
          return resultOf(resolution, data, name, codec);
        } catch (error) {
          // If the code could catch this, a changed validator might silently change the run's past.
          if (resolution[0] === 'value') execution.endWithBug(error);
          throw error;
        }
      };
      execution.listeners.set(op, (...result) => this.settle(() => receive(...result)));
    } catch (reason) {
      this.fail(reason);
    }
  }
}

/** A sleep, or with a name the wait for an event. */
class Wait<T> extends Operation<T> {
  #op: number | undefined;
  /** The time at which `left` was right. */
  #leftAt: number | undefined;

  constructor(
    private readonly execution: Execution,
    private readonly event: string | undefined,
    private readonly codec: Codec<unknown>,
    private left: number | null,
    private readonly until?: number,
  ) {
    super(execution, event === undefined ? 'a sleep' : `the event "${event}"`);
  }

  protected override begin(): void {
    const { execution, event } = this;
    try {
      const now = execution.request<number>('now') ?? 0;
      if (this.left !== null) this.left = Math.max(0, this.left - (now - (this.#leftAt ?? now)));
      this.#leftAt = now;
      const sleep = this.until === undefined ? { sleep: this.left } : { sleep_until: this.until };
      this.#op = execution.request<number>(event === undefined ? sleep : { event: [event, this.left] });
    } catch (reason) {
      return this.fail(reason);
    }
    if (event !== undefined) execution.waits.set(this, event);
    if (this.#op !== undefined) execution.listeners.set(this.#op, (...result) => this.#receive(...result));
  }

  #receive(resolution: Resolution, data: Uint8Array): void {
    this.execution.waits.delete(this);
    this.settle(() => {
      try {
        const value = resultOf(resolution, data, this.event ?? 'a sleep', this.codec);
        return this.event === undefined ? undefined : value;
      } catch (error) {
        // The validator is at fault. If the code could catch this, it would skip a valid signal.
        const isBug = error instanceof ConfigError || (error as Error).cause instanceof ReferenceError;
        if (isBug) this.execution.endWithBug(error);
        else if (resolution[0] === 'value') this.execution.skipSignal(resolution[1], error);
        throw error;
      }
    });
  }

  protected override pause(): void {
    this.execution.waits.delete(this);
    if (this.#op === undefined) return;
    this.execution.listeners.delete(this.#op);
    this.left = this.execution.request<number | null>({ withdraw: this.#op }) ?? null;
    this.#leftAt = this.execution.request<number>('now');
  }
}

/**
 * One run of a workflow, as its code sees it. The code is replayed after every wait or crash, so it must issue
 * the same operations each time. Keep I/O, clocks and random values in steps, and await nothing but these
 * operations.
 */
export class Run {
  readonly #execution: Execution;
  readonly #opaque = new OpaqueArguments();

  /** @internal */
  constructor(execution: Execution) {
    this.#execution = execution;
  }

  get id(): string {
    return this.#execution.id;
  }

  /** May be empty. */
  get key(): Uint8Array {
    return this.#execution.key;
  }

  /**
   * Calls a function of this worker, and records its result as JSON. The function runs at least once, and is
   * retried unless it throws `Fail`.
   */
  step<O>(
    name: string,
    call: () => O,
    argument?: undefined,
    options?: LocalStepOptions<undefined>,
  ): Promise<Recorded<Awaited<O>>>;
  step<A, O>(
    name: string,
    call: (argument: A) => O,
    argument: A,
    options?: LocalStepOptions<A>,
  ): Promise<Recorded<Awaited<O>>>;
  /** Publishes a message, and waits until any consumer of the queue has acknowledged it. */
  step<T, R = unknown>(queue: Queue<T>, value: NoInfer<T>, options?: QueueStepOptions<T, R>): Promise<R>;
  step<T, R = unknown>(
    queue: string,
    value?: T extends (...args: never) => unknown ? never : T,
    options?: QueueStepOptions<T, R>,
  ): Promise<R>;
  step(target: unknown, ...rest: unknown[]): Promise<unknown> {
    if (typeof rest[0] !== 'function') {
      const [value, options] = rest as [unknown, QueueStepOptions<unknown, unknown>?];
      return this.#issue(() => prepareCall(this.#execution.engine, target, value, options), value, options);
    }
    const [call, argument, options] = rest as [(it: unknown) => unknown, unknown, LocalStepOptions<unknown>?];
    return this.#issue(() => prepareLocal(target as string, call, argument, options), argument, options);
  }

  /** Starts a run of a workflow, and waits for its result. It is cancelled if this run is, or fails. */
  child<I, O>(workflow: Child<I, O>, input: NoInfer<I>, options?: QueueStepOptions<I, O>): Promise<O>;
  child<I, R = unknown>(workflow: string, input?: I, options?: QueueStepOptions<I, R>): Promise<R>;
  child(
    workflow: Child<unknown, unknown> | string,
    input: unknown,
    options?: QueueStepOptions<unknown, unknown>,
  ) {
    const target = typeof workflow === 'string' ? workflow : workflow?.queue;
    return this.#issue(
      () => prepareCall(this.#execution.engine, target, input, options, true),
      input,
      options,
    );
  }

  #issue(
    prepare: () => Prepared,
    argument: unknown,
    options?: QueueStepOptions<unknown, unknown>,
  ): Promise<unknown> {
    return this.#execution.guard(() => {
      const step = prepare();
      const ambiguous = this.#opaque.check(step, argument);
      if (ambiguous) this.#execution.endWithBug(ambiguous);
      return new Call(this.#execution, step, prepareUndo(this.#execution.engine, argument, options));
    });
  }

  /** Waits for so many milliseconds, without occupying a worker. A negative number counts as 0. */
  sleep(milliseconds: number): Operation<void> {
    const left = this.#execution.guard(() => duration(milliseconds, 'the duration'));
    return new Wait(this.#execution, undefined, json(), left);
  }

  /** Waits until this time by the cluster's clock. */
  sleepUntil(time: Date): Operation<void> {
    if (!isDate(time) || Number.isNaN(+time))
      this.#execution.guard(() => check.expected('the time', 'a valid Date'));
    return new Wait(this.#execution, undefined, json(), null, duration(+time, 'the time'));
  }

  /** Waits for the next signal of an event, which may have come earlier. */
  event<T = unknown>(name: string, options?: EventOptions<T>): Operation<T> {
    return this.#execution.guard(() => {
      const timeout = eventOptions(options).timeout as number | undefined;
      const codec = json(options?.validate);
      return new Wait<T>(this.#execution, check.nonEmpty(name, 'name'), codec, timeout ?? null);
    });
  }

  /**
   * Returns the results in order. After a `Fail` or `Cancelled`, it rejects like the first such branch, once all
   * have ended. Any other error is a bug: it rejects at once, and the other branches stop as in `any`.
   */
  all<const B extends readonly unknown[]>(
    branches: B,
  ): Operation<{ -readonly [K in keyof B]: ResultOf<B[K]> }> {
    return new Group(
      this.#execution,
      this.#execution.guard(() => listed(branches)),
      false,
    );
  }

  /**
   * Returns the result of the first branch to end. A branch is an operation, its `then`, `catch` or `finally`,
   * or a function to call. The others stop at their current `await` and take no signal, but their steps go on.
   */
  any<const B extends readonly unknown[]>(branches: B): Operation<ResultOf<B[number]>> {
    this.#execution.guard(() => listed(branches).length || check.expected('the branches', 'at least one'));
    const group = new Group<ResultOf<B[number]>>(this.#execution, branches, true);
    // Not thrown, because the promise would go on after a `catch`.
    if (group.hasPromise) this.#execution.endWithBug(invalid(PLAIN_BRANCH));
    return group;
  }

  /** The time of the last result that the code has received, by the cluster's clock. */
  now(): Date {
    return new Date(this.#execution.request<number>('now') ?? 0);
  }

  /** A number from 0 up to but excluding 1, which is the same in each replay. It is not secret. */
  random(): number {
    return this.#execution.request<number>('random') ?? Math.random();
  }

  /** A random UUID, like `random`. */
  uuid(): string {
    return this.#execution.request<string>('uuid') ?? '';
  }

  /** Whether this run takes a new branch of the code. False if it had already passed this point. */
  patched(name: string): boolean {
    return this.#execution.request<boolean>({ patched: this.#patchName(name) }) ?? false;
  }

  /** Replaces `patched` once no run needs the old branch. It is always true. */
  deprecatePatch(name: string): boolean {
    this.#execution.request({ deprecate_patch: this.#patchName(name) });
    return true;
  }

  #patchName(name: string): string {
    return this.#execution.guard(() => check.nonEmpty(name, 'name'));
  }

  /**
   * Begins the run again with a new input and an empty journal. It keeps its id, its key and its unread
   * signals, but no undo. The promise never settles.
   */
  restart(input?: unknown): Promise<never> {
    this.#execution.guard(() => this.#execution.endWith('restart', input));
    return never();
  }
}

function listed(branches: readonly unknown[]): readonly unknown[] {
  const isBranch = (it: unknown) =>
    it instanceof Operation || it instanceof Promise || typeof it === 'function';
  if (Array.isArray(branches) && branches.every(isBranch)) return branches as unknown[];
  return check.expected('the branches', 'an array of operations, promises or functions');
}
