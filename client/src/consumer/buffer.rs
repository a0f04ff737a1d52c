//! Prefetch buffer: tracks buffered and leased messages, and decides which can be delivered next in
//! order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_proto::v1;
use quorate_simpoint::{Bug, Holding, planted};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::lease_clock::{LeaseClock, LeaseDeadline};
use super::outcome::FailedSettle;
use super::resent::Resent;
use crate::error::Error;
use crate::partitioned::Load;

/// A prefetched delivery that the application has not taken yet.
#[derive(Debug)]
pub(super) struct Prefetched {
    pub(super) delivery: v1::Delivery,
    pub(super) due: LeaseDeadline,
    /// When a lease extension was last requested.
    pub(super) extending: Option<Instant>,
    /// The message key in `key` order; otherwise empty.
    pub(super) key: Bytes,
    pub(super) _held: Holding,
}

/// A lease that the application holds.
#[derive(Debug)]
pub(super) struct Lease {
    pub(super) hold: LeaseState,
    pub(super) position: u64,
    pub(super) key: Bytes,
    pub(super) due: LeaseDeadline,
    /// A transaction has settled it.
    pub(super) is_committed: bool,
}

/// The state of a held lease, as reported by the server.
#[derive(Debug)]
pub(super) enum LeaseState {
    Kept,
    /// Still held, with watchers to notify when it is lost.
    Watched(Vec<oneshot::Sender<()>>),
    /// The server revoked it, or its session ended.
    Lost,
}

/// A lease that has expired by the local clock, but that the server has not revoked yet.
#[derive(Debug)]
struct Overdue {
    position: u64,
    key: Bytes,
    /// The latest time at which the server expires the lease. No expiry happens if a transaction
    /// settled the lease without the consumer's knowledge.
    late: Instant,
}

/// A message that was retried, released or parked. The server then revokes the leases of the
/// messages ordered behind it, and lists those leases in the settle response. If the message's own
/// lease had already expired, the server lists them in a separate revocation instead. That
/// revocation may arrive after the response, and after deliveries of the revoked leases.
#[derive(Debug)]
pub(super) struct Returned {
    pub(super) position: u64,
    pub(super) key: Bytes,
    /// Whether the server's revocation of this lease has arrived.
    pub(super) is_revoked: bool,
    /// Set if the settle was rejected as stale: the deadline for its revocation to arrive.
    pub(super) refused_until: Option<Instant>,
}

impl Returned {
    pub(super) fn new(position: u64, key: Bytes) -> Self {
        Self {
            position,
            key,
            is_revoked: false,
            refused_until: None,
        }
    }
}

/// The prefetch buffer and held leases of one session.
#[derive(Debug, Default)]
pub(super) struct State {
    /// Prefetched deliveries.
    pub(super) ready: VecDeque<Prefetched>,
    /// Tokens that the application holds, or that are being settled.
    pub(super) held: BTreeMap<u64, Lease>,
    /// Tokens of held leases that the server has redelivered on this stream.
    pub(super) again: BTreeSet<u64>,
    pub(super) resent: Resent,
    /// The highest lease token that the application has taken.
    pub(super) last_taken: u64,
    /// The value of `last_taken` when the current stream began.
    pub(super) last_taken_before_stream: u64,
    pub(super) order: v1::Order,
    /// Whether messages are acknowledged before delivery. If so, the buffer is kept when a stream
    /// is lost.
    pub(super) auto_ack: bool,
    /// The messages that were retried, released or parked, by token. Used only in `total` and `key`
    /// order, where the server then revokes the leases of the messages ordered behind them. Those
    /// later messages are withheld until the server reports the revocation.
    pub(super) returned: BTreeMap<u64, Returned>,
    /// Held leases that have expired, by token. Later messages in the same order are withheld,
    /// because their leases are about to be revoked.
    overdue: BTreeMap<u64, Overdue>,
    /// No held lease expires before this time.
    next_expiry: Option<Instant>,
    /// The keys that have a message in processing. The next message with such a key must wait. In
    /// `total` order, the empty key stands for all messages.
    pub(super) busy: BTreeSet<Bytes>,
    /// Estimate of the cluster time; `None` before the first attach.
    pub(super) lease_clock: Option<LeaseClock>,
    /// Positions and tokens of buffered messages dropped for an expired lease. The consumer
    /// releases them.
    pub(super) dropped: Vec<(u64, u64)>,
    /// Number of buffered messages dropped for an expired lease, including those ordered behind
    /// them.
    pub(super) lost_count: u64,
    pub(super) failures: Vec<FailedSettle>,
    pub(super) settled_count: u64,
    /// The session's latest error. It is reported to the application once.
    pub(super) error: Option<Error>,
    pub(super) ended: bool,
    pub(super) connected: bool,
    /// Whether this partition blocks the others. After a queue is partitioned, the new partitions
    /// wait until the older messages here are finished. False if not known.
    pub(super) holds_others: bool,
    /// Number of stalled leases. A lease is stalled while its transaction waits for this partition
    /// to commit.
    pub(super) stalled: usize,
    /// Maximum leases that the application may hold while any is stalled.
    pub(super) held_max: usize,
}

