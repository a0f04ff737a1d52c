//! The gateway's limits, beside those in [`quorate_gateway::limits`] and [`quorate_terms::mqtt`].

use std::time::Duration;

/// Default maximum connections per node.
pub const CONNECTIONS_DEFAULT: usize = 16_384;
/// Default maximum distinct credentials in use at a time. Each needs a connection to the cluster,
/// so this is half of a node's default limit on client connections.
pub const LOGINS_DEFAULT: usize = 2048;
/// Maximum size of a `PUBLISH` packet.
pub const PACKET_BYTES_MAX: usize = quorate_terms::limits::BODY_BYTES_MAX;
/// Maximum size of a packet other than `PUBLISH`. It also limits the properties of any packet.
pub const CONTROL_BYTES_MAX: usize = 64 << 10;
/// Maximum properties in a packet, and topic filters in a `SUBSCRIBE` or `UNSUBSCRIBE`.
pub const ITEMS_MAX: usize = 1024;
/// How many topic aliases a client may define.
pub const TOPIC_ALIASES_MAX: u16 = 32;
/// Maximum shared subscriptions of a session. Each needs its own consumer, which occupies one of
/// the limited gRPC streams on the gateway's connections to the cluster.
pub const SHARED_MAX: usize = 64;
/// How many messages are prefetched from the session's queue.
pub const OWN_CREDIT: u32 = 256;
/// How many messages are prefetched from a shared subscription's queue. The number is low because
/// the subscription's other clients cannot receive the messages that this client has prefetched.
pub const SHARED_CREDIT: u32 = 64;
/// How long a request waits for a leader. After that, the connection is closed so that the client
/// tries another node.
pub const CLUSTER_TIMEOUT: Duration = Duration::from_secs(30);
