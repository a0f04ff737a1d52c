//! Finds and lists the runs of a partitioned workflow.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use quorate_terms::partitions::of_message;
use quorate_terms::workflows::{Page, RunState, likely_partition};
use tokio::time::{Instant, timeout};

use super::{AskError, CONCURRENCY, IfUnavailable, Question, TIMEOUT};
use crate::error::reason::Reason;

/// How long a lookup waits for a workflow run's most likely partition before it also asks the
/// others.
const HEAD_START: Duration = Duration::from_millis(200);

/// The number of workflow runs in each state.
type Counts = [u64; RunState::ALL.len()];

impl<E: AskError> Question<(), (), E> {
    /// Finds the partition that has a workflow run. The request must fail with `UNKNOWN_RUN` in the
    /// other partitions.
    ///
    /// # Errors
    /// No partition has the run, or one that may have it failed.
    pub async fn partition_of_run(&self, partitions: u32, id: &str, key: &[u8]) -> Result<u32, E> {
        if let Some(partition) = of_message(key, "", partitions) {
            return Ok(partition);
        }
        let likely = likely_partition(id, partitions);
        if let Ok(Ok(())) = timeout(HEAD_START, self.ask(likely, ())).await {
            return Ok(likely);
        }
        // Take the answers as they arrive, so that a partition that is down does not delay the
        // others.
        let deadline = Instant::now() + TIMEOUT;
        let question = self.clone();
        let ask = move |partition| {
            let answer = question.ask_with_deadline(partition, (), deadline);
            async move { answer.await.map(|()| partition) }
        };
        let mut answers = stream::iter(0..partitions)
            .map(ask)
            .buffer_unordered(CONCURRENCY);
        let mut failure = None;
        while let Some(answer) = answers.next().await {
            match answer {
                Err(error) if error.reason() == Reason::UnknownRun => {}
                Err(error) => failure = Some(error),
                found => return found,
            }
        }
        // If no partition has the workflow run, return its most likely partition. A request to that
        // partition then fails with `UNKNOWN_RUN`.
        failure.map_or(Ok(likely), Err)
    }
}

impl<T: Send + 'static, E: AskError> Question<(), T, E> {
    /// Sends a long poll to one partition, with the usual timeout extended by `wait`.
    ///
    /// # Errors
    /// The partition's error.
    pub async fn ask_waiting(&self, partition: u32, wait: Duration) -> Result<T, E> {
        self.ask_with_deadline(partition, (), Instant::now() + TIMEOUT + wait)
            .await
    }
}

impl<R: Send + 'static, E: AskError> Question<(), (Page<R>, Counts), E> {
    /// Merges the partitions' pages of workflow runs, and sums their counts per state. Also returns
    /// the partitions that were skipped.
    ///
    /// # Errors
    /// The first error.
    pub async fn list_runs(
        &self,
        partitions: u32,
        limit: usize,
        if_unavailable: IfUnavailable,
    ) -> Result<((Page<R>, Counts), Vec<u32>), E> {
        let mut answers = self.ask_each(0..partitions, ());
        let mut merged = Page::merge([], limit);
        let mut sums = Counts::default();
        let mut skipped = Vec::new();
        while let Some((partition, answer)) = answers.next().await {
            let Some((page, counts)) = if_unavailable.skip_or_fail(answer)? else {
                skipped.push(partition);
                continue;
            };
            merged = Page::merge([merged, page], limit);
            sums.iter_mut()
                .zip(counts)
                .for_each(|(sum, count)| *sum += count);
        }
        Ok(((merged, sums), skipped))
    }
}
