//! Connects a consumer to a queue and records the call. The consumer is named after the call's ID,
//! so that the call can be matched to its Raft log entry.

use std::time::Duration;

use super::Consumer;
use crate::history::{Answer, Call};
use crate::workload::context::Cx;

/// The byte credit for a consumer with this message credit. For some consumers, it is so small that
/// it runs out before the message credit does.
fn byte_credit(credit: u32) -> u64 {
    if credit.is_multiple_of(3) {
        u64::from(credit) * 20
    } else {
        0
    }
}

/// Attaches to a queue's only subscription.
pub(crate) async fn call(
    cx: &Cx,
    queue: &str,
    credit: u32,
    session_timeout_ms: u64,
) -> Result<Consumer, Answer> {
    let op = cx.invoke(Call::Attach {
        queue: queue.to_owned(),
        credit,
        session_timeout_ms,
    });
    let attaching = cx
        .client
        .raw_queue(queue)
        .consumer()
        .credit(credit)
        .credit_bytes(byte_credit(credit))
        .session_timeout(Duration::from_millis(session_timeout_ms))
        .name(format!("op{}", op.0))
        .attach();
    let result = cx.with_hang_timeout(attaching).await;
    cx.complete(
        op,
        result.as_ref().map_or_else(Clone::clone, |_| Answer::Done),
    );
    result
}
