//! The gateway's limits.

use std::time::Duration;

/// Maximum size of a Produce request.
pub const PRODUCE_BYTES_MAX: usize = 32 << 20;
/// Maximum size of any other request. Decoding one takes up to [`DECODED_FACTOR`] times its size.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;
/// The memory that decoding a request may take, as a multiple of its encoded size.
pub const DECODED_FACTOR: usize = 64;
/// Maximum size of a request before authentication. Allocations up to this size are not charged to
/// a memory budget.
pub const SMALL_BYTES_MAX: usize = 64 << 10;
/// The most that one request may take from the node's budget for responses.
pub const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// The memory charged for a partition, a setting or a similar item of a response.
pub const ITEM_BYTES: usize = 256;
/// Maximum work per request, in steps. One step costs about as much as looking up a partition.
pub const REQUEST_STEPS_MAX: usize = 65_536;
/// A request that has run for this long starts no further work.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);
/// Maximum throttling pause, which is well within the clients' request timeouts.
pub const THROTTLE_MAX: Duration = Duration::from_secs(10);
/// Timeout for receiving the rest of a request, and for writing a response.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);
/// The slowest accepted upload rate. A request's [`TRANSFER_TIMEOUT`] is extended by one second per
/// this many bytes.
pub const REQUEST_BYTES_PER_SECOND_MIN: usize = 16 << 10;
/// Maximum Produce requests per connection that are awaiting their responses.
pub const IN_FLIGHT_MAX: usize = 64;
/// Maximum partitions in one request.
pub const REQUEST_PARTITIONS_MAX: usize = 16_384;

/// Maximum size of a batch's records after decompression.
pub const BATCH_BYTES_MAX: usize = 16 << 20;
/// Maximum decompressed size of all batches in a request.
pub const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// Maximum size of a record's key.
pub const KEY_BYTES_MAX: usize = 128 << 10;
/// Maximum number of headers in a record.
pub const HEADERS_MAX: usize = 1024;
/// Maximum size of the records in a Fetch response. The first record is returned even if it is
/// larger.
pub const FETCH_BYTES_MAX: usize = 8 << 20;
/// Maximum time that a fetch waits, whatever it asks for.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(30);

/// Maximum length of group ids, transactional ids, member ids and instance ids.
pub const ID_BYTES_MAX: usize = 1024;
/// Maximum members per group.
pub const MEMBERS_MAX: usize = 2000;
/// Maximum size of the stored state of a group or a transaction.
pub const STATE_BYTES_MAX: usize = 3 << 20;
/// Maximum size of a committed offset's metadata.
pub const OFFSET_METADATA_BYTES_MAX: usize = 4096;
/// Offsets of an empty group, and an idle transactional id, are kept this long.
pub const RETENTION_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// The session timeouts that a member of a classic group may choose.
pub const SESSION_TIMEOUT_MS: std::ops::RangeInclusive<i32> = 1000..=1_800_000;
/// The first rebalance of a group waits this long for further members.
pub const INITIAL_REBALANCE_DELAY: Duration = Duration::from_millis(500);
/// The longest timeout of a transaction.
pub const TRANSACTION_TIMEOUT_MS_MAX: i32 = 60 * 60 * 1000;
/// How long a producer may take to send the offsets that it announced with `AddOffsetsToTxn`. After
/// that, its connection is closed.
pub const ANNOUNCED_OFFSETS_WAIT: Duration = Duration::from_secs(2);

/// Timeout for a call to another node.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);
