// Turns what a handler returned or threw into what the addon does with its messages.
import * as check from './check';
import { diagnose } from './diagnosis';
import type { Engine } from './engine';
import { EncodeError, NoLeaderError, QuorateError } from './errors';
import { invalid, isError } from './failure';
import type { Job } from './job';
import { isOutcome, Park, Retry, settlement } from './outcome';
import { Transaction } from './transaction';
import { Fail, report } from './workflow/failures';

export interface Verdict {
  finished: unknown;
  data?: Buffer;
  /** Set if the handler failed. */
  reason?: string;
}

const ACK: Verdict = { finished: { settle: 'ack' } };

/** What the handler of a workflow returns. The engine knows how to settle the run. */
export const EXECUTED = Symbol('executed');

/** The addon then hands over the messages of the batch one by one, so that only the faulty ones fail. */
function split(reason: string): Verdict {
  return { finished: { again: reason }, reason };
}

function ofOutcome(outcome: unknown): Verdict {
  const reason = outcome instanceof Retry || outcome instanceof Park ? (outcome.reason ?? '') : undefined;
  return { finished: { settle: settlement(outcome) }, reason };
}

function ofTransaction(engine: Engine, transaction: Transaction): Verdict {
  const [finished, data] = transaction.handOver(engine);
  return { finished, data };
}

function ofFail(engine: Engine, job: Job, fail: Fail): Verdict {
  const [reason, stack] = report(fail);
  return { ...ofTransaction(engine, new Transaction(engine).fail(job, reason, stack)), reason };
}

/** What to do after an error that is not the handler's fault, if it is one. */
export function transient(thrown: unknown, reason: string): object | undefined {
  if (!(thrown instanceof QuorateError)) return undefined;
  if (thrown.backpressure) return { backpressure: reason };
  if (thrown.unmet?.kind === 'requirement') return { conflict: thrown.message };
  return thrown instanceof NoLeaderError ? { again: reason } : undefined;
}

export function ifUndecodable(engine: Engine, jobs: Job[], policy = 'park'): Verdict | undefined {
  try {
    for (const job of jobs) void job.value;
    return undefined;
  } catch (error) {
    const { reason, stack } = diagnose(error);
    if (jobs.length > 1) return split(reason);
    engine.warn(`${reason}; ${policy}ing message ${jobs[0]!.position}`);
    // An acknowledgement would tell the run that its step has succeeded.
    if (policy === 'discard' && jobs[0]!.isStep) return ofFail(engine, jobs[0]!, new Fail(reason));
    return { finished: { settle: policy === 'discard' ? 'ack' : { [policy]: { reason, stack } } }, reason };
  }
}

/** Acknowledging would lose the errors and outcomes in an array, such as that of `Promise.allSettled`. */
function checkItems(items: unknown[]): void {
  for (const item of items) {
    const settled = item as Partial<PromiseRejectedResult> | null | undefined;
    const cause: unknown = settled?.status === 'rejected' ? settled.reason : item;
    if (!isError(cause) && !settlement(cause)) continue;
    const error = invalid(
      'the handler returned an array that contains an error or outcome; throw it, or return one outcome',
    );
    throw isError(cause) ? Object.assign(error, { cause }) : error;
  }
}

/** Throws if the result is a failure. */
export function afterResult(engine: Engine, jobs: Job[], result: unknown, isBatch: boolean): Verdict {
  if (result === EXECUTED) return { finished: 'executed' };
  // Acknowledging after `return error` or `return Retry` would lose the message.
  if (isError(result)) throw result;
  if (typeof result === 'function') check.expected("a handler's result", 'an instance, not a class');
  if (settlement(result)) return ofOutcome(result);
  if (Array.isArray(result)) checkItems(result);
  for (const job of jobs) job.checkNothingForgotten(result);
  if (result instanceof Transaction) return ofTransaction(engine, result);
  const job = jobs[0]!;
  if (result === undefined || isBatch || !job.takesResult) return ACK;
  try {
    return ofTransaction(engine, job.result(result));
  } catch (error) {
    if (!(error instanceof EncodeError)) throw error;
    // A run must not continue with another result, nor take the step for one without effect.
    if (job.isStep) return ofOutcome(new Park(error.message));
    // The work is done, and must not be repeated.
    engine.warn(`acknowledging message ${job.position} without its result: ${error.message}`);
    return ACK;
  }
}

export function afterException(engine: Engine, jobs: Job[], thrown: unknown): Verdict {
  if (isOutcome(thrown)) return ofOutcome(thrown);
  const { reason, stack } = diagnose(thrown);
  const finished = transient(thrown, reason);
  if (finished) return { finished, reason };
  if (jobs.length > 1) return split(reason);
  if (thrown instanceof Fail) return ofFail(engine, jobs[0]!, thrown);
  engine.warn(`the handler failed; retrying message ${jobs[0]!.position}: ${reason}`, thrown);
  return { finished: { settle: { retry: { reason, stack } } }, reason };
}
