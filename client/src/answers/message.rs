//! Response types for peeking at and tracing messages.

use bytes::Bytes;
use quorate_proto::v1;

use crate::message::{self, Meta};

/// State of a message in one subscription.
///
/// ```no_run
/// # use quorate_client::{Client, Error, MessageState, Peek};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let leased = Peek { state: Some(MessageState::Leased), ..Peek::default() };
/// println!("{} in work", client.queues().peek("orders", &leased).await?.messages.len());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum MessageState {
    /// Available for delivery.
    Ready,
    /// Delivered to a consumer and not yet settled.
    Leased,
    /// Scheduled for later delivery.
    Delayed,
    /// Waiting to be delivered again after a failure, a snooze or a delayed release.
    Retrying,
    /// Parked (dead-lettered) until it is redriven or discarded.
    Parked,
    /// Finished: the subscription will not deliver it again.
    Done,
    /// A value unknown to this client version, with its protobuf number.
    Other(i32),
}

/// One page of messages returned by [`crate::Queues::peek`], in position order.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Peek};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let page = client.queues().peek("orders", &Peek::default()).await?;
/// if page.next_position > 0 {
///     let next = Peek { from_position: page.next_position, ..Peek::default() };
///     println!("then come {:?}", client.queues().peek("orders", &next).await?.messages);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peeked {
    /// The messages.
    pub messages: Vec<PeekedMessage>,
    /// `from_position` for the next page; 0 at the end of the queue.
    pub next_position: u64,
    /// Raft log index of the state that this response reflects.
    pub applied_index: u64,
}

/// A message and its delivery state in one subscription.
///
/// ```no_run
/// # use quorate_client::{Client, Error, MessageState, Peek};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let parked = Peek { state: Some(MessageState::Parked), ..Peek::default() };
/// for message in client.queues().peek("orders", &parked).await?.messages {
///     let why = message.failures.last().map_or("nobody said", |failure| &failure.reason);
///     println!("{}, {} bytes: {why}", message.position, message.body.len());
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeekedMessage {
    /// Position in the queue.
    pub position: u64,
    /// Delivery state.
    pub state: MessageState,
    /// Whether the message is parked only because an earlier message with its key is parked.
    pub with_key: bool,
    /// Attempt number: failures so far, plus one.
    pub attempt: u32,
    /// Publish time, in Unix milliseconds (cluster clock).
    pub published_at_ms: u64,
    /// Lease token, if the message is leased.
    pub token: Option<u64>,
    /// Display name of the consumer that holds the lease; empty if there is none or it has no name.
    pub consumer: String,
    /// Time at which the lease, delay or backoff ends, in Unix milliseconds (cluster clock).
    pub due_at_ms: Option<u64>,
    /// Id, key, subject, headers and other metadata.
    pub meta: Meta,
    /// MIME type of the body; empty means unspecified.
    pub content_type: String,
    /// The body.
    pub body: Bytes,
    /// The most recent failures that have a reason, oldest first; at most 8.
    pub failures: Vec<MessageFailure>,
}

/// A failed delivery attempt.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Peek};
/// # async fn example(client: Client) -> Result<(), Error> {
/// for message in client.queues().peek("orders", &Peek::default()).await?.messages {
///     for failure in message.failures {
///         println!("{}, attempt {}: {}", message.position, failure.attempt, failure.reason);
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageFailure {
    /// Failure time, in Unix milliseconds (cluster clock).
    pub failed_at_ms: u64,
    /// Attempt number, starting at 1.
    pub attempt: u32,
    /// Reason given by the consumer.
    pub reason: String,
}

impl MessageState {
    pub(crate) fn to_wire(self) -> i32 {
        match self {
            Self::Ready => v1::MessageState::Ready.into(),
            Self::Leased => v1::MessageState::Leased.into(),
            Self::Delayed => v1::MessageState::Delayed.into(),
            Self::Retrying => v1::MessageState::Retrying.into(),
            Self::Parked => v1::MessageState::Parked.into(),
            Self::Done => v1::MessageState::Done.into(),
            Self::Other(number) => number,
        }
    }

    fn from_wire(number: i32) -> Self {
        match v1::MessageState::try_from(number) {
            Ok(v1::MessageState::Ready) => Self::Ready,
            Ok(v1::MessageState::Leased) => Self::Leased,
            Ok(v1::MessageState::Delayed) => Self::Delayed,
            Ok(v1::MessageState::Retrying) => Self::Retrying,
            Ok(v1::MessageState::Parked) => Self::Parked,
            Ok(v1::MessageState::Done) => Self::Done,
            Ok(v1::MessageState::Unspecified) | Err(_) => Self::Other(number),
        }
    }
}

/// One event in a message's history, returned by [`crate::Queues::trace`].
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let events = client.queues().trace("orders", 17).await?;
/// let failures = events.iter().filter(|event| event.event == "failed");
/// println!("{} failures", failures.count());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageEvent {
    /// Event time, in Unix milliseconds (cluster clock).
    pub time_ms: u64,
    /// Event type, such as `published`, `leased` or `acknowledged`.
    pub event: String,
    /// Subscription name; empty if the event applies to all subscriptions or to a deleted one.
    pub subscription: String,
    /// Id of the consumer that held the lease; 0 if the event involves no lease.
    pub consumer: u64,
    /// Token of the lease.
    pub token: u64,
    /// Attempt number of the lease.
    pub attempt: u32,
    /// Name of the consumer, or of the producer session that published the message.
    pub name: String,
    /// User who made the request; empty if authentication is disabled or no user caused the event.
    pub user: String,
    /// Reason for the failure or park, if one was given.
    pub reason: String,
}

impl MessageEvent {
    pub(crate) fn from_wire(wire: v1::MessageEvent) -> Self {
        let v1::MessageEvent {
            time_ms,
            event,
            subscription,
            consumer,
            token,
            attempt,
            name,
            user,
            reason,
        } = wire;
        Self {
            time_ms,
            event,
            subscription,
            consumer,
            token,
            attempt,
            name,
            user,
            reason,
        }
    }
}

impl Peeked {
    pub(crate) fn from_wire(wire: v1::PeekResponse) -> Self {
        let v1::PeekResponse {
            messages,
            next_position,
            applied_index,
        } = wire;
        let messages = messages.into_iter().map(PeekedMessage::from_wire).collect();
        Self {
            messages,
            next_position,
            applied_index,
        }
    }
}

impl PeekedMessage {
    pub(crate) fn from_wire(wire: v1::PeekedMessage) -> Self {
        let (meta, body, content_type) = message::from_wire(wire.message.unwrap_or_default());
        let failure = |failure: v1::MessageFailure| {
            let v1::MessageFailure {
                time_ms,
                attempt,
                reason,
                stack: _,
            } = failure;
            MessageFailure {
                failed_at_ms: time_ms,
                attempt,
                reason,
            }
        };
        Self {
            position: wire.position,
            state: MessageState::from_wire(wire.state),
            with_key: wire.with_key,
            attempt: wire.attempt,
            published_at_ms: wire.published_at_ms,
            token: (wire.token != 0).then_some(wire.token),
            consumer: wire.consumer,
            due_at_ms: (wire.due_at_ms != 0).then_some(wire.due_at_ms),
            meta,
            content_type,
            body,
            failures: wire.failures.into_iter().map(failure).collect(),
        }
    }
}
