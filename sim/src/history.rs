//! The history of a simulation: a chronological record of client calls, responses and message
//! deliveries.
//!
//! The simulation is single-threaded, so the recorded order is the real order. If one call's
//! response is recorded before another call's start, the two did not overlap.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use quorate_client::{
    CreatedQueue, Members, MessageState, Peeked, QueueInfo, QueueStat, ReplicaStatus, Snapshot,
};

use crate::interpose;

/// Identifies an operation by its index in invocation order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub u64);

/// Identifies an actor within one incarnation of a client process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Who {
    /// The zero-based index of the client host.
    pub client: usize,
    /// How many times the client process has started.
    pub life: u32,
    /// The zero-based index of the actor in that process.
    pub actor: u32,
}

/// How a consumer settles a lease. Durations are in milliseconds; `None` uses the subscription's
/// default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum How {
    /// Acknowledges the message.
    Ack,
    /// Reports a failure, so that the message is redelivered after a delay.
    Retry(Option<u64>),
    /// Returns the message without counting a failure, optionally with a delay.
    Release(Option<u64>),
    /// Extends the lease.
    Extend(Option<u64>),
}

/// The number of distinct keys in a queue that is ordered by key.
const KEYS: u64 = 3;

/// Whether a queue is ordered by key, according to its name.
pub(crate) fn is_keyed(queue: &str) -> bool {
    queue.starts_with("keyed-")
}

/// Whether the history records every publish to this queue. Other checks cover the remaining
/// queues.
pub(crate) fn is_fully_recorded(queue: &str) -> bool {
    !queue.starts_with("model-") && !queue.starts_with("flow-")
}

/// The key number of the message with this body number, in a queue that is ordered by key.
pub(crate) fn key_of_body(body: u64) -> u64 {
    body % KEYS
}

/// A lease that a transaction acknowledges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acked {
    /// The queue.
    pub queue: String,
    /// The message's position.
    pub position: u64,
    /// The lease's token.
    pub token: u64,
}

/// A message that a transaction publishes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sent {
    /// The queue.
    pub queue: String,
    /// The number in the message's body, which no other message has.
    pub body: u64,
    /// Length of the body, in bytes.
    pub bytes: usize,
}

