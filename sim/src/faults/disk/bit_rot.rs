//! Flips bits in a running node's files, both on disk and in the page cache. In LMDB files it
//! changes only stored values, because a corrupt B-tree could crash the simulator.

use super::{FaultContext, corruptible_ranges, flip_random_bit, pick_replica_dir, victim_paths};
use crate::faults::Injector;
use crate::plan::Victim;

/// Bit flips in a running node's files.
pub(in crate::faults) struct Rot {
    node: usize,
    victim: Victim,
    bits: u32,
}

impl Rot {
    pub(in crate::faults) fn new(node: usize, victim: Victim, bits: u32) -> Self {
        Rot { node, victim, bits }
    }
}

impl Injector for Rot {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        site.ledger.mark_damaged(self.node);
        let replica = pick_replica_dir(site, self.node);
        let node = &site.world.nodes[self.node];
        if !node.is_running() {
            return format!("{} does not run", node.name());
        }
        let medium = node.medium();
        let mut medium = medium.borrow_mut();
        for path in victim_paths(&replica, self.victim, |path| {
            medium.root.join(path).exists()
        }) {
            let Some(mut file) = medium.read_file(&path) else {
                continue;
            };
            let parts = corruptible_ranges(&path, &file);
            for _ in 0..self.bits {
                if let Some((at, byte)) = flip_random_bit(&mut file, &parts, site.rng) {
                    medium.inject_bit_rot(&path, at as u64, &[byte]);
                }
            }
        }
        format!("{} bits in {:?} of {}", self.bits, self.victim, node.name())
    }

    fn end(&mut self, _site: &mut FaultContext<'_>) {}
}
