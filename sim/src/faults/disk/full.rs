//! Fills a disk so that files cannot grow. Stored data must stay intact, and the node must resume once space
//! is available. It may refuse to start while the disk is full.

use super::Site;
use crate::faults::Work;
use crate::plan::Whom;

/// A disk on which files cannot grow.
pub(in crate::faults) struct Full {
    whom: Whom,
    node: usize,
}

impl Full {
    pub(in crate::faults) fn new(whom: Whom) -> Self {
        Full { whom, node: 0 }
    }

    fn set(&self, site: &Site<'_>, full: bool) {
        site.world.nodes[self.node].space.set_full(full);
    }
}

impl Work for Full {
    fn begin(&mut self, site: &mut Site<'_>) -> String {
        self.node = site.find(self.whom);
        site.world.nodes[self.node].name()
    }

    fn tick(&mut self, site: &mut Site<'_>) {
        site.ledger.excuse_start(self.node);
        self.set(site, true);
    }

    fn end(&mut self, site: &mut Site<'_>) {
        // It may have started since the last tick.
        site.ledger.excuse_start(self.node);
        self.set(site, false);
    }
}
