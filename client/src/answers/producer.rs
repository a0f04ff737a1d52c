//! Response type for listing producer sessions.

use std::time::Duration;

use quorate_proto::v1;

/// A producer session stored in the cluster.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for session in client.queues().producers().await? {
///     println!("{} has published {}", session.name, session.last_seq);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerSession {
    /// Session name.
    pub name: String,
    /// Number of times the session has been opened.
    pub epoch: u64,
    /// Last sequence number, which equals the number of messages published.
    pub last_seq: u64,
    /// Highest sequence number up to which the producer has confirmed receipts.
    pub acked_seq: u64,
    /// Time of last use, in Unix milliseconds (cluster clock).
    pub used_at_ms: u64,
    /// Idle time after which the session expires, with millisecond precision.
    pub ttl: Duration,
}

impl ProducerSession {
    pub(crate) fn from_wire(wire: v1::ProducerSession) -> Self {
        let v1::ProducerSession {
            name,
            epoch,
            last_seq,
            acked_seq,
            used_at_ms,
            ttl_ms,
        } = wire;
        Self {
            name,
            epoch,
            last_seq,
            acked_seq,
            used_at_ms,
            ttl: Duration::from_millis(ttl_ms),
        }
    }
}
