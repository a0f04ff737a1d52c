//! Atomic transactions that acknowledge leases, publish messages and write KV keys.

mod commit;
mod job;
mod legacy_joins;
mod placement;
mod workflow;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use quorate_proto::v1;
use quorate_proto::v1::require::Condition;
use quorate_terms::failure;
use quorate_terms::joins::EVENT_PREFIX;
use quorate_terms::routing::{EXCHANGE_HEADER, EXCHANGES};
use serde::Serialize;

use crate::consumer::{Delivery, PendingAck};
use crate::core::Core;
use crate::error::Error;
use crate::json;
use crate::kv::KvEntry;
use crate::message::{Encoder, Message, Meta};
use crate::producer::Receipt;
use crate::queues::Which;
use crate::session::ArrivalCutoff;
pub(crate) use commit::{LENGTH_BELOW, NEVER_FITS, results_from_wire};
pub(crate) use job::JobLease;
use placement::Leases;
pub(crate) use workflow::locate_receiver;

/// Builder for a set of operations that [`Transaction::commit`] applies atomically.
///
/// All operations use the client's namespace. Requirements are checked first; then leases are
/// acknowledged, delayed messages cancelled, parked messages removed, messages published and keys
/// written. If a requirement fails or a lease is stale, nothing is applied, and
/// [`crate::Refusal::unmet`] identifies the failed precondition and the actual value.
///
/// A transaction with a delivery of a partitioned queue runs in that delivery's partition. It may
/// publish to any partition; those messages arrive exactly once, after the commit, and their
/// receipts have position 0. It fails with `CROSS_PARTITION` if it has leases of two partitions. KV
/// writes, requirements and cancels fail in the same way, unless the client is bound to the
/// delivery's partition; see `Job::local`.
///
/// ```no_run
/// # use quorate_client::{Client, Delivery, Error};
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Order { id: u64 }
/// # async fn example(client: Client, delivery: Delivery<Order>) -> Result<(), Error> {
/// let charges = client.queue::<Order>("charges");
/// let key = format!("order/{}", delivery.value.id);
/// client
///     .transaction()
///     .require_absent(&key)
///     .ack(&delivery)
///     .publish(&charges, Order { id: delivery.value.id })
///     .put_json(&key, &"reserved")
///     .commit()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "nothing happens before `commit`"]
pub struct Transaction {
    pub(crate) core: Core,
    pub(crate) parts: v1::TransactRequest,
    pub(crate) acks: Vec<PendingAck>,
    pub(crate) leases: Leases,
    /// The first value that could not be encoded.
    pub(crate) build_error: Option<Error>,
    /// A flag shared with the job. Dropping the transaction sets it if there are changes, so that
    /// the job can detect that its handler forgot to commit.
    pub(crate) forgotten: Option<Arc<AtomicBool>>,
    /// The leases of the jobs that created this transaction. If a handler calls `commit` itself,
    /// the commit fails unless they are still held.
    pub(crate) jobs: Vec<JobLease>,
    /// Signals whose target run's partition must be looked up before the commit.
    unlocated: Vec<workflow::Unlocated>,
    arrival_cutoff: Option<ArrivalCutoff>,
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if let Some(forgotten) = &self.forgotten
            && (self.change_count() > 0 || self.build_error.is_some())
        {
            forgotten.store(true, Ordering::Relaxed);
        }
    }
}

/// Result of a committed transaction, which is on disk on a majority of nodes.
///
/// ```no_run
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let committed = client.transaction().put("a", "1").put("b", "2").commit().await?;
/// println!("versions {:?}", committed.versions);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Receipts by queue, in the order the messages were added. Consecutive messages for the same
    /// queue share an entry. Messages routed by subject have one entry per destination queue,
    /// sorted by queue name.
    pub published: Vec<Placed>,
    /// New version of each key written or deleted, in order.
    pub versions: Vec<u64>,
}

/// Receipts for the messages that a transaction published to one queue.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Message};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let event = Message::new("paid").subject("orders.eu.paid");
/// for placed in client.transaction().route(event).commit().await?.published {
///     println!("{} got it at {:?}", placed.queue, placed.receipts);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The queue's name.
    pub queue: String,
    /// One receipt per message, in order.
    pub receipts: Vec<Receipt>,
}

