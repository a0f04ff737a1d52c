//! Tests that the cluster keeps working when nodes restart with new addresses, first one at a time
//! and then all at once.

use super::harness::{NODES, Outcome, Stage};

pub(super) fn run(stage: &mut Stage) -> Outcome {
    for moving in NODES.map(|node| node..node + 1).chain([NODES]) {
        stage.kept_down.extend(moving.clone());
        moving.clone().try_for_each(|node| stage.stop(node))?;
        moving
            .clone()
            .for_each(|node| stage.world.nodes[node].relocate());
        moving.for_each(|node| stage.world.start(node));
        stage.kept_down.clear();
        let unlucky = stage.any_node();
        stage.fail_power_within(unlucky, 12);
        stage.work(5)?;
        stage.heal()?;
    }
    Ok(())
}
