import * as check from '../check';
import { bytes, decode, json } from '../codec';
import type { Reply } from '../engine';
import { invalid } from '../failure';
import type { Job } from '../job';
import { outgoing } from '../message';
import { Packer } from '../packer';
import type { Queue } from '../queue';
import type { CreateQueueOptions } from '../settings';
import { EXECUTED } from '../verdict';
import type { CallOptions } from '../waiting';
import { Worker, type WorkerOptions } from '../worker';
import { type Code, Execution } from './execution';
import {
  fromWire,
  type Mismatch,
  type RunDetails,
  type RunId,
  type RunInfo,
  type RunState,
  type Started,
} from './results';
import { type Recorded, Run } from './run';
import { named, signalOf, type SignalOptions } from './signals';
import { runningStep } from './step';

export interface WorkflowOptions<I> {
  /** Gets each parsed input, and returns it or throws. */
  validate?: (value: unknown) => I;
}

export interface CreateWorkflowOptions extends CreateQueueOptions {
  /** The queue that gets the signals that a run has not received when it ends. */
  unread?: string;
}

export interface WorkflowWorkerOptions extends Pick<
  WorkerOptions,
  'prefetch' | 'grace' | 'sessionTimeout' | 'name' | 'signal'
> {
  /** How many runs it executes at once. Waiting runs do not count. Default 64. */
  concurrency?: number;
  /** For tests: replays each run after every record, which exposes code that is not deterministic. */
  replayAlways?: boolean;
}

export interface StartOptions extends CallOptions {
  /** While the workflow keeps a run with this id and key, nothing is started. Default: a random one. */
  id?: string;
  /** Runs with the same key execute one at a time, in the order in which they were started. */
  key?: string | Uint8Array;
}

export interface ResultOptions extends CallOptions {
  /** Milliseconds after which it rejects with `TimeoutError`. Default: no limit. */
  timeout?: number;
}

export interface CancelRunOptions extends CallOptions {
  /** Ends the run at once, and undoes nothing. */
  force?: boolean;
}

export interface ResumeOptions extends CallOptions {
  /** Accepts that recorded steps now get other arguments. */
  ignoreArguments?: boolean;
}

export interface RunsOptions extends CallOptions {
  state?: RunState;
}

interface Page {
  runs: object[];
  next: string | null;
  counts: Record<RunState, number>;
}

/** A run spends most of its time waiting for commits, so a worker executes many. */
const CONCURRENCY = 64;
const PAGE = 200;

const { signal } = check;
const startOptions = check.shape<StartOptions>({ id: check.nonEmpty, key: check.blob, signal });
const signalOptions = check.shape<SignalOptions & CallOptions>({ signalId: check.string, signal });
const resultOptions = check.shape<ResultOptions>({ timeout: check.millis, signal });
const cancelOptions = check.shape<CancelRunOptions>({ force: check.boolean, signal });
const resumeOptions = check.shape<ResumeOptions>({ ignoreArguments: check.boolean, signal });
const runsOptions = check.shape<RunsOptions>({ state: check.string, signal });
const workerOptions = check.shape<WorkflowWorkerOptions>({
  concurrency: check.count,
  prefetch: check.count,
  grace: check.millis,
  sessionTimeout: check.millis,
  name: check.string,
  replayAlways: check.boolean,
  signal,
});

/** A workflow with the input `I` and the result `O`, both in JSON. */
export class Workflow<I = unknown, O = unknown> {
  readonly name: string;
  /** Any publish to it starts a run, also one in a transaction or a schedule. */
  readonly queue: Queue<I>;
  readonly #code: Code | undefined;

  /** @internal */
  constructor(queue: Queue<I>, code?: (run: Run, input: I) => unknown) {
    this.name = queue.name;
    this.queue = queue;
    if (code === undefined) return;
    check.callback(code, "a workflow's code");
    this.#code = { start: (execution, input) => code(new Run(execution), input as I), input: queue.codec };
  }

  /**
   * Returns false if it already exists with these settings. Workers and starts use the defaults. The
   * subscription's `maxAttempts` and `backoff` apply to local steps.
   */
  async create(options?: CreateWorkflowOptions): Promise<boolean> {
    const { unread, ...settings } = options ?? {};
    await this.#call('check_support', options);
    if (unread !== undefined) {
      const forward = { ...settings.subscription?.forward, dropped: unread };
      settings.subscription = { ...settings.subscription, forward };
    }
    return this.queue.create({ ...settings, workflow: true });
  }

  /** Starts a worker that executes its runs. */
  worker(options?: WorkflowWorkerOptions): Worker {
    workerOptions(options);
    const { replayAlways = false, concurrency = CONCURRENCY, ...rest } = options ?? {};
    const { engine } = this.queue;
    const code = this.#ownCode();
    const handler = async (job: Job) => {
      await runningStep.exit(() => new Execution(engine, job.ids, code, job).drive());
      return EXECUTED;
    };
    const extra = { workflow: true, replay_always: replayAlways };
    return new Worker(engine, this.name, bytes, {
      isBatch: false,
      handler,
      options: { ...rest, concurrency },
      extra,
    });
  }

