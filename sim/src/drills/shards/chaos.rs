//! Injects random faults while shards (Raft groups) are created, moved and repaired, and nodes join and
//! leave.
//!
//! The seed chooses 3 to 7 nodes, 1 to 3 namespaces in data shards, and one or two more shards for
//! partitioned queues. Every third seed starts on format version 5. Every simulation takes a backup near the
//! end of its faults, and a third of them then restore it.

use quorate_client::{NewUser, Reason};
use quorate_machine::Versions;

use super::partitions::Workload;
use super::{NAMES, add_tenant, audit, hosts, index_of, layout, replica, secure, separate, settle, unless};
use crate::disk::Loss;
use crate::drills::harness::{NODES, Outcome, Shape, Stage, ms};
use crate::seed::Rng;

const ROUNDS: u64 = 14;

pub(in crate::drills) fn shape(seed: u64) -> Shape {
    let format = if seed.is_multiple_of(3) { 5 } else { Versions::OWN.writes };
    Shape { data_nodes: Rng::new(seed, "drill/shape").below(5) as usize, format, is_sharded: true }
}

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    if stage.rng.percent(50) {
        secure(stage)?;
    }
    upgrade(stage)?;
    stage.kept_down.retain(|_| stage.rng.percent(50));
    let tenants = stage.rng.between(1, NAMES.len() as u64) as usize;
    fail_power_soon(stage);
    let first = add_tenant(stage)?.name;
    fail_power_soon(stage);
    let (namespace, shards) = (*stage.rng.pick(&["default", first]), if tenants == 1 { 3 } else { 2 });
    let workload = Workload::start(stage, namespace, shards, ms(800))?;
    let (backup_round, mut backup) = (stage.rng.between(ROUNDS - 4, ROUNDS - 1), None);
    for round in 0..ROUNDS {
        if stage.tenants.len() < tenants && backup.is_none() && stage.rng.percent(50) {
            fail_power_soon(stage);
            add_tenant(stage)?;
        }
        change(stage, round)?;
        let pause = ms(stage.rng.below(400));
        stage.wait(pause)?;
        if round == backup_round {
            backup = Some(workload.back_up(stage)?);
        }
        if stage.rng.percent(40) {
            workload.change_a_definition();
        }
        fault(stage)?;
    }
    // A node that was out when its replicas were replaced comes back with the old ones.
    stage.kept_down.retain(|node| layout_lacks(&stage.world, *node));
    settle(stage)?;
    workload.go_on(stage)?;
    workload.audit(stage)?;
    audit(stage)?;
    let Some(backup) = backup.filter(|_| stage.rng.percent(33)) else { return Ok(()) };
    workload.restore(stage, &backup)?;
    audit(stage)
}

fn fail_power_soon(stage: &mut Stage) {
    let node = any_node(stage);
    stage.fail_power_within(node, 60);
}

fn layout_lacks(world: &crate::world::World, node: usize) -> bool {
    let known = world
        .nodes
        .iter()
        .filter_map(|it| Some(it.service()?.directory().catalogue()))
        .max_by_key(|it| it.revision);
    node >= NODES.end && known.is_some_and(|it| it.layout.node(&world.nodes[node].name()).is_none())
}

fn upgrade(stage: &mut Stage) -> Outcome {
    if stage.ask("read the version", async |client| client.cluster().version().await)?.active
        == Versions::OWN.writes
    {
        return Ok(());
    }
    for node in NODES {
        stage.world.nodes[node].install(Versions::OWN);
        stage.stop(node)?;
        stage.heal()?;
    }
    stage
        .ask("finalize", async |client| client.cluster().raise_version(Some(Versions::OWN.writes)).await)
        .map(drop)
}

fn any_node(stage: &mut Stage) -> usize {
    stage.rng.below(stage.world.nodes.len() as u64) as usize
}

