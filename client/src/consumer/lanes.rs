//! Serializes handlers for ordered subscriptions: one at a time in `total` order, one per key in `key` order.

use std::sync::Arc;

use bytes::Bytes;

use super::delivery::Delivery;
use super::shared::Shared;

/// In order `total` all messages are in one lane, in order `key` those of a key. A session hands out nothing
/// of a lane that is occupied.
pub(crate) struct Lane(Arc<Shared>, Bytes);

impl Lane {
    pub(crate) fn vacate(&self) {
        self.0.vacate(&self.1);
    }
}

impl<T> Delivery<T> {
    /// Occupies its lane, until [`Lane::vacate`]; `None` if nothing has to wait for it.
    pub(crate) fn occupy(&self) -> Option<Lane> {
        let shared = self.lease.shared();
        shared.occupy(&self.meta.key).map(|key| Lane(shared.clone(), key))
    }

    /// Whether later messages have to wait for it.
    pub(crate) fn has_lane(&self) -> bool {
        self.lease.shared().has_lane(&self.meta.key)
    }

    /// Whether the lease is known to be lost.
    pub(crate) fn is_lost(&self) -> bool {
        self.lease.shared().is_lost(self.token)
    }
}
