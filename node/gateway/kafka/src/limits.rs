//! The gateway's limits.

use std::time::Duration;

/// A Produce request.
pub const PRODUCE_BYTES_MAX: usize = 32 << 20;
/// Any other request. Decoding one takes up to [`DECODED_FACTOR`] times its size.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;
/// See [`REQUEST_BYTES_MAX`].
pub const DECODED_FACTOR: usize = 64;
/// A request before authentication. Memory up to this size needs no budget.
pub const SMALL_BYTES_MAX: usize = 64 << 10;
/// The requests that a node is reading or handling, with a fair share for each namespace.
pub const REQUEST_BUDGET_BYTES: usize = 256 << 20;
/// The same for requests that wait for records.
pub const WAITING_BUDGET_BYTES: usize = 512 << 20;
/// The same for requests other than Produce, while their bytes arrive.
pub const UPLOAD_BUDGET_BYTES: usize = 64 << 20;
/// The same for what throttled connections have sent during their pauses.
pub const READ_AHEAD_BUDGET_BYTES: usize = 128 << 20;
/// The same for responses, except those of the send budget.
pub const RESPONSE_BUDGET_BYTES: usize = 256 << 20;
/// What one request may take of that.
pub const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// The memory for a partition, a setting or a similar item of a response.
pub const ITEM_BYTES: usize = 256;
/// The work of one request. A step is about as much as looking up a partition.
pub const REQUEST_STEPS_MAX: usize = 65_536;
/// A request begins no step after this time.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(60);
/// A throttled connection pauses no longer, which is well within the clients' request timeouts.
pub const THROTTLE_MAX: Duration = Duration::from_secs(10);
/// The rest of a request has to arrive, and a response has to be taken, within this time.
pub const TRANSFER_TIMEOUT: Duration = Duration::from_secs(30);
/// Produce requests of a connection that wait for their responses.
pub const IN_FLIGHT_MAX: usize = 64;
/// Partitions in one request.
pub const REQUEST_PARTITIONS_MAX: usize = 16_384;

/// The records of a batch, after decompression.
pub const BATCH_BYTES_MAX: usize = 16 << 20;
/// The same for all batches of a request.
pub const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;
/// The key of a record.
pub const KEY_BYTES_MAX: usize = 128 << 10;
/// The headers of a record.
pub const HEADERS_MAX: usize = 1024;
/// The records in a Fetch response, unless the first is larger.
pub const FETCH_BYTES_MAX: usize = 8 << 20;
/// A fetch waits no longer, whatever it asks for.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(30);

/// Group ids, transactional ids, member ids and instance ids.
pub const ID_BYTES_MAX: usize = 1024;
/// The members of a group.
pub const MEMBERS_MAX: usize = 2000;
/// The stored state of a group or a transaction.
pub const STATE_BYTES_MAX: usize = 3 << 20;
/// The groups that a node has in memory, with a fair share for each namespace.
pub const GROUP_BUDGET_BYTES: usize = 256 << 20;
/// The metadata of a committed offset.
pub const OFFSET_METADATA_BYTES_MAX: usize = 4096;
/// Offsets of an empty group, and an idle transactional id, are kept this long.
pub const RETENTION_MS: u64 = 7 * 24 * 60 * 60 * 1000;
/// The session timeouts that a member of a classic group may choose.
pub const SESSION_TIMEOUT_MS: std::ops::RangeInclusive<i32> = 1000..=1_800_000;
/// The first rebalance of a group waits this long for further members.
pub const INITIAL_REBALANCE_DELAY: Duration = Duration::from_millis(500);
/// The longest timeout of a transaction.
pub const TRANSACTION_TIMEOUT_MS_MAX: i32 = 60 * 60 * 1000;
/// A connection is closed if the offsets that it has announced for a transaction take longer to arrive.
pub const ANNOUNCED_OFFSETS_WAIT: Duration = Duration::from_secs(2);

/// A call that another node has to answer.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);
