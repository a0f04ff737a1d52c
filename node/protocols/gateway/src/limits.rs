//! The limits that all gateways share.

use std::time::Duration;

/// Maximum refusals being sent at a time to connections beyond the connection limit. Further
/// connections are closed without a response.
pub const REFUSALS_MAX: usize = 16;
/// Timeout for sending a refusal.
pub const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum bytes of unprocessed requests per connection. Beyond this, the gateway stops reading.
pub const INBOX_BYTES: u32 = 8 << 20;
/// Overhead charged for each request on top of its size.
pub const REQUEST_OVERHEAD_BYTES: usize = 512;
/// Publishes up to this size have their own memory budget, so they do not wait behind large ones.
pub const SMALL_BYTES_MAX: usize = 64 << 10;
/// A client that reads nothing for this long is disconnected if other consumers are waiting for
/// memory.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Deliveries pause while this many bytes are buffered for a client.
pub const OUTBOX_BYTES: u64 = 512 << 10;
/// A client's requests are not processed while more than this many bytes of output are buffered for
/// it.
pub const OUTBOX_BYTES_MAX: u64 = 32 << 20;
/// Maximum bytes of a client's publishes in one log entry. A single message may be larger.
pub const BATCH_BYTES: usize = 1 << 20;
/// Maximum bytes of unacknowledged messages per consumer.
pub const PREFETCH_BYTES: u64 = 32 << 20;
/// Timeout from accepting a connection to the end of its handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a closing connection waits for the client to read and answer.
pub const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
