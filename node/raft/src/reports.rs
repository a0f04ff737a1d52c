//! Tracks the disk reports of the nodes, and the leader that a node last heard from.
//!
//! Every heartbeat response carries a report, even if it acknowledges nothing: a follower with a
//! stalled disk cannot acknowledge, and that is when its report matters most.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_proto::peer::v1 as wire;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::disk_policy::{Level, Report};
use crate::types::Vote;

/// The last disk report of each peer.
#[derive(Default)]
pub struct Reports {
    by_peer: Mutex<BTreeMap<u64, (Instant, Report)>>,
    /// Counts reports that differ significantly from the same peer's previous one.
    news: watch::Sender<u64>,
    /// The followers to which replication is paused; see
    /// [`crate::disk_policy::Voters::followers_to_pause`].
    spared: Mutex<BTreeSet<u64>>,
}

impl Reports {
    pub fn record(&self, peer: u64, report: Report) {
        let before = self.by_peer.lock().insert(peer, (Instant::now(), report));
        let class = |report: Report| {
            (
                report.level(),
                report.is_nearly_full(false),
                report.stalled.is_zero(),
                report.drained,
            )
        };
        if before.map(|(_, report)| class(report)) != Some(class(report)) {
            self.news.send_modify(|count| *count += 1);
        }
    }

    /// Notifies when a peer's report changes significantly.
    pub fn subscribe_to_changes(&self) -> watch::Receiver<u64> {
        self.news.subscribe()
    }

    /// The peers' disk reports that were received within the last `age`.
    pub fn within(&self, age: Duration) -> BTreeMap<u64, Report> {
        self.within_at(age, Instant::now())
    }

    fn within_at(&self, age: Duration, now: Instant) -> BTreeMap<u64, Report> {
        let by_peer = self.by_peer.lock();
        let fresh = by_peer
            .iter()
            .filter(|(_, (at, _))| now.duration_since(*at) <= age);
        fresh.map(|(id, (_, report))| (*id, *report)).collect()
    }

    /// The followers to which replication is paused.
    pub fn paused_followers(&self) -> BTreeSet<u64> {
        self.spared.lock().clone()
    }

    pub fn set_paused_followers(&self, peers: BTreeSet<u64>) {
        *self.spared.lock() = peers;
    }

    /// Whether a peer reported a full or stalled disk within the last `age`.
    pub fn is_stuck(&self, peer: u64, age: Duration, stall_after: Duration) -> bool {
        let by_peer = self.by_peer.lock();
        by_peer.get(&peer).is_some_and(|(at, report)| {
            at.elapsed() <= age && (report.waiting || report.is_stalled(stall_after))
        })
    }
}

/// The latest leader that has contacted this node. A node with a stalled disk cannot persist its
/// vote for a new leader, so this may be newer than the leader that openraft reports.
#[derive(Default)]
pub struct Heard {
    /// Term and node of the latest leader.
    leader: watch::Sender<Option<(u64, u64)>>,
    at: Mutex<Option<Instant>>,
}

impl Heard {
    pub fn record_leader_message(&self, vote: &Vote) {
        let spoke = (vote.leader_id.term, vote.leader_id.node_id);
        if !vote.committed || *self.leader.borrow() > Some(spoke) {
            return;
        }
        *self.at.lock() = Some(Instant::now());
        self.leader
            .send_if_modified(|latest| latest.replace(spoke) != Some(spoke));
    }

    /// Subscribes to the term and id of the latest leader.
    pub fn leader(&self) -> watch::Receiver<Option<(u64, u64)>> {
        self.leader.subscribe()
    }

    /// Whether a leader's message arrived within the last `age`.
    pub fn within(&self, age: Duration) -> bool {
        self.at.lock().is_some_and(|at| at.elapsed() <= age)
    }
}

/// Converts a report to its wire format.
pub fn report_to_wire(report: &Report, clock_ms: u64) -> wire::Report {
    wire::Report {
        free_bytes: report.free_bytes,
        reserve_bytes: report.reserve_bytes,
        waiting: report.waiting,
        stalled_ms: u64::try_from(report.stalled.as_millis()).unwrap_or(u64::MAX),
        drained: report.drained,
        clock_ms,
        last_index: report.last_index,
    }
}

/// How far the wall-clock time `theirs` is ahead of `own`, in milliseconds.
pub fn clock_offset_ms(theirs: u64, own: u64) -> i64 {
    let apart = i64::try_from(theirs.abs_diff(own)).unwrap_or(i64::MAX);
    if theirs < own { -apart } else { apart }
}

