//! Reads a connection, and notices during a pause that the client has closed it.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use quorate_budget::{Permit, Share};
use tokio::io::{AsyncRead, AsyncReadExt as _, BufReader, ReadBuf};
use tokio::time::{Instant, sleep_until, timeout_at};

/// The end is noticed only behind less than this.
const AHEAD_BYTES_MAX: usize = 1 << 20;

pub(super) struct Input<R> {
    source: BufReader<R>,
    ahead: BytesMut,
    memory: Option<Permit>,
}

impl<R: AsyncRead + Unpin> Input<R> {
    pub(super) fn new(source: R) -> Self {
        Self { source: BufReader::new(source), ahead: BytesMut::new(), memory: None }
    }

    /// Returns whether the client has closed the connection. What it has sent can still be read.
    pub(super) async fn pause(&mut self, duration: Duration, budget: &Share) -> bool {
        let deadline = Instant::now() + duration;
        self.memory = self.memory.take().or_else(|| budget.try_acquire(AHEAD_BYTES_MAX));
        let find_end = async {
            while self.memory.is_some() && self.ahead.len() < AHEAD_BYTES_MAX {
                let mut rest = (&mut self.source).take((AHEAD_BYTES_MAX - self.ahead.len()) as u64);
                if !matches!(rest.read_buf(&mut self.ahead).await, Ok(1..)) {
                    return true;
                }
            }
            false
        };
        let is_closed = timeout_at(deadline, find_end).await.unwrap_or(false);
        sleep_until(deadline).await;
        is_closed
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Input<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        if self.ahead.is_empty() {
            if self.memory.take().is_some() {
                self.ahead = BytesMut::new();
            }
            return Pin::new(&mut self.source).poll_read(cx, to);
        }
        let length = self.ahead.len().min(to.remaining());
        to.put_slice(&self.ahead.split_to(length));
        Poll::Ready(Ok(()))
    }
}