/// The failures that [`Transaction::commit_skipping`] tolerates when it publishes through an
/// exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Tolerance {
    /// Skips messages that reach no queue.
    Unroutable,
    /// Also skips a queue that rejects a message, for example because it is full. Other queues
    /// still get the message.
    Rejected,
}

/// The messages that a transaction skipped. Each list holds indexes into all of the transaction's
/// messages, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Skipped {
    /// Messages that reached no queue.
    pub unroutable: Vec<u32>,
    /// Messages that at least one queue rejected.
    pub rejected: Vec<u32>,
}

impl Committed {
    /// The receipts of all messages, in order.
    pub fn receipts(&self) -> impl Iterator<Item = Receipt> + '_ {
        self.published
            .iter()
            .flat_map(|placed| placed.receipts.iter().copied())
    }
}

/// Shows the request as it will be sent, which helps to test code that returns a transaction.
impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts.fmt(f)
    }
}

impl Transaction {
    pub(crate) fn new(core: Core) -> Self {
        let namespace = core.calls.namespace();
        let parts = v1::TransactRequest {
            namespace,
            ..v1::TransactRequest::default()
        };
        let acks = Vec::new();
        let leases = Leases::default();
        Self {
            core,
            parts,
            acks,
            leases,
            build_error: None,
            forgotten: None,
            jobs: Vec::new(),
            unlocated: Vec::new(),
            arrival_cutoff: None,
        }
    }

    /// Drops the transaction on purpose. Without this call, dropping a non-empty
    /// [`Job::transaction`](crate::Job) fails the job's message. The worker assumes that the
    /// handler forgot to return the transaction.
    pub fn abandon(mut self) {
        self.forgotten = None;
    }

    /// The number of the transaction's parts that change something.
    fn change_count(&self) -> usize {
        let v1::TransactRequest {
            settle,
            cancel,
            take_parked,
            publish,
            put,
            joins,
            ..
        } = &self.parts;
        settle.len() + cancel.len() + take_parked.len() + publish.len() + put.len() + joins.len()
    }

