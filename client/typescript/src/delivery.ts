import * as check from './check';
import type { Codec } from './codec';
import type { Engine } from './engine';
import { type Incoming, Message, type Source } from './message';
import { Park, retryChecks, type RetryOptions, settlement, Snooze } from './outcome';
import type { Lease, Settler } from './settler';
import { abortable, type CallOptions } from './waiting';

export interface ExtendOptions extends CallOptions {
  /** Milliseconds from now. Default: the subscription's lease. */
  by?: number;
}

const retryOptions = check.shape<RetryOptions & CallOptions>({ ...retryChecks, signal: check.signal });
const extendOptions = check.shape<ExtendOptions>({ by: check.millis, signal: check.signal });

/**
 * A message leased to a consumer. Each method resolves once a majority has stored its effect, and rejects
 * with `StaleLeaseError` if the lease had ended.
 */
export class Delivery<T = unknown> extends Message<T> {
  /** The name of the queue that it came from. */
  readonly queue: string;
  /** The name of the subscription that delivered it. */
  readonly subscription: string;
  readonly #settler: Settler;
  readonly #lease: Lease;

  /** @internal */
  constructor(fields: Incoming, data: Uint8Array, codec: Codec<T>, settler: Settler, source: Source) {
    super(fields, data, codec);
    this.queue = source[0];
    this.subscription = source[1];
    this.#settler = settler;
    this.#lease = [fields[0], fields[1], fields[11]];
  }

  /**
   * The same in every delivery of this message to this subscription, and different for any other. Unlike `id`,
   * it always exists and is never reused.
   */
  get idempotencyKey(): string {
    return this.idempotencyKeyIn(this.queue, this.subscription);
  }

  /** Marks the message as done. Concurrent calls are batched. */
  ack(options?: CallOptions): Promise<void> {
    return options === undefined ? this.#settler.settle(this.#lease, 'ack') : this.#settle('ack', options);
  }

  /** Counts a failed attempt, and delivers the message again. */
  async retry(options?: RetryOptions & CallOptions): Promise<void> {
    await this.#settle({ retry: retryOptions(options) }, { signal: options?.signal });
  }

  /** Delivers the message again at once, and counts no attempt. */
  release(options?: CallOptions): Promise<void> {
    return this.#settle({ release: {} }, options);
  }

  /** Delivers the message again after so many milliseconds, and counts no attempt. */
  async snooze(after: number, options?: CallOptions): Promise<void> {
    await this.#settle(settlement(new Snooze(after)), options);
  }

  /** Sets the message aside until it is redriven. */
  async park(reason: string, options?: CallOptions): Promise<void> {
    await this.#settle(settlement(new Park(reason)), options);
  }

  /** Extends the lease. */
  async extend(options?: ExtendOptions): Promise<void> {
    const { engine, id } = this.#settler;
    const args = [id, this.#lease, extendOptions(options).by_ms];
    this.#settler.flush();
    await engine.call('consumer.extend', args, undefined, options?.signal);
  }

  async #settle(how: unknown, options?: CallOptions): Promise<void> {
    const signal = check.signalOf(options);
    signal?.throwIfAborted();
    await abortable(this.#settler.settle(this.#lease, how), signal);
  }

  /** @internal */
  override failed(error: unknown): void {
    this.#settler.suspect = [this.#lease, error];
  }

  /** @internal */
  held(): [Engine, object] {
    this.#settler.flush(); // earlier acknowledgements go before the transaction
    return [this.#settler.engine, { delivery: [this.#settler.id, this.#lease] }];
  }
}
