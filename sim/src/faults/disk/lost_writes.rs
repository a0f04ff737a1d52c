//! Makes a disk acknowledge writes but drop or misdirect them. The page cache hides the damage
//! until the next power failure.

use super::FaultContext;
use crate::disk::Loss;
use crate::faults::Injector;

/// Lost or misdirected writes.
pub(in crate::faults) struct Lies {
    node: usize,
    lost: u32,
    misdirected: u32,
}

impl Lies {
    pub(in crate::faults) fn new(node: usize, lost: u32, misdirected: u32) -> Self {
        Lies {
            node,
            lost,
            misdirected,
        }
    }

    fn set_write_faults(&self, site: &FaultContext<'_>, lost: u32, misdirected: u32) {
        let medium = site.world.nodes[self.node].medium();
        let trouble = &mut medium.borrow_mut().trouble;
        trouble.lose_writes = lost;
        trouble.misdirect_writes = misdirected;
    }
}

impl Injector for Lies {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        site.ledger.mark_damaged(self.node);
        self.set_write_faults(site, self.lost, self.misdirected);
        let name = site.world.nodes[self.node].name();
        format!(
            "{name} loses {} writes and misdirects {}",
            self.lost, self.misdirected
        )
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        self.set_write_faults(site, 0, 0);
        site.ledger.keep_down(self.node);
        site.world.crash(self.node, Loss::Unsynced);
        site.ledger.allow_restart(site.world, self.node);
    }
}
