//! The reference model's state: namespaces, queues, subscriptions and messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_machine::command::{
    Away, Binding, Filter, Forward, ForwardOn, Grant, QueueSettings, Quotas, Recorded, Settings,
    StepOutcome, SubOptions, User,
};
use quorate_machine::effect::{Effect, Lease};
use quorate_machine::message;
use quorate_machine::read::Counts;
use quorate_machine::reply::Refusal;
use quorate_machine::tables::{EventKind, Failure};
use quorate_machine::work::Step;

use crate::event::Event;
use crate::given_up::{GivenUp, Unsent};
use crate::job::Job;
pub use crate::producer::Producer;

/// A message's state in a subscription.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum At {
    /// The message is not due yet.
    Delayed,
    /// The message can be leased, unless its key is parked.
    Ready,
    /// A consumer holds a lease on the message.
    Leased {
        /// The consumer's id.
        consumer: u64,
        /// The lease's token.
        token: u64,
        /// When the lease ends.
        deadline_ms: u64,
    },
    /// The message failed, and waits for its retry backoff to end.
    Retrying {
        /// When the message becomes ready again.
        at_ms: u64,
    },
    /// The message itself is parked, rather than held back because its key is parked.
    Parked {
        /// Whether the parked message keeps its place in the order, and so blocks the messages
        /// ordered after it.
        blocks: bool,
    },
    /// The message needs no further delivery.
    Done,
    /// The subscription has not scanned this message or any later one yet.
    Unseen,
}

/// A message. The model keeps it until its queue is deleted.
#[derive(Clone, Debug)]
pub struct Message {
    /// When the message was published.
    pub published_at_ms: u64,
    /// The message as the publisher encoded it.
    pub bytes: Bytes,
    /// The decoded message.
    pub content: message::Message,
    /// The message's priority, or 0 if it was relayed to a queue that had no priorities.
    pub priority: u32,
    /// When the message becomes deliverable, after any delay.
    pub due_ms: u64,
    /// The TTL, counted from `due_ms`: the message's own, or else the queue's at the time of the
    /// publish. 0 means that it never expires.
    pub ttl_ms: u64,
    /// Whether the message's expiry has yet to be processed by a tick.
    pub expiry_is_ahead: bool,
    /// Whether this is a placeholder rather than a real message. Placeholders fill the positions
    /// that are skipped after a data loss.
    pub is_lost: bool,
    /// Whether a forward rule published the message, in a Raft entry of format version 2 or later.
    pub was_forwarded: bool,
    /// How many bytes the message counts against the queue's limit on ready messages. This is the
    /// body size if the queue had that limit when the message was published.
    pub limited_bytes: u64,
}

/// The last position and token used under a queue name. A new queue with that name continues from
/// them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    /// The last message position that the deleted queue used.
    pub position: u64,
    /// The last lease token that the deleted queue issued.
    pub token: u64,
}

/// A batch of messages that were published and stored together.
#[derive(Clone, Debug)]
pub struct Together {
    /// The position of the batch's first message.
    pub first: u64,
    /// The position after the batch's last message.
    pub end: u64,
    /// When the batch was published.
    pub published_at_ms: u64,
    /// Whether the batch was found to exceed the queue's retention limits on age, size or count.
    pub is_past: bool,
}

/// One subscription's delivery state for one message.
#[derive(Clone, Debug)]
pub struct Row {
    /// The message's position in its queue.
    pub position: u64,
    /// The message's ordering key; may be empty.
    pub key: Bytes,
    /// The message's priority; the highest is delivered first.
    pub priority: u32,
    /// When the message becomes deliverable, after any delay.
    pub due_ms: u64,
    /// When the message expires, if it has a TTL.
    pub expires_ms: Option<u64>,
    /// The message's delivery state.
    pub at: At,
    /// The delivery attempt number: the failures so far, plus one.
    pub attempt: u32,
    /// How many consecutive consumers died while holding the message.
    pub deaths: u32,
    /// How often the message was leased, counting only Raft entries of format version 5 or later.
    pub leases: u32,
    /// The message's most recent failures for which a reason was given.
    pub failures: Vec<Failure>,
    /// The id that the publisher gave the message; may be empty.
    pub id: String,
    /// The message's headers.
    pub headers: Vec<message::Header>,
    /// The tenant whose rate and concurrency limits the message's latest lease counted against. 0
    /// means none.
    pub tenant: u64,
    /// The progress that a consumer last reported.
    pub progress: Bytes,
    /// Whether the message is exempt from expiry. Set when the message is parked individually, or
    /// when its TTL runs out while its key is parked.
    pub is_kept: bool,
    /// How the message finished; `None` if it is unfinished, or was skipped or purged.
    pub outcome: Option<EventKind>,
    /// Whether the message was cancelled or dropped while a consumer held it.
    pub was_interrupted: bool,
}

