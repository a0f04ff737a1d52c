//! Waits until a receive may get a message, without leasing one. A receive over several partitions
//! uses this to choose among them.

use std::time::Duration;

use quorate_machine::read::{self, Stat};
use quorate_machine::reply::Refusal;
use quorate_storage::state::StateReader;
use tokio::time::{Instant, sleep, sleep_until};

use super::kv::WAIT_MS_MAX;
use crate::access::Need;
use crate::error::{Overload, QueryError, Unavailable};
use crate::{Context, Service};

/// The minimum interval between checks for a ready message. Without it, a busy queue whose messages
/// go to other consumers would cause constant reads.
const READ_INTERVAL_MIN: Duration = Duration::from_millis(25);
/// How long until an empty receive is retried even if the subscription's message counts are
/// unchanged. A message can become deliverable without changing the counts.
const RETRY_UNCHANGED: Duration = Duration::from_secs(2);

/// A digest of a subscription's message counts. A receive that returned nothing is not repeated
/// until the digest changes, because each receive writes to the Raft log. A receive can be empty
/// despite ready messages, if they wait for an earlier message with the same key.
pub type CountsDigest = u64;

fn counts_digest(stat: &Stat) -> CountsDigest {
    let counts = [
        stat.ready,
        stat.leased,
        stat.length,
        stat.published,
        stat.counts.failed,
    ];
    counts
        .into_iter()
        .fold(0, |digest, count| digest.rotate_left(13) ^ count)
}

impl Service {
    /// Waits up to `wait_ms` for a ready message. If one is ready, returns a digest of the
    /// subscription's message counts. `tried` is the digest from before the caller's last empty
    /// receive. While the digest still equals `tried`, the wait continues for up to
    /// `RETRY_UNCHANGED`.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn await_ready(
        &self,
        context: &Context,
        queue: &str,
        subscription: &str,
        tried: Option<CountsDigest>,
        wait_ms: u64,
    ) -> Result<Option<CountsDigest>, QueryError> {
        Refusal::unless_at_most("wait_ms", wait_ms, WAIT_MS_MAX, "ms")?;
        let deadline = Instant::now() + Duration::from_millis(wait_ms);
        let retry_at = Instant::now() + RETRY_UNCHANGED;
        let lookup = |state: &StateReader<'_>| {
            read::readiness(state, context.namespace(), queue, subscription)
        };
        let (first, _) = self.query(context, [Need::Any(queue)], lookup).await?;
        let shard = self.shard(context)?;
        let watch = shard.hub.watch_queue(context.owner(), first.queue);
        loop {
            // Register before the read, so that no later change is missed.
            let changed = watch.as_ref().map(|watch| watch.changed());
            let now = self.read_applied(context, lookup)?;
            let ready = (now.stat.ready > 0 && !now.is_paused).then(|| counts_digest(&now.stat));
            if ready.is_some() && (ready != tried || Instant::now() >= retry_at) {
                return Ok(ready);
            }
            // If the queue was deleted and recreated, the watch is stale, so let the caller start
            // over.
            if Instant::now() >= deadline || now.queue != first.queue {
                return Ok(None);
            }
            let changed = changed.ok_or(Overload::Watches)?;
            tokio::select! {
                biased;
                () = self.0.stopping.cancelled() => return Err(Unavailable::ShuttingDown.into()),
                why = shard.lost_namespace(context.namespace()) => return Err(why.into()),
                () = sleep_until(deadline) => {}
                () = sleep_until(retry_at), if ready.is_some() => {}
                _ = futures::future::join(changed, sleep(READ_INTERVAL_MIN)) => {}
            }
        }
    }
}
