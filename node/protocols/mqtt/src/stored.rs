//! Keeps and ends a connection's hold on the session that the leader stores.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::Error;
use quorate_client::mqtt::{self, Event, Hold};
use quorate_terms::mqtt::SESSION_PREFIX;
use tokio::sync::Notify;

use crate::clients::Pooled;
use crate::fault::{Fault, Result};

/// Keeps a leader that refuses at once from being asked in a tight loop.
const RESUME_PAUSE: Duration = Duration::from_millis(50);

/// Each attempt waits [`crate::limits::CLUSTER_TIMEOUT`] for a leader.
const CLOSE_ATTEMPTS: u32 = 20;

pub(crate) struct StoredSession {
    pub(crate) client: Arc<Pooled>,
    pub(crate) calls: mqtt::Session,
    /// Notified while the session's queue has messages.
    pub(crate) needs_consumer: Notify,
}

impl StoredSession {
    /// The key whose version fences the connection's transactions.
    pub(crate) fn key(&self) -> String {
        format!("{SESSION_PREFIX}{}", self.calls.client_id())
    }

    /// Keeps the session across changes of leader, and returns why that has ended.
    pub(crate) async fn keep(&self, hold: &mut Hold) -> Fault {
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

    /// The key's version, which a failed call may have changed.
    pub(crate) async fn version(&self) -> Result<u64> {
        // This changes nothing, but fails unless the connection still holds the session.
        Ok(self.calls.unsubscribe("").await?)
    }

    /// If this fails, the leader treats the connection as lost.
    pub(crate) async fn close(&self, discard_will: bool, expiry_seconds: Option<u32>) {
        // Outlasts an outage, after which a normal disconnect must not count as a failure.
        for _ in 0..if discard_will { CLOSE_ATTEMPTS } else { 1 } {
            match self.calls.close(discard_will, expiry_seconds).await {
                Ok(()) | Err(Error::Refused(_)) => return,
                Err(error) => tracing::debug!(%error, "failed to record an MQTT disconnect"),
            }
        }
    }
}
