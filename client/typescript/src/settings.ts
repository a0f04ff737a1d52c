// The settings of queues and subscriptions.
import * as check from './check';
import type { Engine } from './engine';
import type { Span } from './packer';
import type { CallOptions } from './waiting';

/** Durations are in milliseconds. */
export interface QueueSettings {
  // generated: typescript queue
  /**
   * The time to live of new messages that have none of their own, counted from when they become due.
   * Default: no expiry.
   */
  ttl?: number;
  /** Whether messages may have priorities. Requires `order` none in every subscription. */
  priorities?: boolean;
  /** The maximum backlog of any one subscription, in messages. Default: no limit. */
  maxLength?: number;
  /** The maximum backlog of any one subscription, in bytes. Default: no limit. */
  maxBytes?: number;
  /** The overflow policy of a queue that has `maxLength` or `maxBytes`. Default: reject. */
  onFull?: 'reject' | 'drop_oldest';
  /** The size of the message history kept for `quorate trace`, 64 KiB to 1 GiB. Default: no tracing. */
  traceBytes?: number;
  /**
   * How new batches of 4 KiB or more are stored and replicated. Limits count uncompressed bytes.
   * Default: lz4.
   */
  compression?: 'none' | 'lz4' | 'zstd';
  /** Whether each message starts a run of a workflow. Fixed when the queue is created. */
  workflow?: boolean;
  /**
   * How long a `workflow` keeps a finished run. Its id cannot be reused during that time. Default: 7
   * days.
   */
  keepRuns?: number;
  /** A run of a `workflow` parks once its journal has this many entries. Default: 25,000. */
  journalEntries?: number;
  /** A run of a `workflow` parks once its journal has this size. Default: 64 MiB. */
  journalBytes?: number;
  /** The id of a registered schema that every published body must match. Default: no schema. */
  schemaId?: number;
  /**
   * Whether each body must start with a schema id of the subject QUEUE-value, as Kafka's serializers
   * write it, and match that schema.
   */
  schemaPrefix?: boolean;
  // end generated
  /** Default: keep a message until every subscription is done with it. */
  retain?: Retain;
  /** Subject patterns for `Transaction.route`, such as `orders.>`. */
  routes?: readonly string[];
  /** The settings of the `default` subscription. */
  subscription?: SubscriptionSettings;
  /** 2 to 1024. Only `Queue.repartition` changes it. */
  partitions?: number;
}

export interface CreateQueueOptions extends QueueSettings, CallOptions {
  /** Partitions that the namespace lacks are added on at most so many shards. Default: one for each. */
  shards?: number;
}

/** Without `untilDone`, a limit also drops unread messages. */
export interface Retain {
  untilDone?: boolean;
  age?: number;
  bytes?: number;
  count?: number;
  latestPerKey?: boolean;
}

/** Durations are in milliseconds. */
export interface SubscriptionSettings {
  // generated: typescript subscription
  /** The delivery order. Fixed when the subscription is created. Default: none. */
  order?: 'none' | 'key' | 'total';
  /** The length of a lease. Default: 30 seconds. */
  lease?: number;
  /** The largest random reduction of a retry backoff, in percent. Default: 20. */
  jitterPercent?: number;
  /** The number of failed attempts after which a message is exhausted. Default: no limit. */
  maxAttempts?: number;
  /** What happens to an exhausted message. Requires `maxAttempts`. Default: park. */
  onExhausted?: 'park' | 'park_key' | 'block' | 'discard';
  /** A message is also exhausted if this many consumers in a row died holding it. Default: 5. */
  maxDeaths?: number;
  /** With order by key, how many messages of one key may be leased at once. Default: 1. */
  perKeyInflight?: number;
  /** Acknowledges messages before sending them: at-most-once delivery. */
  autoAck?: boolean;
  /** The maximum backlog, in messages. Default: no limit. */
  maxLag?: number;
  /** The overflow policy for a backlog at its limit. Requires `maxLag`. Default: reject. */
  onLag?: 'reject' | 'drop_oldest';
  /** How long a finished message with an id keeps its status and result. Default: not at all. */
  keepStatus?: number;
  /** The most deliveries per `ratePeriod`, across all consumers. Default: no limit. */
  rate?: number;
  /** The period of `rate`. An update that sets `rate` without it restores the default. Default: 1 second. */
  ratePeriod?: number;
  /**
   * The most deliveries at once after an idle time. An update that sets `rate` without it restores the
   * default. Default: 100 ms worth of deliveries, at least 1.
   */
  burst?: number;
  /** The most messages that are leased at the same time, across all consumers. Default: no limit. */
  maxConcurrency?: number;
  /**
   * The name of a header, such as a tenant. `rate` and `maxConcurrency` then apply to each of its
   * values.
   */
  limitPer?: string;
  // end generated
  /** The delay of a retry, which doubles with each failure. Default: 1 to 60 seconds. */
  backoff?: readonly [first: number, longest: number];
  filter?: Filter;
  forward?: Forward;
}

/** The settings to change. `null` restores the default. `retain`, `filter` and `forward` change as a whole. */
export type Changes<Settings> = { [Name in keyof Settings]?: Settings[Name] | null };

