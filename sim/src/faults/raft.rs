//! Triggers leadership transfers and snapshots far more often than normal operation would.

use std::time::Duration;

use super::{FaultContext, Injector};
use crate::world::Order;

/// Frequent leadership transfers.
pub(super) struct HandOver {
    every: Duration,
    next: Duration,
}

impl HandOver {
    pub(super) fn new(every: Duration) -> Self {
        HandOver {
            every,
            next: Duration::ZERO,
        }
    }
}

impl Injector for HandOver {
    fn begin(&mut self, _site: &mut FaultContext<'_>) -> String {
        format!("every {} ms", self.every.as_millis())
    }

    fn tick(&mut self, site: &mut FaultContext<'_>) {
        if site.elapsed() >= self.next {
            self.next = site.elapsed() + self.every;
            let shard = site.any_shard();
            if let Some(leader) = site.world.leader_of(shard) {
                site.world.nodes[leader].send_order(Order::HandOver(shard));
            }
        }
    }

    fn end(&mut self, _site: &mut FaultContext<'_>) {}
}

/// Frequent state flushes and snapshots.
pub(super) struct Snapshots {
    every: Duration,
    next: Duration,
}

impl Snapshots {
    pub(super) fn new(every: Duration) -> Self {
        Snapshots {
            every,
            next: Duration::ZERO,
        }
    }
}

impl Injector for Snapshots {
    fn begin(&mut self, _site: &mut FaultContext<'_>) -> String {
        format!("every {} ms", self.every.as_millis())
    }

    fn tick(&mut self, site: &mut FaultContext<'_>) {
        if site.elapsed() >= self.next {
            self.next = site.elapsed() + self.every;
            let node = site.rng.pick(&site.world.nodes);
            node.send_order(if site.rng.clone().percent(50) {
                Order::Flush
            } else {
                Order::Snapshot
            });
        }
    }

    fn end(&mut self, _site: &mut FaultContext<'_>) {}
}
