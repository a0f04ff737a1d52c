//! Checks that resource use stays within limits: the memory held by each buffer of a node or
//! client, and the number of database rows that applying one log entry touches.

use std::time::Duration;

use quorate_simpoint::Component;

use super::report::Report;
use crate::probe::Held;
use crate::world::{Hosted, World};

const MEMORY: &str = "memory";
const WORK: &str = "entry-work";

/// The most storage rows that one Raft entry may touch. The worst case, deleting a batch of 4096
/// messages with ids and deadlines, touches about 30,000. Background work uses smaller steps.
pub(super) const ENTRY_ROWS_MAX: u64 = 32_768;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
/// The most bytes that the proposer may hold in queued commands and uncommitted entries. One
/// oversized item may come on top.
const PROPOSER: u64 = 16 * MIB;
/// The most bytes that a node may buffer for all its consumers together. One oversized frame may
/// come on top.
const OUTBOX: u64 = 16 * MIB;
/// The most bytes that a client process may buffer. One oversized message may come on top.
const CLIENT: u64 = 64 * MIB;
/// The memory limit for state rows that are not flushed yet. It allows two 32 MiB write buffers,
/// plus the overshoot of the Raft entry that fills a buffer.
const OVERLAYS: u64 = 160 * MIB;
/// The memory limit for log records that are not yet written. It is the log's own limit, plus room
/// for the records that are already in flight when the log reaches its limit.
const LOG: u64 = 320 * MIB;

/// The memory limits of a simulation run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    /// A node's admission budget: its memory limit for unanswered requests, in bytes.
    pub(crate) admitted: u64,
}

impl Bounds {
    /// The memory limit for a component. `single` is the size of the largest item that the
    /// component has held. One item may exceed the usual budget.
    fn limit_for(self, component: Component, single: u64) -> u64 {
        match component {
            // A node has one admission budget for messages, and an equal one for all other
            // requests.
            Component::Admitted => 2 * (self.admitted + KIB).max(single),
            Component::Waiting | Component::Proposed => PROPOSER.max(self.admitted) + single,
            Component::Outbox => OUTBOX + single,
            Component::Client => CLIENT + single,
        }
    }

    /// Checks the peak memory use of one of a host's components.
    pub(super) fn check(
        self,
        name: &str,
        component: Component,
        held: Held,
        at: Duration,
        report: &mut Report,
    ) {
        let bound = self.limit_for(component, held.single);
        if held.most > bound {
            let what = format!(
                "{name}: {} holds {} bytes; the limit is {bound}",
                component.name(),
                held.most
            );
            report.safety("P12", MEMORY, at, what);
        }
    }
}

/// Checks how much data each replica has not yet written to disk.
pub(super) fn check_unwritten_bytes(world: &World, replicas: &[Hosted], report: &mut Report) {
    for Hosted { host, shard, .. } in replicas {
        let quotas = [
            ("log", shard.replica.log().quota(), LOG),
            ("overlays", shard.state().quota(), OVERLAYS),
        ];
        for (name, quota, bound) in quotas {
            if quota.owed_bytes > bound {
                let what = format!(
                    "{}: {name} holds {} bytes; the limit is {bound}",
                    host.name(),
                    quota.owed_bytes
                );
                report.safety("P12", MEMORY, world.elapsed(), what);
            }
        }
    }
}

/// Checks the number of rows that an entry touched.
pub(super) fn check_entry_rows(index: u64, rows: u64, at: Duration, report: &mut Report) {
    if rows > ENTRY_ROWS_MAX {
        let what = format!("entry {index} touched {rows} rows; the limit is {ENTRY_ROWS_MAX}");
        report.safety("P12", WORK, at, what);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_check_allows_exceeding_the_limit_only_by_one_oversized_item() {
        let bounds = Bounds {
            admitted: 100 * KIB,
        };
        let found = |component, most, single| {
            let mut report = Report::default();
            bounds.check(
                "n1",
                component,
                Held {
                    now: 0,
                    most,
                    single,
                },
                Duration::ZERO,
                &mut report,
            );
            report
                .violations()
                .iter()
                .map(|v| v.what.clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(
            found(Component::Admitted, 101 * KIB, 50 * KIB),
            Vec::<String>::new()
        );
        assert_eq!(
            found(Component::Admitted, 900 * KIB, 900 * KIB),
            Vec::<String>::new()
        );
        let all = found(Component::Admitted, 203 * KIB, 50 * KIB);
        assert!(
            all[0].contains("n1: admitted holds 207872 bytes; the limit is 206848"),
            "{all:?}"
        );
        for component in Component::ALL {
            assert_eq!(found(*component, 1 << 40, 0).len(), 1, "{component:?}");
        }
    }

    #[test]
    fn detects_a_log_entry_that_touches_too_many_rows() {
        let mut report = Report::default();
        check_entry_rows(7, ENTRY_ROWS_MAX, Duration::ZERO, &mut report);
        assert_eq!(report.violation_count(), 0);
        check_entry_rows(8, ENTRY_ROWS_MAX + 1, Duration::ZERO, &mut report);
        assert_eq!(report.failed_check_names(), [WORK]);
    }
}
