//! Checks invariants of running nodes: Raft terms and indexes never move backwards, and the log and
//! the state machine stay consistent with each other. It also periodically verifies one node's
//! entire state.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_machine::{check, read, split};
use quorate_node::shards::Shard;

use super::report::Report;
use crate::world::{Hosted, World};

const LEADER: &str = "leader-goes-back";
const BACK: &str = "nothing-goes-back";
const MARKS: &str = "marks";
const INVARIANT: &str = "invariant";

/// Ticks between comparisons of the Raft indexes. These comparisons cost more than the other
/// checks.
const MARKS_EVERY: u64 = 10;
/// How often one node's whole state is checked.
const SCAN_EVERY_MS: u128 = 250;

/// One observation of a node's Raft and storage state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Observation {
    term: u64,
    /// The leader that the node knows for this term.
    leader: Option<u64>,
    purged: Option<u64>,
    flushed: Option<u64>,
    applied: Option<u64>,
    durable_vote: u64,
}

/// A consistent snapshot of openraft's log indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RaftIndexes {
    applied: u64,
    committed: u64,
    last: u64,
}

/// The last observation of each node, for comparison with the next.
#[derive(Default)]
pub(super) struct Watch {
    /// The current process generation of each node.
    lives: BTreeMap<usize, u32>,
    /// The last observation of each node since its restart.
    seen: BTreeMap<usize, Observation>,
    /// The last replicated time observed on each node since its restart.
    time_ms: BTreeMap<usize, u64>,
    ticks: u64,
    next_scan: u128,
    rotation: usize,
    pub(super) scans: u64,
    /// The number of state scans that failed because of disk damage.
    pub(super) unreadable: u64,
}

impl Watch {
    /// Checks every running replica of a group.
    pub(super) fn tick(&mut self, world: &World, replicas: &[Hosted], report: &mut Report) {
        let at = world.elapsed();
        self.ticks += 1;
        // Forget the nodes that have no replica now. A node can close a replica and open a new one
        // without restarting.
        self.lives
            .retain(|node, _| replicas.iter().any(|it| it.node == *node));
        for &Hosted {
            node,
            ref host,
            ref shard,
        } in replicas
        {
            self.set_generation(node, host.start_count());
            self.observe(node, observation_of(shard), at, report);
            if self.ticks.is_multiple_of(MARKS_EVERY)
                && let Ok(status) = shard.replica.status()
            {
                let applied = status.applied;
                let committed = status.committed;
                check_index_order(
                    node,
                    RaftIndexes {
                        applied,
                        committed,
                        last: status.last,
                    },
                    at,
                    report,
                );
            }
        }
        if at.as_millis() >= self.next_scan && !replicas.is_empty() {
            self.next_scan = at.as_millis() + SCAN_EVERY_MS;
            self.rotation = (self.rotation + 1) % replicas.len();
            self.check_full_state(
                replicas[self.rotation].node,
                &replicas[self.rotation].shard,
                at,
                report,
            );
        }
    }

    /// Forgets a node's observations if the node has restarted, because a restart may move its
    /// indexes back. Compares process generations, because a node can stop and start within one
    /// tick.
    fn set_generation(&mut self, node: usize, life: u32) {
        if self.lives.insert(node, life) != Some(life) {
            self.seen.remove(&node);
            self.time_ms.remove(&node);
        }
    }

    fn observe(&mut self, node: usize, seen: Observation, at: Duration, report: &mut Report) {
        let name = node + 1;
        let before = self.seen.insert(node, seen).unwrap_or_default();
        // A leader is identified by term and node id. Within one term, a higher node id may take
        // over from a lower one.
        if let (Some(now), Some(known)) = (seen.leader, before.leader)
            && seen.term == before.term
            && now < known
        {
            let what = format!(
                "n{name}: the leader of term {} went from {known} to {now}",
                seen.term
            );
            report.safety("P2", LEADER, at, what);
        }
        // A stopped replica reports term 0, so ignore that.
        let back = [
            (
                "term",
                (seen.term != 0).then_some(seen.term),
                (seen.term != 0).then_some(before.term),
            ),
            (
                "vote's term",
                Some(seen.durable_vote),
                Some(before.durable_vote),
            ),
            ("purged", seen.purged, before.purged),
            ("flushed", seen.flushed, before.flushed),
            ("applied", seen.applied, before.applied),
        ];
        for (mark, now, before) in back {
            if now < before {
                let what = format!("n{name}: {mark} went from {before:?} to {now:?}");
                report.safety("P2", BACK, at, what);
            }
        }
        if seen.purged > seen.flushed || seen.flushed > seen.applied {
            let what = format!(
                "n{name}: purged {:?}, flushed {:?}, applied {:?}: each must be at most the next",
                seen.purged, seen.flushed, seen.applied
            );
            report.safety("P1", MARKS, at, what);
        }
    }

    fn check_full_state(&mut self, node: usize, shard: &Shard, at: Duration, report: &mut Report) {
        self.scans += 1;
        let state = shard.state().read();
        let index = state.applied().last.map(|id| id.index);
        let time_ms = match (read::now_ms(&state), check::check(&state)) {
            (Ok(time_ms), Ok(())) => time_ms,
            (Err(_), _) => {
                self.unreadable += 1;
                return;
            }
            // Do not report a damaged row here: the storage layer reports it, and the node then
            // exits.
            (Ok(_), Err(problem)) if problem.starts_with("the state store failed") => {
                self.unreadable += 1;
                return;
            }
            (Ok(_), Err(problem)) => {
                let what = format!("n{} at index {index:?}: {problem}", node + 1);
                return report.safety("P10", INVARIANT, at, what);
            }
        };
        // Skip the time check while a split's target shard imports rows. The target serves nothing
        // yet and adopts the source shard's time, so its time may go back.
        if split::is_importing(&state).unwrap_or(false) {
            self.time_ms.remove(&node);
        } else {
            self.check_time(node, time_ms, at, report);
        }
    }

