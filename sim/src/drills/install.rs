//! Tests that a follower recovers from a power failure while it installs a Raft snapshot.

use std::collections::BTreeSet;

use super::harness::{Outcome, Stage, ms};
use crate::disk::Loss;

pub(super) fn run(stage: &mut Stage) -> Outcome {
    for round in 0..2 {
        let node = (stage.leader()? + 1) % 3;
        let before = state_directories(stage, node);
        stage.kept_down.insert(node);
        stage.world.crash(node, Loss::Nothing);
        stage.work(150)?;
        stage.wait(ms(3000))?;
        stage.kept_down.clear();
        let is_new =
            |name: &String| !before.contains(name) && (round % 2 == 1 || !name.ends_with(".new"));
        stage.until("a snapshot arrives", |stage| {
            state_directories(stage, node).iter().any(is_new)
        })?;
        if round % 2 == 1 {
            stage.fail_power_within(node, 16);
            stage.wait(ms(500))?;
        }
        stage.world.crash(node, Loss::Unsynced);
        // Check right after the restart: the leader may soon send another snapshot, which would
        // hide any lost rows.
        stage.until("the node restarts", |stage| {
            stage.world.nodes[node].shard().is_some()
        })?;
        let shard = stage.world.nodes[node]
            .shard()
            .expect("the node has restarted");
        if quorate_machine::read::now_ms(&shard.state().read()).is_ok_and(|now_ms| now_ms == 0)
            && state_directories(stage, node).is_disjoint(&before)
        {
            return Err("the node restarted with a snapshot that has no rows".into());
        }
        drop(shard);
        stage.heal()?;
    }
    Ok(())
}

/// The names of a node's state directories. A received snapshot's directory ends in `.new` until
/// the snapshot is activated.
fn state_directories(stage: &Stage, node: usize) -> BTreeSet<String> {
    let entries = std::fs::read_dir(stage.world.nodes[node].root())
        .into_iter()
        .flatten()
        .flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with("state-")).collect()
}