  /**
   * Replays all unfinished runs, and returns those that this code cannot continue. It executes no step and
   * changes nothing, so use it before a deployment.
   */
  async check(options?: CallOptions): Promise<Mismatch[]> {
    check.signalOf(options);
    const code = this.#ownCode();
    const found: Mismatch[] = [];
    for (let after: string | null = ''; after !== null;) {
      type Unfinished = { runs: [string, number | null][]; next: string | null };
      const page: Unfinished = (await this.#call<Unfinished>({ unfinished: after }, options)).value;
      for (const [id, partition] of page.runs) {
        const problem = await this.#checkRun(code, id, partition, options);
        if (problem !== undefined) found.push({ id, problem });
      }
      after = page.next;
    }
    return found;
  }

  async #checkRun(code: Code, id: string, partition: number | null, options?: CallOptions) {
    const { engine } = this.queue;
    const execution = new Execution(engine, [engine.newId(), 0], code);
    try {
      const opening = { open_check: { check: execution.handle[0], id, partition } };
      if ((await this.#call<boolean>(opening, options)).value) await execution.drive();
    } catch (error) {
      execution.closeCheck();
      throw error;
    }
    return execution.closeCheck();
  }

  async start(input: I, options?: StartOptions): Promise<Started> {
    const packer = new Packer();
    const start = outgoing(
      this.queue.engine,
      packer,
      this.queue.codec,
      (input ?? null) as I,
      options,
      startOptions,
    );
    const { value } = await this.#call<Started>({ start }, options, packer);
    return options?.key === undefined ? value : { ...value, key: options.key };
  }

  /**
   * Sends a signal, which the run keeps until it waits for that event. Returns false if the run already has
   * one with this `signalId`.
   */
  async signal(
    run: RunId,
    event: string,
    value?: unknown,
    options?: SignalOptions & CallOptions,
  ): Promise<boolean> {
    const packer = new Packer();
    const signal = signalOf(run, event, value, signalOptions(options).signal_id, packer);
    return (await this.#call<boolean>({ signal }, options, packer)).value;
  }

  /** Waits for a run's result. Rejects with `RunFailedError`, `RunCancelledError` or `RunParkedError`. */
  async result(run: RunId, options?: ResultOptions): Promise<Recorded<O>> {
    const packer = new Packer();
    const result = { run: named(run, packer), timeout_ms: check.MILLIS_MAX, ...resultOptions(options) };
    return decode(json(), (await this.#call({ result }, options, packer)).data, "the run's result");
  }

  /**
   * Ends a run's waits, lets its running steps finish, and undoes the successful ones. Returns false if it was
   * cancelled before.
   */
  async cancel(run: RunId, options?: CancelRunOptions): Promise<boolean> {
    const packer = new Packer();
    const cancel = { run: named(run, packer), force: false, ...cancelOptions(options) };
    return (await this.#call<boolean>({ cancel }, options, packer)).value;
  }

  /** Continues a parked run, with new attempts for its steps. */
  async resume(run: RunId, options?: ResumeOptions): Promise<void> {
    const packer = new Packer();
    const resume = { run: named(run, packer), ignore_arguments: false, ...resumeOptions(options) };
    await this.#call({ resume }, options, packer);
  }

  /** Returns a run's state and timeline. */
  async show(run: RunId, options?: CallOptions): Promise<RunDetails> {
    check.signalOf(options);
    const packer = new Packer();
    const { value, data } = await this.#call<object>({ show: named(run, packer) }, options, packer);
    return fromWire(value, data);
  }

  /**
   * Iterates over unfinished runs from the oldest, and then over finished ones from the latest. It reads a page
   * at a time, so it is not a snapshot.
   */
  async *runs(options?: RunsOptions): AsyncGenerator<RunInfo, void> {
    const list = { ...runsOptions(options), limit: PAGE };
    for (let after: string | null = ''; after !== null;) {
      const { value, data }: Reply<Page> = await this.#call<Page>({ list: { ...list, after } }, options);
      for (const run of value.runs) yield fromWire<RunInfo>(run, data);
      after = value.next;
    }
  }

  /** Returns the number of runs in each state. */
  async counts(options?: CallOptions): Promise<Record<RunState, number>> {
    check.signalOf(options);
    return (await this.#call<Page>({ list: { after: '', limit: 1 } }, options)).value.counts;
  }

  #ownCode(): Code {
    if (!this.#code) throw invalid(`this handle of "${this.name}" has no code; pass it to client.workflow()`);
    return this.#code;
  }

  #call<T>(action: unknown, options?: CallOptions, packer?: Packer): Promise<Reply<T>> {
    return this.queue.engine.call('workflow', [this.name, action], packer?.data, options?.signal);
  }
}
