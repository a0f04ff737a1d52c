//! Stalls writes to a node's Raft log while its state machine can still write, then cuts the power.
//! This tests that a node never persists the effects of an entry before the entry itself is durable
//! in its own log.

use super::FaultContext;
use crate::disk::Loss;
use crate::faults::Injector;
use crate::plan::Target;

/// A stalled log device, followed by a power failure.
pub(in crate::faults) struct LogStalls {
    whom: Target,
    loss: Loss,
    node: usize,
}

impl LogStalls {
    pub(in crate::faults) fn new(whom: Target, loss: Loss) -> Self {
        LogStalls {
            whom,
            loss,
            node: 0,
        }
    }
}

impl Injector for LogStalls {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.node = site.pick_node(self.whom);
        site.world.nodes[self.node].stall_log(true);
        site.world.nodes[self.node].name()
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        site.ledger.keep_down(self.node);
        site.world.crash(self.node, self.loss);
        site.world.nodes[self.node].stall_log(false);
        site.ledger.allow_restart(site.world, self.node);
    }
}