    /// Keeps the first encoding error for the commit.
    pub(crate) fn ok_or_defer_error<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        result
            .map_err(|error| self.build_error = self.build_error.take().or(Some(error)))
            .ok()
    }

    /// Acknowledges a message. The caller keeps the delivery and can still retry it if the
    /// transaction fails.
    pub fn ack<T>(mut self, delivery: &Delivery<T>) -> Self {
        let place = delivery.place();
        if place.queue.is_empty() {
            return self; // a mock delivery has no lease
        }
        self.acks.push(delivery.pending_ack());
        self.leases.add(delivery);
        self.ack_lease(
            &place.queue,
            &place.subscription,
            delivery.position,
            delivery.token,
        )
    }

    /// Whether the transaction already acknowledges this delivery.
    pub(crate) fn acks<T>(&self, delivery: &Delivery<T>) -> bool {
        let is_settled = self
            .parts
            .settle
            .iter()
            .any(|lease| settles_delivery(lease, delivery));
        // Check the partition too, since tokens repeat between partitions. A workflow run's final
        // journal record also settles its message.
        self.leases.is_same_partition(delivery) && is_settled || self.parts.record.is_some()
    }

    /// Acknowledges a message with a JSON result of at most 64 KiB. The result appears in the
    /// message's [`MessageStatus`](crate::MessageStatus). The result is ignored if the message has
    /// no id, or its subscription keeps no statuses.
    pub fn ack_with_result<T>(self, delivery: &Delivery<T>, result: &impl Serialize) -> Self {
        let mut all = if self.acks(delivery) {
            self
        } else {
            self.ack(delivery)
        };
        let result = all.ok_or_defer_error(json::encode(result).map_err(Error::Encode));
        if let Some(lease) = all
            .parts
            .settle
            .iter_mut()
            .find(|lease| settles_delivery(lease, delivery))
        {
            lease.report = result;
        }
        all
    }

    /// Acknowledges a message by position and lease token, without a [`Delivery`]. An empty
    /// subscription means `default`. The consumer does not learn of this acknowledgement, and may
    /// yield the message again after a leader change; prefer [`ack`](Self::ack). A partitioned
    /// queue needs a bound client.
    pub fn ack_lease(mut self, queue: &str, subscription: &str, position: u64, token: u64) -> Self {
        let queue = queue.to_owned();
        let subscription = subscription.to_owned();
        let range = v1::SettleRange {
            first_position: position,
            count: 1,
            first_token: token,
            outcome: v1::Outcome::Ack.into(),
            ..v1::SettleRange::default()
        };
        self.parts.settle.push(v1::SettleLease {
            queue,
            subscription,
            range: Some(range),
            report: None,
        });
        self
    }

    /// Publishes a JSON message to every queue with a route that matches its subject. The
    /// transaction fails if no route matches.
    pub fn route<T: Serialize>(self, message: Message<T>) -> Self {
        let body = json::encode(&message.value).map_err(Error::Encode);
        self.push("", body, "application/json", message.meta)
    }

    /// Adds a message that is routed by its subject, like [`Transaction::route`], but with a raw
    /// body.
    pub fn route_raw(self, message: Message<Bytes>) -> Self {
        self.push("", Ok(message.value), "", message.meta)
    }

    /// Publishes through an [exchange](super::Topology). The routing keys are the message's
    /// `quorate-routing-key` headers, or else its subject. If `exchange` is empty, the routing keys
    /// are queue names.
    pub fn publish_via(
        self,
        exchange: &str,
        mut message: Message<Bytes>,
        content_type: &str,
    ) -> Self {
        message
            .meta
            .headers
            .retain(|(name, _)| name != EXCHANGE_HEADER);
        if !exchange.is_empty() {
            message = message.header(EXCHANGE_HEADER, exchange.to_owned());
        }
        self.push(EXCHANGES, Ok(message.value), content_type, message.meta)
    }

    /// Parks a delivery, under the same conditions as [`Transaction::ack`].
    pub fn park<T>(self, delivery: &Delivery<T>, reason: &str) -> Self {
        let before = self.parts.settle.len();
        let mut all = self.ack(delivery);
        if let Some(range) = all
            .parts
            .settle
            .get_mut(before)
            .and_then(|lease| lease.range.as_mut())
        {
            range.outcome = v1::Outcome::Park.into();
            range.reason = failure::cut_reason(reason).into();
        }
        all
    }

    /// Adds a message for a queue or, if the name is empty, for the queues with a route for its
    /// subject.
    pub(crate) fn push(
        mut self,
        queue: &str,
        body: Result<Bytes, Error>,
        content_type: &str,
        mut meta: Meta,
    ) -> Self {
        if let Some(context) = self.core.tracer.current() {
            context.put_into(&mut meta);
        }
        match body {
            Ok(body) => {
                let encoded = Encoder::new(content_type).encode(meta, body);
                // A message addressed to a workflow run needs a batch of its own.
                let batches = self.parts.publish.len() as u32;
                let is_addressed = self
                    .parts
                    .addresses
                    .last()
                    .is_some_and(|last| last.nth + 1 >= batches);
                let last = self
                    .parts
                    .publish
                    .last_mut()
                    .filter(|last| last.queue == queue && !is_addressed);
                match last {
                    Some(last) => last.messages.push(encoded),
                    None => {
                        let queue = queue.to_owned();
                        let messages = vec![encoded];
                        self.parts.publish.push(v1::PublishTo { queue, messages });
                    }
                }
            }
            Err(error) => self.build_error = self.build_error.take().or(Some(error)),
        }
        self
    }

    /// Cancels a delayed message. The transaction fails if the message is already due or does not
    /// exist.
    pub fn cancel(self, queue: &str, message: impl Into<Which>) -> Self {
        self.cancel_one(queue, message.into(), false)
    }

    /// Cancels a delayed message, such as a reminder that is no longer needed. If the message is
    /// already due or does not exist, the rest of the transaction still commits.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Delivery, Error};
    /// # async fn example(client: Client, paid: Delivery<u64>) -> Result<(), Error> {
    /// let reminder = format!("reminder-{}", paid.value);
    /// client.transaction().ack(&paid).cancel_if_delayed("reminders", reminder.as_str()).commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn cancel_if_delayed(self, queue: &str, message: impl Into<Which>) -> Self {
        self.cancel_one(queue, message.into(), true)
    }

    /// Cancels a message in every subscription that has not finished with it, and revokes its
    /// leases. The transaction fails if there is no such message.
    pub fn cancel_unfinished(self, queue: &str, message: impl Into<Which>) -> Self {
        let mut all = self.cancel(queue, message);
        all.parts
            .cancel
            .last_mut()
            .into_iter()
            .for_each(|cancel| cancel.in_any_state = true);
        all
    }

    fn cancel_one(mut self, queue: &str, message: Which, if_delayed: bool) -> Self {
        let (position, id) = message.into_position_and_id();
        // The server applies cancels before event operations. A transaction that waits for or
        // signals an event therefore cannot also cancel that event's message.
        if let Some(step) = self
            .parts
            .joins
            .iter()
            .rfind(|step| step.key == id && id.starts_with(EVENT_PREFIX))
        {
            if !if_delayed || step.kind() != v1::JoinKind::Signal {
                let problem =
                    format!("cannot cancel {id:?} after its own step; use a later transaction");
                self.build_error.get_or_insert(Error::Config(problem));
            }
            return self;
        }
        self.parts.cancel.push(v1::Cancel {
            queue: queue.to_owned(),
            position,
            id,
            if_delayed,
            in_any_state: false,
        });
        self
    }

    /// Removes a parked message from a subscription; an empty name means `default`. Messages that
    /// waited behind it become deliverable, including those parked only because they share its key.
    /// The transaction fails if the message is not parked, or is parked only because of its key. To
    /// move many, use [`Client::move_parked`](crate::Client::move_parked).
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error, Message};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let refunds = client.queue::<u64>("refunds");
    /// client.transaction().take_parked("orders", "", 7).publish(&refunds, 7).commit().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn take_parked(mut self, queue: &str, subscription: &str, position: u64) -> Self {
        let queue = queue.to_owned();
        let subscription = subscription.to_owned();
        self.parts.take_parked.push(v1::TakeParked {
            queue,
            subscription,
            position,
        });
        self
    }

    /// Writes a key to the namespace's KV store. Keys are 1 to 200 bytes, values at most 64 KiB.
    pub fn put(self, key: &str, value: impl Into<Bytes>) -> Self {
        self.put_for(key, value, None)
    }

    /// Writes a key that expires after `ttl`, with millisecond precision; at most 10 years.
    pub fn put_for(mut self, key: &str, value: impl Into<Bytes>, ttl: Option<Duration>) -> Self {
        let ttl_ms = ttl.map_or(0, |ttl| {
            u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1)
        });
        self.parts.put.push(v1::Put {
            key: key.to_owned(),
            value: value.into(),
            delete: false,
            ttl_ms,
        });
        self
    }

    /// Writes a key with a JSON-encoded value.
    pub fn put_json(self, key: &str, value: &impl Serialize) -> Self {
        self.put_json_for(key, value, None)
    }

    /// Writes a KV key that expires, like [`Transaction::put_for`], but with a JSON-encoded value.
    pub fn put_json_for(
        mut self,
        key: &str,
        value: &impl Serialize,
        ttl: Option<Duration>,
    ) -> Self {
        let value = self.ok_or_defer_error(json::encode(value).map_err(Error::Encode));
        self.put_for(key, value.unwrap_or_default(), ttl)
    }

    /// Deletes a key from the namespace's KV store.
    pub fn delete(mut self, key: &str) -> Self {
        self.parts.put.push(v1::Put {
            key: key.to_owned(),
            delete: true,
            ..v1::Put::default()
        });
        self
    }

    /// Requires the key to have this version (compare-and-swap); 0 requires it to be absent.
    pub fn require_version(self, key: &str, version: u64) -> Self {
        self.require(Condition::Version(v1::RequireVersion {
            key: key.to_owned(),
            version,
        }))
    }

    /// Requires the key to be unchanged since [`crate::Kv::get`] returned `seen`.
    pub fn require_unchanged(self, key: &str, seen: Option<&KvEntry>) -> Self {
        self.require_version(key, seen.map_or(0, |seen| seen.version))
    }

    /// Requires the key to be absent.
    pub fn require_absent(self, key: &str) -> Self {
        self.require_version(key, 0)
    }

    /// Requires the last message published to the queue to have this position; 0 requires that none
    /// was ever published.
    pub fn require_tail(self, queue: &str, position: u64) -> Self {
        self.require(Condition::Tail(v1::RequireTail {
            queue: queue.to_owned(),
            position,
        }))
    }

    /// Requires the subscription (empty means `default`) to have fewer than `length` unfinished
    /// messages.
    pub fn require_length_below(self, queue: &str, subscription: &str, length: u64) -> Self {
        let queue = queue.to_owned();
        let subscription = subscription.to_owned();
        self.require(Condition::LengthBelow(v1::RequireLengthBelow {
            queue,
            subscription,
            length,
        }))
    }

    /// Requires the delivery's lease to be still valid, without settling it. Use it for
    /// intermediate steps of a long job.
    pub fn require_held<T>(mut self, delivery: &Delivery<T>) -> Self {
        self.leases.add(delivery);
        let place = delivery.place();
        self.require(Condition::Held(v1::RequireHeld {
            queue: place.queue.clone(),
            subscription: place.subscription.clone(),
            first_position: delivery.position,
            count: 1,
            first_token: delivery.token,
        }))
    }

    fn require(mut self, condition: Condition) -> Self {
        self.parts.require.push(v1::Require {
            condition: Some(condition),
        });
        self
    }

    /// Lets the commit return while messages are still in transit to other partitions. Later
    /// transactions in the same partition cannot overtake them, but producers can.
    pub fn without_waiting_for_arrival(mut self) -> Self {
        self.parts.set_arrival(v1::Arrival::Skip);
        self
    }

    /// Stops waiting for messages to be relayed to a partition that is down or full, once `cutoff`
    /// resolves. For the nodes' protocol gateways.
    #[doc(hidden)]
    pub fn wait_for_blocked_arrival(
        mut self,
        cutoff: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        self.arrival_cutoff = Some(cutoff.boxed().shared());
        self
    }

    /// Commits the transaction. Attempts with a lost response are retried in the client's session,
    /// so the transaction is applied at most once.
    ///
    /// # Errors
    /// - [`Error::Refused`] with reason `PRECONDITION_FAILED`, `UNKNOWN_MESSAGE`, `NOT_DELAYED`,
    ///   `UNROUTABLE`, `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION`, `QUEUE_FULL`, `LIMIT_REACHED`,
    ///   `INVALID` or `NO_SPACE`: nothing was applied.
    /// - [`Error::Encode`].
    /// - [`Error::NoLeader`].
    /// - [`Error::Unknown`]: the transaction was applied either completely or not at all.
    /// - [`Error::StaleLease`] if it is a job's transaction, and the job has lost its lease.
    pub async fn commit(mut self) -> Result<Committed, Error> {
        // Boxed to keep the futures of callers small.
        Ok(results_from_wire(Box::pin(self.commit_for_jobs()).await?).0)
    }

    /// Commits, but skips messages of [`Transaction::publish_via`] that cannot be stored.
    /// `tolerance` selects which failures are skipped. The commit also succeeds if messages are
    /// still being relayed to another partition at the timeout.
    ///
    /// # Errors
    /// As for [`Transaction::commit`].
    pub async fn commit_skipping(
        mut self,
        tolerance: Tolerance,
    ) -> Result<(Committed, Skipped), Error> {
        self.parts.set_tolerance(match tolerance {
            Tolerance::Unroutable => v1::Tolerance::Unroutable,
            Tolerance::Rejected => v1::Tolerance::Rejected,
        });
        Box::pin(self.commit_for_jobs())
            .await
            .map(results_from_wire)
    }
}

fn settles_delivery<T>(lease: &v1::SettleLease, delivery: &Delivery<T>) -> bool {
    let place = delivery.place();
    let token = lease.range.as_ref().map(|range| range.first_token);
    lease.queue == place.queue
        && lease.subscription == place.subscription
        && token == Some(delivery.token)
}
