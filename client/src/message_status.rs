//! The status, progress and result of a message that was published with an id.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_proto::v1;
use quorate_terms::merge;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::answers::{MessageFailure, MessageState, PeekedMessage};
use crate::calls::Caller;
use crate::error::Error;
use crate::kv::WAIT_MAX;
use crate::partitioned::{partition_callers, retry_until_defined};

/// The status of the latest message with a given id, in one subscription. A finished message keeps
/// its status only for the duration set by
/// [`SubscriptionOptions::keep_status`](crate::SubscriptionOptions::keep_status).
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Client, Error, Message};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let reports = client.queue::<u64>("reports");
/// client.transaction().publish(&reports, Message::new(1042).id("report-1042")).commit().await?;
/// if let Some(status) = reports.wait("report-1042", Duration::from_secs(60)).await? {
///     println!("{:?}: {:?}", status.state, status.result_json::<String>()?);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageStatus {
    /// Position in the queue.
    pub position: u64,
    /// Delivery state.
    pub state: MessageState,
    /// Failures so far, plus one.
    pub attempt: u32,
    /// Publish time, in Unix milliseconds (cluster clock).
    pub published_at_ms: u64,
    /// When its lease, delay or backoff ends.
    pub due_at_ms: Option<u64>,
    /// Name of the consumer that holds it; may be empty.
    pub consumer: String,
    /// The last eight failures that had a reason, oldest first.
    pub failures: Vec<MessageFailure>,
    /// The latest stack trace among `failures`; may be empty.
    pub stack: String,
    /// The last progress that a handler reported; may be empty.
    pub progress: Bytes,
    /// How the message finished. Set only in the state [`MessageState::Done`].
    pub outcome: Option<Finish>,
    /// When it finished.
    pub finished_at_ms: Option<u64>,
    /// The result sent with the acknowledgement; may be empty.
    pub result: Bytes,
}

/// How a message left its subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Finish {
    /// A consumer acknowledged it.
    Acknowledged,
    /// It was cancelled.
    Cancelled,
    /// Its time to live ended.
    Expired,
    /// It was discarded, by the retry policy or by an operator.
    Discarded,
    /// A limit removed it.
    Dropped,
    /// A value unknown to this client version.
    Other,
}

impl MessageStatus {
    /// Decodes the result as JSON; `None` if there is none.
    ///
    /// # Errors
    /// [`Error::WrongType`].
    pub fn result_json<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        self.decode("result", &self.result)
    }

    /// Decodes the progress as JSON; `None` if there is none.
    ///
    /// # Errors
    /// [`Error::WrongType`].
    pub fn progress_json<T: DeserializeOwned>(&self) -> Result<Option<T>, Error> {
        self.decode("progress", &self.progress)
    }

    fn decode<T: DeserializeOwned>(&self, what: &str, json: &[u8]) -> Result<Option<T>, Error> {
        (!json.is_empty())
            .then(|| serde_json::from_slice(json))
            .transpose()
            .map_err(|error| Error::WrongType {
                what: format!("the {what} of message {}", self.position),
                problem: error.to_string(),
            })
    }

    fn from_wire(wire: v1::MessageStatusResponse) -> Option<Self> {
        let message = wire.message?;
        let stack = message
            .failures
            .iter()
            .map(|failure| &failure.stack)
            .rfind(|stack| !stack.is_empty());
        let stack = stack.cloned().unwrap_or_default();
        let PeekedMessage {
            position,
            state,
            attempt,
            published_at_ms,
            due_at_ms,
            consumer,
            failures,
            ..
        } = PeekedMessage::from_wire(message);
        let outcome = (state == MessageState::Done).then_some(match wire.outcome.as_str() {
            "acknowledged" => Finish::Acknowledged,
            "cancelled" => Finish::Cancelled,
            "expired" => Finish::Expired,
            "discarded" => Finish::Discarded,
            "dropped" => Finish::Dropped,
            _ => Finish::Other,
        });
        Some(Self {
            position,
            state,
            attempt,
            published_at_ms,
            due_at_ms,
            consumer,
            failures,
            stack,
            progress: wire.progress,
            outcome,
            finished_at_ms: outcome.map(|_| wire.finished_at_ms),
            result: wire.result,
        })
    }
}

/// Waits up to `at_most` until the message is finished or parked.
pub(crate) async fn await_status(
    calls: &Caller,
    queue: &str,
    subscription: &str,
    id: &str,
    at_most: Duration,
) -> Result<Option<MessageStatus>, Error> {
    let partitions = match wait_in_partition(calls.clone(), queue, subscription, id, at_most).await
    {
        Err(error) => error.partitions().ok_or(error)?,
        found => return found,
    };
    let begun = Instant::now();
    match Box::pin(search_partitions(
        calls,
        partitions,
        queue,
        subscription,
        id,
        at_most,
    ))
    .await?
    {
        None if merge::may_have_moved(id) => {
            Box::pin(search_partitions(
                calls,
                partitions,
                queue,
                subscription,
                id,
                at_most.saturating_sub(begun.elapsed()),
            ))
            .await
        }
        found => Ok(found),
    }
}

/// Searches all partitions, since the message's key may have routed it to any of them.
async fn search_partitions(
    calls: &Caller,
    partitions: u32,
    queue: &str,
    subscription: &str,
    id: &str,
    at_most: Duration,
) -> Result<Option<MessageStatus>, Error> {
    let read = |calls| wait_in_partition(calls, queue, subscription, id, Duration::ZERO);
    let reads = partition_callers(calls, partitions).map(|calls| retry_until_defined(calls, read));
    match merge::latest(try_join_all(reads).await?, |status| status.published_at_ms) {
        Some((partition, _)) if !at_most.is_zero() => {
            Box::pin(wait_in_partition(
                calls.partition(partition),
                queue,
                subscription,
                id,
                at_most,
            ))
            .await
        }
        latest => Ok(latest.map(|(_, status)| status)),
    }
}

async fn wait_in_partition(
    calls: Caller,
    queue: &str,
    subscription: &str,
    id: &str,
    at_most: Duration,
) -> Result<Option<MessageStatus>, Error> {
    let begun = Instant::now();
    loop {
        let wait = at_most.saturating_sub(begun.elapsed()).min(WAIT_MAX);
        let request = v1::MessageStatusRequest {
            namespace: calls.namespace(),
            queue: queue.into(),
            subscription: subscription.into(),
            id: id.into(),
            wait_ms: wait.as_millis() as u64,
        };
        let found = MessageStatus::from_wire(
            calls
                .read_with_deadline(calls.deadline() + wait, request)
                .await?,
        );
        let state = found
            .as_ref()
            .map_or(MessageState::Done, |status| status.state);
        if matches!(state, MessageState::Done | MessageState::Parked) || begun.elapsed() >= at_most
        {
            return Ok(found);
        }
    }
}
