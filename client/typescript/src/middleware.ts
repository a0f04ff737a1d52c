// Handlers, and the functions that wrap them.
import * as check from './check';
import { ignore } from './failure';
import type { Job } from './job';
import type { Park, Retry, Snooze } from './outcome';
import type { Transaction } from './transaction';

/** Returning nothing acknowledges the message. */
export type HandlerResult = void | Retry | Park | Snooze | Transaction;

/** An exception retries the message. A `Retry`, `Park` or `Snooze` may also be thrown. */
export type Handler<T = unknown> = (job: Job<T>) => HandlerResult | PromiseLike<HandlerResult>;

/** A `Handler` that may return any other value too, which becomes the result of a message with an id. */
export type ResultHandler<T = unknown> = (job: Job<T>) => unknown;

/**
 * A `HandlerResult` applies to all the jobs. An array that contains errors or outcomes fails them. Any other
 * value acknowledges them, and is not stored.
 */
export type BatchHandler<T = unknown> = (jobs: Job<T>[]) => unknown;

/**
 * Wraps a handler, which `next` runs. If it returns nothing after calling `next`, the handler's result or
 * exception stands. A `ResultHandler`'s value passes through `next` as it is.
 */
export type Middleware = (
  job: Job,
  next: () => Promise<HandlerResult>,
) => HandlerResult | PromiseLike<HandlerResult>;

/** A `Middleware` for a batch handler. */
export type BatchMiddleware = (
  jobs: Job[],
  next: () => Promise<HandlerResult>,
) => HandlerResult | PromiseLike<HandlerResult>;

/** @internal */
export const checkMiddleware: check.Check<void> = (value, name) => {
  if (!Array.isArray(value)) check.expected(name, 'an array');
  for (const item of value) check.callback(item, `each of ${name}`);
};

/** Middleware may go on after an exception; the transactions that it cut short do not count as forgotten. */
async function run<I extends Job | Job[]>(handler: (input: I) => unknown, input: I): Promise<unknown> {
  const rollbacks = ([input].flat() as Job[]).map((job) => job.checkpoint());
  try {
    return await handler(input);
  } catch (error) {
    for (const rollback of rollbacks) rollback();
    throw error;
  }
}

/** @internal */
export function wrap<I extends Job | Job[]>(
  handler: (input: I) => unknown,
  middleware: (input: I, next: () => Promise<HandlerResult>) => unknown,
) {
  return async (input: I): Promise<unknown> => {
    let inner: Promise<unknown> | undefined;
    const result = await middleware(input, () => {
      inner = run(handler, input);
      inner.catch(ignore);
      return inner as Promise<HandlerResult>;
    });
    return result ?? inner;
  };
}
