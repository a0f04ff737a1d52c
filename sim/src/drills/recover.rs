//! Tests recovery from the permanent loss of two of three nodes. The operator forces the survivor,
//! which lacks the latest writes, to continue alone. The other two then rejoin with empty disks.

use quorate_client::Reason;

use super::harness::{NODES, Outcome, Stage, ms};
use crate::disk::Loss;
use crate::faults::leader;

/// How long the operator waits for a leader before retrying the recovery.
const LEADER_WAIT_MS: u64 = 4000;

pub(super) fn run(stage: &mut Stage) -> Outcome {
    for _ in 0..2 {
        let published = stage.books.published.get();
        let settled = stage.books.settled.get();
        stage.heal()?;
        let survivor = stage.any_node();
        stage.world.crash(survivor, Loss::Torn);
        stage.kept_down.insert(survivor);
        stage.work(5)?;
        stage.kept_down = NODES.filter(|node| *node != survivor).collect();
        stage
            .kept_down
            .clone()
            .into_iter()
            .for_each(|node| stage.lose_disk(node));
        stage.operator_call_for(
            survivor,
            "diagnose without a leader",
            async |client, name| {
                let members = client.cluster().members().await?.members;
                client
                    .cluster()
                    .diagnose(
                        members
                            .iter()
                            .find(|one| one.name == name)
                            .expect("a member"),
                    )
                    .await
            },
        )?;
        stage.books.published.set(published);
        stage.books.settled.set(settled);
        for ops in [8, 16, 1 << 30] {
            if leader(&stage.world).is_none() {
                stage.fail_power_within(survivor, ops);
                stage.operator_call_for(survivor, "recover", async |client, name| {
                    match client.cluster().recover(&name).await {
                        // This error means that the node is already a majority on its own. An
                        // earlier attempt must have succeeded, and its response was lost.
                        Err(error) if error.reason() == Some(&Reason::MemberUnfit) => Ok(()),
                        answer => answer,
                    }
                })?;
                stage.wait(ms(LEADER_WAIT_MS))?;
            }
        }
        stage.work(3)?;
        stage.kept_down.clear();
        stage.heal()?;
    }
    Ok(())
}
