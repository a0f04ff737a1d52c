//! Bounds the pause that clients see when the leader goes away (P8), in simulated time.

use std::time::Duration;

use super::stage::{NODES, Outcome, Stage, ms};
use crate::disk::Loss;
use crate::faults::leader;

/// Until the next receipt. Below the election timeout, so the timers alone cannot meet it.
const AT_ONCE: Duration = ms(700);
/// Until the next leader, when the old one goes silent.
const BY_THE_TIMERS: Duration = ms(2000);

pub(super) fn run(stage: &mut Stage) -> Outcome {
    for _ in NODES {
        let (_, receipt) = replace(stage, |stage, node| stage.world.crash(node, Loss::Nothing))?;
        within(AT_ONCE, receipt, "a receipt after a crash")?;
        let (election, _) = replace(stage, |stage, node| stage.world.crash(node, Loss::Unsynced))?;
        within(BY_THE_TIMERS, election, "an election after a power failure")?;
        let (_, receipt) = replace(stage, |stage, node| stage.world.nodes[node].ask_to_stop())?;
        within(AT_ONCE, receipt, "a receipt after a planned stop")?;
    }
    Ok(())
}

/// Removes the leader. Returns the time until the next leader, and until the next receipt.
fn replace(stage: &mut Stage, remove: impl Fn(&mut Stage, usize)) -> Outcome<(Duration, Duration)> {
    stage.heal()?;
    let (old, began) = (stage.leader()?, stage.world.elapsed());
    stage.kept_down.insert(old);
    remove(stage, old);
    stage.until("another leader", |stage| leader(&stage.world).is_some_and(|new| new != old))?;
    let (election, published) = (stage.world.elapsed() - began, stage.books.published.get());
    stage.until("a receipt", |stage| stage.books.published.get() > published)?;
    stage.kept_down.clear();
    Ok((election, stage.world.elapsed() - began))
}

fn within(bound: Duration, took: Duration, what: &str) -> Outcome {
    if took > bound { Err(format!("{what} took {took:?}")) } else { Ok(()) }
}
