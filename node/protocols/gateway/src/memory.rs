//! A connection's use of the node's memory budgets.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quorate_budget::node::SessionBudgets;
use quorate_budget::upload::UploadShare;
use quorate_budget::{Permit, Share};
use quorate_client::BufferLimit;
use tokio::time::sleep;

use crate::Outbox;
use crate::limits::{PREFETCH_BYTES, SMALL_BYTES_MAX, STALL_TIMEOUT};

/// A connection with fewer undelivered bytes than this counts as keeping up with its deliveries.
const KEEPS_UP_BYTES: usize = 1 << 20;

/// One connection's access to the budgets.
pub struct Memory {
    /// The space for messages that are still arriving.
    pub uploads: UploadShare,
    small: Share,
    large: Share,
    /// The budget of open transactions.
    pub transactions: Share,
    deliveries: Share,
    /// The bytes of the `deliveries` budget that this connection uses.
    undelivered: Arc<AtomicUsize>,
}

struct Charge {
    _permit: Permit,
    bytes: usize,
    undelivered: Arc<AtomicUsize>,
}

impl Memory {
    /// Creates a connection's access to its namespace's share of each memory budget.
    pub fn new(budgets: &SessionBudgets, namespace: &str) -> Self {
        Self {
            uploads: budgets.uploads.share(namespace),
            small: budgets.small.share(namespace),
            large: budgets.large.share(namespace),
            transactions: budgets.transactions.share(namespace),
            deliveries: budgets.deliveries.share(namespace),
            undelivered: Arc::default(),
        }
    }

    /// The budget for a publish of this size.
    pub fn publish_budget(&self, bytes: usize) -> &Share {
        if bytes <= SMALL_BYTES_MAX {
            &self.small
        } else {
            &self.large
        }
    }

    /// Whether any of the namespace's publishers wait for memory.
    pub fn are_publishers_waiting(&self) -> bool {
        self.small.is_contended() || self.large.is_contended()
    }

    /// Returns when the client has read nothing for a while, and other consumers wait for memory.
    pub async fn wait_until_stalled(&self, outbox: &Outbox) {
        let progress = || (outbox.written_bytes(), outbox.backlog() > 0);
        loop {
            let before = progress();
            sleep(STALL_TIMEOUT).await;
            if before.1 && progress() == before && self.are_consumers_waiting() {
                return;
            }
        }
    }

    /// Whether the namespace's delivery budget is so low that even consumers with a small backlog
    /// must wait.
    fn are_consumers_waiting(&self) -> bool {
        !self.deliveries.fits(KEEPS_UP_BYTES)
    }
}

impl BufferLimit for Memory {
    /// Whether the budget allows another delivery. A connection with a large backlog must leave
    /// more of the budget free, so that memory remains for connections that keep up.
    fn has_room(&self, is_awaited: bool) -> bool {
        let own = self.undelivered.load(Ordering::Relaxed);
        self.deliveries.fits(if is_awaited || own < KEEPS_UP_BYTES {
            0
        } else {
            own + PREFETCH_BYTES as usize
        })
    }

    fn charge(&self, bytes: usize) -> Box<dyn Send + Sync> {
        self.undelivered.fetch_add(bytes, Ordering::Relaxed);
        Box::new(Charge {
            _permit: self.deliveries.charge(bytes),
            bytes,
            undelivered: Arc::clone(&self.undelivered),
        })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.undelivered.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_connections_leave_delivery_memory_for_other_connections() {
        let budgets = SessionBudgets::default();
        let of = |namespace| Memory::new(&budgets, namespace);
        let fill = |memory: Memory| -> Vec<_> {
            std::iter::from_fn(|| {
                memory
                    .has_room(false)
                    .then(|| memory.charge(KEEPS_UP_BYTES))
            })
            .collect()
        };
        let mut held: Vec<_> = (0..10).map(|_| fill(of("shop"))).collect();
        assert!(of("shop").has_room(false) && !of("shop").are_consumers_waiting());
        held.extend((0..1000).map(|_| fill(of("shop"))));
        assert!(
            held.iter().flatten().count() * KEEPS_UP_BYTES < SessionBudgets::DELIVERY_BYTES / 5 * 4
        );
        assert!(of("shop").are_consumers_waiting() && of("bank").has_room(false));
    }
}
