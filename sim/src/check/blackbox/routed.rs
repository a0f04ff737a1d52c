//! Checks message positions (offsets) and queue statistics for queues that are fed by exchanges.
//!
//! Each confirmed publish must get a unique position, higher than every position that was confirmed
//! before the publish began. Statistics must agree with those publishes within a margin. The margin
//! allows for dead letters, which enter a queue without a confirmation to any client.

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::limits::ENTRY_ROWS;

use super::queue_stats;
use crate::check::history_index::{HistoryIndex, Op};
use crate::check::report::Report;
use crate::history::{Answer, Call};

/// The names of the queues that were declared as exchange targets.
pub(super) fn routed_queue_names<'a>(past: &HistoryIndex<'a>) -> BTreeSet<&'a str> {
    let declared = past.ops.values().filter_map(|op| match op.call {
        Call::DeclareQueue { queue } => Some(queue.as_str()),
        _ => None,
    });
    declared.collect()
}

pub(super) fn check(past: &HistoryIndex<'_>, report: &mut Report) {
    let queues = routed_queue_names(past);
    for queue in &queues {
        // The index of the event that confirmed each position.
        let mut confirmed = BTreeMap::new();
        for op in past.ops.values() {
            let Some((returned, at, answer)) = op.returned else {
                continue;
            };
            let before = confirmed.iter().rfind(|(_, event)| **event < op.invoked);
            let last = before.map_or(0, |(position, _)| *position);
            match (op.call, answer) {
                (_, Answer::Routed(copies)) => {
                    for (_, position) in copies.iter().filter(|(name, _)| name == queue) {
                        if confirmed.insert(*position, returned).is_some() || *position <= last {
                            let what = format!(
                                "#{} got position {position} of {queue}, which is a duplicate or \
                                 out of order",
                                op.id.0
                            );
                            report.safety("P2", "B5-positions", at, what);
                        }
                    }
                }
                (Call::Stat { queue: name }, Answer::Stat(stat)) if name == queue => {
                    let begun = past.ops.values().take_while(|op| op.invoked < returned);
                    let most = begun
                        .map(|op| copies_max(op, queue, queues.len() as u64))
                        .sum();
                    // Any message may have expired, so the length may be as low as 0.
                    queue_stats::check_stat(op, stat, last..=most, 0..=stat.last_position, report);
                }
                _ => {}
            }
        }
    }
}

/// The most messages that a call can add to `queue`, directly or as dead letters. `queues` is the
/// number of queues that exchanges feed.
fn copies_max(op: &Op<'_>, queue: &str, queues: u64) -> u64 {
    // A dead letter visits each queue at most once, unless a consumer rejects it. So the number of
    // paths between two queues bounds the number of copies.
    let paths = (0..queues - 1).fold(0, |longer, others| 1 + others * longer);
    let through_any = 1 + (queues - 1) * paths;
    match (op.call, op.returned.map(|(_, _, answer)| answer)) {
        // The response lists the copies that the publish stored. Trust that list only if each Raft
        // entry has the default work budget. With a lower budget, later entries store further
        // copies, which the list omits.
        (_, Some(Answer::Routed(copies)))
            if quorate_simpoint::entry_rows(ENTRY_ROWS) == ENTRY_ROWS =>
        {
            copies
                .iter()
                .map(|(name, _)| if name == queue { 1 } else { paths })
                .sum()
        }
        (Call::PublishVia { .. }, Some(Answer::Refused(_) | Answer::NotDone(_))) => 0,
        (Call::PublishVia { messages, .. } | Call::ConsumeRouted { messages, .. }, _) => {
            messages * through_any
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixtures::HistoryBuilder;

    fn routed_publish_call() -> Call {
        Call::PublishVia {
            exchange: "x".into(),
            messages: 1,
        }
    }

    fn history_with_confirmed_copies(copies: &[(&str, u64)]) -> HistoryBuilder {
        let mut story = HistoryBuilder::default();
        for (queue, position) in copies {
            story.record_completed_call(
                1,
                Call::DeclareQueue {
                    queue: (*queue).into(),
                },
                Answer::Done,
            );
            story.record_completed_call(
                1,
                routed_publish_call(),
                Answer::Routed(vec![((*queue).into(), *position)]),
            );
        }
        story
    }

    fn accepted_last_positions(story: impl Fn() -> HistoryBuilder) -> Vec<u64> {
        let is_accepted = |last: &u64| {
            let mut story = story();
            story.record_empty_queue(*last);
            story.run_check(super::super::check).is_empty()
        };
        (0..9).filter(is_accepted).collect()
    }

    #[test]
    fn last_position_in_queue_stats_must_count_messages_routed_by_exchanges() {
        assert_eq!(
            accepted_last_positions(|| history_with_confirmed_copies(&[("q", 1), ("q", 2)])),
            [2]
        );
    }

    #[test]
    fn queue_stats_may_include_an_unconfirmed_publish_or_a_dead_letter() {
        let unanswered = || {
            let mut story = history_with_confirmed_copies(&[("q", 1)]);
            story.invoke(1, routed_publish_call());
            story
        };
        assert_eq!(accepted_last_positions(unanswered), [1, 2]);
        assert_eq!(
            accepted_last_positions(|| history_with_confirmed_copies(&[("q", 1), ("other", 1)])),
            [1, 2]
        );
    }

    #[test]
    fn detects_a_repeated_or_decreasing_message_position() {
        for second in [1, 2] {
            assert_eq!(
                history_with_confirmed_copies(&[("q", 2), ("q", second)])
                    .run_check(check)
                    .len(),
                1
            );
        }
    }
}
