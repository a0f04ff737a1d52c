//! The gateway's limits. The cluster's own are in [`quorate_terms::limits`].

use std::time::Duration;

/// Connections of one node, by default.
pub const CONNECTIONS_DEFAULT: usize = 1024;
/// Connections beyond the limit that are being told so. Further ones are just closed.
pub const REFUSALS_MAX: usize = 16;
/// How long that may take.
pub const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Channels of a connection.
pub const CHANNELS_MAX: u16 = 2047;
/// Consumers of a connection. Each is a stream, and a connection to the cluster has 1,024.
pub const CONSUMERS_MAX: usize = 900;
/// A frame, in bytes.
pub const FRAME_BYTES_MAX: u32 = 128 * 1024;
/// The lowest frame size that a client may negotiate.
pub const FRAME_BYTES_MIN: u32 = 4096;
/// Nesting of field tables and arrays, which `amq-protocol` enforces.
pub const TABLE_DEPTH_MAX: usize = amq_protocol::types::MAX_FIELD_NESTING;
/// The heartbeat interval that is proposed, in seconds.
pub const HEARTBEAT_SECONDS: u16 = 60;
/// Requests of a connection that are not processed yet, in bytes. Beyond it, the gateway stops reading.
pub const INBOX_BYTES: u32 = 8 << 20;
/// What a request counts besides its bytes.
pub const REQUEST_OVERHEAD_BYTES: usize = 512;
/// Partly received messages of a connection, and separately its open transactions, in bytes.
pub const BUFFERED_BYTES_MAX: usize = 32 << 20;
/// Publishes up to this size are small, and do not wait behind large ones.
pub const SMALL_BYTES_MAX: usize = 64 << 10;
/// Small publishes of a node, from their content headers until they are stored, in bytes.
pub const SMALL_BUDGET_BYTES: usize = 96 << 20;
/// The same for large ones.
pub const LARGE_BUDGET_BYTES: usize = 96 << 20;
/// Open transactions of a node, in bytes.
pub const TRANSACTION_BUDGET_BYTES: usize = 256 << 20;
/// Deliveries of a node that are not written to their clients yet, in bytes.
pub const DELIVERY_BUDGET_BYTES: usize = 384 << 20;
/// While others wait for memory, a partly sent message may take this long, and one second more for each
/// [`UPLOAD_BYTES_PER_SECOND_MIN`] that has arrived.
pub const UPLOAD_TIMEOUT: Duration = Duration::from_secs(10);
/// See [`UPLOAD_TIMEOUT`].
pub const UPLOAD_BYTES_PER_SECOND_MIN: u32 = 256 << 10;
/// While others wait for memory, a client may read nothing for this long.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// While this many bytes wait for a client, it gets no deliveries.
pub const OUTBOX_BYTES: u64 = 512 << 10;
/// While this many do, its requests wait too.
pub const OUTBOX_BYTES_MAX: u64 = 32 << 20;
/// Publishes of a channel in one log entry, in bytes. One message may be larger.
pub const BATCH_BYTES: usize = 1 << 20;
/// Unacknowledged messages of a consumer, in bytes.
pub const PREFETCH_BYTES: u64 = 32 << 20;
/// Messages that are fetched ahead for a `no-ack` consumer.
pub const NO_ACK_PREFETCH: u32 = 1024;
/// Longest header value that bindings, filters and native consumers see, in bytes.
pub const MIRRORED_BYTES_MAX: usize = 256;
/// Publishing clients that are kept for the next login with the same credentials.
pub const PUBLISHERS_MAX: usize = 64;
/// From a connection's start to `connection.open-ok`.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a closing connection waits for the client to read and answer.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for a leader before its connection is closed.
pub const CLUSTER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a delivery may stay unacknowledged, by default.
pub const CONSUMER_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long an exclusive queue outlives the node that had its connection.
pub const EXCLUSIVE_EXPIRY: Duration = Duration::from_secs(60);
