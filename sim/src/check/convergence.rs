//! Checks that replicas converge after faults end. Every running node must have applied the same
//! entries, and its state must match a replay of the log.

use std::time::Duration;

use quorate_machine::MemoryStore;
use quorate_machine::store::Read;

use super::log::{CommittedLog, hex};
use super::replay::Replay;
use super::report::Report;
use crate::world::Hosted;

const CHECK: &str = "B12-convergence";

/// A node's final applied index and membership.
#[derive(Debug, Clone, PartialEq, Eq)]
struct FinalState {
    node: usize,
    applied: Option<u64>,
    membership: Vec<u8>,
}

/// Compares the running nodes with each other and with the replay of the log. Returns how many rows
/// were compared.
pub(super) fn check(
    replicas: &[Hosted],
    log: &CommittedLog,
    replay: &Replay,
    at: Duration,
    report: &mut Report,
) -> u64 {
    let mut final_states = Vec::new();
    let mut rows = 0;
    for &Hosted {
        node, ref shard, ..
    } in replicas
    {
        let state = shard.state().read();
        let applied = state.applied().last.map(|id| id.index);
        final_states.push(FinalState {
            node,
            applied,
            membership: state.applied().membership.to_vec(),
        });
        if applied.map(|index| index + 1) == Some(replay.next()) && replay.next() == log.end() {
            rows += compare_rows(node, &state, replay.store(), at, report);
        }
    }
    check_agreement(&final_states, at, report);
    rows
}

fn check_agreement(final_states: &[FinalState], at: Duration, report: &mut Report) {
    let Some(furthest) = final_states.iter().max_by_key(|node| node.applied) else {
        return;
    };
    for node in final_states {
        let name = node.node + 1;
        let of = furthest.node + 1;
        if node.applied != furthest.applied {
            let what = format!(
                "n{name} has applied index {:?}, but n{of} has {:?}",
                node.applied, furthest.applied
            );
            report.liveness("P8", CHECK, at, what);
        } else if node.membership != furthest.membership {
            let [mine, its] = [node, furthest].map(|node| hex(&node.membership));
            report.safety(
                "P10",
                CHECK,
                at,
                format!("n{name} has the membership {mine}, but n{of} has {its}"),
            );
        }
    }
}

/// Compares a node's rows with the replay's, and detects missing and extra ones. Returns how many
/// matched.
fn compare_rows(
    node: usize,
    state: &impl Read,
    reference: &MemoryStore,
    at: Duration,
    report: &mut Report,
) -> u64 {
    let mut from = vec![0u8];
    let mut rows = 0;
    let mut expected = reference.rows();
    loop {
        let row = match state.first(&from, &[u8::MAX]) {
            Ok(row) => row,
            Err(_) => return rows, // the storage layer reports disk damage
        };
        let given = row.as_ref().map(|(key, value)| (&key[..], value));
        let wanted = expected.next();
        if given != wanted {
            let text = |row: Option<(&[u8], _)>| {
                row.map_or_else(|| "nothing".to_owned(), |(key, _)| hex(key))
            };
            let what = format!(
                "n{} differs from a replay of the log in the key or value of row {rows}: the node \
                 has key {}, the replay has key {}",
                node + 1,
                text(given),
                text(wanted)
            );
            report.safety("P10", CHECK, at, what);
            return rows;
        }
        let Some((key, _)) = row else { return rows };
        rows += 1;
        from.clear();
        from.extend_from_slice(&key);
        from.push(0);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn store_with_rows(rows: &[(&'static [u8], &'static [u8])]) -> MemoryStore {
        rows.iter()
            .map(|(key, value)| (key.to_vec(), Bytes::from_static(value)))
            .collect()
    }

    #[test]
    fn detects_missing_changed_and_extra_rows() {
        let reference = store_with_rows(&[(b"a", b"1"), (b"b", b"2")]);
        let found = |other: MemoryStore| {
            let mut report = Report::default();
            compare_rows(0, &other, &reference, Duration::ZERO, &mut report);
            report.violation_count()
        };
        assert_eq!(found(reference.clone()), 0);
        assert_eq!(found(store_with_rows(&[(b"a", b"1")])), 1);
        assert_eq!(found(store_with_rows(&[(b"a", b"1"), (b"b", b"3")])), 1);
        assert_eq!(
            found(store_with_rows(&[(b"a", b"1"), (b"b", b"2"), (b"c", b"3")])),
            1
        );
        assert_eq!(
            found(store_with_rows(&[(b"a", b"1"), (b"aa", b""), (b"b", b"2")])),
            1
        );
    }

    #[test]
    fn detects_lagging_nodes_and_differing_membership() {
        let node = |node, applied, member| FinalState {
            node,
            applied: Some(applied),
            membership: vec![member],
        };
        let found = |nodes: &[FinalState]| {
            let mut report = Report::default();
            check_agreement(nodes, Duration::ZERO, &mut report);
            report
                .violations()
                .iter()
                .map(|v| v.promise)
                .collect::<Vec<_>>()
        };
        assert_eq!(
            found(&[node(0, 7, 1), node(1, 7, 1), node(2, 7, 1)]),
            Vec::<&str>::new()
        );
        assert_eq!(
            found(&[node(0, 7, 1), node(1, 6, 1), node(2, 7, 1)]),
            ["P8"]
        );
        assert_eq!(
            found(&[node(0, 7, 1), node(1, 7, 2), node(2, 7, 1)]),
            ["P10"]
        );
    }
}
