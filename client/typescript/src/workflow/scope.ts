// Follows a workflow's code through its awaits, to pause a branch and to find what nothing awaits.
import { AsyncLocalStorage } from 'node:async_hooks';
import { promiseHooks } from 'node:v8';
import { describe } from '../failure';

interface Held {
  hold(holder: object): unknown;
  release(holder: object): void;
}

/** An operation that may have promises as its branches. */
interface Blocker {
  waitsFor?(promise: unknown): boolean;
}

/** One `await` of an operation. Where V8 tells nothing, it has no promises and is no race. */
export interface Await {
  /** Among them is that of the function which awaits or returns the operation. */
  readonly promises: readonly unknown[];
  /** Whether it comes from `Promise.race` or `Promise.any`. */
  isRace(): boolean;
}

interface LooseEnd {
  scope: Scope;
  text: string;
  hasFailed: boolean;
}

export const currentScope = new AsyncLocalStorage<Scope>();

/** The workflow's function, or one that is a branch or a callback of an operation. */
export class Scope {
  /** What nothing has awaited, in all scopes of the execution. */
  readonly #looseEnds: Map<object, LooseEnd>;
  readonly #awaited = new Set<Held>();
  /** The promises that end with the function. */
  readonly #results: unknown[] = [];
  /** What the function itself awaits, as opposed to its helpers and callbacks. */
  #blocker: Blocker | undefined;
  #isActive = true;

  /** `owner` is the operation that runs the function. */
  constructor(
    parent?: Scope,
    readonly owner?: object,
  ) {
    this.#looseEnds = parent ? parent.#looseEnds : new Map<object, LooseEnd>();
  }

  /** Calls the function, which must happen within this scope. */
  call(body: () => unknown): Promise<unknown> {
    const result = new Promise((resolve) => {
      const returned = body();
      this.#results.push(returned);
      resolve(returned);
    });
    this.#results.push(result);
    return result;
  }

  noteAwait(operation: Blocker, { promises }: Await): void {
    if (promises.some((it) => this.#results.includes(it))) this.#blocker = operation;
  }

  /** Whether the function may go on while this `await` is open. */
  mayPass(awaiting: Await | undefined): boolean {
    const blocks = (it: unknown) => this.#results.includes(it) || this.#blocker?.waitsFor?.(it);
    if (awaiting?.promises.some(blocks)) return false;
    return this.#awaited.size > 1 || !!awaiting?.isRace();
  }

  /** Holds an operation whenever this scope is active. */
  keep(operation: Held): void {
    this.#awaited.add(operation);
    if (this.#isActive) operation.hold(this);
  }

  drop(operation: Held): void {
    if (this.#awaited.delete(operation)) operation.release(this);
  }

  get awaitsNothing(): boolean {
    return this.#awaited.size === 0;
  }

  setActive(isActive: boolean): void {
    this.#isActive = isActive;
    for (const operation of this.#awaited) {
      if (isActive) operation.hold(this);
      else operation.release(this);
    }
  }

  addLooseEnd(of: object, text: string): void {
    this.#looseEnds.set(of, { scope: this, text, hasFailed: false });
  }

  addFailure(of: object, reason: unknown): void {
    this.#looseEnds.set(of, { scope: this, text: describe(reason), hasFailed: true });
  }

  isLooseEnd(of: object): boolean {
    return this.#looseEnds.has(of);
  }

  removeLooseEnd(of: object): void {
    this.#looseEnds.delete(of);
  }

  /** Prefers a failure. A branch that has lost had no chance to await what it began. */
  findLooseEnd(): LooseEnd | undefined {
    const found = [...this.#looseEnds.values()].filter((it) => it.scope.#isActive);
    return found.find((it) => it.hasFailed) ?? found[0];
  }

  /** Whether a branch that has lost is stopped in the middle of its work. */
  get hasPausedBranch(): boolean {
    return [...this.#looseEnds.values()].some((it) => !it.scope.#isActive);
  }
}

let isInHook = false;
/** `then` and `await` create a promise, whose callback handles the failure of its parent. */
const parents = new WeakMap<Promise<unknown>, [Scope, Promise<unknown>]>();

function init(promise: Promise<unknown>, parent: Promise<unknown> | undefined): void {
  const scope = isInHook ? undefined : currentScope.getStore();
  if (!scope) return;
  if (parent) parents.set(promise, [scope, parent]);
  isInHook = true;
  try {
    void Promise.prototype.then.call(promise, undefined, (reason) => scope.addFailure(promise, reason));
  } catch {
    // A subclass may refuse, and an exception in a hook ends the process.
  }
  isInHook = false;
}

/** The number of promise jobs so far, and the promise of the latest. */
let jobs = 0;
let running: Promise<unknown> | undefined;

function before(promise: Promise<unknown>): void {
  jobs++;
  running = promise;
  const found = parents.get(promise);
  found?.[0].removeLooseEnd(found[1]);
}

/**
 * Call this when `then` is read, and its result when `then` is called. Unlike the code, V8 calls it in a later
 * job: that of the function's promise for `return`, and that of a child of this promise for `await`.
 */
export function traceAwait(): () => Await {
  const [readIn, site] = [jobs, new Error()];
  return () => ({
    promises: jobs === readIn ? [] : [running, parents.get(running!)?.[1]].filter(Boolean),
    // No hook sees the other contenders, which may be timers.
    isRace: () => /\.(race|any) \(<anonymous>\)/.test(site.stack ?? ''),
  });
}

let guards = 0;
let removeHook: () => void;

/**
 * Handles the rejections of promises that workflow code creates, since it may await them in a later turn.
 * A listener for `unhandledRejection` could not hide them from other listeners. Returns a function to stop.
 */
export function guardPromises(): () => void {
  if (guards++ === 0) removeHook = promiseHooks.createHook({ init, before }) as () => void;
  return () => {
    if (--guards === 0) removeHook();
  };
}
