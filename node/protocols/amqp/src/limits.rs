//! The gateway's limits. The cluster's own are in [`quorate_terms::limits`].

use std::time::Duration;

/// Default maximum connections per node.
pub const CONNECTIONS_DEFAULT: usize = 1024;
/// Maximum over-limit connections that are sent a refusal concurrently. Further ones are just
/// closed.
pub const REFUSALS_MAX: usize = 16;
/// Timeout for sending a refusal.
pub const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum channels per connection.
pub const CHANNELS_MAX: u16 = 2047;
/// Maximum consumers per connection. Each uses a stream, and a cluster connection allows 1,024
/// streams.
pub const CONSUMERS_MAX: usize = 900;
/// Maximum frame size in bytes.
pub const FRAME_BYTES_MAX: u32 = 128 * 1024;
/// The lowest frame size that a client may negotiate.
pub const FRAME_BYTES_MIN: u32 = 4096;
/// Maximum nesting of field tables and arrays, which `amq-protocol` enforces.
pub const TABLE_DEPTH_MAX: usize = amq_protocol::types::MAX_FIELD_NESTING;
/// The proposed heartbeat interval, in seconds.
pub const HEARTBEAT_SECONDS: u16 = 60;
/// Maximum bytes of unprocessed requests per connection. Beyond this, the gateway stops reading.
pub const INBOX_BYTES: u32 = 8 << 20;
/// Overhead charged for each request on top of its size.
pub const REQUEST_OVERHEAD_BYTES: usize = 512;
/// Per-connection byte limit for partly received messages, and separately for open transactions.
pub const BUFFERED_BYTES_MAX: usize = 32 << 20;
/// Publishes up to this size are small, and do not wait behind large ones.
pub const SMALL_BYTES_MAX: usize = 64 << 10;
/// While others wait for memory, a partly sent message may take this long, and one second more for
/// each [`UPLOAD_BYTES_PER_SECOND_MIN`] that has arrived.
pub const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// See [`UPLOAD_TIMEOUT`].
pub const UPLOAD_BYTES_PER_SECOND_MIN: u32 = 256 << 10;
/// While others wait for memory, a client may read nothing for this long.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Deliveries pause while this many bytes are buffered for a client.
pub const OUTBOX_BYTES: u64 = 512 << 10;
/// Request processing also pauses while this many bytes are buffered for a client.
pub const OUTBOX_BYTES_MAX: u64 = 32 << 20;
/// Maximum bytes of a channel's publishes in one log entry. A single message may be larger.
pub const BATCH_BYTES: usize = 1 << 20;
/// Maximum bytes of unacknowledged messages per consumer.
pub const PREFETCH_BYTES: u64 = 32 << 20;
/// The number of messages prefetched for a `no-ack` consumer.
pub const NO_ACK_PREFETCH: u32 = 1024;
/// Longest header value that bindings, filters and native consumers see, in bytes.
pub const MIRRORED_BYTES_MAX: usize = 256;
/// Maximum publishing clients cached for later logins with the same credentials.
pub const PUBLISHERS_MAX: usize = 64;
/// Timeout from accepting a connection to `connection.open-ok`.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a closing connection waits for the client to read and answer.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for a leader before its connection is closed.
pub const CLUSTER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a delivery may stay unacknowledged, by default.
pub const CONSUMER_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long an exclusive queue outlives the node that had its connection.
pub const EXCLUSIVE_EXPIRY: Duration = Duration::from_secs(60);