/// A subscription.
#[derive(Clone, Debug)]
pub struct Sub {
    /// The id of the subscription's namespace.
    pub namespace: u32,
    /// The id of the subscription's queue.
    pub queue: u64,
    /// The subscription's number within its queue, assigned in creation order.
    pub id: u32,
    /// The subscription's settings, with the defaults filled in.
    pub settings: Settings,
    /// Selects the messages that the subscription receives; `None` selects all.
    pub filter: Option<Filter>,
    /// The rules that copy failed, expired or dropped messages to other queues.
    pub forward: Forward,
    /// The id of the user who set the forward rules. 0 means that they have no owner.
    pub owner: u64,
    /// The queue's name and the subscription's name.
    pub names: (String, String),
    /// The messages that triggered a forward rule or dead-lettering during the current command.
    pub given_up: Vec<GivenUp>,
    /// Whether the queue's dead-letter exchange applies.
    pub dead_letters: bool,
    /// Whether only one consumer gets messages: the oldest that does not have the passive role.
    pub single_active: bool,
    /// Whether the subscription's messages are workflow runs.
    pub is_workflow: bool,
    /// The unused credit of the subscription's consumers, in messages, as of the current publish.
    pub free_credit: u64,
    /// Whether the current Raft entry's format version counts how often each message is leased.
    pub counts_leases: bool,
    /// The revision of the subscription's settings, filter and forward rules.
    pub revision: u64,
    /// Whether delivery is paused.
    pub is_paused: bool,
    /// Tracks the subscription's wait for older messages to finish, after an existing queue is
    /// partitioned.
    pub cut: crate::partitions::Cut,
    /// The last position used by an earlier queue of the same name. A copy of [`Queue::before`].
    pub before: u64,
    /// The message at position `p` is at index `p - 1 - before`.
    pub rows: Vec<Row>,
    /// How many messages at the front of `rows` are known to be done. Scans skip them.
    pub done_up_to: usize,
    /// The ordering keys that are parked, so that none of their messages is delivered.
    pub parked_keys: BTreeSet<Bytes>,
    /// The token of the latest lease.
    pub last_token: u64,
    /// The lower bound for new lease tokens, raised after a data loss so that none is reused.
    pub numbers_from: u64,
    /// The consumer that the round-robin served last.
    pub served_last: u64,
    /// After a seek or purge: the consumers that have not moved to the subscription's new state
    /// yet. Each maps to its leases that must still be revoked, in position order.
    pub following: BTreeMap<u64, Vec<Lease>>,
    /// The subscription's counters, since it was created or last moved by a seek.
    pub counts: Counts,
    /// The subscription's options, with the defaults filled in.
    pub options: SubOptions,
    /// Whether the subscription has ever had a rate or concurrency limit.
    pub had_limits: bool,
    /// The rate limit's token buckets, by tenant. Each has two times: when the bucket is full
    /// again, in nanoseconds, and until when it counts as empty, in milliseconds.
    pub buckets: BTreeMap<u64, (u128, Option<u64>)>,
    /// The statuses of finished messages, by message id.
    pub statuses: BTreeMap<String, crate::status::Record>,
    /// The trace events of the subscription's messages.
    pub traced: Vec<Event>,
}

