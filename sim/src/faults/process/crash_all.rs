//! Cuts the power to all nodes, each at a different, randomly chosen point in its disk I/O.

use super::{FaultContext, schedule_crash};
use crate::disk::Loss;
use crate::faults::Injector;

/// A power failure on all nodes.
pub(in crate::faults) struct CrashAll {
    ops_max: u64,
    loss: Loss,
}

impl CrashAll {
    pub(in crate::faults) fn new(ops_max: u64, loss: Loss) -> Self {
        CrashAll { ops_max, loss }
    }
}

impl Injector for CrashAll {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        for node in 0..site.world.nodes.len() {
            site.ledger.keep_down(node);
            let ops = site.rng.below(self.ops_max);
            let after = site.rng.percent(50);
            schedule_crash(site, node, ops, after, self.loss);
        }
        format!(
            "within {} disk operations, losing {:?}",
            self.ops_max, self.loss
        )
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        let nodes = site.world.nodes.len();
        (0..nodes).for_each(|node| site.world.crash(node, self.loss));
        (0..nodes).for_each(|node| site.ledger.allow_restart(site.world, node));
    }
}
