import * as check from './check';
import { checkCodec, type Codec, encode, encodeJson, json } from './codec';
import type { Engine } from './engine';
import { QuorateError } from './errors';
import { closed } from './failure';
import { Message, messageChecks, type MessageOptions, outgoing } from './message';
import { Packer } from './packer';
import { printable } from './printable';
import type { Queue } from './queue';
import type { Receipt } from './receipt';
import type { CallOptions } from './waiting';
import type { RunId } from './workflow/results';
import { signalOf, type SignalOptions } from './workflow/signals';

export interface CodecOptions<T> {
  /** Default: `json()`. */
  codec?: Codec<T>;
}

export interface PutOptions<T> extends CodecOptions<T> {
  /** Milliseconds until the key expires. */
  ttl?: number;
}

export interface RouteOptions<T> extends MessageOptions, CodecOptions<T> {
  subject: string;
}

export interface CancelOptions {
  /** Commits even if the message is already due or does not exist. */
  ifDelayed?: boolean;
}

export interface LengthOptions {
  /** Default: `default`. */
  subscription?: string;
}

export interface TakeParkedOptions {
  /** Default: `default`. */
  subscription?: string;
}

/**
 * What a step of a fan-in or an event did. `delivered`: the message is published. `kept`: it waits for other
 * steps. `late`: the timeout came first. `duplicate`: it repeats an earlier step. `relayed`: another
 * partition applies it.
 */
export type StepOutcome = 'delivered' | 'kept' | 'late' | 'duplicate' | 'relayed' | 'unknown';

export interface Committed {
  /** A receipt for each message, and for each queue that a routed message reached. */
  readonly published: (Receipt & { readonly queue: string })[];
  /** The new version of each key that was written or deleted, in order. */
  readonly versions: bigint[];
  /** The outcome of each step of a fan-in or an event, in order. Absent if there is no such step. */
  readonly outcomes?: StepOutcome[];
}

interface CommitReply {
  published: { queue: string; position: string; duplicate: boolean }[];
  versions: string[];
  outcomes: StepOutcome[];
}

const putOptions = check.shape<PutOptions<unknown>>({ ttl: check.millis, codec: checkCodec });
const routeOptions = check.shape<RouteOptions<unknown>>({ ...messageChecks, codec: checkCodec });
const cancelOptions = check.shape<CancelOptions>({ ifDelayed: check.boolean });
const signalOptions = check.shape<SignalOptions>({ signalId: check.string });
const inSubscription = check.shape<LengthOptions>({ subscription: check.string });

const CHILDREN_MAX = 100_000;
const RESULT_BYTES_MAX = 64 * 1024;
const EVENT_BYTES_MAX = 4096;

function named(which: bigint | string): object {
  return typeof which === 'string'
    ? { id: check.string(which, 'id') }
    : { position: check.big(which, 'position') };
}

/** Steps that apply together or not at all. Commit it, or return it from a handler. */
export class Transaction {
  readonly #engine: Engine;
  readonly #steps: object[] = [];
  readonly #packer = new Packer();
  #state: 'open' | 'sent' | 'committed' | 'abandoned' = 'open';
  #wasUsed = false;
  /** The handler that started it, whose leases `commit` requires. */
  #job: unknown[] | undefined;
  readonly #acked: Message[] = [];

  /** @internal */
  constructor(engine: Engine) {
    this.#engine = engine;
  }

  /** If the transaction is rejected, the message can still be settled. */
  ack(message: Message): this {
    return this.#add({ ack: this.#held(message) }, message);
  }

  /** Acknowledges a request, and answers it with up to 64 KiB of JSON. */
  reply(message: Message, answer: unknown): this {
    return this.#add({ reply: { to: this.#held(message), json: encode(json(), answer) } }, message);
  }

  /** Acknowledges a message with up to 64 KiB of JSON, which `Queue.status` shows. See `keepStatus`. */
  result(message: Message, value: unknown): this {
    const of = this.#held(message);
    return this.#add({ result: { of, json: encodeJson(value, 'the result', RESULT_BYTES_MAX) } }, message);
  }

  publish<T, V extends T>(queue: Queue<T>, value: V, options?: MessageOptions): this {
    return this.#add({ publish: this.#outgoing(queue, value, options) });
  }

  /**
   * Marks child `index`, from 0, of the fan-in `name` as done. The transaction that completes all `of`
   * children publishes its message. A repeated child has no effect. The state is in the key `fan-in/NAME`.
   */
  fanIn<T, V extends T>(
    name: string,
    index: number,
    of: number,
    queue: Queue<T>,
    value: V,
    options?: MessageOptions,
  ): this {
    check.nonEmpty(name, 'name');
    check.integer(1, CHILDREN_MAX)(of, 'the number of children');
    check.integer(0, of - 1)(index, 'index');
    return this.#add({ fan_in: { name, index, of, ...this.#outgoing(queue, value, options) } });
  }