impl State {
    /// Returns the next delivery with a live lease, dropping expired ones on the way.
    pub(super) fn pop(&mut self) -> Option<Prefetched> {
        if self.ready.is_empty() {
            return None;
        }
        let now = Instant::now();
        if self.is_at_stall_limit(now) {
            return None;
        }
        self.block_behind_expired_leases(now);
        self.returned
            .retain(|_, returned| returned.refused_until.is_none_or(|until| now < until));
        loop {
            // In `key` order, a blocked key must not block the others.
            let candidates = if self.order == v1::Order::Key {
                self.ready.len()
            } else {
                self.ready.len().min(1)
            };
            let at = (0..candidates).find(|at| !self.is_blocked(&self.ready[*at]))?;
            let waiting = self.ready.remove(at)?;
            if self.auto_ack {
                return Some(waiting);
            }
            if self.resent.is_committed(waiting.delivery.token) {
                continue;
            }
            if waiting.due.is_expired(now) && !planted(Bug::OverHandedOut) {
                self.drop_expired(waiting);
                continue;
            }
            let Prefetched {
                delivery: v1::Delivery {
                    position, token, ..
                },
                due,
                ref key,
                ..
            } = waiting;
            let lease = Lease {
                hold: LeaseState::Kept,
                position,
                key: key.clone(),
                due,
                is_committed: false,
            };
            self.held.insert(token, lease);
            self.last_taken = self.last_taken.max(token);
            self.schedule_expiry_check(due.early);
            return Some(waiting);
        }
    }

    /// The lane (group of serially processed messages) for this key; `None` if it is unordered.
    pub(super) fn lane(&self, key: &Bytes) -> Option<Bytes> {
        match self.order {
            v1::Order::Total => Some(Bytes::new()),
            v1::Order::Key if !key.is_empty() => Some(key.clone()),
            _ => None,
        }
    }

    fn is_ordered(&self) -> bool {
        matches!(self.order, v1::Order::Total | v1::Order::Key)
    }

    /// Whether `waiting` is blocked by an earlier message in the same order. An earlier message
    /// blocks it while it is in `returned`, has an expired lease, or is still being processed.
    fn is_blocked(&self, waiting: &Prefetched) -> bool {
        let behind =
            |position: u64, of: &Bytes| position < waiting.delivery.position && *of == waiting.key;
        let alone = self.order == v1::Order::Key && waiting.key.is_empty();
        self.returned
            .values()
            .any(|returned| behind(returned.position, &returned.key))
            || !alone
                && (self
                    .overdue
                    .values()
                    .any(|lease| behind(lease.position, &lease.key))
                    || self.busy.contains(&waiting.key))
    }

    /// Drops a prefetched message whose lease has expired, since another consumer may have it by
    /// now. In an ordered subscription the server also revokes the messages behind it, so those are
    /// dropped too.
    fn drop_expired(&mut self, waiting: Prefetched) {
        let v1::Delivery {
            position, token, ..
        } = waiting.delivery;
        self.lost_count += 1;
        self.dropped.push((position, token));
        if self.is_ordered() && !self.is_keyless(&waiting.key) {
            self.drop_key_messages_from(position, &waiting.key);
            self.returned
                .insert(token, Returned::new(position, waiting.key));
        }
    }

    /// Drops all prefetched messages, so that they can be released.
    pub(super) fn drop_untaken(&mut self) {
        let lost_count = self.lost_count;
        while let Some(waiting) = self.ready.pop_front() {
            self.drop_expired(waiting);
        }
        self.lost_count = lost_count;
    }

