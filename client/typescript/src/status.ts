// The status, progress and result of a message that was published with an id.
import * as check from './check';
import { decode, json, withDecoded } from './codec';
import type { Engine } from './engine';
import type { Span } from './packer';
import { printable } from './printable';
import type { CallOptions } from './waiting';

export interface StatusOptions extends CallOptions {
  /** Default: `default`. */
  subscription?: string;
}

export interface MessageFailure {
  readonly failedAt: Date;
  readonly attempt: number;
  readonly reason: string;
}

/** Where a message stands in a subscription. The type of the result is not checked. */
export interface MessageStatus<R = unknown> {
  readonly position: bigint;
  readonly state: 'ready' | 'leased' | 'delayed' | 'retrying' | 'parked' | 'done';
  /** 1, plus one for every failure. */
  readonly attempt: number;
  readonly publishedAt: Date;
  /** When its lease, delay or backoff ends. */
  readonly dueAt: Date | undefined;
  /** The name of the consumer that holds it. */
  readonly consumer: string | undefined;
  /** The last eight that had a reason, oldest first. */
  readonly failures: readonly MessageFailure[];
  /** The latest stack trace among the failures. */
  readonly stack: string | undefined;
  /** What a handler reported last. Reading it throws `DecodeError` if it is not JSON. */
  readonly progress: unknown;
  /** Set in the state `done`. */
  readonly outcome: 'acknowledged' | 'cancelled' | 'expired' | 'discarded' | 'dropped' | 'other' | undefined;
  readonly finishedAt: Date | undefined;
  /** What came with the acknowledgement. Reading it throws `DecodeError` if it is not JSON. */
  readonly result: R | undefined;
}

/** @internal */
export type FailuresReply = { failed_at_ms: number; attempt: number; reason: string }[];

interface StatusReply extends Pick<MessageStatus, 'state' | 'attempt'> {
  position: string;
  published_at_ms: number;
  due_at_ms: number | null;
  consumer: string;
  failures: FailuresReply;
  stack: string;
  progress: Span | null;
  outcome: MessageStatus['outcome'] | null;
  finished_at_ms: number | null;
  result: Span | null;
}

const statusOptions = check.shape<StatusOptions>({ subscription: check.string, signal: check.signal });

/** @internal */
export function failuresOf(reply: FailuresReply): MessageFailure[] {
  return reply.map(({ failed_at_ms, attempt, reason }) => ({
    failedAt: new Date(failed_at_ms),
    attempt,
    reason,
  }));
}

/** @internal */
export function dateOf(ms: number | null): Date | undefined {
  return ms === null ? undefined : new Date(ms);
}

function statusOf<R>(reply: StatusReply, data: Uint8Array): MessageStatus<R> {
  const status = {
    position: BigInt(reply.position),
    state: reply.state,
    attempt: reply.attempt,
    publishedAt: new Date(reply.published_at_ms),
    dueAt: dateOf(reply.due_at_ms),
    consumer: reply.consumer || undefined,
    failures: failuresOf(reply.failures),
    stack: reply.stack || undefined,
    outcome: reply.outcome ?? undefined,
    finishedAt: dateOf(reply.finished_at_ms),
  };
  const read = (span: Span | null, what: string) => () =>
    span ? decode(json<R>(), data.subarray(...span), what) : undefined;
  const withProgress = withDecoded(status, 'progress', read(reply.progress, 'the progress'));
  return printable(withDecoded(withProgress, 'result', read(reply.result, 'the result')));
}

/** @internal */
export async function readStatus<R>(
  engine: Engine,
  queue: string,
  id: string,
  timeout: number,
  options?: StatusOptions,
): Promise<MessageStatus<R> | undefined> {
  const { subscription = 'default' } = statusOptions(options);
  const status = { id: check.nonEmpty(id, 'id'), wait_ms: check.millis(timeout, 'timeout') };
  const args = [queue, subscription, { status }];
  const { value, data } = await engine.call<StatusReply | null>('inspect', args, undefined, options?.signal);
  return value ? statusOf(value, data) : undefined;
}
