// Reads a queue as a log.
import * as check from './check';
import type { Codec } from './codec';
import type { Engine } from './engine';
import { NoLeaderError, TimeoutError } from './errors';
import { ignore } from './failure';
import { type Incoming, type StoredMessage, Unleased } from './message';
import { start as checkStart, type Start } from './settings';
import type { CallOptions } from './waiting';

export interface LogOptions extends CallOptions {
  /** Waits for new messages, also through outages, instead of ending after the last one. */
  follow?: boolean;
}

export interface LogMessage<T = unknown> extends StoredMessage<T> {
  /** The positions since the previous message that are no longer stored. */
  readonly missing: readonly (readonly [first: bigint, last: bigint])[];
}

interface Page {
  messages: { message: Incoming; missing: [start: string, end: string][] }[];
  next: string | null;
  /** 0 unless the addon keeps a reader open, as it does for a partitioned queue. */
  number: number;
}

const PAGE_MESSAGES = 1000;
const WAIT_MS = 20_000;
const logOptions = check.shape<LogOptions>({ follow: check.boolean, signal: check.signal });

/** Closes the readers of iterators that were dropped without being ended. */
const dropped = new FinalizationRegistry<() => void>((close) => close());

/** One warning for each partition in a page, because there may be a gap before every message. */
function warnOfGaps(engine: Engine, queue: string, { messages }: Page): void {
  const afterGaps = messages.filter((it) => it.missing.length > 0);
  for (const partition of new Set(afterGaps.map((it) => it.message[11]))) {
    const gaps = afterGaps.flatMap((it) => (it.message[11] === partition ? it.missing : []));
    const count = gaps.reduce((sum, [first, end]) => sum + BigInt(end) - BigInt(first), 0n);
    const [first, last] = [gaps[0]![0], BigInt(gaps.at(-1)![1]) - 1n];
    const where = partition === null ? queue : `${queue} in partition ${partition}`;
    engine.warn(`reading ${where}: ${count} of the positions ${first} to ${last} are no longer stored`);
  }
}

/** Apart from `readLog`, so that it cannot keep that function's variables alive. */
function closer(engine: Engine, id: number): () => void {
  return () => void engine.call('reader.close', id).catch(ignore);
}

/** @internal */
export async function* readLog<T>(
  engine: Engine,
  queue: string,
  codec: Codec<T>,
  start: Start,
  options?: LogOptions,
): AsyncIterableIterator<LogMessage<T>> {
  const { follow = false } = logOptions(options);
  const size = { count: PAGE_MESSAGES, follow, wait_ms: follow ? WAIT_MS : null };
  const log = { id: engine.newId(), number: 0, start: checkStart(start, 'start'), ...size };
  const close = closer(engine, log.id);
  dropped.register(log, close, log);
  try {
    for (;;) {
      let page;
      try {
        page = await engine.call<Page>('inspect', [queue, '', { log }], undefined, options?.signal);
      } catch (error) {
        options?.signal?.throwIfAborted();
        if (!follow || !(error instanceof NoLeaderError || error instanceof TimeoutError)) throw error;
        engine.warn(`the reader keeps reconnecting: ${error.message}`);
        continue;
      }
      const { messages, next } = page.value;
      if (messages.length === 0 && !follow) return;
      warnOfGaps(engine, queue, page.value);
      for (const { message, missing: gaps } of messages) {
        options?.signal?.throwIfAborted();
        const missing = gaps.map(([first, end]) => [BigInt(first), BigInt(end) - 1n] as const);
        yield Object.assign(new Unleased(message, page.data, codec), { missing });
      }
      log.number = page.value.number;
      if (next !== null) log.start = { position: next };
    }
  } finally {
    dropped.unregister(log);
    close();
  }
}
