//! Keeps a connection's exclusive queues alive, and deletes them when the connection closes. If the
//! node dies, the queues expire.

use futures::{StreamExt as _, stream};
use tokio::time::Instant;

use crate::declare::OWNER_LABEL;
use crate::exception::{CONNECTION_FORCED, Exception, NOT_FOUND, RESOURCE_LOCKED};
use crate::limits::EXCLUSIVE_EXPIRY;
use crate::shared::ConnectionState;

const CONCURRENCY: usize = 32;

/// Periodically renews the connection's exclusive queues. Returns if a queue has expired during a
/// cluster outage. The connection must then close, so that the client learns of the loss.
pub(super) async fn renew(shared: &ConnectionState) -> Exception {
    let mut renewed_at = Instant::now();
    loop {
        tokio::time::sleep(EXCLUSIVE_EXPIRY / 4).await;
        let began = Instant::now();
        let all = shared.exclusive.lock().clone();
        let is_lost = |(name, needs_renewal): (String, bool)| async move {
            match shared.queue(&name).await {
                Ok(queue) if needs_renewal && queue.consumers == 0 => {
                    drop(shared.vhost.client.topology().renew_queue(&name).await)
                }
                Err(why) if [NOT_FOUND, RESOURCE_LOCKED].contains(&why.code) => {
                    return shared.exclusive.lock().remove(&name).is_some() && needs_renewal;
                }
                _ => {}
            }
            false
        };
        let lost = stream::iter(all).map(is_lost).buffer_unordered(CONCURRENCY);
        let lost: Vec<bool> = lost.collect().await;
        if lost.contains(&true) && renewed_at.elapsed() >= EXCLUSIVE_EXPIRY {
            return CONNECTION_FORCED.with("an exclusive queue expired while the cluster was down");
        }
        renewed_at = began;
    }
}

pub(super) async fn delete(shared: &ConnectionState) {
    let all = std::mem::take(&mut *shared.exclusive.lock());
    let each = |name: String| async move {
        // Check the owner first, since another queue may have taken the name by now.
        if shared
            .queue(&name)
            .await
            .is_ok_and(|queue| queue.options.labels.contains_key(OWNER_LABEL))
        {
            drop(
                shared
                    .vhost
                    .client
                    .topology()
                    .remove_queue(&name, false, false)
                    .await,
            );
        }
    };
    let _ = tokio::time::timeout(
        EXCLUSIVE_EXPIRY,
        stream::iter(all.into_keys()).for_each_concurrent(CONCURRENCY, each),
    )
    .await;
}
