//! Transactions: check preconditions, then settle, publish and write keys atomically.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_machine::command::{
    Address, AddressKind, Cancel, IDEMPOTENCY_PREFIX, Join, Op, Publish, PublishTo, Put, QuotaUse,
    Record, Report, Require, SCHEDULE_PREFIX, SettleLease, TakeParked, Transact,
};
use quorate_machine::limits::{SETTLE_RANGES_MAX, TRANSACTION_MESSAGES_MAX, TRANSACTION_PARTS_MAX};
use quorate_machine::read;
use quorate_machine::reply::{Refusal, Span, Transacted};
use quorate_machine::versions::OUTBOXES;
use quorate_simpoint::buggify;
use quorate_terms::mqtt::{PACKETS_PREFIX, SESSION_PREFIX};
use tokio::time::Instant;

use super::produce::pack_with;
use super::settle::{Range, Reasons, check_at_most, to_command_range};
use crate::error::CommandError;
use crate::partitions::relay::CALL_WAIT;
use crate::shards::{Shard, Throttle};
use crate::traces::Traced;
use crate::{Context, Service, validate_and_authorize};

/// The memory overhead of each part of an in-flight transaction, in addition to its own bytes. It
/// covers both the request and the command.
const PART_BYTES: usize = 256;
/// How often to check whether a relay to another partition is blocked, while a response waits for
/// that relay.
const BLOCKED_POLL: Duration = Duration::from_millis(10);

/// Whether a response waits for the messages that are relayed to other partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    /// The response waits, and fails with [`CommandError::InTransit`] if the messages take too
    /// long.
    Required,
    /// The response waits for a limited time unless the relay is blocked, and succeeds even if the
    /// messages have not arrived.
    UnlessBlocked,
    /// The response does not wait.
    Skip,
}

/// A set of operations that apply atomically.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Transaction {
    /// The producer session that deduplicates retries of the transaction.
    pub producer: u64,
    /// The session's epoch.
    pub epoch: u64,
    /// Number of the transaction in its session.
    pub seq: u64,
    /// The client has received the responses up to this sequence number.
    pub acked_seq: u64,
    /// The preconditions.
    pub require: Vec<Require>,
    /// The leases to settle: queue, subscription and range.
    pub settle: Vec<(String, String, Range)>,
    /// The delayed messages to cancel.
    pub cancel: Vec<Cancel>,
    /// Parked messages that are taken out of their subscriptions.
    pub take_parked: Vec<TakeParked>,
    /// The encoded messages to publish, by queue.
    pub publish: Vec<(String, Vec<Bytes>)>,
    /// The keys to write.
    pub put: Vec<Put>,
    /// Changes to fan-ins and events, such as a finished part or a signal.
    pub joins: Vec<Join>,
    /// Entries for the journal of a workflow run.
    pub record: Option<Box<Record>>,
    /// Connects some of the batches in `publish` with workflow runs.
    pub addresses: Vec<Address>,

    /// Which routing failures do not fail the transaction, as a
    /// [`Tolerance`](quorate_machine::command::Tolerance).
    pub tolerance: i32,
    /// The encoded size of the request, in bytes.
    pub bytes: usize,
}

/// Rejects a reserved key, which only the node may write.
pub(crate) fn check_key(put: &Put) -> Result<(), Refusal> {
    let key = &put.key;
    let problem = match key {
        _ if key.starts_with(SCHEDULE_PREFIX) => {
            format!("{key:?} is reserved for a schedule; use the schedule API to change it")
        }
        _ if key.starts_with(IDEMPOTENCY_PREFIX) => {
            format!("{key:?} is reserved for an idempotency key")
        }
        _ if key.starts_with(quorate_terms::names::KAFKA_PREFIX) => {
            format!("{key:?} is reserved for Kafka groups and transactions, and for schemas")
        }
        _ if key.starts_with(SESSION_PREFIX) && !put.delete => {
            format!("{key:?} is reserved for an MQTT session, and can only be deleted")
        }
        _ => return Ok(()),
    };
    Err(Refusal::Invalid {
        field: "key",
        problem: problem.into(),
    })
}

