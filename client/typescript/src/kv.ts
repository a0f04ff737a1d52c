import * as check from './check';
import { checkCodec, type Codec, decode, json, withDecoded } from './codec';
import type { Engine } from './engine';
import type { Span } from './packer';
import { printable } from './printable';
import { type CodecOptions, type PutOptions, Transaction } from './transaction';
import type { CallOptions } from './waiting';

export interface KvEntry<T = unknown> {
  readonly key: string;
  /** Throws `DecodeError` if the codec rejects it; the other fields can still be read. */
  readonly value: T;
  /** Increases with every write in the namespace. */
  readonly version: bigint;
  readonly expiresAt: Date | undefined;
}

export interface ReadOptions<T> extends CodecOptions<T>, CallOptions {}

export interface WaitOptions<T> extends ReadOptions<T> {
  /** The version last seen. Default `0n`, which waits for the key to exist. */
  version?: bigint | undefined;
  /** Milliseconds after which to return the entry even if it is unchanged. Default: none. */
  timeout?: number;
}

interface Page {
  entries: { key: string; version: string; value: Span; expires_ms: number }[];
  more: boolean;
}

const FOREVER_MS = 100 * 365 * 86_400_000;
const common = { codec: checkCodec, signal: check.signal };
const readOptions = check.shape<ReadOptions<unknown>>(common);
const waitOptions = check.shape<WaitOptions<unknown>>({
  ...common,
  version: check.big,
  timeout: check.millis,
});
const putOptions = check.shape<PutOptions<unknown> & CallOptions>({ ...common, ttl: check.millis });

function entryOf<T>(stored: Page['entries'][number], data: Uint8Array, codec: Codec<T>): KvEntry<T> {
  const { key, value, version, expires_ms } = stored;
  const entry = { key, version: BigInt(version), expiresAt: expires_ms ? new Date(expires_ms) : undefined };
  const read = () => decode(codec, data.subarray(...value), `the value of "${key}"`);
  return printable(withDecoded(entry, 'value', read));
}

/** The namespace's key-value store. Reads are linearizable. For conditional writes, use a transaction. */
export class Kv {
  readonly #engine: Engine;

  /** @internal */
  constructor(engine: Engine) {
    this.#engine = engine;
  }

  async get<T = unknown>(key: string, options?: ReadOptions<T>): Promise<KvEntry<T> | undefined> {
    return (await this.getMany([check.string(key, 'key')], options)).get(key);
  }

  /** Reads up to 256 keys from one snapshot. Absent keys are left out. */
  async getMany<T = unknown>(
    keys: readonly string[],
    options?: ReadOptions<T>,
  ): Promise<Map<string, KvEntry<T>>> {
    readOptions(options);
    if (check.strings(keys, 'keys').length === 0) return new Map();
    const { entries } = await this.#read({ get: keys }, options);
    return new Map(entries.map((entry) => [entry.key, entry]));
  }

  /** Yields the keys with a prefix, in byte order. Each page of up to 1000 is one snapshot. */
  async *list<T = unknown>(prefix = '', options?: ReadOptions<T>): AsyncIterableIterator<KvEntry<T>> {
    readOptions(options);
    check.string(prefix, 'prefix');
    for (let after = ''; ;) {
      const { entries, more } = await this.#read({ list: { prefix, after } }, options);
      after = entries.at(-1)?.key ?? after;
      yield* entries;
      if (!more) return;
    }
  }

  /** Waits until the key has another version, and returns its entry, or nothing if it is absent. */
  async wait<T = unknown>(key: string, options?: WaitOptions<T>): Promise<KvEntry<T> | undefined> {
    const wait = {
      key: check.string(key, 'key'),
      version: '0',
      timeout_ms: FOREVER_MS,
      ...waitOptions(options),
    };
    return (await this.#read({ wait }, options)).entries[0];
  }

  /** Writes up to 64 KiB, and returns the new version. */
  async put<T>(key: string, value: T, options?: PutOptions<T> & CallOptions): Promise<bigint> {
    putOptions(options);
    const { signal, ...rest } = options ?? {};
    return (await new Transaction(this.#engine).put(key, value, rest).commit({ signal })).versions[0]!;
  }

  async delete(key: string, options?: CallOptions): Promise<void> {
    await new Transaction(this.#engine).delete(key).commit(options);
  }

  async #read<T>(read: object, { codec = json<T>(), signal }: ReadOptions<T> = {}) {
    const { value: page, data } = await this.#engine.call<Page>('kv', read, undefined, signal);
    const entries = page.entries.map((stored) => entryOf(stored, data, codec));
    return { entries, more: page.more };
  }
}