/// A queue.
#[derive(Clone, Debug)]
pub struct Queue {
    /// When the newly partitioned queue is next checked for unfinished messages from before its
    /// partitioning.
    pub cut_check_ms: Option<u64>,
    /// The id of the queue's namespace.
    pub namespace: u32,
    /// The queue's id, assigned in creation order.
    pub id: u64,
    /// The queue's settings, as opposed to those of its subscriptions.
    pub settings: QueueSettings,
    /// Patterns of the subjects that are routed to the queue.
    pub routes: Vec<String>,
    /// The id of the user who set the routes. 0 means that they have no owner.
    pub owner: u64,
    /// The revision of the queue's settings and routes.
    pub revision: u64,
    /// When the queue was created.
    pub created_at_ms: u64,
    /// The last position used by an earlier, deleted queue of the same name.
    pub before: u64,
    /// The last lease token issued by a deleted subscription. Includes the subscriptions of earlier
    /// queues with the same name.
    pub last_token: u64,
    /// The message at position `p` is at index `p - 1 - before`.
    pub messages: Vec<Message>,
    /// The lower bound for new positions and lease tokens, raised after a data loss so that none is
    /// reused.
    pub numbers_from: u64,
    /// The published batches that are still stored.
    pub batches: Vec<Together>,
    /// The queue's subscriptions, by name.
    pub subs: BTreeMap<String, Sub>,
    /// The highest subscription number used so far.
    pub last_sub: u32,
    /// Whether the real state machine may keep unneeded messages until its next tick. If so, the
    /// first stored position is not compared.
    pub is_unswept: bool,
    /// The trace events that apply to all subscriptions.
    pub traced: Vec<Event>,
    /// Whether the message trace's size limit has changed. If so, the real state machine may hold
    /// fewer or more trace events than the model.
    pub is_trace_cut: bool,
    /// The queue's declared options, its owners and its expiry time.
    pub declared: crate::lifetime::Declared,
    /// The backpressure error for publishes, set while too many of the queue's messages wait to be
    /// copied to other queues.
    pub pressure: Option<Refusal>,
    /// The header names used to group waiting dead letters. Dead letters with the same routing keys
    /// and the same values for these headers are routed alike.
    pub class_headers: Vec<String>,
    /// How often the queue was purged, counting only Raft entries of format version 7 or later.
    pub purges: u64,
    /// The queue's partitioning; `None` if it is not partitioned.
    pub partitioning: Option<crate::partitions::Partitioning>,
    /// A workflow's runs, by position.
    pub runs: BTreeMap<u64, crate::workflows::Run>,
}

/// A consumer session.
#[derive(Clone, Debug)]
pub struct Consumer {
    /// The id of the consumer's namespace.
    pub namespace: u32,
    /// The session's name.
    pub session: Bytes,
    /// The id of the queue that the consumer reads.
    pub queue: u64,
    /// The id of the subscription that the consumer reads.
    pub sub: u32,
    /// How many times the consumer has attached.
    pub generation: u64,
    /// How many messages the consumer may hold.
    pub credit: u32,
    /// The consumer gets no more messages while it holds this many bytes.
    pub credit_bytes: u64,
    /// How long the session survives after its stream disconnects.
    pub session_timeout_ms: u64,
    /// Whether the consumer is disconnected, and why.
    pub away: Away,
    /// The consumer's display name.
    pub label: String,
    /// Whether the consumer is shared, exclusive or passive.
    pub role: quorate_machine::command::Role,
    /// Consumers with a higher priority are served first.
    pub priority: i32,
    /// Whether messages that this consumer parks are discarded instead of parked.
    pub discards: bool,
}

/// A user account in the reference model.
#[derive(Clone, Debug, PartialEq)]
pub struct Known {
    /// The user's id, assigned in creation order.
    pub id: u64,
    /// Grows with each change of the user.
    pub revision: u64,
    /// The user's credentials and grants.
    pub user: User,
}

/// A KV entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Kept {
    /// The key's version, assigned by its last write.
    pub version: u64,
    /// The value stored under the key.
    pub value: Bytes,
    /// When the key expires, if it has a TTL.
    pub expires_ms: Option<u64>,
    /// Whether the entry is counted as an idempotency key rather than an ordinary KV key.
    pub is_record: bool,
    /// Whether the state machine wrote the entry for a fan-in or event, rather than a client.
    pub is_join: bool,
}

