//! Measures how long a connection's requests may have waited unread, because the node was frozen
//! or had stopped reading. Deletions need this for their deadline.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_client::BoxedIo;
use tokio::io::{AsyncRead, ReadBuf, ReadHalf};
use tokio::task::coop::has_budget_remaining;
use tokio::time::Instant;

use super::GatewayState;

/// A backlog of this size may have filled the TCP window, so more may wait at the sender.
const WINDOW_BYTES_MIN: usize = 32 << 10;
/// Such a backlog has been read once the socket has been empty for this long in total.
const EMPTY_MIN: Duration = Duration::from_millis(100);
/// More than the buffers of a TCP connection hold, so any backlog ends within this many bytes.
const BACKLOG_BYTES_MAX: usize = 16 << 20;

/// The reading half of a connection.
pub struct Input {
    io: ReadHalf<BoxedIo>,
    host: Arc<GatewayState>,
    pub(super) delay: Arc<Mutex<ReadDelay>>,
}

pub(super) struct ReadDelay {
    read_at: Instant,
    /// When the socket was found empty, if that was after the last read.
    empty_since: Option<Instant>,
    /// The longest time without a read since the backlog began.
    stall: Duration,
    bytes_since_stall: usize,
    empty_after_stall: Duration,
}

impl ReadDelay {
    fn new(now: Instant) -> Self {
        Self {
            read_at: now,
            empty_since: None,
            stall: Duration::ZERO,
            bytes_since_stall: 0,
            empty_after_stall: Duration::ZERO,
        }
    }

    /// The longest stall that the bytes of the last read may have waited through.
    pub(super) fn longest(&self, now: Instant) -> Duration {
        self.stall.max(now - self.read_at)
    }

    /// `paused_since` returns how long the process was frozen after the given time.
    fn record_read(
        &mut self,
        bytes: usize,
        now: Instant,
        paused_since: impl FnOnce(Instant) -> Duration,
    ) {
        let stall = match self.empty_since.take() {
            Some(since) => {
                self.empty_after_stall += now - since;
                if self.bytes_since_stall < WINDOW_BYTES_MIN || self.empty_after_stall >= EMPTY_MIN
                {
                    self.stall = Duration::ZERO;
                }
                paused_since(since)
            }
            None => now - self.read_at,
        };
        if stall >= self.stall || self.bytes_since_stall > BACKLOG_BYTES_MAX {
            self.stall = stall;
            self.bytes_since_stall = 0;
            self.empty_after_stall = Duration::ZERO;
        }
        self.bytes_since_stall += bytes;
        self.read_at = now;
    }
}

impl Input {
    pub(super) fn new(io: ReadHalf<BoxedIo>, host: Arc<GatewayState>) -> Self {
        let delay = Arc::new(Mutex::new(ReadDelay::new(Instant::now())));
        Self { io, host, delay }
    }

    /// Discards input until the client has closed the socket.
    pub async fn wait_for_close(&mut self) {
        let _ = Box::pin(tokio::io::copy(self, &mut tokio::io::sink())).await;
    }
}

impl AsyncRead for Input {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.io).poll_read(cx, buffer);
        let mut delay = self.delay.lock();
        if polled.is_ready() {
            let paused_since = |since| self.host.pauses.delay_since(since);
            delay.record_read(buffer.filled().len() - before, Instant::now(), paused_since);
        } else if has_budget_remaining() {
            // Tokio also returns `Pending` to make a busy task yield, which says nothing.
            delay.empty_since.get_or_insert_with(Instant::now);
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_counts_until_its_backlog_has_been_read() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut delay = ReadDelay::new(start);
        let mut read = |empty_ms: Option<u64>, now_ms, bytes| {
            delay.empty_since = empty_ms.map(at);
            delay.record_read(bytes, at(now_ms), |_| Duration::ZERO);
            delay.longest(at(now_ms)).as_millis()
        };
        assert_eq!(read(None, 5000, WINDOW_BYTES_MIN), 5000);
        assert_eq!(read(None, 7000, 1), 5000);
        assert_eq!(read(Some(7000), 7010, 1), 5000, "the sender may have more");
        assert_eq!(read(Some(7010), 7060, 1), 5000);
        assert_eq!(read(Some(7060), 7110, 1), 0, "short gaps add up");
        assert_eq!(read(None, 11_200, 1), 4090);
        assert_eq!(read(Some(11_200), 11_201, 1), 0, "the backlog was small");
        assert_eq!(read(None, 15_201, BACKLOG_BYTES_MAX + 1), 4000);
        assert_eq!(read(None, 15_202, 1), 1, "the socket is never empty");
    }
}
