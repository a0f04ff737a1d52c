// Gathers the publishes of one tick into few native calls, which the addon runs in order.
import type { Engine } from './engine';
import { OverloadedError, type QuorateError } from './errors';
import { closed, type Failure, ignore, toError } from './failure';
import { Packer } from './packer';
import { printable } from './printable';
import type { Receipt } from './receipt';

const BATCH_MESSAGES = 256;
const BATCH_BYTES = 1024 * 1024;
/** Calls in flight, besides those that it takes to fill the window. */
const CALLS_EXTRA = 16;
const UNCONFIRMED_MAX = 512 * 1024;
const WAITING_BYTES_MAX = 256 * 1024 * 1024;
/** Rejections of single messages that the session is known to survive. */
const HARMLESS = new Set(['ENCODE', 'INVALID', 'QUEUE_FULL', 'QUOTA_REACHED', 'NO_SPACE']);

export interface Item {
  /** Cleared when it is sent or withdrawn. */
  message: object | undefined;
  resolve(receipt: Receipt): void;
  reject(error: QuorateError): void;
}

type Published = [first: string, count: number, duplicate: boolean, partition: number | null] | Failure;

export class Outbox implements AsyncDisposable {
  /** Whether an error may have ended the session. */
  mayHaveFailed = false;
  isOpening = true;
  readonly #waiting: { packer: Packer; items: Item[] }[] = [];
  #waitingBytes = 0;
  #unconfirmed = 0;
  #freeCalls = 0;
  #isScheduled = false;
  #openError: unknown;
  #onIdle = ignore;
  #drained: Promise<void> | undefined;
  #closing: Promise<void> | undefined;

  constructor(
    readonly engine: Engine,
    readonly id: number,
    readonly isNamed: boolean,
  ) {
    engine.sessions.members.add(this);
  }

  /** Messages wait until the session has opened, or has failed to. */
  opened(window = 1024, error?: unknown): void {
    this.#freeCalls = Math.ceil(window / BATCH_MESSAGES) + CALLS_EXTRA;
    this.#openError = error;
    this.isOpening = false;
    this.mayHaveFailed = error !== undefined;
    this.#pump();
  }

  get isIdle(): boolean {
    return this.#unconfirmed === 0;
  }

  /** Checked once per call, so that a `publishMany` is accepted or refused as a whole. */
  checkRoom(): void {
    if (this.#drained) throw closed('producer');
    if (this.#unconfirmed < UNCONFIRMED_MAX && this.#waitingBytes < WAITING_BYTES_MAX) return;
    throw new OverloadedError(
      `the producer's buffer is full: ${this.#unconfirmed} messages are unconfirmed`,
      {
        action: 'await earlier publishes before starting more',
        retryable: true,
      },
    );
  }

  add(pack: (packer: Packer) => object, resolve: Item['resolve'], reject: Item['reject']): Item {
    let batch = this.#waiting.at(-1);
    if (!batch || batch.items.length >= BATCH_MESSAGES || batch.packer.length >= BATCH_BYTES) {
      this.#waiting.push((batch = { packer: new Packer(), items: [] }));
    }
    if (!this.#isScheduled) process.nextTick(this.#pump);
    this.#isScheduled = true;
    const before = batch.packer.length;
    try {
      const item = { message: pack(batch.packer), resolve, reject };
      batch.items.push(item);
      this.#unconfirmed++;
      return item;
    } finally {
      this.#waitingBytes += batch.packer.length - before;
    }
  }

  /** Has no effect once the message is sent. */
  withdraw(item: Item): void {
    if (!item.message) return;
    item.message = undefined;
    if (--this.#unconfirmed === 0) this.#onIdle();
  }

  readonly #pump = (): void => {
    this.#isScheduled = false;
    while (this.#freeCalls > 0 && this.#waiting.length > 0) {
      const { packer, items } = this.#waiting.shift()!;
      this.#waitingBytes -= packer.length;
      const wanted = items.filter((item) => item.message);
      if (wanted.length > 0) this.#send(wanted, packer);
    }
  };

  #send(items: Item[], packer: Packer): void {
    const messages = items.map((item) => item.message);
    for (const item of items) item.message = undefined;
    this.#freeCalls--;
    const call = this.#openError
      ? Promise.reject(this.#openError as Error)
      : this.engine.call<Published[]>('producer.publish', [this.id, messages], packer.data);
    void call
      .then(
        ({ value }) => this.#answer(items, value),
        (error: QuorateError) => items.forEach((item) => this.#fail(item, error)),
      )
      .then(() => {
        this.#freeCalls++;
        this.#unconfirmed -= items.length;
        if (this.isIdle) this.#onIdle();
        if (!this.#isScheduled) this.#pump();
      });
  }

  #answer(items: Item[], results: Published[]): void {
    let next = 0;
    for (const result of results) {
      if (Array.isArray(result)) {
        const [first, count, duplicate, partition] = result;
        let position = BigInt(first);
        for (let n = 0; n < count; n++, position++) {
          const receipt = partition === null ? { position, duplicate } : { position, duplicate, partition };
          items[next++]!.resolve(printable(receipt));
        }
      } else {
        this.#fail(items[next++]!, toError(result));
      }
    }
  }

  #fail(item: Item, error: QuorateError): void {
    this.mayHaveFailed ||= !HARMLESS.has(error.reason);
    item.reject(error);
  }

  /** Takes no more messages, and waits until each has a result. */
  drain(): Promise<void> {
    return (this.#drained ??= new Promise((resolve) => {
      this.#onIdle = resolve;
      if (this.isIdle) resolve();
    }));
  }

  close(keepSession = this.isNamed): Promise<void> {
    // Only the first caller gets an error, so that `await using` does not repeat it.
    if (this.#closing) return this.#closing.catch(ignore);
    return (this.#closing = this.drain()
      .then(() => this.engine.call('producer.close', [this.id, keepSession]))
      .then(ignore)
      .finally(() => this.engine.sessions.members.delete(this)));
  }

  /** Every message has had its own result, and a session that cannot be closed expires. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close().catch(ignore);
  }
}
