//! Changes a queue's message TTL and retention settings.

use std::time::Duration;

use quorate_client::{QueueInfo, QueueSettings, Retain};

use crate::history::Answer;
use crate::workload::context::Cx;

/// Reads the queue's settings and updates them. A `ttl_ms` of 0 removes the TTL.
pub(crate) async fn call(
    cx: &Cx,
    queue: &str,
    ttl_ms: u64,
    retain: Option<Retain>,
) -> Result<(), Answer> {
    let queues = cx.client.queues();
    let work = async {
        let QueueInfo {
            settings, revision, ..
        } = queues.show(queue).await?;
        let ttl = (ttl_ms > 0).then(|| Duration::from_millis(ttl_ms));
        let mut settings = QueueSettings { ttl, ..settings };
        if let Some(retain) = retain {
            // Usually keep `latest_per_key` as it is, since changing it is rejected.
            let other = retain.latest_per_key && retain.until_done;
            let latest_per_key = settings.retain.latest_per_key != other;
            settings.retain = Retain {
                latest_per_key,
                ..retain
            };
        }
        queues.update(queue, &settings, revision).await
    };
    cx.management_call(queue, "update_queue", work).await
}
