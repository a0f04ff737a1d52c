//! Keeps a connection's exclusive queues alive, and deletes them when it closes. If the node dies,
//! they expire.

use futures::{StreamExt as _, stream};

use crate::declare::OWNER_LABEL;
use crate::exception::{NOT_FOUND, RESOURCE_LOCKED};
use crate::limits::EXCLUSIVE_EXPIRY;
use crate::shared::ConnectionState;

const CONCURRENCY: usize = 32;

/// Periodically renews the connection's exclusive queues. Never returns.
pub(super) async fn renew(shared: &ConnectionState) {
    loop {
        tokio::time::sleep(EXCLUSIVE_EXPIRY / 4).await;
        let all = shared.exclusive.lock().clone();
        let each = |(name, needs_renewal): (String, bool)| async move {
            match shared.queue(&name).await {
                Ok(queue) if needs_renewal && queue.consumers == 0 => {
                    drop(shared.vhost.client.topology().renew_queue(&name).await)
                }
                Err(why) if [NOT_FOUND, RESOURCE_LOCKED].contains(&why.code) => {
                    shared.exclusive.lock().remove(&name);
                }
                _ => {}
            }
        };
        stream::iter(all)
            .for_each_concurrent(CONCURRENCY, each)
            .await;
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
