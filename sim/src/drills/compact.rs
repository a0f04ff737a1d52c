//! Tests that compacting each node's database file loses no messages, even if the power fails. Some
//! message bodies are stored in the Raft log, and the database only refers to them. Those bodies
//! must stay readable.

use super::harness::{NODES, Outcome, Stage};
use crate::disk::Loss;

pub(super) fn run(stage: &mut Stage) -> Outcome {
    for node in NODES.chain(NODES) {
        if stage.rng.percent(50) {
            stage.fail_power_within(node, 30);
        }
        stage.operator_call_for(node, "compact", async |client, name| {
            client.cluster().compact(&name).await
        })?;
        if stage.rng.percent(50) {
            stage.world.crash(node, Loss::Unsynced);
        }
        stage.heal()?;
    }
    // Process more orders, so that the log purges the entries that it had to keep while the
    // database was compacted.
    stage.work(50)
}
