//! Deletes a running node's data directory. The node must detect this and exit. It then rejoins as
//! a new member with an empty disk.

use super::FaultContext;
use crate::disk::Image;
use crate::faults::Injector;

/// Deletion of a running node's data directory.
pub(in crate::faults) struct Gone {
    node: usize,
}

impl Gone {
    pub(in crate::faults) fn new(node: usize) -> Self {
        Gone { node }
    }
}

impl Injector for Gone {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        let node = &site.world.nodes[self.node];
        site.ledger.mark_damaged(self.node);
        if node.with_image(|image| *image = Image::default()).is_some() {
            return format!("{}, which is down", node.name());
        }
        node.remove_files();
        site.ledger.require_exit(self.node, node.start_count());
        node.name()
    }

    fn end(&mut self, _site: &mut FaultContext<'_>) {}
}
