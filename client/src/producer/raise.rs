//! Switches a producer to a higher partition count, without reordering the messages of any key.
//!
//! Until the producer adopts the new count, the server relays misrouted messages to the right
//! partition. It confirms each only after it has arrived there. The producer therefore switches
//! only when all its messages are confirmed.

use std::sync::Arc;
use std::time::Duration;

use quorate_terms::partitions::PARTITIONS_MAX;
use tokio::time::{Instant, timeout};

use super::sessions::{Session, Sessions, Table};
use super::stream::Opener;
use crate::partitioned::{RECOUNT_TIMEOUT, recount, recount_at};
use crate::random;

/// Minimum interval between partition count refreshes that are triggered by relayed messages.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long new messages may be held back before a change of the partition count. If the earlier
/// messages are not confirmed within this time, the producer keeps the old count for now.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// The TTL of the temporary session that is opened only to read the partition count.
const PROBE_TTL_MS: u64 = 1000;

/// Schedules the next refresh of the partition count.
pub(super) struct Recount {
    at: Instant,
    /// The earliest time to refresh the partition count again when the server relays a message to
    /// another partition.
    earliest: Instant,
    is_running: bool,
}

impl Recount {
    pub(super) fn new(partitions: u32) -> Self {
        Self {
            at: recount_at(partitions),
            earliest: Instant::now(),
            is_running: false,
        }
    }
}

impl Sessions {
    /// Refreshes the partition count in the background when a refresh is due. It also refreshes if
    /// the server relayed one of `session`'s messages, since a relay suggests that the count has
    /// grown.
    pub(super) fn refresh_count_if_due(
        self: &Arc<Self>,
        table: &mut Table,
        session: &Session,
        now: Instant,
    ) {
        if table.recount.is_running || now < table.recount.earliest {
            return;
        }
        let relayed = session.shared.take_relay_partition_count();
        let is_raised =
            relayed.is_some_and(|count| self.settings.is_direct || count > table.partitions.max(1));
        if !is_raised && (now < table.recount.at || !self.settings.is_direct) {
            return;
        }
        table.recount.is_running = true;
        let sessions = self.clone();
        self.runtime.spawn(async move {
            let has_given_up = sessions.adopt_partition_count(is_raised).await.is_none();
            let mut table = sessions.table.lock();
            let at = recount_at(table.partitions);
            let earliest = if has_given_up {
                at
            } else {
                Instant::now() + RETRY_AFTER
            };
            table.recount = Recount {
                at,
                earliest,
                is_running: false,
            };
        });
    }

    /// Switches to the current partition count. `is_raised` means that a relayed message already
    /// suggests a higher count. Returns `None` if a partition did not respond in time.
    async fn adopt_partition_count(&self, is_raised: bool) -> Option<()> {
        let known = self.table.lock().partitions;
        if !is_raised && recount(&self.settings.calls, &self.settings.queue).await? <= known {
            return Some(());
        }
        let partitions = self.probe_partition_count().await?;
        if partitions <= known.max(1) {
            return Some(());
        }
        let drained = async {
            let routing = self.routing.write().await;
            // Keep the old count if a session has failed. Otherwise its keys could continue in
            // another partition, after a gap.
            self.flush().await.ok().map(|()| routing)
        };
        let _routing = timeout(DRAIN_MAX, drained).await.ok()??;
        let mut table = self.table.lock();
        table.partitions = partitions;
        if self.settings.is_direct {
            table.direct.resize(partitions as usize, None);
        }
        Some(())
    }

    /// Reads the partition count by opening a temporary session. The server reports 0 until the
    /// count has reached all partitions.
    async fn probe_partition_count(&self) -> Option<u32> {
        let calls = &self.settings.calls;
        let name = random::unique_name(calls.router.random());
        let opener = Opener::new(calls, name, PROBE_TTL_MS, self.settings.queue.clone());
        let stream = Box::pin(opener.open(Instant::now() + RECOUNT_TIMEOUT))
            .await
            .ok()?;
        Some(stream.opened.partitions.min(PARTITIONS_MAX))
    }
}
