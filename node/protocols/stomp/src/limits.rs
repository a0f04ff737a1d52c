//! The STOMP gateway's limits. The limits in [`quorate_amqp::limits`] apply too.

use std::time::Duration;

/// Maximum size of a frame's command and headers.
pub const HEAD_BYTES_MAX: usize = 64 << 10;
/// Maximum headers per frame.
pub const HEADERS_MAX: usize = 1024;
/// Maximum size of a body without `content-length`.
pub const UNSIZED_BODY_BYTES_MAX: usize = 4 << 20;
/// Maximum size of a receipt's, subscription's or transaction's id.
pub const ID_BYTES_MAX: usize = 1024;
/// Maximum open transactions per connection.
pub const TRANSACTIONS_MAX: usize = 64;
/// How many queues a connection remembers having declared.
pub const DECLARED_MAX: usize = 1024;
/// The shortest heartbeat interval.
pub const HEARTBEAT_MIN: Duration = Duration::from_secs(1);
/// How long a subscription's temporary queue remains after the node that served the subscription
/// has died.
pub const TEMPORARY_EXPIRY: Duration = quorate_amqp::limits::EXCLUSIVE_EXPIRY;
