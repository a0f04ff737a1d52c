//! Tests that replication does not fill the disk of a follower that is low on space, and that the
//! follower later catches up. Each scenario can also run with that protection disabled, to show
//! that the test then fails.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use quorate_raft::Replica;
use quorate_simpoint::Bug;

use super::divergence::{self, step_until};
use super::{disk_faults, leader};
use crate::disk::Loss;
use crate::interpose;
use crate::plan::{Kind, Plan};
use crate::probe::Points;
use crate::world::{DISK_RESERVE_BYTES, World, WorldOptions};

const MIB: u64 = 1 << 20;

/// The scenario for a follower that is low on disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spared {
    /// The follower was down, and lacks more data than fits on its disk. All that data could arrive
    /// between two heartbeats.
    Behind,
    /// The follower lags as in `Behind`, and the other follower's disk is nearly full. The leader
    /// needs one of the two for a majority.
    Needed,
    /// Leadership moves to a node that never sends the follower an entry.
    NewLeader,
}

impl Spared {
    /// The nodes' disk reserve. It is larger in the scenario `Needed`, where the second follower
    /// must count as nearly full. A node counts its state database's free pages as free space, so
    /// the reserve must be well above their total size.
    fn reserve_bytes(self) -> u64 {
        if self == Spared::Needed {
            2 * DISK_RESERVE_BYTES
        } else {
            DISK_RESERVE_BYTES
        }
    }
}

/// Runs a scenario on three nodes, one of them low on disk space. If `unseen` is set, replication
/// ignores the follower's lack of space.
///
/// # Errors
/// If the cluster does not behave as the scenario expects.
pub fn run(spared: Spared, unseen: bool, dir: &Path) -> Result<String, String> {
    interpose::arm(1).map_err(|e| e.to_string())?;
    let mut plan = Plan::of_kinds(1, 3, &[] as &[Kind], Duration::ZERO);
    plan.thin_disks.clear();
    // Use a high log size limit, so that no purge makes the follower need a snapshot.
    plan.raft.log_bytes_max = 512 * MIB;
    if spared != Spared::NewLeader {
        // Use long heartbeat intervals. Simulated links and disks are slow. They need a second to
        // move as much data as fast hardware moves between two normal heartbeats.
        plan.raft.heartbeat_ms = 1000;
        plan.raft.election_ms_min = 2000;
        plan.raft.election_ms_max = 3000;
    }
    let mut world = World::new(&WorldOptions {
        disk_reserve_bytes: spared.reserve_bytes(),
        ..plan.world_options(dir, 1)
    });
    let bug = match spared {
        Spared::Behind => Bug::FullFollowerHurries,
        Spared::Needed => Bug::FullFollowerPreferred,
        Spared::NewLeader => Bug::FullFollowerForgotten,
    };
    let points = Points::with_bugs(
        1,
        false,
        unseen.then_some(bug).into_iter().collect(),
        || 1,
        |_, _| {},
    );
    let _scope = quorate_simpoint::install(points as Rc<dyn quorate_simpoint::Probe>);
    let client = Rc::clone(&world.clients[0]);
    match spared {
        Spared::Behind | Spared::Needed => {
            world.clients[0].assign(move || disk_faults::publish(Rc::clone(&client), None))
        }
        Spared::NewLeader => {
            world.clients[0].assign(move || divergence::publish(Rc::clone(&client)))
        }
    }
    (0..3).for_each(|node| world.start(node));
    step_until(&mut world, "a leader", |world| leader(world).is_some())?;
    run_for(&mut world, Duration::from_secs(2))?;
    world.start_client(0);
    let led = leader(&world).ok_or("no leader")?;
    match spared {
        Spared::Behind | Spared::Needed => run_lagging_follower_scenario(&mut world, led, spared),
        Spared::NewLeader => run_new_leader_scenario(&mut world, led, (led + 1) % 3),
    }
}

fn run_lagging_follower_scenario(
    world: &mut World,
    led: usize,
    spared: Spared,
) -> Result<String, String> {
    let follower = (led + 1) % 3;
    let other = (led + 2) % 3;
    world.crash(follower, Loss::Nothing);
    step_until(world, "a backlog", |world| {
        replica(world, led).is_some_and(|led| led.log().bytes() > 64 * MIB)
    })?;
    world.kill_client(0);
    run_for(world, Duration::from_secs(3))?;
    if spared == Spared::Needed {
        world.nodes[other].space.limit_free_bytes(2 * MIB);
    }
    run_for(world, Duration::from_secs(3))?;
    world.nodes[follower]
        .space
        .limit_free_bytes(spared.reserve_bytes() + 4 * MIB);
    world.start(follower);
    run_for(world, Duration::from_secs(12))?;
    let room = replica(world, follower)
        .ok_or("the follower is not running")?
        .log()
        .room();
    let summary = format!(
        "the follower has {} KiB free; its log is waiting for space: {}",
        room.free_bytes >> 10,
        room.waiting
    );
    if room.waiting || room.free_bytes < spared.reserve_bytes() / 2 {
        Err(summary)
    } else {
        Ok(summary)
    }
}

fn run_new_leader_scenario(
    world: &mut World,
    led: usize,
    follower: usize,
) -> Result<String, String> {
    let purged = |world: &World| {
        replica(world, follower)
            .and_then(|it| it.log().purged())
            .map(|id| id.index)
    };
    world.nodes[follower].space.limit_free_bytes(6 * MIB);
    step_until(world, "a snapshot from the first leader", |world| {
        purged(world).is_some()
    })?;
    // Stall the follower's disk, so that it cannot answer yet when the new leader probes its log.
    // The new leader then learns first that the follower is low on space.
    world.nodes[follower].stall_disk(true);
    // The leader steps down because it is low on disk space.
    world.nodes[led].space.limit_free_bytes(10 * MIB);
    step_until(world, "another leader", |world| {
        leader(world).is_some_and(|now| now != led)
    })?;
    let mark = replica(world, led).map(|led| led.last_index());
    run_for(world, Duration::from_secs(1))?;
    world.nodes[follower].stall_disk(false);
    step_until(world, "a snapshot from the new leader", |world| {
        purged(world) >= mark
    })?;
    Ok("the follower has a snapshot from the new leader".into())
}

fn replica(world: &World, node: usize) -> Option<Replica> {
    world.nodes[node].shard().map(|shard| shard.replica)
}

fn run_for(world: &mut World, time: Duration) -> Result<(), String> {
    let end = world.elapsed() + time;
    step_until(world, "a fixed delay", |world| world.elapsed() >= end)
}
