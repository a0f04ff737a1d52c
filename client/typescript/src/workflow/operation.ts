// Operations and their combinations. They pause when `Run.any` no longer needs them.
import { ignore } from '../failure';
import { isBug } from './failures';
import { type Await, currentScope, Scope, traceAwait } from './scope';

/** What an operation needs of an `Execution`. */
interface Host {
  readonly scope: Scope;
  readonly tasks: Set<OpenTask>;
}

/** A function or a callback that is neither paused nor done. */
export interface OpenTask {
  /** It awaits only plain promises. */
  readonly isIdle: boolean;
  /** An operation will start it, and it may then resolve such a promise. */
  readonly mayWakeOthers: boolean;
}

/** A promise that does nothing until it is awaited. It can be awaited again after losing in `Run.any`. */
export abstract class Operation<T> implements Promise<T> {
  readonly [Symbol.toStringTag] = 'Operation';
  /** @internal Whether it contains a plain promise, which cannot be paused. */
  hasPromise = false;
  /** @internal Where it was created. */
  protected readonly scope: Scope;
  readonly #host: Host;
  readonly #name: string;
  readonly #outcome = Promise.withResolvers<T>();
  readonly #holders = new Set<object>();
  #isDone = false;
  /** How `then` has created it. */
  #await: Await | undefined;

  /** @internal */
  constructor(host: Host, name: string, scope = currentScope.getStore() ?? host.scope) {
    this.#host = host;
    this.scope = scope;
    this.#name = name;
    this.#outcome.promise.catch(ignore);
    scope.addLooseEnd(this, `it never awaited ${name}`);
  }

  /** Whether it has a result or an error, such as after winning in `Run.any`. */
  get done(): boolean {
    return this.#isDone;
  }

  // A getter, because only this runs in the scope of the code that awaits it.
  get then(): Promise<T>['then'] {
    const scope = currentScope.getStore();
    const trace = traceAwait();
    return (onValue, onError) =>
      this.#derive(() => this.#outcome.promise.then(onValue, onError), scope, trace());
  }

  catch<R = never>(onError?: ((error: unknown) => R | PromiseLike<R>) | null): Promise<T | R> {
    return this.then(undefined, onError);
  }

  finally(onEnd?: (() => void) | null): Promise<T> {
    return this.#derive(() => this.#outcome.promise.finally(onEnd), currentScope.getStore());
  }

  /** The result begins at once. Its scope holds it until a group or another callback takes it over. */
  #derive<R>(body: () => Promise<R>, scope = this.#host.scope, awaiting?: Await): Operation<R> {
    const derived: Operation<R> = new Task(this.#host, this.#name, body, scope, this as Operation<unknown>);
    derived.#await = awaiting;
    if (awaiting) scope.noteAwait(this, awaiting);
    scope.addLooseEnd(derived, `some of its code still waits for ${this.#name}`);
    derived.#outcome.promise.then(() => scope.removeLooseEnd(derived), ignore);
    scope.keep(derived);
    return derived;
  }

