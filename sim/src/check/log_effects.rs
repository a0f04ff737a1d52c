//! Indexes the effects of committed log entries, so that checks can find the entry behind a client
//! operation.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use quorate_machine::command::{
    Batch, Cargo, CreateQueue, Op, Publish, Settings, Settle, Transact,
};
use quorate_machine::effect::Effect;
use quorate_machine::message::Message;
use quorate_machine::reply::{Outcome, Refusal, Reply};
use quorate_model::naive::{self, Naive};
use quorate_model::namespaces::{parts, path, stored};

use super::queue_copy::Copied;
use super::scheduled::Scheduled;
use crate::history::is_fully_recorded;

/// One message of a publish command.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Published {
    pub(super) index: u64,
    pub(super) queue: String,
    /// Name of the producer session, if it was known.
    pub(super) session: Option<String>,
    /// Length of the body.
    pub(super) bytes: usize,
    /// Where the message was stored, or why it was rejected.
    pub(super) outcome: Result<Stored, &'static str>,
}

/// A transaction command in the log, with its result.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Transacted {
    pub(super) index: u64,
    /// The transaction's result, or why it was rejected.
    pub(super) outcome: Result<Happened, &'static str>,
}

/// A transaction that took effect according to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Happened {
    /// The version of the unique KV key that the transaction wrote to identify itself.
    pub(super) version: u64,
    /// Whether an earlier command had already applied the transaction.
    pub(super) duplicate: bool,
}

/// A message that the log says is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) position: u64,
    /// Whether an earlier command had already stored the message.
    pub(super) duplicate: bool,
    /// Whether the position really holds this message.
    pub(super) is_there: bool,
}

/// One message of a settle command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Settled {
    pub(super) index: u64,
    /// The outcome in its wire encoding.
    pub(super) outcome: i32,
    pub(super) delay_ms: u64,
    /// Why settling this message was rejected, if it was. The outer `None` means unknown: the
    /// command named the message twice, and only one of the two was rejected.
    pub(super) refusal: Option<Option<&'static str>>,
}

/// One lease that an entry granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Leased {
    pub(super) index: u64,
    pub(super) consumer: u64,
    pub(super) position: u64,
    pub(super) attempt: u32,
    pub(super) body: Option<u64>,
    /// The lease's duration in replicated time, unless it is extended.
    pub(super) lasts_ms: u64,
}

/// A committed command, with the reference model's result for it.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Done<C> {
    pub(super) index: u64,
    pub(super) command: C,
    pub(super) outcome: Outcome,
}

/// The existing queues by name, each with its `default` subscription's settings and its creation
/// time.
pub(super) type Listing = BTreeMap<String, (Option<Settings>, u64)>;

/// Effects of committed entries, indexed by the identifiers that clients know.
#[derive(Debug, Default)]
pub(super) struct LogEffects {
    /// The namespace or partition that these effects belong to.
    pub(super) namespace: String,
    /// Published messages, by the unique number in their body.
    pub(super) publishes: BTreeMap<u64, Vec<Published>>,
    /// Transactions, by the number in the marker key that each writes.
    pub(super) transacts: BTreeMap<u64, Vec<Transacted>>,
    /// Settle results, by queue, position and lease token.
    pub(super) settles: BTreeMap<(String, u64, u64), Vec<Settled>>,
    /// Granted leases, by queue and token.
    pub(super) leases: BTreeMap<(String, u64), Vec<Leased>>,
    pub(super) creates: BTreeMap<String, Vec<Done<CreateQueue>>>,
    pub(super) deletes: BTreeMap<String, Vec<Done<()>>>,
    /// Results of opening producer sessions, by session name.
    pub(super) opens: BTreeMap<String, Vec<Done<()>>>,
    pub(super) closes: BTreeMap<String, Vec<Done<()>>>,
    /// Results of attaching consumers, by queue.
    pub(super) attaches: BTreeMap<String, Vec<Done<()>>>,
    /// Every change of the list of queues, with the index that made it.
    pub(super) listings: Vec<(u64, Listing)>,
    /// What schedules have published.
    pub(super) scheduled: Scheduled,
    pub(super) copied: Copied,
    producers: BTreeMap<u64, String>,
    consumers: BTreeMap<u64, String>,
    queues: BTreeMap<u64, String>,
}

