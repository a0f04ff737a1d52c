//! The calls that a node's MQTT gateway makes to the leader. They are not part of the client's
//! stable interface.

use bytes::Bytes;
use quorate_proto::v1;
use quorate_proto::v1::mqtt_sessions_client::MqttSessionsClient;
use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::calls::Caller;
use crate::error::Error;
use crate::message::{Encoder, Message};
use crate::router::ATTEMPT_MAX;

/// How many times [`Session::open`] tries to prove that its connection is newer than the session's
/// last one. A delayed response makes the connection look older than it is, so a single refusal is
/// not final.
const PROOF_ATTEMPTS: usize = 3;

/// A topic filter that a session receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The filter, with any prefix `$share/GROUP/`.
    pub filter: String,
    /// The options byte of MQTT 5.
    pub options: u8,
    /// The subscription identifier; 0 if there is none.
    pub identifier: u32,
    /// Set by the leader if this subscription must not deliver on this connection: the user lacks a
    /// grant, or the subscription's shared queue cannot be created.
    pub is_withheld: bool,
    /// Whether the subscription still needs the retained messages copied to it. Set it in
    /// [`Session::subscribe`] to ask for them.
    pub needs_retained: bool,
}

/// The outcome of [`Session::copy_retained`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copied {
    /// All retained messages have been copied.
    All,
    /// One page of retained messages was copied, and more follow.
    Page,
    /// Nothing was copied, because the next page has to wait for space.
    Nothing,
}

/// The message that is published if a connection fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Will {
    /// Its topic.
    pub topic: String,
    /// The will message, as produced by [`encode`].
    pub message: Bytes,
    /// Whether it becomes the topic's retained message.
    pub retain: bool,
    /// How long the client has to reconnect before the will is published.
    pub delay_seconds: u32,
}

/// The state of an MQTT session when a connection opens it.
pub struct Opened {
    /// Whether it existed before this connection.
    pub present: bool,
    /// The version of the session's KV key, which fences the connection's transactions.
    pub version: u64,
    /// Its subscriptions.
    pub subscriptions: Vec<Subscription>,
    /// The session's unfinished QoS 2 exchanges, as stored in the KV.
    pub packets: Bytes,
    /// The connection holds the session until this is dropped.
    pub hold: Hold,
}

/// Keeps an MQTT session claimed for one connection until dropped, and yields the session's events.
pub struct Hold {
    events: Streaming<v1::MqttSessionEvent>,
}

/// What the leader says about a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The session's queue has messages, or was deleted.
    NeedsConsumer,
    /// Another connection is taking over the session.
    Evicted,
    /// The stream is lost, so the session must be resumed.
    Interrupted,
}

impl Hold {
    /// Waits for the next event.
    pub async fn next(&mut self) -> Event {
        match self.events.message().await {
            Ok(Some(event)) if event.lost => Event::Evicted,
            Ok(Some(_)) => Event::NeedsConsumer,
            Ok(None) | Err(_) => Event::Interrupted,
        }
    }
}

/// The stored form of a will or a retained message.
pub fn encode(message: Message<Bytes>, content_type: &str) -> Bytes {
    Encoder::new(content_type).encode(message.meta, message.value)
}

/// One MQTT connection's handle to its session. Calls go to the leader of the namespace's shard.
pub struct Session {
    calls: Caller,
    holder: v1::MqttHolder,
}

impl Session {
    pub(crate) fn new(calls: Caller, client_id: String, connection: u64) -> Self {
        let holder = v1::MqttHolder {
            client_id,
            connection,
        };
        Self { calls, holder }
    }

    /// The MQTT client's id.
    pub fn client_id(&self) -> &str {
        &self.holder.client_id
    }

