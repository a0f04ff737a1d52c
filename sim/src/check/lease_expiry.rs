//! Checks that the client library never hands the application a message whose lease (visibility
//! timeout) has expired, even after a process pause or a stalled connection.
//!
//! Leases expire by the cluster's clock. Even without a leader change, that clock may run up to 10%
//! slower than the client's. The check therefore allows 10/9 of the lease's duration.

use std::collections::BTreeSet;
use std::time::Duration;

use super::history_index::HistoryIndex;
use super::log::CommittedLog;
use super::log_effects::LogEffects;
use super::report::Report;

const CHECK: &str = "handed-over";
/// Extra time allowed for a lease to expire. A new leader's timestamps may lag the previous
/// leader's by up to this much.
const SLACK: Duration = Duration::from_millis(300);

/// Checks the first delivery of each lease. Returns how many were checked.
pub(super) fn check(
    past: &HistoryIndex<'_>,
    log: &CommittedLog,
    facts: &LogEffects,
    report: &mut Report,
) -> u64 {
    let mut seen = BTreeSet::new();
    let mut judged = 0;
    for delivery in &past.deliveries {
        // Check only a lease's first delivery. The lease may have been extended before a later
        // delivery.
        if !seen.insert((delivery.queue, delivery.token)) {
            continue;
        }
        let leases = facts
            .leases
            .get(&(delivery.queue.to_owned(), delivery.token));
        let lease = leases
            .into_iter()
            .flatten()
            .find(|lease| lease.position == delivery.position);
        let Some((lease, given)) = lease.and_then(|lease| Some((lease, log.get(lease.index)?)))
        else {
            continue; // the linearizability check reports this
        };
        // Skip the delivery if the leader has changed since the lease was granted. The client
        // judges expiry by the previous leader's time, and the new leader's clock may be ahead of
        // that.
        let term = log
            .last_at(delivery.at)
            .and_then(|index| log.get(index))
            .map(|entry| entry.term);
        if term != Some(given.term) {
            continue;
        }
        judged += 1;
        let over = given.at + Duration::from_millis(lease.lasts_ms * 10 / 9) + SLACK;
        if delivery.at > over {
            let what = format!(
                "{} {} (token {}) was delivered although its {} ms lease, granted at {:.3} s, had \
                 expired at {:.3} s",
                delivery.queue,
                delivery.position,
                delivery.token,
                lease.lasts_ms,
                given.at.as_secs_f64(),
                over.as_secs_f64()
            );
            report.safety("P4", CHECK, delivery.at, what);
        }
    }
    judged
}

#[cfg(test)]
mod tests {
    use quorate_machine::command::{Attach, CreateQueue, Op, OpenProducer, Publish, Settings};

    use super::*;
    use crate::check::fixtures::{HistoryBuilder, LogBuilder, message};
    use crate::check::replay::Replay;

    const DEFAULT: &str = "default";
    const LEASE_MS: u64 = 900;

    /// Runs the check on a message that is leased at 3 ms and last delivered `after_ms` later.
    fn run_check(after_ms: u64, times: usize) -> (u64, Vec<String>) {
        let mut written = LogBuilder::default();
        let at = Duration::from_millis;
        let settings = Settings {
            lease_ms: LEASE_MS,
            ..Settings::default()
        };
        let create = CreateQueue {
            namespace: DEFAULT.into(),
            name: "q".into(),
            settings,
            ..CreateQueue::default()
        };
        let open = OpenProducer {
            namespace: DEFAULT.into(),
            session: "s".into(),
            holder: vec![1; 16].into(),
            ..OpenProducer::default()
        };
        let attach = Attach {
            namespace: DEFAULT.into(),
            queue: "q".into(),
            subscription: "default".into(),
            session: vec![2; 16].into(),
            credit: 9,
            ..Attach::default()
        };
        let (lengths, messages) = Publish::pack(&[prost::Message::encode_to_vec(&message(7))]);
        let publish = Publish {
            namespace: DEFAULT.into(),
            queue: "q".into(),
            producer: 1,
            epoch: 1,
            first_seq: 1,
            lengths,
            messages,
            ..Publish::default()
        };
        written.apply(Duration::ZERO, 0, None, [0; 16]);
        written.entry(at(1), vec![Op::CreateQueue(create), Op::OpenProducer(open)]);
        written.entry(at(2), vec![Op::Attach(attach)]);
        written.entry(at(3), vec![Op::Publish(publish)]);
        let mut replay = Replay::default();
        replay.advance(&written.log, &mut written.report);
        assert_eq!(written.report.violations(), []);
        let mut story = HistoryBuilder::default();
        for _ in 0..times {
            story.delivered(5, 1, 1, 1, 7);
        }
        story.events.last_mut().expect("it was delivered").at = at(3 + after_ms);
        let mut report = Report::default();
        let judged = check(
            &HistoryIndex::of(&story.events),
            &written.log,
            &replay.facts["default"],
            &mut report,
        );
        (
            judged,
            report
                .violations()
                .iter()
                .map(ToString::to_string)
                .collect(),
        )
    }

    #[test]
    fn detects_delivery_after_lease_expiry() {
        assert_eq!(run_check(LEASE_MS, 1), (1, Vec::new()));
        let (judged, found) = run_check(LEASE_MS * 10 / 9 + 301, 1);
        assert!(
            judged == 1 && found[0].contains("had expired at"),
            "{found:?}"
        );
    }

    #[test]
    fn lease_expiry_check_ignores_repeat_deliveries_of_the_same_lease() {
        assert_eq!(run_check(LEASE_MS * 9, 2), (1, Vec::new()));
    }
}
