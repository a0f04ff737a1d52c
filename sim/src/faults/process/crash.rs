//! Kills a node or cuts its power at a random disk operation, and restarts it later.

use super::{FaultContext, schedule_crash};
use crate::disk::Loss;
use crate::faults::Injector;
use crate::plan::Target;

/// A process crash or power failure on one node.
pub(in crate::faults) struct Crash {
    whom: Target,
    /// How many more disk operations happen before the crash. 0 means that the node crashes between
    /// two ticks.
    ops: u64,
    after: bool,
    loss: Loss,
    node: usize,
}

impl Crash {
    pub(in crate::faults) fn new(whom: Target, ops: u64, after: bool, loss: Loss) -> Self {
        Crash {
            whom,
            ops,
            after,
            loss,
            node: 0,
        }
    }
}

impl Injector for Crash {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.node = site.pick_node(self.whom);
        site.ledger.keep_down(self.node);
        if self.ops == 0 && self.loss != Loss::Torn {
            site.world.crash(self.node, self.loss);
        } else {
            schedule_crash(
                site,
                self.node,
                self.ops.saturating_sub(1),
                self.after,
                self.loss,
            );
        }
        let when = if self.after { "after" } else { "before" };
        format!(
            "{} {when} {} disk operations, losing {:?}",
            site.world.nodes[self.node].name(),
            self.ops,
            self.loss
        )
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        // Crash the node now, in case it was idle and never reached the scheduled disk operation.
        site.world.crash(self.node, self.loss);
        site.ledger.allow_restart(site.world, self.node);
    }
}
