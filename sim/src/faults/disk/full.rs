//! Fills a disk so that files cannot grow. Stored data must stay intact, and the node must resume
//! once space is available. It may refuse to start while the disk is full.

use super::FaultContext;
use crate::faults::Injector;
use crate::plan::Target;

/// A disk on which files cannot grow.
pub(in crate::faults) struct Full {
    whom: Target,
    node: usize,
}

impl Full {
    pub(in crate::faults) fn new(whom: Target) -> Self {
        Full { whom, node: 0 }
    }

    fn set_disk_full(&self, site: &FaultContext<'_>, full: bool) {
        site.world.nodes[self.node].space.set_full(full);
    }
}

impl Injector for Full {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.node = site.pick_node(self.whom);
        site.world.nodes[self.node].name()
    }

    fn tick(&mut self, site: &mut FaultContext<'_>) {
        site.ledger.allow_exit_at_start(self.node);
        self.set_disk_full(site, true);
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        // Allow the node to exit during startup. It may have started since the last tick, and
        // already have failed on the full disk.
        site.ledger.allow_exit_at_start(self.node);
        self.set_disk_full(site, false);
    }
}
