// Describes an exception for the record of a failed message.
import { describe, isError } from './failure';

const CAUSES_MAX = 8;
const STACK_BYTES_MAX = 4096;
const CAUSED_BY = '\nCaused by: ';

/** A failed connection is an `AggregateError` without a message, and `await using` nests in `error`. */
function causeOf(error: Error & { errors?: unknown; error?: unknown }): unknown {
  if (error.name === 'SuppressedError') return error.error;
  return error.cause ?? (Array.isArray(error.errors) ? error.errors[0] : undefined);
}

function chainOf(thrown: unknown): unknown[] {
  const chain = new Set([thrown]);
  for (const link of chain) {
    const cause = isError(link) ? (causeOf(link) ?? undefined) : undefined;
    if (cause !== undefined && chain.size <= CAUSES_MAX) chain.add(cause);
  }
  return [...chain];
}

function summary(link: unknown): string {
  if (!isError(link)) return describe(link);
  const cause = causeOf(link) ?? undefined;
  // A subclass inherits the name `Error` unless it sets its own.
  const type = (link.name === 'Error' && link.constructor.name) || link.name;
  const [message, repeated] = [link.message ? describe(link) : '', `: ${describe(cause)}`];
  const own =
    cause !== undefined && message.endsWith(repeated) ? message.slice(0, -repeated.length) : message;
  return own ? `${type}: ${own}` : type;
}

function cut(text: string, bytes: number): string {
  if (Buffer.byteLength(text) <= bytes) return text;
  const { read } = new TextEncoder().encodeInto(text, new Uint8Array(bytes - '...'.length));
  return `${text.slice(0, read)}...`;
}

/** Frames follow the message, innermost first. A long message leaves them half of the room. */
function shorten(trace: string, bytes: number): string {
  const lines = trace.split('\n');
  const frames = lines.splice(lines.findLastIndex((line) => !/^\s+at /.test(line)) + 1);
  const tail = frames.map((frame) => `\n${frame}`).join('');
  const head = cut(lines.join('\n'), Math.max(bytes >> 1, bytes - Buffer.byteLength(tail)));
  return cut(head + tail, bytes);
}

/** The short traces stay whole, and the others share the remaining room. */
function stackOf(chain: unknown[]): string {
  const traces = chain.map((link) =>
    (isError(link) && typeof link.stack === 'string' ? link.stack : summary(link)).toWellFormed(),
  );
  let room = STACK_BYTES_MAX - CAUSED_BY.length * (traces.length - 1);
  const bySize = [...traces.entries()].sort(([, a], [, b]) => Buffer.byteLength(a) - Buffer.byteLength(b));
  for (const [done, [index, trace]] of bySize.entries()) {
    traces[index] = shorten(trace, Math.floor(room / (traces.length - done)));
    room -= Buffer.byteLength(traces[index]);
  }
  return traces.join(CAUSED_BY);
}

/** The reason is one line: `Type: message; caused by Type: message`. The stack has the causes too. */
export function diagnose(thrown: unknown): { reason: string; stack: string } {
  const chain = chainOf(thrown);
  const reason = chain.map(summary).join('; caused by ').replace(/\s+/g, ' ').trim().toWellFormed();
  return { reason, stack: isError(thrown) ? stackOf(chain) : '' };
}
