//! Tests that the node that created the cluster with `--bootstrap` does not create a second one
//! after losing its disk. It must rejoin its peers, even if they are down when it starts.

use super::harness::{NODES, Outcome, Stage, ms};
use super::restore::back_up;
use crate::disk::Loss;

/// The `buggify` hook that delays a node's startup at a point where the node already answers its
/// peers.
pub(super) const SLOW_START: &str = "node/node/asked_while_starting";

pub(super) fn run(stage: &mut Stage) -> Outcome {
    lose_founding_node(stage)?;
    // Lose the disk again, now with a backup configured. The node must not restore the backup. A
    // restore would create a separate one-node cluster that serves stale data.
    let backup = back_up(stage)?;
    stage.world.nodes[0].backup.replace(Some(backup.pieces));
    lose_founding_node(stage)
}

fn lose_founding_node(stage: &mut Stage) -> Outcome {
    stage.heal()?;
    stage.kept_down = NODES.skip(1).collect();
    NODES
        .skip(1)
        .for_each(|node| stage.world.crash(node, Loss::Torn));
    stage.lose_disk(0);
    let pause = ms(500 + stage.rng.below(1000));
    stage.wait(pause)?;
    stage.kept_down.clear();
    NODES.skip(1).for_each(|node| stage.world.start(node));
    stage.heal()
}
