//! Monitors the local node: its free disk space, whether log writes are stalled, and whether it
//! should give up leadership.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_simpoint::{Bug, planted};
use quorate_storage::FreeSpace;
use quorate_storage::log::Log;
use quorate_storage::state::State;
use tokio::time::Instant;

use crate::disk_policy::Report;

/// The local node's disk health, and whether the node is drained: asked to give up leadership.
pub struct Health {
    log: Log,
    state: State,
    silent_after: Duration,
    progress: Mutex<Progress>,
    drained: AtomicBool,
    compacting: AtomicBool,
}

/// Detects stalled log writes.
#[derive(Debug, Default)]
struct Progress {
    durable: Option<u64>,
    /// How many segment files and summaries the log had written at the last check; see
    /// [`Log::chores`].
    chores: u64,
    /// When pending writes stopped making progress.
    since: Option<Instant>,
    /// When the Raft core last failed to answer a leader in time. A late answer may mean a stalled
    /// disk, because the core waits for the disk to persist a vote or truncate the log.
    unanswered: Option<Instant>,
}

impl Progress {
    /// Restarts the stall timer if the log has created a segment or written a segment summary since
    /// the last check. An append may wait behind several such writes, but each completed one shows
    /// that the disk is not hung.
    fn record_housekeeping(&mut self, chores: u64) {
        if std::mem::replace(&mut self.chores, chores) != chores {
            self.since = None;
        }
    }

    /// How long pending writes have made no progress. The log ends at `last` and is on disk up to
    /// `durable`.
    fn stalled_for(
        &mut self,
        durable: Option<u64>,
        last: Option<u64>,
        silent_after: Duration,
        now: Instant,
    ) -> Duration {
        let core_waits = self
            .unanswered
            .is_some_and(|at| now.duration_since(at) < silent_after);
        let waits = durable < last || core_waits;
        if !waits || self.durable != durable {
            self.since = waits.then_some(now);
        }
        self.durable = durable;
        if waits {
            now.duration_since(*self.since.get_or_insert(now))
        } else {
            Duration::ZERO
        }
    }
}

impl Health {
    /// Creates the monitor. `silent_after` is the longest expected gap between two messages from a
    /// leader.
    pub fn new(log: Log, state: State, silent_after: Duration) -> Self {
        Self {
            log,
            state,
            silent_after,
            progress: Mutex::default(),
            drained: AtomicBool::new(false),
            compacting: AtomicBool::new(false),
        }
    }

    /// Reports this node's current free space, write stalls and drain status.
    pub fn report(&self) -> Report {
        let index = |id: Option<quorate_storage::log::LogId>| id.map(|id| id.index);
        let durable = index(self.log.durable());
        let last = index(self.log.last());
        let stalled = {
            let mut progress = self.progress.lock();
            progress.record_housekeeping(self.log.chores());
            progress.stalled_for(durable, last, self.silent_after, Instant::now())
        };
        let FreeSpace {
            free_bytes,
            reserve_bytes,
            waiting,
            ..
        } = self.log.room().tighter(self.state.room());
        let drained = self.is_drained();
        let last_index = last.unwrap_or(0);
        Report {
            free_bytes,
            reserve_bytes,
            waiting,
            stalled,
            drained,
            ahead_ms: 0,
            last_index,
        }
    }

    /// Marks the node as drained of leadership, or clears the mark.
    pub fn set_drained(&self, drained: bool) {
        self.drained
            .store(drained && !planted(Bug::DrainIgnored), Ordering::Relaxed);
    }

    /// Records whether the state is being compacted. A compacting node counts as drained,
    /// regardless of the operator's setting.
    pub fn set_compacting(&self, compacting: bool) {
        self.compacting.store(compacting, Ordering::Relaxed);
    }

    /// Whether this node should avoid leadership.
    pub fn is_drained(&self) -> bool {
        self.drained.load(Ordering::Relaxed) || self.compacting.load(Ordering::Relaxed)
    }

    /// Whether the log's write buffer is full.
    pub fn is_log_full(&self) -> bool {
        self.log.queued_bytes() > self.log.queue_bytes_max()
    }

    /// Records whether the Raft core answered the leader's latest heartbeat in time.
    pub fn record_core_response(&self, in_time: bool) {
        self.progress.lock().unanswered = (!in_time).then(Instant::now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn log_is_stalled_when_pending_writes_make_no_progress() {
        let mut progress = Progress::default();
        let mut now = Instant::now();
        let mut look = |durable: Option<u64>, last: Option<u64>| {
            now += SECOND;
            progress.stalled_for(durable, last, SECOND, now)
        };
        assert_eq!(look(None, None), Duration::ZERO);
        assert_eq!(
            look(Some(7), Some(7)),
            Duration::ZERO,
            "nothing waits, however long"
        );
        assert_eq!(look(Some(7), Some(8)), Duration::ZERO);
        assert_eq!(look(Some(7), Some(9)), SECOND);
        assert_eq!(look(Some(7), Some(90)), 2 * SECOND);
        assert_eq!(
            look(Some(8), Some(90)),
            Duration::ZERO,
            "slow, and not stalled"
        );
        assert_eq!(look(Some(8), Some(90)), SECOND);
        assert_eq!(look(Some(90), Some(90)), Duration::ZERO);
        assert_eq!(look(Some(90), Some(91)), Duration::ZERO);
        assert_eq!(
            look(Some(80), Some(80)),
            Duration::ZERO,
            "what was cut off waits no more"
        );
    }

    #[test]
    fn creating_log_segments_counts_as_progress_for_stall_detection() {
        let mut progress = Progress::default();
        let mut now = Instant::now();
        for (chores, waited) in [(0, 0), (0, 1), (1, 0), (2, 0), (2, 1), (2, 2)] {
            progress.record_housekeeping(chores);
            assert_eq!(
                progress.stalled_for(Some(7), Some(8), SECOND, now),
                waited * SECOND
            );
            now += SECOND;
        }
    }

    #[test]
    fn log_is_stalled_when_a_vote_is_not_persisted() {
        let mut progress = Progress::default();
        let mut now = Instant::now();
        for waited in 0..4 {
            progress.unanswered = Some(now);
            assert_eq!(
                progress.stalled_for(Some(7), Some(7), 2 * SECOND, now),
                waited * SECOND
            );
            now += SECOND;
        }
        progress.unanswered = Some(now);
        assert_eq!(
            progress.stalled_for(Some(8), Some(8), 2 * SECOND, now),
            Duration::ZERO,
            "the log goes on"
        );
        now += 2 * SECOND;
        let stalled = progress.stalled_for(Some(8), Some(8), 2 * SECOND, now);
        assert_eq!(stalled, Duration::ZERO, "no leader speaks any more");
    }
}
