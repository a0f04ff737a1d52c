//! Tests that the cluster keeps the correct time when all three nodes restart and one node's wall
//! clock is wrong by a year.

use quorate_client::ReplicaStatus;

use super::harness::{NODES, Outcome, Stage};
use crate::disk::Loss;

const DAY_MS: i64 = 24 * 3_600_000;
/// The tolerated error of the cluster's time. While the node with the wrong clock leads, the
/// cluster's time runs 10% too fast or too slow.
const OFF_MS_MAX: u64 = 10_000;

pub(super) fn run(stage: &mut Stage) -> Outcome {
    for (days, wrong) in (1..=9).zip(NODES.cycle()) {
        // Each round simulates a one-day outage, after which one node's clock is off by a year.
        let error_days = if days <= 6 { 365 } else { -365 };
        for node in NODES {
            stage.world.crash(node, Loss::Unsynced);
            stage.world.nodes[node]
                .clock
                .set_offset((days + if node == wrong { error_days } else { 0 }) * DAY_MS);
        }
        stage.heal()?;
        let right = &stage.world.nodes[(wrong + 1) % 3];
        let stamp_ms = right.shard().map_or(0, |shard| shard.time.last_stamp_ms());
        let off_ms = stamp_ms.abs_diff(right.clock.now_ms());
        if off_ms > OFF_MS_MAX {
            return Err(format!(
                "time is off by {off_ms} ms, with one clock off by {error_days} days"
            ));
        }
        let status =
            stage.operator_call("the status", async |client| client.cluster().status().await)?;
        let is_off = |one: &&ReplicaStatus| one.clock_ahead_ms.unsigned_abs() > OFF_MS_MAX;
        if !status
            .iter()
            .filter(is_off)
            .map(|one| &one.name)
            .eq([&stage.world.nodes[wrong].name()])
        {
            return Err(format!(
                "the status does not show the wrong clock: {status:?}"
            ));
        }
    }
    Ok(())
}
