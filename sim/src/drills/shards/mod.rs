//! Scripted scenarios (drills) for clusters with several shards, each a Raft group. An
//! order-processing application runs in each namespace, while `check/catalogue.rs` checks all
//! replicas.
//!
//! - `catalogue`: stale cluster metadata;
//! - `loss` and `lost_definitions`: recovering shard 0, and restoring all shards;
//! - `broken_link`: relays during a partial network outage;
//! - `members`: data nodes becoming members of shard 0, and the reverse;
//! - `split`: moving namespaces to new shards;
//! - `partitioning`: moving a running queue's keys to new partitions;
//! - `balance`: moving replicas to even out the load.

pub(super) mod balance;
pub(super) mod broken_link;
pub(super) mod catalogue;
pub(super) mod loss;
pub(super) mod lost_definitions;
pub(super) mod members;
pub(super) mod partitioning;
pub(super) mod split;

use std::rc::Rc;
use std::time::Duration;

use quorate_client::{Client, Error, Grant, NewUser, Quotas, Reason};
use quorate_machine::command::{Layout, ShardEntry};
use quorate_node::shards::Shard;

use super::harness::{Outcome, Stage, ms};
use super::orders::{self, OrderLedger};
use crate::world::{ROOT, token_of};

pub(super) use crate::check::Invariants;

/// A namespace in a data shard, with the workload that runs in it.
#[derive(Clone)]
pub(super) struct Tenant {
    pub name: &'static str,
    pub shard: u32,
    pub books: Rc<OrderLedger>,
}

const NAMES: [&str; 3] = ["shop", "bank", "mail"];
/// The timeout of calls that wait for other shards.
pub(super) const SLOW: Duration = ms(20_000);

/// Creates the administrator whose token all clients use.
pub(super) fn create_admin(stage: &mut Stage) -> Outcome {
    stage.operator_call("create the first user", async |client| {
        let user = NewUser {
            password: None,
            token: Some(("known".into(), token_of(ROOT))),
            grants: vec![Grant::admin()],
        };
        ignore_reason(
            Reason::UserExists,
            client.with_timeout(SLOW).users().create(ROOT, user).await,
        )
    })
}

/// Treats an error with this `reason` as success. Use it in retried calls, where such an error
/// means that an earlier attempt took effect.
fn ignore_reason<T>(reason: Reason, result: Result<T, Error>) -> Result<(), Error> {
    match result {
        Err(error) if error.reason() != Some(&reason) => Err(error),
        _ => Ok(()),
    }
}

async fn create_namespace(client: &Client, name: &str) -> Result<u32, Error> {
    let namespaces = client.with_timeout(SLOW).namespaces();
    ignore_reason(
        Reason::NamespaceExists,
        namespaces
            .create_partitioned(name, Quotas::default(), 1)
            .await,
    )?;
    Ok(namespaces.details(name).await?.shard)
}

/// Creates the next namespace, and starts its workload.
fn add_tenant(stage: &mut Stage) -> Outcome<Tenant> {
    let name = NAMES[stage.tenants.len()];
    let shard = stage.operator_call("place a namespace", move |client| async move {
        create_namespace(&client, name).await
    })?;
    stage.operator_call("create its queues", move |client| {
        orders::create_queues(client.in_namespace(name))
    })?;
    let tenant = Tenant {
        name,
        shard,
        books: Rc::default(),
    };
    let books = Rc::clone(&tenant.books);
    stage.add_load(move |client| Rc::clone(&books).work(client.in_namespace(name)));
    stage.tenants.push(tenant.clone());
    Ok(tenant)
}

/// Waits until the workload in each namespace has processed three more orders.
fn await_orders(stage: &mut Stage) -> Outcome {
    for Tenant { name, books, .. } in stage.tenants.clone() {
        let goal = books.published.get() + 3;
        stage.until(&format!("{name} goes on"), |_| books.settled.get() >= goal)?;
    }
    Ok(())
}

/// The shard layout in the newest catalogue that any running node has.
fn layout(stage: &Stage) -> Layout {
    let known = stage
        .world
        .nodes
        .iter()
        .filter_map(|node| Some(node.service()?.directory().catalogue()));
    known
        .max_by_key(|catalogue| catalogue.revision)
        .map(|it| it.layout.clone())
        .unwrap_or_default()
}

