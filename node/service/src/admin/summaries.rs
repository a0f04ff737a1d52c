//! Reads the statistics of all queues in a namespace.

use quorate_machine::read::{self, QueueSummary, ReadError};

use crate::access::Need;
use crate::error::QueryError;
use crate::shards::Shard;
use crate::shards::proposal::UNSTAMPED_MS_MAX;
use crate::{Context, Service};

/// The number of queues per read. Log entries are applied between reads.
const PAGE_QUEUES: u32 = 128;

impl Service {
    /// Passes each queue that the caller may see to `each`, in name order, until `each` returns
    /// false. Every summary is at least as recent as the call, but the summaries do not form one
    /// snapshot.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn summaries(
        &self,
        context: &Context,
        after: &str,
        mut each: impl FnMut(QueueSummary) -> bool,
    ) -> Result<(), QueryError> {
        self.query(context, [Need::Nothing], |_| Ok(())).await?;
        // A caller without access gets the same answer whether or not the namespace exists.
        if context.permit(Need::Something).is_err() {
            return Ok(());
        }
        let visible =
            |queue: QueueSummary| context.permit(Need::Any(&queue.name)).is_err() || each(queue);
        Ok(for_each_summary(self.shard(context)?, context.namespace(), after, visible).await?)
    }
}

/// Passes the summaries of a namespace's queues to `each`. Reads this node's state without a read
/// barrier.
pub(crate) async fn for_each_summary(
    shard: &Shard,
    namespace: &str,
    after: &str,
    mut each: impl FnMut(QueueSummary) -> bool,
) -> Result<(), ReadError> {
    let mut after = after.to_owned();
    loop {
        let (page, more) = read::summaries(&shard.state().read(), namespace, &after, PAGE_QUEUES)?;
        let stamped_ms = read::now_ms(&shard.state().read())?;
        let unstamped_ms = shard
            .time
            .now_ms()
            .saturating_sub(stamped_ms)
            .min(UNSTAMPED_MS_MAX);
        after = page.last().map_or(after, |last| last.name.clone());
        for mut queue in page {
            queue
                .subs
                .iter_mut()
                .for_each(|sub| sub.stat = sub.stat.older_by(unstamped_ms));
            if !each(queue) {
                return Ok(());
            }
        }
        if !more {
            return Ok(());
        }
        tokio::task::yield_now().await;
    }
}
