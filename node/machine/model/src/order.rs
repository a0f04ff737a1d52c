//! Message ordering in the reference model. An ordering domain is a set of messages that must not
//! overtake each other. Requeueing one of them revokes the leases of the later ones.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_machine::command::{ForwardOn, Order};
use quorate_machine::effect::Effect;
use quorate_machine::reply::LeftHow;
use quorate_machine::tables::EventKind;

use crate::naive::{At, Row, Sub};

/// The state of a message after its lease ended.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Disposition {
    /// The message was requeued ahead of the later ones.
    Requeued,
    /// The message was parked without leaving the order, so it blocks the later messages.
    Blocked,
    /// The message left the delivery order, so it no longer blocks later ones.
    Left(LeftHow),
    /// The message was parked along with its key, so no later message of the key stays leased.
    LeftWithKey,
}

impl Disposition {
    /// Whether the leases of the messages ordered after this one must be revoked.
    pub(crate) fn revokes_later_leases(self) -> bool {
        matches!(
            self,
            Disposition::Requeued | Disposition::Blocked | Disposition::LeftWithKey
        )
    }

    /// How the message left the delivery order; `None` if it was requeued.
    pub(crate) fn left_how(self) -> Option<LeftHow> {
        match self {
            Disposition::Requeued => None,
            Disposition::Blocked => Some(LeftHow::Blocked),
            Disposition::Left(how) => Some(how),
            Disposition::LeftWithKey => Some(LeftHow::Parked),
        }
    }
}

impl Row {
    /// Whether the message is suspected of crashing consumers. A suspect is leased only to a
    /// consumer that holds no other message.
    pub(crate) fn is_suspect(&self) -> bool {
        self.deaths >= 2
    }

    /// Whether the message's TTL has run out.
    pub(crate) fn is_expired(&self, now_ms: u64) -> bool {
        !self.is_kept
            && self
                .expires_ms
                .is_some_and(|expires_ms| expires_ms <= now_ms)
    }
}

impl Sub {
    /// Whether two messages are in the same ordering domain, so that neither may overtake the
    /// other.
    pub(crate) fn share_a_domain(&self, one: &Row, other: &Row) -> bool {
        match self.order() {
            Order::Total => true,
            Order::Key => !one.key.is_empty() && one.key == other.key,
            Order::None | Order::Unspecified => false,
        }
    }

    /// The first pending message of each ordering domain, in position order. A domain is skipped if
    /// that message is not ready, or if its key is parked.
    pub(crate) fn domain_heads(&self) -> Vec<u64> {
        let mut domain_heads = Vec::new();
        let mut keys: BTreeSet<&Bytes> = BTreeSet::new();
        for row in self.open() {
            if matches!(
                row.at,
                At::Done
                    | At::Unseen
                    | At::Delayed
                    | At::Parked { blocks: false }
                    | At::Leased { .. }
            ) {
                continue; // it is not next in its domain, and blocks nothing
            }
            let is_first = match self.order() {
                Order::Key => row.key.is_empty() || keys.insert(&row.key),
                Order::Total | Order::None | Order::Unspecified => true,
            };
            if is_first && row.at == At::Ready && !self.is_in_parked_key(row) {
                domain_heads.push(row.position);
            }
            if self.order() == Order::Total {
                break; // there is one domain
            }
        }
        domain_heads
    }

    /// For each key with leased messages: the consumer, and how many it holds.
    pub(crate) fn holders_by_key(&self) -> BTreeMap<Bytes, (u64, usize)> {
        let mut holders = BTreeMap::new();
        for row in self.open() {
            if let At::Leased { consumer, .. } = row.at
                && !row.key.is_empty()
            {
                holders.entry(row.key.clone()).or_insert((consumer, 0)).1 += 1;
            }
        }
        holders
    }

    /// Requeues a message, or expires it if its TTL has run out.
    pub(crate) fn requeue(&mut self, position: u64, to: At, now_ms: u64) -> Disposition {
        if self.row(position).is_expired(now_ms) {
            self.trace(position, EventKind::Expired, "");
            self.trigger_forward(position, ForwardOn::Expired);
            self.row_mut(position).at = At::Done;
            self.counts.expired += 1;
            return Disposition::Left(LeftHow::Expired);
        }
        self.row_mut(position).at = to;
        Disposition::Requeued
    }

    /// Whether a message is ordered after one of the messages at `positions`.
    pub(crate) fn is_behind_any(&self, row: &Row, positions: &[u64]) -> bool {
        let is_behind =
            |first: &u64| *first < row.position && self.share_a_domain(self.row(*first), row);
        positions.iter().any(is_behind)
    }

    /// Revokes the leases of the messages that are ordered after the positions in `back`. `back`
    /// lists messages that were just requeued, or parked with their key.
    pub(crate) fn revoke_leases_ordered_after(
        &mut self,
        back: &[u64],
        now_ms: u64,
        effects: &mut Vec<Effect>,
    ) {
        let mut revoked = Vec::new();
        for row in self.open() {
            let At::Leased { consumer, .. } = row.at else {
                continue;
            };
            if self.is_behind_any(row, back) {
                revoked.push((row.position, consumer));
            }
        }
        for (position, consumer) in revoked {
            effects.push(Effect::Revoked {
                consumer,
                lease: self.lease(position),
                is_removed: false,
            });
            self.trace(position, EventKind::Revoked, "");
            self.requeue(position, At::Ready, now_ms);
        }
    }
}
