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
        /// When it is ready again.
        at_ms: u64,
    },
    /// It was parked individually, not because of its key.
    Parked {
        /// It keeps its place, and blocks the later messages of its ordering domain.
        blocks: bool,
    },
    /// It needs no further delivery.
    Done,
    /// The subscription has not scanned this message or any later one yet.
    Unseen,
}

/// A message. The model keeps it until its queue is deleted.
#[derive(Clone, Debug)]
pub struct Message {
    /// When it was published.
    pub published_at_ms: u64,
    /// The message as the publisher encoded it.
    pub bytes: Bytes,
    /// The decoded message.
    pub content: message::Message,
    /// Its priority, or 0 if it was relayed to a queue that had no priorities.
    pub priority: u32,
    /// When it is due.
    pub due_ms: u64,
    /// The TTL, counted from `due_ms`: the message's own, or else the queue's at the time of the
    /// publish. 0 means that it never expires.
    pub ttl_ms: u64,
    /// Whether no tick has processed the message's expiry yet.
    pub expiry_is_ahead: bool,
    /// A placeholder for a position that a lost message may have had.
    pub is_lost: bool,
    /// A forward rule published it, in an entry of version 2 or later.
    pub was_forwarded: bool,
    /// The bytes counted against the queue's limit on ready bytes: the body size, if the queue had
    /// that limit when the message was published.
    pub limited_bytes: u64,
}

/// The last position and token used under a queue name. A new queue with that name continues from
/// them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    /// The last position used.
    pub position: u64,
    /// The last token issued.
    pub token: u64,
}

/// A batch of messages that were published and stored together.
#[derive(Clone, Debug)]
pub struct Together {
    /// The first position.
    pub first: u64,
    /// Position after the last.
    pub end: u64,
    /// When they were published.
    pub published_at_ms: u64,
    /// The batch was found to exceed the queue's retention limits on age, size or count.
    pub is_past: bool,
}

/// A message in a subscription.
#[derive(Clone, Debug)]
pub struct Row {
    /// Its position.
    pub position: u64,
    /// Its key; may be empty.
    pub key: Bytes,
    /// Its priority; the highest goes first.
    pub priority: u32,
    /// When it is due.
    pub due_ms: u64,
    /// When it expires.
    pub expires_ms: Option<u64>,
    /// Its delivery state.
    pub at: At,
    /// Failures so far, plus one.
    pub attempt: u32,
    /// How many consecutive consumers died while holding it.
    pub deaths: u32,
    /// Number of leases, counting only entries of format version 5 or later.
    pub leases: u32,
    /// Its most recent failures that had a reason.
    pub failures: Vec<Failure>,
    /// Its id; may be empty.
    pub id: String,
    /// Its headers.
    pub headers: Vec<message::Header>,
    /// The tenant whose rate and concurrency limits the message's latest lease counted against; 0
    /// if none.
    pub tenant: u64,
    /// The progress that a consumer last reported.
    pub progress: Bytes,
    /// It no longer expires, because it was parked individually, or its TTL ran out while its key
    /// was parked.
    pub is_kept: bool,
    /// How it finished; `None` if it is unfinished, or was skipped or purged.
    pub outcome: Option<EventKind>,
    /// It was cancelled or dropped while a consumer held it.
    pub was_interrupted: bool,
}

