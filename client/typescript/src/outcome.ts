// The ways to settle a message other than acknowledging it.
import * as check from './check';

export interface RetryOptions {
  /** Milliseconds until the next attempt. Default: the subscription's backoff. */
  after?: number;
  /** Stored with the message. */
  reason?: string;
}

/** @internal */
export const retryChecks = { after: check.millis, reason: check.string };
const retryOptions = check.shape<RetryOptions>(retryChecks);

/** A handler's result: count a failed attempt, and deliver the message again. */
export class Retry {
  readonly kind = 'retry';
  readonly after: number | undefined;
  readonly reason: string | undefined;

  constructor(options?: RetryOptions) {
    retryOptions(options);
    this.after = options?.after;
    this.reason = options?.reason;
  }
}

/** A handler's result: set the message aside until it is redriven. */
export class Park {
  readonly kind = 'park';
  readonly reason: string;

  constructor(reason: string) {
    this.reason = check.string(reason, 'reason');
  }
}

/** A handler's result: deliver the message again after so many milliseconds, and count no attempt. */
export class Snooze {
  readonly kind = 'snooze';
  readonly after: number;

  constructor(after: number) {
    this.after = check.millis(after, 'after');
  }
}

/** @internal */
export function isOutcome(value: unknown): boolean {
  return value instanceof Retry || value instanceof Park || value instanceof Snooze;
}

const FIELDS = new Map([
  ['retry', ['kind', 'after', 'reason']],
  ['park', ['kind', 'reason']],
  ['snooze', ['kind', 'after']],
]);

/**
 * @internal Goes by shape, as the types do, so that a copy of an outcome is never taken for success. A record
 * that has such a `kind` among other fields is no outcome.
 */
export function settlement(result: unknown): object | undefined {
  const outcome = result as Retry | Park | Snooze | undefined;
  const fields = outcome?.kind && FIELDS.get(outcome.kind);
  if (!fields || !(isOutcome(result) || Object.keys(outcome).every((key) => fields.includes(key)))) return;
  switch (outcome.kind) {
    case 'retry':
      return { retry: { after_ms: outcome.after, reason: outcome.reason } };
    case 'park':
      return { park: { reason: outcome.reason } };
    case 'snooze':
      return { release: { after_ms: outcome.after } };
  }
}
