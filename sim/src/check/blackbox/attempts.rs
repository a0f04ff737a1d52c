//! Checks that the attempt number of each delivery is one more than the number of times the message
//! has failed.
//!
//! A retry by a consumer counts as a failure, but a release (a plain requeue) does not. Redriving a
//! dead-lettered message resets the count. A delivery that no client saw may also have failed, so
//! the check accepts a range of attempt numbers.

use std::collections::BTreeMap;

use super::parked::Parked;
use super::tokens::Tokens;
use crate::check::history_index::{Delivery, Fate, QueueHistory};
use crate::check::report::Report;
use crate::history::How;

const CHECK: &str = "B8-attempts";

pub(super) fn check(queue: &QueueHistory<'_>, report: &mut Report) {
    let tokens = Tokens::of(queue);
    let parked = Parked::of(queue);
    let ends: BTreeMap<(u64, u64), How> = queue
        .settles
        .iter()
        .filter(|settle| settle.fate == Fate::Happened && !matches!(settle.how, How::Extend(_)))
        .map(|settle| ((settle.position, settle.token), settle.how))
        .collect();
    let mut deliveries: Vec<&Delivery<'_>> = queue.deliveries.iter().collect();
    deliveries.sort_by_key(|delivery| (delivery.position, delivery.token, delivery.event));
    let mut before: Option<&Delivery<'_>> = None;
    for delivery in deliveries {
        let last = before.filter(|before| before.position == delivery.position);
        let (low, high) = match last {
            None => (1, 1 + tokens.count_unseen_between(0, delivery.token)),
            Some(last) if last.token == delivery.token => {
                (u64::from(last.attempt), u64::from(last.attempt))
            }
            Some(last)
                if parked.is_first_lease_after_redrive(delivery.position, delivery.token) =>
            {
                (
                    1,
                    1 + tokens.count_unseen_between(last.token, delivery.token),
                )
            }
            Some(last) => {
                let unseen = tokens.count_unseen_between(last.token, delivery.token);
                let (low, high) = match ends.get(&(last.position, last.token)) {
                    Some(How::Retry(_)) => (1, 1),
                    Some(How::Release(_)) => (0, 0),
                    _ => (0, 1),
                };
                (
                    u64::from(last.attempt) + low,
                    u64::from(last.attempt) + high + unseen,
                )
            }
        };
        if !(low..=high).contains(&u64::from(delivery.attempt)) {
            let what = format!(
                "{} {} was delivered under token {} as attempt {}; expected attempt {low} to \
                 {high} after token {:?}",
                queue.name,
                delivery.position,
                delivery.token,
                delivery.attempt,
                last.map(|last| last.token)
            );
            report.safety("P9", CHECK, delivery.at, what);
        }
        before = Some(delivery);
    }
}

#[cfg(test)]
mod tests {
    use crate::check::fixtures::HistoryBuilder;
    use crate::check::history_index::HistoryIndex;
    use crate::check::report::Report;
    use crate::history::{Answer, How};

    fn check(past: &HistoryIndex<'_>, report: &mut Report) {
        past.queues()
            .iter()
            .for_each(|queue| super::check(queue, report));
    }

    #[test]
    fn failures_count_as_attempts_but_releases_do_not() {
        let mut story = HistoryBuilder::default();
        story.delivered(5, 1, 1, 1, 7);
        story.settled(5, 1, 1, How::Retry(None), Answer::Done);
        story.delivered(5, 1, 2, 2, 7);
        story.settled(5, 1, 2, How::Release(None), Answer::Done);
        story.delivered(5, 1, 3, 2, 7);
        story.delivered(6, 1, 5, 4, 7); // token 4, which no client saw, also leased this message
        assert_eq!(story.run_check(check), Vec::<String>::new());
    }

    #[test]
    fn attempt_count_resets_only_on_redrive() {
        let cases = [
            (true, true, 1, 0),
            (true, true, 2, 1),
            (true, false, 1, 1),
            (false, true, 1, 1),
        ];
        for (parked, redriven, attempt, found) in cases {
            let mut story = HistoryBuilder::default();
            story.delivered(5, 1, 2, 2, 7);
            story.parked(if parked { 1 } else { 9 });
            if redriven {
                story.redriven();
            }
            story.delivered(5, 1, 3, attempt, 7);
            assert_eq!(
                story.run_check(check).len(),
                found,
                "{parked} {redriven} {attempt}"
            );
        }
    }

    #[test]
    fn detects_a_wrong_attempt_count() {
        type Act = fn(&mut HistoryBuilder);
        let cases: [Act; 5] = [
            |story| story.delivered(5, 1, 1, 2, 7),
            |story| {
                story.delivered(5, 1, 1, 1, 7);
                story.delivered(5, 1, 1, 2, 7);
            },
            |story| {
                story.delivered(5, 1, 1, 1, 7);
                story.delivered(5, 1, 2, 3, 7);
            },
            |story| {
                story.delivered(5, 1, 1, 1, 7);
                story.settled(5, 1, 1, How::Release(None), Answer::Done);
                story.delivered(5, 1, 2, 2, 7);
            },
            |story| {
                story.delivered(5, 1, 1, 1, 7);
                story.settled(5, 1, 1, How::Retry(None), Answer::Done);
                story.delivered(5, 1, 9, 1, 7);
            },
        ];
        for (nth, act) in cases.into_iter().enumerate() {
            let mut story = HistoryBuilder::default();
            act(&mut story);
            assert_eq!(story.run_check(check).len(), 1, "case {nth}");
        }
    }
}