    /// Opens the session, taking it over from any other connection. An expiry of `u32::MAX` means
    /// forever. Returns `None` if the session was opened by a connection newer than `connected_at`.
    pub async fn open(
        &self,
        connected_at: Instant,
        clean_start: bool,
        expiry_seconds: u32,
        will: Option<Will>,
    ) -> Result<Option<Opened>, Error> {
        let mut request = v1::OpenMqttSessionRequest {
            clean_start,
            expiry_seconds,
            will: will.map(|will| v1::MqttWill {
                topic: will.topic,
                message: will.message,
                retain: will.retain,
                delay_seconds: will.delay_seconds,
            }),
            ..Default::default()
        };
        let (mut event, mut hold) = self.open_stream(request.clone(), connected_at).await?;
        // If the session was opened recently, the leader needs proof that this connection is newer.
        for _ in 0..PROOF_ATTEMPTS {
            if !event.lost {
                break;
            }
            let age_ms = connected_at.elapsed().as_millis() as u64;
            request.earliest_ms = event.now_ms.saturating_sub(age_ms);
            (event, hold) = self.open_stream(request.clone(), connected_at).await?;
        }
        let subscriptions = event.subscriptions.into_iter().map(|it| Subscription {
            filter: it.filter,
            options: it.options as u8,
            identifier: it.identifier,
            is_withheld: it.withheld,
            needs_retained: it.needs_retained,
        });
        Ok((!event.lost).then(|| Opened {
            present: event.present,
            version: event.version,
            subscriptions: subscriptions.collect(),
            packets: event.packets,
            hold,
        }))
    }

    /// Reclaims the session after its stream was interrupted; `None` if the connection has lost the
    /// session meanwhile.
    pub async fn resume(&self) -> Result<Option<Hold>, Error> {
        let request = v1::OpenMqttSessionRequest {
            resume: true,
            ..Default::default()
        };
        let (event, hold) = self.open_stream(request, Instant::now()).await?;
        Ok((!event.lost).then_some(hold))
    }

    async fn open_stream(
        &self,
        mut request: v1::OpenMqttSessionRequest,
        connected_at: Instant,
    ) -> Result<(v1::MqttSessionEvent, Hold), Error> {
        request.namespace = self.calls.namespace();
        request.holder = Some(self.holder.clone());
        let request = &request;
        let attempt = |channel, _| async move {
            let mut client = MqttSessionsClient::new(channel);
            let request = v1::OpenMqttSessionRequest {
                age_ms: connected_at.elapsed().as_millis() as u64,
                ..request.clone()
            };
            let mut events = client.open(request).await?.into_inner();
            let first = events.message().await?;
            let first = first.ok_or_else(|| Status::unavailable("the stream ended early"))?;
            Ok((first, Hold { events }))
        };
        let call = (self.calls.router).call_with_link(self.calls.deadline(), ATTEMPT_MAX, attempt);
        Ok(Box::pin(call).await.map_err(|failed| *failed.error)?.value)
    }

    /// Adds or replaces a subscription, and updates its `needs_retained`. Returns the new version
    /// of the session's key.
    pub async fn subscribe(&self, subscription: &mut Subscription) -> Result<u64, Error> {
        let request = v1::MqttSubscribeRequest {
            namespace: self.calls.namespace(),
            holder: Some(self.holder.clone()),
            subscription: Some(v1::MqttSubscription {
                filter: subscription.filter.clone(),
                options: subscription.options.into(),
                identifier: subscription.identifier,
                withheld: false,
                needs_retained: subscription.needs_retained,
            }),
        };
        let response = self.calls.write_with_long_timeout(request).await?;
        subscription.needs_retained = response.needs_retained;
        Ok(response.version)
    }

    /// Removes a subscription if it exists. Returns the new version of the session's key.
    pub async fn unsubscribe(&self, filter: &str) -> Result<u64, Error> {
        let request = v1::MqttUnsubscribeRequest {
            namespace: self.calls.namespace(),
            holder: Some(self.holder.clone()),
            filter: filter.into(),
        };
        Ok(self.calls.write_with_long_timeout(request).await?.version)
    }

    /// Copies the next page of a subscription's retained messages to the session's queue.
    pub async fn copy_retained(&self, filter: &str) -> Result<Copied, Error> {
        let request = v1::CopyRetainedRequest {
            namespace: self.calls.namespace(),
            holder: Some(self.holder.clone()),
            filter: filter.into(),
        };
        let response = self.calls.write_with_long_timeout(request).await?;
        Ok(match (response.done, response.blocked) {
            (true, _) => Copied::All,
            (false, false) => Copied::Page,
            (false, true) => Copied::Nothing,
        })
    }

    /// Records the end of the connection, with a new expiry if one is given.
    pub async fn close(
        &self,
        discard_will: bool,
        expiry_seconds: Option<u32>,
    ) -> Result<(), Error> {
        let request = v1::CloseMqttSessionRequest {
            namespace: self.calls.namespace(),
            holder: Some(self.holder.clone()),
            discard_will,
            expiry_seconds,
        };
        self.calls.write_with_long_timeout(request).await.map(drop)
    }
}
