import type { components } from './schema';

export type Schemas = components['schemas'];

export type Content = Schemas['Content'];
export type Entry = Schemas['Entry'];
export type Excerpt = Schemas['Excerpt'];
export type FoundMessage = Schemas['FoundMessage'];
export type Grant = Schemas['Grant'];
export type Identity = Schemas['Identity'];
export type KafkaOffset = Schemas['KafkaOffset'];
export type Layout = Schemas['Shards'];
export type Member = Schemas['Member'];
export type Message = Schemas['Message'];
export type NewMessage = Schemas['NewMessage'];
export type NewSchedule = Schemas['NewSchedule'];
export type Obstacle = Schemas['Obstacle'];
export type Permission = Schemas['Permission'];
export type Problem = Schemas['Problem'];
export type Progress = Schemas['Progress'];
export type Queue = Schemas['Queue'];
export type QueueSettings = Schemas['QueueSettings'];
export type Run = Schemas['Run'];
export type RunState = Schemas['RunState'];
export type Schedule = Schemas['Schedule'];
export type Shard = Schemas['Shard'];
export type State = Schemas['State'];
export type Stats = Schemas['Stats'];
export type Subscription = Schemas['Subscription'];
export type SubscriptionOptions = Schemas['SubscriptionOptions'];
export type SubscriptionSettings = Schemas['SubscriptionSettings'];
export type UnparkRequest = Schemas['UnparkRequest'];
export type User = Schemas['User'];

/** `layout` is absent if there are neither data shards nor data nodes. */
export type Cluster = Schemas['Cluster'] & { layout?: Layout };

/** Progress and result are JSON text, because parsing them would round large numbers. */
export type Status = Omit<Schemas['MessageStatus'], 'progress' | 'result'> & { progress?: string; result?: string };

/** What a search found in one subscription. */
export type Matches = Omit<Schemas['SubscriptionMatches'], 'status'> & { status?: Status };

/** The value is JSON text, as in a status. */
export type TimelineEntry = Omit<Schemas['TimelineEntry'], 'value'> & { value?: string };

/** A run with a page of its journal. The result is JSON text. */
export type RunPage = Omit<Schemas['RunTimeline'], 'result' | 'timeline'> & {
  result?: string;
  timeline: TimelineEntry[];
};

export interface RunName {
  workflow: string;
  id: string;
  key?: string | null;
  /** Runs with different keys can have the same id in different partitions. */
  partition?: number | null;
}

/** Names a subscription. */
export interface Source {
  queue: string;
  sub: string;
  /** Narrows it to one partition of its queue. */
  partition?: number | null;
}
