import * as check from './check';
import type { Codec } from './codec';
import { consumerChecks, type ConsumerOptions } from './consumer';
import type { Engine } from './engine';
import { ClosedError, NoLeaderError, QuorateError } from './errors';
import { ignore, reasonOf } from './failure';
import { Job } from './job';
import type { Incoming } from './message';
import { checkMiddleware, type Handler, type Middleware, wrap } from './middleware';
import { isOutcome, Park, Retry, settlement } from './outcome';
import { Transaction } from './transaction';
import { abortable, type CallOptions, onAbort } from './waiting';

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
  /** Functions that wrap the handler. The first is the outermost. */
  middleware?: readonly Middleware[];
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
  middleware: checkMiddleware,
});

/** Runs a handler for each message. A native thread extends the leases, even if the event loop is blocked. */
export class Worker implements AsyncDisposable {
  /** Resolves when the worker has stopped. Rejects on failure, for example if its queue does not exist. */
  readonly done: Promise<void>;
  readonly #engine: Engine;
  readonly #id: number;
  readonly #handler: Handler;
  readonly #source: [queue: string, subscription: string];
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
    this.#handler = options?.middleware?.reduceRight(wrap, handler) ?? handler;
    this.#source = [queue, options?.subscription || 'default'];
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
          const job = new Job(fields, data, codec, engine, [id, number]);
          const handle = () => this.#handle(number, job);
          // It fails only if the client was closed by force.
          (engine.tracing?.consume(...this.#source, job, handle) ?? handle()).catch(ignore);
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

  /** Returns the reason if the message failed. */
  async #handle(number: number, job: Job): Promise<string | undefined> {
    const handler = this.#handler;
    const finish = (finished: object, data?: Buffer) =>
      this.#engine.callNow('worker.finish', [this.#id, number, finished], data);
    this.#running.set(number, job);
    try {
      const result: unknown = this.#parkUndecodable(job) ?? (await handler(job));
      if (!this.#running.has(number)) return reasonOf(job.signal.reason);
      // Acknowledging after `return error` or `return Retry` would lose the message.
      if (result instanceof Error) throw result;
      if (typeof result === 'function') check.expected("a handler's result", 'an instance, not a class');
      const how = settlement(result);
      if (!how) job.checkNothingForgotten(result);
      if (result instanceof Transaction) finish(...result.handOver(this.#engine));
      else finish({ settle: how ?? 'ack' });
      return reasonOfOutcome(result);
    } catch (thrown) {
      if (this.#running.has(number)) finish(this.#afterException(job, thrown));
      return isOutcome(thrown) ? reasonOfOutcome(thrown) : reasonOf(thrown);
    } finally {
      this.#running.delete(number);
    }
  }

  #parkUndecodable(job: Job): Park | undefined {
    try {
      void job.value;
      return undefined;
    } catch (error) {
      const reason = reasonOf(error);
      this.#engine.warn(`${reason}; parking message ${job.position}`);
      return new Park(reason);
    }
  }

  #afterException(job: Job, thrown: unknown): object {
    if (isOutcome(thrown)) return { settle: settlement(thrown) };
    const reason = reasonOf(thrown);
    const isConflict = thrown instanceof QuorateError && thrown.unmet?.kind === 'requirement';
    if (isConflict || thrown instanceof NoLeaderError) return { again: reason };
    this.#engine.warn(`the handler failed; retrying message ${job.position}: ${reason}`, thrown);
    return { settle: settlement(new Retry({ reason })) };
  }
}

function reasonOfOutcome(result: unknown): string | undefined {
  return result instanceof Retry || result instanceof Park ? (result.reason ?? '') : undefined;
}
