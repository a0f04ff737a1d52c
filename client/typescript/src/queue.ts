import { admin, type Admin } from './admin';
import * as check from './check';
import { type Codec, decode, json } from './codec';
import { Consumer, type ConsumerOptions } from './consumer';
import type { Engine } from './engine';
import { messageChecks, outgoing } from './message';
import type { Handler } from './middleware';
import { Packer } from './packer';
import { Producer, type ProducerOptions, Publisher, type PublishOptions } from './producer';
import { newQueue, type QueueSettings } from './settings';
import type { SharedProducers } from './shared-producers';
import { type Stats, Subscription } from './subscription';
import type { CallOptions } from './waiting';
import { Worker, type WorkerOptions } from './worker';

export interface RequestOptions<R> extends Omit<PublishOptions, 'ttl'> {
  /** Milliseconds to wait for the reply, and the request's time to live. Default: 30 seconds. */
  timeout?: number;
  /** Gets the parsed reply, and returns it or throws. */
  validate?: (value: unknown) => R;
}

const requestOptions = check.shape({
  ...messageChecks,
  ttl: () => check.expected('the ttl of a request', 'given as its timeout'),
  timeout: check.millis,
  validate: check.callback,
  signal: check.signal,
});

/** A queue of `T`. It publishes through a producer that the client opens, and reopens after a failure. */
export class Queue<T = unknown> extends Publisher<T> {
  readonly name: string;
  readonly #engine: Engine;
  readonly #admin: Admin;

  /** @internal */
  constructor(producers: SharedProducers, name: string, codec: Codec<T>) {
    super(codec, producers.of(name, codec.contentType));
    this.name = name;
    this.#engine = producers.engine;
    this.#admin = admin(this.#engine, name);
  }

  /** @internal */
  get engine(): Engine {
    return this.#engine;
  }

  /** Returns false if it already exists with these settings. */
  async create(options?: QueueSettings & CallOptions): Promise<boolean> {
    const packer = new Packer();
    const { subscription = {}, ...settings } = newQueue(options, 'options', packer);
    return this.#admin(
      { create_queue: { settings, subscription } },
      { signal: options?.signal },
      packer.data,
    );
  }

  async delete(options?: CallOptions): Promise<void> {
    await this.#admin('delete_queue', options);
  }

  /** Removes every message that is not leased. */
  async purge(options?: CallOptions): Promise<void> {
    await this.#admin('purge', options);
  }

  /** The counts of the `default` subscription. */
  stats(options?: CallOptions): Promise<Stats> {
    return this.subscription().stats(options);
  }

  /** Refers to a subscription, which need not exist yet. */
  subscription(name = 'default'): Subscription {
    return new Subscription(this.#engine, this.name, name);
  }

  listSubscriptions(options?: CallOptions): Promise<string[]> {
    return this.#admin('list_subscriptions', options);
  }

  /** Opens a producer session of its own. The signal applies only to opening. */
  producer(options?: ProducerOptions): Promise<Producer<T>> {
    return Producer.open(this.#engine, this.name, this.codec, options);
  }

  /** Attaches a consumer. The signal applies only to attaching. */
  consumer(options?: ConsumerOptions): Promise<Consumer<T>> {
    return Consumer.open(this.#engine, this.name, this.codec, options);
  }

  /** Starts a worker. It parks the messages that it cannot decode. */
  worker(handler: Handler<T>, options?: WorkerOptions): Worker {
    return new Worker(this.#engine, this.name, this.codec, handler as Handler, options);
  }

  /** Publishes a message and waits for its reply. After a `TimeoutError` it may have been handled. */
  async request<R = unknown>(value: T, options?: RequestOptions<R>): Promise<R> {
    const packer = new Packer();
    const { timeout_ms = 30_000, ...message } = outgoing(
      this.#engine,
      packer,
      this.codec,
      value,
      options,
      requestOptions,
    );
    const args = { queue: this.name, content_type: this.codec.contentType, message, timeout_ms };
    const { data } = await this.#engine.call('request', args, packer.data, options?.signal);
    return decode(json(options?.validate), data, 'the reply');
  }
}