/// How many parts a transaction has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of preconditions.
    pub require: usize,
    /// The number of leases to settle.
    pub settle: usize,
    /// Messages that are cancelled.
    pub cancel: usize,
    /// Parked messages that are taken out of their subscriptions.
    pub take_parked: usize,
    /// Batches of messages.
    pub publish: usize,
    /// Messages in all batches.
    pub messages: usize,
    /// Keys that are written.
    pub put: usize,
    /// Changes to fan-ins and events.
    pub joins: usize,
    /// The workflow record, if any, and its journal entries.
    pub record: usize,
}

impl Counts {
    /// Checks the counts against their limits. Protocol front ends call this before they decode the
    /// parts, so that an oversized request costs no work.
    ///
    /// # Errors
    /// A count exceeds its limit.
    pub fn check(&self) -> Result<(), Refusal> {
        check_at_most("require", self.require, TRANSACTION_PARTS_MAX)?;
        check_at_most("settle", self.settle, SETTLE_RANGES_MAX)?;
        check_at_most("cancel", self.cancel, TRANSACTION_PARTS_MAX)?;
        check_at_most("take_parked", self.take_parked, TRANSACTION_PARTS_MAX)?;
        check_at_most("publish", self.publish, TRANSACTION_PARTS_MAX)?;
        check_at_most("publish", self.messages, TRANSACTION_MESSAGES_MAX)?;
        check_at_most("joins", self.joins, TRANSACTION_PARTS_MAX)?;
        check_at_most("put", self.put, TRANSACTION_PARTS_MAX)
    }

    fn sum(&self) -> usize {
        let taken = self.settle + self.cancel + self.take_parked;
        self.require + taken + self.publish + self.messages + self.put + self.joins + self.record
    }
}

impl Transaction {
    pub(crate) fn counts(&self) -> Counts {
        Counts {
            require: self.require.len(),
            settle: self.settle.len(),
            cancel: self.cancel.len(),
            take_parked: self.take_parked.len(),
            publish: self.publish.len(),
            messages: self
                .publish
                .iter()
                .map(|(_, messages)| messages.len())
                .sum(),
            put: self.put.len(),
            joins: self.joins.len(),
            record: self.record.as_ref().map_or(0, |it| 1 + it.entries.len()),
        }
    }

    pub(crate) fn check_not_empty(&self) -> Result<(), Refusal> {
        match self.counts().sum() {
            0 => Err(Refusal::Invalid {
                field: "transaction",
                problem: "must not be empty".into(),
            }),
            _ => Ok(()),
        }
    }

    /// Builds a command with only the parts that the permission check needs. Messages are included
    /// only if they are routed by subject or through exchanges.
    pub(crate) fn permission_outline(&self, namespace: &str) -> Transact {
        let lease = |(queue, ..): &(String, _, _)| SettleLease {
            queue: queue.clone(),
            ..SettleLease::default()
        };
        let batch = |(queue, messages): &(String, Vec<Bytes>)| {
            let (lengths, messages) = Publish::pack(
                if ["", quorate_terms::routing::EXCHANGES].contains(&queue.as_str()) {
                    messages
                } else {
                    &[]
                },
            );
            PublishTo {
                queue: queue.clone(),
                lengths,
                messages,
                attributes: 0,
            }
        };
        Transact {
            namespace: namespace.into(),
            require: self.require.clone(),
            settle: self.settle.iter().map(lease).collect(),
            cancel: self.cancel.clone(),
            take_parked: self.take_parked.clone(),
            publish: self.publish.iter().map(batch).collect(),
            put: self.put.clone(),
            joins: self.joins.clone(),
            record: self.record.clone(),
            addresses: self.addresses.clone(),
            ..Transact::default()
        }
    }

