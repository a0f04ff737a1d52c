// Selects and lists parked messages.
import * as check from './check';
import type { Codec } from './codec';
import type { Engine } from './engine';
import { type Incoming, type StoredMessage, Unleased } from './message';
import { Packer } from './packer';
import type { Filter } from './settings';
import { failuresOf, type FailuresReply, type MessageFailure } from './status';
import type { CallOptions } from './waiting';

/** Selects the parked messages that match all of its fields. An `undefined` or empty field is refused. */
export interface Selector extends Filter {
  /** The first position. */
  from?: bigint;
  /** The last position, inclusive. */
  to?: bigint;
  key?: string | Uint8Array;
}

export interface ParkedOptions extends Selector, CallOptions {
  /** Default: `default`. */
  subscription?: string;
}

export interface ParkedMessage<T = unknown> extends StoredMessage<T> {
  readonly attempt: number;
  /** The last eight that had a reason, oldest first. */
  readonly failures: readonly MessageFailure[];
  /** Whether it is parked only because an earlier message with its key is. */
  readonly withKey: boolean;
}

interface Page {
  messages: { message: Incoming; with_key: boolean; failures: FailuresReply }[];
  next: object | null;
}

const position: check.Check = (value, name) =>
  value === 0n ? check.expected(name, 'at least 1n') : check.big(value, name);

// A variable that was never filled in must not widen the selection.
const selectorChecks: Record<keyof Selector, check.Check> = {
  from: position,
  to: position,
  key: (value, name, packer) =>
    (value as string | null)?.length === 0
      ? check.expected(name, 'non-empty')
      : check.blob(value, name, packer),
  subject: check.nonEmpty,
  headers: (value, name, packer) => {
    const headers = check.headers(value, name, packer) as unknown[];
    return headers.length > 0 ? headers : check.expected(name, 'non-empty');
  },
};

/** @internal Checks options that have a selector among others, and converts the selector. */
export function selector(others: Record<string, check.Check>) {
  const shape = check.shape({ ...selectorChecks, ...others, signal: check.signal });
  return (options: unknown) => {
    const packer = new Packer();
    const { from, to, key, subject, headers } = shape(options, 'options', packer);
    for (const [name, value] of Object.entries(options ?? {})) {
      if (value === undefined && name in selectorChecks) check.expected(name, 'given a value, or left out');
    }
    const filter = subject || headers ? { subject, headers } : undefined;
    const which = { from_position: from, to_position: to, key, filter };
    const isAll = !from && !to && !key && !filter;
    return { which, isAll, data: packer.data };
  };
}

const parkedOptions = selector({ subscription: check.string });

/** @internal */
export async function* listParked<T>(
  engine: Engine,
  queue: string,
  codec: Codec<T>,
  options?: ParkedOptions,
): AsyncIterableIterator<ParkedMessage<T>> {
  const { which, data: given } = parkedOptions(options);
  let from: Page['next'] = null;
  do {
    const args: unknown[] = [queue, options?.subscription ?? 'default', { parked: { which, from } }];
    const { value, data } = await engine.call<Page>('inspect', args, given, options?.signal);
    for (const { message, with_key: withKey, failures } of value.messages) {
      options?.signal?.throwIfAborted();
      yield Object.assign(new Unleased(message, data, codec), { withKey, failures: failuresOf(failures) });
    }
    from = value.next;
  } while (from !== null);
}
