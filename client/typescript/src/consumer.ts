import * as check from './check';
import type { Codec } from './codec';
import { Delivery } from './delivery';
import type { Engine } from './engine';
import { NoLeaderError, TimeoutError } from './errors';
import { closed, ignore } from './failure';
import type { Incoming, Source } from './message';
import { Settler } from './settler';
import { abortable, type CallOptions, yieldIfDue } from './waiting';

export interface ConsumerOptions extends CallOptions {
  /** Default: `default`. */
  subscription?: string;
  /** The most unsettled messages. Default 256. */
  prefetch?: number;
  /** Milliseconds for which the session survives a disconnect. Default: 10 seconds. */
  sessionTimeout?: number;
  /** Shown in consumer listings. */
  name?: string;
}

export interface BatchOptions extends CallOptions {
  /** The most messages in a batch. Default 256. */
  size?: number;
}

/** @internal */
export const consumerChecks = {
  subscription: check.string,
  prefetch: check.integer(1, 65_536),
  sessionTimeout: check.millis,
  name: check.string,
  signal: check.signal,
};
const consumerOptions = check.shape<ConsumerOptions>(consumerChecks);
const batchOptions = check.shape<BatchOptions>({ size: check.integer(1, 65_536), signal: check.signal });

/**
 * Receives a subscription's messages. Iteration waits through outages and ends when the consumer is closed.
 * Leaving or aborting a loop loses no message, and leaves the consumer open.
 */
export class Consumer<T = unknown> implements AsyncIterable<Delivery<T>>, AsyncDisposable {
  readonly #settler: Settler;
  readonly #codec: Codec<T>;
  readonly #source: Source;
  #closing: Promise<void> | undefined;

  private constructor(engine: Engine, id: number, codec: Codec<T>, source: Source) {
    this.#settler = new Settler(engine, id);
    this.#codec = codec;
    this.#source = source;
    engine.sessions.members.add(this);
  }

  /** @internal */
  static async open<T>(engine: Engine, queue: string, codec: Codec<T>, options?: ConsumerOptions) {
    const args = { queue, ...consumerOptions(options) };
    const source = [queue, options?.subscription || 'default'] as const;
    return engine.open(
      'consumer.open',
      args,
      options?.signal,
      (id) => new Consumer(engine, id, codec, source),
    );
  }

  /** Waits for one message. After a `NoLeaderError` or `TimeoutError`, it can be called again. */
  async receive(options?: CallOptions): Promise<Delivery<T>> {
    return (await this.#take(1, check.signalOf(options)))[0]!;
  }

  /** The same as iterating over the consumer, with a signal. */
  messages(options?: CallOptions): AsyncIterableIterator<Delivery<T>> {
    return this.#iterate(1, check.signalOf(options), (batch) => batch[0]!);
  }

  /** Yields what has arrived, without waiting for a batch to fill. */
  batches(options?: BatchOptions): AsyncIterableIterator<Delivery<T>[]> {
    batchOptions(options);
    return this.#iterate(options?.size ?? 256, options?.signal, (batch) => batch);
  }

  [Symbol.asyncIterator](): AsyncIterableIterator<Delivery<T>> {
    return this.messages();
  }

  async *#iterate<I>(most: number, signal: AbortSignal | undefined, item: (batch: Delivery<T>[]) => I) {
    for (;;) {
      let batch;
      try {
        batch = await this.#take(most, signal);
      } catch (error) {
        signal?.throwIfAborted();
        if (this.#closing) return;
        if (!(error instanceof NoLeaderError || error instanceof TimeoutError)) throw error;
        this.#settler.engine.warn(`the consumer keeps reconnecting: ${error.message}`);
        continue;
      }
      yield item(batch);
    }
  }

  /** Never waits after taking, so an abort cannot drop a message. */
  async #take(most: number, signal: AbortSignal | undefined): Promise<Delivery<T>[]> {
    const { engine, id } = this.#settler;
    await yieldIfDue();
    for (;;) {
      signal?.throwIfAborted();
      if (this.#closing) throw closed('consumer');
      const { value, data } = engine.callNow<Incoming[]>('consumer.take', [id, most]);
      if (value.length > 0)
        return value.map((it) => new Delivery(it, data, this.#codec, this.#settler, this.#source));
      // It fails only on an abort or a close, which the next round reports.
      await engine.call('consumer.wait', id, undefined, signal).catch(ignore);
    }
  }

  /**
   * Waits for the settles in flight, then releases all other messages. The last one whose `value` threw
   * counts a failed attempt instead.
   */
  async close(options?: CallOptions): Promise<void> {
    const signal = check.signalOf(options);
    await abortable(this.#closing?.catch(ignore) ?? (this.#closing = this.#detach()), signal);
  }

  async #detach(): Promise<void> {
    const { engine, id } = this.#settler;
    await this.#settler.close();
    await engine.call('consumer.close', id).finally(() => engine.sessions.members.delete(this));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