  /**
   * Publishes a message of up to 45 KiB if the fan-in `name` lacks one of its `of` children after `timeout`
   * milliseconds. Later children are late. Only a fan-in's first timeout counts.
   */
  fanInTimeout<T, V extends T>(
    name: string,
    of: number,
    timeout: number,
    queue: Queue<T>,
    value: V,
    options?: MessageOptions,
  ): this {
    check.nonEmpty(name, 'name');
    check.integer(1, CHILDREN_MAX)(of, 'the number of children');
    const step = { name, of, timeout_ms: check.millis(timeout, 'timeout') };
    return this.#add({ fan_in_timeout: { ...step, ...this.#outgoing(queue, value, options) } });
  }

  /**
   * Publishes a message of up to 45 KiB once: when the event `name` is signalled, or else after `timeout`
   * milliseconds. A signal of the last seven days counts. A name has one waiter, in the key `event/NAME`.
   * That is also the message's id.
   */
  waitForEvent<T, V extends T>(
    name: string,
    timeout: number,
    queue: Queue<T>,
    value: V,
    options?: Omit<MessageOptions, 'id' | 'delay' | 'deliverAt'>,
  ): this {
    const wait = { name: check.nonEmpty(name, 'name'), timeout_ms: check.millis(timeout, 'timeout') };
    return this.#add({ wait_for_event: { ...wait, ...this.#outgoing(queue, value, options) } });
  }

  /** Signals the event `name` with up to 4 KiB of JSON. Only the first signal counts; see `Committed.outcomes`. */
  signal(name: string, value: unknown): this {
    check.nonEmpty(name, 'name');
    return this.#add({ signal: { name, json: encodeJson(value, 'the event', EVENT_BYTES_MAX) } });
  }

  /** Signals an event to a workflow's run. If the run is unknown or has ended, the commit fails. */
  signalRun<I>(
    workflow: { readonly queue: Queue<I> },
    run: RunId,
    event: string,
    value?: unknown,
    options?: SignalOptions,
  ): this {
    const signal = signalOf(run, event, value, signalOptions(options).signal_id, this.#packer);
    return this.#add({ signal_run: { workflow: this.#name(workflow?.queue), signal } });
  }

  /** @internal Fails a workflow's step, or parks any other message. */
  fail(message: Message, error: string, stack: string): this {
    return this.#add({ fail: { of: this.#held(message), error, stack } }, message);
  }

  /** Publishes to every queue with a route that matches the subject. */
  route<T>(value: T, options: RouteOptions<T>): this {
    check.nonEmpty(options?.subject, 'subject');
    const codec = options.codec ?? json();
    const message = outgoing(this.#engine, this.#packer, codec, value, options, routeOptions);
    return this.#add({ publish: { queue: '', content_type: codec.contentType, message } });
  }

  /** Writes a key of the KV. */
  put<T>(key: string, value: T, options?: PutOptions<T>): this {
    const step = { key: check.string(key, 'key'), ...putOptions(options) };
    return this.#add({ put: { ...step, value: this.#packer.add(encode(options?.codec ?? json(), value)) } });
  }

  /** Deletes a key of the KV. */
  delete(key: string): this {
    return this.#add({ delete: { key: check.string(key, 'key') } });
  }

  /** Removes a delayed message, given its position or its id. */
  cancel<T>(queue: Queue<T>, which: bigint | string, options?: CancelOptions): this {
    return this.#add({
      cancel: {
        queue: this.#here(queue),
        message: named(which),
        if_delayed: false,
        ...cancelOptions(options),
      },
    });
  }

  /** Cancels a message in any unfinished state, and revokes its leases. Without one, the commit fails. */
  cancelUnfinished<T>(queue: Queue<T>, which: bigint | string): this {
    return this.#add({ cancel_unfinished: { queue: this.#here(queue), message: named(which) } });
  }

