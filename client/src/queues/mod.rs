//! Queue administration and inspection.

mod kafka;
mod partitions;
pub(crate) mod schema;
mod spec;

use std::time::{SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use quorate_proto::v1;
use quorate_terms::limits::PAGE_MAX;
use quorate_terms::merge;

use crate::answers::{
    CreatedQueue, MessageEvent, MessageState, Peeked, ProducerSession, QueueCheck, QueueDetails,
    QueueInfo, QueueStat,
};
use crate::calls::Caller;
use crate::error::{Error, Reason};
use crate::partitioned::{partition_callers, remove_in_all};
use crate::reader::Reader;
use crate::select::{Selector, Start};
use crate::settings::{Compression, NewQueue, QueueSettings, QueueSpec};

/// Options for [`Queues::peek`].
///
/// ```no_run
/// # use quorate_client::{Client, Error, MessageState, Peek};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let parked = Peek { state: Some(MessageState::Parked), ..Peek::default() };
/// for message in client.queues().peek("orders", &parked).await?.messages {
///     println!("{} after {} attempts", message.position, message.attempt);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peek {
    /// Subscription to inspect; empty means `default`.
    pub subscription: String,
    /// Position to start from; 0 means the oldest.
    pub from_position: u64,
    /// Maximum number of messages, at most 1000; 0 means 20.
    pub count: u32,
    /// Returns only messages in this state; `None` means all unfinished messages.
    pub state: Option<MessageState>,
}

/// A message reference, by position or id: `7.into()`, `"invoice-7".into()`.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let queues = client.queues();
/// queues.cancel("reminders", 7).await?;
/// queues.cancel("reminders", "invoice-8").await?;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "MessageRef")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Which {
    /// The message's position.
    At(u64),
    /// The message's id, which is unique in the queue.
    Id(String),
}

impl Which {
    /// Converts to the wire fields `position` and `id`. The unused one is 0 or empty.
    pub(crate) fn into_position_and_id(self) -> (u64, String) {
        match self {
            Self::At(position) => (position, String::new()),
            Self::Id(id) => (0, id),
        }
    }
}

impl From<u64> for Which {
    fn from(position: u64) -> Self {
        Self::At(position)
    }
}

impl From<&str> for Which {
    fn from(id: &str) -> Self {
        Self::Id(id.into())
    }
}

/// Manages the queues of one namespace. Reads are linearizable.
///
/// On a partitioned queue, statistics are summed over the partitions, each read at a different
/// instant. The call fails if any partition does not respond. Anything that takes or returns
/// positions ([`Queues::peek`], [`Queues::parked`], [`Queues::trace`], [`Which::At`],
/// [`Start::Position`]) fails with `PARTITION_REQUIRED` unless the client is bound to a partition.
///
/// ```no_run
/// # use std::time::Duration;
/// # use quorate_client::{Client, Error, QueueSettings, Retain};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let week = Duration::from_secs(7 * 24 * 3600);
/// let retain = Retain { until_done: true, age: Some(week), ..Retain::default() };
/// let settings = QueueSettings { retain, max_length: Some(1_000_000), ..QueueSettings::default() };
/// let queues = client.queues();
/// queues.create("orders", settings).await?; // no error if it exists with these settings
/// println!("{} to do", queues.stat("orders", "default").await?.length);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Queues {
    calls: Caller,
}

impl Queues {
    pub(crate) fn new(calls: Caller) -> Self {
        Self { calls }
    }

