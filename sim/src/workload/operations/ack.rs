//! Acknowledges a delivered message. The call is recorded with the queue, message offset and
//! delivery number (lease token), so that the checks can find its Raft log entry.

use super::Delivery;
use crate::history::{Answer, How};
use crate::workload::context::Cx;
use crate::workload::settle::{BatchedSettle, settle};

/// Acknowledges a delivery and waits for the response.
pub(crate) async fn call(cx: &Cx, queue: &str, delivery: Delivery) -> Answer {
    let position = delivery.position;
    let token = delivery.token;
    settle(cx, queue, position, token, How::Ack, delivery.ack()).await
}

/// Queues the acknowledgement to be sent in a batch.
pub(crate) fn enqueue(cx: &Cx, queue: &str, delivery: Delivery) -> BatchedSettle {
    let later = BatchedSettle::new(cx, queue, &delivery, How::Ack);
    delivery.ack_later();
    later
}
