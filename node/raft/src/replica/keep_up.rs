//! The background task that runs compactions and scrubs.

use std::time::Duration;

use quorate_storage::Error;
use quorate_storage::state::Scrub;
use tokio::time::Instant;

use super::{HAND_OVER_TIMEOUT, Replica};
use crate::throttle::Throttle;
use crate::upkeep::{Last, SoFar, Upkeep, Work};

/// How long a progress request waits for the compaction or scrub to finish. A client that waits too
/// long for a response also sends its request to another node, so this must be shorter than that
/// hedging delay.
const WAIT_TIMEOUT: Duration = Duration::from_millis(200);
/// Another job may replace a scrub if no caller has asked for the scrub's progress for this long.
/// An abandoned scrub with a low rate limit would otherwise block other jobs for days.
const ABANDONED_AFTER: Duration = Duration::from_secs(3);

fn running_job(last: &Last) -> Option<Upkeep> {
    match last {
        Some((upkeep, Ok(SoFar { done: false, .. }))) => Some(*upkeep),
        _ => None,
    }
}

impl Replica {
    /// Starts the compaction or scrub `asked`, unless it is already the latest job. Waits briefly
    /// for it to finish, then returns its progress.
    ///
    /// # Errors
    /// Why the job failed, as a sentence without its subject. The caller puts this node's name in
    /// front.
    pub async fn upkeep(&self, asked: Upkeep) -> Result<SoFar, String> {
        self.0.upkeep.send_if_modified(|last| {
            let mut asked_at = self.0.upkeep_asked_at.lock();
            let gives_way =
                |other: Upkeep| other.work != Work::Compact && asked_at.elapsed() > ABANDONED_AFTER;
            let is_known = last.as_ref().is_some_and(|(last, _)| *last == asked);
            let begins = !is_known && running_job(last).is_none_or(gives_way);
            if begins {
                *last = Some((asked, Ok(SoFar::default())));
            }
            if begins || is_known {
                *asked_at = Instant::now();
            }
            begins
        });
        let mut last = self.0.upkeep.subscribe();
        drop(
            tokio::time::timeout(
                WAIT_TIMEOUT,
                last.wait_for(|last| running_job(last) != Some(asked)),
            )
            .await,
        );
        let outcome = last.borrow().clone().filter(|(upkeep, _)| *upkeep == asked);
        outcome.ok_or("is busy with another compaction or scrub")?.1
    }

    /// Runs the requested compactions and scrubs until the replica stops.
    pub(super) async fn run_maintenance(self) {
        let mut last = self.0.upkeep.subscribe();
        while last
            .wait_for(|last| running_job(last).is_some())
            .await
            .is_ok()
        {
            let now = last.borrow().clone();
            let Some(upkeep) = running_job(&now) else {
                continue;
            };
            let outcome = match upkeep.work {
                Work::Compact => self
                    .compact()
                    .await
                    .map_err(|e| format!("was not compacted: {e}")),
                Work::Scrub { bytes_per_second } => tokio::select! {
                    biased;
                    _ = last.wait_for(|last| running_job(last) != Some(upkeep)) => continue,
                    done = self.scrub(upkeep, bytes_per_second) => done.map_err(|e| format!("was not scrubbed: {e}")),
                },
            };
            self.publish_progress(upkeep, outcome.map(|bytes| SoFar { done: true, bytes }));
        }
    }

    /// Publishes a job's progress, unless another job has replaced it.
    fn publish_progress(&self, upkeep: Upkeep, outcome: Result<SoFar, String>) {
        self.0.upkeep.send_modify(|last| {
            if running_job(last) == Some(upkeep) {
                *last = Some((upkeep, outcome));
            }
        });
    }

    /// Compacts the state and returns the bytes freed. Compaction can hold up applying entries, so
    /// this hands over leadership first. The replica keeps appending to its log meanwhile, and
    /// still counts towards the quorum.
    async fn compact(&self) -> Result<u64, Error> {
        self.0.health.set_compacting(true);
        self.hand_over(HAND_OVER_TIMEOUT).await;
        let before = self.0.state.file_bytes();
        let done = self.0.state.compact().await;
        self.0.health.set_compacting(false);
        done?;
        let freed_bytes = before.saturating_sub(self.0.state.file_bytes());
        tracing::info!(freed_bytes, "state compaction finished");
        Ok(freed_bytes)
    }

    async fn scrub(&self, upkeep: Upkeep, bytes_per_second: u64) -> Result<u64, Error> {
        let mut scrub = Scrub::default();
        let mut throttle = Throttle::new(bytes_per_second);
        while !scrub.is_done() {
            let before = scrub.bytes;
            scrub = self.0.state.scrub(scrub).await?;
            self.publish_progress(
                upkeep,
                Ok(SoFar {
                    done: false,
                    bytes: scrub.bytes,
                }),
            );
            throttle.pass(scrub.bytes - before).await;
        }
        tracing::info!(
            checked_bytes = scrub.bytes,
            "scrub finished: no corruption found"
        );
        Ok(scrub.bytes)
    }
}
