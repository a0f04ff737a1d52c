import type { Engine } from './engine';
import { OutcomeUnknownError } from './errors';
import { ignore } from './failure';
import { Outbox } from './outbox';

/** Beyond this, idle producers are closed, oldest first. */
const KEPT_MAX = 256;

/** The producers behind `Queue.publish`: one per queue, content type and bound client, opened on first use. */
export class SharedProducers {
  readonly #open: Map<string, Outbox>;

  constructor(
    readonly engine: Engine,
    open = new Map<string, Outbox>(),
  ) {
    this.#open = open;
  }

  /** The same set, for an engine that may be bound to another partition. */
  on(engine: Engine): SharedProducers {
    return new SharedProducers(engine, this.#open);
  }

  /** Returns a function that finds the current producer. */
  of(queue: string, contentType: string): () => Outbox {
    const key = JSON.stringify([queue, contentType, this.engine.partition]);
    return () => {
      this.engine.sessions.checkOpen();
      const old = this.#open.get(key);
      return old && !old.mayHaveFailed ? old : this.#replace(key, { queue, content_type: contentType }, old);
    };
  }

  #replace(key: string, options: object, old?: Outbox): Outbox {
    this.#evict();
    const outbox = new Outbox(this.engine, this.engine.newId(), false);
    this.#open.set(key, outbox);
    old?.close().catch(ignore);
    // New messages must not overtake those of the old session.
    Promise.resolve(old?.drain())
      .then(() => this.engine.call('producer.open', { id: outbox.id, ...options }))
      .catch((error) => {
        // It is unknown whether the session was opened, but certain that no message was sent.
        throw error instanceof OutcomeUnknownError ? (error.cause ?? error) : error;
      })
      .then(
        () => outbox.opened(),
        (error) => outbox.opened(undefined, error),
      );
    return outbox;
  }

  #evict(): void {
    for (const [key, outbox] of this.#open) {
      if (this.#open.size < KEPT_MAX) return;
      if (!outbox.isIdle || outbox.isOpening) continue;
      this.#open.delete(key);
      outbox.close().catch(ignore);
    }
  }
}
