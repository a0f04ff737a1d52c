import { admin, type Admin } from './admin';
import * as check from './check';
import { type Codec, decode, json } from './codec';
import { Consumer, type ConsumerOptions } from './consumer';
import type { Engine } from './engine';
import { stringify } from './json';
import { type LogMessage, type LogOptions, readLog } from './log';
import { messageChecks, outgoing } from './message';
import type { BatchHandler, Handler, ResultHandler } from './middleware';
import { Packer } from './packer';
import { listParked, type ParkedMessage, type ParkedOptions } from './parked';
import { Producer, type ProducerOptions, Publisher, type PublishOptions } from './producer';
import {
  type CreateQueueOptions,
  newQueue,
  type QueueChanges,
  queueChanges,
  type QueueSettings,
  readSettings,
  shards,
  type Start,
} from './settings';
import type { SharedProducers } from './shared-producers';
import { type MessageStatus, readStatus, type StatusOptions } from './status';
import { type Stats, Subscription } from './subscription';
import type { CallOptions } from './waiting';
import { type BatchWorkerOptions, Worker, type WorkerOptions } from './worker';

export interface RequestOptions<R> extends Omit<PublishOptions, 'ttl'> {
  /** Milliseconds to wait for the reply, and the request's time to live. Default: 30 seconds. */
  timeout?: number;
  /** Gets the parsed reply, and returns it or throws. */
  validate?: (value: unknown) => R;
}

export interface RepartitionOptions extends CallOptions {
  /** Confirms that keys move to other partitions, while their stored messages and local KV keys stay. */
  remapKeys?: boolean;
  /** Partitions that the namespace lacks are added on at most so many shards. Default: one for each. */
  shards?: number;
}

/** A value that implements Standard JSON Schema, such as a schema of Zod or ArkType. */
export interface StandardJsonSchema {
  readonly '~standard': { readonly jsonSchema: { readonly input: (options: { target: string }) => object } };
}

function schemaToWire(schema: StandardJsonSchema | object): { text: string; is_derived: boolean } {
  // The schemas of ArkType are functions.
  if (Object(schema) !== schema) check.expected('schema', 'a JSON Schema or a Standard JSON Schema');
  // Zod also gives `~standard` to the JSON Schemas that it generates.
  if (Object.hasOwn(schema, '$schema') || !('~standard' in schema)) {
    return { text: stringify(schema), is_derived: false };
  }
  const convert = schema['~standard'].jsonSchema;
  if (!convert) check.expected('schema', 'convertible to a JSON Schema');
  return { text: stringify(convert.input({ target: 'draft-2020-12' })), is_derived: true };
}

const repartitionOptions = check.shape<RepartitionOptions>({
  remapKeys: check.boolean,
  shards,
  signal: check.signal,
});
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
  create(options: CreateQueueOptions): Promise<boolean>;
  create(options?: QueueSettings & CallOptions): Promise<boolean>;
  async create(options?: CreateQueueOptions): Promise<boolean> {
    const packer = new Packer();
    const { subscription = {}, partitions, shards, ...settings } = newQueue(options, 'options', packer);
    return this.#admin(
      { create_queue: { settings, subscription, partitions, shards } },
      { signal: options?.signal },
      packer.data,
    );
  }

  /** Changes the given settings, and keeps the others. Those of `subscription` change in a second step. */
  async update(changes: QueueChanges & CallOptions): Promise<void> {
    const packer = new Packer();
    const { subscription, ...own } = queueChanges(changes, 'changes', packer);
    const options = { signal: changes?.signal };
    if (!subscription || Object.keys(own).length > 0) await this.#admin({ update_queue: own }, options);
    if (!subscription) return;
    await admin(this.#engine, this.name, 'default')(
      { update_subscription: subscription },
      options,
      packer.data,
    );
  }

  /** The settings, in the form that `create` takes. What is not set is left out. */
  settings(options?: CallOptions): Promise<QueueSettings> {
    return readSettings(this.#engine, this.name, 'default', options);
  }

  /**
   * Makes the queue refuse bodies that break a schema, and returns its id. It is registered as a version of the
   * subject `NAME-value`. An earlier version does not replace a later one.
   */
  async enforceSchema(schema: StandardJsonSchema | object, options?: CallOptions): Promise<number> {
    return this.#admin({ enforce_schema: schemaToWire(schema) }, options);
  }

  /** The number of partitions, or 0 if the queue is not partitioned. */
  partitions(options?: CallOptions): Promise<number> {
    return this.#admin('partitions', options);
  }

  /** Partitions the queue, and keeps its order by key. Raising an existing count needs `remapKeys`. */
  async repartition(partitions: number, options?: RepartitionOptions): Promise<void> {
    check.integer(2, check.PARTITIONS_MAX)(partitions, 'partitions');
    const repartition = { partitions, remap_keys: false, ...repartitionOptions(options) };
    await this.#admin({ repartition }, { signal: options?.signal });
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

  /** Starts a worker. By default, it parks the messages that it cannot decode. */
  worker(handler: ResultHandler<T>, options?: WorkerOptions): Worker;
  worker(handler: Handler<T>, options?: WorkerOptions): Worker;
  worker(handler: ResultHandler<T>, options?: WorkerOptions): Worker {
    const work = { isBatch: false, handler: handler as ResultHandler, options } as const;
    return new Worker(this.#engine, this.name, this.codec, work);
  }

  /**
   * Starts a worker whose handler gets several jobs at once. If a batch fails, its messages are handled again
   * in batches of one, so that only the faulty ones count an attempt.
   */
  batchWorker(handler: BatchHandler<T>, options?: BatchWorkerOptions): Worker {
    const work = { isBatch: true, handler: handler as BatchHandler, options } as const;
    return new Worker(this.#engine, this.name, this.codec, work);
  }

  /** Where the latest message with this id stands; `undefined` if it is unknown. See `keepStatus`. */
  status<R = unknown>(id: string, options?: StatusOptions): Promise<MessageStatus<R> | undefined> {
    return readStatus(this.#engine, this.name, id, 0, options);
  }

  /**
   * Like `status`, but waits until the message is done or parked. After `timeout` milliseconds it returns the
   * status as it is. An unknown id returns at once. The subscription must have `keepStatus`.
   */
  wait<R = unknown>(
    id: string,
    timeout: number,
    options?: StatusOptions,
  ): Promise<MessageStatus<R> | undefined> {
    return readStatus(this.#engine, this.name, id, timeout, options);
  }

  /**
   * Cancels the message with this id in every subscription that has not finished with it, which aborts a
   * running handler's `job.signal`. Returns false if there is no such message.
   */
  async cancel(id: string, options?: CallOptions): Promise<boolean> {
    return this.#admin({ cancel: check.nonEmpty(id, 'id') }, options);
  }

  /** Yields a subscription's parked messages, by partition and then oldest first. */
  parked(options?: ParkedOptions): AsyncIterableIterator<ParkedMessage<T>> {
    return listParked(this.#engine, this.name, this.codec, options);
  }

  /** Yields the stored messages in order, without leasing them. `latest` counts from the first iteration. */
  read(start: Start = 'earliest', options?: LogOptions): AsyncIterableIterator<LogMessage<T>> {
    return readLog(this.#engine, this.name, this.codec, start, options);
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
