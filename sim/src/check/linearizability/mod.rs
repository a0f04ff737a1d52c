//! Checks that client operations are linearizable, using the committed Raft log as the order.
//!
//! The check replays the log on a reference model. For each completed operation, it finds the
//! earliest entry that gives the same response. That entry is the operation's *witness*. An
//! operation that starts after another ends must have a later witness. A read may also have the
//! same witness.
//!
//! Consumer disconnects and prefetch changes have no witness; `replay` checks those.

mod reads;
#[cfg(test)]
mod tests;
mod writes;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_client::QueueInfo;

use super::history_index::{Delivery, HistoryIndex, Op, queue_of};
use super::log::CommittedLog;
use super::log_effects::LogEffects;
use super::replay::Replay;
use super::report::Report;
use crate::history::{Answer, Call, What, Who};

pub(super) use reads::ServedRead;

const CHECK: &str = "witness";
const ORDER: &str = "real-time-order";
const READ: &str = "read-order";
const BARRIER: &str = "read-barrier";
const DELIVERY: &str = "delivery";

/// Counts of the operations that the linearizability check examined.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Checked {
    pub(super) writes: u64,
    pub(super) reads: u64,
    pub(super) deliveries: u64,
}

impl Checked {
    pub(super) fn add(&mut self, other: Self) {
        self.writes += other.writes;
        self.reads += other.reads;
        self.deliveries += other.deliveries;
    }
}

/// Matches client operations to committed log entries.
pub(super) struct Witness<'a, 'r> {
    past: &'a HistoryIndex<'a>,
    log: &'a CommittedLog,
    facts: &'a LogEffects,
    report: &'r mut Report,
    /// For each operation, a lower bound on its log index: the highest index matched to any
    /// operation that completed before this one began.
    floors: BTreeMap<crate::history::OpId, u64>,
    /// The reads whose contents are compared with the reference model later, each with the log
    /// index at which it was served.
    asked: Vec<ServedRead<'a>>,
    consumers: BTreeMap<u64, Who>,
    checked: Checked,
}

/// Checks that the history is linearizable, except for the contents of reads. Returns the reads,
/// for comparison with the reference model.
pub(super) fn check<'a>(
    past: &'a HistoryIndex<'a>,
    log: &'a CommittedLog,
    facts: &'a LogEffects,
    report: &mut Report,
) -> (Vec<ServedRead<'a>>, Checked) {
    let mut witness = Witness {
        past,
        log,
        facts,
        report,
        floors: BTreeMap::new(),
        asked: Vec::new(),
        consumers: BTreeMap::new(),
        checked: Checked::default(),
    };
    witness.check_events();
    witness.check_log_against_history();
    (witness.asked, witness.checked)
}

/// Compares the contents of the reads with a replay of the log.
pub(super) fn compare_reads(
    log: &CommittedLog,
    replay: &Replay,
    asked: Vec<ServedRead<'_>>,
    report: &mut Report,
) {
    reads::compare(log, replay, asked, report);
}

