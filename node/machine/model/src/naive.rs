//! The reference model's state: namespaces, queues, subscriptions and messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_machine::command::{
    Away, Binding, Filter, Forward, ForwardOn, Grant, QueueSettings, Quotas, Recorded, Settings,
    SubOptions, User,
};
use quorate_machine::effect::{Effect, Lease};
use quorate_machine::message;
use quorate_machine::read::Counts;
use quorate_machine::reply::Refusal;
use quorate_machine::tables::Failure;
use quorate_machine::work::Step;

use crate::event::Event;
use crate::given_up::{GivenUp, Unsent};
use crate::job::Job;
pub use crate::producer::Producer;

/// Where a message stands in a subscription.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum At {
    /// It is not due yet.
    Delayed,
    /// It could be leased, unless its key is parked.
    Ready,
    /// A consumer holds it.
    Leased {
        /// Which.
        consumer: u64,
        /// The lease's token.
        token: u64,
        /// When the lease ends.
        deadline_ms: u64,
    },
    /// It waits for its backoff.
    Retrying {
        /// When it is ready again.
        at_ms: u64,
    },
    /// It was parked itself, not with its key.
    Parked {
        /// It keeps its place, and what is behind it in its domain waits.
        blocks: bool,
    },
    /// It is gone.
    Done,
    /// It was not looked at yet; neither was what comes after it.
    Unseen,
}

/// A message, until its queue is deleted.
#[derive(Clone, Debug)]
pub struct Message {
    /// When it was published.
    pub published_at_ms: u64,
    /// As it was encoded by the publisher.
    pub bytes: Bytes,
    /// What the bytes say.
    pub content: message::Message,
    /// When it is due.
    pub due_ms: u64,
    /// How long after that it expires: its own word, or the queue's when it was published. 0: never.
    pub ttl_ms: u64,
    /// No tick has passed over its expiry yet.
    pub expiry_is_ahead: bool,
    /// It was never published: its position may have been that of a message which was lost.
    pub is_lost: bool,
    /// A forward rule published it, in an entry of version 2 or later.
    pub was_forwarded: bool,
    /// What it counts against a limit on ready bytes: its body, if the queue had that limit when it came.
    pub limited_bytes: u64,
}

/// What positions and tokens of a name go on from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    /// The last position that there was.
    pub position: u64,
    /// The last token that there was.
    pub token: u64,
}

/// Messages that were published together, and are stored together.
#[derive(Clone, Debug)]
pub struct Together {
    /// Position of the first.
    pub first: u64,
    /// Position after the last.
    pub end: u64,
    /// When they were published.
    pub published_at_ms: u64,
    /// They were found to be beyond the queue's bounds of age, size or number.
    pub is_past: bool,
}