    /// Creates a queue. Idempotent: `created` is false if an identical queue exists, including one
    /// created by an earlier attempt of this call whose response was lost.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `INVALID`, `QUEUE_EXISTS` (with different settings) or
    /// `LIMIT_REACHED`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn create(
        &self,
        name: &str,
        new: impl Into<NewQueue>,
    ) -> Result<CreatedQueue, Error> {
        self.create_from(name, &new.into().into()).await
    }

    /// Lists all queues with their statistics, sorted by name.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_NAMESPACE`; [`Error::NoLeader`].
    pub async fn list(&self) -> Result<Vec<QueueInfo>, Error> {
        let mut all = self.list_details().await?;
        // A queue that is being created or deleted is not an error; it just has no statistics.
        for details in &mut all {
            details
                .unavailable
                .retain(|(_, error)| error.reason() != Some(&Reason::UnknownQueue));
        }
        all.into_iter()
            .map(QueueDetails::require_all_partitions)
            .collect()
    }

    /// Returns a queue with its settings and statistics.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`; [`Error::NoLeader`].
    pub async fn show(&self, name: &str) -> Result<QueueInfo, Error> {
        self.details(name).await?.require_all_partitions()
    }

    /// Checks a queue's forward rules and routes for problems: a deleted target, a cycle, or an
    /// owner who lost a permission.
    ///
    /// # Errors
    /// Same as [`Queues::show`].
    pub async fn check(&self, name: &str) -> Result<QueueCheck, Error> {
        let ask = |calls: Caller| async move {
            calls
                .read(v1::ShowQueueRequest {
                    namespace: calls.namespace(),
                    name: name.into(),
                    check: true,
                    partitions_only: false,
                })
                .await
        };
        let v1::ShowQueueResponse {
            mut warnings,
            forwarded_from,
            queue,
            ..
        } = ask(self.calls.clone()).await?;
        let partitions = queue
            .filter(|_| self.calls.bound_partition().is_none())
            .map_or(0, |queue| queue.partitions);
        // Ask every partition, because each knows only of its own blocked forwards and relays.
        for (partition, shown) in
            (0..).zip(join_all(partition_callers(&self.calls, partitions).map(ask)).await)
        {
            let failed = |error| {
                vec![format!(
                    "partition {partition} could not be checked: {error}"
                )]
            };
            for warning in shown.map_or_else(failed, |shown| shown.warnings) {
                if !warnings.contains(&warning) {
                    warnings.push(warning);
                }
            }
        }
        Ok(QueueCheck {
            warnings,
            forwarded_from,
        })
    }

    /// Deletes a queue and all its messages.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`; [`Error::NoLeader`]; [`Error::Unknown`],
    /// with reason `UNKNOWN_QUEUE` if an earlier attempt of this call may have deleted the queue.
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let request = v1::DeleteQueueRequest {
            namespace: self.calls.namespace(),
            name: name.to_owned(),
        };
        self.calls.remove(request).await.map(drop)
    }

    /// Replaces all queue-level settings if `revision` matches the current one from
    /// [`Queues::show`]; 0 skips the check. Returns the new revision. To change the `default`
    /// subscription, use [`crate::Subscriptions::update`].
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error, QueueSettings};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let queue = client.queues().show("orders").await?;
    /// let settings = QueueSettings { max_length: Some(500), ..queue.settings };
    /// client.queues().update("orders", &settings, queue.revision).await?; // fails after a concurrent update
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `INVALID` or `REVISION_CHANGED`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn update(
        &self,
        name: &str,
        settings: &QueueSettings,
        revision: u64,
    ) -> Result<u64, Error> {
        let request = v1::UpdateQueueRequest {
            namespace: self.calls.namespace(),
            name: name.to_owned(),
            settings: Some(settings.to_wire()?),
            revision,
        };
        Ok(self.calls.write(request).await?.revision)
    }

    /// Sets the compression of batches that are published from now on. Returns whether the setting
    /// changed.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Compression, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.queues().set_compression("orders", Compression::Zstd).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Same as [`Queues::update`]; [`Error::Protocol`] if the server does not support compression.
    pub async fn set_compression(
        &self,
        name: &str,
        compression: Compression,
    ) -> Result<bool, Error> {
        if self.read_definition(name).await?.compression == compression {
            return Ok(false);
        }
        let change = |spec: QueueSpec| Ok(spec.compression(compression));
        self.modify(name, change).await
    }

    /// Removes all messages that are not currently leased from every subscription.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn purge(&self, name: &str) -> Result<(), Error> {
        let request = |namespace, _: u32| v1::PurgeQueueRequest {
            namespace,
            name: name.to_owned(),
        };
        remove_in_all(&self.calls, request).await.map(drop)
    }

    /// Cancels a delayed message that is not due yet.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_MESSAGE` or `NOT_DELAYED` (the
    /// message is already due); [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn cancel(&self, queue: &str, message: impl Into<Which>) -> Result<(), Error> {
        self.cancel_or_reschedule(queue, message.into(), 0).await
    }

    /// Changes the delivery time (cluster clock) of a delayed message that is not due yet.
    ///
    /// # Errors
    /// Same as [`Queues::cancel`].
    pub async fn reschedule(
        &self,
        queue: &str,
        message: impl Into<Which>,
        at: SystemTime,
    ) -> Result<(), Error> {
        let since = at.duration_since(UNIX_EPOCH).unwrap_or_default();
        self.cancel_or_reschedule(
            queue,
            message.into(),
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX).max(1),
        )
        .await
    }

    async fn cancel_or_reschedule(
        &self,
        queue: &str,
        message: Which,
        deliver_at_ms: u64,
    ) -> Result<(), Error> {
        let (position, id) = message.into_position_and_id();
        let change = |calls: Caller| {
            let namespace = calls.namespace();
            let queue = queue.to_owned();
            let id = id.clone();
            let request = v1::RescheduleRequest {
                namespace,
                queue,
                position,
                deliver_at_ms,
                id,
            };
            async move { calls.write(request).await.map(drop) }
        };
        let Err(error) = change(self.calls.clone()).await else {
            return Ok(());
        };
        let partitions = error.partitions().filter(|_| !id.is_empty()).ok_or(error)?;
        merge::changed_any(join_all(partition_callers(&self.calls, partitions).map(change)).await)
    }

    /// Returns messages in position order without leasing them.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION` or `INVALID`;
    /// [`Error::NoLeader`].
    pub async fn peek(&self, queue: &str, what: &Peek) -> Result<Peeked, Error> {
        let request = v1::PeekRequest {
            namespace: self.calls.namespace(),
            queue: queue.to_owned(),
            subscription: what.subscription.clone(),
            from_position: what.from_position,
            count: what.count,
            state: what.state.map_or(0, MessageState::to_wire),
        };
        Ok(Peeked::from_wire(self.calls.read(request).await?))
    }

    /// Returns one page of the parked messages that match a selector. Pass 0 as `from_position` for
    /// the first page, then [`Peeked::next_position`] until it is 0.
    ///
    /// # Errors
    /// Same as [`Queues::peek`].
    pub async fn parked(
        &self,
        queue: &str,
        subscription: &str,
        which: &Selector,
        from_position: u64,
    ) -> Result<Peeked, Error> {
        let subscription = subscription.to_owned();
        let state = Some(MessageState::Parked);
        let from_position = from_position.max(which.from_position);
        let what = Peek {
            subscription,
            from_position,
            count: PAGE_MAX,
            state,
        };
        let mut page = self.peek(queue, &what).await?;
        page.messages
            .retain(|message| which.matches_message(message.position, &message.meta));
        if which.to_position != 0 && page.next_position > which.to_position {
            page.next_position = 0;
        }
        Ok(page)
    }

    /// Returns a message's history in chronological order: who published it, who leased it and how
    /// it was settled. Requires [`crate::QueueSettings::trace_bytes`].
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// for event in client.queues().trace("orders", 17).await? {
    ///     println!("{} {} {} {}", event.time_ms, event.event, event.subscription, event.name);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_MESSAGE` (never published) or
    /// `INVALID` (tracing is disabled); [`Error::NoLeader`].
    pub async fn trace(&self, queue: &str, position: u64) -> Result<Vec<MessageEvent>, Error> {
        let deadline = self.calls.deadline();
        let mut events = Vec::new();
        let mut from = 0;
        loop {
            let namespace = self.calls.namespace();
            let queue = queue.to_owned();
            let request = v1::TraceRequest {
                namespace,
                queue,
                position,
                from,
            };
            let page = self.calls.read_with_deadline(deadline, request).await?;
            events.extend(page.events.into_iter().map(MessageEvent::from_wire));
            if page.next <= from {
                return Ok(events);
            }
            from = page.next;
        }
    }

    /// Reads a queue's stored messages like a log, regardless of acknowledgements. Returns at most
    /// `count` messages from `start`; 0 means no limit. With `follow`, waits for new messages at
    /// the end.
    pub fn read(&self, queue: &str, start: Start, count: u64, follow: bool) -> Reader {
        Reader::new(self.calls.clone(), queue, start, count, follow)
    }

    /// Lists the namespace's producer sessions, sorted by name. Each partition has its own; an
    /// unbound client lists those of partition 0.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_NAMESPACE`; [`Error::NoLeader`].
    pub async fn producers(&self) -> Result<Vec<ProducerSession>, Error> {
        let deadline = self.calls.deadline();
        let mut sessions: Vec<ProducerSession> = Vec::new();
        loop {
            let after = sessions
                .last()
                .map(|session| session.name.clone())
                .unwrap_or_default();
            let request = v1::ListProducersRequest {
                namespace: self.calls.namespace(),
                after,
                limit: 0,
            };
            let page = self.calls.read_with_deadline(deadline, request).await?;
            let more = page.more && !page.sessions.is_empty();
            sessions.extend(page.sessions.into_iter().map(ProducerSession::from_wire));
            if !more {
                return Ok(sessions);
            }
        }
    }

    /// Returns exact statistics of a subscription; an empty name means `default`.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `UNKNOWN_SUBSCRIPTION`;
    /// [`Error::NoLeader`].
    pub async fn stat(&self, queue: &str, subscription: &str) -> Result<QueueStat, Error> {
        Ok(self.stat_with_transit(queue, subscription).await?.0)
    }
}

pub(crate) fn create_request(
    calls: &Caller,
    name: &str,
    spec: &QueueSpec,
) -> Result<v1::CreateQueueRequest, Error> {
    Ok(v1::CreateQueueRequest {
        namespace: calls.namespace(),
        name: name.to_owned(),
        default_subscription: Some(spec.default_subscription.to_wire()?),
        settings: Some(spec.to_wire()?),
        partitions: if spec.partitions > 1 {
            spec.partitions
        } else {
            0
        },
    })
}
