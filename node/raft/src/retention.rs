//! Flushes the state to disk periodically and keeps the Raft log within its size limit. The limit
//! is in bytes, since an entry may hold one message or thousands.

use std::time::Duration;

use openraft::type_config::async_runtime::watch::WatchReceiver;
use quorate_simpoint::{Bug, buggify, planted};
use tokio::time::Instant;

use crate::error::Error;
use crate::leadership::Leadership;
use crate::replica::Replica;

/// The log's size limit while disk space is low, in bytes.
const LOW_SPACE_BYTES_MAX: u64 = 4 << 20;

/// While a snapshot is in flight, the log may grow to this multiple of its limit.
const INFLIGHT_FACTOR: u64 = 4;

/// The minimum interval between the snapshots that are forced on nearly full followers; see
/// [`PausedFollowers`].
const FORCED_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(10);

/// Periodically flushes the state, so that a restart has few entries to replay. Also purges the log
/// whenever it exceeds its size limit. Runs until the replica stops.
pub async fn run(replica: Replica) {
    let settings = replica.settings().clone();
    let mut interval = tokio::time::interval(settings.retention_interval);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut asked = None;
    let mut spared = PausedFollowers::default();
    loop {
        interval.tick().await;
        let is_short = replica.log().room().is_short() || replica.state().room().is_short();
        replica.incoming_snapshot().expire(is_short);
        let bytes_max = log_size_limit(is_short, settings.log_bytes_max);
        if let Err(e) = reset_lagging_followers(&replica, asked.take(), bytes_max) {
            tracing::warn!("failed to check the log size: {e}");
            return; // the log is damaged, and its store has stopped
        }
        if replica.state().flushed() != replica.state().applied().last
            && let Err(e) = replica.state().flush().await
        {
            tracing::warn!("failed to flush the state: {e}");
            return; // the store has stopped
        }
        match purge_if_over_limit(&replica, bytes_max).await {
            Ok(upto) => asked = upto,
            Err(e) => {
                tracing::warn!("failed to purge the log: {e}");
                return; // the replica has stopped
            }
        }
        if let Err(e) = spared.force_snapshot_if_due(&replica).await {
            tracing::warn!("failed to purge the log: {e}");
            return; // the replica has stopped
        }
    }
}

/// Forces snapshots for nearly full followers to which replication is paused; see
/// [`crate::disk_policy::Voters::followers_to_pause`]. Catching up from the log could fill such a
/// follower's disk before it reaches the entries that free space. A snapshot skips the entries in
/// between. openraft sends a snapshot once the follower's missing entries are purged. The follower
/// accepts the snapshot if it has space for it.
#[derive(Default)]
struct PausedFollowers {
    /// When a snapshot was last forced.
    at: Option<Instant>,
    /// The term in which this node leads, and an index at or after its first entry in that term.
    began: Option<(u64, u64)>,
}

impl PausedFollowers {
    /// Makes openraft send the paused followers a snapshot, by purging the entries that they need
    /// next. Does nothing within [`FORCED_SNAPSHOT_INTERVAL`] of the last time, or if the state
    /// still needs those entries. As a side effect, an offline follower that lags further will need
    /// a snapshot too.
    async fn force_snapshot_if_due(&mut self, replica: &Replica) -> Result<(), Error> {
        let Some(began) = self.term_start_index(replica) else {
            return Ok(());
        };
        let began = if planted(Bug::FullFollowerForgotten) {
            0
        } else {
            began
        };
        if self
            .at
            .is_some_and(|at| at.elapsed() < FORCED_SNAPSHOT_INTERVAL)
        {
            return Ok(());
        }
        // Purge at least through `began`, the start of this leader's term. A new leader sends a
        // paused follower no probes, so it does not know where that follower's log ends. openraft
        // then sends a snapshot only once every entry from before the election is purged.
        let lacks = |id| {
            replica
                .matched(id)
                .map_or(began, |matched| began.max(matched + 1))
        };
        let Some(lacks) = replica
            .reports()
            .paused_followers()
            .into_iter()
            .map(lacks)
            .max()
        else {
            return Ok(());
        };
        if lacks < replica.log().first() {
            return Ok(());
        }
        let state = replica.state();
        if lacks >= state.needed_from() && can_move_bodies(replica) {
            state
                .bring_in(lacks)
                .await
                .map_err(|e| Error::Stopped(e.to_string()))?;
        }
        if lacks < state.needed_from() && request_purge(replica, lacks).await? >= lacks {
            self.at = Some(Instant::now());
        }
        Ok(())
    }

    /// An index at or after this leader's first entry in its term; `None` unless this node leads.
    fn term_start_index(&mut self, replica: &Replica) -> Option<u64> {
        let Leadership { term, mine, .. } = *replica.leadership().borrow();
        let last = replica
            .log()
            .last()
            .filter(|last| mine && last.term == term)?;
        let known = self.began.filter(|(of, _)| *of == term);
        Some(self.began.insert(known.unwrap_or((term, last.index))).1)
    }
}

/// Whether the log holds message bodies, and there is space to move them into the state. The bodies
/// must fit on this node and on each paused follower. Moving them is necessary to force a snapshot:
/// even one old body keeps the log from being purged.
fn can_move_bodies(replica: &Replica) -> bool {
    let bytes = replica.state().bytes_in_log();
    let room = replica.state().room();
    let reports = replica.reports().within(replica.settings().report_ttl());
    let fits = |id: &u64| {
        reports
            .get(id)
            .is_some_and(|report| bytes < report.free_bytes)
    };
    (1..room.free_bytes.saturating_sub(room.reserve_bytes)).contains(&bytes)
        && replica.reports().paused_followers().iter().all(fits)
}

