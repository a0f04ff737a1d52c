//! Tests that data shards (the Raft groups that store queues) stay correct when their copy of the
//! cluster metadata is stale, or when their replicas move or fail.
//!
//! Shard 0 owns this metadata, called the catalogue: users, nodes and the placement of namespaces.
//! The cluster has six nodes in three zones, and three of the nodes host shard 0.

use std::rc::Rc;

use quorate_client::{Error, Grant, NewUser, Reason};
use quorate_machine::Versions;

use super::{
    SLOW, add_tenant, audit, await_balanced, await_orders, create_admin, create_namespace, hosts,
    ignore_reason, layout, replica, set_partitioned,
};
use crate::disk::Loss;
use crate::drills::harness::{LOAD, OPERATOR, Outcome, Shape, Stage, ms};
use crate::world::{DiskSpeed, GUEST, NEXT, Seeded, token_of};

pub(in crate::drills) const SHAPE: Shape = Shape {
    data_nodes: 3,
    format: Versions::OWN.writes,
    is_sharded: true,
    keeps_voters: false,
};
const MEMBERS: [usize; 3] = [0, 1, 2];
const DATA_NODES: [usize; 3] = [3, 4, 5];

pub(in crate::drills) fn run(stage: &mut Stage) -> Outcome {
    stage.kept_down.clear();
    stage.until("the data nodes join", |stage| {
        layout(stage)
            .nodes
            .iter()
            .filter(|it| !it.zone.is_empty())
            .count()
            == 6
    })?;
    let shard = add_tenant(stage)?.shard;
    check_zones(stage)?;
    create_admin(stage)?;
    set_balancing_paused(stage, true)?;
    wipe_first_host_of_shard(stage, shard)?;
    move_to_a_node_that_is_down(stage, shard)?;
    move_to_data_nodes(stage, shard)?;
    create_namespace_on_slow_disks(stage)?;
    revoke_while_cut_off(stage)?;
    check_leader_with_stale_catalogue(stage, shard)?;
    serve_without_shard_0(stage)?;
    upgrade(stage)?;
    for id in layout(stage).shards.iter().map(|it| it.id) {
        stage.operator_call("unpin a shard", move |client| async move {
            client.cluster().pin_shard(id, None).await
        })?;
    }
    set_balancing_paused(stage, false)?;
    await_balanced(stage)?;
    check_zones(stage)?;
    lose_a_zone(stage)?;
    audit(stage)
}

pub(in crate::drills) fn set_balancing_paused(stage: &mut Stage, is_paused: bool) -> Outcome {
    stage.operator_call("set balancing", move |client| async move {
        client.cluster().set_balancing_paused(is_paused).await
    })
}

fn check_zones(stage: &Stage) -> Outcome {
    let layout = layout(stage);
    for entry in &layout.shards {
        let zones: std::collections::BTreeSet<_> = entry
            .nodes
            .iter()
            .filter_map(|name| Some(&layout.node(name)?.zone))
            .collect();
        if zones.len() < 3 {
            return Err(format!(
                "one zone has a majority of shard {}: {:?}",
                entry.id, entry.nodes
            ));
        }
    }
    Ok(())
}

fn start_move(stage: &mut Stage, shard: u32, from: usize, to: usize) -> Outcome {
    let [from, to] = [from, to].map(|node| stage.world.nodes[node].name());
    stage.operator_call("move a replica", move |client| {
        let from = from.clone();
        let to = to.clone();
        async move { client.cluster().move_shard(shard, &from, &to).await }
    })
}

/// Moves all replicas of a shard to the data nodes.
pub(in crate::drills) fn move_to_data_nodes(stage: &mut Stage, shard: u32) -> Outcome {
    loop {
        let now = hosts(stage, shard);
        let from = now.iter().find(|node| !DATA_NODES.contains(node));
        let Some((from, to)) = from.zip(DATA_NODES.into_iter().find(|node| !now.contains(node)))
        else {
            return Ok(());
        };
        start_move(stage, shard, *from, to)?;
        await_balanced(stage)?;
    }
}

fn wipe_first_host_of_shard(stage: &mut Stage, shard: u32) -> Outcome {
    stage.lose_disk(hosts(stage, shard)[0]);
    stage.wait(ms(1000))?;
    await_balanced(stage)
}

/// Moves a replica to a node that is down. The old node must keep its replica and its vote until
/// the target node is back up.
fn move_to_a_node_that_is_down(stage: &mut Stage, shard: u32) -> Outcome {
    let now = hosts(stage, shard);
    let to = DATA_NODES
        .into_iter()
        .find(|node| !now.contains(node))
        .ok_or("all data nodes have a replica")?;
    stage.kept_down.insert(to);
    stage.world.crash(to, Loss::Nothing);
    start_move(stage, shard, now[0], to)?;
    stage.wait(ms(4000))?;
    stage.kept_down.clear();
    await_balanced(stage)
}

