//! Black-box checks, which use only the recorded client calls and responses, never the Raft log or
//! node state.
//!
//! Failure reports identify each check by the label in this table. A position is a message's offset
//! in its queue. A lease is a consumer's exclusive hold on a message, and its token is a fencing
//! number.
//!
//! | Label and module | Property |
//! |---|---|
//! | B1 [`phantom`] | Every delivered message was published and is intact |
//! | B2 [`loss`] | Every confirmed message is eventually delivered and acknowledged |
//! | B3 [`dedup`] | Each message has exactly one position |
//! | B4 [`fifo`] | First deliveries follow queue order, unless the queue is ordered by key |
//! | B5 [`positions`] | Positions have no gaps and follow publish order |
//! | B6 [`leases`] | Leases on a message do not overlap, and tokens only increase |
//! | B7 [`settled`] | Acknowledgements are final, and stale tokens are rejected |
//! | B8 [`attempts`] | Attempt numbers count failures |
//! | B9 [`order`], [`keys`] | Total order and per-key order hold |
//! | B10 [`transactions`] | Transactions are atomic |
//! | B11 [`queue_stats`] | Queue statistics agree with the recorded calls |
//!
//! The label B12 belongs to `check/convergence.rs`, which compares replicas. A recreated queue
//! never reuses positions or tokens, so most checks treat it as the same queue. Checks that must
//! account for every message skip queues that a client tried to delete.

mod attempts;
mod dedup;
mod fifo;
mod keys;
mod leases;
mod loss;
mod order;
mod parked;
mod phantom;
mod positions;
mod queue_stats;
mod routed;
mod settled;
mod tokens;
mod transactions;

use super::history_index::HistoryIndex;
use super::report::Report;
use crate::history::is_fully_recorded;

/// Runs all black-box checks on a complete history.
pub(super) fn check(past: &HistoryIndex<'_>, report: &mut Report) {
    let queues = past.queues();
    let routed = routed::routed_queue_names(past);
    routed::check(past, report);
    for queue in &queues {
        phantom::check(queue, report);
        dedup::check(queue, report);
        positions::check(queue, report);
        leases::check(queue, report);
        settled::check(queue, report);
        attempts::check(queue, report);
        keys::check(queue, report);
        if !queue.was_deleted() {
            loss::check(queue, report);
            fifo::check(queue, report);
            order::check(queue, report);
            if is_fully_recorded(queue.name) && !routed.contains(queue.name) {
                queue_stats::check(queue, report);
            }
        }
    }
    transactions::check(past, &queues, report);
}

#[cfg(test)]
mod tests {
    use crate::check::fixtures::HistoryBuilder;
    use crate::history::How;

    /// A valid history, which every check accepts.
    pub(super) fn valid_history() -> HistoryBuilder {
        let mut story = HistoryBuilder::default();
        story.create(true);
        for body in 1..=3 {
            story.published(1, body, body);
        }
        story.delivered(5, 1, 1, 1, 1);
        story.delivered(5, 2, 2, 1, 2);
        story.settled(5, 1, 1, How::Retry(None), crate::history::Answer::Done);
        story.delivered(5, 1, 3, 2, 1);
        story.acked(5, 1, 3);
        story.delivered(5, 2, 4, 1, 2);
        story.delivered(5, 3, 5, 1, 3);
        story.acked(5, 3, 5);
        story.acked(5, 2, 4);
        story.record_empty_queue(3);
        story
    }

    #[test]
    fn accepts_a_valid_history() {
        assert_eq!(
            valid_history().run_check(super::check),
            Vec::<String>::new()
        );
    }

    /// A history whose queue is deleted while a message is leased, and then recreated.
    fn history_with_recreated_queue() -> HistoryBuilder {
        let mut story = valid_history();
        story.published(1, 4, 4);
        story.published(1, 5, 5);
        story.delivered(5, 4, 6, 1, 4);
        story.delete();
        story.create(true);
        story
    }

    #[test]
    fn accepts_a_recreated_queue_whose_positions_and_lease_tokens_keep_increasing() {
        let mut story = history_with_recreated_queue();
        story.published(1, 6, 6);
        story.delivered(6, 6, 7, 1, 6);
        story.settled(
            5,
            4,
            6,
            How::Ack,
            crate::history::Answer::Refused("STALE_LEASE".into()),
        );
        story.acked(6, 6, 7);
        story.record_empty_queue(6);
        assert_eq!(story.run_check(super::check), Vec::<String>::new());
    }

    #[test]
    fn detects_a_recreated_queue_that_reuses_positions_or_lease_tokens() {
        let mut story = history_with_recreated_queue();
        story.published(1, 6, 1);
        let found = story.run_check(super::check);
        assert!(
            found
                .iter()
                .any(|found| found.contains("position 1 has two bodies, 1 and 6")),
            "{found:?}"
        );
        assert!(
            found
                .iter()
                .any(|found| found.contains("of the same session")),
            "{found:?}"
        );

        let mut story = history_with_recreated_queue();
        story.published(1, 6, 6);
        story.delivered(6, 6, 1, 1, 6);
        let found = story.run_check(super::check);
        assert!(
            found
                .iter()
                .any(|found| found.contains("token 1 was issued twice: position 1 to")),
            "{found:?}"
        );
        assert!(
            found
                .iter()
                .any(|found| found.contains("published after token 6 was issued")),
            "{found:?}"
        );
    }
}
