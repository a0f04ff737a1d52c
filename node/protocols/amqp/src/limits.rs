//! The gateway's limits. The cluster's own are in [`quorate_terms::limits`].

use std::time::Duration;

pub use quorate_gateway::limits::*;

/// Default maximum connections per node.
pub const CONNECTIONS_DEFAULT: usize = 1024;
/// Maximum channels per connection.
pub const CHANNELS_MAX: u16 = 2047;
/// Maximum consumers per AMQP connection. Each consumer needs its own gRPC stream on the gateway's
/// connection to the cluster, which allows only 1,024 streams.
pub const CONSUMERS_MAX: usize = 900;
/// Maximum frame size in bytes.
pub const FRAME_BYTES_MAX: u32 = 128 * 1024;
/// The lowest frame size that a client may negotiate.
pub const FRAME_BYTES_MIN: u32 = 4096;
/// Maximum nesting of field tables and arrays, which `amq-protocol` enforces.
pub const TABLE_DEPTH_MAX: usize = amq_protocol::types::MAX_FIELD_NESTING;
/// The proposed heartbeat interval, in seconds.
pub const HEARTBEAT_SECONDS: u16 = 60;
/// Per-connection byte limit for partly received messages. Open transactions have a separate limit
/// of the same size.
pub const BUFFERED_BYTES_MAX: usize = quorate_budget::upload::Interleaving::BYTES_MAX;
/// The number of messages prefetched for a `no-ack` consumer.
pub const NO_ACK_PREFETCH: u32 = 1024;
/// Maximum bytes of an AMQP header value that is copied to a Quorate header. Bindings, filters and
/// Quorate's own clients do not see longer values.
pub const MIRRORED_BYTES_MAX: usize = 256;
/// Maximum cluster clients that are cached for publishing. A later login with the same credentials
/// reuses the cached client.
pub const PUBLISHERS_MAX: usize = 64;
/// How long a request waits for a leader before its connection is closed.
pub const CLUSTER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a delivery may stay unacknowledged, by default.
pub const CONSUMER_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How long an exclusive queue remains after the node that served its connection has died.
pub const EXCLUSIVE_EXPIRY: Duration = Duration::from_secs(60);
/// How long a request may still wait for the cluster after its client has left.
pub const ABANDONED_WAIT: Duration = Duration::from_secs(5);
/// The same for all remaining requests together. Some clients publish just before they leave.
pub const ABANDONED_PUBLISH_WAIT: Duration = Duration::from_secs(30);
/// How long a channel waits for the consumer of a partitioned queue. This covers an election.
pub const OUTAGE_WAIT: Duration = Duration::from_secs(5);