export interface QueueChanges extends Changes<Omit<QueueSettings, 'subscription'>> {
  /** Changes to the `default` subscription. */
  subscription?: Changes<SubscriptionSettings>;
}

/** Selects the messages that a subscription delivers. */
export interface Filter {
  subject?: string;
  headers?: Readonly<Record<string, string | Uint8Array>>;
}

/** The names of dead-letter queues. */
export interface Forward {
  exhausted?: string;
  parked?: string;
  expired?: string;
  dropped?: string;
}

/** A place in a queue: either end, a position, or a time of publication. */
export type Start = 'earliest' | 'latest' | bigint | Date;

const { boolean, count, millis, oneOf, shape, string, u32 } = check;

/** @internal */
export function start(value: unknown, name: string): unknown {
  if (value === 'earliest' || value === 'latest') return value;
  if (typeof value === 'bigint') return { position: check.big(value, name) };
  if (typeof value === 'object') return { time_ms: check.date(value, name) };
  return check.expected(name, '"earliest", "latest", a bigint or a Date');
}

const subscriptionChecks: Record<keyof SubscriptionSettings, check.Check> = {
  // generated: typescript-checks subscription
  order: oneOf('none', 'key', 'total'),
  lease: millis,
  jitterPercent: check.integer(0, 100),
  maxAttempts: u32,
  onExhausted: oneOf('park', 'park_key', 'block', 'discard'),
  maxDeaths: u32,
  perKeyInflight: u32,
  autoAck: boolean,
  maxLag: count,
  onLag: oneOf('reject', 'drop_oldest'),
  keepStatus: millis,
  rate: u32,
  ratePeriod: millis,
  burst: u32,
  maxConcurrency: u32,
  limitPer: string,
  // end generated
  backoff: check.millisPair,
  filter: shape<Filter>({ subject: string, headers: check.headers }),
  forward: shape<Forward>({ exhausted: string, parked: string, expired: string, dropped: string }),
};

/** @internal */
export const newSubscription = shape({ ...subscriptionChecks, start, signal: check.signal });

function changesWith(others: Record<string, check.Check>): check.Check<Record<string, unknown>> {
  const changes = shape({ ...subscriptionChecks, ...others }, Object.keys(subscriptionChecks));
  return (value, name, packer) => {
    const wire = changes(value, name, packer);
    return 'rate' in wire ? { rate_period_ms: null, ...wire } : wire;
  };
}

/** @internal */
export const subscriptionChanges = changesWith({ signal: check.signal });

const queueChecks = {
  // generated: typescript-checks queue
  ttl: millis,
  priorities: boolean,
  maxLength: count,
  maxBytes: count,
  onFull: oneOf('reject', 'drop_oldest'),
  traceBytes: count,
  compression: oneOf('none', 'lz4', 'zstd'),
  workflow: boolean,
  keepRuns: millis,
  journalEntries: count,
  journalBytes: count,
  schemaId: count,
  schemaPrefix: boolean,
  // end generated
  retain: shape<Retain>({ untilDone: boolean, age: millis, bytes: count, count, latestPerKey: boolean }),
  routes: check.strings,
  partitions: check.partitions,
};

/** @internal */
export const shards = check.integer(1, check.PARTITIONS_MAX);

/** @internal */
export const queueChanges = shape<QueueChanges & CallOptions>(
  {
    ...queueChecks,
    subscription: changesWith({}),
    signal: check.signal,
  },
  Object.keys(queueChecks),
);

/** @internal */
export const newQueue = shape<CreateQueueOptions>({
  ...queueChecks,
  shards,
  subscription: shape(subscriptionChecks),
  signal: check.signal,
});

const UNSET_IF_EMPTY = /^(keepStatus|rate|ratePeriod|burst|maxConcurrency|limitPer|subject)$/;

/** The reverse of `shape`. What is not set is left out. */
function fromWire(wire: object, data: Uint8Array): object {
  const settings: Record<string, unknown> = {};
  for (const [field, value] of Object.entries(wire) as [string, unknown][]) {
    const name = field.replace(/_ms$/, '').replace(/_(.)/g, (_, letter: string) => letter.toUpperCase());
    if (value === null || (!value && UNSET_IF_EMPTY.test(name))) continue;
    if (name === 'headers') {
      const blob = (it: string | Span) => (typeof it === 'string' ? it : data.subarray(...it));
      const pairs = value as [string, string | Span][];
      settings[name] = Object.fromEntries(pairs.map(([key, it]) => [key, blob(it)]));
    } else {
      settings[name] = typeof value === 'object' && !Array.isArray(value) ? fromWire(value, data) : value;
    }
  }
  return settings;
}

/** @internal The settings of a queue, with those of one subscription if it exists. */
export async function readSettings(
  engine: Engine,
  queue: string,
  subscription: string,
  options?: CallOptions,
): Promise<QueueSettings> {
  type Reply = { queue: object; subscription: object | null };
  const args = [queue, subscription, 'settings'];
  const { value, data } = await engine.call<Reply>('inspect', args, undefined, check.signalOf(options));
  return fromWire({ ...value.queue, subscription: value.subscription }, data);
}