impl LogEffects {
    pub(super) fn of(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            ..Self::default()
        }
    }

    /// Whether a command may concern this namespace. Always true for a command that names a session
    /// but no namespace, because its namespace cannot be told from the command alone.
    fn concerns(&self, op: &Op) -> bool {
        let namespace = match op {
            Op::OpenProducer(command) => Some(command.namespace.as_str()),
            Op::Publish(command) => Some(command.namespace.as_str()),
            Op::Attach(command) => Some(command.namespace.as_str()),
            Op::Transact(command) => Some(command.namespace.as_str()),
            other => other.defines().map(|(namespace, _)| namespace),
        };
        namespace.is_none_or(|namespace| stored(namespace) == self.namespace)
    }

    /// Indexes a log entry that the reference model has just applied. `answers` holds its results.
    pub(super) fn add(&mut self, index: u64, entry: &Batch, answers: &[Outcome], naive: &Naive) {
        for (command, outcome) in entry.commands.iter().zip(answers) {
            // Skip commands sent with outdated credentials: they had no effect, and their clients
            // retry.
            if let Some(op) = command
                .op
                .as_ref()
                .filter(|op| self.concerns(op))
                .filter(|_| {
                    !matches!(
                        outcome,
                        Err(Refusal::AccessChanged | Refusal::Postponed | Refusal::Moved)
                    )
                })
            {
                self.add_command(index, op, outcome, naive);
            }
        }
        let namespace = self.namespace.clone();
        let own = naive
            .queues
            .iter()
            .filter(|(path, _)| parts(path).0 == namespace);
        for (path, queue) in own.clone() {
            self.queues
                .entry(queue.id)
                .or_insert_with(|| parts(path).1.to_owned());
        }
        self.add_leases(index, naive);
        let changes = |op: &Op| match op {
            Op::Relay(relay) => relay.cargo() == Cargo::Definitions,
            other => other.defines().is_some(),
        };
        // Queues also disappear when their lifetime expires.
        let is_gone = |name: &String| !naive.queues.contains_key(&path(&namespace, name));
        let has_ended = |(_, last): &(u64, Listing)| last.keys().any(is_gone);
        if self.listings.last().is_some_and(has_ended)
            || entry
                .commands
                .iter()
                .filter_map(|command| command.op.as_ref())
                .any(changes)
        {
            let row = |(path, queue): (&String, &quorate_model::naive::Queue)| {
                let settings = queue.subs.get("default").map(|sub| sub.settings);
                (parts(path).1.to_owned(), (settings, queue.created_at_ms))
            };
            self.listings.push((index, own.map(row).collect()));
        }
    }

    fn add_command(&mut self, index: u64, op: &Op, outcome: &Outcome, naive: &Naive) {
        let done = || Done {
            index,
            command: (),
            outcome: outcome.clone(),
        };
        match op {
            Op::CreateQueue(command) => {
                let done = Done {
                    index,
                    command: command.clone(),
                    outcome: outcome.clone(),
                };
                self.creates
                    .entry(command.name.clone())
                    .or_default()
                    .push(done);
            }
            Op::DeleteQueue(command) => {
                self.deletes
                    .entry(command.name.clone())
                    .or_default()
                    .push(done());
            }
            Op::OpenProducer(command) => {
                if let Ok(Reply::ProducerOpened(opened)) = outcome {
                    self.producers
                        .insert(opened.producer, command.session.clone());
                }
                self.opens
                    .entry(command.session.clone())
                    .or_default()
                    .push(done());
            }
            Op::CloseProducer(command) => {
                if let Some(session) = self.producers.get(&command.producer) {
                    self.closes.entry(session.clone()).or_default().push(done());
                }
            }
            Op::Publish(command) if is_fully_recorded(&command.queue) => {
                self.add_publish(index, command, outcome, naive)
            }
            Op::Attach(command) => {
                if let Ok(Reply::Attached(attached)) = outcome {
                    self.consumers
                        .insert(attached.consumer, command.queue.clone());
                }
                self.attaches
                    .entry(command.queue.clone())
                    .or_default()
                    .push(done());
            }
            Op::Settle(command) => self.add_settle(index, command, outcome),
            Op::Transact(command) => self.add_transaction(index, command, outcome),
            Op::Credit(_)
            | Op::Detach(_)
            | Op::Tick(_)
            | Op::GiveNodeIds(_)
            | Op::PutLayout(_)
            | Op::PlaceNamespace(_)
            | Op::ClosePlacement(_)
            | Op::SyncCatalogue(_)
            | Op::BeginEpoch(_)
            | Op::PutUser(_)
            | Op::PutNamespace(_)
            | Op::RecordAudit(_)
            | Op::RaiseVersion(_) => {}
            // These commands need no index, because the replay against the reference model checks
            // them.
            Op::Publish(_)
            | Op::UpdateQueue(_)
            | Op::Purge(_)
            | Op::CreateSub(_)
            | Op::UpdateSub(_)
            | Op::DeleteSub(_)
            | Op::Pause(_)
            | Op::Seek(_)
            | Op::Reschedule(_)
            | Op::Unpark(_)
            | Op::DeclareQueue(_)
            | Op::RenewQueue(_)
            | Op::RemoveQueue(_)
            | Op::DeclareExchange(_)
            | Op::RemoveExchange(_)
            | Op::SetSubOptions(_)
            | Op::Bind(_) => {}
            // `relays.rs` checks these commands.
            Op::PartitionQueue(_) | Op::Relay(_) | Op::TrimRelayed(_) | Op::AvoidPartitions(_) => {}
            // The log replay checks shard splits, by comparing the moved rows in both shards.
            Op::Import(_) | Op::EndSplit(_) => {}
            // Only scripted drills send these Kafka commands, so they need no index.
            Op::CreateLog(_) | Op::UpdateLog(_) | Op::Append(_) | Op::Mark(_) | Op::TrimLog(_) => {}
        }
    }

    fn add_transaction(&mut self, index: u64, command: &Transact, outcome: &Outcome) {
        self.scheduled.add(index, command, outcome);
        self.copied.add(command, outcome);
        let number = |key: &str| {
            key.strip_prefix("t-")
                .and_then(|number| number.parse().ok())
        };
        let found = command
            .put
            .iter()
            .enumerate()
            .find_map(|(at, put)| Some((at, number(&put.key)?)));
        let Some((at, number)) = found else { return };
        let outcome = match outcome {
            Ok(Reply::Transacted(done)) => {
                let version = done.versions.get(at).copied().unwrap_or_default();
                Ok(Happened {
                    version,
                    duplicate: done.duplicate,
                })
            }
            Ok(_) => Err("NO_TRANSACTION"),
            Err(refusal) => Err(reason_code(refusal)),
        };
        self.transacts
            .entry(number)
            .or_default()
            .push(Transacted { index, outcome });
    }

    fn add_publish(&mut self, index: u64, command: &Publish, outcome: &Outcome, naive: &Naive) {
        let session = self.producers.get(&command.producer).cloned();
        let stored = naive.queues.get(&path(&self.namespace, &command.queue));
        let mut positions = match outcome {
            Ok(Reply::Published { positions, .. }) => positions
                .iter()
                .flat_map(|run| {
                    (run.first_position..)
                        .take(run.count as usize)
                        .map(|at| (at, run.duplicate))
                })
                .collect::<Vec<_>>()
                .into_iter(),
            _ => Vec::new().into_iter(),
        };
        let mut offset = 0usize;
        for length in &command.lengths {
            let end = (offset + *length as usize).min(command.messages.len());
            let bytes = command.messages.slice(offset..end);
            offset = end;
            let outcome = match outcome {
                Ok(Reply::Published { .. }) => {
                    positions
                        .next()
                        .ok_or("NO_POSITION")
                        .map(|(position, duplicate)| {
                            let there = stored.and_then(|queue| queue.find(position));
                            // If the same Raft entry deleted the queue, the stored message is gone
                            // and cannot be compared.
                            let is_there =
                                there.is_none_or(|row| is_same_message(row, &bytes, duplicate));
                            Stored {
                                position,
                                duplicate,
                                is_there,
                            }
                        })
                }
                Ok(_) => Err("NOT_A_RECEIPT"),
                Err(refusal) => Err(reason_code(refusal)),
            };
            let Some((number, length)) = body_number_and_len(&bytes) else {
                continue;
            };
            let queue = command.queue.clone();
            let session = session.clone();
            let published = Published {
                index,
                queue,
                session,
                bytes: length,
                outcome,
            };
            self.publishes.entry(number).or_default().push(published);
        }
    }

    fn add_settle(&mut self, index: u64, command: &Settle, outcome: &Outcome) {
        let Some(queue) = self.consumers.get(&command.consumer).cloned() else {
            return;
        };
        let mut refusals: BTreeMap<u64, (usize, &'static str)> = BTreeMap::new();
        if let Ok(Reply::Settled(settled)) = outcome {
            for part in &settled.refused {
                for position in (part.first_position..).take(part.count as usize) {
                    refusals
                        .entry(position)
                        .or_insert_with(|| (0, reason_code(&part.refusal)))
                        .0 += 1;
                }
            }
        }
        let named = |position: u64| {
            let names = |range: &&quorate_machine::command::SettleRange| {
                (range.first_position..range.first_position + u64::from(range.count))
                    .contains(&position)
            };
            command.ranges.iter().filter(names).count()
        };
        for range in &command.ranges {
            for at in 0..u64::from(range.count) {
                let position = range.first_position + at;
                let token = range.first_token + at;
                let refusal = match (outcome, refusals.get(&position)) {
                    (Err(refusal), _) => Some(Some(reason_code(refusal))),
                    (Ok(_), None) => Some(None),
                    (Ok(_), Some((count, reason))) if *count >= named(position) => {
                        Some(Some(*reason))
                    }
                    (Ok(_), Some(_)) => None,
                };
                let settled = Settled {
                    index,
                    outcome: range.outcome,
                    delay_ms: range.delay_ms,
                    refusal,
                };
                self.settles
                    .entry((queue.clone(), position, token))
                    .or_default()
                    .push(settled);
            }
        }
    }

    fn add_leases(&mut self, index: u64, naive: &Naive) {
        for effect in &naive.effects {
            let Effect::Assigned { consumer, lease } = effect else {
                continue;
            };
            let Some(name) = self.queues.get(&lease.queue) else {
                continue;
            };
            let queue = naive
                .queues
                .get(&path(&self.namespace, name))
                .filter(|queue| queue.id == lease.queue);
            let position = lease.first_position;
            let attempt = lease.attempt;
            let message = queue.and_then(|queue| queue.find(position));
            let body = message
                .and_then(|message| body_number_and_len(&message.bytes))
                .map(|(number, _)| number);
            let lasts_ms = lease.deadline_ms.saturating_sub(naive.now_ms);
            let leased = Leased {
                index,
                consumer: *consumer,
                position,
                attempt,
                body,
                lasts_ms,
            };
            self.leases
                .entry((name.clone(), lease.first_token))
                .or_default()
                .push(leased);
        }
    }

    /// Whether the list of queues satisfied the predicate `is` at any log index in `from..=to`.
    pub(super) fn any_listing_between(
        &self,
        from: u64,
        to: u64,
        is: impl Fn(&Listing) -> bool,
    ) -> bool {
        let begin = self.listings.partition_point(|(index, _)| *index <= from);
        let before = match begin.checked_sub(1) {
            Some(at) => is(&self.listings[at].1),
            None => is(&Listing::new()),
        };
        before
            || self.listings[begin..]
                .iter()
                .take_while(|(index, _)| *index <= to)
                .any(|(_, row)| is(row))
    }
}