/// A message in a subscription.
#[derive(Clone, Debug)]
pub struct Row {
    /// Its position.
    pub position: u64,
    /// Its key; may be empty.
    pub key: Bytes,
    /// 9 goes first.
    pub priority: u32,
    /// When it is due.
    pub due_ms: u64,
    /// When it expires.
    pub expires_ms: Option<u64>,
    /// Where it stands.
    pub at: At,
    /// Failures so far, plus one.
    pub attempt: u32,
    /// Consumers that died with it in hand, one after the other.
    pub deaths: u32,
    /// How often it was leased since version 5.
    pub leases: u32,
    /// Its last failures that left a reason.
    pub failures: Vec<Failure>,
    /// Its id; may be empty.
    pub id: String,
    /// Its headers.
    pub headers: Vec<message::Header>,
    /// For whom its latest lease counted; 0: nobody.
    pub tenant: u64,
    /// What a consumer reported last.
    pub progress: Bytes,
    /// It was parked itself, or its time came while its key was parked: it does not expire any more.
    pub is_kept: bool,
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
    /// Defaults filled in.
    pub settings: Settings,
    /// What it takes; none: everything.
    pub filter: Option<Filter>,
    /// What it forwards.
    pub forward: Forward,
    /// Id of the user who set that; 0: it has no owner.
    pub owner: u64,
    /// Of its queue and its own.
    pub names: (String, String),
    /// What it gave up because of the command under way, and has a rule for.
    pub given_up: Vec<GivenUp>,
    /// Whether the queue's dead-letter exchange applies.
    pub dead_letters: bool,
    /// Only its oldest consumer that is not passive gets messages.
    pub single_active: bool,
    /// How many more messages its consumers would take, as of the publish under way.
    pub free_credit: u64,
    /// Whether the current entry counts leases.
    pub counts_leases: bool,
    /// Of settings and filter.
    pub revision: u64,
    /// Whether it leases nothing.
    pub is_paused: bool,
    /// As of its queue.
    pub before: u64,
    /// The message at position p is at index p - 1 - before.
    pub rows: Vec<Row>,
    /// So many messages from the front are done: nothing below asks for them one by one.
    pub done_up_to: usize,
    /// The keys that are parked.
    pub parked_keys: BTreeSet<Bytes>,
    /// Of the last lease.
    pub last_token: u64,
    /// Tokens go on from here, if they have not come that far.
    pub numbers_from: u64,
    /// The consumer that got something last in a round.
    pub served_last: u64,
    /// Consumers that have not followed since it was moved, with the leases that they have not lost yet, in
    /// order of position.
    pub following: BTreeMap<u64, Vec<Lease>>,
    /// What became of its messages since it began or was moved last.
    pub counts: Counts,
    /// Its options, with the defaults filled in.
    pub options: SubOptions,
    /// It has or had a rate or concurrency limit.
    pub had_limits: bool,
    /// By tenant: when its bucket is full again in nanoseconds, and until when it counts as empty.
    pub buckets: BTreeMap<u64, (u128, Option<u64>)>,
    /// The finished messages, by id.
    pub statuses: BTreeMap<String, crate::status::Record>,
    /// What became of its messages.
    pub traced: Vec<Event>,
}

/// A queue.
#[derive(Clone, Debug)]
pub struct Queue {
    /// Id of its namespace.
    pub namespace: u32,
    /// Queues are numbered as they are created.
    pub id: u64,
    /// Its own settings.
    pub settings: QueueSettings,
    /// Patterns of the subjects that are routed to it.
    pub routes: Vec<String>,
    /// Id of the user who set them; 0: they have no owner.
    pub owner: u64,
    /// Of the settings.
    pub revision: u64,
    /// When it was created.
    pub created_at_ms: u64,
    /// The last position that there was under its name when it was created.
    pub before: u64,
    /// The last token that a subscription which is deleted gave out, here or before under the name.
    pub last_token: u64,
    /// The message at position p is at index p - 1 - before.
    pub messages: Vec<Message>,
    /// Positions and tokens go on from here, if they have not come that far.
    pub numbers_from: u64,
    /// Those that are stored.
    pub batches: Vec<Together>,
    /// By name.
    pub subs: BTreeMap<String, Sub>,
    /// The highest number that a subscription ever had.
    pub last_sub: u32,
    /// The machine may still store what is not needed any more, until a tick: until then nothing should ask
    /// where storage begins.
    pub is_unswept: bool,
    /// What became of its messages for all subscriptions.
    pub traced: Vec<Event>,
    /// How much its trace may have was changed: the machine may have less of it, or more.
    pub is_trace_cut: bool,
    /// Its options.
    pub declared: crate::lifetime::Declared,
    /// Why it refuses publishes, if it has too many pending copies.
    pub pressure: Option<Refusal>,
    /// The headers that tell its waiting dead letters apart.
    pub class_headers: Vec<String>,
    /// How often it was purged since version 7.
    pub purges: u64,
    /// Set if it is partitioned.
    pub partitioning: Option<crate::partitions::Partitioning>,
}

