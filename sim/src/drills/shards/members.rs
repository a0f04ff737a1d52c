//! Tests that shard 0 keeps its number of voters, even if nodes lose power during their promotion
//! or demotion. Also tests that a member without a Kafka listener hands over its leaderships.

use quorate_machine::Versions;

use super::catalogue::set_balancing_paused;
use super::{add_tenant, audit, await_balanced, await_orders, layout, replica};
use crate::disk::Loss;
use crate::drills::harness::{Outcome, Shape, Stage};

pub(in crate::drills) const SHAPE: Shape = Shape {
    data_nodes: 3,
    format: Versions::OWN.writes,
    is_sharded: true,
    keeps_voters: true,
};
const ALL: usize = 6;

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    stage.kept_down.clear();
    await_voters(stage, 3)?;
    add_tenant(stage)?;
    add_tenant(stage)?;
    for _ in 0..2 {
        replace_a_member(stage)?;
    }
    set_balancing_paused(stage, true)?;
    await_balanced(stage)?;
    let before = data_replicas(stage);
    for count in [5, 3] {
        fail_power_somewhere(stage);
        stage.operator_call("set the voters", move |client| async move {
            client.cluster().set_voters(count).await
        })?;
        await_voters(stage, count as usize)?;
    }
    await_balanced(stage)?;
    let after = data_replicas(stage);
    if before != after {
        return Err(format!("replicas were lost: {before:?} became {after:?}"));
    }
    set_balancing_paused(stage, false)?;
    check_member_without_kafka_stops_leading(stage)?;
    audit(stage)
}

fn check_member_without_kafka_stops_leading(stage: &mut Stage) -> Outcome {
    let lacking = *stage.rng.pick(&stage.members());
    for node in (0..ALL).filter(|node| *node != lacking) {
        restart_with_kafka(stage, node);
    }
    await_balanced(stage)?;
    stage.operator_call_for(lacking, "transfer leadership", async |client, name| {
        client.cluster().transfer_leader(Some(&name)).await
    })?;
    stage.until("only nodes with Kafka lead", |stage| {
        let service = stage.world.nodes[lacking].service();
        service.is_some_and(|it| it.led_shards().is_empty())
    })?;
    restart_with_kafka(stage, lacking);
    Ok(())
}

fn restart_with_kafka(stage: &mut Stage, node: usize) {
    stage.world.nodes[node].has_kafka.set(true);
    stage.world.crash(node, Loss::Nothing);
}

fn replace_a_member(stage: &mut Stage) -> Outcome {
    let lost = *stage.rng.pick(&stage.members());
    stage.kept_down.insert(lost);
    stage.world.crash(lost, Loss::Unsynced);
    stage.until("a promotion", |stage| {
        layout(stage).nodes.iter().any(|node| node.changes_role)
    })?;
    fail_power_somewhere(stage);
    await_voters(stage, 3)?;
    await_orders(stage)?;
    stage.kept_down.clear();
    await_voters(stage, 3)?;
    await_balanced(stage)
}

fn fail_power_somewhere(stage: &mut Stage) {
    for node in 0..ALL {
        if stage.world.nodes[node].is_up() && stage.rng.percent(40) {
            stage.fail_power_within(node, 100);
        }
    }
}

/// Waits until shard 0 has `count` voters, and every node runs in its assigned role. Ignores nodes
/// that the drill keeps down.
fn await_voters(stage: &mut Stage, count: usize) -> Outcome {
    let is_settled = |stage: &Stage| {
        let nodes = &stage.world.nodes;
        let layout = layout(stage);
        let members = stage.members();
        let runs_as_listed = |node: usize| {
            let entry = layout.node(&nodes[node].name());
            let identity = nodes[node]
                .service()
                .and_then(|it| it.directory().me().ok().cloned());
            entry.zip(identity).is_some_and(|(entry, me)| {
                entry.id == me.node_id
                    && !entry.changes_role
                    && entry.is_data_node != members.contains(&node)
            })
        };
        let all_vote = |node: &usize| {
            let membership = nodes[*node].shard().map(|it| it.replica.membership());
            membership.is_some_and(|it| {
                it.committed && it.target().len() == count && it.members.len() == count
            })
        };
        members.len() == count
            && members.iter().all(all_vote)
            && (0..ALL).all(|node| stage.kept_down.contains(&node) || runs_as_listed(node))
    };
    stage
        .until(&format!("{count} voters"), is_settled)
        .map_err(|why| format!("{why}; {:?}", layout(stage)))
}

/// The node, shard and member id of each replica of a data shard.
fn data_replicas(stage: &Stage) -> Vec<(usize, u32, u64)> {
    let mut all = Vec::new();
    for tenant in &stage.tenants {
        let id = tenant.shard;
        let found = |node| Some((node, id, replica(stage, node, id)?.replica.node_id()));
        all.extend((0..ALL).filter_map(found));
    }
    all
}