  /** @internal Keeps it going until all holders have released it. */
  hold(holder: object): Promise<T> {
    const isPaused = this.#holders.size === 0;
    this.#holders.add(holder);
    if (isPaused && !this.#isDone) this.begin();
    if (holder !== this.scope) {
      this.scope.removeLooseEnd(this);
      this.scope.drop(this);
    }
    return this.#outcome.promise;
  }

  /** @internal */
  release(holder: object): void {
    if (this.#holders.delete(holder) && this.#holders.size === 0 && !this.#isDone) this.pause();
  }

  /**
   * @internal Whether code may go on without it, and without pausing it. That is so if a function that needs it
   * may continue for another reason, as with `Promise.race`, or has ended.
   */
  get canBeLeftOpen(): boolean {
    return [...this.#holders].some((holder) => {
      if (holder instanceof Scope && holder.mayPass(this.#await)) return true;
      const owner = holder instanceof Scope ? holder.owner : holder;
      return owner instanceof Operation && (owner.done || owner.canBeLeftOpen);
    });
  }

  /** @internal Whether this promise is one of its open branches. */
  waitsFor?(promise: unknown): boolean;

  /** @internal Whether it waits for a function or a callback that has started. */
  get runsFunction(): boolean {
    return false;
  }

  /** @internal Whether it is only a rival of such a function in `Run.any`. */
  protected get isRival(): boolean {
    return [...this.#holders].every((it) => it instanceof Group && it.isRace && it.runsFunction);
  }

  /** @internal Takes what `result` returns or throws. */
  protected settle(result: () => unknown): void {
    this.#isDone = true;
    this.scope.drop(this);
    try {
      this.#outcome.resolve(result() as T);
    } catch (reason) {
      if (this.scope.isLooseEnd(this)) this.scope.addFailure(this, reason);
      this.#outcome.reject(reason);
    }
  }

  /** @internal */
  protected fail(reason: unknown): void {
    this.settle(() => {
      throw reason;
    });
  }

  /** @internal */
  protected begin(): void {}
  /** @internal */
  protected pause(): void {}
}

/** Calls a function, once `source` has ended if there is one. While paused, it gets no results. */
class Task<T> extends Operation<T> implements OpenTask {
  readonly #open: Set<OpenTask>;
  readonly #inner: Scope = new Scope(this.scope, this);
  readonly #source: Operation<unknown> | undefined;
  #body: (() => unknown) | undefined;

  constructor(
    host: Host,
    name: string,
    body: () => T | Promise<T>,
    scope?: Scope,
    source?: Operation<unknown>,
  ) {
    super(host, name, scope);
    this.#open = host.tasks;
    this.#body = body;
    this.#source = source;
    this.hasPromise = source?.hasPromise ?? false;
  }

  get isIdle(): boolean {
    return !this.#body && this.#inner.awaitsNothing;
  }

  get mayWakeOthers(): boolean {
    return !this.runsFunction && !this.isRival;
  }

  override get runsFunction(): boolean {
    return this.#body ? !!this.#source?.runsFunction : !this.done;
  }

  override waitsFor(promise: unknown): boolean {
    return !!this.#source?.waitsFor?.(promise);
  }

  protected override begin(): void {
    this.#open.add(this);
    this.#inner.setActive(true);
    const start = () => this.#start();
    if (this.#source) this.#source.hold(this).then(start, start);
    else start();
  }

  #start(): void {
    const body = this.#body;
    if (!body || !this.#open.has(this)) return;
    this.#body = undefined;
    currentScope.run(this.#inner, () => {
      this.#inner.call(body).then(
        (value) => this.settle(() => value),
        (reason) => this.fail(reason),
      );
    });
  }

  protected override settle(result: () => unknown): void {
    this.#open.delete(this);
    super.settle(result);
  }

  protected override pause(): void {
    this.#open.delete(this);
    this.#inner.setActive(false);
    this.#source?.release(this);
  }
}

/** @internal */
export class Group<T> extends Operation<T> {
  readonly #branches: unknown[];
  readonly #promises: Set<unknown>;

  constructor(
    host: Host,
    branches: readonly unknown[],
    readonly isRace: boolean,
  ) {
    const name = isRace ? 'run.any' : 'run.all';
    super(host, name);
    this.#branches = branches.map((it) =>
      typeof it === 'function' ? new Task(host, name, it as () => unknown) : it,
    );
    this.#promises = new Set(branches.filter((it) => it instanceof Promise));
    this.hasPromise = this.#branches.some((it) => !(it instanceof Operation) || it.hasPromise);
  }

  override get runsFunction(): boolean {
    return !this.done && this.#branches.some((it) => it instanceof Operation && it.runsFunction);
  }

  override waitsFor(promise: unknown): boolean {
    return !this.done && this.#promises.has(promise);
  }

  protected override begin(): void {
    const branches = this.#branches.map((it) => (it instanceof Operation ? it.hold(this) : it));
    const result = this.isRace ? Promise.race(branches) : allOf(branches as Promise<unknown>[]);
    void Promise.allSettled([result]).then(([settled]) => {
      this.pause();
      this.settle(() => valueOf(settled));
    });
  }

  protected override pause(): void {
    for (const branch of this.#branches) if (branch instanceof Operation) branch.release(this);
  }
}

/** A bug does not wait for the other branches, which may never end, or hide it behind their failure. */
function allOf(branches: Promise<unknown>[]): Promise<unknown[]> {
  const ended = branches.map((branch) =>
    branch.then(
      (value) => ({ status: 'fulfilled', value }) as const,
      (reason: unknown) => {
        if (isBug(reason)) throw reason;
        return { status: 'rejected', reason } as const;
      },
    ),
  );
  return Promise.all(ended).then((results) => results.map(valueOf));
}

function valueOf(result: PromiseSettledResult<unknown>): unknown {
  if (result.status === 'rejected') throw result.reason;
  return result.value;
}