    fn check_time(&mut self, node: usize, time_ms: u64, at: Duration, report: &mut Report) {
        let before = self.time_ms.insert(node, time_ms).unwrap_or(0);
        if time_ms < before {
            let what = format!(
                "n{}: replicated time went from {before} to {time_ms}",
                node + 1
            );
            report.safety("P10", BACK, at, what);
        }
    }
}

fn observation_of(shard: &Shard) -> Observation {
    let leadership = shard.leadership.borrow().clone();
    let log = shard.replica.log();
    let state = shard.state();
    let index = |id: Option<quorate_storage::log::LogId>| id.map(|id| id.index);
    Observation {
        term: leadership.term,
        leader: leadership.leader,
        purged: index(log.purged()),
        flushed: index(state.flushed()),
        applied: index(state.applied().last),
        durable_vote: log.vote().map_or(0, |vote| vote.term),
    }
}

fn check_index_order(node: usize, marks: RaftIndexes, at: Duration, report: &mut Report) {
    let RaftIndexes {
        applied,
        committed,
        last,
    } = marks;
    if applied > committed || committed > last {
        let what = format!(
            "n{}: applied {applied}, committed {committed}, last {last}",
            node + 1
        );
        report.safety("P1", MARKS, at, what);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Duration = Duration::from_secs(1);

    fn valid_observation() -> Observation {
        let purged = Some(3);
        let flushed = Some(5);
        let applied = Some(9);
        Observation {
            term: 4,
            leader: Some(2),
            purged,
            flushed,
            applied,
            durable_vote: 4,
        }
    }

    fn failed_checks(act: impl FnOnce(&mut Watch, &mut Report)) -> Vec<&'static str> {
        let mut watch = Watch::default();
        let mut report = Report::default();
        watch.set_generation(0, 1);
        watch.observe(0, valid_observation(), AT, &mut report);
        act(&mut watch, &mut report);
        report.failed_check_names()
    }

    #[test]
    fn accepts_unchanged_or_advancing_node_state() {
        let none: Vec<&str> = Vec::new();
        assert_eq!(
            failed_checks(|watch, report| watch.observe(0, valid_observation(), AT, report)),
            none
        );
        let later = Observation {
            term: 5,
            leader: None,
            purged: Some(5),
            ..valid_observation()
        };
        assert_eq!(
            failed_checks(|watch, report| watch.observe(0, later, AT, report)),
            none
        );
        assert_eq!(
            failed_checks(|watch, report| watch.observe(1, valid_observation(), AT, report)),
            none
        );
        let stopped = Observation {
            term: 0,
            leader: None,
            ..valid_observation()
        };
        assert_eq!(
            failed_checks(|watch, report| watch.observe(0, stopped, AT, report)),
            none
        );
    }

    #[test]
    fn applied_and_flushed_indexes_may_decrease_only_after_a_restart() {
        let less = Observation {
            flushed: Some(4),
            applied: Some(4),
            ..valid_observation()
        };
        let less_in = |life| {
            failed_checks(|watch, report| {
                watch.set_generation(0, life);
                watch.observe(0, less, AT, report);
            })
        };
        assert_eq!(less_in(1), [BACK]);
        assert_eq!(less_in(2), Vec::<&str>::new());
        let lower = Observation {
            term: 3,
            ..valid_observation()
        };
        assert_eq!(
            failed_checks(|watch, report| watch.observe(0, lower, AT, report)),
            [BACK]
        );
    }

    #[test]
    fn detects_a_lower_node_id_taking_over_leadership_in_the_same_term() {
        let leader = valid_observation()
            .leader
            .expect("the fixture has a leader");
        let higher = Observation {
            leader: Some(leader + 1),
            ..valid_observation()
        };
        assert_eq!(
            failed_checks(|watch, report| watch.observe(0, higher, AT, report)),
            Vec::<&str>::new()
        );
        let lower = Observation {
            leader: Some(leader - 1),
            ..valid_observation()
        };
        assert_eq!(
            failed_checks(|watch, report| watch.observe(0, lower, AT, report)),
            [LEADER]
        );
    }

    #[test]
    fn detects_inconsistent_log_indexes() {
        let purged = Observation {
            purged: Some(6),
            ..valid_observation()
        };
        assert_eq!(
            failed_checks(|watch, report| watch.observe(1, purged, AT, report)),
            [MARKS]
        );
        let flushed = Observation {
            flushed: Some(10),
            ..valid_observation()
        };
        assert_eq!(
            failed_checks(|watch, report| watch.observe(1, flushed, AT, report)),
            [MARKS]
        );
        let marks = |applied, committed, last| {
            failed_checks(|_, report| {
                check_index_order(
                    0,
                    RaftIndexes {
                        applied,
                        committed,
                        last,
                    },
                    AT,
                    report,
                )
            })
        };
        assert_eq!(marks(3, 3, 4), Vec::<&str>::new());
        assert_eq!(marks(4, 3, 4), [MARKS]);
        assert_eq!(marks(3, 5, 4), [MARKS]);
    }

    #[test]
    fn detects_time_moving_backwards() {
        let times = |first, second| {
            failed_checks(|watch, report| {
                watch.check_time(0, first, AT, report);
                watch.check_time(0, second, AT, report);
            })
        };
        assert_eq!(times(7, 7), Vec::<&str>::new());
        assert_eq!(times(7, 6), [BACK]);
    }
}
