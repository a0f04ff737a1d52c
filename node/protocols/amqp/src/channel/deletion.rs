//! Gives deletions a deadline. A client that gets no answer may connect elsewhere and use the same
//! names again, and a late deletion would then remove its newer messages.

use std::time::Duration;

use amq_protocol::protocol::{AMQPClass, exchange, queue};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::exception::{Exception, PRECONDITION_FAILED};

/// How long a deletion may be delayed before it is abandoned. This is long enough for a leader
/// election.
const DELAY_MAX: Duration = Duration::from_secs(3);
/// How long a deletion may be delayed if its connection has ended. It is not zero, because some
/// clients close without waiting for the response.
const DELAY_MAX_AFTER_CLOSE: Duration = Duration::from_secs(1);
/// How long a delayed deletion waits before it starts. This lets the connection's reader notice
/// whether the client closed the socket after sending the deletion.
const READ_AHEAD: Duration = Duration::from_millis(50);

pub(super) fn is_deletion(method: &AMQPClass) -> bool {
    use {exchange::AMQPMethod as Exchange, queue::AMQPMethod as Queue};
    matches!(
        method,
        AMQPClass::Queue(Queue::Delete(_) | Queue::Purge(_) | Queue::Unbind(_))
            | AMQPClass::Exchange(Exchange::Delete(_) | Exchange::Unbind(_))
    )
}

/// Runs a deletion, but gives up once its total delay exceeds the limit. `delay` is how long the
/// deletion has already waited.
pub(super) async fn unless_late<T>(
    delay: Duration,
    closing: &CancellationToken,
    deletion: impl Future<Output = Result<T, Exception>>,
) -> Result<T, Exception> {
    // Skip the timer if the limit has passed. Even an expired timer may be pending on its first
    // poll, which would let the deletion start.
    let exceeds = async |limit: Duration| {
        if delay < limit {
            sleep(limit - delay).await;
        }
    };
    let run = async {
        if delay >= DELAY_MAX_AFTER_CLOSE {
            sleep(READ_AHEAD).await;
        }
        deletion.await
    };
    tokio::select! {
        biased;
        () = exceeds(DELAY_MAX) => {}
        _ = futures::future::join(exceeds(DELAY_MAX_AFTER_CLOSE), closing.cancelled()) => {}
        result = run => return result,
    }
    Err(PRECONDITION_FAILED.with(
        "the cluster did not confirm the deletion in time, and it may not have happened; repeat it",
    ))
}
