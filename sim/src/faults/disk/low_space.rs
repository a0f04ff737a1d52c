//! Leaves little free space on every node's disk. The write that uses it up is cut short, and later
//! writes fail. Running nodes must stay up, lose no data and resume once space is available. A
//! stopped node may refuse to start until then.

use super::FaultContext;
use crate::faults::Injector;

/// Low free space on all disks.
pub(in crate::faults) struct Scarce {
    left: Vec<u64>,
}

impl Scarce {
    pub(in crate::faults) fn new(left: Vec<u64>) -> Self {
        Scarce { left }
    }
}

impl Injector for Scarce {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        for (node, left) in site.world.nodes.iter().zip(&self.left) {
            node.space.limit_free_bytes(*left);
        }
        format!(
            "free space per node: {:?} KiB",
            self.left.iter().map(|left| left >> 10).collect::<Vec<_>>()
        )
    }

    fn tick(&mut self, site: &mut FaultContext<'_>) {
        (0..self.left.len()).for_each(|node| site.ledger.allow_exit_at_start(node));
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        // Also allow the nodes that started since the last tick to exit for lack of space.
        self.tick(site);
        site.world
            .nodes
            .iter()
            .for_each(|node| node.space.remove_limit());
    }
}
