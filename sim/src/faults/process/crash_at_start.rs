//! Crashes a node repeatedly during startup, then lets it start normally.

use std::time::Duration;

use super::{FaultContext, schedule_crash};
use crate::disk::Loss;
use crate::faults::Injector;
use crate::plan::Target;

/// Repeated crashes during startup.
pub(in crate::faults) struct CrashAtStart {
    whom: Target,
    ops_max: u64,
    loss: Loss,
    node: usize,
    next: Duration,
}

impl CrashAtStart {
    pub(in crate::faults) fn new(whom: Target, ops_max: u64, loss: Loss) -> Self {
        CrashAtStart {
            whom,
            ops_max,
            loss,
            node: 0,
            next: Duration::ZERO,
        }
    }
}

impl Injector for CrashAtStart {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.node = site.pick_node(self.whom);
        site.ledger.keep_down(self.node);
        site.world.crash(self.node, self.loss);
        let name = site.world.nodes[self.node].name();
        format!(
            "{name} within {} disk operations, losing {:?}",
            self.ops_max, self.loss
        )
    }

    fn tick(&mut self, site: &mut FaultContext<'_>) {
        if site.elapsed() < self.next || site.world.nodes[self.node].is_up() {
            return;
        }
        self.next = site.elapsed() + Duration::from_millis(site.rng.magnitude(1, 500));
        site.world.start(self.node);
        let ops = site.rng.below(self.ops_max);
        let after = site.rng.percent(50);
        schedule_crash(site, self.node, ops, after, self.loss);
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        site.world.crash(self.node, self.loss);
        site.ledger.allow_restart(site.world, self.node);
    }
}
