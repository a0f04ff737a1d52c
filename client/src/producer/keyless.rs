//! Spreads messages without a key over the partitions that are neither down nor full.
//!
//! A partition that does not respond may still have stored a message, so the message cannot be
//! resent elsewhere. A session therefore gets keyless messages only once it is connected. A message
//! that a full partition rejects was not stored, so it can go to another one.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::actor::Command;
use super::ledger::{BatchLimits, Freed, Item};
use super::receipt::{Confirmed, aborted_error};
use super::sessions::{Session, Sessions, Table};
use crate::error::Error;

/// The longest time, in addition to the linger, for which consecutive messages without a key go to
/// the same partition.
const RUN_MAX: Duration = Duration::from_millis(5);
/// How long a message waits for a new session to connect, before it goes to another partition.
const CONNECT_WAIT: Duration = Duration::from_secs(1);
/// How long messages without a key avoid a partition after it rejected one for being full.
const FULL_FOR: Duration = Duration::from_secs(1);

/// Consecutive messages without a key, which go to one partition.
pub(super) struct Run {
    partition: u32,
    left: usize,
    until: Instant,
}

impl Run {
    pub(super) fn new(partition: u32) -> Self {
        Self {
            partition,
            left: 0,
            until: Instant::now(),
        }
    }
}

/// Tracks whether a session is slow to connect or its partition is full.
pub(super) struct Health {
    connect_by: Instant,
    full_until: Mutex<Instant>,
}

impl Health {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            connect_by: now + CONNECT_WAIT,
            full_until: Mutex::new(now),
        }
    }
}

impl Session {
    /// Whether the session is still within the time allowed for its first connection.
    pub(super) fn is_connecting(&self, now: Instant) -> bool {
        now < self.health.connect_by && !*self.shared.connected.borrow()
    }

    fn is_up(&self, now: Instant) -> bool {
        now < self.health.connect_by || *self.shared.connected.borrow()
    }

    fn is_full(&self, now: Instant) -> bool {
        now < *self.health.full_until.lock()
    }

    fn mark_full(&self) {
        *self.health.full_until.lock() = Instant::now() + FULL_FOR;
    }
}

/// How well a partition suits a message without a key. Earlier fields take precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Fitness {
    has_not_failed: bool,
    is_up: bool,
    has_space: bool,
    /// How many more messages fit in the in-flight window of the partition's session.
    free: usize,
}

impl Fitness {
    fn is_usable(self) -> bool {
        self.has_not_failed && self.is_up && self.has_space
    }
}

impl Table {
    fn fitness(&self, partition: u32, window: usize, now: Instant) -> Fitness {
        match &self.direct[partition as usize] {
            None => Fitness {
                has_not_failed: true,
                is_up: true,
                has_space: true,
                free: window,
            },
            Some(session) => Fitness {
                has_not_failed: !session.shared.messages.is_closed(),
                is_up: session.is_up(now),
                has_space: !session.is_full(now),
                free: session.shared.messages.available_permits(),
            },
        }
    }

    /// Chooses the partition for a keyless message. About one batch of messages goes to the same
    /// partition. The next batch goes to the one with the best [`Fitness`]; ties go round-robin.
    pub(super) fn next_keyless_partition(&mut self, limits: BatchLimits, now: Instant) -> u32 {
        let BatchLimits {
            messages,
            linger,
            window: (window, _),
            ..
        } = limits;
        let current = self.fitness(self.run.partition, window, now);
        let is_filling = current.is_usable() && (1..window).contains(&current.free);
        if self.run.left == 0 || now >= self.run.until || !is_filling {
            // Reversed, because `max_by_key` returns the last of equal elements and ties should go
            // to the next partition in round-robin order.
            let following = (1..=self.partitions)
                .rev()
                .map(|offset| (self.run.partition + offset) % self.partitions);
            let partition = following
                .max_by_key(|partition| self.fitness(*partition, window, now))
                .unwrap_or(0);
            self.run = Run {
                partition,
                left: messages,
                until: now + linger + RUN_MAX,
            };
        }
        self.run.left -= 1;
        self.run.partition
    }
}

impl Sessions {
    /// Waits for a new session to connect. Returns whether it has.
    pub(super) async fn await_connected(&self, session: &Session) -> bool {
        let mut connected = session.shared.connected.subscribe();
        let waiting = {
            let _runtime = self.runtime.enter();
            tokio::time::timeout_at(
                session.health.connect_by,
                connected.wait_for(|connected| *connected),
            )
        };
        waiting.await.is_ok()
    }

    /// Opens the sessions of all partitions. Called after one session has failed to connect, so
    /// that any other unreachable partitions time out concurrently.
    pub(super) fn open_all(&self) {
        let mut table = self.table.lock();
        for partition in 0..table.partitions {
            self.session(&mut table, partition);
        }
    }

    /// Offers a message to each other partition that may have space, until one takes it.
    async fn send_to_other_partition(
        &self,
        item: &Item,
        full: u32,
        mut refusal: Error,
    ) -> Result<Confirmed, Error> {
        let partitions = self.table.lock().partitions;
        for partition in (1..partitions).map(|offset| (full + offset) % partitions) {
            let session = self.session(&mut self.table.lock(), partition);
            if session.is_full(Instant::now()) || !self.await_connected(&session).await {
                continue;
            }
            let (reply, answer) = oneshot::channel();
            let moved = Item {
                message: item.message.clone(),
                share: 0,
                reply,
                detour: None,
                ..*item
            };
            if session.commands.send(Command::Send(moved)).is_err() {
                continue;
            }
            match answer.await.unwrap_or_else(|_| Err(aborted_error())) {
                Err(error) if error.is_backpressure() => refusal = error,
                done => {
                    return done.map(|confirmed| Confirmed {
                        moved_to: Some(partition),
                        ..confirmed
                    });
                }
            }
            session.mark_full();
        }
        Err(refusal)
    }
}

/// Resends a message without a key to another partition, if the first choice is full.
pub(super) struct Detour {
    pub(super) sessions: Weak<Sessions>,
    pub(super) from: u32,
}

impl Detour {
    /// Resends a message to another partition, after a full partition rejected it. The message
    /// keeps its slot in the first session's window, so that a flush waits for it.
    pub(super) fn start(self, item: Item, refusal: Error) {
        let Some(sessions) = self.sessions.upgrade() else {
            return drop(item.reply.send(Err(refusal)));
        };
        let origin: Arc<Session> = sessions.session(&mut sessions.table.lock(), self.from);
        origin.mark_full();
        tokio::spawn(async move {
            let result = sessions
                .send_to_other_partition(&item, self.from, refusal)
                .await;
            let _ = item.reply.send(result);
            origin.shared.free(Freed {
                messages: 1,
                bytes: item.share as usize,
            });
        });
    }
}
