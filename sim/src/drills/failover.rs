//! Tests how soon clients can publish again after the leader crashes, loses power or shuts down.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_client::QueueSettings;

use super::harness::{NODES, OPERATOR, Outcome, Stage, ms};
use crate::disk::Loss;
use crate::faults::leader;

/// Deadline for the first publish confirmation after the leader crashes. It is shorter than the
/// election timeout, so a failover that waits for that timeout is too slow.
const FAST_FAILOVER_MAX: Duration = ms(700);
/// Deadline for electing a new leader after the old one goes silent.
const ELECTION_MAX: Duration = ms(2000);
/// Deadline for a producer's next receipt after the leader goes silent.
const PRODUCER_PAUSE_MAX: Duration = ms(3000);

pub(super) fn run(stage: &mut Stage) -> Outcome {
    for _ in NODES {
        let (_, receipt) =
            measure_failover(stage, |stage, node| stage.world.crash(node, Loss::Nothing))?;
        check_within(FAST_FAILOVER_MAX, receipt, "a receipt after a crash")?;
        let (election, _) =
            measure_failover(stage, |stage, node| stage.world.crash(node, Loss::Unsynced))?;
        check_within(ELECTION_MAX, election, "an election after a power failure")?;
        let (_, receipt) =
            measure_failover(stage, |stage, node| stage.world.nodes[node].ask_to_stop())?;
        check_within(FAST_FAILOVER_MAX, receipt, "a receipt after a planned stop")?;
    }
    check_producer_leaves_silent_leader(stage)
}

/// Checks that a producer's stream notices a silent leader by itself, and finds the next one.
fn check_producer_leaves_silent_leader(stage: &mut Stage) -> Outcome {
    stage.operator_call("create a queue", async |client| {
        client
            .queues()
            .create("stream", QueueSettings::default())
            .await
    })?;
    let receipts = Rc::new(Cell::new(0u64));
    let counted = Rc::clone(&receipts);
    stage.assign(OPERATOR, move |client| {
        let counted = Rc::clone(&counted);
        async move {
            let Ok(producer) = client.raw_queue("stream").producer().open().await else {
                return;
            };
            while let Ok(pending) = producer.send(Bytes::new()).await
                && pending.await.is_ok()
            {
                counted.set(counted.get() + 1);
            }
        }
    });
    for _ in NODES {
        stage.heal()?;
        let old = stage.leader()?;
        let before = receipts.get();
        stage.until("receipts", |_| receipts.get() > before + 2)?;
        let began = stage.world.elapsed();
        let before = receipts.get();
        stage.kept_down.insert(old);
        stage.world.crash(old, Loss::Unsynced);
        // Wait for two receipts, because one from the old leader may already have been in flight.
        stage.until("receipts from the next leader", |_| {
            receipts.get() > before + 1
        })?;
        check_within(
            PRODUCER_PAUSE_MAX,
            stage.world.elapsed() - began,
            "a producer's pause after a power failure",
        )?;
        stage.kept_down.clear();
    }
    stage.world.kill_client(OPERATOR);
    Ok(())
}

/// Takes the leader down by calling `remove`. Returns how long it then took to elect another
/// leader, and how long to get a publish confirmed.
fn measure_failover(
    stage: &mut Stage,
    remove: impl Fn(&mut Stage, usize),
) -> Outcome<(Duration, Duration)> {
    stage.heal()?;
    let old = stage.leader()?;
    let began = stage.world.elapsed();
    stage.kept_down.insert(old);
    remove(stage, old);
    stage.until("another leader", |stage| {
        leader(&stage.world).is_some_and(|new| new != old)
    })?;
    let election = stage.world.elapsed() - began;
    let published = stage.books.published.get();
    stage.until("a receipt", |stage| stage.books.published.get() > published)?;
    stage.kept_down.clear();
    Ok((election, stage.world.elapsed() - began))
}

fn check_within(bound: Duration, took: Duration, what: &str) -> Outcome {
    if took > bound {
        Err(format!("{what} took {took:?}"))
    } else {
        Ok(())
    }
}
