import { diagnose } from './diagnosis';
import type { Engine } from './engine';
import { closed, type Failure, ignore, toError } from './failure';

export type Lease = [position: string, token: string, partition: number | null];

/** Tokens repeat between partitions. */
function keyOf(token: string, partition: number | null): string {
  return partition === null ? token : `${token}@${partition}`;
}

interface Failed {
  token: string;
  partition: number | null;
  error: Failure;
}

interface Item {
  lease: Lease;
  resolve(): void;
  reject(error: unknown): void;
}

/** Sends a consumer's settles. Each call in flight holds a lease, so the prefetch bounds the calls. */
export class Settler {
  /** The last message known to have caused an exception. */
  suspect: [Lease, error: unknown] | undefined;
  #isClosed = false;
  /** The acknowledgements of this tick, by token and partition. */
  #acks = new Map<string, Item>();
  readonly #calls = new Set<Promise<unknown>>();

  constructor(
    readonly engine: Engine,
    readonly id: number,
  ) {}

  settle(lease: Lease, how: unknown): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.#isClosed) throw closed('consumer');
      const [key, item] = [keyOf(lease[1], lease[2]), { lease, resolve, reject }];
      if (how !== 'ack' || this.#acks.has(key)) this.flush();
      // The addon must know of a retry before the next take, to hold back what is ordered behind it.
      if (how !== 'ack') return this.#send(new Map([[key, item]]), how);
      if (this.#acks.size === 0) process.nextTick(this.flush);
      this.#acks.set(key, item);
    });
  }

  readonly flush = (): void => {
    if (this.#acks.size === 0) return;
    this.#send(this.#acks, 'ack');
    this.#acks = new Map();
  };

  #send(items: Map<string, Item>, how: unknown): void {
    const leases = Array.from(items.values(), (item) => item.lease);
    const call: Promise<unknown> = this.engine
      .call<Failed[]>('consumer.settle', [this.id, leases, how])
      .then(({ value: failures }) => {
        for (const it of failures) items.get(keyOf(it.token, it.partition))?.reject(toError(it.error));
        items.forEach((item) => item.resolve());
      })
      .catch((error) => items.forEach((item) => item.reject(error)))
      .then(() => this.#calls.delete(call));
    this.#calls.add(call);
  }

  async close(): Promise<void> {
    if (this.suspect) {
      // Releasing it would count nothing, so it could crash its consumers for ever. If it has been settled
      // since, this has no effect.
      const [lease, error] = this.suspect;
      this.settle(lease, { retry: diagnose(error) }).catch(ignore);
    }
    this.#isClosed = true;
    this.flush();
    await Promise.all(this.#calls);
  }
}
