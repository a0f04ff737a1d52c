//! The reasons for rejecting a command, with their details.

/// What is wrong with a field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The value exceeds its limit.
    #[error("at most {limit}{}{unit}, got {found}", if unit.is_empty() { "" } else { " " })]
    Over {
        /// The actual value.
        found: u64,
        /// The maximum allowed.
        limit: u64,
        /// The unit, such as `bytes` or `headers`; empty for a plain number.
        unit: &'static str,
    },
    /// The value is out of range.
    #[error("must be between {min} and {max}, got {found}")]
    NotWithin {
        /// The actual value.
        found: u64,
        /// The minimum allowed.
        min: u64,
        /// The maximum allowed.
        max: u64,
    },
    /// Any other problem with the field, as text.
    #[error("{0}")]
    Other(String),
}

impl From<String> for Problem {
    fn from(words: String) -> Self {
        Self::Other(words)
    }
}

impl From<&str> for Problem {
    fn from(words: &str) -> Self {
        Self::Other(words.to_owned())
    }
}

impl Refusal {
    pub(crate) fn not_a_workflow(queue: &str) -> Self {
        Self::Invalid {
            field: "workflow",
            problem: format!("the queue {queue:?} is not a workflow").into(),
        }
    }

    /// Refuses a field whose value exceeds `limit`. The `unit` is a word such as `bytes` or
    /// `headers`, or empty for a plain number.
    ///
    /// # Errors
    /// [`Refusal::Invalid`] with [`Problem::Over`].
    pub fn unless_at_most<T: TryInto<u64>>(
        field: &'static str,
        found: T,
        limit: T,
        unit: &'static str,
    ) -> Result<(), Self> {
        let count = |n: T| n.try_into().unwrap_or(u64::MAX);
        let found = count(found);
        let limit = count(limit);
        if found <= limit {
            return Ok(());
        }
        Err(Self::Invalid {
            field,
            problem: Problem::Over { found, limit, unit },
        })
    }
}

