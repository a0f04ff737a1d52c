//! Makes an fsync fail, after which the node must exit. The unsynced data stays readable until the
//! next power failure discards it.

use super::FaultContext;
use crate::faults::Injector;
use crate::plan::Target;

/// A failed fsync.
pub(in crate::faults) struct FailSync {
    whom: Target,
    node: usize,
}

impl FailSync {
    pub(in crate::faults) fn new(whom: Target) -> Self {
        FailSync { whom, node: 0 }
    }

    fn set_sync_failure(&self, site: &FaultContext<'_>, fails: bool) {
        site.world.nodes[self.node]
            .medium()
            .borrow_mut()
            .trouble
            .fail_sync = fails;
    }
}

impl Injector for FailSync {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        self.node = site.pick_node(self.whom);
        site.ledger.allow_exit(self.node);
        self.set_sync_failure(site, true);
        site.world.nodes[self.node].name()
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        self.set_sync_failure(site, false);
    }
}
