import { diagnose } from './diagnosis';
import type { Engine } from './engine';
import { closed, type Failure, ignore, toError } from './failure';

export type Lease = [position: string, token: string];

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
  /** The acknowledgements of this tick, by token. */
  #acks = new Map<string, Item>();
  readonly #calls = new Set<Promise<unknown>>();

  constructor(
    readonly engine: Engine,
    readonly id: number,
  ) {}

  settle(lease: Lease, how: unknown): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.#isClosed) throw closed('consumer');
      const item = { lease, resolve, reject };
      if (how !== 'ack' || this.#acks.has(lease[1])) this.flush();
      // The addon must know of a retry before the next take, to hold back what is ordered behind it.
      if (how !== 'ack') return this.#send(new Map([[lease[1], item]]), how);
      if (this.#acks.size === 0) process.nextTick(this.flush);
      this.#acks.set(lease[1], item);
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
      .call<{ token: string; error: Failure }[]>('consumer.settle', [this.id, leases, how])
      .then(({ value: failures }) => {
        for (const { token, error } of failures) items.get(token)?.reject(toError(error));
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
