//! Checks that an otherwise healthy cluster reacts to full or stalled disks within a deadline:
//!
//! - a leader with such a disk transfers leadership to a healthy follower;
//! - the leader rejects new data if a majority of disks is full;
//! - the leader purges an oversized log even if a lagging follower still needs it.
//!
//! The check polls the nodes, and each deadline starts when it first sees the condition.

use std::time::Duration;

use super::report::Report;
use crate::world::{Hosted, World, find_leader};

/// Ticks between checks.
const CHECK_EVERY_TICKS: u64 = 20;
/// Deadline for a leader with a full disk to transfer leadership. It applies only while a healthy
/// successor is available.
const HAND_OVER_MAX: Duration = Duration::from_secs(6);
/// Deadline for the leader to notice that a majority of disks is full.
const REFUSE_MAX: Duration = Duration::from_secs(3);
/// Deadline for purging an oversized log. It spans several of the node's purge checks.
const PURGE_MAX: Duration = Duration::from_secs(6);
/// A follower that lags by fewer entries than this could take over as leader.
const LAG_ENTRIES_MAX: u64 = 100;
/// The largest size that a log may keep while it could be purged, as a multiple of the configured
/// log size limit.
const BOUNDS_MAX: u64 = 3;
/// Replaces `BOUNDS_MAX` while a snapshot is being sent. The leader must then also keep the log
/// entries that the follower needs after the snapshot.
const BOUNDS_MAX_BEHIND_SNAPSHOT: u64 = 4;

/// Measures how long an unwanted condition, such as a full disk, has lasted. Stores who led when
/// the condition began, and the start time.
#[derive(Debug, Default)]
struct ConditionTimer(Option<(Lead, Duration)>);

/// A leader, with its term and process generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Lead {
    node: usize,
    term: u64,
    life: u32,
}

impl ConditionTimer {
    /// Returns how long the condition has held continuously under this leader.
    fn duration_held(&mut self, holds: bool, lead: Lead, now: Duration) -> Duration {
        match self.0 {
            Some((of, since)) if holds && of == lead => now - since,
            _ => {
                self.0 = holds.then_some((lead, now));
                Duration::ZERO
            }
        }
    }
}

/// Tracks how long each disk-related condition has lasted.
#[derive(Default)]
pub(super) struct Disks {
    ticks: u64,
    not_handed_over: ConditionTimer,
    not_rejecting: ConditionTimer,
    held: ConditionTimer,
    /// The leader's purged index at the last check.
    purged: Option<u64>,
}

impl Disks {
    /// Checks that the leader of one Raft group reacts in time to full or stalled disks.
    pub(super) fn tick(&mut self, world: &World, replicas: &[Hosted], report: &mut Report) {
        self.ticks += 1;
        if !self.ticks.is_multiple_of(CHECK_EVERY_TICKS) {
            return;
        }
        let Some(leader) = find_leader(replicas) else {
            *self = Self {
                ticks: self.ticks,
                ..Self::default()
            };
            return;
        };
        let &Hosted {
            node,
            ref host,
            ref shard,
        } = leader;
        let lead = Lead {
            node,
            term: shard.leadership.borrow().term,
            life: host.start_count(),
        };
        let heartbeat = Duration::from_millis(host.raft_settings().heartbeat_ms);
        let calm = world.net.is_healthy_between_nodes(heartbeat)
            && world.nodes.iter().all(|node| node.is_running());
        let now = world.elapsed();
        let holds = calm
            && should_step_down(leader)
            && replicas.iter().any(|other| could_lead(other, leader));
        let lasts = self.not_handed_over.duration_held(holds, lead, now);
        let patience = HAND_OVER_MAX
            + if is_low_on_space(leader) {
                Duration::ZERO
            } else {
                host.raft_settings().log_stall_after
            };
        if lasts > patience {
            let what = format!(
                "{} stayed leader for {lasts:?} although its disk is full or stalled",
                host.name()
            );
            report.liveness("P8", "leader-in-need", now, what);
        }
        let full = replicas
            .iter()
            .filter(|it| is_low_on_space(it) && is_voter(it, leader))
            .count();
        let voters = shard.replica.membership().target().len();
        let holds = calm && full > voters / 2 && shard.replica.refusal().borrow().is_none();
        let lasts = self
            .not_rejecting
            .duration_held(holds && !should_step_down(leader), lead, now);
        if lasts > REFUSE_MAX {
            let what = format!(
                "{} still accepts writes although {full} disks have been full for {lasts:?}",
                host.name()
            );
            report.safety("P11", "room-of-a-majority", now, what);
        }
        self.check_log_purged(leader, lead, calm, now, report);
    }