/// A command that was refused; it changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A field is out of its range.
    #[error("{field}: {problem}")]
    Invalid {
        /// The name of the invalid field.
        field: &'static str,
        /// What is wrong with the field, including the allowed range.
        problem: Problem,
    },
    /// No such namespace.
    #[error("namespace {0:?} does not exist")]
    UnknownNamespace(String),
    /// There is a namespace of that name.
    #[error("namespace {0:?} already exists")]
    NamespaceExists(String),
    /// A namespace cannot be deleted while it has queues or keys.
    #[error("the namespace is not empty: queues: {queues}, keys: {keys}")]
    NamespaceInUse {
        /// The number of queues that the namespace still has.
        queues: u64,
        /// The number of KV keys that the namespace still has.
        keys: u64,
    },
    /// A namespace cannot be deleted while it holds confirmed messages that wait to be relayed to
    /// the named queue.
    #[error(
        "the namespace has messages in transit for the queue {0:?}, which does not exist. Create that queue \
         to receive them, and then consume them or delete it"
    )]
    AwaitsQueue(String),
    /// A quota of the namespace is reached.
    #[error("namespace quota exceeded: {what}, at most {limit}")]
    QuotaReached {
        /// The resource that would exceed its quota.
        what: &'static str,
        /// The quota that would be exceeded.
        limit: u64,
    },
    /// No such queue.
    #[error("queue {0:?} does not exist")]
    UnknownQueue(String),
    /// No such exchange.
    #[error("exchange {0:?} does not exist")]
    UnknownExchange(String),
    /// A deletion or exclusive use is refused because the object is in use.
    #[error("{name:?} has {what}")]
    InUse {
        /// The name of the queue, exchange or namespace that is in use.
        name: String,
        /// What it still has: `consumers`, `an exclusive consumer`, `messages`, `bindings` or
        /// `exchanges`.
        what: &'static str,
    },
    /// The named queue would miss the message, because the owner of its binding or route lacks
    /// permission.
    #[error(
        "queue {0:?} should get the message, but its binding or route is stopped because its owner lacks \
         permission; restore the permission, or remove the binding or route"
    )]
    Stopped(String),
    /// A shard is down, and may hold an earlier change to the same fan-in or event. The request is
    /// refused so that it cannot overtake that change.
    #[error(
        "earlier steps of {name:?} may be waiting for shard {shard}, which is down; retry when it is back"
    )]
    StepsHeldUp {
        /// The key of the fan-in or event.
        name: String,
        /// The shard that is down.
        shard: u32,
    },
    /// The message would overtake the message of an earlier fan-in or event. That earlier message
    /// is stuck on its way to another partition.
    #[error(
        "an earlier fan-in or event for this queue and key waits for a partition which is down or full"
    )]
    BehindStep,
    /// No such subscription.
    #[error("subscription {0:?} does not exist")]
    UnknownSubscription(String),
    /// A queue of that name exists with other settings.
    #[error("queue {0:?} already exists with different settings")]
    QueueExists(String),
    /// A subscription of that name exists with other settings.
    #[error("subscription {0:?} already exists with different settings")]
    SubscriptionExists(String),
    /// Like `QueueExists` or `SubscriptionExists`, but also names the settings that differ.
    #[error("{} {name:?} already exists with different settings ({settings})", if *is_queue { "queue" } else { "subscription" })]
    SettingsDiffer {
        /// True for a queue, false for a subscription.
        is_queue: bool,
        /// The name of the queue or subscription.
        name: String,
        /// The names of the settings that differ.
        settings: String,
    },
    /// No such user.
    #[error("user {0:?} does not exist")]
    UnknownUser(String),
    /// The user has no such token.
    #[error("the user has no token {0:?}")]
    UnknownToken(String),
    /// There is a user of that name.
    #[error("user {0:?} already exists")]
    UserExists(String),
    /// The change would leave no cluster administrator with credentials.
    #[error("the change would leave the cluster without an administrator")]
    LastAdmin,
    /// The user or its grants have changed since the command was authorized.
    #[error("the user was modified concurrently")]
    AccessChanged,
    /// A shard split has moved the namespace out of this shard, or has not finished moving it here.
    #[error("the namespace is moving to another shard")]
    Moved,
    /// The settings were changed since they were read.
    #[error("the settings were modified concurrently: the revision is {current}, not {given}")]
    RevisionChanged {
        /// The revision in the command.
        given: u64,
        /// The current revision of the settings.
        current: u64,
    },
    /// A queue's last subscription cannot be deleted.
    #[error("cannot delete the last subscription of a queue")]
    LastSubscription,
    /// The position is outside what the queue stores.
    #[error("position {position} is out of range: {}", describe_stored_range(*first, *next))]
    OutOfRange {
        /// The position in the command.
        position: u64,
        /// The first position that the queue still stores.
        first: u64,
        /// The position that the queue's next message will get.
        next: u64,
    },
    /// No subscription has a message at that position.
    #[error("no subscription has a message at position {0}")]
    UnknownMessage(u64),
    /// No message with that id is in the queue.
    #[error("no message with the id {0:?} is in the queue")]
    UnknownId(String),
    /// The workflow has no run with that id.
    #[error("the workflow {workflow:?} has no run {id:?}")]
    UnknownRun {
        /// The workflow's queue.
        workflow: String,
        /// The id in the request.
        id: String,
    },
    /// The workflow run has already ended.
    #[error("the run {id:?} has already ended as {state}")]
    RunFinished {
        /// The workflow run's id.
        id: String,
        /// How the workflow run ended.
        state: quorate_terms::workflows::RunState,
    },
    /// The workflow run's journal is at its size limit.
    #[error("the journal of the run {id:?} is full: its limit is {limit} {what}")]
    JournalFull {
        /// The workflow run's id.
        id: String,
        /// The limit that was reached: `entries` or `bytes`.
        what: &'static str,
        /// The maximum number of entries or bytes in the journal.
        limit: u64,
    },
    /// The message cannot be rescheduled or cancelled, because it is already due in some
    /// subscription.
    #[error("the message at position {0} is no longer delayed")]
    NotDelayed(u64),
    /// A limit of the queue's settings is reached.
    #[error(
        "the queue is full: its limit is {limit} {what}, it holds {holds}, and the publish adds {more}"
    )]
    QueueFull {
        /// The exceeded limit: `messages` or `bytes`.
        what: &'static str,
        /// How many messages or bytes the queue's fullest subscription holds.
        holds: u64,
        /// How many messages or bytes the publish would add.
        more: u64,
        /// The queue's limit, in messages or bytes.
        limit: u64,
    },
    /// The Raft entry has reached its limit on routing or relaying work. The command can be
    /// proposed again.
    #[error("the leader is busy routing messages of this namespace")]
    Postponed,
    /// The leader has not validated the messages against this queue's current schema.
    #[error("the schema or the routes of {0:?} changed during the request")]
    Unvalidated(String),
    /// A message body violates its queue's schema. Only the leader's service reports this.
    #[error("the body{} does not match the schema of {queue:?}: {}{problem}", message_index_phrase(*.index), json_pointer_prefix(.pointer))]
    SchemaViolation {
        /// The queue's name.
        queue: String,
        /// The message's index in its batch or transaction, if that has several.
        index: Option<u32>,
        /// The offending field of the message body, as a JSON Pointer. Empty for the whole body.
        pointer: Box<str>,
        /// What is wrong with the field.
        problem: Box<str>,
    },
    /// Too many dead letters or other copies wait for their targets.
    #[error(
        "the queue is full: {messages} dead letters or other copies ({bytes} bytes) are waiting for their \
         targets; `quorate queue show` says why"
    )]
    CopiesPending {
        /// The number of dead letters and other copies that wait for their targets.
        messages: u64,
        /// The total size of the waiting copies.
        bytes: u64,
    },
    /// Too many messages wait to be relayed to another partition.
    #[error(
        "the queue is full: {messages} messages ({bytes} bytes) are waiting for partition {partition}; \
         `quorate queue show` says why"
    )]
    TransitFull {
        /// The partition that the messages wait for.
        partition: u32,
        /// The number of waiting messages.
        messages: u64,
        /// The total size of the waiting messages.
        bytes: u64,
    },
    /// The queue is partitioned, and the request must name one of its partitions.
    #[error("queue {queue:?} has {partitions} partitions, and this request needs one of them")]
    PartitionRequired {
        /// The queue's name.
        queue: String,
        /// The queue's partition count.
        partitions: u32,
    },
    /// The namespace has fewer partitions than were requested for a queue.
    #[error("the namespace has fewer than {0} partitions")]
    TooFewPartitions(u32),
    /// A transaction uses partition-local KV keys together with a lease, but the keys and the
    /// lease's queue are spread over different numbers of partitions.
    #[error(
        "the namespace's local KV keys are spread over {keys} partitions, but queue {queue:?} has {partitions}, \
         so a key would have two values"
    )]
    CrossPartition {
        /// The queue of the lease.
        queue: String,
        /// The partition count of the lease's queue.
        partitions: u32,
        /// The number of partitions over which the namespace's partition-local KV keys are spread.
        keys: u32,
    },
    /// The subscription's backlog has reached its limit, `max_lag`.
    #[error(
        "subscription {subscription} is full: {holds} of {limit} messages, and the publish adds {more}"
    )]
    LagReached {
        /// The subscription's name.
        subscription: String,
        /// The number of messages in the subscription.
        holds: u64,
        /// The number of messages that the publish would add.
        more: u64,
        /// The subscription's backlog limit, `max_lag`.
        limit: u64,
    },
    /// No queue has a route for the subject.
    #[error("no queue has a route that matches the subject {0:?}")]
    Unroutable(String),
    /// A precondition of a transaction does not hold.
    #[error("{part} {nth} failed: {found}")]
    PreconditionFailed {
        /// The part of the transaction that has the precondition.
        part: Part,
        /// The index of the failed item in that part of the transaction, counted from 0.
        nth: u32,
        /// What was found instead of the required state.
        found: Found,
    },
    /// A limit of [`crate::limits`] is reached.
    #[error("limit reached: at most {limit} {}", describe_limit(what))]
    LimitReached {
        /// What is limited.
        what: &'static str,
        /// The value of the limit.
        limit: u64,
    },
    /// No such producer session: it expired, was closed, or never existed.
    #[error("unknown producer session: it expired or was closed")]
    UnknownProducer,
    /// The producer session was reopened with a newer epoch.
    #[error(
        "producer fenced: the session was reopened with epoch {current}, and this producer has epoch {given}"
    )]
    ProducerFenced {
        /// The epoch in the command.
        given: u64,
        /// The session's epoch.
        current: u64,
    },
    /// Another client has opened the producer session since this one held it.
    #[error("producer fenced: another client opened the session (epoch {epoch})")]
    ProducerTaken {
        /// The session's epoch.
        epoch: u64,
    },
    /// The producer's sequence numbers have a gap: a batch before this one is missing.
    #[error(
        "sequence number {given} does not follow {last}: an earlier batch is missing or was rejected"
    )]
    SequenceGap {
        /// First sequence number in the command.
        given: u64,
        /// The session's last sequence number.
        last: u64,
    },
    /// The producer resent messages whose receipts it had already acknowledged.
    #[error(
        "sequence number {given} was resent, but receipts up to {acked} were acknowledged and discarded"
    )]
    ReceiptForgotten {
        /// First sequence number in the command.
        given: u64,
        /// The highest acknowledged sequence number.
        acked: u64,
    },
    /// No such consumer session: it ended, or never existed.
    #[error("unknown consumer session: it has ended")]
    UnknownConsumer,
    /// The consumer session was reattached with a newer generation.
    #[error("consumer fenced: the session was reattached (generation {current}, not {given})")]
    ConsumerFenced {
        /// The generation in the command.
        given: u64,
        /// The session's generation.
        current: u64,
    },
    /// The lease is not current: it expired, was revoked or settled.
    #[error("the lease is no longer valid: it expired, was revoked, or was settled")]
    StaleLease,
    /// The message is not leased, and never was under this token.
    #[error("the message was never leased under this token")]
    NeverLeased,
}

