//! Buffers a client's outgoing bytes. Adding never blocks, so that leases are still extended while
//! a client is not reading. Callers check [`Outbox::backlog`] first.

use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, watch};

use crate::limits::{CLOSE_TIMEOUT, OUTBOX_BYTES};

/// The bytes for one client.
#[derive(Default)]
pub struct Outbox {
    waiting: Mutex<Vec<u8>>,
    /// Total bytes added, and total bytes written.
    added: AtomicU64,
    written: AtomicU64,
    progress: watch::Sender<()>,
    /// Memory charges, each released once `written` reaches its offset.
    charges: Mutex<Vec<(u64, Box<dyn Send + Sync>)>>,
    is_closed: AtomicBool,
    wake: Notify,
}

impl Outbox {
    /// Appends bytes. Returns the value that [`Self::written_bytes`] reaches once they are sent.
    pub fn add(&self, put: impl FnOnce(&mut Vec<u8>)) -> u64 {
        let mut waiting = self.waiting.lock();
        if self.is_closed.load(Ordering::Relaxed) {
            return u64::MAX;
        }
        let before = waiting.len();
        put(&mut waiting);
        if before == 0 {
            self.wake.notify_one();
        }
        let more = (waiting.len() - before) as u64;
        self.added.fetch_add(more, Ordering::Relaxed) + more
    }

    /// Like [`Self::add`], but closes the outbox after these bytes if `put` returns
    /// [`ControlFlow::Break`].
    pub fn add_or_end(&self, put: impl FnOnce(&mut Vec<u8>) -> ControlFlow<()>) -> u64 {
        self.add(|out| {
            if put(out).is_break() {
                self.is_closed.store(true, Ordering::Relaxed);
                self.wake.notify_one();
            }
        })
    }

    /// Holds a memory charge until [`Self::written_bytes`] reaches `out_at`.
    pub fn hold(&self, charge: Box<dyn Send + Sync>, out_at: u64) {
        let mut charges = self.charges.lock();
        if self.written_bytes() < out_at {
            charges.push((out_at, charge));
        }
    }

    /// Bytes that are not written yet.
    pub fn backlog(&self) -> u64 {
        self.added
            .load(Ordering::Relaxed)
            .saturating_sub(self.written_bytes())
    }

    /// Total bytes that the writer has taken from the buffer, including a write in progress. The
    /// client may receive these bytes before [`Self::written_bytes`] counts them.
    pub fn taken_bytes(&self) -> u64 {
        let waiting = self.waiting.lock();
        self.added.load(Ordering::Relaxed) - waiting.len() as u64
    }

    /// Total bytes written to the socket.
    pub fn written_bytes(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    /// A receiver that is notified after every write to the socket.
    pub fn progress(&self) -> watch::Receiver<()> {
        self.progress.subscribe()
    }

    /// Whether the outbox was closed, or its socket has failed.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Waits until a write to the socket has failed. This polls, so it may return up to
    /// `CLOSE_TIMEOUT` late.
    pub async fn wait_until_failed(&self) {
        loop {
            tokio::time::sleep(CLOSE_TIMEOUT).await;
            if self.is_closed.load(Ordering::Relaxed) {
                return;
            }
        }
    }

    /// Stops accepting frames. The writer exits after sending what is buffered.
    pub fn close(&self) {
        let _waiting = self.waiting.lock();
        self.is_closed.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Writes added bytes to the socket until the outbox is closed. After each period of `idle()`
    /// without output, writes `heartbeat` and frees the spare write buffer.
    ///
    /// # Errors
    /// The socket has failed.
    pub async fn write(
        &self,
        mut io: impl AsyncWrite + Unpin,
        idle: impl Fn() -> Duration,
        heartbeat: &[u8],
    ) -> io::Result<()> {
        let mut taken = Vec::new();
        loop {
            if tokio::time::timeout(idle(), self.wake.notified())
                .await
                .is_err()
            {
                self.add(|out| out.extend(heartbeat));
                taken = Vec::new();
            }
            let is_last = self.is_closed.load(Ordering::Relaxed);
            std::mem::swap(&mut taken, &mut self.waiting.lock());
            io.write_all(&taken).await?;
            io.flush().await?;
            let written = self
                .written
                .fetch_add(taken.len() as u64, Ordering::Release)
                + taken.len() as u64;
            self.progress.send_replace(());
            self.charges.lock().retain(|(out_at, _)| *out_at > written);
            if is_last {
                return Ok(());
            }
            taken.clear();
            taken.shrink_to(2 * OUTBOX_BYTES as usize);
        }
    }
}
