//! Tests that a node detects a lost first write to a reused log segment file, a case that random
//! faults rarely hit.
//!
//! The log has two safeguards: it erases the start of the segment before reuse, and it ends the
//! previous segment with a summary. The test also drops one of those two writes, to show that the
//! other is enough.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use quorate_simpoint::Bug;

use super::disk_faults::publish;
use super::divergence::step_until;
use crate::disk::{Loss, Turn};
use crate::interpose;
use crate::plan::Plan;
use crate::probe::Points;
use crate::world::{Cause, Ended, Phase, World, WorldOptions};

/// With this log size limit, a segment holds several messages.
const LOG_BYTES_MAX: u64 = 8 << 20;
/// After this many entries, the log has been purged twice and is recycling segments.
const ENTRIES_BEFORE: u64 = 400;

/// Which other write is lost along with the first batch of a reused log segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lost {
    /// The erase is lost, so the segment keeps the first batch of its previous use.
    Erase,
    /// The summary is lost, so the previous segment does not record that the log continues.
    Summary,
}

/// The result of the node's next start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The node exits and reports damage.
    Refused,
    /// The node runs, but lacks records that it had acknowledged.
    Shorter,
    /// The node runs with all records: nothing was lost.
    Whole,
}

/// Makes a single node lose two writes: the first batch of a reused log segment, and the write that
/// `lost` names. Then cuts the node's power. If `unseen` is set, the log's other safeguard (see the
/// module's documentation) is disabled too.
///
/// # Errors
/// If a step of the scenario times out, or the node exits for a reason other than damage.
pub fn run(lost: Lost, unseen: bool, dir: &Path) -> Result<Start, String> {
    let (besides, bug) = match lost {
        Lost::Erase => (Turn::Erase, Bug::ContinuationIgnored),
        Lost::Summary => (Turn::Summary, Bug::FormerUseStays),
    };
    interpose::arm(1).map_err(|e| e.to_string())?;
    let mut plan = Plan::of_kinds(1, 1, &[], Duration::ZERO);
    plan.raft.log_bytes_max = LOG_BYTES_MAX;
    let mut world = World::new(&WorldOptions {
        rejoin: false,
        ..plan.world_options(dir, 1)
    });
    let points = Points::new(1, false, unseen.then_some(bug), || 0, |_, _| {});
    let _scope = quorate_simpoint::install(points as Rc<dyn quorate_simpoint::Probe>);
    let client = Rc::clone(&world.clients[0]);
    world.clients[0].assign(move || publish(Rc::clone(&client), Some(4)));
    world.start(0);
    world.start_client(0);
    step_until(&mut world, "segments are reused", |world| {
        last_durable_index(world) >= ENTRIES_BEFORE
    })?;

    let disk = world.nodes[0].medium();
    disk.borrow_mut().trouble.lose_at_turn = vec![Turn::FirstBatch, besides];
    step_until(&mut world, "the writes are lost", |_| {
        disk.borrow().trouble.lose_at_turn.is_empty()
    })?;
    // Write more batches, because a node cannot detect the loss of its last one.
    let acknowledged = last_durable_index(&world) + 2;
    step_until(&mut world, "later batches", |world| {
        last_durable_index(world) >= acknowledged
    })?;
    world.kill_client(0);
    world.crash(0, Loss::Unsynced);

    world.start(0);
    step_until(&mut world, "the node finishes starting", |world| {
        world.nodes[0].phase() != Phase::Starting
    })?;
    match world.nodes[0].phase() {
        Phase::Ended(Ended {
            cause: Cause::Damaged,
            ..
        }) => Ok(Start::Refused),
        Phase::Running if last_durable_index(&world) < acknowledged => Ok(Start::Shorter),
        Phase::Running => Ok(Start::Whole),
        other => Err(format!("the node is {other:?}")),
    }
}

/// The index of the last record that the node considers durable.
fn last_durable_index(world: &World) -> u64 {
    world.nodes[0]
        .shard()
        .and_then(|shard| shard.replica.log().durable())
        .map_or(0, |id| id.index)
}
