import * as check from './check';
import type { Codec } from './codec';
import { consumerChecks, type ConsumerOptions } from './consumer';
import type { Engine } from './engine';
import { ClosedError, NoLeaderError, QuorateError } from './errors';
import { describe, ignore } from './failure';
import { Job } from './job';
import type { Incoming } from './message';
import { Park, Retry, settlement, Snooze } from './outcome';
import { Transaction } from './transaction';
import { abortable, type CallOptions, onAbort } from './waiting';

/** Returning nothing acknowledges the message. */
export type HandlerResult = void | Retry | Park | Snooze | Transaction;

/** An exception retries the message. A `Retry`, `Park` or `Snooze` may also be thrown. */
export type Handler<T = unknown> = (job: Job<T>) => HandlerResult | PromiseLike<HandlerResult>;

export interface WorkerOptions extends ConsumerOptions {
  /** The most handlers at once. Default 16. Ordering may allow fewer. */
  concurrency?: number;
  /** Extra messages to lease while all handlers are busy. Default: the concurrency. */
  prefetch?: number;
  /** Milliseconds that running handlers get when the worker stops. Default: 15 seconds. */
  grace?: number;
  /** Milliseconds after which a handler counts as failed. Default: none. */
  timeout?: number;
  /** The most handlers started per second. */
  rateLimit?: number;
  /** Stops the worker, as `stop` does. */
  signal?: AbortSignal | undefined;
}

interface Events {
  cancelled: number[];
  jobs: [number, Incoming][];
  warnings: string[];
}

const workerOptions = check.shape<WorkerOptions>({
  ...consumerChecks,
  concurrency: check.integer(1, 32_768),
  prefetch: check.integer(0, 32_768),
  grace: check.millis,
  timeout: check.millis,
  rateLimit: check.integer(1, 1_000_000),
});

/** Runs a handler for each message. A native thread extends the leases, even if the event loop is blocked. */
export class Worker implements AsyncDisposable {
  /** Resolves when the worker has stopped. Rejects on failure, for example if its queue does not exist. */
  readonly done: Promise<void>;
  readonly #engine: Engine;
  readonly #id: number;
  readonly #handler: Handler;
  readonly #running = new Map<number, Job>();

  /** @internal */
  constructor(
    engine: Engine,
    queue: string,
    codec: Codec<unknown>,
    handler: Handler,
    options?: WorkerOptions,
  ) {
    check.callback(handler, 'handler');
    const args = { id: engine.newId(), queue, ...workerOptions(options) };
    engine.workers.checkOpen();
    this.#engine = engine;
    this.#id = args.id;
    this.#handler = handler;
    this.done = options?.signal?.aborted ? Promise.resolve() : this.#run(args, codec, options?.signal);
  }

  /** Takes no more messages, and waits for `done`. A handler must not await it. */
  async stop(options?: CallOptions): Promise<void> {
    const signal = check.signalOf(options);
    this.#requestStop();
    await abortable(this.done, signal);
  }

  /** Like `stop`, but does not repeat an error that `done` has already reported. */
  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#engine.workers.members.has(this)) await this.stop();
  }

  #requestStop(): void {
    this.#engine.call('worker.stop', this.#id).catch(ignore);
  }

  async #run(args: object, codec: Codec<unknown>, signal?: AbortSignal): Promise<void> {
    const unwatch = signal ? onAbort(signal, () => this.#requestStop()) : ignore;
    this.#engine.workers.members.add(this);
    try {
      await Promise.all([this.#engine.call('worker.run', args), this.#dispatch(codec)]);
    } finally {
      unwatch();
      this.#requestStop();
      this.#engine.workers.members.delete(this);
      for (const number of this.#running.keys()) this.#cancel(number);
    }
  }

  async #dispatch(codec: Codec<unknown>): Promise<void> {
    const [engine, id] = [this.#engine, this.#id];
    try {
      for (;;) {
        await engine.call('worker.wait', id).catch(ignore);
        const { value, data } = engine.callNow<Events>('worker.take', id);
        for (const warning of value.warnings) engine.warn(warning);
        for (const number of value.cancelled) this.#cancel(number);
        for (const [number, fields] of value.jobs) {
          // It fails only if the client was closed by force.
          this.#handle(number, new Job(fields, data, codec, engine, [id, number])).catch(ignore);
        }
      }
    } catch (error) {
      if (!(error instanceof ClosedError)) throw error;
    }
  }

  #cancel(number: number): void {
    this.#running.get(number)?.cancel();
    this.#running.delete(number);
  }

  async #handle(number: number, job: Job): Promise<void> {
    const handler = this.#handler;
    const finish = (finished: object, data?: Buffer) =>
      this.#engine.callNow('worker.finish', [this.#id, number, finished], data);
    this.#running.set(number, job);
    try {
      const result: unknown = this.#parkUndecodable(job) ?? (await handler(job));
      // Acknowledging after `return error` or `return Retry` would lose the message.
      if (result instanceof Error) throw result;
      if (typeof result === 'function') check.expected("a handler's result", 'an instance, not a class');
      if (result instanceof Transaction) finish(...result.handOver(this.#engine));
      else finish({ settle: settlement(result) ?? 'ack' });
    } catch (thrown) {
      if (this.#running.has(number)) finish(this.#afterException(job, thrown));
    } finally {
      this.#running.delete(number);
    }
  }

  #parkUndecodable(job: Job): Park | undefined {
    try {
      void job.value;
      return undefined;
    } catch (error) {
      this.#engine.warn(`${describe(error)}; parking it`);
      return new Park(describe(error));
    }
  }

  #afterException(job: Job, thrown: unknown): object {
    if ([Retry, Park, Snooze].some((type) => thrown instanceof type)) return { settle: settlement(thrown) };
    const reason = describe(thrown);
    const isConflict = thrown instanceof QuorateError && thrown.unmet?.kind === 'requirement';
    if (isConflict || thrown instanceof NoLeaderError) return { again: reason };
    this.#engine.warn(`the handler failed; retrying message ${job.position}: ${reason}`, thrown);
    return { settle: settlement(new Retry({ reason })) };
  }
}