/// A subscription.
#[derive(Clone, Debug)]
pub struct Sub {
    /// Id of its namespace.
    pub namespace: u32,
    /// Id of its queue.
    pub queue: u64,
    /// Subscriptions of a queue are numbered as they are created.
    pub id: u32,
    /// Its settings, with the defaults filled in.
    pub settings: Settings,
    /// Selects its messages; `None` selects all.
    pub filter: Option<Filter>,
    /// Its forward rules.
    pub forward: Forward,
    /// The id of the user who set the forward rules; 0 if they have no owner.
    pub owner: u64,
    /// The queue's name and the subscription's name.
    pub names: (String, String),
    /// The messages that triggered a forward rule or dead-lettering during the current command.
    pub given_up: Vec<GivenUp>,
    /// Whether the queue's dead-letter exchange applies.
    pub dead_letters: bool,
    /// Only its oldest consumer that is not passive gets messages.
    pub single_active: bool,
    /// Whether the subscription's messages are workflow runs.
    pub is_workflow: bool,
    /// How many more messages its consumers would take, as of the current publish.
    pub free_credit: u64,
    /// Whether the current entry counts leases.
    pub counts_leases: bool,
    /// The revision of its settings, filter and forward rules.
    pub revision: u64,
    /// Whether delivery is paused.
    pub is_paused: bool,
    /// Whether and how long the subscription waits for its old messages after the queue was
    /// partitioned.
    pub cut: crate::partitions::Cut,
    /// The last position used by an earlier queue of the same name. A copy of [`Queue::before`].
    pub before: u64,
    /// The message at position `p` is at index `p - 1 - before`.
    pub rows: Vec<Row>,
    /// The number of leading rows that are known to be done. Scans skip them.
    pub done_up_to: usize,
    /// The keys that are parked.
    pub parked_keys: BTreeSet<Bytes>,
    /// The token of the latest lease.
    pub last_token: u64,
    /// The lowest value for new tokens, raised after a data loss.
    pub numbers_from: u64,
    /// The consumer that the round-robin served last.
    pub served_last: u64,
    /// Consumers that have not migrated since a seek or purge, with their unrevoked leases in
    /// position order.
    pub following: BTreeMap<u64, Vec<Lease>>,
    /// Counters since it was created or last moved by a seek.
    pub counts: Counts,
    /// Its options, with the defaults filled in.
    pub options: SubOptions,
    /// Whether the subscription has ever had a rate or concurrency limit.
    pub had_limits: bool,
    /// By tenant: when its token bucket is full again, in nanoseconds, and until when it counts as
    /// empty.
    pub buckets: BTreeMap<u64, (u128, Option<u64>)>,
    /// The finished messages, by id.
    pub statuses: BTreeMap<String, crate::status::Record>,
    /// The trace events of its messages.
    pub traced: Vec<Event>,
}

/// A queue.
#[derive(Clone, Debug)]
pub struct Queue {
    /// When the newly partitioned queue is next checked for unfinished messages from before its
    /// partitioning.
    pub cut_check_ms: Option<u64>,
    /// Id of its namespace.
    pub namespace: u32,
    /// Queues are numbered as they are created.
    pub id: u64,
    /// Its own settings.
    pub settings: QueueSettings,
    /// Patterns of the subjects that are routed to it.
    pub routes: Vec<String>,
    /// The id of the user who set the routes; 0 if they have no owner.
    pub owner: u64,
    /// The revision of its settings and routes.
    pub revision: u64,
    /// When it was created.
    pub created_at_ms: u64,
    /// The last position used by an earlier, deleted queue of the same name.
    pub before: u64,
    /// The last token issued by a deleted subscription of this queue, or of an earlier queue with
    /// its name.
    pub last_token: u64,
    /// The message at position `p` is at index `p - 1 - before`.
    pub messages: Vec<Message>,
    /// The lowest value for new positions and tokens, raised after a data loss.
    pub numbers_from: u64,
    /// The stored batches.
    pub batches: Vec<Together>,
    /// The queue's subscriptions, by name.
    pub subs: BTreeMap<String, Sub>,
    /// The highest subscription number used so far.
    pub last_sub: u32,
    /// The machine may store unneeded messages until the next tick, so the first stored position
    /// must not be compared.
    pub is_unswept: bool,
    /// The trace events that apply to all subscriptions.
    pub traced: Vec<Event>,
    /// The trace's size limit was changed, so the machine may have fewer or more events.
    pub is_trace_cut: bool,
    /// Its options.
    pub declared: crate::lifetime::Declared,
    /// The backpressure error for publishes, set while the queue has too many pending copies.
    pub pressure: Option<Refusal>,
    /// Names of the headers by which waiting dead letters are grouped into routing classes.
    pub class_headers: Vec<String>,
    /// Number of purges, counting only entries of format version 7 or later.
    pub purges: u64,
    /// Set if it is partitioned.
    pub partitioning: Option<crate::partitions::Partitioning>,
    /// A workflow's runs, by position.
    pub runs: BTreeMap<u64, crate::workflows::Run>,
}

