//! Limits shared by the client, the node and the CLI, each with its unit in its name.

/// Longest name of a queue or an exchange, in bytes.
pub const QUEUE_NAME_BYTES_MAX: usize = 240;
/// Longest routing key or binding key, in bytes.
pub const ROUTING_KEY_BYTES_MAX: usize = 255;
/// Most exchanges in a namespace.
pub const EXCHANGES_MAX: u64 = 100_000;
/// Most bindings to a namespace's auto-delete exchanges, in total. Before format version 6, this
/// limit also applies in place of `TARGET_BINDINGS_MAX` and `FAN_OUT_MAX`.
pub const BINDINGS_MAX: u64 = 1024;
/// Most bindings to one queue or exchange. Deleting the queue or exchange must remove all its
/// bindings in one Raft entry.
pub const TARGET_BINDINGS_MAX: u64 = 2048;
/// Most bindings with one lookup key in an exchange, and most queues that one message reaches.
pub const FAN_OUT_MAX: u64 = 10_000;
/// Most routing keys of a message. They do not count against [`HEADERS_MAX`].
pub const ROUTING_KEYS_MAX: usize = 1024;
/// The headers in [`crate::routing::PACKED_HEADERS`] are exempt from a message's header limits if
/// their value has at most this many bytes. Only one header of each name is exempt.
pub const PACKED_HEADER_BYTES_MAX: usize = 128 * 1024;
/// Most labels of a queue or an exchange, and most headers of a binding.
pub const LABELS_MAX: usize = 32;
/// Maximum total size of an object's labels or a binding's headers, including their names, in
/// bytes.
pub const LABEL_BYTES_MAX: usize = 4096;
/// Most records in a message's dead-letter history.
pub const DEATH_RECORDS_MAX: usize = 32;
/// Longest name of a subscription or namespace, in bytes.
pub const NAME_BYTES_MAX: usize = 128;
/// Longest name of a producer session, in bytes.
pub const PRODUCER_NAME_BYTES_MAX: usize = 128;
/// Length of the id of the client that holds a producer session, in bytes.
pub const PRODUCER_HOLDER_BYTES: usize = 16;
/// Length of a consumer session's name, in bytes.
pub const SESSION_NAME_BYTES: usize = 16;
/// Longest display name of a consumer, in bytes.
pub const CONSUMER_LABEL_BYTES_MAX: usize = 128;
/// Longest message id, in bytes.
pub const MESSAGE_ID_BYTES_MAX: usize = 256;
/// Longest message key, in bytes.
pub const MESSAGE_KEY_BYTES_MAX: usize = 1024;
/// Longest subject, in bytes.
pub const SUBJECT_BYTES_MAX: usize = 256;
/// Longest content type, in bytes.
pub const CONTENT_TYPE_BYTES_MAX: usize = 128;
/// Most headers of a message.
pub const HEADERS_MAX: usize = 64;
/// Maximum total size of a message's headers, including their names, in bytes.
pub const HEADER_BYTES_MAX: usize = 64 * 1024;
/// Highest priority of a message.
pub const PRIORITY_MAX: u32 = 127;
/// Longest delay of a message, in milliseconds.
pub const DELAY_MS_MAX: u64 = 10 * 365 * 24 * 60 * 60 * 1000;
/// Longest time to live of a message, in milliseconds.
pub const TTL_MS_MAX: u64 = 10 * 365 * 24 * 60 * 60 * 1000;
/// Longest body, in bytes.
pub const BODY_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Most messages in one publish.
pub const PUBLISH_MESSAGES_MAX: usize = 4096;
/// Longest encoded publish, in bytes.
pub const PUBLISH_BYTES_MAX: usize = BODY_BYTES_MAX + 128 * 1024;
/// Most namespaces.
pub const NAMESPACES_MAX: u64 = 10_000;
/// Most queues in a namespace.
pub const QUEUES_MAX: u64 = 100_000;
/// Most subscriptions of a queue.
pub const SUBSCRIPTIONS_MAX: usize = 256;
/// Most routes of a queue.
pub const ROUTES_MAX: usize = 16;
/// Most queues in a namespace that have a route beginning with the same subject token. A wildcard
/// counts as a token.
pub const ROUTE_QUEUES_MAX: u64 = 1024;
/// The name prefix of the headers that forwarding adds to a copy.
pub const FORWARD_HEADER_PREFIX: &str = "forwarded-";
/// Headers that a forward rule adds to a copy, or replaces in it.
pub const FORWARD_HEADERS: [&str; 9] = [
    "forwarded-on",
    "forwarded-from",
    "forwarded-subscription",
    "forwarded-position",
    "forwarded-attempt",
    "forwarded-deaths",
    "forwarded-reason",
    "forwarded-id",
    "forwarded-through",
];
/// Headers that a schedule adds: its name, and the time of the occurrence in Unix milliseconds.
pub const SCHEDULE_HEADERS: [&str; 2] = ["quorate-schedule", "quorate-schedule-due-ms"];
/// The headers in `FORWARD_HEADERS` and `SCHEDULE_HEADERS` are exempt from a message's header
/// limits if their value has at most this many bytes. Only one header of each name is exempt. The
/// exemption lets clients republish a message to which the cluster added these headers.
pub const OWN_HEADER_BYTES_MAX: usize = 2048;
/// Most queues in a chain of forwards.
pub const FORWARD_THROUGH_MAX: usize = 8;
/// Most headers that a filter names.
pub const FILTER_HEADERS_MAX: usize = 16;
/// Longest encoded subscription filter, in bytes. It is small because every publish reads the
/// filter, and every listing shows it.
pub const FILTER_BYTES_MAX: usize = 4096;
/// Most producer sessions in a namespace.
pub const PRODUCERS_MAX: u64 = 100_000;
/// Most receipts that a producer session may leave unacknowledged, in messages.
pub const PRODUCER_UNACKED_MAX: u64 = 1 << 20;
/// Most consumers attached to a subscription.
pub const CONSUMERS_MAX: u32 = 4096;
/// Largest credit of a consumer, in messages.
pub const CREDIT_MAX: u32 = 65_536;
/// Largest credit of a consumer whose leases can be revoked together, in messages. It applies in
/// order `total`, and where several messages of a key may be leased at once.
pub const TOTAL_CREDIT_MAX: u32 = 768;
/// The default byte credit of a consumer, counted in encoded messages as they were published.
pub const CREDIT_BYTES_DEFAULT: u64 = 64 << 20;
/// The largest byte credit of a consumer.
pub const CREDIT_BYTES_MAX: u64 = 4 << 30;
/// Most ranges in one settle.
pub const SETTLE_RANGES_MAX: usize = 512;
/// Most messages in all ranges of one settle. Each may need separate work, and a settle is applied
/// in one step.
pub const SETTLE_MESSAGES_MAX: u64 = 512;
/// Maximum ranges in a consumer's settle request. The leader splits it into commands within
/// `SETTLE_RANGES_MAX` and `SETTLE_MESSAGES_MAX`.
pub const SETTLE_REQUEST_RANGES_MAX: usize = 4096;
/// Maximum messages in a consumer's settle request.
pub const SETTLE_REQUEST_MESSAGES_MAX: u64 = 262_144;
/// Most requirements of a transaction, most batches that it publishes, and most keys that it
/// writes.
pub const TRANSACTION_PARTS_MAX: usize = 256;
/// Most transactions in one request of a commit stream.
pub const COMMIT_TRANSACTIONS_MAX: usize = 128;
/// Most requests of a commit stream that are processed at a time.
pub const COMMIT_REQUESTS_MAX: usize = 8;
/// Most messages that a transaction publishes.
pub const TRANSACTION_MESSAGES_MAX: usize = 1024;
/// Most subscriptions that a transaction's publishes may reach in total. A subscription counts once
/// for each batch that goes to its queue.
pub const TRANSACTION_REACH_MAX: u64 = 512;
/// How far a session's transaction sequence numbers may run ahead of the last receipt that the
/// client has acknowledged.
pub const TRANSACTIONS_UNACKED_MAX: u64 = 4096;
/// Longest key of the KV, in bytes.
pub const KV_KEY_BYTES_MAX: usize = 200;
/// Longest value of the KV, in bytes.
pub const KV_VALUE_BYTES_MAX: usize = 64 * 1024;
/// Most keys in the KV of a namespace that has no quota for them.
pub const KV_KEYS_MAX: u64 = 1_000_000;
/// Maximum total size of a namespace's KV keys and values, in bytes, unless [`KV_BYTES_PER_KEY`]
/// allows more.
pub const KV_BYTES_MAX: u64 = 1 << 30;
/// Bytes that the KV may hold for each key of a namespace's quota.
pub const KV_BYTES_PER_KEY: u64 = 1024;
/// Longest text of a schema, in bytes.
pub const SCHEMA_BYTES_MAX: usize = 256 * 1024;
/// Longest name of a schema's subject or reference, in bytes.
pub const SCHEMA_SUBJECT_BYTES_MAX: usize = 256;
/// Most schema subjects in a namespace.
pub const SCHEMA_SUBJECTS_MAX: u32 = 100_000;
/// Most versions of a subject, including soft-deleted ones.
pub const SCHEMA_VERSIONS_MAX: usize = 1000;
/// The default limit on a namespace's idempotency keys. It allows over 1,000 new keys per second
/// for 24 hours.
pub const IDEMPOTENCY_KEYS_DEFAULT: u64 = 100_000_000;
/// Shortest lease duration, in milliseconds.
pub const LEASE_MS_MIN: u64 = 100;
/// Longest lease duration, in milliseconds.
pub const LEASE_MS_MAX: u64 = 12 * 60 * 60 * 1000;
/// Default lease duration, in milliseconds.
pub const LEASE_MS_DEFAULT: u64 = 30_000;
/// Largest percentage by which a retry backoff may be shortened at random.
pub const JITTER_PERCENT_MAX: u32 = 100;
/// Default percentage by which a retry backoff may be shortened at random.
pub const JITTER_PERCENT_DEFAULT: u32 = 20;
/// Lowest `max_deaths`: how many consumers in a row may die holding a message before it is
/// exhausted.
pub const DEATHS_MIN: u32 = 3;
/// Highest `max_deaths`, the poison message limit; see [`DEATHS_MIN`].
pub const DEATHS_MAX: u32 = 1_000_000;
/// Default `max_deaths`, the poison message limit; see [`DEATHS_MIN`].
pub const DEATHS_DEFAULT: u32 = 5;
/// After this many consumer deaths, a message is a suspected poison message and is delivered alone.
pub const DEATHS_IN_COMPANY: u32 = 2;
/// Messages of one key that may be leased at once.
pub const PER_KEY_INFLIGHT_MAX: u32 = 256;
/// Longest reason of a failure, in bytes.
pub const REASON_BYTES_MAX: usize = 256;
/// Longest stack trace of a failure, in bytes.
pub const STACK_BYTES_MAX: usize = 4096;
/// Longest progress report of a message, in bytes.
pub const PROGRESS_BYTES_MAX: usize = 1024;
/// Longest result of a message, in bytes.
pub const RESULT_BYTES_MAX: usize = 64 * 1024;
/// Most subscriptions of one queue that keep statuses. Each costs a lookup for every published id.
pub const STATUS_SUBSCRIPTIONS_MAX: usize = 8;
/// Most messages in a rate limit's period, and in its burst.
pub const RATE_MAX: u32 = 1_000_000;
/// Longest period of a rate limit, in milliseconds.
pub const RATE_PERIOD_MS_MAX: u64 = 31 * 24 * 60 * 60 * 1000;
/// The default burst of a rate limit: the deliveries of 100 ms, and at least one.
pub fn burst_default(rate: u32, period_ms: u64) -> u32 {
    (u64::from(rate) * 100 / period_ms.max(1))
        .max(1)
        .min(rate.into()) as u32
}
/// Failures of a message that are remembered.
pub const FAILURES_MAX: usize = 8;
/// Longest backoff or retry delay, in milliseconds.
pub const BACKOFF_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1000;
/// Default backoff after the first failure, in milliseconds.
pub const BACKOFF_FIRST_MS_DEFAULT: u64 = 1_000;
/// Default upper limit of the backoff, in milliseconds.
pub const BACKOFF_LAST_MS_DEFAULT: u64 = 60_000;
/// How far in the future a subscription's or reader's start time may be, in milliseconds. It allows
/// for clock skew.
pub const START_AHEAD_MS_MAX: u64 = 60_000;
/// Shortest time that a consumer session may outlive its stream, in milliseconds.
pub const SESSION_TIMEOUT_MS_MIN: u64 = 1_000;
/// Longest time that a consumer session may outlive its stream, in milliseconds.
pub const SESSION_TIMEOUT_MS_MAX: u64 = 60 * 60 * 1000;
/// Default time that a consumer session outlives its stream, in milliseconds.
pub const SESSION_TIMEOUT_MS_DEFAULT: u64 = 10_000;
/// Shortest time to live of an idle producer session, in milliseconds.
pub const PRODUCER_TTL_MS_MIN: u64 = 1_000;
/// Longest time to live of an idle producer session, in milliseconds.
pub const PRODUCER_TTL_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1000;
/// Default time to live of an idle producer session, in milliseconds.
pub const PRODUCER_TTL_MS_DEFAULT: u64 = 60 * 60 * 1000;
/// Most leases that a queue's subscriptions may hold in total during a purge. The purge must
/// preserve them all in one step. Leases on consecutive positions count as one, except in order
/// `key` or after a failure.
pub const PURGE_HELD_MAX: u64 = 2048;
/// Most encoded bytes of messages that one peek returns, unless a single message is longer.
pub const PEEK_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most encoded bytes of messages in one response to a reader, unless a single message is longer.
/// It is small because the node buffers a few responses for a stalled reader.
pub const READ_BYTES_MAX: usize = 64 * 1024;
/// Most items in one page of a peek or a listing.
pub const PAGE_MAX: u32 = 1000;
/// Longest client request, in bytes: the largest publish plus its envelope.
pub const REQUEST_BYTES_MAX: usize = PUBLISH_BYTES_MAX + 1024 * 1024;
/// Most messages that a client's producer has in flight.
pub const PRODUCER_WINDOW_MAX: u32 = 262_144;
/// Most users.
pub const USERS_MAX: u64 = 10_000;
/// Maximum length of a user name, in bytes.
pub const USER_NAME_BYTES_MAX: usize = 253;
/// Audit records that are kept.
pub const ACTS_MAX: u64 = 100_000;
/// Smallest size of a queue's trace of message events, in bytes.
pub const TRACE_BYTES_MIN: u64 = 64 << 10;
/// Largest size of a queue's trace of message events, in bytes.
pub const TRACE_BYTES_MAX: u64 = 1 << 30;
/// Most tokens of a user.
pub const TOKENS_MAX: usize = 64;
/// Length of the hash of a token's secret, in bytes.
pub const TOKEN_HASH_BYTES: usize = 32;
/// Most grants of a user.
pub const GRANTS_MAX: usize = 256;
/// Longest hash of a password with its parameters, in bytes.
pub const PASSWORD_HASH_BYTES_MAX: usize = 256;
/// Longest password, in bytes.
pub const PASSWORD_BYTES_MAX: usize = 256;
/// Largest encoded user record, in bytes.
pub const USER_BYTES_MAX: usize = 64 * 1024;
/// Longest name of a node, in bytes.
pub const NODE_NAME_BYTES_MAX: usize = 128;
/// Longest HTTP/2 frame, in bytes. Each frame costs a system call at both ends.
pub const FRAME_BYTES_MAX: u32 = 256 * 1024;

const _: () = assert!(PUBLISH_BYTES_MAX < u32::MAX as usize);
const _: () =
    assert!(FILTER_HEADERS_MAX * 2 < FILTER_BYTES_MAX && SUBJECT_BYTES_MAX < FILTER_BYTES_MAX);
const _: () = assert!(BODY_BYTES_MAX < PUBLISH_BYTES_MAX);
const _: () = assert!(DEATHS_IN_COMPANY < DEATHS_MIN && DEATHS_MIN <= DEATHS_DEFAULT);
const _: () = assert!(LEASE_MS_MIN <= LEASE_MS_DEFAULT && LEASE_MS_DEFAULT <= LEASE_MS_MAX);
const _: () = assert!(BACKOFF_FIRST_MS_DEFAULT <= BACKOFF_LAST_MS_DEFAULT);

/// The lowest rate of a backup, a scrub or a snapshot, in bytes per second. Anything slower would
/// be mistaken for a stall.
pub const RATE_MIN: u64 = 64 << 10;

/// The most namespaces and partitions that one split moves.
pub const SPLIT_NAMESPACES_MAX: usize = 128;
