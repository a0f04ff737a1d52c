import * as check from './check';
import { checkCodec, type Codec, json } from './codec';
import type { Engine } from './engine';
import type { ReadOptions } from './kv';
import {
  type Incoming,
  type Message,
  messageChecks,
  type MessageOptions,
  outgoing,
  Unleased,
} from './message';
import { Packer } from './packer';
import type { Queue } from './queue';
import { dateOf } from './status';
import type { CallOptions } from './waiting';

export interface ScheduleOptions extends Omit<MessageOptions, 'id' | 'delay' | 'deliverAt'>, CallOptions {
  /** An IANA name, such as `Europe/Berlin`. Default `UTC`. */
  timeZone?: string;
  /** Skips the occurrences that an outage delayed by over a minute. By default, they publish one message. */
  skipMissed?: boolean;
}

export interface Schedule<T = unknown> {
  readonly name: string;
  readonly cron: string;
  readonly timeZone: string;
  readonly skipMissed: boolean;
  readonly queue: string;
  /** It is empty unless the user set it or may read the queue. */
  readonly message: Pick<Message<T>, 'value' | 'body' | 'key' | 'subject' | 'headers' | 'priority'>;
  readonly next: Date | undefined;
  /** The last occurrence that was published. */
  readonly last: Date | undefined;
  /** Why it cannot publish. Only `list` sets it. */
  readonly problem: string | undefined;
}

interface ScheduleReply extends Pick<Schedule, 'name' | 'cron' | 'queue'> {
  time_zone: string;
  skip_missed: boolean;
  message: Incoming;
  next_ms: number | null;
  last_ms: number | null;
  problem: string | null;
}

const { key, subject, headers, ttl, priority, partition } = messageChecks;
const putOptions = check.shape<ScheduleOptions>({
  ...{ key, subject, headers, ttl, priority, partition },
  timeZone: check.string,
  skipMissed: check.boolean,
  signal: check.signal,
});
const listOptions = check.shape<ReadOptions<unknown>>({ codec: checkCodec, signal: check.signal });

function scheduleOf<T>(reply: ScheduleReply, data: Uint8Array, codec: Codec<T>): Schedule<T> {
  const { name, cron, time_zone: timeZone, skip_missed: skipMissed, queue } = reply;
  const [next, last] = [dateOf(reply.next_ms), dateOf(reply.last_ms)];
  const message = new Unleased(reply.message, data, codec);
  return {
    name,
    cron,
    timeZone,
    skipMissed,
    queue,
    message,
    next,
    last,
    problem: reply.problem ?? undefined,
  };
}

/** The namespace's cron schedules. Each occurrence publishes exactly one message. */
export class Schedules {
  readonly #engine: Engine;

  /** @internal */
  constructor(engine: Engine) {
    this.#engine = engine;
  }

  /**
   * Creates or replaces a schedule, and is safe to call at every start. `cron` has five fields, or six that
   * begin with the second. The message has up to 60 KiB.
   */
  async put<T, V extends T>(
    name: string,
    cron: string,
    queue: Queue<T>,
    value: V,
    options?: ScheduleOptions,
  ): Promise<Schedule<T>> {
    if (queue?.engine?.connection !== this.#engine.connection)
      check.expected('queue', 'a Queue of the same client');
    const packer = new Packer();
    // Without tracing, or every occurrence would join the trace of this call.
    const {
      time_zone = 'UTC',
      skip_missed = false,
      ...message
    } = outgoing({}, packer, queue.codec, value, options, putOptions);
    const when = {
      name: check.nonEmpty(name, 'name'),
      cron: check.string(cron, 'cron'),
      time_zone,
      skip_missed,
    };
    const put = { ...when, queue: queue.name, content_type: queue.codec.contentType, message };
    const reply = await this.#engine.call<ScheduleReply>('schedules', { put }, packer.data, options?.signal);
    return scheduleOf(reply.value, reply.data, queue.codec);
  }

  /** Sorted by name. Reading a message's `value` throws `DecodeError` if the codec rejects it. */
  async list<T = unknown>(options?: ReadOptions<T>): Promise<Schedule<T>[]> {
    listOptions(options);
    const { value, data } = await this.#engine.call<ScheduleReply[]>(
      'schedules',
      'list',
      undefined,
      options?.signal,
    );
    return value.map((reply) => scheduleOf(reply, data, options?.codec ?? json<T>()));
  }

  /** Succeeds also if there is no such schedule. */
  async delete(name: string, options?: CallOptions): Promise<void> {
    const action = { delete: check.nonEmpty(name, 'name') };
    await this.#engine.call('schedules', action, undefined, check.signalOf(options));
  }
}
