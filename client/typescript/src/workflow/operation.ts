// Operations and their combinations. They pause when `Run.any` no longer needs them.
import { ignore } from '../failure';
import { currentScope, Scope } from './scope';

/** What an operation needs of an `Execution`. */
interface Host {
  readonly scope: Scope;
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
  readonly #promise: Promise<T>;
  readonly #holders = new Set<object>();
  #resolve!: (value: T) => void;
  #reject!: (error: unknown) => void;
  #isDone = false;

  /** @internal */
  constructor(host: Host, name: string, scope = currentScope.getStore() ?? host.scope) {
    this.#host = host;
    this.scope = scope;
    this.#name = name;
    this.#promise = new Promise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    this.#promise.catch(ignore);
    scope.addLooseEnd(this, `it never awaited ${name}`);
  }

  /** Whether it has a result or an error, such as after winning in `Run.any`. */
  get done(): boolean {
    return this.#isDone;
  }

  // A getter, because only this runs in the scope of the code that awaits it.
  get then(): Promise<T>['then'] {
    const scope = currentScope.getStore();
    return (onValue, onError) => this.#derive(() => this.#promise.then(onValue, onError), scope);
  }

  catch<R = never>(onError?: ((error: unknown) => R | PromiseLike<R>) | null): Promise<T | R> {
    return this.then(undefined, onError);
  }

  finally(onEnd?: (() => void) | null): Promise<T> {
    return this.#derive(() => this.#promise.finally(onEnd), currentScope.getStore());
  }

  /** The result begins at once. Its scope holds it until a group or another callback takes it over. */
  #derive<R>(body: () => Promise<R>, scope = this.#host.scope): Operation<R> {
    const derived: Operation<R> = new Task(this.#host, this.#name, body, scope, this as Operation<unknown>);
    scope.addLooseEnd(derived, `some of its code still waits for ${this.#name}`);
    derived.#promise.then(() => scope.removeLooseEnd(derived), ignore);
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
    return this.#promise;
  }

  /** @internal */
  release(holder: object): void {
    if (this.#holders.delete(holder) && this.#holders.size === 0 && !this.#isDone) this.pause();
  }

  /**
   * @internal Whether code may go on without it, and without pausing it. That is so if a function that needs it
   * also awaits something else, as with `Promise.race`, or has ended.
   */
  get canBeLeftOpen(): boolean {
    return [...this.#holders].some((holder) => {
      if (holder instanceof Scope && holder.awaitsSeveral) return true;
      const owner = holder instanceof Scope ? holder.owner : holder;
      return owner instanceof Operation && (owner.done || owner.canBeLeftOpen);
    });
  }

  /** @internal Takes what `result` returns or throws. */
  protected settle(result: () => unknown): void {
    this.#isDone = true;
    this.scope.drop(this);
    try {
      this.#resolve(result() as T);
    } catch (reason) {
      if (this.scope.isLooseEnd(this)) this.scope.addFailure(this, reason);
      this.#reject(reason);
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
class Task<T> extends Operation<T> {
  readonly #inner: Scope = new Scope(this.scope, this);
  readonly #source: Operation<unknown> | undefined;
  #body: (() => unknown) | undefined;
  #isHeld = false;

  constructor(
    host: Host,
    name: string,
    body: () => T | Promise<T>,
    scope?: Scope,
    source?: Operation<unknown>,
  ) {
    super(host, name, scope);
    this.#body = body;
    this.#source = source;
    this.hasPromise = source?.hasPromise ?? false;
  }

  protected override begin(): void {
    this.#isHeld = true;
    this.#inner.setActive(true);
    const start = () => this.#start();
    if (this.#source) this.#source.hold(this).then(start, start);
    else start();
  }

  #start(): void {
    const body = this.#body;
    if (!body || !this.#isHeld) return;
    this.#body = undefined;
    currentScope.run(this.#inner, () => {
      new Promise((resolve) => resolve(body())).then(
        (value) => this.settle(() => value),
        (reason) => this.fail(reason),
      );
    });
  }

  protected override pause(): void {
    this.#isHeld = false;
    this.#inner.setActive(false);
    this.#source?.release(this);
  }
}

/** @internal */
export class Group<T> extends Operation<T> {
  readonly #branches: unknown[];
  readonly #isRace: boolean;

  constructor(host: Host, branches: readonly unknown[], isRace: boolean) {
    const name = isRace ? 'run.any' : 'run.all';
    super(host, name);
    this.#branches = branches.map((it) =>
      typeof it === 'function' ? new Task(host, name, it as () => unknown) : it,
    );
    this.#isRace = isRace;
    this.hasPromise = this.#branches.some((it) => !(it instanceof Operation) || it.hasPromise);
  }

  protected override begin(): void {
    const branches = this.#branches.map((it) => (it instanceof Operation ? it.hold(this) : it));
    const result = this.#isRace
      ? Promise.race(branches)
      : Promise.allSettled(branches).then((results) => results.map(valueOf));
    void Promise.allSettled([result]).then(([settled]) => {
      this.pause();
      this.settle(() => valueOf(settled));
    });
  }

  protected override pause(): void {
    for (const branch of this.#branches) if (branch instanceof Operation) branch.release(this);
  }
}

function valueOf(result: PromiseSettledResult<unknown>): unknown {
  if (result.status === 'rejected') throw result.reason;
  return result.value;
}
