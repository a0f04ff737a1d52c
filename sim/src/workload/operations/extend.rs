//! Extends a consumer's lease (visibility timeout) on a message, possibly more than once. The call
//! is recorded with the queue, message offset and lease number, so that the checks can find its
//! Raft log entry.

use std::time::Duration;

use super::Delivery;
use crate::history::{Answer, How};
use crate::seed::Rng;
use crate::workload::context::Cx;
use crate::workload::settle::settle;

/// Draws an extension in milliseconds, which is sometimes invalid, or `None` for the subscription's
/// default.
pub(crate) fn sample(rng: &mut Rng) -> Option<u64> {
    match rng.below(20) {
        0..=8 => None,
        9 => Some(rng.between(1, 99)),
        _ => Some(rng.magnitude(100, 10_000)),
    }
}

/// Extends the lease and waits for the response.
pub(crate) async fn call(cx: &Cx, queue: &str, delivery: &Delivery, by_ms: Option<u64>) -> Answer {
    let work = delivery.extend(by_ms.map(Duration::from_millis));
    settle(
        cx,
        queue,
        delivery.position,
        delivery.token,
        How::Extend(by_ms),
        work,
    )
    .await
}