/// Describes the stored positions, for an out-of-range error.
fn describe_stored_range(first: u64, next: u64) -> String {
    let last = next.saturating_sub(1);
    if first > last {
        return format!("the queue stores no messages, and the next position is {next}");
    }
    format!("the queue stores positions {first} to {last}, and the next position is {next}")
}

/// A part of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Part {
    /// The transaction's preconditions: [`crate::command::Transact::require`].
    Require,
    /// The leases that the transaction settles: [`crate::command::Transact::settle`].
    Settle,
    /// The parked messages that the transaction removes: [`crate::command::Transact::take_parked`].
    TakeParked,
}

impl std::fmt::Display for Part {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Require => "requirement",
            Self::Settle => "settle",
            Self::TakeParked => "parked message",
        })
    }
}

/// The actual state when a precondition fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, thiserror::Error)]
pub enum Found {
    /// The KV key's version, or 0 if the key is absent.
    #[error("{}", describe_version(*.0))]
    Version(u64),
    /// The last position of the queue.
    #[error("the last position of the queue is {0}")]
    Tail(u64),
    /// How many messages the subscription has.
    #[error("the subscription's backlog is {0}")]
    Length(u64),
    /// The lease on the message at this position is not current. The message is not leased, has
    /// another token, or is held by a different consumer than the rest of the range.
    #[error(
        "the lease of the message at position {0} is not current: it expired, was revoked, or was settled"
    )]
    NotHeld(u64),
    /// The message at this position is not parked. This includes a message that is only held behind
    /// a parked message with the same key.
    #[error(
        "the message at position {0} is not parked: it was redriven or discarded, or never was"
    )]
    NotParked(u64),
}

fn describe_version(version: u64) -> String {
    if version == 0 {
        "the key is absent".into()
    } else {
        format!("the key has version {version}")
    }
}

/// Rewords the name of a limit for error messages. Clients still receive `what` unchanged in the
/// error details.
fn describe_limit(what: &str) -> &str {
    if what.starts_with("rows that a transaction") {
        "stored records accessed by one transaction; split it into smaller transactions"
    } else if what.starts_with("rows in which a publish") {
        "deduplication lookups in one publish; publish fewer messages at once"
    } else if what.starts_with("leases that are held while") {
        "leased messages during a purge; first seek each subscription to the latest message to revoke leases"
    } else if what.starts_with("subscriptions that the publishes") {
        "subscriptions receiving messages from one transaction"
    } else if what.starts_with("queues whose routes begin") {
        "queues with routes that start with the same subject segment"
    } else {
        what
    }
}

fn message_index_phrase(index: Option<u32>) -> String {
    index.map_or_else(String::new, |index| format!(" of message {index}"))
}

fn json_pointer_prefix(pointer: &str) -> String {
    match pointer {
        "" => String::new(),
        _ => format!("{pointer}: "),
    }
}