    /// The client ids of the MQTT sessions whose KV keys the transaction deletes. Such a
    /// transaction is refused if it contains anything but deletions. The sessions are ended before
    /// it commits, so it must have no part that could still fail.
    fn ended_mqtt_sessions(&self) -> Result<BTreeSet<&str>, Refusal> {
        let deletes = self.put.iter().filter(|put| put.delete);
        let ended = (deletes.clone()).filter_map(|put| put.key.strip_prefix(SESSION_PREFIX));
        let ended = BTreeSet::from_iter(ended);
        if ended.is_empty() || deletes.count() == self.counts().sum() {
            return Ok(ended);
        }
        Err(Refusal::Invalid {
            field: "key",
            problem: "an MQTT session cannot be deleted with a condition, or with other changes"
                .into(),
        })
    }

    /// The transaction's memory use while in flight, in bytes.
    fn memory_cost(&self) -> usize {
        self.bytes + self.counts().sum() * PART_BYTES
    }

    /// Whether the transaction stores new data. Acks and deletes do not, so they keep working when
    /// the disk is full.
    fn needs_disk_space(&self) -> bool {
        let grows = |record: &Record| !record.entries.is_empty() || !record.value.is_empty();
        // A forced cancel of a workflow run does not count as a publish, because it stores no
        // message. It is the only way to end a run on a full disk.
        let forced = self
            .addresses
            .iter()
            .filter(|it| it.kind() == AddressKind::ForceCancel);
        self.publish.len() > forced.count()
            || !self.joins.is_empty()
            || self.put.iter().any(|put| !put.delete) && !self.only_records_mqtt_packets()
            || self.record.as_deref().is_some_and(grows)
    }

    /// Whether the transaction stores nothing but a few MQTT packet ids. A QoS 2 subscriber must
    /// store them to drain its queue, even on a full disk.
    fn only_records_mqtt_packets(&self) -> bool {
        let is_record = |put: &Put| put.key.starts_with(PACKETS_PREFIX) && put.value.len() <= 4096;
        matches!(&self.put[..], [put] if is_record(put)) && self.publish.is_empty()
    }

    /// How long the transaction may be throttled while a shard split copies its namespace.
    fn throttle_patience(&self) -> Duration {
        match (self.needs_disk_space(), self.settle.is_empty()) {
            (false, _) => Duration::ZERO,
            (true, false) => Throttle::LEASE_WAIT_MAX,
            (true, true) => Throttle::WAIT_MAX,
        }
    }

    fn into_command(
        self,
        shard: &Shard,
        namespace: String,
        mut reasons: Reasons,
    ) -> Result<Transact, Refusal> {
        let quota_use = match self.only_records_mqtt_packets() {
            true => QuotaUse::Reserve,
            false => QuotaUse::Normal,
        };
        let reports = (0..).zip(&self.settle).filter_map(|(nth, (.., range))| {
            Some(Report {
                nth,
                value: range.report.clone()?,
            })
        });
        // Drop results and progress before format version 6. They belong in message statuses, and
        // older versions keep none.
        let reports = reports
            .filter(|_| shard.replica.written_version() >= OUTBOXES)
            .collect();
        let failures = (0..)
            .zip(&self.settle)
            .filter(|(_, (.., range))| range.is_failure);
        let failures = failures.map(|(nth, _)| nth).collect();
        let settle = self.settle.into_iter().map(|(queue, subscription, range)| {
            let range = to_command_range(range, &mut reasons);
            SettleLease {
                queue,
                subscription,
                range,
            }
        });
        let settle = settle.collect();
        let publish = (0..).zip(self.publish).map(|(nth, (queue, messages))| {
            let is_step = |it: &Address| it.nth == nth && it.kind() == AddressKind::Step;
            let is_step = self.addresses.iter().any(is_step);
            let (lengths, messages, attributes) = pack_with(&messages, shard, is_step)?;
            Ok(PublishTo {
                queue,
                lengths,
                messages,
                attributes,
            })
        });
        let publish = publish.collect::<Result<_, Refusal>>()?;
        let Self {
            producer,
            epoch,
            seq,
            acked_seq,
            require,
            cancel,
            take_parked,
            put,
            joins,
            tolerance,
            record,
            addresses,
            ..
        } = self;
        let reasons = reasons.into_list();
        Ok(Transact {
            quota_use: quota_use.into(),
            namespace,
            producer,
            epoch,
            seq,
            acked_seq,
            require,
            settle,
            publish,
            put,
            reasons,
            cancel,
            take_parked,
            tolerance,
            reports,
            joins,
            record,
            addresses,
            failures,
            ..Transact::default()
        })
    }
}

