//! Corrupts a node's files while the node is stopped.

use std::path::Path;

use super::{FaultContext, corruptible_ranges, flip_random_bit, pick_replica_dir, victim_paths};
use crate::disk::{Bytes, Image, Loss};
use crate::faults::Injector;
use crate::plan::{Damage, Victim};
use crate::seed::Rng;

/// Corruption of a stopped node's files.
pub(in crate::faults) struct AtRest {
    node: usize,
    victim: Victim,
    damage: Damage,
    loss: Loss,
}

impl AtRest {
    pub(in crate::faults) fn new(node: usize, victim: Victim, damage: Damage, loss: Loss) -> Self {
        AtRest {
            node,
            victim,
            damage,
            loss,
        }
    }

    fn corrupt(&self, image: &mut Image, replica: &Path, rng: &mut Rng) {
        for path in victim_paths(replica, self.victim, |path| image.files.contains_key(path)) {
            image.damage(&path, |file| corrupt(&path, file, self.damage, rng));
        }
    }
}

fn corrupt(path: &Path, file: &mut Bytes, damage: Damage, rng: &mut Rng) {
    let parts = corruptible_ranges(path, &file.bytes);
    match damage {
        Damage::Flip(bits) => {
            for _ in 0..bits {
                flip_random_bit(&mut file.bytes, &parts, rng);
            }
        }
        Damage::Truncate(thousandths) => file.resize(file.bytes.len() as u64 * thousandths / 1000),
        Damage::Stale => {
            for _ in 0..rng.between(1, 8).min(parts.len() as u64) {
                let from = rng.pick(&parts).clone();
                let to = rng.pick(&parts).start;
                let len = from
                    .len()
                    .min(file.bytes.len() - to)
                    .min(len_of_range_at(&parts, to));
                file.bytes.copy_within(from.start..from.start + len, to);
            }
        }
    }
}

/// The length of the range in `parts` that begins at `start`, or 0 if there is none.
fn len_of_range_at(parts: &[std::ops::Range<usize>], start: usize) -> usize {
    parts
        .iter()
        .find(|part| part.start == start)
        .map_or(0, |part| part.len())
}

impl Injector for AtRest {
    fn begin(&mut self, site: &mut FaultContext<'_>) -> String {
        site.ledger.keep_down(self.node);
        site.world.crash(self.node, self.loss);
        let name = site.world.nodes[self.node].name();
        format!(
            "{name} goes down, losing {:?}; then {:?} in {:?}",
            self.loss, self.damage, self.victim
        )
    }

    fn end(&mut self, site: &mut FaultContext<'_>) {
        // Crash the node again, because another fault may have restarted it.
        site.world.crash(self.node, self.loss);
        site.ledger.mark_damaged(self.node);
        let replica = pick_replica_dir(site, self.node);
        site.world.nodes[self.node].with_image(|image| self.corrupt(image, &replica, site.rng));
        site.ledger.allow_restart(site.world, self.node);
    }
}
