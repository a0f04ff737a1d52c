import * as check from './check';
import type { Codec } from './codec';
import { consumerChecks, type ConsumerOptions } from './consumer';
import { diagnose } from './diagnosis';
import type { Engine } from './engine';
import { ClosedError } from './errors';
import { ignore } from './failure';
import { Job } from './job';
import type { Incoming, Source } from './message';
import { type BatchMiddleware, checkMiddleware, type Middleware, wrap } from './middleware';
import { afterException, afterResult, ifUndecodable, type Verdict } from './verdict';
import { abortable, type CallOptions, onAbort } from './waiting';

export interface WorkerOptions extends ConsumerOptions {
  /** The most handlers at once. Default 16. Ordering may allow fewer. */
  concurrency?: number;
  /** Extra messages to lease while all handlers are busy. Default: the concurrency. */
  prefetch?: number;
  /** Milliseconds that handlers get when the worker stops, or hold their key once cancelled. Default: 15 s. */
  grace?: number;
  /** Milliseconds after which a handler counts as failed. Default: none. */
  timeout?: number;
  /** The most handlers started per second, including reruns. */
  rateLimit?: number;
  /**
   * What follows an unmet requirement. The default, `run_again`, counts an attempt only if the conflict repeats
   * although nothing changed. `retry` always counts one.
   */
  onConflict?: 'run_again' | 'retry';
  /** What happens to a message that the codec rejects. Default `park`. */
  onUndecodable?: 'park' | 'retry' | 'discard';
  /** Functions that wrap the handler. The first is the outermost. */
  middleware?: readonly Middleware[];
  /** Stops the worker, as `stop` does. */
  signal?: AbortSignal | undefined;
}

/** A batch worker handles one batch at a time, and its `rateLimit` counts batches. */
export interface BatchWorkerOptions extends Omit<WorkerOptions, 'concurrency' | 'middleware'> {
  /** The most messages in a batch, up to 512. Default 100. */
  size?: number;
  /** Milliseconds that a batch waits for more messages, up to a quarter of the lease. Default 0. */
  linger?: number;
  /** Functions that wrap the handler. The first is the outermost. */
  middleware?: readonly BatchMiddleware[];
}

/** @internal */
export type Work =
  | { isBatch: false; handler: (job: Job) => unknown; options: WorkerOptions | undefined; extra?: object }
  | { isBatch: true; handler: (jobs: Job[]) => unknown; options: BatchWorkerOptions | undefined };

interface Events {
  cancelled: number[];
  jobs: [number, Incoming][];
  warnings: string[];
}

const commonChecks = {
  ...consumerChecks,
  prefetch: check.integer(0, 32_768),
  grace: check.millis,
  timeout: check.millis,
  rateLimit: check.integer(1, 1_000_000),
  onConflict: check.oneOf('run_again', 'retry'),
  onUndecodable: check.oneOf('park', 'retry', 'discard'),
  middleware: checkMiddleware,
};
const workerOptions = check.shape<WorkerOptions>({ ...commonChecks, concurrency: check.integer(1, 32_768) });
const batchOptions = check.shape<BatchWorkerOptions>({
  ...commonChecks,
  size: check.integer(1, 512),
  linger: check.millis,
});

function nativeOptions({ isBatch, options }: Work): object {
  const {
    on_conflict,
    size = 100,
    linger_ms = 0,
    ...rest
  } = (isBatch ? batchOptions : workerOptions)(options);
  delete rest.on_undecodable; // decoding happens on this side
  return { ...rest, retry_on_conflict: on_conflict === 'retry', batch: isBatch ? [size, linger_ms] : null };
}

function withMiddleware({ isBatch, handler, options }: Work): (jobs: Job[]) => unknown {
  if (isBatch) {
    const wrapped = options?.middleware?.reduceRight(wrap, handler) ?? handler;
    return (jobs) => wrapped([...jobs]); // the handler may change its array
  }
  const wrapped = options?.middleware?.reduceRight(wrap, handler) ?? handler;
  return (jobs) => wrapped(jobs[0]!);
}

/** Runs a handler for each message. A native thread extends the leases, even if the event loop is blocked. */
export class Worker implements AsyncDisposable {
  /** Resolves when the worker has stopped. Rejects on failure, for example if its queue does not exist. */
  readonly done: Promise<void>;
  readonly #engine: Engine;
  readonly #id: number;
  readonly #handler: (jobs: Job[]) => unknown;
  readonly #isBatch: boolean;
  readonly #onUndecodable: WorkerOptions['onUndecodable'];
  readonly #source: Source;
  readonly #running = new Map<number, Job[]>();

  /** @internal */
  constructor(engine: Engine, queue: string, codec: Codec<unknown>, work: Work) {
    const { options } = work;
    check.callback(work.handler, 'handler');
    const args = { id: engine.newId(), queue, ...nativeOptions(work), ...(!work.isBatch && work.extra) };
    engine.workers.checkOpen();
    this.#engine = engine;
    this.#id = args.id;
    this.#handler = withMiddleware(work);
    this.#isBatch = work.isBatch;
    this.#onUndecodable = options?.onUndecodable;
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
        // The jobs of a batch share a number.
        const calls = new Map<number, Job[]>();
        for (const [number, fields] of value.jobs) {
          if (!calls.has(number)) calls.set(number, []);
          calls.get(number)!.push(new Job(fields, data, codec, engine, [id, number], this.#source));
        }
        for (const [number, jobs] of calls) {
          const [input, handle] = [this.#isBatch ? jobs : jobs[0]!, () => this.#handle(number, jobs)];
          // It fails only if the client was closed by force.
          (engine.tracing?.consume(...this.#source, input, handle) ?? handle()).catch(ignore);
        }
      }
    } catch (error) {
      if (!(error instanceof ClosedError)) throw error;
    }
  }

  #cancel(number: number): void {
    for (const job of this.#running.get(number) ?? []) job.cancel();
    this.#running.delete(number);
  }

  /** Returns the reason if the message failed. */
  async #handle(number: number, jobs: Job[]): Promise<string | undefined> {
    const engine = this.#engine;
    const finish = ({ finished, data, reason }: Verdict) => {
      engine.callNow('worker.finish', [this.#id, number, finished], data);
      return reason;
    };
    this.#running.set(number, jobs);
    try {
      const undecodable = ifUndecodable(engine, jobs, this.#onUndecodable);
      if (undecodable) return finish(undecodable);
      const result = await this.#handler(jobs);
      if (!this.#running.has(number)) throw jobs[0]!.signal.reason;
      return finish(afterResult(engine, jobs, result, this.#isBatch));
    } catch (thrown) {
      return this.#running.has(number)
        ? finish(afterException(engine, jobs, thrown))
        : diagnose(thrown).reason;
    } finally {
      // The addon holds the key of a cancelled handler until it has ended.
      if (!this.#running.delete(number)) engine.call('worker.ended', [this.#id, number]).catch(ignore);
    }
  }
}