/// A client request.
#[derive(Debug, Clone, PartialEq)]
pub enum Call {
    /// Creates a queue.
    CreateQueue {
        /// The queue's name.
        queue: String,
        /// Whether the queue delivers in total order.
        total: bool,
        /// Length of a lease, in milliseconds.
        lease_ms: u64,
        /// First and longest backoff, in milliseconds.
        backoff_ms: (u64, u64),
    },
    /// Deletes a queue.
    DeleteQueue {
        /// The queue's name.
        queue: String,
    },
    /// Opens a producer session.
    OpenProducer {
        /// The session's name.
        session: String,
        /// The idle time after which the session expires, in milliseconds.
        ttl_ms: u64,
    },
    /// Publishes one message.
    Publish {
        /// The producer session.
        session: String,
        /// The queue.
        queue: String,
        /// The number in the message's body, which no other message has.
        body: u64,
        /// Length of the body, in bytes.
        bytes: usize,
    },
    /// Ends a producer session.
    CloseProducer {
        /// The session's name.
        session: String,
    },
    /// Attaches a consumer.
    Attach {
        /// The queue.
        queue: String,
        /// How many unsettled messages the consumer may hold.
        credit: u32,
        /// How long the consumer's session outlives its stream, in milliseconds.
        session_timeout_ms: u64,
    },
    /// Changes how many messages a consumer may hold. This call has no response.
    Credit {
        /// The queue.
        queue: String,
        /// The new limit.
        credit: u32,
    },
    /// Settles one lease.
    Settle {
        /// The queue.
        queue: String,
        /// The message's position.
        position: u64,
        /// The lease's token.
        token: u64,
        /// The requested outcome.
        how: How,
    },
    /// Detaches a consumer.
    Detach {
        /// The queue.
        queue: String,
    },
    /// Reads a queue's statistics.
    Stat {
        /// The queue.
        queue: String,
    },
    /// Reads messages without consuming them.
    Peek {
        /// The queue.
        queue: String,
        /// The first position to read.
        from: u64,
        /// The maximum number of messages.
        count: u32,
        /// Returns only messages in this state. `None` means all messages that are not done.
        state: Option<MessageState>,
    },
    /// Commits a transaction that writes the key `t-<number>`.
    Transact {
        /// A number unique to this transaction.
        number: u64,
        /// The transaction's acknowledgements in queues that the history tracks.
        acks: Vec<Acked>,
        /// The transaction's publishes to queues that the history tracks.
        sends: Vec<Sent>,
    },
    /// Publishes messages through an exchange, in one transaction.
    PublishVia {
        /// The exchange.
        exchange: String,
        /// The number of messages.
        messages: u64,
    },
    /// Declares a queue that can be bound to exchanges, and has a dead-letter exchange.
    DeclareQueue {
        /// The queue's name.
        queue: String,
    },
    /// Receives messages from a queue that is bound to exchanges, and may reject them.
    ConsumeRouted {
        /// The queue.
        queue: String,
        /// The most messages that the call leases.
        messages: u64,
    },
    /// Reads a key of the KV.
    GetKv {
        /// The key.
        key: String,
    },
    /// Lists the queues.
    ListQueues,
    /// Shows a queue.
    ShowQueue {
        /// The queue's name.
        queue: String,
    },
    /// Lists the members.
    Members,
    /// Removes a member.
    RemoveMember {
        /// The member's name.
        name: String,
    },
    /// Transfers leadership to another member.
    TransferLeader,
    /// Takes a backup.
    Backup,
    /// Asks a member to scrub or compact its files.
    Upkeep {
        /// The member's name.
        name: String,
        /// True to scrub, false to compact.
        scrubs: bool,
    },
    /// Drains a member so that it avoids leadership, or undoes that.
    Drain {
        /// The member's name.
        name: String,
        /// True to drain, false to undo.
        drained: bool,
    },
    /// Reads the format versions that the members support.
    Version,
    /// Raises the cluster's format version.
    RaiseVersion,
    /// Asks every replica for its state.
    Status,
    /// Any other queue operation. Only the log replay checks it.
    Manage {
        /// The queue.
        queue: String,
        /// The operation's name.
        verb: &'static str,
    },
}

/// The result of a call.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    /// The call succeeded and returned no data.
    Done,
    /// The queue was created or already existed.
    Created(Box<CreatedQueue>),
    /// The producer session is open.
    Opened {
        /// The session's last stored sequence number.
        last_seq: u64,
    },
    /// The message is stored.
    Receipt {
        /// The message's position in the queue.
        position: u64,
        /// Whether an earlier attempt had already stored the message.
        duplicate: bool,
    },
    /// The transaction committed.
    Transacted {
        /// The version of the KV key that the transaction wrote.
        version: u64,
        /// The positions of the transaction's messages, in the order of [`Call::Transact`]'s
        /// `sends`.
        positions: Vec<u64>,
    },
    /// The queue and position of each copy that [`Call::PublishVia`] stored.
    Routed(Vec<(String, u64)>),
    /// The response to [`Call::GetKv`].
    Kv(Snapshot),
    /// The response to [`Call::Stat`].
    Stat(QueueStat),
    /// The response to [`Call::Peek`].
    Peeked(Peeked),
    /// The response to [`Call::ListQueues`].
    Listed(Vec<QueueInfo>),
    /// The response to [`Call::ShowQueue`].
    Shown(Box<QueueInfo>),
    /// The response to [`Call::Members`].
    Members(Members),
    /// The response to [`Call::Status`].
    Status(Vec<ReplicaStatus>),
    /// The backup is complete.
    BackedUp {
        /// The index of the last log entry that the backup includes.
        index: u64,
        /// The digest of the backup's rows.
        digest: [u8; 16],
    },
    /// The node reported a complete backup, but reading it failed with this error.
    BadBackup(String),
    /// The call was rejected for this reason and had no effect.
    Refused(String),
    /// No node could serve the call, so it had no effect.
    NotDone(String),
    /// The outcome is unknown: the call may have taken effect, or may still do so.
    Unknown(String),
}

