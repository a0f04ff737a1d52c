//! Removes a node from the cluster's membership. If the node is running, it must notice that it was
//! removed. Its disk is then wiped, and it rejoins as a new member.

use std::time::Duration;

use super::FaultContext;
use crate::disk::Loss;
use crate::faults::{Injector, leader};
use crate::plan::Target;
use crate::world::Order;

/// How often to repeat the removal request, since the leader may have crashed or rejected it.
const RETRY_EVERY: Duration = Duration::from_secs(1);

/// Removal of a cluster member.
pub(in crate::faults) struct Remove {
    whom: Target,
    dead: Option<Loss>,
    node: usize,
    next: Duration,
}

impl Remove {
    pub(in crate::faults) fn new(whom: Target, dead: Option<Loss>) -> Self {
        Remove {
            whom,
            dead,
            node: 0,
            next: Duration::ZERO,
        }
    }
}

impl Injector for Remove {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.node = site.pick_node(self.whom);
        site.ledger.allow_removal(self.node);
        if let Some(loss) = self.dead {
            site.ledger.keep_down(self.node);
            site.world.crash(self.node, loss);
        }
        site.world.nodes[self.node].name()
    }

    fn tick(&mut self, site: &mut FaultContext<'_>) {
        if site.elapsed() < self.next {
            return;
        }
        let Some(leader) = leader(site.world) else {
            return;
        };
        self.next = site.elapsed() + RETRY_EVERY;
        let name = site.world.nodes[self.node].name();
        site.world.nodes[leader].send_order(Order::Remove(name));
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        if self.dead.is_some() {
            site.ledger.allow_restart(site.world, self.node);
        }
    }
}
