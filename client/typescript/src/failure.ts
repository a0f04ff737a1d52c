// Creates errors: from the addon's descriptions, and for what this package detects itself.
import { inspect } from 'node:util';
import * as errors from './errors';
import { printable } from './printable';

export interface Failure {
  reason: string;
  message: string;
  action: string;
  retryable: boolean;
  backpressure: boolean;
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

export function isError(thrown: unknown): thrown is Error {
  return thrown instanceof Error || Error.isError(thrown);
}

/** Describes anything that can be thrown. */
export function describe(thrown: unknown): string {
  const what: unknown = isError(thrown) ? thrown.message || thrown.name : thrown;
  return (typeof what === 'string' ? what : inspect(what)).toWellFormed();
}

export function ignore(): void {}
