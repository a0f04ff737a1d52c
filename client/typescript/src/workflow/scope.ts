// Follows a workflow's code through its awaits, to pause a branch and to find what nothing awaits.
import { AsyncLocalStorage } from 'node:async_hooks';
import { promiseHooks } from 'node:v8';
import { describe } from '../failure';

interface Held {
  hold(holder: object): unknown;
  release(holder: object): void;
}

/** Returns what is wrong if the workflow's function returns now. */
type LooseEnd = () => string | undefined;

export const currentScope = new AsyncLocalStorage<Scope>();

/** The workflow's function, or one that is a branch or a callback of an operation. */
export class Scope {
  /** The operations and failed promises that nothing has awaited, in all scopes of the execution. */
  readonly #looseEnds: Map<object, [Scope, LooseEnd]>;
  readonly #awaited = new Set<Held>();
  #isActive = true;

  constructor(parent?: Scope) {
    this.#looseEnds = parent ? parent.#looseEnds : new Map<object, [Scope, LooseEnd]>();
  }

  /** Holds an operation whenever this scope is active. */
  keep(operation: Held): void {
    this.#awaited.add(operation);
    if (this.#isActive) operation.hold(this);
  }

  drop(operation: Held): void {
    if (this.#awaited.delete(operation)) operation.release(this);
  }

  setActive(isActive: boolean): void {
    this.#isActive = isActive;
    for (const operation of this.#awaited) {
      if (isActive) operation.hold(this);
      else operation.release(this);
    }
  }

  addLooseEnd(of: object, problem: LooseEnd): void {
    this.#looseEnds.set(of, [this, problem]);
  }

  removeLooseEnd(of: object): void {
    this.#looseEnds.delete(of);
  }

  /** A branch that has lost had no chance to await what it began. */
  findLooseEnd(): string | undefined {
    for (const [scope, problem] of this.#looseEnds.values()) {
      const found = scope.#isActive ? problem() : undefined;
      if (found !== undefined) return found;
    }
    return undefined;
  }
}

let isInHook = false;

function onPromise(promise: Promise<unknown>, parent: Promise<unknown> | undefined): void {
  const scope = isInHook ? undefined : currentScope.getStore();
  if (!scope) return;
  // `then` and `await` create a promise that settles after its parent.
  const onSettled = () => parent && scope.removeLooseEnd(parent);
  const onRejected = (reason: unknown) => {
    onSettled();
    scope.addLooseEnd(promise, () => `a promise that it never awaited has failed: ${describe(reason)}`);
  };
  isInHook = true;
  try {
    void Promise.prototype.then.call(promise, onSettled, onRejected);
  } catch {
    // A subclass may refuse, and an exception in a hook ends the process.
  }
  isInHook = false;
}

let guards = 0;
let removeHook: () => void;

/**
 * Handles the rejections of promises that workflow code creates, since it may await them in a later turn.
 * A listener for `unhandledRejection` could not hide them from other listeners. Returns a function to stop.
 */
export function guardPromises(): () => void {
  if (guards++ === 0) removeHook = promiseHooks.onInit(onPromise) as () => void;
  return () => {
    if (--guards === 0) removeHook();
  };
}