/// A consumer session.
#[derive(Clone, Debug)]
pub struct Consumer {
    /// Id of its namespace.
    pub namespace: u32,
    /// Its name.
    pub session: Bytes,
    /// Id of its queue.
    pub queue: u64,
    /// Number of its subscription.
    pub sub: u32,
    /// Counts its attaches.
    pub generation: u64,
    /// How many messages it may hold.
    pub credit: u32,
    /// It gets no more while it holds so many bytes.
    pub credit_bytes: u64,
    /// How long it outlives its stream.
    pub session_timeout_ms: u64,
    /// Where it is if it has no stream.
    pub away: Away,
    /// For people.
    pub label: String,
    /// How it counts.
    pub role: quorate_machine::command::Role,
    /// Consumers of a higher one are served first.
    pub priority: i32,
    /// What it parks is discarded.
    pub discards: bool,
}

/// A user.
#[derive(Clone, Debug, PartialEq)]
pub struct Known {
    /// Users are numbered as they are created.
    pub id: u64,
    /// Of the user.
    pub revision: u64,
    /// What it was last set to.
    pub user: User,
}

/// What is kept under a key of the KV.
#[derive(Clone, Debug, PartialEq)]
pub struct Kept {
    /// Of the write.
    pub version: u64,
    /// What was written.
    pub value: Bytes,
    /// When it is gone.
    pub expires_ms: Option<u64>,
    /// It counts as an idempotency key.
    pub is_record: bool,
    /// A step of a fan-in or an event wrote it, and no client.
    pub is_join: bool,
}

/// A namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Space {
    /// Namespaces are numbered as they are created, from 2 on; `default` has 1.
    pub id: u32,
    /// Of the quotas.
    pub revision: u64,
    /// What it may have.
    pub quotas: Quotas,
    /// What names that no queue has or had go on from.
    pub floor: Ends,
    /// The highest that a former name went on from.
    pub top: Ends,
    /// Of the last write of the KV.
    pub last_version: u64,
    /// Its KV may be used beside the leases of queues with this many partitions.
    pub key_partitions: u32,
}

