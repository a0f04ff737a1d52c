//! Maintains and releases a connection's ownership of its MQTT session. The session itself is
//! stored by the leader.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::Error;
use quorate_client::mqtt::{self, Event, Hold};
use quorate_terms::mqtt::SESSION_PREFIX;
use tokio::sync::Notify;

use crate::clients::Pooled;
use crate::fault::{Fault, Result};

/// The pause before each attempt to resume the session. It prevents a tight loop if the leader
/// refuses at once.
const RESUME_PAUSE: Duration = Duration::from_millis(50);

/// Maximum attempts to close the session. Each waits [`crate::limits::CLUSTER_TIMEOUT`] for a
/// leader.
const CLOSE_ATTEMPTS: u32 = 20;

pub(crate) struct StoredSession {
    pub(crate) client: Arc<Pooled>,
    pub(crate) calls: mqtt::Session,
    /// Notified when the session's queue has messages, so that a consumer must be attached.
    pub(crate) needs_consumer: Notify,
}

impl StoredSession {
    /// The session's KV key. The connection's transactions require a specific version of this key,
    /// so they fail once another connection takes over the session.
    pub(crate) fn key(&self) -> String {
        format!("{SESSION_PREFIX}{}", self.calls.client_id())
    }

    /// Keeps ownership of the session across leader changes. Returns the reason once ownership is
    /// lost.
    pub(crate) async fn keep_ownership(&self, hold: &mut Hold) -> Fault {
        loop {
            match hold.next().await {
                Event::NeedsConsumer => self.needs_consumer.notify_one(),
                Event::Evicted => return Fault::taken_over(),
                Event::Interrupted => {
                    tokio::time::sleep(RESUME_PAUSE).await;
                    match Box::pin(self.calls.resume()).await {
                        Ok(Some(resumed)) => *hold = resumed,
                        Ok(None) => return Fault::taken_over(),
                        Err(error) => return error.into(),
                    }
                }
            }
        }
    }

    /// Fetches the current version of the session's KV key, which a failed call may have changed.
    pub(crate) async fn fetch_key_version(&self) -> Result<u64> {
        // Unsubscribing from the empty filter changes nothing, and returns the version. The call
        // fails unless this connection still owns the session.
        Ok(self.calls.unsubscribe("").await?)
    }

    /// Releases the session. If this fails, the leader treats the connection as lost.
    pub(crate) async fn close(&self, discard_will: bool, expiry_seconds: Option<u32>) {
        // After a normal disconnect, keep retrying while the cluster is unavailable. Otherwise the
        // leader would treat the connection as lost, and publish its will.
        for _ in 0..if discard_will { CLOSE_ATTEMPTS } else { 1 } {
            match self.calls.close(discard_will, expiry_seconds).await {
                Ok(()) | Err(Error::Refused(_)) => return,
                Err(error) => tracing::debug!(%error, "failed to record an MQTT disconnect"),
            }
        }
    }
}