/// A consumer session.
#[derive(Clone, Debug)]
pub struct Consumer {
    /// Id of its namespace.
    pub namespace: u32,
    /// The session's name.
    pub session: Bytes,
    /// Id of its queue.
    pub queue: u64,
    /// Id of its subscription.
    pub sub: u32,
    /// How many times it has attached.
    pub generation: u64,
    /// How many messages it may hold.
    pub credit: u32,
    /// It gets no more messages while it holds this many bytes.
    pub credit_bytes: u64,
    /// How long the session survives after its stream disconnects.
    pub session_timeout_ms: u64,
    /// Whether it is disconnected, and why.
    pub away: Away,
    /// Its display name.
    pub label: String,
    /// Whether it is shared, exclusive or passive.
    pub role: quorate_machine::command::Role,
    /// Consumers with a higher priority are served first.
    pub priority: i32,
    /// When this consumer parks a message, the message is discarded instead.
    pub discards: bool,
}

/// A user.
#[derive(Clone, Debug, PartialEq)]
pub struct Known {
    /// Users are numbered as they are created.
    pub id: u64,
    /// Grows with each change of the user.
    pub revision: u64,
    /// The user's credentials and grants.
    pub user: User,
}

/// A KV entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Kept {
    /// The version of the last write.
    pub version: u64,
    /// The value.
    pub value: Bytes,
    /// When it expires.
    pub expires_ms: Option<u64>,
    /// Whether the entry is counted as an idempotency key rather than an ordinary KV key.
    pub is_record: bool,
    /// Whether the state machine wrote the entry for a fan-in or event, rather than a client.
    pub is_join: bool,
}

/// A namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Space {
    /// Namespaces are numbered in creation order from 2; `default` is 1.
    pub id: u32,
    /// The revision of its quotas.
    pub revision: u64,
    /// Its quotas.
    pub quotas: Quotas,
    /// Where positions and tokens start for a queue name without a tombstone.
    pub floor: Ends,
    /// The highest position and token of any deleted queue.
    pub top: Ends,
    /// The version of the last KV write.
    pub last_version: u64,
    /// The partition count that a queue must have for one transaction to use both its leases and
    /// this namespace's KV.
    pub key_partitions: u32,
}