/// Converts a report from its wire format.
pub fn report_from_wire(report: &wire::Report) -> Report {
    Report {
        free_bytes: report.free_bytes,
        reserve_bytes: report.reserve_bytes,
        waiting: report.waiting,
        stalled: Duration::from_millis(report.stalled_ms),
        drained: report.drained,
        ahead_ms: 0,
        last_index: report.last_index,
    }
}

/// Why new data is rejected: too few voters have more free space than their reserve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The voters that are below their reserve.
    pub nodes: Vec<Short>,
    /// How many voters there are.
    pub voters: usize,
}

/// A node with less free space than its reserve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Short {
    /// Its name.
    pub name: String,
    /// Its disk report.
    pub report: Report,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let says = |Short { name, report }: &Short| {
            let waits = if report.waiting {
                ", and a write is waiting for disk space"
            } else {
                ""
            };
            let free = format_mib(report.free_bytes);
            let reserve = format_mib(report.reserve_bytes);
            format!("{name} has {free} free (reserve: {reserve}){waits}")
        };
        let short: Vec<String> = self.nodes.iter().map(says).collect();
        let voters: usize = self.voters;
        let majority = voters / 2 + 1;
        write!(
            f,
            "{}; {majority} of {voters} voters need more free disk space than their reserve",
            short.join(", ")
        )
    }
}

fn format_mib(bytes: u64) -> String {
    match bytes {
        0..0x10_0000 => format!("{} KiB", bytes >> 10),
        _ => format!("{} MiB", bytes >> 20),
    }
}

/// A one-word disk status, for both people and programs.
pub fn disk_status_label(report: &Report, stall_after: Duration) -> &'static str {
    match report.level() {
        _ if report.is_stalled(stall_after) => "stalled",
        _ if report.waiting => "waiting",
        Level::Short => "short",
        Level::Low => "low",
        Level::Fair | Level::Roomy => "ok",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::vote_from_wire;

    fn vote(term: u64, node: u64, committed: bool) -> Vote {
        vote_from_wire(wire::Vote {
            term,
            node,
            committed,
        })
    }

    #[test]
    fn disk_reports_expire() {
        let reports = Reports::default();
        let mut news = reports.subscribe_to_changes();
        let report = Report {
            free_bytes: 7,
            ..Report::default()
        };
        reports.record(2, report);
        assert!(news.has_changed().unwrap());
        news.mark_unchanged();
        reports.record(
            2,
            Report {
                free_bytes: 8,
                ..report
            },
        );
        assert!(!news.has_changed().unwrap(), "a byte more is no news");
        let stalled = Report {
            stalled: Duration::from_secs(6),
            ..report
        };
        reports.record(2, stalled);
        assert!(news.has_changed().unwrap());
        let now = Instant::now();
        let second = Duration::from_secs(1);
        assert_eq!(reports.within_at(second, now), [(2, stalled)].into());
        assert!(reports.within_at(second, now + 2 * second).is_empty());
        let minute = 60 * second;
        let five = 5 * second;
        assert!(reports.is_stuck(2, minute, five) && !reports.is_stuck(3, minute, five));
        assert!(!reports.is_stuck(2, minute, 7 * second));
        assert!(
            !reports.is_stuck(2, Duration::ZERO, five),
            "of somebody who says nothing nobody knows"
        );
    }

    #[test]
    fn last_known_leader_ignores_candidates_and_older_terms() {
        let heard = Heard::default();
        assert!(!heard.within(Duration::MAX));
        heard.record_leader_message(&vote(3, 1, false));
        assert_eq!(*heard.leader().borrow(), None, "a candidate leads nobody");
        for (term, node, latest) in [
            (3, 1, (3, 1)),
            (2, 2, (3, 1)),
            (3, 2, (3, 2)),
            (4, 1, (4, 1)),
        ] {
            heard.record_leader_message(&vote(term, node, true));
            assert_eq!(*heard.leader().borrow(), Some(latest));
        }
        assert!(heard.within(Duration::from_secs(60)) && !heard.within(Duration::ZERO));
    }

    #[test]
    fn no_space_error_lists_nodes_and_sizes() {
        let report = |free_bytes, waiting| Report {
            free_bytes,
            reserve_bytes: 64 << 20,
            waiting,
            ..Report::default()
        };
        let short = |name: &str, report| Short {
            name: name.into(),
            report,
        };
        let nodes = vec![
            short("n2", report(12 << 20, false)),
            short("n3", report(4 << 10, true)),
        ];
        assert_eq!(
            Shortage { nodes, voters: 3 }.to_string(),
            "n2 has 12 MiB free (reserve: 64 MiB), n3 has 4 KiB free (reserve: 64 MiB), and a write is \
             waiting for disk space; 2 of 3 voters need more free disk space than their reserve"
        );
    }
}
