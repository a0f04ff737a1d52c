//! What must become true of every shard once the faults are healed.

use std::collections::BTreeSet;

use quorate_machine::command::{Cargo, ShardEntry};
use quorate_machine::read::{self, Outbound};
use quorate_node::config::Sharding;

use crate::world::{Hosted, World, find_leader};

fn by_shard(world: &World) -> impl Iterator<Item = Vec<Hosted>> {
    world
        .shard_ids()
        .into_iter()
        .map(|shard| world.replicas_of(shard))
}

/// Whether the replicas of each shard have applied the same entries.
pub(super) fn have_same_applied_index(world: &World) -> bool {
    by_shard(world).all(|replicas| {
        BTreeSet::from_iter(replicas.iter().map(|it| it.shard.state().applied().last)).len() == 1
    })
}

/// Whether the membership of every shard has settled. Each replica's committed membership must list
/// every running replica once, as a voter. Each data shard must be on the nodes that the catalogue
/// assigns to it.
pub(super) fn has_settled_membership(world: &World) -> bool {
    let are_voters = |replicas: Vec<Hosted>| {
        replicas.iter().all(|replica| {
            let membership = replica.shard.replica.membership();
            let is_voter = |other: &Hosted| {
                let of_name =
                    Vec::from_iter(membership.named(&other.host.name()).map(|member| member.id));
                matches!(of_name[..], [id] if membership.is_voter(id))
            };
            membership.committed && !membership.is_joint() && replicas.iter().all(is_voter)
        })
    };
    let is_placed = |entry: &ShardEntry| {
        let wanted = world
            .hosts_of(entry.id)
            .into_iter()
            .filter(|node| world.nodes[*node].is_running());
        entry.is_active
            && !entry.is_moving()
            && wanted.eq(world.replicas_of(entry.id).iter().map(|it| it.node))
    };
    by_shard(world).all(are_voters) && world.catalogue().layout.shards.iter().all(is_placed)
}

/// Whether each data shard has all its replicas, so that it can survive a lost disk. A shard may
/// form with only a majority of its replicas.
pub(super) fn has_all_replicas(world: &World) -> bool {
    let wanted = world.nodes.len().min(Sharding::default().replicas);
    let is_complete = |entry: &ShardEntry| entry.nodes.len() >= wanted;
    world.catalogue().layout.shards.iter().all(is_complete)
}

/// Whether each leader has confirmed that its followers' state digests match its own. This relies
/// on the comparison that Quorate itself runs.
pub(super) fn are_digests_confirmed(world: &World) -> bool {
    by_shard(world).all(|replicas| {
        let Some(leader) = find_leader(&replicas) else {
            return false;
        };
        let membership = leader.shard.replica.membership();
        let agreed = leader.shard.replica.agreed();
        let mut others = replicas.iter().filter(|other| other.node != leader.node);
        others.all(|other| {
            membership
                .named(&other.host.name())
                .all(|member| agreed.contains_key(&member.id))
        })
    })
}

/// The outboxes that still hold messages for other partitions. An outbox that waits for a missing
/// queue is included only if the predicate `lasts` returns `true` for the queue's name.
pub(super) fn pending_outboxes(world: &World, lasts: impl Fn(&str) -> bool) -> Vec<Outbound> {
    let leaders =
        by_shard(world).filter_map(|replicas| Some(find_leader(&replicas)?.shard.clone()));
    let all =
        leaders.flat_map(|shard| read::outboxes(&shard.state().read(), None).unwrap_or_default());
    all.filter(|outbox| outbox.cargo != Cargo::Unplaced || lasts(&outbox.queue))
        .collect()
}

/// The state of each node and replica, for a report.
pub(super) fn describe_nodes(world: &World) -> String {
    let replicas = world.replicas();
    let each = world.nodes.iter().enumerate().map(|(id, node)| {
        let own = replicas.iter().filter(|it| it.node == id);
        let applied = own.map(|it| {
            (
                it.shard.id(),
                it.shard.state().applied().last.map_or(0, |id| id.index),
            )
        });
        format!(
            "{} {:?} applied {:?}",
            node.name(),
            node.phase(),
            std::collections::BTreeMap::from_iter(applied)
        )
    });
    let catalogue = world.catalogue();
    let shards = catalogue.layout.shards.iter().map(|entry| {
        let moving = if entry.is_moving() {
            format!(", moving {} to {}", entry.from, entry.to)
        } else {
            String::new()
        };
        format!("shard {} on {:?}{moving}", entry.id, entry.nodes)
    });
    each.chain(shards).collect::<Vec<_>>().join(", ")
}
