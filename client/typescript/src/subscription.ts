import { admin, type Admin } from './admin';
import * as check from './check';
import type { Engine } from './engine';
import { UnknownSubscriptionError } from './errors';
import { Packer } from './packer';
import { type Selector, selector } from './parked';
import { printable } from './printable';
import {
  type Changes,
  newSubscription,
  readSettings,
  start as checkStart,
  type Start,
  subscriptionChanges,
  type SubscriptionSettings,
} from './settings';
import type { CallOptions } from './waiting';

export interface CreateSubscriptionOptions extends SubscriptionSettings, CallOptions {
  /** Default `earliest`. */
  start?: Start;
}

/** Exact counts of a subscription. Over several partitions they are sums, and the positions are `0n`. */
export interface Stats {
  /** Unfinished messages: the sum of the next five. */
  readonly length: number;
  readonly ready: number;
  readonly leased: number;
  readonly delayed: number;
  readonly retrying: number;
  readonly parked: number;
  readonly bytes: number;
  readonly consumers: number;
  readonly acknowledged: number;
  /** Failed attempts. */
  readonly failed: number;
  readonly expired: number;
  /** Messages on their way to their partition, which no other count includes. */
  readonly inTransit: number;
  /** `bytes` after compression. An estimate if messages finish out of order. */
  readonly storedBytes: number;
  /** Of the oldest unfinished message; `0n` if there is none. */
  readonly firstPosition: bigint;
  readonly lastPosition: bigint;
  /** In milliseconds. */
  readonly oldestAge: number;
}

export interface RedriveOptions extends Selector, CallOptions {
  /** The most messages per second. Default: unlimited. */
  perSecond?: number;
}

export interface DiscardOptions extends RedriveOptions {
  /** Required if nothing else selects messages. */
  all?: boolean;
}

const redriveOptions = selector({ perSecond: check.u32 });
const discardOptions = selector({ perSecond: check.u32, all: check.boolean });

export interface Redriven {
  readonly messages: number;
  /** Whether the cluster goes on with more in the background. */
  readonly continues: boolean;
}

type Renamed = 'firstPosition' | 'lastPosition' | 'oldestAge' | 'inTransit' | 'storedBytes';

interface StatsReply extends Omit<Stats, Renamed> {
  in_transit: number;
  stored_bytes: number;
  first_position: string;
  last_position: string;
  oldest_age_ms: number;
}

/** An independent reader of a queue, which consumers and workers share. */
export class Subscription {
  readonly name: string;
  readonly #admin: Admin;
  readonly #engine: Engine;
  readonly #queue: string;

  /** @internal */
  constructor(engine: Engine, queue: string, name: string) {
    this.name = check.nonEmpty(name, 'the subscription name');
    this.#admin = admin(engine, queue, name);
    this.#engine = engine;
    this.#queue = queue;
  }

  /** Returns false if it already exists with these settings. */
  async create(options?: CreateSubscriptionOptions): Promise<boolean> {
    const packer = new Packer();
    const { start = 'earliest', ...settings } = newSubscription(options, 'options', packer);
    return this.#admin(
      { create_subscription: { settings, start } },
      { signal: options?.signal },
      packer.data,
    );
  }

  /** Changes the given settings, and keeps the others. */
  async update(changes: Changes<SubscriptionSettings> & CallOptions): Promise<void> {
    const packer = new Packer();
    const action = { update_subscription: subscriptionChanges(changes, 'changes', packer) };
    await this.#admin(action, { signal: changes?.signal }, packer.data);
  }

  /** The settings, in the form that `create` takes. What is not set is left out. */
  async settings(options?: CallOptions): Promise<SubscriptionSettings> {
    const { subscription } = await readSettings(this.#engine, this.#queue, this.name, options);
    if (subscription) return subscription;
    const action = 'create the subscription, or check its name';
    throw new UnknownSubscriptionError(`queue "${this.#queue}" has no subscription "${this.name}"`, {
      action,
    });
  }

  async delete(options?: CallOptions): Promise<void> {
    await this.#admin('delete_subscription', options);
  }

  /** Stops deliveries until `resume`. */
  async pause(options?: CallOptions): Promise<void> {
    await this.#admin('pause', options);
  }

  async resume(options?: CallOptions): Promise<void> {
    await this.#admin('resume', options);
  }

  /** Skips or replays messages, and returns the new position. */
  async seek(to: Start, options?: CallOptions): Promise<bigint> {
    return BigInt(await this.#admin<string>({ seek: checkStart(to, 'to') }, options));
  }

  /** Delivers the selected parked messages again. */
  redrive(options: RedriveOptions): Promise<Redriven>;
  /** Delivers all parked messages again. */
  redrive(options?: CallOptions): Promise<Redriven>;
  redrive(options?: RedriveOptions): Promise<Redriven> {
    return this.#unpark(false, options);
  }

  /** Removes the selected parked messages for good. */
  discard(options: DiscardOptions): Promise<Redriven> {
    return this.#unpark(true, options);
  }

  async #unpark(discard: boolean, options: DiscardOptions = {}): Promise<Redriven> {
    const { which, isAll, data } = (discard ? discardOptions : redriveOptions)(options);
    if (discard && isAll && !options.all)
      check.expected('the messages to discard', 'selected, or `all: true`');
    const unpark = { which, discard, per_second: options.perSecond ?? 0 };
    return this.#admin({ unpark }, { signal: options.signal }, data);
  }

  async stats(options?: CallOptions): Promise<Stats> {
    const reply = await this.#admin<StatsReply>('stats', options);
    const { first_position: first, last_position: last, oldest_age_ms: oldestAge, ...rest } = reply;
    const { in_transit: inTransit, stored_bytes: storedBytes, ...counts } = rest;
    const positions = { firstPosition: BigInt(first), lastPosition: BigInt(last) };
    return printable({ ...counts, inTransit, storedBytes, ...positions, oldestAge });
  }
}
