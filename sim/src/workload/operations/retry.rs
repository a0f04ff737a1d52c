//! Reports that processing a message failed, so that the message is redelivered. The call is
//! recorded with the queue, message offset and delivery number, so that the checks can find its
//! Raft log entry.

use std::time::Duration;

use quorate_client::Outcome;

use super::Delivery;
use crate::history::{Answer, How};
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::settle::{BatchedSettle, settle};

/// Draws a delay in milliseconds, or `None` for the subscription's backoff.
pub(crate) fn sample(rng: &mut Rng) -> Option<u64> {
    rng.percent(50).then(|| rng.magnitude(1, 5000))
}

/// Settles the delivery as failed, so that it is redelivered, and waits for the response.
pub(crate) async fn call(
    cx: &Cx,
    queue: &str,
    delivery: Delivery,
    after_ms: Option<u64>,
) -> Answer {
    let position = delivery.position;
    let token = delivery.token;
    let work = delivery.settle(outcome(after_ms));
    settle(cx, queue, position, token, How::Retry(after_ms), work).await
}

/// Queues the retry to be sent in a batch.
pub(crate) fn enqueue(
    cx: &Cx,
    queue: &str,
    delivery: Delivery,
    after_ms: Option<u64>,
) -> BatchedSettle {
    let later = BatchedSettle::new(cx, queue, &delivery, How::Retry(after_ms));
    delivery.settle_later(outcome(after_ms));
    later
}

fn outcome(after_ms: Option<u64>) -> Outcome {
    Outcome::Retry {
        after: after_ms.map(Duration::from_millis),
        reason: String::new(),
    }
}
