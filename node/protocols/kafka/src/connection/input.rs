//! Reads from a connection, and detects a client's disconnect during a throttling pause.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use quorate_budget::{Permit, Share};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader, ReadBuf};
use tokio::time::{Instant, sleep_until, timeout_at};

const BLOCK_BYTES: usize = 32 << 10;
/// Maximum blocks read ahead to detect a disconnect. EOF arrives only after all buffered data, so
/// the blocks must hold more than the client's and the server's socket buffers together.
const BLOCKS_MAX: usize = 512;

pub(super) struct Input<R> {
    source: BufReader<R>,
    /// Data read ahead during pauses. No block is empty.
    ahead: VecDeque<(BytesMut, Permit)>,
}

impl<R: AsyncRead + Unpin> Input<R> {
    pub(super) fn new(source: R) -> Self {
        Self {
            source: BufReader::new(source),
            ahead: VecDeque::new(),
        }
    }

    /// Waits for `duration`, and returns whether the client has closed the connection. Data that
    /// the client sent before closing can still be read.
    pub(super) async fn pause(&mut self, duration: Duration, budget: &Share) -> bool {
        let deadline = Instant::now() + duration;
        let is_closed = timeout_at(deadline, self.read_ahead_to_eof(budget))
            .await
            .unwrap_or(false);
        sleep_until(deadline).await;
        is_closed
    }

    async fn read_ahead_to_eof(&mut self, budget: &Share) -> bool {
        while let Ok(bytes @ [_, ..]) = self.source.fill_buf().await {
            let length = bytes.len();
            if let Some((last, _)) = self.ahead.back_mut()
                && last.len() + length <= last.capacity()
            {
                last.extend_from_slice(bytes);
            } else if self.ahead.len() < BLOCKS_MAX
                && let Some(permit) = budget.try_acquire(BLOCK_BYTES)
            {
                let mut block = BytesMut::with_capacity(BLOCK_BYTES);
                block.extend_from_slice(bytes);
                self.ahead.push_back((block, permit));
            } else {
                return false;
            }
            self.source.consume(length);
        }
        true
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Input<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let Some((block, _)) = self.ahead.front_mut() else {
            return Pin::new(&mut self.source).poll_read(cx, to);
        };
        to.put_slice(&block.split_to(block.len().min(to.remaining())));
        if block.is_empty() {
            self.ahead.pop_front();
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use quorate_budget::Budget;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pause_takes_memory_only_for_what_it_reads_and_keeps_every_byte() {
        let budget = Budget::new(64 << 20);
        for (length, held, finds_end) in [
            (0, 0, true),
            (3 << 20, 3 << 20, true),
            (17 << 20, 16 << 20, false),
        ] {
            let sent = Vec::from_iter((0..251).cycle().take(length));
            let mut input = Input::new(&sent[..]);
            assert_eq!(
                input
                    .pause(Duration::from_secs(1), &budget.share("shop"))
                    .await,
                finds_end
            );
            assert_eq!(budget.used(), held);
            let mut read = Vec::new();
            input.read_to_end(&mut read).await.unwrap();
            assert!(read == sent);
            assert_eq!(budget.used(), 0);
        }
    }
}