/// The number at the start of a message's body and the body's length, or `None` if it has no
/// number.
pub(super) fn body_number_and_len(encoded: &Bytes) -> Option<(u64, usize)> {
    let body = Message::decode(encoded.clone()).ok()?.body;
    let number = body.first_chunk::<8>()?;
    Some((u64::from_le_bytes(*number), body.len()))
}

/// The reason code that clients receive for a refusal.
pub(super) fn reason_code(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::Invalid { .. } => "INVALID",
        Refusal::UnknownNamespace(_) => "UNKNOWN_NAMESPACE",
        Refusal::NamespaceExists(_) => "NAMESPACE_EXISTS",
        Refusal::NamespaceInUse { .. } => "NAMESPACE_IN_USE",
        Refusal::UnknownExchange(_) => "UNKNOWN_EXCHANGE",
        Refusal::InUse { .. } | Refusal::AwaitsQueue(_) => "IN_USE",
        Refusal::QuotaReached { .. } => "QUOTA_REACHED",
        Refusal::UnknownQueue(_) => "UNKNOWN_QUEUE",
        Refusal::UnknownSubscription(_) => "UNKNOWN_SUBSCRIPTION",
        Refusal::UnknownUser(_) | Refusal::UnknownToken(_) => "UNKNOWN_USER",
        Refusal::UserExists(_) => "USER_EXISTS",
        Refusal::LastAdmin => "LAST_ADMIN",
        Refusal::AccessChanged => "ACCESS_CHANGED",
        Refusal::Moved | Refusal::Unvalidated(_) => "NO_QUORUM",
        Refusal::SchemaViolation { .. } => "INVALID",
        Refusal::QueueExists(_) | Refusal::SettingsDiffer { is_queue: true, .. } => "QUEUE_EXISTS",
        Refusal::SubscriptionExists(_) | Refusal::SettingsDiffer { .. } => "SUBSCRIPTION_EXISTS",
        Refusal::RevisionChanged { .. } => "REVISION_CHANGED",
        Refusal::LastSubscription => "LAST_SUBSCRIPTION",
        Refusal::OutOfRange { .. } => "OUT_OF_RANGE",
        Refusal::UnknownMessage(_) | Refusal::UnknownId(_) => "UNKNOWN_MESSAGE",
        Refusal::NotDelayed(_) => "NOT_DELAYED",
        Refusal::LimitReached { .. } => "LIMIT_REACHED",
        Refusal::PreconditionFailed { .. } => "PRECONDITION_FAILED",
        Refusal::Postponed => "OVERLOADED",
        Refusal::Unroutable(_) => "UNROUTABLE",
        Refusal::QueueFull { .. }
        | Refusal::LagReached { .. }
        | Refusal::CopiesPending { .. }
        | Refusal::Stopped(_)
        | Refusal::StepsHeldUp { .. }
        | Refusal::BehindStep
        | Refusal::TransitFull { .. } => "QUEUE_FULL",
        Refusal::PartitionRequired { .. } => "PARTITION_REQUIRED",
        Refusal::TooFewPartitions(_) => "TOO_FEW_PARTITIONS",
        Refusal::CrossPartition { .. } => "CROSS_PARTITION",
        Refusal::UnknownProducer => "UNKNOWN_PRODUCER",
        Refusal::ProducerFenced { .. } | Refusal::ProducerTaken { .. } => "PRODUCER_FENCED",
        Refusal::SequenceGap { .. } => "SEQUENCE_GAP",
        Refusal::ReceiptForgotten { .. } => "RECEIPT_FORGOTTEN",
        Refusal::UnknownConsumer => "UNKNOWN_CONSUMER",
        Refusal::ConsumerFenced { .. } => "CONSUMER_FENCED",
        Refusal::StaleLease => "STALE_LEASE",
        Refusal::NeverLeased => "NEVER_LEASED",
        Refusal::UnknownRun { .. } => "UNKNOWN_RUN",
        Refusal::RunFinished { .. } => "RUN_FINISHED",
        Refusal::JournalFull { .. } => "JOURNAL_FULL",
    }
}

/// Whether `stored` is the message encoded in `bytes`. If the publish was a duplicate, any message
/// with the same id counts.
fn is_same_message(stored: &naive::Message, bytes: &Bytes, duplicate: bool) -> bool {
    let id = || {
        Message::decode(bytes.clone())
            .map(|message| message.id)
            .unwrap_or_default()
    };
    stored.bytes == *bytes
        || duplicate && !stored.content.id.is_empty() && stored.content.id == id()
}