    /// The leases that count against the credit.
    fn leases_in_use(&self, now: Instant) -> usize {
        let counts = |lease: &&Lease| {
            !lease.is_committed
                && !matches!(lease.hold, LeaseState::Lost)
                && !lease.due.is_expired(now)
        };
        self.held.values().filter(counts).count()
    }

    fn is_at_stall_limit(&self, now: Instant) -> bool {
        self.stalled > 0 && self.leases_in_use(now).max(self.stalled) >= self.held_max
    }

    /// The session's load, for dividing credit among partitions. Leases that wait for a slow commit
    /// do not count, so the other partitions can use their credit.
    pub(super) fn load(&self, now: Instant) -> Load {
        let held = self.leases_in_use(now).saturating_sub(self.stalled);
        // Report buffered messages only if releasing them can free credit. Auto-acked messages, for
        // example, cannot be released.
        let buffered = if self.auto_ack || self.is_at_stall_limit(now) {
            0
        } else {
            self.ready.len()
        };
        Load {
            held,
            buffered,
            is_connected: self.connected,
        }
    }

    fn drop_key_messages_from(&mut self, position: u64, key: &Bytes) {
        let before = self.ready.len();
        self.ready
            .retain(|other| other.delivery.position < position || other.key != *key);
        self.lost_count += (before - self.ready.len()) as u64;
    }

    /// In `key` order, a message without a key is independent of all others.
    fn is_keyless(&self, key: &Bytes) -> bool {
        self.order == v1::Order::Key && key.is_empty()
    }

    /// In an ordered subscription, withholds the messages behind a held lease that has expired.
    fn block_behind_expired_leases(&mut self, now: Instant) {
        self.overdue.retain(|_, lease| lease.late > now);
        if !self.is_ordered() || self.auto_ack || self.next_expiry.is_none_or(|at| now < at) {
            return;
        }
        let mut next: Option<Instant> = None;
        let mut over = Vec::new();
        for (token, lease) in &self.held {
            if !lease.due.is_expired(now) {
                next = Some(next.map_or(lease.due.early, |at| at.min(lease.due.early)));
            } else if !matches!(lease.hold, LeaseState::Lost)
                && lease.due.late > now
                && !self.is_keyless(&lease.key)
            {
                over.push((*token, lease.position, lease.key.clone(), lease.due.late));
            }
        }
        self.next_expiry = next;
        for (token, position, key, late) in over {
            self.drop_key_messages_from(position, &key);
            self.overdue.insert(
                token,
                Overdue {
                    position,
                    key,
                    late,
                },
            );
        }
    }

    pub(super) fn schedule_expiry_check(&mut self, at: Instant) {
        self.next_expiry = Some(self.next_expiry.map_or(at, |before| before.min(at)));
    }

    /// Whether prefetched messages are blocked only until the server confirms a lease expiry. If
    /// the confirmation never comes, a timeout unblocks them.
    pub(super) fn is_blocked_by_expiry(&self) -> bool {
        let awaits_revocation = self
            .returned
            .values()
            .any(|returned| returned.refused_until.is_some());
        (!self.overdue.is_empty() || awaits_revocation) && !self.ready.is_empty()
    }

    /// Updates the deadline of a held lease.
    pub(super) fn update_deadline(&mut self, token: u64, due: LeaseDeadline) {
        if let Some(lease) = self.held.get_mut(&token) {
            lease.due = due;
            self.overdue.remove(&token);
            self.schedule_expiry_check(due.early);
        }
    }

    /// Records that the server has reported the lease's outcome.
    pub(super) fn mark_resolved(&mut self, token: u64) {
        self.overdue.remove(&token);
    }

    /// Marks these leases as lost, and unblocks the messages behind them.
    pub(super) fn mark_lost(&mut self, tokens: std::ops::Range<u64>) {
        self.overdue.retain(|token, _| !tokens.contains(token));
        for (_, returned) in self.returned.range_mut(tokens.clone()) {
            returned.is_revoked = true;
        }
        self.returned
            .retain(|_, returned| !(returned.is_revoked && returned.refused_until.is_some()));
        for (_, lease) in self.held.range_mut(tokens) {
            // Dropping the senders notifies the watchers.
            lease.hold = LeaseState::Lost;
        }
    }

    /// Clears expired leases when the stream changes. The server redelivers whatever is still
    /// leased.
    pub(super) fn forget_overdue(&mut self) {
        self.overdue.clear();
    }
}