impl Service {
    /// Executes a transaction.
    ///
    /// # Errors
    /// Nothing was applied, unless the error is [`CommandError::Unknown`] or
    /// [`CommandError::InTransit`].
    pub async fn transact(
        &self,
        context: &Context,
        transaction: Transaction,
    ) -> Result<Transacted, CommandError> {
        self.transact_with(context, transaction, Arrival::Required)
            .await
    }

    /// Like [`Service::transact`], with a choice of how long to wait for relays. The result has
    /// `transit` only if messages may not have arrived yet.
    ///
    /// # Errors
    /// As for [`Service::transact`].
    pub async fn transact_with(
        &self,
        context: &Context,
        transaction: Transaction,
        arrival: Arrival,
    ) -> Result<Transacted, CommandError> {
        transaction.put.iter().try_for_each(check_key)?;
        self.commit_with(context, transaction, arrival).await
    }

    /// Like [`Service::transact`], but may also write reserved keys.
    pub(crate) async fn commit(
        &self,
        context: &Context,
        transaction: Transaction,
    ) -> Result<Transacted, CommandError> {
        self.commit_with(context, transaction, Arrival::Required)
            .await
    }

    /// Checks a transaction's size, and applies the publish rate limit. Also removes forged user
    /// ids, and checks the transaction's changes to fan-ins and events.
    async fn throttle_and_check(
        &self,
        context: &Context,
        transaction: &mut Transaction,
    ) -> Result<(), CommandError> {
        transaction.counts().check()?;
        let continuations = transaction
            .joins
            .iter()
            .filter(|join| !join.queue.is_empty())
            .count();
        self.throttle_publish(
            context,
            (transaction.counts().messages + continuations) as u64,
        )
        .await?;
        for (_, messages) in &mut transaction.publish {
            context
                .principal()
                .remove_false_user_ids(context.namespace(), messages);
        }
        if transaction.removed_names().next().is_some() {
            Box::pin(self.check_removal_order(context, transaction)).await?;
        }
        if !transaction.joins.is_empty() {
            Box::pin(self.check_and_locate_joins(context, transaction)).await?;
        }
        Ok(())
    }