/// Something that an operator does. Most of it goes on during the next fault.
fn change(stage: &mut Stage, round: u64) -> Outcome {
    // No node may be running, and then the layout is empty.
    let (node, shards) = (any_node(stage), layout(stage).shards.len().max(1));
    let (name, shard) = (stage.world.nodes[node].name(), stage.rng.between(1, shards as u64) as u32);
    match stage.rng.below(6) {
        0 | 1 => {
            let from =
                hosts(stage, shard).get(stage.rng.below(3) as usize).map(|it| stage.world.nodes[*it].name());
            stage.ask("move a replica", move |client| {
                let (from, to) = (from.clone().unwrap_or_default(), name.clone());
                // It may be refused for many good reasons.
                async move {
                    drop(client.cluster().move_shard(shard, &from, &to).await);
                    Ok(())
                }
            })
        }
        2 => {
            stage.kept_down.pop_first();
            Ok(())
        }
        3 if node >= NODES.end && layout(stage).node(&name).is_some() => remove(stage, node),
        5 if node >= NODES.end => {
            stage.ask_about(node, "begin and cancel a removal", async |client, name| {
                unless(Reason::UnknownMember, client.cluster().set_leaving(&name, true).await)?;
                tokio::time::sleep(ms(300)).await;
                unless(Reason::UnknownMember, client.cluster().set_leaving(&name, false).await)
            })
        }
        4 => {
            secure(stage)?;
            stage.ask("create and delete a user", move |client| async move {
                let (users, name) = (client.users(), format!("user{round}"));
                drop(users.create(&name, NewUser::default()).await);
                drop(users.delete(&name).await);
                Ok(())
            })
        }
        _ => Ok(()),
    }
}

fn remove(stage: &mut Stage, node: usize) -> Outcome {
    stage.kept_down.insert(node);
    let other = any_node(stage);
    stage.fail_power_within(other, 200);
    stage.ask_about(node, "remove a node", async |client, name| {
        unless(Reason::UnknownMember, client.cluster().remove(&name).await)
    })?;
    stage.until("the removed node ends", |stage| !stage.world.nodes[node].is_up())?;
    stage.lose_disk(node);
    Ok(())
}

fn fault(stage: &mut Stage) -> Outcome {
    let (node, lasts) = (victim(stage), ms(stage.rng.between(200, 4000)));
    match stage.rng.below(9) {
        0 => stage.world.crash(node, Loss::Nothing),
        1 => stage.world.crash(node, Loss::Unsynced),
        2 | 3 => stage.fail_power_within(node, 40),
        4 => stage.world.nodes[node].ask_to_stop(),
        5 | 6 => {
            let (some, others): (Vec<_>, Vec<_>) =
                (0..stage.world.nodes.len()).partition(|it| *it == node || stage.rng.percent(25));
            separate(stage, &some, &others, true);
            stage.wait(lasts)?;
            separate(stage, &some, &others, false);
        }
        7 if !stage.kept_down.contains(&node) => {
            // Two lost disks at once may lose data.
            stage.kept_down.retain(|node| layout_lacks(&stage.world, *node));
            settle(stage)?;
            stage.lose_disk(node);
            stage.wait(lasts)?;
            return settle(stage);
        }
        8 if stage.rng.percent(30) => {
            (0..stage.world.nodes.len()).for_each(|node| stage.world.crash(node, Loss::Unsynced))
        }
        8 if node >= NODES.end && stage.kept_down.iter().all(|it| layout_lacks(&stage.world, *it)) => {
            return replace(stage, node);
        }
        _ => {}
    }
    stage.wait(lasts / 2)
}

/// A data node is gone for so long that its replicas are replaced.
fn replace(stage: &mut Stage, node: usize) -> Outcome {
    let (name, was_down) = (stage.world.nodes[node].name(), !stage.kept_down.insert(node));
    stage.world.crash(node, Loss::Unsynced);
    stage.until("a lost node is replaced", |stage| {
        let layout = layout(stage);
        layout.revision > 0 && layout.shards.iter().all(|entry| !entry.uses(&name))
    })?;
    if !was_down {
        stage.kept_down.remove(&node);
    }
    Ok(())
}

/// Preferably the source, the target or the leader of a move, or the planner.
fn victim(stage: &mut Stage) -> usize {
    let (layout, nodes) = (layout(stage), 0..stage.world.nodes.len());
    let mut involved: Vec<usize> = crate::faults::leader(&stage.world).into_iter().collect();
    for entry in layout.shards.iter().filter(|entry| entry.is_moving() || !entry.is_active) {
        involved.extend(
            [&entry.from, &entry.to]
                .into_iter()
                .filter(|name| !name.is_empty())
                .map(|name| index_of(stage, name)),
        );
        involved.extend(
            nodes.clone().filter(|node| replica(stage, *node, entry.id).is_some_and(|it| it.leads())),
        );
    }
    involved.extend([any_node(stage), any_node(stage)]);
    involved[stage.rng.below(involved.len() as u64) as usize]
}
