//! Tracks a shard's consumer sessions and routes lease notifications to their streams.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_machine::effect::{Effect, Lease};
use quorate_simpoint::buggify;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::watches::{Watch, Watches};

/// The most notifications queued for one consumer. Beyond this, the hub closes the consumer's
/// stream. Credit limits a consumer's assignments, so only one that stopped reading gets this many.
const NOTIFICATIONS_MAX: usize = 16 * 1024;

/// A notification for one consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notification {
    /// The consumer now holds these leases.
    Assigned(Lease),
    /// The consumer no longer holds these leases.
    Revoked {
        /// The leases.
        lease: Lease,
        /// Whether the messages were cancelled or dropped; see [`Effect::Revoked`].
        is_removed: bool,
    },
    /// The consumer's session has ended.
    Ended,
}

/// The leader's in-memory record of a shard's consumers and watches.
#[derive(Default)]
pub struct Hub {
    consumers: Mutex<BTreeMap<u64, Session>>,
    watches: Arc<Watches>,
    pub(super) queue_watches: Arc<Watches>,
    transit: tokio::sync::watch::Sender<()>,
    moves: tokio::sync::watch::Sender<u64>,
}

struct Session {
    generation: u64,
    session_timeout: Duration,
    /// Sends to the open stream, if any. The receiver is dropped when the stream ends.
    sender: Option<mpsc::Sender<Notification>>,
    /// When the session lost its stream, or was registered without one.
    lost_at: Option<Instant>,
    /// Whether deliveries are paused until the session is attached again.
    is_muted: bool,
    /// Whether the session had a stream to this leader. If so, a missing stream means that the
    /// consumer disconnected, not that the leader changed.
    was_here: bool,
}

/// A consumer that has no stream.
pub(super) struct Absent {
    pub(super) consumer: u64,
    pub(super) generation: u64,
    /// Whether its stream ended on this leader, rather than being cut by a leader change.
    pub(super) was_here: bool,
}

impl Session {
    fn new(
        generation: u64,
        session_timeout: Duration,
        sender: Option<mpsc::Sender<Notification>>,
    ) -> Self {
        let lost_at = sender.is_none().then(Instant::now);
        let was_here = sender.is_some();
        Self {
            generation,
            session_timeout,
            sender,
            lost_at,
            is_muted: false,
            was_here,
        }
    }
}

impl Session {
    fn to_absent(&self, consumer: u64) -> Absent {
        Absent {
            consumer,
            generation: self.generation,
            was_here: self.was_here,
        }
    }
}

impl Hub {
    /// Subscribes to a counter of the changes that can move requests to another shard or partition.
    /// It rises when a split moves namespaces out of or into the shard, and when a queue's
    /// partitioning changes.
    pub fn moves(&self) -> tokio::sync::watch::Receiver<u64> {
        self.moves.subscribe()
    }

    /// Watches a KV key for changes. `None` if the owner has too many watches.
    pub fn watch(&self, owner: &str, key: &str) -> Option<Watch> {
        self.watches
            .add(owner, quorate_machine::effect::key_hash(key))
    }

    /// Like [`Self::watch`], for the status of the message with this id.
    pub fn watch_status(&self, owner: &str, id: &str) -> Option<Watch> {
        self.watches
            .add(owner, quorate_machine::effect::id_hash(id))
    }

    /// Like [`Self::watch`], for the journal entries, such as signals, that are sent to the
    /// workflow run with this id.
    pub fn watch_journal(&self, owner: &str, id: &str) -> Option<Watch> {
        self.watches
            .add(owner, quorate_machine::effect::journal_hash(id))
    }

    /// Like [`Self::watch`], for the queue with this id.
    pub fn watch_queue(&self, owner: &str, queue: u64) -> Option<Watch> {
        self.queue_watches.add(owner, queue)
    }

    /// Registers a consumer's stream, which receives all later notifications, and ends the stream
    /// of an earlier generation. The new stream ends immediately if a later generation exists, or
    /// if its session was already [muted](Self::mute).
    pub fn open(
        &self,
        consumer: u64,
        generation: u64,
        session_timeout: Duration,
    ) -> mpsc::Receiver<Notification> {
        let (sender, receiver) = mpsc::channel(NOTIFICATIONS_MAX);
        let mut consumers = self.consumers.lock();
        let is_open =
            |session: &Session| (session.generation, session.is_muted) <= (generation, false);
        if consumers.get(&consumer).is_none_or(is_open) {
            consumers.insert(
                consumer,
                Session::new(generation, session_timeout, Some(sender)),
            );
        }
        receiver
    }

