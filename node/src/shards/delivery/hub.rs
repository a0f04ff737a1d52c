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

/// News that wait for one consumer's stream. Credit bounds what is assigned; a consumer that lets more than
/// this gather has stopped reading and loses its stream.
const NOTIFICATIONS_MAX: usize = 16 * 1024;

/// News for one consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notification {
    /// It holds these now.
    Assigned(Lease),
    /// It no longer holds these.
    Revoked(Lease),
    /// Its session is over.
    Ended,
}

/// The consumers of a shard, as the leader's shell knows them.
#[derive(Default)]
pub struct Hub {
    consumers: Mutex<BTreeMap<u64, Known>>,
    watches: Arc<Watches>,
    pub(super) queue_watches: Arc<Watches>,
    transit: tokio::sync::watch::Sender<()>,
}

struct Known {
    generation: u64,
    session_timeout: Duration,
    /// The stream that is open; its end is noticed by the receiver's drop.
    news: Option<mpsc::Sender<Notification>>,
    /// Since when there has been no stream.
    lost_at: Option<Instant>,
    /// It is to be handed nothing until somebody attaches it again.
    is_muted: bool,
    /// It had a stream here: if that is gone, it is the consumer that went.
    was_here: bool,
}

/// A consumer that has no stream.
pub(super) struct Absent {
    pub(super) consumer: u64,
    pub(super) generation: u64,
    /// Whether its stream ended here, and not with the leader before.
    pub(super) was_here: bool,
}

impl Known {
    fn new(
        generation: u64,
        session_timeout: Duration,
        news: Option<mpsc::Sender<Notification>>,
    ) -> Self {
        let lost_at = news.is_none().then(Instant::now);
        let was_here = news.is_some();
        Self {
            generation,
            session_timeout,
            news,
            lost_at,
            is_muted: false,
            was_here,
        }
    }
}

impl Known {
    fn absent(&self, consumer: u64) -> Absent {
        Absent {
            consumer,
            generation: self.generation,
            was_here: self.was_here,
        }
    }
}

impl Hub {
    /// Somebody waits for a key of the KV to change; `None` if too many do.
    pub fn watch(&self, owner: &str, key: &str) -> Option<Watch> {
        self.watches
            .add(owner, quorate_machine::effect::key_hash(key))
    }

    /// The same for the status of a message with this id.
    pub fn watch_status(&self, owner: &str, id: &str) -> Option<Watch> {
        self.watches
            .add(owner, quorate_machine::effect::id_hash(id))
    }

    /// The same for the queue with this id.
    pub fn watch_queue(&self, owner: &str, queue: u64) -> Option<Watch> {
        self.queue_watches.add(owner, queue)
    }

    /// A stream opened for the consumer. It gets every news from now on; the stream of an earlier generation
    /// ends, and so does this one at once if there is a later, or if it came so late that its session was
    /// [muted](Self::mute).
    pub fn open(
        &self,
        consumer: u64,
        generation: u64,
        session_timeout: Duration,
    ) -> mpsc::Receiver<Notification> {
        let (news, receiver) = mpsc::channel(NOTIFICATIONS_MAX);
        let mut consumers = self.consumers.lock();
        let is_open = |known: &Known| (known.generation, known.is_muted) <= (generation, false);
        if consumers.get(&consumer).is_none_or(is_open) {
            consumers.insert(
                consumer,
                Known::new(generation, session_timeout, Some(news)),
            );
        }
        receiver
    }

    /// A session without a stream: it ends if none opens in time. What is known of this generation already
    /// stays.
    pub(super) fn expect(&self, consumer: u64, generation: u64, session_timeout_ms: u64) {
        let mut consumers = self.consumers.lock();
        if consumers
            .get(&consumer)
            .is_none_or(|known| known.generation < generation)
        {
            let session_timeout = Duration::from_millis(session_timeout_ms);
            consumers.insert(consumer, Known::new(generation, session_timeout, None));
        }
    }

    /// The consumer's stream ended without ending the session.
    pub fn lost(&self, consumer: u64, generation: u64) {
        if let Some(known) = self
            .consumers
            .lock()
            .get_mut(&consumer)
            .filter(|k| k.generation == generation)
        {
            known.news = None;
            known.lost_at = Some(Instant::now());
        }
    }

    /// Whether no later stream took the session over.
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
            .is_some_and(|known| known.was_here)
    }

    /// Sees every change of the outboxes to other partitions from now on.
    pub fn transit_changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.transit.subscribe()
    }

    /// Carries an effect on. Only a leader keeps an eye on sessions that have no stream yet: what others do
    /// not hear of, they find in the state when they lead.
    pub(super) fn tell(&self, effect: Effect, leading: bool) {
        let (consumer, news) = match effect {
            Effect::Attached {
                consumer,
                generation,
                session_timeout_ms,
            } => {
                if leading {
                    self.expect(consumer, generation, session_timeout_ms);
                }
                return;
            }
            Effect::Assigned { consumer, lease } => (consumer, Notification::Assigned(lease)),
            Effect::Revoked { consumer, lease } => (consumer, Notification::Revoked(lease)),
            Effect::Ended { consumer } => (consumer, Notification::Ended),
            Effect::KvChanged { key, .. } | Effect::StatusChanged { id: key } => {
                return self.watches.tell(key);
            }
            Effect::InTransit => return self.transit.send_replace(()),
        };
        let mut consumers = self.consumers.lock();
        let Some(known) = consumers.get_mut(&consumer) else {
            return;
        };
        let full = buggify("node/hub/channel_full");
        let told = known
            .news
            .as_ref()
            .is_none_or(|stream| !full && stream.try_send(news).is_ok());
        if news == Notification::Ended {
            consumers.remove(&consumer);
        } else if !told {
            known.news = None; // it stopped reading: its stream ends, and it may resume
            known.lost_at = Some(Instant::now());
        }
    }

    /// The sessions that had no stream for longer than they may.
    pub(super) fn overdue(&self, now: Instant) -> Vec<Absent> {
        let consumers = self.consumers.lock();
        let is_over = |known: &Known| {
            known
                .lost_at
                .is_some_and(|at| now.saturating_duration_since(at) >= known.session_timeout)
        };
        let overdue = consumers.iter().filter(|(_, known)| is_over(known));
        overdue
            .map(|(consumer, known)| known.absent(*consumer))
            .collect()
    }

    /// The sessions that have had no stream for so long, each once: they are to be handed nothing.
    pub(super) fn mute(&self, now: Instant, after: Duration) -> Vec<Absent> {
        let mut muted = Vec::new();
        for (consumer, known) in self.consumers.lock().iter_mut() {
            let is_lost = known
                .lost_at
                .is_some_and(|at| now.saturating_duration_since(at) >= after);
            if is_lost && !std::mem::replace(&mut known.is_muted, is_lost) {
                muted.push(known.absent(*consumer));
            }
        }
        muted
    }

    pub(super) fn forget(&self, consumer: u64, generation: u64) {
        let mut consumers = self.consumers.lock();
        if consumers
            .get(&consumer)
            .is_some_and(|k| k.generation == generation && k.news.is_none())
        {
            consumers.remove(&consumer);
        }
    }

    /// Another node leads: its shell takes over, and the streams here end.
    pub(super) fn clear(&self) {
        self.consumers.lock().clear();
    }
}