    async fn commit_with(
        &self,
        context: &Context,
        mut transaction: Transaction,
        arrival: Arrival,
    ) -> Result<Transacted, CommandError> {
        self.throttle_and_check(context, &mut transaction).await?;
        let _locks = (self.end_mqtt_sessions(context, transaction.ended_mqtt_sessions()?)).await?;
        let is_routed = transaction
            .publish
            .iter()
            .any(|(queue, _)| queue == quorate_terms::routing::EXCHANGES);
        let routes = match context.namespace().contains('@') {
            true => Box::pin(self.probe_transaction(context, &mut transaction)).await?,
            false => Default::default(),
        };
        // Validate the message bodies before taking an admission permit. Holding the permit during
        // validation would delay other namespaces.
        let validated = self
            .validate_transaction(context, &transaction, &routes)
            .await?;
        let cost = transaction.memory_cost();
        let patience = transaction.throttle_patience();
        let permit = context
            .served()?
            .admit(context.owner(), context.namespace(), cost, patience)
            .await?;
        let shard = self.shard(context)?;
        let keeps_report = |(queue, sub, range): &(String, String, Range)| {
            let options =
                || read::sub_options(&shard.state().read(), context.namespace(), queue, sub);
            range.report.is_some() && options().is_ok_and(|options| options.keep_status_ms != 0)
        };
        if transaction.needs_disk_space() || transaction.settle.iter().any(keeps_report) {
            self.check_disk_space(shard)?;
        }
        let since = Instant::now();
        let tracer = &self.0.tracer;
        let stored: Vec<Traced> = transaction
            .publish
            .iter()
            .map(|(queue, messages)| tracer.find_traced(queue, messages))
            .collect();
        let settled = transaction
            .settle
            .iter()
            .map(|(queue, subscription, range)| {
                let subscription = if subscription.is_empty() {
                    "default"
                } else {
                    subscription
                };
                tracer.find_settling(context, queue, subscription, [range])
            });
        let settled: Vec<Traced> = settled.collect();
        let reasons = self.reason_set(shard, transaction.settle.iter().map(|(_, _, range)| range));
        let command = transaction.into_command(shard, context.namespace().into(), reasons)?;
        let command = Transact {
            routes: routes.subjects,
            exchange_routes: routes.exchanges,
            validated,
            ..command
        };
        let command = validate_and_authorize(context, command.into())?;
        if let Some(Op::Transact(checked)) = command.op() {
            let served = context.served()?;
            served.key_use.record(checked);
            served.order_hazards.record(checked);
        }
        let concerns_runs = |it: &Transact| it.record.is_some() || !it.addresses.is_empty();
        let may_be_postponed =
            is_routed || matches!(command.op(), Some(Op::Transact(it)) if concerns_runs(it));
        let again = may_be_postponed.then(|| command.clone());
        let mut done = match (
            self.propose_with::<Transact>(context, command, permit)
                .await,
            again,
        ) {
            (Err(CommandError::Refused(Refusal::Postponed)), Some(command)) => {
                Box::pin(self.propose_postponed(context, command, cost)).await?
            }
            (done, _) => done?,
        };
        self.finish_routing(context, &done).await?;
        for traced in settled {
            tracer.report_settled(context, traced, since);
        }
        for (nth, traced) in (0..).zip(stored) {
            let placed = done.published.iter().find(|placed| placed.nth == nth);
            let positions = placed.map_or(&[][..], |placed| &placed.positions);
            tracer.report_stored(context, traced, positions, since);
        }
        done.transit = self.await_arrival(context, done.transit, arrival).await?;
        if buggify("node/transactions/lose_answer") {
            return Err(CommandError::Unknown);
        }
        Ok(done)
    }

    /// Waits until a fan-out that spans several Raft entries has reached its target queues, and
    /// counts unroutable messages.
    async fn finish_routing(
        &self,
        context: &Context,
        done: &Transacted,
    ) -> Result<(), CommandError> {
        if done.fan_out != 0 {
            Box::pin(self.await_fan_out(context, done.fan_out)).await?;
        }
        if !done.duplicate && !done.unroutable.is_empty() {
            self.0.meters.add_unroutable(done.unroutable.len() as u64);
        }
        Ok(())
    }

    /// Waits, as `arrival` specifies, for the messages that are relayed to other partitions. `span`
    /// has their relay sequence numbers, and is returned if they may not have arrived yet.
    async fn await_arrival(
        &self,
        context: &Context,
        span: Option<Span>,
        arrival: Arrival,
    ) -> Result<Option<Span>, CommandError> {
        if span.is_none() || arrival == Arrival::Skip {
            return Ok(span);
        }
        if arrival == Arrival::Required {
            return self
                .await_transit(context, span, CALL_WAIT)
                .await
                .map(|()| None);
        }
        let served = context.served()?;
        let is_blocked = || span.is_some_and(|span| served.is_blocked(span).unwrap_or(true));
        let deadline = Instant::now() + CALL_WAIT;
        loop {
            match self.await_transit(context, span, BLOCKED_POLL).await {
                Ok(()) => return Ok(None),
                Err(CommandError::InTransit(_)) if !is_blocked() && Instant::now() < deadline => {}
                Err(_) => return Ok(span),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_delays_only_new_data_and_lease_holders_only_briefly() {
        let patience = |publishes, settles| {
            let transaction = Transaction {
                publish: vec![Default::default(); publishes],
                settle: vec![Default::default(); settles],
                ..Transaction::default()
            };
            transaction.throttle_patience().as_millis()
        };
        let found = [patience(0, 1), patience(1, 1), patience(1, 0)];
        assert_eq!(found, [0, 50, 1000]);
    }
}
