// Executes local steps.
import { AsyncLocalStorage } from 'node:async_hooks';
import type { Client } from '../client';
import { encode, json } from '../codec';
import type { Engine } from '../engine';
import { EncodeError, TimeoutError } from '../errors';
import { invalid, isError } from '../failure';
import type { Job } from '../job';
import { isOutcome, Park, Retry, Snooze } from '../outcome';
import { Transaction } from '../transaction';
import { transient } from '../verdict';
import { Fail, report } from './failures';
import type { Body } from './steps';

/** The longest delay that a timer of Node.js accepts. */
const TIMER_MS_MAX = 2 ** 31 - 1;

/** @internal */
export const runningStep = new AsyncLocalStorage<Step>();

/** The local step that the caller is part of. Throws `ConfigError` outside a step. */
export function currentStep(): Step {
  const step = runningStep.getStore();
  if (!step) throw invalid('currentStep() works only in a function that run.step() has called');
  return step;
}

/** @internal How an attempt ended, and the buffer that this refers to. */
export type Report = [outcome: object, data?: Buffer];

/** A running attempt of a local step. */
export class Step {
  readonly #job: Job;
  readonly #started: Transaction[] = [];
  #controller: AbortController | undefined;
  #client: Client | undefined;
  #transaction: Transaction | undefined;

  /** @internal */
  constructor(
    job: Job,
    readonly runId: string,
    /** With its occurrence, such as `reserve#2`. */
    readonly name: string,
    /** A UUID that is the same in all attempts. Use it as the idempotency key of outside calls. */
    readonly id: string,
    /** 1, plus the attempts that have failed. An attempt that a crash interrupts is not counted. */
    readonly attempt: number,
  ) {
    this.#job = job;
  }

  /** The fencing token of the run's lease. */
  get token(): bigint {
    return this.#job.token;
  }

  /** Aborts when the attempt times out or the lease is lost. To stop early, throw: returning is a success. */
  get signal(): AbortSignal {
    return (this.#controller ??= new AbortController()).signal;
  }

  /** The workflow's client, bound to the run's partition. Use it to read the keys of `transaction`. */
  get client(): Client {
    return (this.#client ??= this.#job.localWith((transaction) => this.#started.push(transaction)));
  }

  /**
   * Commits with the step's journal entry if the step succeeds, so do not call its `commit`. Its keys are those
   * of the run's partition. A failed requirement repeats the step.
   */
  get transaction(): Transaction {
    return (this.#transaction ??= this.client.transaction());
  }

  /** @internal */
  abort(reason: unknown): void {
    (this.#controller ??= new AbortController()).abort(reason);
  }

  /** @internal Makes the attempt. Never rejects. */
  async execute(engine: Engine, { call, keepsResult, timeout }: Body): Promise<Report> {
    let late: TimeoutError | undefined;
    const expire = () => this.abort((late = new TimeoutError(`the step took longer than ${timeout} ms`)));
    const timer = timeout === undefined ? undefined : setTimeout(expire, Math.min(timeout, TIMER_MS_MAX));
    try {
      // Also after the timeout, or its effect could follow the next attempt or the undo.
      const result = await runningStep.run(this, call);
      if (isError(result) || isOutcome(result)) throw result;
      return this.#succeeded(result, keepsResult);
    } catch (thrown) {
      return [this.#failed(engine, thrown instanceof Fail ? thrown : (late ?? thrown))];
    } finally {
      clearTimeout(timer);
    }
  }

  #succeeded(result: unknown, keepsResult: boolean): Report {
    const returned = result instanceof Transaction ? result : undefined;
    const transaction = this.#transaction ?? returned;
    if ([...this.#started, returned].some((it) => it !== transaction && it?.isPending)) {
      throw invalid('the step did not commit its transaction; commit it, or use currentStep().transaction');
    }
    const [steps, data] = transaction?.takeSteps() ?? [[], undefined];
    let value: string;
    try {
      value = encode(json(), returned || !keepsResult ? null : (result ?? null)) as string;
    } catch (error) {
      // The step has had its effect, so it must not count as failed.
      return [
        { unstorable: [(error as EncodeError).message.replace('the value', 'its result'), steps] },
        data,
      ];
    }
    const start = data?.length ?? 0;
    const all = Buffer.concat([data ?? Buffer.alloc(0), Buffer.from(value)]);
    return [{ done: [[start, all.length], steps] }, all];
  }

  #failed(engine: Engine, thrown: unknown): object {
    if (thrown instanceof Snooze) return { snooze: thrown.after };
    if (thrown instanceof Park) return { park: [thrown.reason, ''] };
    if (thrown instanceof Retry) return { retry: [[thrown.reason ?? '', ''], thrown.after ?? null] };
    const failure = report(thrown);
    if (thrown instanceof Fail) return { fail: failure };
    const postponed = transient(thrown, failure[0]);
    if (!postponed)
      engine.warn(`the step ${this.name} of the run "${this.runId}" failed: ${failure[0]}`, thrown);
    return postponed ?? { retry: [failure, null] };
  }
}
