import * as check from './check';
import { type Codec, decode, encode, json } from './codec';
import type { Engine } from './engine';
import type { Packer, Span } from './packer';

export interface MessageOptions {
  /** While the queue holds an unfinished message with this id, another is not stored. */
  id?: string;
  /** Groups messages for ordering and retention. */
  key?: string | Uint8Array;
  /** For routes and filters, such as `orders.eu.created`. */
  subject?: string;
  headers?: Readonly<Record<string, string | Uint8Array>>;
  /** Milliseconds until the message is delivered. */
  delay?: number;
  deliverAt?: Date;
  /** Milliseconds until the message expires, counted from when it is due. */
  ttl?: number;
  /** 0 to 127, the highest. The queue must have `priorities`. */
  priority?: number;
  /** In a partitioned queue. By default the key decides, and then the id. */
  partition?: number;
}

/** @internal */
export const messageChecks = {
  id: check.string,
  key: check.blob,
  subject: check.string,
  headers: check.headers,
  delay: check.millis,
  deliverAt: check.date,
  ttl: check.millis,
  priority: check.integer(0, 127),
  partition: check.partition,
};

const messageOptions = check.shape<MessageOptions>(messageChecks);

/** @internal */
export function outgoing<T>(
  { tracing }: Pick<Engine, 'tracing'>,
  packer: Packer,
  codec: Codec<T>,
  value: T,
  options: unknown,
  shape = messageOptions,
) {
  const body = encode(codec, value);
  const message = shape(options, 'options', packer);
  if (tracing) {
    const headers = (message.headers ??= []) as [string, Span][];
    for (const [name, text] of tracing.headers(headers)) headers.push([name, packer.add(text)]);
  }
  message.body = packer.add(body);
  return message;
}

/** @internal */
export type Incoming = [
  position: string,
  token: string,
  attempt: number,
  publishedAt: number,
  contentType: string,
  body: Span,
  id: string,
  key: string | Span,
  subject: string,
  headers: [string, string | Span][],
  priority: number,
  partition: number | null,
];

/** @internal */
export type Source = readonly [queue: string, subscription: string];

const EVENT = 'quorate-event';
const SEED = 'quorate-seed';
const TARGET = 'quorate-target';
const STEP_ID = /^[0-9a-f-]{36}$/i;
const TIMEOUT = 'quorate-timeout';

/** A received message: what a `Delivery` and a `Job` have in common. */
export abstract class Message<T = unknown> {
  readonly #fields: Incoming;
  readonly #data: Uint8Array;
  /** Cleared once the value is decoded. */
  #codec: Codec<T> | undefined;
  #value: T | undefined;

  /** @internal */
  constructor(fields: Incoming, data: Uint8Array, codec: Codec<T>) {
    this.#fields = fields;
    this.#data = data;
    this.#codec = codec;
  }

  /** The decoded body. Throws `DecodeError` if the codec rejects it; the message can still be settled. */
  get value(): T {
    try {
      return this.#decoded();
    } catch (error) {
      this.failed?.(error);
      throw error;
    }
  }

  #decoded(): T {
    if (this.#codec) {
      this.#value = decode(this.#codec, this.body, 'the message', this.contentType);
      this.#codec = undefined;
    }
    return this.#value as T;
  }

  /** @internal Learns of an exception that is due to this message. */
  failed?(error: unknown): void;

  /** @internal Learns that a committed transaction has acknowledged it. */
  acknowledged?(): void;

  get position(): bigint {
    return BigInt(this.#fields[0]);
  }

  /** Positions and tokens count within it. `undefined` if neither the queue nor the client has one. */
  get partition(): number | undefined {
    return this.#fields[11] ?? undefined;
  }

  /** A fencing token: it increases with every lease of the subscription in a partition. */
  get token(): bigint {
    return BigInt(this.#fields[1]);
  }

  /** 1, plus one for every failure. */
  get attempt(): number {
    return this.#fields[2];
  }

  get publishedAt(): Date {
    return new Date(this.#fields[3]);
  }

  get contentType(): string {
    return this.#fields[4];
  }

  get body(): Uint8Array {
    return this.#data.subarray(...this.#fields[5]);
  }

  get id(): string | undefined {
    return this.#fields[6] || undefined;
  }

  /** A string if it is UTF-8. */
  get key(): string | Uint8Array | undefined {
    return this.#blob(this.#fields[7]) || undefined;
  }

  get subject(): string | undefined {
    return this.#fields[8] || undefined;
  }

  /** A value is a string if it is UTF-8. A repeated name has its last value. */
  get headers(): Readonly<Record<string, string | Uint8Array>> {
    return Object.fromEntries(this.#fields[9].map(([name, value]) => [name, this.#blob(value)]));
  }

  get priority(): number {
    return this.#fields[10];
  }

  /** For a message from `Transaction.waitForEvent`: what was signalled, or `undefined` after the timeout. */
  get event(): unknown {
    const event = this.headers[EVENT];
    return event === undefined ? undefined : decode(json(), Buffer.from(event), 'the event');
  }

  /** Whether the timeout of `Transaction.waitForEvent` or `Transaction.fanInTimeout` published this message. */
  get timedOut(): boolean {
    const has = (header: string) => this.#fields[9].some(([name]) => name === header);
    return has(TIMEOUT) || (this.id?.startsWith('event/') === true && !has(EVENT));
  }

  /** @internal */
  protected idempotencyKeyIn(queue: string, subscription: string): string {
    const [position, , , publishedAt] = this.#fields;
    const namespace = this.held()[0].callNow<string>('namespace', null).value;
    const place = `${namespace}/${queue}/${subscription}`;
    const serving = this.stepSubscriptionIn(queue);
    if (serving === undefined) return `${place}/${this.partition ?? 0}/${position}/${publishedAt}`;
    // A workflow may publish a step again, or have run it locally before.
    const step = this.#stepId();
    return serving === subscription ? step : `${place}/${step}`;
  }

  /** @internal If it is a step's own message, and no copy: the subscription that serves the step. */
  protected stepSubscriptionIn(queue: string): string | undefined {
    const target = this.#text(TARGET);
    const prefix = `${queue}/${this.id ?? ''}/`;
    // The server removes headers that name a step's id from messages that are not steps.
    return target?.startsWith(prefix) && STEP_ID.test(this.#stepId())
      ? target.slice(prefix.length)
      : undefined;
  }

  #stepId(): string {
    return this.#text(SEED) ?? this.id ?? '';
  }

  #text(header: string): string | undefined {
    const found = this.#fields[9].find(([name]) => name === header);
    return found && Buffer.from(this.#blob(found[1])).toString();
  }

  #blob(blob: string | Span): string | Uint8Array {
    return typeof blob === 'string' ? blob : this.#data.subarray(...blob);
  }

  /** @internal Its client, and how a transaction refers to it. */
  abstract held(): [Engine, object];

  /** @internal `console.log` does not show getters. */
  [Symbol.for('nodejs.util.inspect.custom')](): object {
    const { partition, position, token, attempt, id, key, subject, headers } = this;
    const place = partition === undefined ? { position } : { partition, position };
    const fields = { ...place, token, attempt, id, key, subject, headers };
    try {
      return { value: this.#decoded(), ...fields };
    } catch {
      return { body: this.body, ...fields };
    }
  }
}

/** A message that was read without a lease, and so cannot be settled. */
export type StoredMessage<T = unknown> = Omit<Message<T>, 'token' | 'attempt'>;

/** @internal */
export class Unleased<T> extends Message<T> {
  held(): never {
    return check.expected('message', 'a Delivery or Job, which has a lease');
  }
}
