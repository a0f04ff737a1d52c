//! Creates a queue. The call is recorded with the queue's name and settings, so that the checks can
//! find its Raft log entry. If several clients send the same request, only the first creates the
//! queue.

use std::time::Duration;

use quorate_client::{DeliveryOrder, SubscriptionSettings};
use quorate_machine::limits::DEATHS_MAX;

use crate::history::{Answer, Call, is_keyed};
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::plan::QueuePlan;

/// Draws settings for a scratch queue: usually the same ones, but sometimes conflicting or invalid
/// ones.
pub(crate) fn sample(rng: &mut Rng, name: &str) -> QueuePlan {
    let mut queue = QueuePlan {
        name: name.to_owned(),
        total: false,
        lease_ms: 0,
        backoff_ms: (0, 0),
    };
    match rng.below(20) {
        0..=14 => queue.lease_ms = 2000,
        15..=17 => queue.total = true,
        18 => queue.backoff_ms = (rng.between(10, 100), rng.between(10, 100)),
        _ => queue.lease_ms = 1,
    }
    queue
}

/// Creates the queue unless it exists.
pub(crate) async fn call(cx: &Cx, queue: &QueuePlan) -> Result<(), Answer> {
    let call = Call::CreateQueue {
        queue: queue.name.clone(),
        total: queue.total,
        lease_ms: queue.lease_ms,
        backoff_ms: queue.backoff_ms,
    };
    let given = |ms: u64| (ms > 0).then(|| Duration::from_millis(ms));
    let settings = SubscriptionSettings {
        order: match (queue.total, is_keyed(&queue.name)) {
            (true, _) => DeliveryOrder::Total,
            (_, true) => DeliveryOrder::Key,
            _ => DeliveryOrder::None,
        },
        lease: given(queue.lease_ms),
        backoff: given(queue.backoff_ms.0).zip(given(queue.backoff_ms.1)),
        // Keep key-ordered queues from parking messages. The checks learn of parked messages only
        // from peeks, and such a queue may be deleted before any peek shows them.
        max_deaths: if is_keyed(&queue.name) {
            Some(DEATHS_MAX)
        } else {
            cx.shared.plan.max_deaths
        },
        ..SubscriptionSettings::default()
    };
    if cx.site.partition.is_some() {
        return cx
            .create_queue_across_partitions(&queue.name, u32::MAX, settings.into())
            .await;
    }
    let queues = cx.client.queues();
    let work = queues.create(&queue.name, settings);
    cx.call(call, work, |created| {
        Answer::Created(Box::new(created.clone()))
    })
    .await
    .map(drop)
}
