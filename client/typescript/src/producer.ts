import * as check from './check';
import type { Codec } from './codec';
import type { Engine } from './engine';
import { QuorateError } from './errors';
import { messageChecks, type MessageOptions, outgoing } from './message';
import { type Item, Outbox } from './outbox';
import type { Receipt } from './receipt';
import { abortable, type CallOptions } from './waiting';

export interface PublishOptions extends MessageOptions, CallOptions {}

export interface PublishManyOptions<T> extends CallOptions {
  /** Gives each message its key, id and other options. */
  each?: (value: T, index: number) => MessageOptions;
}

export interface ProducerOptions extends CallOptions {
  /** A name by which to resume after a crash. Opening it fences its previous holder. */
  session?: string;
  /** Milliseconds for which the session outlives its producer. Default: one hour. */
  ttl?: number;
  /** The most messages in flight. Default 1024. */
  window?: number;
}

export interface ProducerCloseOptions extends CallOptions {
  /** Leaves the session on the server, to be resumed. */
  keepSession?: boolean;
}

/** Some messages of a `publishMany` failed. The reason and the cause are those of the first. */
export class PublishError extends QuorateError {
  /** The outcome of each message, in order. */
  readonly results: readonly (Receipt | QuorateError)[];

  constructor(results: readonly (Receipt | QuorateError)[]) {
    const failed = results.filter((result) => result instanceof QuorateError);
    const [cause] = failed;
    super(`${failed.length} of ${results.length} messages failed: ${cause?.message}`, {
      reason: cause?.reason,
      action: cause?.action,
      details: cause?.details,
      retryable: results.every((result) => result instanceof QuorateError && result.retryable),
      backpressure: cause?.backpressure,
      cause,
    });
    this.results = results;
  }
}

const { signal } = check;
const publishOptions = check.shape<PublishOptions>({ ...messageChecks, signal });
const manyOptions = check.shape<PublishManyOptions<unknown>>({ each: check.callback, signal });
const closeOptions = check.shape<ProducerCloseOptions>({ keepSession: check.boolean, signal });
const producerOptions = check.shape<ProducerOptions>({
  session: check.nonEmpty,
  ttl: check.millis,
  window: check.u32,
  signal,
});

/** What a `Queue` and a `Producer` have in common. */
export abstract class Publisher<T = unknown> {
  readonly codec: Codec<T>;
  readonly #outbox: () => Outbox;

  /** @internal */
  constructor(codec: Codec<T>, outbox: () => Outbox) {
    this.codec = codec;
    this.#outbox = outbox;
  }

  /** Stores a message once. Concurrent calls are batched, and stored in the order of the calls. */
  publish(value: T, options?: PublishOptions): Promise<Receipt> {
    let outbox: Outbox;
    let item: Item | undefined;
    const stored = new Promise<Receipt>((resolve, reject) => {
      if (options?.signal?.aborted) throw options.signal.reason;
      outbox = this.#outbox();
      outbox.checkRoom();
      item = outbox.add(
        (to) => outgoing(outbox.engine, to, this.codec, value, options, publishOptions),
        resolve,
        reject,
      );
    });
    return item && options?.signal ? abortable(stored, options.signal, () => outbox.withdraw(item!)) : stored;
  }

  /** Stores messages in order, but not atomically: a `PublishError` says which were stored. */
  async publishMany(values: readonly T[], options?: PublishManyOptions<T>): Promise<Receipt[]> {
    manyOptions(options);
    if (!Array.isArray(values)) check.expected('values', 'an array');
    options?.signal?.throwIfAborted();
    // First, so that nothing is sent if it throws.
    const each = options?.each && values.map(options.each);
    const outbox = this.#outbox();
    outbox.checkRoom();
    const items: Item[] = [];
    const add = (value: T, index: number) =>
      new Promise<Receipt | QuorateError>((resolve) => {
        try {
          items.push(
            outbox.add(
              (to) => outgoing(outbox.engine, to, this.codec, value, each?.[index]),
              resolve,
              resolve,
            ),
          );
        } catch (error) {
          if (!(error instanceof QuorateError)) throw error;
          resolve(error);
        }
      });
    const withdraw = () => items.forEach((item) => outbox.withdraw(item));
    const results = await abortable(Promise.all(Array.from(values, add)), options?.signal, withdraw);
    if (results.some((result) => result instanceof QuorateError)) throw new PublishError(results);
    return results as Receipt[];
  }
}

interface Opened {
  session: string;
  last_seq: string;
}

/** A producer session. Once a message times out, all later ones fail, so none is stored after a gap. */
export class Producer<T = unknown> extends Publisher<T> implements AsyncDisposable {
  readonly session: string;
  /** How many messages the session had stored when it was opened. */
  readonly lastSeq: bigint;
  readonly #outbox: Outbox;

  private constructor(codec: Codec<T>, outbox: Outbox, opened: Opened) {
    super(codec, () => outbox);
    this.#outbox = outbox;
    this.session = opened.session;
    this.lastSeq = BigInt(opened.last_seq);
  }

  /** @internal */
  static async open<T>(engine: Engine, queue: string, codec: Codec<T>, options: ProducerOptions = {}) {
    const args = { queue, content_type: codec.contentType, ...producerOptions(options) };
    const { session, window } = options;
    return engine.open('producer.open', args, options.signal, (id, opened: Opened) => {
      const outbox = new Outbox(engine, id, session !== undefined);
      outbox.opened(window);
      return new Producer(codec, outbox, opened);
    });
  }

  /** Waits until every message has a result, then ends the session. Rejects if the producer has failed. */
  async close(options?: ProducerCloseOptions): Promise<void> {
    closeOptions(options);
    await abortable(this.#outbox.close(options?.keepSession ?? false), options?.signal);
  }

  /** Flushes, and never rejects. It keeps a named session, since an exception may have ended the block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.#outbox[Symbol.asyncDispose]();
  }
}
