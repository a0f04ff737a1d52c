//! Blocks a running node's disk I/O, possibly for minutes. Pending operations then complete
//! normally.

use super::FaultContext;
use crate::faults::Injector;
use crate::plan::Target;

/// A temporarily unresponsive disk.
pub(in crate::faults) struct Hang {
    whom: Target,
    node: usize,
}

impl Hang {
    pub(in crate::faults) fn new(whom: Target) -> Self {
        Hang { whom, node: 0 }
    }
}

impl Injector for Hang {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.node = site.pick_node(self.whom);
        site.world.nodes[self.node].stall_disk(true);
        site.world.nodes[self.node].name()
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        site.world.nodes[self.node].stall_disk(false);
    }
}
