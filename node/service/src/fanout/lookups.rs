//! Concatenates the listings of all partitions, and finds a message in any of them.

use std::time::Duration;

use futures::StreamExt as _;
use quorate_terms::merge;
use tokio::time::Instant;

use super::{AskError, Question, TIMEOUT};
use crate::error::reason::Reason;

impl<T: Send + 'static, E: AskError> Question<(), Vec<T>, E> {
    /// Concatenates the partitions' lists, in partition order.
    ///
    /// # Errors
    /// The first error.
    pub async fn list_all(&self, partitions: u32) -> Result<Vec<T>, E> {
        let mut answers = self.ask_each(0..partitions, ());
        let mut all = Vec::new();
        while let Some((_, answer)) = answers.next().await {
            all.extend(answer?);
        }
        Ok(all)
    }
}

/// Status lookups across partitions. The `u64` input is how long to wait, in milliseconds.
impl<T: Send + 'static, E: AskError> Question<u64, T, E> {
    /// The status of the latest message with this id. Any partition may have it, because the
    /// message's key may have chosen the partition.
    ///
    /// # Errors
    /// No partition has the id, or one that may have a later message failed.
    pub async fn latest_status(
        &self,
        partitions: u32,
        id: &str,
        wait_ms: u64,
        published_at_ms: fn(&T) -> u64,
    ) -> Result<T, E> {
        let begun = Instant::now();
        let ask = |wait_ms: u64| async move {
            let partition = self.partition_of_id(partitions, published_at_ms).await?;
            let timeout = Duration::from_millis(wait_ms).saturating_add(TIMEOUT);
            self.ask_with_deadline(partition, wait_ms, Instant::now() + timeout)
                .await
        };
        match ask(wait_ms).await {
            Err(error) if error.reason() == Reason::UnknownMessage && merge::may_have_moved(id) => {
                ask(wait_ms.saturating_sub(begun.elapsed().as_millis() as u64)).await
            }
            answer => answer,
        }
    }

    async fn partition_of_id(
        &self,
        partitions: u32,
        published_at_ms: fn(&T) -> u64,
    ) -> Result<u32, E> {
        let mut answers = self.ask_each(0..partitions, 0);
        let mut times = Vec::new();
        while let Some((_, answer)) = answers.next().await {
            times.push(match answer {
                Err(error) if error.reason() == Reason::UnknownMessage => None,
                answer => Some(published_at_ms(&answer?)),
            });
        }
        // If no partition has the id, choose partition 0. Asking it then produces the error for an
        // unknown id.
        Ok(merge::latest(times, |time| *time).map_or(0, |(partition, _)| partition))
    }
}