fn node_index(stage: &Stage, name: &str) -> usize {
    stage
        .world
        .nodes
        .iter()
        .position(|node| node.name() == name)
        .expect("a simulated node")
}

fn replica(stage: &Stage, node: usize, id: u32) -> Option<Shard> {
    stage.world.nodes[node].service()?.directory().replica(id)
}

/// The nodes to which a shard is assigned.
fn hosts(stage: &Stage, id: u32) -> Vec<usize> {
    layout(stage)
        .shard(id)
        .into_iter()
        .flat_map(|entry| &entry.nodes)
        .map(|name| node_index(stage, name))
        .collect()
}

/// Whether every shard's members are the nodes assigned to it, and no other running node has a
/// replica of it.
fn has_converged(stage: &Stage) -> bool {
    let layout = layout(stage);
    let is_met = |entry: &ShardEntry| {
        let holds = |node: usize| match (
            replica(stage, node, entry.id),
            entry.wants(&stage.world.nodes[node].name()),
        ) {
            (Some(shard), true) => {
                let membership = shard.replica.membership();
                let is_whole =
                    membership.committed && membership.members.len() == entry.nodes.len();
                is_whole
                    && membership.is_voter(shard.replica.node_id())
                    && shard.replica.is_in_touch()
            }
            (found, is_wanted) => found.is_none() && !is_wanted,
        };
        entry.is_active
            && !entry.is_moving()
            && entry.nodes.len() == 3
            && (0..stage.world.nodes.len()).all(holds)
    };
    stage.are_all_voters_up() && layout.shards.iter().all(is_met)
}

/// Waits until all shards have their assigned members and the planner has nothing left to do.
pub(super) fn await_balanced(stage: &mut Stage) -> Outcome {
    stage
        .world
        .nodes
        .iter()
        .for_each(|node| node.medium().borrow_mut().trouble.failure = None);
    stage.operator_call("the cluster is balanced", async |client| {
        let layout = client.cluster().layout().await?;
        let is_calm = layout
            .shards
            .iter()
            .all(|it| it.leader.is_some() && !it.is_moving());
        (is_calm && (layout.paused || layout.planned.is_empty()))
            .ok_or_else(|| Error::Protocol(format!("{layout:?}")))
    })?;
    stage
        .until("the memberships match the catalogue", has_converged)
        .map_err(|why| format!("{why}; {:?}", layout(stage)))?;
    await_orders(stage)
}

/// Ends a drill: no order is missing, and all replicas of each shard are equal and undamaged.
pub(super) fn audit(stage: &mut Stage) -> Outcome {
    await_balanced(stage)?;
    for Tenant { name, books, .. } in stage.tenants.clone() {
        books.is_closed.set(true);
        stage.operator_call("verify the order counts", move |client| {
            let books = Rc::clone(&books);
            async move {
                books
                    .balance(client.in_namespace(name))
                    .await?
                    .ok_or(Error::Closed("some orders are not settled"))
            }
        })?;
    }
    for ShardEntry { id: shard, .. } in layout(stage).shards {
        stage.operator_call("scrub", move |client| async move {
            for member in client
                .cluster()
                .shard(shard)
                .members()
                .await?
                .members
                .iter()
                .filter(|it| it.voter)
            {
                client
                    .cluster()
                    .shard(shard)
                    .scrub(&member.name, None)
                    .await?;
            }
            Ok(())
        })?;
        stage.until("all replicas have the same state", |stage| {
            let digest = |node: &usize| {
                replica(stage, *node, shard)?
                    .replica
                    .status()
                    .ok()
                    .map(|it| it.digest)
            };
            let digests: Vec<_> = hosts(stage, shard).iter().map(digest).collect();
            digests
                .iter()
                .all(|one| one.is_some() && *one == digests[0])
        })?;
    }
    Ok(())
}

/// Cuts or mends all links between two groups of nodes.
pub(super) fn set_partitioned(stage: &mut Stage, some: &[usize], others: &[usize], is_cut: bool) {
    let world = &mut stage.world;
    for (from, to) in some.iter().flat_map(|one| {
        others
            .iter()
            .flat_map(move |other| [(*one, *other), (*other, *one)])
    }) {
        if is_cut {
            world.net.cut(&mut world.sim, from, to)
        } else {
            world.net.heal(&mut world.sim, from, to)
        }
    }
}