    /// Checks that log entries needed only by a lagging follower are eventually purged.
    fn check_log_purged(
        &mut self,
        leader: &Hosted,
        lead: Lead,
        calm: bool,
        now: Duration,
        report: &mut Report,
    ) {
        let Hosted { host, shard, .. } = leader;
        let log = shard.replica.log();
        let state = shard.state();
        let bound = host.raft_settings().log_bytes_max;
        let purged = log.purged().map(|id| id.index);
        let stands = std::mem::replace(&mut self.purged, purged) == purged;
        // Find the index up to which the log must be purged to fit within its allowed size.
        let is_sending = shard.replica.inflight_snapshots().is_some();
        let bounds = if is_sending {
            BOUNDS_MAX_BEHIND_SNAPSHOT
        } else {
            BOUNDS_MAX
        };
        let over = log.bytes().saturating_sub(bounds * bound);
        let useless = log
            .index_leaving(log.bytes() - over)
            .map_or(0, |id| id.index);
        let needed = state
            .needed_from()
            .min(state.flushed().map_or(0, |id| id.index));
        let holds =
            calm && host.is_healthy() && stands && over > 0 && useless > 0 && useless < needed;
        let lasts = self.held.duration_held(holds, lead, now);
        if lasts > PURGE_MAX {
            let what = format!(
                "the log of {} has {} bytes, including {over} unneeded bytes over the limit, and \
                 has not been purged for {lasts:?}",
                host.name(),
                log.bytes()
            );
            report.liveness("P12", "log-held", now, what);
        }
    }
}

/// Whether a replica's free disk space is below its reserve.
fn is_low_on_space(replica: &Hosted) -> bool {
    let room = replica
        .shard
        .replica
        .log()
        .room()
        .tighter(replica.shard.state().room());
    room.waiting || room.free_bytes < room.reserve_bytes
}

/// Whether the leader should step down because its disk is full or stalled.
fn should_step_down(leader: &Hosted) -> bool {
    let log = leader.shard.replica.log();
    is_low_on_space(leader) || leader.host.is_log_stalled() && log.durable() < log.last()
}

fn is_voter(replica: &Hosted, leader: &Hosted) -> bool {
    leader
        .shard
        .replica
        .membership()
        .is_voter(replica.shard.replica.node_id())
}

/// Whether `other` could take over from `leader`. A replica that is itself low on disk space could
/// not.
fn could_lead(other: &Hosted, leader: &Hosted) -> bool {
    let is_close =
        other.shard.replica.last_index() + LAG_ENTRIES_MAX > leader.shard.replica.last_index();
    other.host.is_healthy() && !is_low_on_space(other) && is_close && is_voter(other, leader)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_for_reacting_to_a_disk_fault_resets_on_recovery_or_a_new_term() {
        let s = Duration::from_secs;
        let lead = Lead {
            node: 0,
            term: 1,
            life: 1,
        };
        let mut since = ConditionTimer::default();
        let mut look = |holds, term, at| since.duration_held(holds, Lead { term, ..lead }, s(at));
        assert_eq!(
            [look(true, 1, 1), look(true, 1, 3), look(true, 1, 4)],
            [s(0), s(2), s(3)]
        );
        assert_eq!(
            [look(true, 2, 5), look(true, 2, 7)],
            [s(0), s(2)],
            "a new term restarts the timer"
        );
        assert_eq!(
            [look(false, 2, 8), look(true, 2, 9), look(true, 2, 10)],
            [s(0), s(0), s(1)]
        );
    }
}