/// The content of an [`Event`].
#[derive(Debug, Clone, PartialEq)]
pub enum What {
    /// A call began.
    Invoke(OpId, Call),
    /// A call ended. A call that never ends has an unknown outcome.
    Return(OpId, Answer),
    /// A consumer received a message.
    Delivered {
        /// The queue.
        queue: String,
        /// The message's position.
        position: u64,
        /// The lease's token.
        token: u64,
        /// The attempt number: the message's failures so far, plus one.
        attempt: u32,
        /// The unique number in the message's body.
        body: u64,
        /// Length of the body, in bytes, or 0 if the body is corrupt.
        bytes: usize,
    },
    /// An annotation, such as a fault, a crash or a restart.
    Note(String),
}

/// One event in the history, such as a call, a response or a delivery.
#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    /// The simulated time since the start of the run.
    pub at: Duration,
    /// The actor, or `None` for an event of the simulator itself.
    pub who: Option<Who>,
    /// The event's content.
    pub what: What,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>9.3} ", self.at.as_secs_f64())?;
        match self.who {
            Some(who) => write!(f, "c{}.{}.{} ", who.client + 1, who.life, who.actor)?,
            None => f.write_str("world ")?,
        }
        match &self.what {
            What::Invoke(op, call) => write!(f, "#{} {call:?}", op.0),
            What::Return(op, answer) => write!(f, "#{} -> {answer:?}", op.0),
            What::Note(note) => f.write_str(note),
            delivered @ What::Delivered { .. } => write!(f, "{delivered:?}"),
        }
    }
}

/// A complete backup.
#[derive(Debug, Clone)]
pub(crate) struct Backup {
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
    /// The header of each shard's section.
    pub(crate) sections: Vec<quorate_storage::backup::Head>,
}

/// The events of a run, so far.
#[derive(Debug, Default)]
pub struct History {
    events: RefCell<Vec<Event>>,
    ops: RefCell<u64>,
    /// The namespace or partition of each actor that does not work in `default`.
    sites: RefCell<BTreeMap<Who, String>>,
    backups: RefCell<Vec<Backup>>,
}

impl History {
    /// Records the start of a call.
    pub fn invoke(&self, who: Who, call: Call) -> OpId {
        let op = OpId(*self.ops.borrow());
        *self.ops.borrow_mut() += 1;
        self.push(Some(who), What::Invoke(op, call));
        op
    }

    /// Records the result of a call.
    pub fn complete(&self, who: Who, op: OpId, answer: Answer) {
        self.push(Some(who), What::Return(op, answer));
    }

    /// Records a client observation other than a call or a response, such as a delivery.
    pub fn saw(&self, who: Who, what: What) {
        self.push(Some(who), what);
    }

    /// Records an annotation that belongs to no client.
    pub fn note(&self, note: impl Into<String>) {
        self.push(None, What::Note(note.into()));
    }

    /// Records the namespace or partition in which an actor's calls run.
    pub(crate) fn record_site(&self, who: Who, site: &str) {
        self.sites
            .borrow_mut()
            .insert(who, quorate_model::namespaces::stored(site).to_owned());
    }

    /// The clients' events, by namespace or partition.
    pub(crate) fn by_site(&self) -> BTreeMap<String, Vec<Event>> {
        let sites = self.sites.borrow();
        let mut all = BTreeMap::<String, Vec<Event>>::new();
        for event in self.events.borrow().iter() {
            let Some(who) = event.who else { continue };
            let site = sites.get(&who).map_or("default", String::as_str);
            all.entry(site.to_owned()).or_default().push(event.clone());
        }
        all
    }

    pub(crate) fn add_backup(&self, backup: Backup) {
        self.backups.borrow_mut().push(backup);
    }

    pub(crate) fn backups(&self) -> Vec<Backup> {
        self.backups.borrow().clone()
    }

    fn push(&self, who: Option<Who>, what: What) {
        let event = Event {
            at: interpose::elapsed(),
            who,
            what,
        };
        tracing::debug!(target: "history", "{event}");
        self.events.borrow_mut().push(event);
    }

    /// Returns the number of events.
    pub fn len(&self) -> usize {
        self.events.borrow().len()
    }

    /// Whether the history has no events.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of calls started.
    pub fn calls(&self) -> u64 {
        *self.ops.borrow()
    }

    /// Calls `look` with the events recorded so far.
    pub fn look<T>(&self, look: impl FnOnce(&[Event]) -> T) -> T {
        look(&self.events.borrow())
    }
}