/// A namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Space {
    /// The namespace's id. `default` is 1, and the others are numbered in creation order from 2.
    pub id: u32,
    /// The revision of the namespace's quotas.
    pub revision: u64,
    /// The namespace's quotas.
    pub quotas: Quotas,
    /// Where positions and lease tokens start for a new queue. Not used if a deleted queue with the
    /// same name has left a tombstone.
    pub floor: Ends,
    /// The highest position and token of any deleted queue.
    pub top: Ends,
    /// The version of the last KV write.
    pub last_version: u64,
    /// The number of partitions over which the namespace's KV keys are spread. A transaction can
    /// combine KV keys with a queue's leases only if the queue has the same partition count.
    pub key_partitions: u32,
}

/// The model's whole state. Named items of a namespace are keyed by [`crate::namespaces::path`].
#[derive(Clone, Default)]
pub struct Naive {
    /// The state machine's clock, taken from the timestamps of Raft entries.
    pub now_ms: u64,
    /// Whether the current Raft entry has format version 1.
    pub is_first_version: bool,
    /// Whether the current Raft entry's format is older than version 5, which added exchanges.
    pub is_before_exchanges: bool,
    /// Whether the current Raft entry has format version 6 or later, which added outboxes.
    pub has_outboxes: bool,
    /// Whether the current Raft entry has format version 7 or later, which added fan-ins and
    /// events.
    pub has_joins: bool,
    /// The id of the user who owns what the current command creates. 0 means no owner.
    pub(crate) owner: u64,
    /// The queues, by namespace and name.
    pub queues: BTreeMap<String, Queue>,
    /// The tombstones of deleted queues, by name, each with the number of its deletion.
    pub former: BTreeMap<String, (u64, Ends)>,
    /// Namespaces by name. `default` is present only once it has changed.
    pub spaces: BTreeMap<String, Space>,
    /// The tombstones of deleted namespaces, by name: last position and token, and last KV version.
    pub former_spaces: BTreeMap<String, (Ends, u64)>,
    /// How many queue tombstones were ever created.
    pub(crate) deletions: u64,
    /// The users, by name.
    pub users: BTreeMap<String, Known>,
    /// Whether there has ever been a user.
    pub had_users: bool,
    /// The revision of the catalogue (cluster metadata), and how far this shard's copy is
    /// synchronized.
    pub progress: quorate_machine::catalogue::Progress,
    /// The cluster's nodes and shards.
    pub(crate) layout: quorate_machine::command::Layout,
    /// The namespaces in data shards, by name.
    pub(crate) placements: BTreeMap<String, quorate_machine::command::Placement>,
    /// The audit log.
    pub acts: Vec<Recorded>,
    /// The consumer sessions, by id.
    pub consumers: BTreeMap<u64, Consumer>,
    /// The producer sessions, by id.
    pub producers: BTreeMap<u64, Producer>,
    /// The key-value store, by namespace and key.
    pub kv: BTreeMap<String, Kept>,
    /// Exchanges and bindings, by the id of their namespace.
    pub topologies: BTreeMap<u32, crate::exchanges::Topology>,
    /// The ended consumers whose leases are not released yet. Each maps to its queue id, its
    /// subscription number, and whether the consumer died.
    pub leaving: BTreeMap<u64, (u64, u32, bool)>,
    /// Ended consumers whose leases no longer need releasing. Their subscription was deleted first,
    /// or got a new id from a seek or purge.
    pub left_behind: BTreeSet<u64>,
    /// Consumers whose subscription was deleted, but whose session has not been ended yet.
    pub ending: BTreeMap<u64, Consumer>,
    /// Subscriptions with more messages to assign, as queue id and subscription number.
    pub unassigned: BTreeSet<(u64, u32)>,
    /// Unfinished jobs that redrive or discard parked messages, by the id that the real state
    /// machine reports.
    pub jobs: BTreeMap<u64, Job>,
    /// The dead letters and forwarded copies that the current entry created.
    pub given_up: Vec<Unsent>,
    /// The dead letters and forwarded copies that wait to be published to their targets.
    pub unsent: VecDeque<Unsent>,
    /// The outboxes, by id. Each holds copies of messages that their target could not accept yet.
    pub outboxes: BTreeMap<u64, crate::outbox::Outbox>,
    /// The ids of the outboxes that are due for a retry in the current Raft entry.
    pub(crate) due_outboxes: Vec<u64>,
    pub(crate) last_outbox: u64,
    /// The real state machine's work budget per Raft entry, in rows, if it is not the default. The
    /// budget limits how many queues a fan-out reaches in one entry.
    pub entry_rows: Option<u64>,
    /// The target queues of a fan-out that the current transaction has postponed to later Raft
    /// entries.
    pub(crate) deferred: BTreeSet<String>,
    /// Maps a deleted user's id to the id of the user who deleted it, and to the deleted user's
    /// last grants.
    pub(crate) heirs: BTreeMap<u64, (u64, Vec<Grant>)>,
    /// The bindings created before format version 6, with the id of their namespace.
    pub(crate) old_bindings: Vec<(u32, Binding)>,
    /// The last Raft entry's attempts to forward a message, each with its trigger and, if it
    /// failed, the reason.
    pub forwarded: Vec<(ForwardOn, Option<&'static str>)>,
    /// The effects of the current Raft entry, such as new leases.
    pub effects: Vec<Effect>,
    /// The consumers that attached in the current Raft entry with the `once` flag set.
    pub attached_once: Vec<u64>,
    /// The background work that the real state machine reported and the model has not replayed yet.
    /// `None` means that the model runs alone, and does all work that is due.
    pub told: Option<Vec<Step>>,
    /// The steps of background work that the real machine rolled back for the current command.
    pub undone: Vec<Step>,
    /// For each remaining command of the Raft entry: why the real state machine applied only part
    /// of it, and which background work was rolled back.
    pub(crate) hints: VecDeque<(Option<crate::hints::Hint>, Vec<Step>)>,
    /// Why the real machine applied the current command only in part, or not at all.
    pub(crate) hint: Option<crate::hints::Hint>,
    /// The messages that wait to be relayed between partitions, and the progress of the relays.
    pub transit: crate::partitions::Transit,
    /// The shard's state as the source or target of a split.
    pub splitting: crate::split::Splitting,
    /// The messages whose outcomes workflow runs wait for.
    pub calls: Vec<crate::workflows::Call>,
    /// Outcomes of workflow steps that have not been sent to their runs yet.
    pub outcomes: Vec<StepOutcome>,
    /// The first mismatch between the background work that the real state machine reported and what
    /// the model expected.
    pub wrong: Option<String>,
    /// Whether any subscription has had options. If so, the real state machine may have cleanup
    /// timers that the model lacks.
    pub had_options: bool,
    /// Whether a deleted queue or ended producer has left rows for a tick to clean up.
    pub unswept: bool,
    /// The ids of the queues that existed when the current entry began.
    pub(crate) queues_at_start: BTreeSet<u64>,
    pub(crate) last_queue: u64,
    pub(crate) last_consumer: u64,
    pub(crate) last_producer: u64,
    pub(crate) last_node: u64,
    pub(crate) last_user: u64,
    pub(crate) last_space: u32,
    /// The highest Raft entry format version that a command has asked to activate.
    pub(crate) raised_to: u32,
    /// How many times the cluster recovered from losing a majority of its members.
    pub(crate) data_loss_epoch: u64,
    /// The lower bound for new positions, lease tokens and KV versions, raised after a data loss so
    /// that none is reused.
    pub(crate) numbers_from: u64,
    /// Used to check that subscriptions take turns at scanning messages. The key is a subscription
    /// that waits for its turn. The value is the first subscription that got a turn in the
    /// meantime.
    pub(crate) passed_over: BTreeMap<(u64, u32), (u64, u32)>,
}

pub(crate) fn invalid(field: &'static str) -> Refusal {
    Refusal::Invalid {
        field,
        problem: String::new().into(),
    }
}

/// Removes and returns the next item of background work that the real state machine reported, if it
/// satisfies `is_one`.
pub(crate) fn take_step(
    told: &mut Option<Vec<Step>>,
    is_one: impl Fn(&Step) -> bool,
) -> Option<Step> {
    let told = told.as_mut()?;
    is_one(told.first()?).then(|| told.remove(0))
}