    /// Registers a session without a stream; the session expires unless a stream opens in time.
    /// Does nothing if this or a later generation is already known.
    pub(super) fn register_absent(&self, consumer: u64, generation: u64, session_timeout_ms: u64) {
        let mut consumers = self.consumers.lock();
        if consumers
            .get(&consumer)
            .is_none_or(|session| session.generation < generation)
        {
            let session_timeout = Duration::from_millis(session_timeout_ms);
            consumers.insert(consumer, Session::new(generation, session_timeout, None));
        }
    }

    /// Records that the consumer's stream ended while its session remains.
    pub fn lost(&self, consumer: u64, generation: u64) {
        if let Some(session) = self
            .consumers
            .lock()
            .get_mut(&consumer)
            .filter(|k| k.generation == generation)
        {
            session.sender = None;
            session.lost_at = Some(Instant::now());
        }
    }

    /// Whether `generation` is still the session's latest generation.
    pub fn is_current(&self, consumer: u64, generation: u64) -> bool {
        self.consumers
            .lock()
            .get(&consumer)
            .is_some_and(|k| k.generation == generation)
    }

    /// Whether the consumer has had a stream to this leader.
    pub fn was_here(&self, consumer: u64) -> bool {
        self.consumers
            .lock()
            .get(&consumer)
            .is_some_and(|session| session.was_here)
    }

    /// Subscribes to changes of the outboxes to other partitions.
    pub fn transit_changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.transit.subscribe()
    }

    /// Routes an applied entry's effect to the consumer stream or the watches that it concerns.
    /// Sessions without a stream are tracked only while this node is `leading`. A follower loads
    /// them from the state when it becomes leader.
    pub(super) fn route_effect(&self, effect: Effect, leading: bool) {
        let (consumer, notification) = match effect {
            Effect::Attached {
                consumer,
                generation,
                session_timeout_ms,
            } => {
                if leading {
                    self.register_absent(consumer, generation, session_timeout_ms);
                }
                return;
            }
            Effect::Assigned { consumer, lease } => (consumer, Notification::Assigned(lease)),
            Effect::Revoked {
                consumer,
                lease,
                is_removed,
            } => (consumer, Notification::Revoked { lease, is_removed }),
            Effect::Ended { consumer } => (consumer, Notification::Ended),
            Effect::KvChanged { key, .. } | Effect::StatusChanged { id: key } => {
                return self.watches.notify(key);
            }
            Effect::InTransit => return self.transit.send_replace(()),
            Effect::Moved => return self.moves.send_modify(|count| *count += 1),
        };
        let mut consumers = self.consumers.lock();
        let Some(session) = consumers.get_mut(&consumer) else {
            return;
        };
        let full = buggify("node/hub/channel_full");
        let is_sent = session
            .sender
            .as_ref()
            .is_none_or(|stream| !full && stream.try_send(notification).is_ok());
        if notification == Notification::Ended {
            consumers.remove(&consumer);
        } else if !is_sent {
            session.sender = None; // the consumer stopped reading, but may resume
            session.lost_at = Some(Instant::now());
        }
    }

    /// The sessions that have been without a stream for their session timeout.
    pub(super) fn timed_out_sessions(&self, now: Instant) -> Vec<Absent> {
        let consumers = self.consumers.lock();
        let is_overdue = |session: &Session| {
            session
                .lost_at
                .is_some_and(|at| now.saturating_duration_since(at) >= session.session_timeout)
        };
        let overdue = consumers.iter().filter(|(_, session)| is_overdue(session));
        overdue
            .map(|(consumer, session)| session.to_absent(*consumer))
            .collect()
    }

    /// Marks as muted, and returns, the sessions that have been without a stream for `after`. The
    /// caller pauses their deliveries. Each session is returned only once.
    pub(super) fn mute(&self, now: Instant, after: Duration) -> Vec<Absent> {
        let mut muted = Vec::new();
        for (consumer, session) in self.consumers.lock().iter_mut() {
            let is_lost = session
                .lost_at
                .is_some_and(|at| now.saturating_duration_since(at) >= after);
            if is_lost && !std::mem::replace(&mut session.is_muted, is_lost) {
                muted.push(session.to_absent(*consumer));
            }
        }
        muted
    }

    pub(super) fn forget(&self, consumer: u64, generation: u64) {
        let mut consumers = self.consumers.lock();
        if consumers
            .get(&consumer)
            .is_some_and(|k| k.generation == generation && k.sender.is_none())
        {
            consumers.remove(&consumer);
        }
    }

    /// Forgets all sessions and ends their streams, after this node has lost leadership.
    pub(super) fn clear(&self) {
        self.consumers.lock().clear();
    }
}
