import * as check from './check';
import type { Client } from './client';
import { type Codec, encodeJson } from './codec';
import { Engine } from './engine';
import { StaleLeaseError } from './errors';
import { invalid } from './failure';
import { type Incoming, Message, type Source } from './message';
import { Transaction } from './transaction';
import type { CallOptions } from './waiting';

const PROGRESS_BYTES_MAX = 1024;

/** A message given to a handler, whose result settles it. */
export class Job<T = unknown> extends Message<T> {
  /** The name of the queue that it came from. */
  readonly queue: string;
  /** The name of the subscription that delivered it. */
  readonly subscription: string;
  readonly #engine: Engine;
  readonly #ids: [worker: number, job: number];
  /** Created on demand, because it costs more than the rest of a job. */
  #controller: AbortController | undefined;
  #transactions: Transaction[] | undefined;
  #isAcknowledged = false;

  /** @internal */
  constructor(
    fields: Incoming,
    data: Uint8Array,
    codec: Codec<T>,
    engine: Engine,
    ids: [number, number],
    source: Source,
  ) {
    super(fields, data, codec);
    this.queue = source[0];
    this.subscription = source[1];
    this.#engine = engine;
    this.#ids = ids;
  }

  /**
   * The same in every delivery of this message to this subscription, and different for any other. Unlike `id`,
   * it always exists and is never reused.
   */
  get idempotencyKey(): string {
    return this.idempotencyKeyIn(this.queue, this.subscription);
  }

  /**
   * Aborts when the message is cancelled, the lease is lost, or the timeout or grace period ends. The result
   * is then ignored.
   */
  get signal(): AbortSignal {
    return (this.#controller ??= new AbortController()).signal;
  }

  /**
   * If the handler returns this transaction, it commits together with the acknowledgement. If it has steps
   * and is not returned, committed or abandoned, the message fails. Its `commit` requires the lease.
   */
  transaction(): Transaction {
    const transaction = this.#fenced(new Transaction(this.#engine));
    (this.#transactions ??= []).push(transaction);
    return transaction;
  }

  /**
   * The client bound to the job's partition, whose keys can change together with the acknowledgement. Its
   * transactions follow the rules of `transaction`.
   */
  local(): Client {
    return this.localWith((transaction) => (this.#transactions ??= []).push(transaction));
  }

  /** @internal Like `local`, but passes its transactions to `started`. */
  localWith(started: (transaction: Transaction) => void): Client {
    const { connection, partition } = this.#engine;
    const track = (it: object) => started(this.#fenced(it as Transaction));
    return connection.localClient(new Engine(connection, this.partition ?? partition), track) as Client;
  }

  /** @internal */
  get ids(): readonly [worker: number, job: number] {
    return this.#ids;
  }

  /** A transaction that answers `Queue.request`, for the handler to return. */
  reply(answer: unknown): Transaction {
    return this.transaction().reply(this, answer);
  }

  /** A transaction that acknowledges the message with a result, for the handler to return. */
  result(value: unknown): Transaction {
    return this.transaction().result(this, value);
  }

  /** Reports up to 1 KiB of JSON, which `Queue.status` shows. See `keepStatus`. */
  async progress(value: unknown, options?: CallOptions): Promise<void> {
    const args = [...this.#place(), encodeJson(value, 'the progress', PROGRESS_BYTES_MAX)];
    await this.#engine.call('progress', args, undefined, check.signalOf(options));
  }

  /** @internal */
  override acknowledged(): void {
    this.#isAcknowledged = true;
  }

  /** @internal Whether it is a workflow's step, whose result comes from this subscription. */
  get isStep(): boolean {
    return this.stepSubscriptionIn(this.queue) === this.subscription;
  }

  /** @internal Whether a returned value could be stored. */
  get takesResult(): boolean {
    return this.id !== undefined && !this.#isAcknowledged;
  }

  /** @internal Returns a function that drops the transactions started from now on. */
  checkpoint(): () => void {
    const earlier = this.#transactions?.length ?? 0;
    return () => void this.#transactions?.splice(earlier);
  }

  /** @internal Throws if acknowledging the message would lose steps. */
  checkNothingForgotten(result: unknown): void {
    if (!this.#transactions?.some((it) => it !== result && it.isPending)) return;
    throw invalid('the handler did not `return` its transaction; return, commit or abandon it');
  }

  /** @internal */
  cancel(): void {
    const message = `the handler of message ${this.position} lost its lease, was cancelled or ran out of time`;
    const action = 'stop working on the message; unless it was cancelled, it will be delivered again';
    (this.#controller ??= new AbortController()).abort(new StaleLeaseError(message, { action }));
  }

  /** @internal */
  held(): [Engine, object] {
    return [this.#engine, { job: this.#place() }];
  }

  #fenced(transaction: Transaction): Transaction {
    transaction.startedBy([...this.#ids, String(this.position)]);
    return transaction;
  }

  #place(): unknown[] {
    return [...this.#ids, String(this.position), this.partition ?? null];
  }
}
