//! Serializes handlers for ordered subscriptions: one at a time in `total` order, one per key in
//! `key` order.

use std::sync::Arc;

use bytes::Bytes;

use super::delivery::Delivery;
use super::shared::SessionBuffer;

/// A set of messages that are processed serially: all of them in `total` order, those of one key in
/// `key` order. A session delivers nothing from an occupied lane.
pub(crate) struct Lane(Arc<SessionBuffer>, Bytes);

impl Lane {
    pub(crate) fn vacate(&self) {
        self.0.vacate_lane(&self.1);
    }
}

/// A guard that marks leases as stalled until it is dropped. A lease is stalled while its
/// transaction waits for a slow commit in its partition.
pub(crate) struct Stalled(Arc<SessionBuffer>, usize);

impl Drop for Stalled {
    fn drop(&mut self) {
        self.0.end_stall(self.1);
    }
}

impl<T> Delivery<T> {
    /// Marks `leases` leases in this delivery's partition as stalled on a slow commit. That
    /// partition then delivers nothing while the application holds `held_max` of its leases.
    pub(crate) fn mark_stalled(&self, leases: usize, held_max: usize) -> Stalled {
        let shared = self.lease.shared();
        shared.begin_stall(leases, held_max);
        Stalled(shared.clone(), leases)
    }

    /// Blocks the messages ordered behind this delivery until [`Lane::vacate`]; `None` if it is
    /// unordered.
    pub(crate) fn occupy_lane(&self) -> Option<Lane> {
        let shared = self.lease.shared();
        shared
            .occupy_lane(&self.meta.key)
            .map(|key| Lane(shared.clone(), key))
    }

    /// Whether later messages have to wait for this delivery.
    pub(crate) fn has_lane(&self) -> bool {
        self.lease.shared().has_lane(&self.meta.key)
    }

    /// Whether the lease is known to be lost.
    pub(crate) fn is_lost(&self) -> bool {
        self.lease.shared().is_lost(self.token)
    }
}
