//! Bounds the pause that clients see when the leader goes away (P8), in simulated time.

use std::time::Duration;

use super::stage::{NODES, Outcome, Stage, ms};
use crate::disk::Loss;
use crate::faults::leader;

/// Below the election timeout, so the timers alone cannot meet it. It includes the pauses of the load.
const AT_ONCE: Duration = ms(700);
/// The promised 2 s for the election, and the client's search for the new leader.
const BY_THE_TIMERS: Duration = ms(4000);

pub(super) fn run(stage: &mut Stage) -> Outcome {
    for _ in NODES {
        within(stage, AT_ONCE, "a crash", |stage, node| stage.world.crash(node, Loss::Nothing))?;
        within(stage, BY_THE_TIMERS, "a power failure", |stage, node| {
            stage.world.crash(node, Loss::Unsynced)
        })?;
        within(stage, AT_ONCE, "a planned stop", |stage, node| stage.world.nodes[node].ask_to_stop())?;
    }
    Ok(())
}

fn within(stage: &mut Stage, bound: Duration, what: &str, remove: impl Fn(&mut Stage, usize)) -> Outcome {
    stage.heal()?;
    let (old, began) = (stage.leader()?, stage.world.elapsed());
    stage.kept_down.insert(old);
    remove(stage, old);
    stage.until("another leader", |stage| leader(&stage.world).is_some_and(|new| new != old))?;
    let published = stage.books.published.get();
    stage.until("a receipt", |stage| stage.books.published.get() > published)?;
    stage.kept_down.clear();
    match stage.world.elapsed() - began {
        pause if pause > bound => Err(format!("publishing paused for {pause:?} after {what}")),
        _ => Ok(()),
    }
}
