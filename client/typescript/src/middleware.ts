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

/**
 * Wraps a handler, which `next` runs. If it returns nothing after calling `next`, the handler's result or
 * exception stands.
 */
export type Middleware = (
  job: Job,
  next: () => Promise<HandlerResult>,
) => HandlerResult | PromiseLike<HandlerResult>;

/** @internal */
export const checkMiddleware: check.Check<void> = (value, name) => {
  if (!Array.isArray(value)) check.expected(name, 'an array');
  for (const item of value) check.callback(item, `each of ${name}`);
};

/** @internal */
export function wrap(handler: Handler, middleware: Middleware): Handler {
  return async (job) => {
    let inner: Promise<HandlerResult> | undefined;
    const result = await middleware(job, () => {
      inner = job.run(handler);
      inner.catch(ignore);
      return inner;
    });
    return result ?? inner;
  };
}
