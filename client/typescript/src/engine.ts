// Calls into the Rust client (client/binding lists the operations), and closes what is open on it.
import { loadAddon, type NativeEngine, type Pending, type RawReply } from './addon';
import { closed, describe, type Failure, ignore, toError } from './failure';
import type { Tracing } from './tracing';
import { abortable, yieldIfDue } from './waiting';

export interface Reply<T> {
  value: T;
  data: Uint8Array;
}

const EMPTY = Buffer.alloc(0);

function parse<T>(reply: RawReply): Reply<T> {
  if (typeof reply === 'string') return { value: JSON.parse(reply) as T, data: EMPTY };
  if (!reply[0]) throw toError(JSON.parse(reply[1]) as Failure);
  return { value: JSON.parse(reply[1]) as T, data: reply[2] };
}

function isPending(started: RawReply | Pending): started is Pending {
  return typeof started !== 'string' && started.length === 2;
}

/** Objects that close with the client. */
export class Group {
  readonly members = new Set<AsyncDisposable>();
  isClosed = false;

  checkOpen(): void {
    if (this.isClosed) throw closed('client');
  }
}

/** What the engines of all partitions have in common. */
export class Connection {
  readonly workers = new Group();
  readonly sessions = new Group();
  readonly native: NativeEngine;
  lastId = 0;
  isDestroyed = false;

  constructor(
    options: object,
    readonly onWarning: (message: string, error?: unknown) => void,
    readonly tracing: Tracing | undefined,
    /** Creates the client of `job.local()`, which passes each new transaction to `started`. */
    readonly localClient: (engine: Engine, started: (transaction: object) => void) => object,
  ) {
    const addon = loadAddon();
    try {
      this.native = new addon.Engine(JSON.stringify(options));
    } catch (error) {
      throw describe(error).startsWith('{') ? toError(JSON.parse(describe(error)) as Failure) : error;
    }
  }
}

/** Makes the calls of a connection, in one partition if it is bound. */
export class Engine {
  readonly workers: Group;
  readonly sessions: Group;
  readonly tracing?: Tracing;
  readonly #suffix: string;

  constructor(
    readonly connection: Connection,
    readonly partition?: number,
  ) {
    this.workers = connection.workers;
    this.sessions = connection.sessions;
    this.tracing = connection.tracing;
    this.#suffix = partition === undefined ? '' : `@${partition}`;
  }

  newId(): number {
    return ++this.connection.lastId;
  }

  warn(message: string, error?: unknown): void {
    try {
      this.connection.onWarning(message, error);
    } catch (thrown) {
      // A broken logger must not leave a message unsettled.
      process.emitWarning(`onWarning failed (${describe(thrown)}) on: ${message}`);
    }
  }

  /** For operations that never wait. */
  callNow<T>(op: string, args: unknown, data?: Buffer): Reply<T> {
    return parse(this.connection.native.call(op + this.#suffix, JSON.stringify(args), data) as RawReply);
  }

  /** The operation starts, and `data` is copied, before this returns. */
  async call<T>(op: string, args: unknown, data?: Buffer, signal?: AbortSignal): Promise<Reply<T>> {
    signal?.throwIfAborted();
    const started = this.connection.native.call(op + this.#suffix, JSON.stringify(args), data);
    if (!isPending(started)) {
      await yieldIfDue();
      return parse(started);
    }
    const reply = await abortable(started[0], signal, () => started[1].abort());
    // A read has no unknown outcome. Using `this` here also keeps the engine from being collected meanwhile.
    if (this.connection.isDestroyed && (op === 'kv' || op === 'inspect')) throw closed('client');
    return parse(reply);
  }

  /** Opens a session. If the caller gives up, it still opens and is then closed, which frees its leases. */
  open<R, S extends AsyncDisposable>(
    op: string,
    args: object,
    signal: AbortSignal | undefined,
    wrap: (id: number, reply: R) => S,
  ): Promise<S> {
    signal?.throwIfAborted();
    this.sessions.checkOpen();
    const id = this.newId();
    const opening = this.call<R>(op, { id, ...args })
      .finally(() => this.sessions.checkOpen())
      .then(({ value }) => wrap(id, value));
    return abortable(opening, signal, () => {
      opening.then((it) => it[Symbol.asyncDispose]()).catch(ignore);
    });
  }

  /** Workers go first, because their handlers may still publish. */
  async close(): Promise<void> {
    const warn = (error: unknown) => {
      if (!this.connection.isDestroyed) this.warn(`while closing: ${describe(error)}`, error);
    };
    for (const group of [this.workers, this.sessions]) {
      group.isClosed = true;
      if (group.members.size === 0) continue;
      await Promise.all([...group.members].map((member) => member[Symbol.asyncDispose]().then(ignore, warn)));
    }
    this.destroy();
  }

  destroy(): void {
    this.connection.isDestroyed = true;
    this.connection.native.close();
  }
}
