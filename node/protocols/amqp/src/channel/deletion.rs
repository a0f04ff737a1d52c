//! Gives deletions a deadline. A client that gets no answer may connect elsewhere and use the same
//! names again, and a late deletion would then remove its newer messages.

use std::time::Duration;

use amq_protocol::protocol::{AMQPClass, exchange, queue};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::exception::{Exception, PRECONDITION_FAILED};
use crate::limits::INBOX_BYTES;
use crate::shared::ConnectionState;

/// How long a deletion may be delayed before it is abandoned. This is long enough for a leader
/// election.
const DELAY_MAX: Duration = Duration::from_secs(3);
/// How long a deletion may be delayed if its client has left. It is not zero, because some
/// clients close without waiting for the response.
const DELAY_MAX_AFTER_LEAVING: Duration = Duration::from_secs(1);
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

/// When a method reached the gateway.
#[derive(Clone, Copy)]
pub(crate) struct Arrival {
    pub(crate) read_at: Instant,
    /// How long the method may have waited in the socket before that, while nothing was read.
    pub(crate) unread_for: Duration,
}

/// Tracks how long a channel's current method has been delayed.
pub(super) struct Delays {
    arrival: Arrival,
    /// When the channel took the method from its inbox.
    began: Instant,
    /// When the channel stopped taking requests, because the client does not read.
    blocked_since: Option<Instant>,
    /// The longest single stall since the inbox was last empty. Stalls are not summed, so that a
    /// waiting client's long pipeline of quick deletions is not refused.
    longest_stall: Duration,
}

impl Delays {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            arrival: Arrival {
                read_at: now,
                unread_for: Duration::ZERO,
            },
            began: now,
            blocked_since: None,
            longest_stall: Duration::ZERO,
        }
    }

    /// Records whether the channel's output is full, and whether it has no requests left.
    pub(super) fn observe(&mut self, is_blocked: bool, is_idle: bool) {
        if is_blocked {
            self.blocked_since.get_or_insert_with(Instant::now);
        } else if let Some(since) = self.blocked_since.take() {
            self.longest_stall = self.longest_stall.max(since.elapsed());
        }
        if is_idle {
            self.longest_stall = Duration::ZERO;
        }
    }

    pub(super) fn begin_method(&mut self, arrival: Arrival) {
        self.arrival = arrival;
        self.began = Instant::now();
    }

    pub(super) fn end_method(&mut self) {
        self.longest_stall = self.longest_stall.max(self.began.elapsed());
    }

    /// The time limits of the current method, if it is a deletion.
    pub(super) fn deadline(&self, connection: &ConnectionState) -> Deadline {
        // While the inbox is full, nothing is read, so the client may have left unnoticed.
        let client_left = connection.client_left.child_token();
        if connection.inbox_bytes.available_permits() < INBOX_BYTES as usize / 8 {
            client_left.cancel();
        }
        let Arrival {
            read_at,
            unread_for,
        } = self.arrival;
        let stall = self.longest_stall.max(self.began.elapsed());
        Deadline {
            stalled_for: unread_for.max(stall.min(read_at.elapsed())),
            age: unread_for + read_at.elapsed(),
            client_left,
        }
    }
}

pub(super) struct Deadline {
    /// The longest stall that the deletion has waited through.
    stalled_for: Duration,
    age: Duration,
    client_left: CancellationToken,
}

impl Deadline {
    /// Runs a deletion, but gives up once it is too late.
    pub(super) async fn run<T>(
        self,
        deletion: impl Future<Output = Result<T, Exception>>,
    ) -> Result<T, Exception> {
        // Skip the timer if the limit has passed. Even an expired timer may be pending on its first
        // poll, which would let the deletion start.
        let exceeds = async |delay: Duration, limit: Duration| {
            if delay < limit {
                sleep(limit - delay).await;
            }
        };
        let is_old = exceeds(self.age, DELAY_MAX_AFTER_LEAVING);
        let run = async {
            if self.stalled_for >= DELAY_MAX_AFTER_LEAVING {
                sleep(READ_AHEAD).await;
            }
            deletion.await
        };
        tokio::select! {
            biased;
            () = exceeds(self.stalled_for, DELAY_MAX) => {}
            _ = futures::future::join(is_old, self.client_left.cancelled()) => {}
            result = run => return result,
        }
        Err(PRECONDITION_FAILED.with(
            "the cluster did not confirm the deletion in time, and it may not have happened; repeat it",
        ))
    }
}