impl<'a> Witness<'a, '_> {
    /// Checks the history's calls and deliveries against the log, in recorded order.
    fn check_events(&mut self) {
        let past = self.past;
        let mut floor = 0;
        let mut deliveries = past.deliveries.iter();
        for event in past.events {
            match &event.what {
                What::Invoke(id, _) => drop(self.floors.insert(*id, floor)),
                What::Return(id, _) => {
                    let Some(op) = past.ops.get(id) else { continue };
                    floor = floor.max(self.check_completed_op(op).unwrap_or(0));
                }
                What::Delivered { .. } => {
                    if let Some(delivery) = deliveries.next() {
                        self.check_delivery(delivery);
                    }
                }
                What::Note(_) => {}
            }
        }
    }

    fn min_witness_index(&self, op: &Op<'_>) -> u64 {
        self.floors.get(&op.id).copied().unwrap_or(0)
    }

    /// Checks a completed operation. Returns the log index at which it took effect, if there is
    /// one.
    fn check_completed_op(&mut self, op: &Op<'a>) -> Option<u64> {
        let (_, at, answer) = op.returned?;
        if let Answer::Refused(reason) = answer
            && reason == "UNKNOWN_QUEUE"
            && let Some(queue) = queue_of(op.call)
        {
            self.check_unknown_queue_error(op, queue, at);
            return None;
        }
        let found = reads::applied_index(answer);
        if let Some(index) = found {
            return self.check_read_index(op, index, at, answer);
        }
        if let (Call::ListQueues, Answer::Listed(queues)) = (op.call, answer) {
            self.checked.reads += 1;
            self.check_queue_list(op, queues, at);
            return None;
        }
        self.check_write(op, at, answer)
    }

    /// Checks a read whose response includes the index at which it was served.
    fn check_read_index(
        &mut self,
        op: &Op<'a>,
        index: u64,
        at: Duration,
        answer: &'a Answer,
    ) -> Option<u64> {
        self.checked.reads += 1;
        let floor = self.min_witness_index(op);
        if index < floor {
            let what = format!(
                "#{} read at index {index}, but an earlier call had completed at index {floor}",
                op.id.0
            );
            self.report.safety("P7", READ, at, what);
        }
        // The read must also reflect every entry that was applied before it began, even if no
        // client received that entry's result. The leader's read barrier guarantees this.
        let known = op
            .invoked_at
            .checked_sub(Duration::from_nanos(1))
            .and_then(|at| self.log.last_at(at));
        if let Some(known) = known.filter(|known| index < *known) {
            let what = format!(
                "#{} read at index {index}, but entry {known} was applied before the read began",
                op.id.0
            );
            self.report.safety("P7", BARRIER, at, what);
        }
        if self.log.last_at(at).is_none_or(|last| index > last) {
            let what = format!(
                "#{} read at index {index}, which no node had applied",
                op.id.0
            );
            self.report.safety("P7", READ, at, what);
            return None;
        }
        let namespace = &self.facts.namespace;
        self.asked.push(ServedRead {
            namespace,
            index,
            op: op.id,
            at,
            call: op.call,
            answer,
        });
        Some(index)
    }

    /// The range of indexes at which a read may have been served.
    fn read_index_range(&self, op: &Op<'_>, at: Duration) -> (u64, u64) {
        (
            self.min_witness_index(op),
            self.log.last_at(at).unwrap_or(0),
        )
    }

    fn check_unknown_queue_error(&mut self, op: &Op<'_>, queue: &str, at: Duration) {
        self.checked.reads += 1;
        let (from, to) = self.read_index_range(op, at);
        if !self
            .facts
            .any_listing_between(from, to, |queues| !queues.contains_key(queue))
        {
            let what = format!(
                "#{}: {queue} was reported as unknown, but existed from index {from} to {to}",
                op.id.0
            );
            self.report.safety("P7", READ, at, what);
        }
    }

    fn check_queue_list(&mut self, op: &Op<'_>, given: &[QueueInfo], at: Duration) {
        let (from, to) = self.read_index_range(op, at);
        if !self
            .facts
            .any_listing_between(from, to, |queues| reads::same_listing(given, queues))
        {
            let names: Vec<&str> = given.iter().map(|queue| queue.name.as_str()).collect();
            let what = format!(
                "#{}: the queue list {names:?} matches no state from index {from} to {to}",
                op.id.0
            );
            self.report.safety("P7", READ, at, what);
        }
    }

    /// Checks that a delivery matches a lease that the log granted to this consumer and no other.
    fn check_delivery(&mut self, delivery: &Delivery<'_>) {
        self.checked.deliveries += 1;
        let queue = delivery.queue;
        let token = delivery.token;
        let at = format!("{queue} {} (token {token})", delivery.position);
        let leases = self
            .facts
            .leases
            .get(&(queue.to_owned(), token))
            .map_or(&[][..], Vec::as_slice);
        let same = leases.iter().find(|lease| {
            (lease.position, lease.attempt) == (delivery.position, delivery.attempt)
                && lease.body.is_none_or(|body| body == delivery.body)
        });
        let Some(lease) = same else {
            let what = format!(
                "{at} attempt {} body {} matches no lease: the log has {leases:?}",
                delivery.attempt, delivery.body
            );
            return self.report.safety("P4", DELIVERY, delivery.at, what);
        };
        if self
            .log
            .get(lease.index)
            .is_none_or(|entry| entry.at > delivery.at)
        {
            let what = format!(
                "{at} was delivered before entry {}, which grants the lease, was applied",
                lease.index
            );
            self.report.safety("P1", DELIVERY, delivery.at, what);
        }
        let holder = *self.consumers.entry(lease.consumer).or_insert(delivery.who);
        if holder != delivery.who {
            let what = format!(
                "{at} is leased to the session of {holder:?}, but was delivered to {:?}",
                delivery.who
            );
            self.report.safety("P4", DELIVERY, delivery.at, what);
        }
    }
}