/// The log's current size limit. When disk space is low, the limit shrinks, even though lagging
/// followers may then need a snapshot.
fn log_size_limit(is_short: bool, bytes_max: u64) -> u64 {
    if is_short {
        bytes_max.min(LOW_SPACE_BYTES_MAX)
    } else {
        bytes_max
    }
}

/// Purges the log if it exceeds `bytes_max`, and returns the index up to which a purge was
/// requested. Entries that hold the bodies of queued messages are normally kept, so that a backlog
/// is not written twice. If most of the log is no longer needed, or the log uses half its quota,
/// the bodies are copied into the state so that their entries can be purged too.
async fn purge_if_over_limit(replica: &Replica, bytes_max: u64) -> Result<Option<u64>, Error> {
    let log = replica.log();
    let state = replica.state();
    let to_the_tip = buggify("raft/retention/purge_to_the_tip");
    let bytes = log.bytes();
    if bytes <= bytes_max && !to_the_tip {
        return Ok(None);
    }
    let stopped = |e: quorate_storage::Error| Error::Stopped(e.to_string());
    let keep = if to_the_tip { 0 } else { bytes_max / 2 };
    let Some(mut upto) = log.index_leaving(keep).map(|id| id.index) else {
        return Ok(None);
    };
    let quota = log.quota();
    let low_on_space = to_the_tip || quota.used_bytes > quota.limit_bytes / 2;
    let mostly_useless = bytes > bytes_max + 2 * state.bytes_in_log();
    if low_on_space {
        state.bring_in(upto).await.map_err(stopped)?;
    } else if mostly_useless && let Some(half) = log.index_leaving(bytes / 2) {
        state.bring_in(half.index).await.map_err(stopped)?;
    }
    upto = upto.min(match state.needed_from().checked_sub(1) {
        Some(free) if free >= log.first() => free,
        _ => return Ok(None),
    });
    upto = upto.min(purge_limit_for_snapshots(
        replica.inflight_snapshots(),
        bytes,
        bytes_max,
    ));
    if upto < log.first() {
        return Ok(None);
    }
    request_purge(replica, upto).await.map(Some)
}

/// Ends the replication streams of lagging followers that hold up a purge, because openraft does
/// not purge entries that a stream may still have to send. Those followers then catch up from a
/// snapshot. `asked` is the index up to which a purge was requested. Nothing happens until more
/// than `bytes_max` bytes await that purge.
fn reset_lagging_followers(
    replica: &Replica,
    asked: Option<u64>,
    bytes_max: u64,
) -> Result<(), Error> {
    let Some(asked) = asked else { return Ok(()) };
    let log = replica.log();
    let first_bytes = log.index_leaving(log.bytes().saturating_sub(bytes_max));
    // `first_bytes` is the entry at which the log's first `bytes_max` bytes end. If that entry is
    // at or after `asked`, at most `bytes_max` bytes await the purge.
    if first_bytes.is_none_or(|id| id.index >= asked) || planted(Bug::LaggardHoldsLog) {
        return Ok(());
    }
    for follower in replica.members() {
        let behind = replica
            .matched(follower.id)
            .is_none_or(|matched| matched < asked);
        if follower.id != replica.node_id() && behind && replica.resets().reset(follower.id) {
            tracing::warn!(
                follower = follower.name,
                log_bytes = log.bytes(),
                "no longer retaining the log for a lagging follower: it will catch up from a snapshot"
            );
        }
    }
    Ok(())
}

/// The highest index that may be purged while snapshots are being sent. `under_way` is the last
/// index in the oldest of them; its receiver will need the entries after it. Once the log's size,
/// `bytes`, exceeds [`INFLIGHT_FACTOR`] times `bytes_max`, any index may be purged, so that a slow
/// transfer cannot grow the log without bound.
fn purge_limit_for_snapshots(under_way: Option<u64>, bytes: u64, bytes_max: u64) -> u64 {
    under_way
        .filter(|_| bytes <= bytes_max.saturating_mul(INFLIGHT_FACTOR))
        .unwrap_or(u64::MAX)
}

/// Asks openraft to take a snapshot, which flushes the state, and to purge the log up to `upto`.
/// Returns the index up to which openraft can purge now: no further than its last finished
/// snapshot.
async fn request_purge(replica: &Replica, upto: u64) -> Result<u64, Error> {
    let snapshot = replica
        .raft()
        .metrics()
        .borrow_watched()
        .snapshot
        .as_ref()
        .map_or(0, |id| id.index);
    if snapshot < upto {
        replica.raft().trigger().snapshot().await?;
    }
    // openraft purges only up to its last finished snapshot. The next periodic check purges the
    // rest.
    replica.raft().trigger().purge_log(upto).await?;
    Ok(upto.min(snapshot))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_retention_for_an_in_flight_snapshot_is_bounded() {
        let bound = 1 << 20;
        assert_eq!(purge_limit_for_snapshots(None, 2 * bound, bound), u64::MAX);
        assert_eq!(purge_limit_for_snapshots(Some(70), 2 * bound, bound), 70);
        assert_eq!(
            purge_limit_for_snapshots(Some(70), INFLIGHT_FACTOR * bound, bound),
            70
        );
        assert_eq!(
            purge_limit_for_snapshots(Some(70), INFLIGHT_FACTOR * bound + 1, bound),
            u64::MAX
        );
    }
}
