//! Checks Raft's state machine safety: at each log index, all nodes apply the same entry and reach
//! the same state hash, including after restarts.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_simpoint::Applied;

use super::report::Report;

const CHECK: &str = "one-log";
const STATE: &str = "same-state";

/// An entry that some node applied.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) term: u64,
    /// The encoded commands; `None` for Raft's internal entries.
    pub(super) bytes: Option<Bytes>,
    /// When the first node applied it.
    pub(super) at: Duration,
    /// The state digest after this entry, and the first node to report it.
    pub(super) digest: Option<([u8; 16], Node)>,
}

/// One process of a node. `life` increases with each restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Node {
    pub(super) id: usize,
    pub(super) life: u32,
}

impl std::fmt::Display for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "n{} (start {})", self.id + 1, self.life)
    }
}

/// The entries that nodes have applied, by log index.
#[derive(Debug, Default)]
pub(super) struct CommittedLog {
    /// The log entries from index `first` on.
    entries: Vec<Entry>,
    first: u64,
    /// Each node's process generation, and the last index that this process applied.
    last: BTreeMap<usize, (u32, Option<u64>)>,
    /// How often a node's applied entry was compared with this log.
    pub(super) applied: u64,
    /// How often a node skipped to a later index by installing a snapshot.
    pub(super) jumps: u64,
}

impl CommittedLog {
    /// Records and checks an entry that a node applied.
    pub(super) fn on_applied(
        &mut self,
        node: Node,
        at: Duration,
        applied: &Applied<'_>,
        report: &mut Report,
    ) {
        self.applied += 1;
        self.check_progress(node, at, applied.index, report);
        if self.entries.is_empty() {
            self.first = applied.index;
            if applied.index > 1 {
                let what = format!(
                    "{node} applied entry {} before any node applied an earlier entry",
                    applied.index
                );
                report.safety("P2", CHECK, at, what);
            }
        }
        let digest = (applied.digest)().map(|digest| (digest, node));
        let end = self.end();
        match applied.index.checked_sub(self.first) {
            Some(_) if applied.index == end => {
                if self
                    .entries
                    .last()
                    .is_some_and(|last| last.term > applied.term)
                {
                    let what = format!(
                        "{node}: entry {} has term {}, lower than the previous entry's",
                        end, applied.term
                    );
                    report.safety("P2", CHECK, at, what);
                }
                let bytes = applied.entry.map(Bytes::copy_from_slice);
                self.entries.push(Entry {
                    term: applied.term,
                    bytes,
                    at,
                    digest,
                });
            }
            Some(place) if applied.index < end => {
                self.compare(place as usize, node, at, applied, digest, report)
            }
            _ => {
                let what = format!(
                    "{node} applied entry {} before any node applied entry {end}",
                    applied.index
                );
                report.safety("P2", CHECK, at, what);
            }
        }
    }

    /// Forgets which index a node has applied. Call it when the node gets a new replica, which
    /// starts from scratch.
    pub(super) fn forget(&mut self, node: usize) {
        self.last.remove(&node);
    }

    /// Checks that the indexes applied by one process increase, and counts the jumps that snapshots
    /// cause.
    fn check_progress(&mut self, node: Node, at: Duration, index: u64, report: &mut Report) {
        let slot = self.last.entry(node.id).or_insert((node.life, None));
        if slot.0 != node.life {
            *slot = (node.life, None);
        }
        match slot.1 {
            Some(last) if index <= last => {
                report.safety(
                    "P2",
                    CHECK,
                    at,
                    format!("{node} applied entry {index} after entry {last}"),
                );
            }
            Some(last) if index > last + 1 => self.jumps += 1,
            _ => {}
        }
        slot.1 = Some(index);
    }