/// The model's whole state. Named items of a namespace are keyed by [`crate::namespaces::path`].
#[derive(Clone, Default)]
pub struct Naive {
    /// Replicated time.
    pub now_ms: u64,
    /// Whether the current entry has version 1.
    pub is_first_version: bool,
    /// Whether the current entry is older than version 5.
    pub is_before_exchanges: bool,
    /// Whether the current entry has version 6 or later.
    pub has_outboxes: bool,
    /// Whether the current entry has version 7 or later.
    pub has_joins: bool,
    /// The id of the user who owns what the current command creates; 0 if none.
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
    /// The catalogue's revision and sync state.
    pub progress: quorate_machine::catalogue::Progress,
    /// Nodes and shards.
    pub(crate) layout: quorate_machine::command::Layout,
    /// The namespaces in data shards, by name.
    pub(crate) placements: BTreeMap<String, quorate_machine::command::Placement>,
    /// The audit log.
    pub acts: Vec<Recorded>,
    /// The consumer sessions, by id.
    pub consumers: BTreeMap<u64, Consumer>,
    /// The producer sessions, by id.
    pub producers: BTreeMap<u64, Producer>,
    /// The KV.
    pub kv: BTreeMap<String, Kept>,
    /// Exchanges and bindings, by the id of their namespace.
    pub topologies: BTreeMap<u32, crate::exchanges::Topology>,
    /// Ended consumers whose leases are not released yet, with their queue id, their subscription
    /// number, and whether they died.
    pub leaving: BTreeMap<u64, (u64, u32, bool)>,
    /// Ended consumers whose subscription was deleted, or got a new id from a seek or purge, before
    /// their leases were released.
    pub left_behind: BTreeSet<u64>,
    /// Consumers of deleted subscriptions that have not ended yet.
    pub ending: BTreeMap<u64, Consumer>,
    /// Subscriptions with more messages to assign, as queue id and subscription number.
    pub unassigned: BTreeSet<(u64, u32)>,
    /// Unfinished redrives and discards, by id, as the machine reports them.
    pub jobs: BTreeMap<u64, Job>,
    /// The dead letters and forwarded copies that the current entry created.
    pub given_up: Vec<Unsent>,
    /// The copies that wait to be forwarded.
    pub unsent: VecDeque<Unsent>,
    /// The outboxes of copies that wait for their targets, by id.
    pub outboxes: BTreeMap<u64, crate::outbox::Outbox>,
    /// The outboxes that a tick in the current entry found due.
    pub(crate) due_outboxes: Vec<u64>,
    pub(crate) last_outbox: u64,
    /// The machine's work budget per entry, if it is not the default. It determines how many queues
    /// get a routed message at once.
    pub entry_rows: Option<u64>,
    /// The queues whose copies the current transaction has deferred to later entries.
    pub(crate) deferred: BTreeSet<String>,
    /// By the id of a deleted user: who deleted it, and its last grants.
    pub(crate) heirs: BTreeMap<u64, (u64, Vec<Grant>)>,
    /// The bindings from before version 6, with the id of their namespace.
    pub(crate) old_bindings: Vec<(u32, Binding)>,
    /// The last entry's attempts to forward, each with its failure reason if it failed.
    pub forwarded: Vec<(ForwardOn, Option<&'static str>)>,
    /// The effects of the current entry.
    pub effects: Vec<Effect>,
    /// The consumers that attached with `once` in the current entry.
    pub attached_once: Vec<u64>,
    /// The steps of background work that the real machine reported and the model has not replayed
    /// yet. With `None`, the model does all work that is due.
    pub told: Option<Vec<Step>>,
    /// The steps of background work that the real machine rolled back for the current command.
    pub undone: Vec<Step>,
    /// For each remaining command of the entry, why the machine applied it only in part, and the
    /// background work that it rolled back.
    pub(crate) hints: VecDeque<(Option<crate::hints::Hint>, Vec<Step>)>,
    /// Why the real machine applied the current command only in part, or not at all.
    pub(crate) hint: Option<crate::hints::Hint>,
    /// The messages in transit between partitions.
    pub transit: crate::partitions::Transit,
    /// The shard's state as the source or target of a split.
    pub splitting: crate::split::Splitting,
    /// The messages whose outcomes workflow runs wait for.
    pub calls: Vec<crate::workflows::Call>,
    /// Step outcomes that have not been sent to their workflow runs yet.
    pub outcomes: Vec<StepOutcome>,
    /// The first mismatch between the background work that the machine reported and the model's.
    pub wrong: Option<String>,
    /// A subscription has had options, so the machine may have timers that only delete rows.
    pub had_options: bool,
    /// A deleted queue or ended producer has left rows for a tick to clean up.
    pub unswept: bool,
    /// The ids of the queues that existed when the current entry began.
    pub(crate) queues_at_start: BTreeSet<u64>,
    pub(crate) last_queue: u64,
    pub(crate) last_consumer: u64,
    pub(crate) last_producer: u64,
    pub(crate) last_node: u64,
    pub(crate) last_user: u64,
    pub(crate) last_space: u32,
    /// The highest format version that was requested.
    pub(crate) raised_to: u32,
    /// How many times the cluster recovered from losing a majority of its members.
    pub(crate) data_loss_epoch: u64,
    /// No position, token or version below this is issued any more.
    pub(crate) numbers_from: u64,
    /// For the fairness check: maps each subscription that is waiting to scan its backlog to the
    /// first other subscription that was scanned in the meantime.
    pub(crate) passed_over: BTreeMap<(u64, u32), (u64, u32)>,
}

pub(crate) fn invalid(field: &'static str) -> Refusal {
    Refusal::Invalid {
        field,
        problem: String::new().into(),
    }
}

/// Removes and returns the next step of background work that the machine reported, if it satisfies
/// the predicate.
pub(crate) fn take_step(
    told: &mut Option<Vec<Step>>,
    is_one: impl Fn(&Step) -> bool,
) -> Option<Step> {
    let told = told.as_mut()?;
    is_one(told.first()?).then(|| told.remove(0))
}
