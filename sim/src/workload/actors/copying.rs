//! Simulated clients that concurrently copy one queue to another, with interruptions, while
//! publishing to the source. `check/queue_copy.rs` verifies the copy.

use std::time::Duration;

use quorate_client::{Message, QueueSettings};

use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::operations::{simple, transact};
use crate::workload::plan::CopyingPlan;

/// The source queue. At the end of a run, queues with the `model-` prefix are deleted instead of
/// drained.
pub(crate) const FROM: &str = "model-copied";
pub(crate) const TO: &str = "model-copies";

pub(super) async fn run(cx: Cx, plan: CopyingPlan, mut rng: Rng) {
    while !cx.is_stopping() {
        match rng.below(10) {
            0 => create(&cx).await,
            1..=4 => publish(&cx, &mut rng).await,
            // Purging the target must not cause messages to be copied again.
            5 => drop(simple::purge(&cx, TO).await),
            _ => Box::pin(copy(&cx, &mut rng)).await,
        }
        cx.think(&mut rng, plan.every_ms).await;
    }
}

async fn create(cx: &Cx) {
    for queue in [FROM, TO] {
        let queues = cx.client.queues();
        // Ignore the result, since the queue may already exist.
        drop(
            cx.management_call(
                queue,
                "create_queue",
                queues.create(queue, QueueSettings::default()),
            )
            .await,
        );
    }
}

/// Publishes messages with unique bodies.
async fn publish(cx: &Cx, rng: &mut Rng) {
    let queue = cx.client.raw_queue(FROM);
    let mut transaction = cx.client.transaction();
    for _ in 0..rng.magnitude(1, 20) {
        transaction = transaction.publish(
            &queue,
            Message::new(cx.shared.next_body().to_string().into()),
        );
    }
    drop(transact::call(cx, transaction).await);
}

/// Copies the source queue to the target. The copy is usually rate-limited, so that concurrent
/// copies overlap. It may be stopped or dropped halfway.
async fn copy(cx: &Cx, rng: &mut Rng) {
    let mut copying = cx.client.copy(FROM, TO);
    if rng.percent(70) {
        copying = copying.rate(rng.magnitude(5, 200) as u32);
    }
    let stop = rng.percent(30);
    let patience = Duration::from_millis(rng.magnitude(5, 3000));
    let sleep = tokio::time::sleep(patience);
    let work = async {
        match stop {
            true => copying.run_until(sleep).await.map(drop),
            false => tokio::time::timeout(2 * patience, copying.run())
                .await
                .unwrap_or(Ok(())),
        }
    };
    drop(Box::pin(cx.management_call(FROM, "copy", work)).await);
}
