//! Returns a delivered message to its queue without counting a failure, optionally with a delay.
//! The call is recorded with the queue, message offset and delivery number, so that the checks can
//! find its Raft log entry.

use std::time::Duration;

use quorate_client::Outcome;

use super::Delivery;
use crate::history::{Answer, How};
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::settle::{BatchedSettle, settle};

/// Releases a delivery, optionally with a delay, and waits for the response.
pub(crate) async fn call(
    cx: &Cx,
    queue: &str,
    delivery: Delivery,
    after_ms: Option<u64>,
) -> Answer {
    let position = delivery.position;
    let token = delivery.token;
    settle(
        cx,
        queue,
        position,
        token,
        How::Release(after_ms),
        delivery.settle(outcome(after_ms)),
    )
    .await
}

/// Queues the release to be sent in a batch.
pub(crate) fn enqueue(
    cx: &Cx,
    queue: &str,
    delivery: Delivery,
    after_ms: Option<u64>,
) -> BatchedSettle {
    let later = BatchedSettle::new(cx, queue, &delivery, How::Release(after_ms));
    delivery.settle_later(outcome(after_ms));
    later
}

fn outcome(after_ms: Option<u64>) -> Outcome {
    Outcome::Release {
        after: after_ms.map(Duration::from_millis),
    }
}

/// Draws a delay in milliseconds, which is usually `None`.
pub(crate) fn sample(rng: &mut Rng) -> Option<u64> {
    rng.percent(25).then(|| rng.magnitude(1, 4000))
}
