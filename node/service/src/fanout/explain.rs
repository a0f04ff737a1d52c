//! Merges the reasons why a subscription's partitions are not delivering.

use futures::StreamExt as _;

use super::{AskError, IfUnavailable, Question};

/// The maximum number of obstacles reported for all partitions together.
const OBSTACLES_MAX: usize = 1000;

/// The kinds of obstacles to delivery that need special handling when the partitions' reports are
/// merged.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// The subscription is paused.
    Paused,
    /// No consumer is attached.
    NoConsumer,
    /// Every message is done.
    Empty,
    /// Messages wait to be relayed to another partition.
    InTransit,
    /// The queue was just partitioned. Its new partitions wait until the older messages are done.
    Partitioning,
    /// Any other obstacle.
    Other,
}

/// A reason why a subscription of a partitioned queue is not delivering.
#[derive(Debug, PartialEq)]
pub struct Finding<T> {
    /// The affected partition; `None` if the obstacle concerns the whole queue.
    pub partition: Option<u32>,
    /// What prevents delivery; `None` if the partition did not answer.
    pub obstacle: Option<T>,
}

impl<T: Send + 'static, E: AskError> Question<(), Vec<T>, E> {
    /// Collects the obstacles to delivery from all partitions, the most serious first.
    ///
    /// # Errors
    /// A partition refused the request.
    pub async fn explain_all(
        &self,
        partitions: u32,
        kind_of: fn(&T) -> Kind,
    ) -> Result<Vec<Finding<T>>, E> {
        let mut answers = self.ask_each(0..partitions, ());
        let mut merger = Merger::new(partitions, kind_of);
        while let Some((partition, answer)) = answers.next().await {
            merger.add(partition, IfUnavailable::Skip.skip_or_fail(answer)?);
        }
        Ok(merger.finish())
    }
}

struct Merger<T> {
    partitions: u32,
    kind_of: fn(&T) -> Kind,
    answered: u32,
    /// Each finding with its rank among its partition's obstacles, where lower is more serious.
    ranked: Vec<(usize, Finding<T>)>,
    /// The kinds of obstacles that may concern the whole queue, and how many partitions report
    /// each.
    common: [(Kind, u32); 3],
}

impl<T> Merger<T> {
    fn new(partitions: u32, kind_of: fn(&T) -> Kind) -> Self {
        Self {
            partitions,
            kind_of,
            answered: 0,
            ranked: Vec::new(),
            common: [(Kind::Paused, 0), (Kind::NoConsumer, 0), (Kind::Empty, 0)],
        }
    }

    fn add(&mut self, partition: u32, answer: Option<Vec<T>>) {
        let finding = |obstacle| Finding {
            partition: Some(partition),
            obstacle,
        };
        let Some(obstacles) = answer else {
            return self.ranked.push((0, finding(None)));
        };
        self.answered += 1;
        for (kind, count) in &mut self.common {
            *count += u32::from(obstacles.iter().any(|one| (self.kind_of)(one) == *kind));
        }
        let share = OBSTACLES_MAX.div_ceil(self.partitions as usize).max(4);
        let findings = obstacles.into_iter().take(share).map(Some).map(finding);
        self.ranked.extend((1..).zip(findings));
    }

    fn finish(mut self) -> Vec<Finding<T>> {
        let kind_of = |one: &Finding<T>| one.obstacle.as_ref().map_or(Kind::Other, self.kind_of);
        self.ranked.sort_by_key(|(rank, _)| *rank);
        let mut all = Vec::from_iter(self.ranked.into_iter().map(|(_, one)| one));
        let is_complete = self.answered == self.partitions;
        let is_in_transit = all.iter().any(|one| kind_of(one) == Kind::InTransit);
        for (kind, count) in self.common {
            // An obstacle concerns the whole queue only if every partition reports it. For example,
            // a partition that did not answer may be the only one with a consumer. A pause is the
            // exception: it is enough that all answering partitions report it.
            let is_common = count == self.answered
                && (kind == Kind::Paused || is_complete)
                && (kind != Kind::Empty || !is_in_transit);
            if is_common && let Some(first) = all.iter_mut().find(|one| kind_of(one) == kind) {
                first.partition = None;
            }
            // Report an obstacle of the whole queue only once. Never report that a single partition
            // is empty, because that is no obstacle while other partitions have messages.
            if is_common || kind == Kind::Empty {
                all.retain(|one| kind_of(one) != kind || one.partition.is_none());
            }
        }
        // Keep the `Partitioning` obstacle only for partition 0. That one names the message that
        // the other partitions wait for.
        all.retain(|one| kind_of(one) != Kind::Partitioning || one.partition == Some(0));
        all.truncate(OBSTACLES_MAX);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::Kind::{Empty, InTransit, NoConsumer, Other, Paused};
    use super::*;

    fn merge_answers(answers: [Option<Vec<Kind>>; 2]) -> Vec<(Option<u32>, Option<Kind>)> {
        let mut merger = Merger::new(2, |kind: &Kind| *kind);
        for (partition, answer) in (0..).zip(answers) {
            merger.add(partition, answer);
        }
        let findings = merger.finish().into_iter();
        findings.map(|one| (one.partition, one.obstacle)).collect()
    }

    #[test]
    fn queue_is_empty_only_if_every_partition_is_and_nothing_is_in_transit() {
        let beside_empty = |other| merge_answers([Some(vec![Empty]), other]);
        assert_eq!(beside_empty(Some(vec![Empty])), [(None, Some(Empty))]);
        assert_eq!(beside_empty(Some(vec![Other])), [(Some(1), Some(Other))]);
        assert_eq!(beside_empty(None), [(Some(1), None)]);
        assert_eq!(
            beside_empty(Some(vec![Empty, InTransit])),
            [(Some(1), Some(InTransit))]
        );
    }

    #[test]
    fn with_a_partition_down_a_pause_concerns_the_queue_but_a_missing_consumer_does_not() {
        assert_eq!(
            merge_answers([Some(vec![Paused, NoConsumer]), None]),
            [
                (Some(1), None),
                (None, Some(Paused)),
                (Some(0), Some(NoConsumer))
            ]
        );
    }
}
