//! Sums a queue's subscriptions over its partitions.

use futures::StreamExt as _;
use tokio::time::Instant;

use super::stats::Stats;
use super::{AskError, IfUnavailable, Question, TIMEOUT};
use crate::error::reason::Reason;

/// One partition's statistics and warnings for a queue.
pub struct QueuePart {
    /// Each subscription's name and statistics.
    pub subscriptions: Vec<(String, Stats)>,
    /// Problems with the queue's routes, forward rules and messages in transit.
    pub warnings: Vec<String>,
}

/// A queue's statistics and warnings, summed over all its partitions.
pub struct QueueSum {
    /// The sum for each subscription, in the order in which partition 0 lists them.
    pub subscriptions: Vec<SubscriptionSum>,
    /// The partitions' warnings, without repeats.
    pub warnings: Vec<String>,
}

/// A subscription's statistics, per partition and in total.
pub struct SubscriptionSum {
    name: String,
    /// The sum over the partitions that answered.
    pub total: Stats,
    /// The statistics of each partition; `None` for one that did not answer.
    pub parts: Vec<Option<Stats>>,
}

impl<T: Send + 'static, E: AskError> Question<(), T, E> {
    /// Returns partition 0's description of a queue, and its statistics summed over all partitions.
    ///
    /// # Errors
    /// Partition 0 failed, or another partition failed and may not be skipped.
    pub async fn sum_queue(
        &self,
        name: &str,
        partitions: u32,
        if_unavailable: IfUnavailable,
        to_part: fn(&T) -> QueuePart,
    ) -> Result<(T, QueueSum), E> {
        let deadline = Instant::now() + TIMEOUT;
        let first = self.ask_with_deadline(0, (), deadline).await?;
        let mut sum = QueueSum::new(to_part(&first));
        let mut answers = self.ask_each_until(1..partitions, (), deadline);
        while let Some((partition, answer)) = answers.next().await {
            let part = match answer {
                Err(error) if error.reason() == Reason::UnknownQueue => {
                    sum.warnings.push(format!(
                        "partition {partition} lacks the queue. If that lasts, as after restoring \
                         a shard, run `quorate queue update {name} --partitions {partitions}`"
                    ));
                    None
                }
                answer => if_unavailable.skip_or_fail(answer)?,
            };
            sum.add(part.as_ref().map(to_part));
        }
        Ok((first, sum))
    }
}

impl QueueSum {
    fn new(first: QueuePart) -> Self {
        let begin = |(name, total)| SubscriptionSum {
            name,
            total,
            parts: vec![Some(total)],
        };
        Self {
            subscriptions: first.subscriptions.into_iter().map(begin).collect(),
            warnings: first.warnings,
        }
    }

    fn add(&mut self, part: Option<QueuePart>) {
        for sum in &mut self.subscriptions {
            let stats = part.as_ref().map(|part| {
                let found = part
                    .subscriptions
                    .iter()
                    .find(|(name, _)| *name == sum.name);
                found.map(|(_, stats)| *stats).unwrap_or_default()
            });
            sum.total = sum.total.plus_partition(stats.unwrap_or_default());
            sum.parts.push(stats);
        }
        for warning in part.into_iter().flat_map(|part| part.warnings) {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }
}