/// The whole state. What has a name of its own in a namespace is found by [`crate::namespaces::path`].
#[derive(Clone, Default)]
pub struct Naive {
    /// Replicated time.
    pub now_ms: u64,
    /// The entry under way is of version 1.
    pub is_first_version: bool,
    /// Whether the current entry is older than version 5.
    pub is_before_exchanges: bool,
    /// Whether the current entry has version 6 or later.
    pub has_outboxes: bool,
    /// The current entry is of version 7 or later.
    pub has_joins: bool,
    /// Id of the user who owns what the command under way sets up; 0: none.
    pub(crate) owner: u64,
    /// By name.
    pub queues: BTreeMap<String, Queue>,
    /// What deleted queues left, by their names, with the number of the deletion.
    pub former: BTreeMap<String, (u64, Ends)>,
    /// Namespaces by name; `default` only if it is not as it was.
    pub spaces: BTreeMap<String, Space>,
    /// What deleted namespaces left, by name: their ends, and the last version of the KV.
    pub former_spaces: BTreeMap<String, (Ends, u64)>,
    /// How many names were given up.
    pub(crate) deletions: u64,
    /// By name.
    pub users: BTreeMap<String, Known>,
    /// Whether there has ever been a user.
    pub had_users: bool,
    /// How far the catalogue is.
    pub progress: quorate_machine::catalogue::Progress,
    /// Nodes and shards.
    pub(crate) layout: quorate_machine::command::Layout,
    /// The namespaces in data shards, by name.
    pub(crate) placements: BTreeMap<String, quorate_machine::command::Placement>,
    /// Administrative acts.
    pub acts: Vec<Recorded>,
    /// By id.
    pub consumers: BTreeMap<u64, Consumer>,
    /// By id.
    pub producers: BTreeMap<u64, Producer>,
    /// The KV.
    pub kv: BTreeMap<String, Kept>,
    /// Exchanges and bindings, by the id of their namespace.
    pub topologies: BTreeMap<u32, crate::exchanges::Topology>,
    /// Consumers that ended and whose leases are not released yet, with their queue and the number of their
    /// subscription, and whether they died.
    pub leaving: BTreeMap<u64, (u64, u32, bool)>,
    /// Consumers that were leaving a subscription which is gone, or has another number.
    pub left_behind: BTreeSet<u64>,
    /// Consumers of deleted subscriptions that have not ended yet.
    pub ending: BTreeMap<u64, Consumer>,
    /// Subscriptions that have more to hand out, by their queue and number.
    pub unassigned: BTreeSet<(u64, u32)>,
    /// Redrives and discards that are not through, by their ids. The machine says which.
    pub jobs: BTreeMap<u64, Job>,
    /// What the entry under way gave up.
    pub given_up: Vec<Unsent>,
    /// What waits to be forwarded.
    pub unsent: VecDeque<Unsent>,
    /// By id.
    pub outboxes: BTreeMap<u64, crate::outbox::Outbox>,
    /// Those that a tick of the current entry found due.
    pub(crate) due_outboxes: Vec<u64>,
    pub(crate) last_outbox: u64,
    /// The machine's work budget per entry, if it is not the usual one. It determines how many queues get a
    /// routed message at once.
    pub entry_rows: Option<u64>,
    /// The queues whose copies the transaction under way has left to later entries.
    pub(crate) deferred: BTreeSet<String>,
    /// By the id of a deleted user: who deleted it, and its last grants.
    pub(crate) heirs: BTreeMap<u64, (u64, Vec<Grant>)>,
    /// The bindings from before version 6, with the id of their namespace.
    pub(crate) old_bindings: Vec<(u32, Binding)>,
    /// The attempts of the last entry to forward, and why they failed.
    pub forwarded: Vec<(ForwardOn, Option<&'static str>)>,
    /// Of the entry under way.
    pub effects: Vec<Effect>,
    /// The consumers that attached once in it.
    pub attached_once: Vec<u64>,
    /// What the machine says that it got done of what was due, and the model has not done yet; none: the
    /// model does all of it.
    pub told: Option<Vec<Step>>,
    /// The steps that the machine rolled back for the current command.
    pub undone: Vec<Step>,
    /// Those of the entry's remaining commands.
    pub(crate) hints: VecDeque<(Option<crate::hints::Hint>, Vec<Step>)>,
    /// That of the current command.
    pub(crate) hint: Option<crate::hints::Hint>,
    /// Messages between partitions.
    pub transit: crate::partitions::Transit,
    /// What the machine got done that was not to be done yet.
    pub wrong: Option<String>,
    /// A subscription has had options, so the machine may have timers that only delete rows.
    pub had_options: bool,
    /// A deleted queue or ended producer waits for a tick.
    pub unswept: bool,
    pub(crate) last_queue: u64,
    pub(crate) last_consumer: u64,
    pub(crate) last_producer: u64,
    pub(crate) last_node: u64,
    pub(crate) last_user: u64,
    pub(crate) last_space: u32,
    /// The highest version that was asked for.
    pub(crate) raised_to: u32,
    /// How often the cluster went on without most of its members.
    pub(crate) data_loss_epoch: u64,
    /// No position, token or version below this is given out any more.
    pub(crate) numbers_from: u64,
    /// For each subscription that waits to examine messages: the first other one that had a turn meanwhile.
    pub(crate) passed_over: BTreeMap<(u64, u32), (u64, u32)>,
}

pub(crate) fn invalid(field: &'static str) -> Refusal {
    Refusal::Invalid {
        field,
        problem: String::new().into(),
    }
}

/// The next that the machine says that it did, if it is of a kind.
pub(crate) fn take_first(
    told: &mut Option<Vec<Step>>,
    is_one: impl Fn(&Step) -> bool,
) -> Option<Step> {
    let told = told.as_mut()?;
    is_one(told.first()?).then(|| told.remove(0))
}
