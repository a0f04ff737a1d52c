//! A connection's calls to the session that the leader keeps for it.

use std::sync::Arc;
use std::time::Duration;

use quorate_client::Error;
use quorate_client::mqtt::MqttHold;
use quorate_proto::v1;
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
    pub(crate) holder: v1::MqttHolder,
    /// Notified while the session's queue has messages.
    pub(crate) needs_consumer: Notify,
}

impl StoredSession {
    /// The key whose version fences the connection's transactions.
    pub(crate) fn key(&self) -> String {
        format!("{SESSION_PREFIX}{}", self.holder.client_id)
    }

    pub(crate) async fn open(
        &self,
        request: v1::OpenMqttSessionRequest,
    ) -> std::result::Result<(v1::MqttSessionEvent, MqttHold), Error> {
        let request = v1::OpenMqttSessionRequest {
            namespace: self.client.namespace(),
            holder: Some(self.holder.clone()),
            ..request
        };
        self.client.mqtt_sessions().open(&request).await
    }

    /// Keeps the session across changes of leader, and returns why that has ended.
    pub(crate) async fn keep(&self, hold: &mut MqttHold) -> Fault {
        loop {
            match hold.next().await {
                Some(event) if event.lost => break,
                Some(_) => {
                    self.needs_consumer.notify_one();
                    continue;
                }
                None => {}
            }
            tokio::time::sleep(RESUME_PAUSE).await;
            let request = v1::OpenMqttSessionRequest {
                resume: true,
                ..v1::OpenMqttSessionRequest::default()
            };
            match Box::pin(self.open(request)).await {
                Ok((event, _)) if event.lost => break,
                Ok((_, resumed)) => *hold = resumed,
                Err(error) => return error.into(),
            }
        }
        Fault::taken_over()
    }

    /// The key's version, which a failed call may have changed.
    pub(crate) async fn version(&self) -> Result<u64> {
        // This changes nothing, but fails unless the connection still holds the session.
        self.unsubscribe("").await
    }

    /// Returns the key's new version.
    pub(crate) async fn subscribe(&self, subscription: v1::MqttSubscription) -> Result<u64> {
        let request = v1::MqttSubscribeRequest {
            namespace: self.client.namespace(),
            holder: Some(self.holder.clone()),
            subscription: Some(subscription),
        };
        Ok(self.client.mqtt_sessions().call(request).await?.version)
    }

    /// Returns the key's new version.
    pub(crate) async fn unsubscribe(&self, filter: &str) -> Result<u64> {
        let request = v1::MqttUnsubscribeRequest {
            namespace: self.client.namespace(),
            holder: Some(self.holder.clone()),
            filter: filter.into(),
        };
        Ok(self.client.mqtt_sessions().call(request).await?.version)
    }

    /// Copies a page, and returns the next cursor, which is empty after the last page.
    pub(crate) async fn copy_retained(&self, filter: &str, cursor: &str) -> Result<String> {
        let request = v1::CopyRetainedRequest {
            namespace: self.client.namespace(),
            holder: Some(self.holder.clone()),
            filter: filter.into(),
            cursor: cursor.into(),
        };
        Ok(self.client.mqtt_sessions().call(request).await?.cursor)
    }

    /// If this fails, the leader treats the connection as lost.
    pub(crate) async fn close(&self, discard_will: bool, expiry_seconds: Option<u32>) {
        let request = v1::CloseMqttSessionRequest {
            namespace: self.client.namespace(),
            holder: Some(self.holder.clone()),
            discard_will,
            expiry_seconds,
        };
        // Outlasts an outage, after which a normal disconnect must not count as a failure.
        for _ in 0..if discard_will { CLOSE_ATTEMPTS } else { 1 } {
            match self.client.mqtt_sessions().call(request.clone()).await {
                Ok(_) | Err(Error::Refused(_)) => return,
                Err(error) => tracing::debug!(%error, "failed to record an MQTT disconnect"),
            }
        }
    }
}