    fn compare(
        &mut self,
        place: usize,
        node: Node,
        at: Duration,
        applied: &Applied<'_>,
        digest: Option<([u8; 16], Node)>,
        report: &mut Report,
    ) {
        let entry = &mut self.entries[place];
        let index = applied.index;
        if (entry.term, entry.bytes.as_deref()) != (applied.term, applied.entry) {
            let lengths =
                [entry.bytes.as_deref(), applied.entry].map(|bytes| bytes.map(<[u8]>::len));
            let what = format!(
                "{node} applied a conflicting entry at {index}: term {} and {:?} bytes, not term \
                 {} and {:?} bytes",
                applied.term, lengths[1], entry.term, lengths[0]
            );
            report.safety("P1", CHECK, at, what);
            return;
        }
        match (entry.digest, digest) {
            (Some((expected, by)), Some((given, _))) if given != expected => {
                let given = hex(&given);
                let expected = hex(&expected);
                let what = format!(
                    "at index {index}, {node} has the digest {given}, but {by} had {expected}"
                );
                report.safety("P10", STATE, at, what);
            }
            (None, Some(_)) => entry.digest = digest,
            _ => {}
        }
    }

    /// The first applied log index. Meaningless until an entry has been applied.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// The log index that follows the last applied entry.
    pub(super) fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    pub(super) fn get(&self, index: u64) -> Option<&Entry> {
        self.entries.get(index.checked_sub(self.first)? as usize)
    }

    /// The last entry that any node had applied by time `at`.
    pub(super) fn last_at(&self, at: Duration) -> Option<u64> {
        let count = self.entries.partition_point(|entry| entry.at <= at) as u64;
        (count > 0).then(|| self.first + count - 1)
    }
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    struct Fixture {
        log: CommittedLog,
        report: Report,
    }

    impl Fixture {
        fn apply(
            &mut self,
            id: usize,
            life: u32,
            index: u64,
            term: u64,
            entry: Option<&[u8]>,
            digest: u8,
        ) {
            let digest = move || Some([digest; 16]);
            let applied = Applied {
                data_dir: Path::new("d"),
                shard: 0,
                term,
                index,
                rows: 0,
                entry,
                digest: &digest,
            };
            let at = Duration::from_millis(index);
            self.log
                .on_applied(Node { id, life }, at, &applied, &mut self.report);
        }
    }

    fn fixture() -> Fixture {
        let mut fixture = Fixture {
            log: CommittedLog::default(),
            report: Report::default(),
        };
        fixture.apply(0, 1, 0, 0, None, 0);
        fixture.apply(0, 1, 1, 1, None, 0);
        fixture.apply(0, 1, 2, 1, Some(b"a"), 1);
        fixture.apply(0, 1, 3, 1, Some(b"b"), 2);
        fixture
    }

    #[test]
    fn accepts_reapplied_identical_entries() {
        let mut fixture = fixture();
        fixture.apply(1, 1, 0, 0, None, 0);
        fixture.apply(1, 1, 3, 1, Some(b"b"), 2); // after a snapshot
        fixture.apply(0, 2, 2, 1, Some(b"a"), 1);
        fixture.apply(0, 2, 3, 1, Some(b"b"), 2);
        assert_eq!(fixture.report.violations(), []);
        assert_eq!(
            (fixture.log.applied, fixture.log.jumps, fixture.log.end()),
            (8, 1, 4)
        );
        assert_eq!(fixture.log.last_at(Duration::from_millis(2)), Some(2));
    }

    #[test]
    fn detects_replicas_that_diverge_or_apply_entries_out_of_order() {
        type Act = fn(&mut Fixture);
        let cases: [(Act, &str); 6] = [
            (
                |fixture| fixture.apply(1, 1, 2, 1, Some(b"x"), 1),
                "conflicting entry at 2",
            ),
            (
                |fixture| fixture.apply(1, 1, 2, 2, Some(b"a"), 1),
                "conflicting entry at 2",
            ),
            (
                |fixture| fixture.apply(1, 1, 2, 1, Some(b"a"), 7),
                "at index 2, n2 (start 1) has the digest",
            ),
            (
                |fixture| fixture.apply(1, 1, 5, 1, Some(b"c"), 7),
                "before any node applied entry 4",
            ),
            (
                |fixture| fixture.apply(0, 1, 3, 1, Some(b"b"), 2),
                "applied entry 3 after entry 3",
            ),
            (
                |fixture| fixture.apply(0, 1, 4, 0, Some(b"c"), 2),
                "lower than the previous entry's",
            ),
        ];
        for (act, expected) in cases {
            let mut fixture = fixture();
            act(&mut fixture);
            let found = &fixture.report.violations()[0].what;
            assert!(
                found.contains(expected),
                "found {found}, expected {expected}"
            );
        }
    }
}
