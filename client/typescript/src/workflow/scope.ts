// Follows a workflow's code through its awaits, to pause a branch and to find what nothing awaits.
import { AsyncLocalStorage } from 'node:async_hooks';
import { promiseHooks } from 'node:v8';
import { describe } from '../failure';

interface Held {
  hold(holder: object): unknown;
  release(holder: object): void;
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
  #isActive = true;

  /** `owner` is the operation that runs the function. */
  constructor(
    parent?: Scope,
    readonly owner?: object,
  ) {
    this.#looseEnds = parent ? parent.#looseEnds : new Map<object, LooseEnd>();
  }

  /** Holds an operation whenever this scope is active. */
  keep(operation: Held): void {
    this.#awaited.add(operation);
    if (this.#isActive) operation.hold(this);
  }

  drop(operation: Held): void {
    if (this.#awaited.delete(operation)) operation.release(this);
  }

  get awaitsSeveral(): boolean {
    return this.#awaited.size > 1;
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

function before(promise: Promise<unknown>): void {
  const found = parents.get(promise);
  found?.[0].removeLooseEnd(found[1]);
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
