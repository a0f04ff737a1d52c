// Creates errors: from the addon's descriptions, and for what this package detects itself.
import { inspect } from 'node:util';
import { isNativeError } from 'node:util/types';
import * as errors from './errors';
import { printable } from './printable';

export interface Failure {
  reason: string;
  message: string;
  action: string;
  retryable: boolean;
  details: Record<string, string>;
  unmet: { kind: errors.Unmet['kind']; index: number; found: string } | null;
  cause: Failure | null;
}

const classes = new Map(Object.values(errors).map((type) => [type.reason, type]));

export function toError({ message, unmet, cause, ...rest }: Failure): errors.QuorateError {
  return new (classes.get(rest.reason) ?? errors.QuorateError)(message, {
    ...rest,
    unmet: unmet ? printable({ ...unmet, found: BigInt(unmet.found) }) : undefined,
    cause: cause ? toError(cause) : undefined,
  });
}

export function invalid(message: string): errors.ConfigError {
  return new errors.ConfigError(message, { action: 'fix the argument' });
}

export function closed(what: string): errors.ClosedError {
  return new errors.ClosedError(`the ${what} is closed`, { action: `open a new ${what}` });
}

function isError(thrown: unknown): thrown is Error {
  return thrown instanceof Error || isNativeError(thrown);
}

/** Describes anything that can be thrown. */
export function describe(thrown: unknown): string {
  const what: unknown = isError(thrown) ? thrown.message || thrown.name : thrown;
  return (typeof what === 'string' ? what : inspect(what)).toWellFormed();
}

const CAUSES_MAX = 8;

/** A failed connection is an `AggregateError` without a message, and `await using` nests in `error`. */
function causeOf(error: Error & { errors?: unknown; error?: unknown }): unknown {
  if (error.name === 'SuppressedError') return error.error;
  return error.cause ?? (Array.isArray(error.errors) ? error.errors[0] : undefined);
}

/** The reason that is stored with a failed message: `Type: message; caused by Type: message`, on one line. */
export function reasonOf(thrown: unknown): string {
  const chain = new Set([thrown]);
  const parts = [];
  for (const link of chain) {
    if (!isError(link)) {
      parts.push(describe(link));
      break;
    }
    const cause = causeOf(link) ?? undefined;
    if (cause !== undefined && chain.size <= CAUSES_MAX) chain.add(cause);
    // A subclass inherits the name `Error` unless it sets its own.
    const type = (link.name === 'Error' && link.constructor.name) || link.name;
    const [message, repeated] = [link.message ? describe(link) : '', `: ${describe(cause)}`];
    const own =
      cause !== undefined && message.endsWith(repeated) ? message.slice(0, -repeated.length) : message;
    parts.push(own ? `${type}: ${own}` : type);
  }
  return parts.join('; caused by ').replace(/\s+/g, ' ').trim().toWellFormed();
}

export function ignore(): void {}
