//! Advances replicated time. The leader proposes a tick when the earliest deadline is due, or when
//! the log has had no new timestamp for a while.

use std::sync::Arc;
use std::time::Duration;

use quorate_machine::command::{Op, Tick};
use quorate_raft::Replica;
use quorate_simpoint::{Bug, buggify, planted};
use tokio::sync::watch;

use crate::shards::proposal::{LeaderTime, Proposer, STAMP_AGE_MS_MAX};

/// The minimum pause between ticks, so that due work that cannot complete causes no busy loop.
const TICK_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// The maximum pause between ticks. Up to this limit, a pause lasts as long as the preceding tick
/// took. Other commands thus get half of the time, even if a million messages are due.
const TICK_PAUSE_MAX: Duration = Duration::from_millis(50);
/// The longest sleep before the ticker checks the deadline again, because replicated time may run
/// slightly faster than the timer.
const TICK_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Proposes ticks while this node leads.
pub async fn run(
    replica: Replica,
    proposer: Proposer,
    time: Arc<LeaderTime>,
    mut next_deadline: watch::Receiver<Option<u64>>,
) {
    let mut leadership = replica.leadership();
    loop {
        if leadership.wait_for(|l| l.mine).await.is_err() {
            return;
        }
        if planted(Bug::TickerStops) && leadership.borrow().term > 3 {
            return;
        }
        // Propose no ticks while a split imports into this shard. Ticks do not advance an importing
        // shard's time, so the ticker would propose them endlessly.
        if time.is_importing(&replica.state().read()) {
            tokio::time::sleep(TICK_PAUSE_MAX).await;
            continue;
        }
        let due = *next_deadline.borrow_and_update();
        let at_the_latest = time.last_stamp_ms().saturating_add(STAMP_AGE_MS_MAX);
        let tick_at = due.map_or(at_the_latest, |due| due.min(at_the_latest));
        let wait =
            Duration::from_millis(tick_at.saturating_sub(time.now_ms())).min(TICK_INTERVAL_MAX);
        if wait.is_zero() || due.is_some() && buggify("node/ticker/early") {
            if buggify("node/ticker/twice") {
                let _ = proposer.propose(Op::Tick(Tick {})).await;
            }
            // The result does not matter, since the loop checks the deadline again.
            let began = tokio::time::Instant::now();
            let _ = proposer.propose(Op::Tick(Tick {})).await;
            tokio::time::sleep(began.elapsed().clamp(TICK_INTERVAL_MIN, TICK_PAUSE_MAX)).await;
            continue;
        }
        tokio::select! {
            biased;
            changed = next_deadline.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(wait) => {}
        }
    }
}
