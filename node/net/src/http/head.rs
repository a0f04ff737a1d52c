//! Closes a connection whose request head arrives too slowly.
//!
//! hyper's own timeout also runs while a keep-alive connection is idle. This timeout starts with
//! the request's first byte.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Counts both the starts and the ends of a connection's requests. An odd count means that a
/// request is being handled.
#[derive(Clone, Default)]
pub(super) struct HeadTracker(Arc<AtomicU64>);

/// Marks a request as being handled, until dropped.
pub(super) struct RequestGuard(HeadTracker);

impl HeadTracker {
    /// Records that a request's head has arrived.
    pub(super) fn record_head(&self, version: http::Version) -> Option<RequestGuard> {
        if version == http::Version::HTTP_2 {
            self.disable_timeout();
            return None;
        }
        self.0.fetch_add(1, Ordering::Relaxed);
        Some(RequestGuard(self.clone()))
    }

    /// Disables the timeout permanently, for an HTTP/2 connection. HTTP/2 sends frames between
    /// requests, which would look like the start of a request head. It also has its own keep-alive.
    pub(super) fn disable_timeout(&self) {
        self.0.store(1, Ordering::Relaxed);
    }

    pub(super) fn with_head_timeout<T>(self, io: T) -> HeadTimeoutIo<T> {
        HeadTimeoutIo {
            io,
            heads: self,
            begun: None,
            timer: None,
        }
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.0.fetch_add(1, Ordering::Relaxed);
    }
}

pub(super) struct HeadTimeoutIo<T> {
    io: T,
    heads: HeadTracker,
    /// When the current request head began to arrive, with the value of the request counter at that
    /// time.
    begun: Option<(u64, Instant)>,
    /// The timer for the deadline, created only if a request head does not arrive in one piece.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<T: AsyncRead + Unpin> AsyncRead for HeadTimeoutIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buf.filled().len();
        let count = this.heads.0.load(Ordering::Relaxed);
        if this.begun.take_if(|(at, _)| *at != count).is_some() {
            this.timer = None;
        }
        let read = Pin::new(&mut this.io).poll_read(cx, buf);
        // Time out only if no bytes are ready, so that a busy node's delay in reading is not blamed
        // on the client.
        if let Some((_, since)) = this.begun.filter(|_| read.is_pending()) {
            let timer = this
                .timer
                .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(since + HEAD_TIMEOUT)));
            if timer.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        if count.is_multiple_of(2) && buf.filled().len() > before {
            this.begun.get_or_insert_with(|| (count, Instant::now()));
        }
        read
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for HeadTimeoutIo<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn header_timeout_starts_with_the_first_byte() {
        let (mut client, server) = tokio::io::duplex(64);
        let heads = HeadTracker::default();
        let mut server = heads.clone().with_head_timeout(server);
        let mut read = async || {
            tokio::time::timeout(2 * HEAD_TIMEOUT, server.read_u8())
                .await
                .ok()
        };
        client.write_all(b"G").await.unwrap();
        read().await.unwrap().unwrap();
        let handling = heads.record_head(http::Version::HTTP_11);
        assert!(read().await.is_none(), "a long poll may take its time");
        drop(handling);
        assert!(read().await.is_none(), "an idle connection stays open");
        client.write_all(b"G").await.unwrap();
        read().await.unwrap().unwrap();
        client.write_all(b"E").await.unwrap();
        tokio::time::sleep(2 * HEAD_TIMEOUT).await;
        read().await.unwrap().expect("it arrived in time");
        assert_eq!(
            read().await.unwrap().unwrap_err().kind(),
            io::ErrorKind::TimedOut
        );
    }
}
