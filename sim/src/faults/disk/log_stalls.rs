//! Stalls writes to a node's Raft log while its state machine can still write, then cuts the power. This
//! tests that a node never persists the effects of an entry before the entry itself is durable in its own
//! log.

use super::Site;
use crate::disk::Loss;
use crate::faults::Work;
use crate::plan::Whom;

/// A stalled log device, followed by a power failure.
pub(in crate::faults) struct LogStalls {
    whom: Whom,
    loss: Loss,
    node: usize,
}

impl LogStalls {
    pub(in crate::faults) fn new(whom: Whom, loss: Loss) -> Self {
        LogStalls {
            whom,
            loss,
            node: 0,
        }
    }
}

impl Work for LogStalls {
    fn begin(&mut self, site: &mut Site<'_>) -> String {
        self.node = site.find(self.whom);
        site.world.nodes[self.node].stall_log(true);
        site.world.nodes[self.node].name()
    }

    fn end(&mut self, site: &mut Site<'_>) {
        site.ledger.keep_down(self.node);
        site.world.crash(self.node, self.loss);
        site.world.nodes[self.node].stall_log(false);
        site.ledger.let_up(site.world, self.node);
    }
}