  /** Removes a parked message, for example to publish a corrected one. If it is not parked, the commit fails. */
  takeParked<T>(queue: Queue<T>, position: bigint, options?: TakeParkedOptions): this {
    const of = { queue: this.#here(queue), subscription: '', ...inSubscription(options) };
    return this.#add({ take_parked: { ...of, position: check.big(position, 'position') } });
  }

  /** Version `0n` requires the key to be absent. */
  requireVersion(key: string, version: bigint): this {
    return this.#add({
      require_version: { key: check.string(key, 'key'), version: check.big(version, 'version') },
    });
  }

  requireAbsent(key: string): this {
    return this.requireVersion(key, 0n);
  }

  /** Requires the key to be as `kv.get` returned it. */
  requireUnchanged(key: string, seen: { readonly version: bigint } | undefined): this {
    return this.requireVersion(key, seen === undefined ? 0n : seen?.version);
  }

  /** Requires the queue's last message to have this position; `0n` if it never had one. */
  requireTail<T>(queue: Queue<T>, position: bigint): this {
    return this.#add({
      require_tail: { queue: this.#here(queue), position: check.big(position, 'position') },
    });
  }

  /** Requires a subscription to have fewer unfinished messages than `length`. */
  requireLengthBelow<T>(queue: Queue<T>, length: number, options?: LengthOptions): this {
    const of = { queue: this.#here(queue), subscription: '', ...inSubscription(options) };
    return this.#add({ require_length_below: { ...of, length: check.count(length, 'length') } });
  }

  /** Requires the message's lease to be current, without settling it. */
  requireHeld(message: Message): this {
    return this.#add({ require_held: this.#held(message) });
  }

  /** Applies the steps at most once. It can be called again only after a `retryable` error. */
  async commit(options?: CallOptions): Promise<Committed> {
    this.#wasUsed = true;
    const signal = check.signalOf(options);
    signal?.throwIfAborted();
    this.#checkOpen();
    this.#state = 'sent';
    try {
      const steps = this.#job ? [...this.#steps, { of_job: this.#job }] : this.#steps;
      const { value } = await this.#engine.call<CommitReply>('commit', steps, this.#packer.data, signal);
      this.#state = 'committed';
      for (const message of this.#acked) message.acknowledged?.();
      const published = value.published.map((it) => printable({ ...it, position: BigInt(it.position) }));
      const outcomes = value.outcomes.length > 0 ? { outcomes: value.outcomes } : {};
      return printable({ published, versions: value.versions.map(BigInt), ...outcomes });
    } catch (error) {
      if (error instanceof QuorateError && error.retryable && !signal?.aborted) this.#state = 'open';
      throw error;
    }
  }

  /** Drops the steps. A handler calls it on a `job.transaction()` that it neither returns nor commits. */
  abandon(): void {
    this.#wasUsed = true;
    if (this.#state === 'open') this.#state = 'abandoned';
  }

  /** @internal */
  startedBy(job: unknown[]): void {
    this.#job = job;
  }

  /** @internal Whether it has steps that nobody tried to commit or chose to drop. */
  get isPending(): boolean {
    return !this.#wasUsed && this.#steps.length > 0;
  }

  /** @internal What is left for a worker to do. */
  handOver(engine: Engine): [finished: object, data?: Buffer] {
    if (engine.connection !== this.#engine.connection)
      check.expected('the transaction', "of the worker's client");
    if (this.#state === 'committed') return [{ settle: 'ack' }];
    this.#checkOpen();
    this.#state = 'sent';
    return [{ commit: [this.#steps, this.#engine.partition ?? null] }, this.#packer.data];
  }

  /** @internal The steps that a workflow's step commits with its journal entry. */
  takeSteps(): [steps: object[], data: Buffer | undefined] {
    if (this.#state !== 'open') return [[], undefined];
    this.#state = 'sent';
    return [this.#steps, this.#packer.data];
  }

  #checkOpen(): void {
    if (this.#state !== 'open') throw closed('transaction');
  }

  #add(step: object, acked?: Message): this {
    this.#checkOpen();
    this.#steps.push(step);
    if (acked) this.#acked.push(acked);
    return this;
  }

  #outgoing<T>(queue: Queue<T>, value: T, options?: MessageOptions): object {
    const name = this.#name(queue);
    const message = outgoing(this.#engine, this.#packer, queue.codec, value, options);
    return { queue: name, content_type: queue.codec.contentType, message };
  }

  #held(message: Message): unknown {
    const [engine, held] = message instanceof Message ? message.held() : [];
    return engine?.connection === this.#engine.connection
      ? held
      : check.expected('message', 'a Delivery or Job of the same client');
  }

  /** The step would otherwise act on another partition than the one that its queue is bound to. */
  #here<T>(queue: Queue<T>): string {
    const [name, { partition }] = [this.#name(queue), queue.engine];
    return partition === undefined || partition === this.#engine.partition
      ? name
      : check.expected('the transaction', `bound to partition ${partition}, like its queue`);
  }

  #name<T>(queue: Queue<T>): string {
    return queue?.engine?.connection === this.#engine.connection
      ? queue.name
      : check.expected('queue', 'a Queue of the same client');
  }
}
