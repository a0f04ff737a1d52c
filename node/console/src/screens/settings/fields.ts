// The settings of queues and subscriptions, described once for showing, editing and the command line.

export interface Setting {
  /** The API field; a dot goes into a nested object. */
  name: (typeof DELIVERY | typeof LIMITS | typeof STORAGE)[number]['name'];
  kind: 'duration' | 'size' | 'count' | 'retained' | 'text' | 'list' | 'flag' | readonly string[];
  /** The command line's option. */
  option: string;
  /** What applies if it is left empty. */
  fallback?: string;
  /** It cannot change after creation. */
  fixed?: boolean;
  /** It applies only if one of these is set. */
  needs?: readonly string[];
}

/** The first value of each is its default. */
const CHOICES = {
  // generated: console choice
  Order: ['none', 'key', 'total'],
  OnExhausted: ['park', 'park-key', 'block', 'discard'],
  OnFull: ['reject', 'drop-oldest'],
  Compression: ['lz4', 'zstd', 'none'],
  // end generated
} as const;

export const DELIVERY = [
  { name: 'order', kind: CHOICES.Order, option: 'order', fixed: true },
  { name: 'lease_ms', kind: 'duration', option: 'lease', fallback: '30s' },
  { name: 'max_attempts', kind: 'count', option: 'max-attempts' },
  {
    name: 'on_exhausted',
    kind: CHOICES.OnExhausted,
    option: 'on-exhausted',
    needs: ['max_attempts'],
  },
  { name: 'backoff_first_ms', kind: 'duration', option: 'backoff', fallback: '1s' },
  { name: 'backoff_last_ms', kind: 'duration', option: 'backoff', fallback: '1m' },
  { name: 'jitter_percent', kind: 'count', option: 'jitter', fallback: '20' },
  { name: 'max_deaths', kind: 'count', option: 'max-deaths', fallback: '5' },
  { name: 'per_key_inflight', kind: 'count', option: 'per-key-inflight', fallback: '1', fixed: true },
  { name: 'max_lag', kind: 'count', option: 'max-lag' },
  { name: 'on_lag', kind: CHOICES.OnFull, option: 'on-lag', needs: ['max_lag'] },
  { name: 'filter.subject', kind: 'text', option: 'filter' },
  { name: 'forward.exhausted', kind: 'text', option: 'forward' },
  { name: 'forward.parked', kind: 'text', option: 'forward' },
  { name: 'forward.expired', kind: 'text', option: 'forward' },
  { name: 'forward.dropped', kind: 'text', option: 'forward' },
  { name: 'auto_ack', kind: 'flag', option: 'auto-ack' },
] as const;

export const LIMITS = [
  { name: 'rate', kind: 'count', option: 'rate' },
  { name: 'rate_period_ms', kind: 'duration', option: 'rate', fallback: '1s', needs: ['rate'] },
  { name: 'burst', kind: 'count', option: 'burst', needs: ['rate'] },
  { name: 'max_concurrency', kind: 'count', option: 'max-concurrency' },
  { name: 'limit_per', kind: 'text', option: 'limit-per', needs: ['rate', 'max_concurrency'] },
  { name: 'keep_status_ms', kind: 'duration', option: 'keep-status' },
] as const;

export const STORAGE = [
  // generated: console-values queue ..on_full
  { name: 'ttl_ms', kind: 'duration', option: 'ttl' },
  { name: 'max_length', kind: 'count', option: 'max-length' },
  { name: 'max_bytes', kind: 'size', option: 'max-bytes' },
  { name: 'on_full', kind: CHOICES.OnFull, option: 'on-full', needs: ['max_length', 'max_bytes'] },
  // end generated
  { name: 'retain.for_ms', kind: 'duration', option: 'retain' },
  { name: 'retain.count', kind: 'retained', option: 'retain' },
  { name: 'retain.bytes', kind: 'size', option: 'retain' },
  { name: 'routes', kind: 'list', option: 'route' },
  // generated: console-values queue trace_bytes..
  { name: 'trace_bytes', kind: 'size', option: 'trace' },
  { name: 'compression', kind: CHOICES.Compression, option: 'compression' },
  { name: 'keep_runs_ms', kind: 'duration', option: 'keep-runs', needs: ['workflow'] },
  { name: 'journal_entries', kind: 'count', option: 'journal-entries', needs: ['workflow'] },
  { name: 'journal_bytes', kind: 'size', option: 'journal-bytes', needs: ['workflow'] },
  { name: 'schema_id', kind: 'count', option: 'schema-id' },
  // end generated
  { name: 'retain.until_done', kind: 'flag', option: 'retain' },
  { name: 'retain.latest_per_key', kind: 'flag', option: 'retain', fixed: true },
  // generated: console-flags queue
  { name: 'priorities', kind: 'flag', option: 'priorities' },
  { name: 'workflow', kind: 'flag', option: 'workflow' },
  { name: 'schema_prefix', kind: 'flag', option: 'schema-prefix' },
  // end generated
] as const;

/** How many of the delivery settings a new queue's form shows at first. */
export const ESSENTIAL = 4;
