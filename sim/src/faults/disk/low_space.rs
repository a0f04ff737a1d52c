//! Leaves little free space on every node's disk. The write that uses it up is cut short, and later writes
//! fail. Running nodes must stay up, lose no data and resume once space is available. A stopped node may
//! refuse to start until then.

use super::Site;
use crate::faults::Work;

/// Low free space on all disks.
pub(in crate::faults) struct Scarce {
    left: Vec<u64>,
}

impl Scarce {
    pub(in crate::faults) fn new(left: Vec<u64>) -> Self {
        Scarce { left }
    }
}

impl Work for Scarce {
    fn begin(&mut self, site: &mut Site<'_>) -> String {
        for (node, left) in site.world.nodes.iter().zip(&self.left) {
            node.space.leave(*left);
        }
        format!(
            "{:?} KiB are left",
            self.left.iter().map(|left| left >> 10).collect::<Vec<_>>()
        )
    }

    fn tick(&mut self, site: &mut Site<'_>) {
        (0..self.left.len()).for_each(|node| site.ledger.excuse_start(node));
    }

    fn end(&mut self, site: &mut Site<'_>) {
        // Some may have started since the last tick.
        self.tick(site);
        site.world
            .nodes
            .iter()
            .for_each(|node| node.space.relieve());
    }
}