/// Checks that a namespace exists once its creation is confirmed, even if its shard is slow to copy
/// the catalogue.
fn create_namespace_on_slow_disks(stage: &mut Stage) -> Outcome {
    let shard = stage.operator_call("place a namespace", async |client| {
        create_namespace(&client, "trial").await
    })?;
    move_to_data_nodes(stage, shard)?;
    stage.operator_call("delete it", async |client| {
        ignore_reason(
            Reason::UnknownNamespace,
            client.with_timeout(SLOW).namespaces().delete("trial").await,
        )
    })?;
    let slow = DiskSpeed {
        latency: (ms(80), ms(90)),
    };
    let before =
        DATA_NODES.map(|node| std::mem::replace(&mut *stage.world.nodes[node].speed.lock(), slow));
    let found =
        stage.operator_call(
            "place it again, and use it",
            async |client| match create_namespace(&client, "trial").await {
                Err(error) if error.reason() == Some(&Reason::UnknownNamespace) => Ok(None),
                placed => placed.map(Some),
            },
        )?;
    DATA_NODES
        .into_iter()
        .zip(before)
        .for_each(|(node, speed)| *stage.world.nodes[node].speed.lock() = speed);
    if found == Some(shard) {
        Ok(())
    } else {
        Err(format!(
            "a new namespace was in {found:?}, not in the empty shard {shard}"
        ))
    }
}

/// Checks that revoking a token is confirmed only once every shard rejects that token.
fn revoke_while_cut_off(stage: &mut Stage) -> Outcome {
    stage.operator_call("create a user", async |client| {
        let user = NewUser {
            password: None,
            token: Some(("known".into(), token_of(GUEST))),
            grants: vec![Grant::admin()],
        };
        ignore_reason(Reason::UserExists, client.users().create(GUEST, user).await)
    })?;
    set_partitioned(stage, &MEMBERS, &DATA_NODES, true);
    let lagging = stage.operator_call("revoke", async |client| {
        match client
            .with_timeout(SLOW)
            .users()
            .revoke_token(GUEST, "known")
            .await
        {
            Err(error) if error.reason() == Some(&Reason::ShardsLagging) => Ok(true),
            revoked => revoked.map(|()| false),
        }
    })?;
    if !lagging {
        return Err("a revocation was confirmed while a shard was cut off".into());
    }
    set_partitioned(stage, &MEMBERS, &DATA_NODES, false);
    stage.operator_call("revoke again", async |client| {
        ignore_reason(
            Reason::UnknownUser,
            client
                .with_timeout(SLOW)
                .users()
                .revoke_token(GUEST, "known")
                .await,
        )
    })?;
    let host = Rc::clone(&stage.world.clients[OPERATOR]);
    let is_refused = stage.operator_call("use the revoked token", move |_| {
        let guest = host.connect_with(ms(5000), Seeded::new(host.rng()), GUEST);
        async move {
            match guest?.in_namespace("shop").queues().list().await {
                Err(error) if error.reason() == Some(&Reason::Unauthenticated) => Ok(true),
                listed => listed.map(|_| false),
            }
        }
    })?;
    if is_refused {
        Ok(())
    } else {
        Err("a revoked token still works".into())
    }
}

fn check_leader_with_stale_catalogue(stage: &mut Stage, shard: u32) -> Outcome {
    let lead = |stage: &mut Stage, node| {
        stage.operator_call_for(
            node,
            "transfer the leadership",
            move |client, name| async move {
                client
                    .cluster()
                    .shard(shard)
                    .transfer_leader(Some(&name))
                    .await
            },
        )
    };
    lead(stage, 3)?;
    set_partitioned(stage, &MEMBERS, &[5], true);
    stage.operator_call("delete a user", async |client| {
        ignore_reason(
            Reason::UnknownUser,
            client.with_timeout(SLOW).users().delete(GUEST).await,
        )
        .or_else(|e| ignore_reason(Reason::ShardsLagging, Err::<(), Error>(e)))
    })?;
    lead(stage, 5)?;
    await_orders(stage)?;
    set_partitioned(stage, &MEMBERS, &[5], false);
    Ok(())
}

/// Checks that data shards serve, elect leaders and restart while all members of shard 0 are down.
fn serve_without_shard_0(stage: &mut Stage) -> Outcome {
    stage.kept_down.extend(MEMBERS.into_iter().chain([3]));
    for node in MEMBERS.into_iter().chain(DATA_NODES) {
        stage.world.crash(node, Loss::Unsynced);
    }
    // Restart the client, so that it must find the shard and authenticate while shard 0 is down.
    stage.world.start_client(LOAD);
    await_orders(stage)?;
    await_orders(stage)?;
    stage.kept_down.clear();
    await_balanced(stage)
}

fn upgrade(stage: &mut Stage) -> Outcome {
    let before = layout(stage).shards;
    for node in MEMBERS.into_iter().chain(DATA_NODES) {
        stage.world.nodes[node].install(NEXT);
        stage.stop(node)?;
        await_balanced(stage)?;
        let is_raised = stage.operator_call("finalize", async |client| {
            match client.cluster().raise_version(Some(NEXT.writes)).await {
                Err(error) if error.reason() == Some(&Reason::VersionNotRead) => Ok(false),
                raised => raised.map(|_| true),
            }
        })?;
        if is_raised != (node == 5) {
            return Err(format!(
                "after node {node} of 0 to 5 was upgraded, finalizing gave {is_raised}"
            ));
        }
    }
    if layout(stage).shards != before {
        return Err("a rolling restart moved a replica".into());
    }
    stage.until("every shard raises its version", |stage| {
        before.iter().all(|entry| {
            replica(stage, 5, entry.id).is_some_and(|it| it.replica.active_version() == NEXT.writes)
        })
    })
}

fn lose_a_zone(stage: &mut Stage) -> Outcome {
    let zone = 2 * stage.rng.below(3) as usize;
    for node in [zone, zone + 1] {
        stage.kept_down.insert(node);
        stage.world.crash(node, Loss::Unsynced);
    }
    await_orders(stage)?;
    await_orders(stage)?;
    stage.kept_down.clear();
    Ok(())
}
