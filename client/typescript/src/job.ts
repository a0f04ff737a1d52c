import type { Codec } from './codec';
import type { Engine } from './engine';
import { StaleLeaseError } from './errors';
import { invalid } from './failure';
import { type Incoming, Message } from './message';
import { Transaction } from './transaction';

/** A message given to a handler, whose result settles it. */
export class Job<T = unknown> extends Message<T> {
  readonly #engine: Engine;
  readonly #ids: [worker: number, job: number];
  /** Created on demand, because it costs more than the rest of a job. */
  #controller: AbortController | undefined;
  #transactions: Transaction[] | undefined;

  /** @internal */
  constructor(fields: Incoming, data: Uint8Array, codec: Codec<T>, engine: Engine, ids: [number, number]) {
    super(fields, data, codec);
    this.#engine = engine;
    this.#ids = ids;
  }

  /** Aborts when the lease is lost, or the timeout or grace period ends. The result is then ignored. */
  get signal(): AbortSignal {
    return (this.#controller ??= new AbortController()).signal;
  }

  /**
   * If the handler returns this transaction, it commits together with the acknowledgement. If it has steps
   * and is not returned, committed or abandoned, the message fails.
   */
  transaction(): Transaction {
    const transaction = new Transaction(this.#engine);
    (this.#transactions ??= []).push(transaction);
    return transaction;
  }

  /** A transaction that answers `Queue.request`, for the handler to return. */
  reply(answer: unknown): Transaction {
    return this.transaction().reply(this, answer);
  }

  /** @internal Middleware may go on after an exception; the transactions that it cut short are not forgotten. */
  async run<R>(handler: (job: this) => R): Promise<Awaited<R>> {
    const earlier = this.#transactions?.length ?? 0;
    try {
      return await handler(this);
    } catch (error) {
      this.#transactions?.splice(earlier);
      throw error;
    }
  }

  /** @internal Throws if acknowledging the message would lose steps. */
  checkNothingForgotten(result: unknown): void {
    if (!this.#transactions?.some((it) => it !== result && it.isPending)) return;
    throw invalid('the handler did not `return` its transaction; return, commit or abandon it');
  }

  /** @internal */
  cancel(): void {
    const message = `the handler of message ${this.position} lost its lease or ran out of time`;
    const action = 'stop working on the message; it will be delivered again';
    (this.#controller ??= new AbortController()).abort(new StaleLeaseError(message, { action }));
  }

  /** @internal */
  held(): [Engine, object] {
    return [this.#engine, { job: [...this.#ids, String(this.position)] }];
  }
}
