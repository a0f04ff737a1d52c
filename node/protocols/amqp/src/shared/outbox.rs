//! Buffers a client's outgoing frames. Adding never blocks, so that leases are still extended while
//! a client is not reading. Callers check [`Outbox::backlog`] first.

use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use amq_protocol::protocol::AMQPClass;
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};
use tokio::sync::{Notify, watch};

use crate::limits::{CLOSE_TIMEOUT, FRAME_BYTES_MAX, OUTBOX_BYTES};
use crate::wire::frame;

/// The negotiated connection parameters.
#[derive(Clone, Copy)]
struct Tuning {
    frame_max: u32,
    heartbeat: Duration,
}

/// Writes a channel's output in another protocol. [`ControlFlow::Break`] ends the connection after
/// the bytes so far.
pub trait Encoder: Send + Sync {
    /// Appends what a method means to the client, if anything.
    fn put_method(&self, out: &mut Vec<u8>, method: &AMQPClass) -> ControlFlow<()>;

    /// Appends a delivery or a returned message.
    fn put_message(
        &self,
        out: &mut Vec<u8>,
        method: &AMQPClass,
        properties: &[u8],
        body: &[u8],
    ) -> ControlFlow<()>;

    /// What is sent on an idle connection.
    fn heartbeat(&self) -> &'static [u8];
}

#[derive(Default)]
pub(crate) struct Outbox {
    /// `None` for AMQP's frames.
    encoder: Option<Arc<dyn Encoder>>,
    waiting: Mutex<Vec<u8>>,
    /// Total bytes added, and total bytes written.
    added: AtomicU64,
    written: AtomicU64,
    progress: watch::Sender<()>,
    /// Memory charges, each released once `written` reaches its offset.
    charges: Mutex<Vec<(u64, Box<dyn Send + Sync>)>>,
    is_closed: AtomicBool,
    wake: Notify,
    tuning: OnceLock<Tuning>,
}

impl Outbox {
    pub(crate) fn with_encoder(encoder: Arc<dyn Encoder>) -> Self {
        Self {
            encoder: Some(encoder),
            ..Self::default()
        }
    }

    /// `heartbeat` is [`Duration::MAX`] if heartbeats are disabled.
    pub(crate) fn tune(&self, frame_max: u32, heartbeat: Duration) {
        let _ = self.tuning.set(Tuning {
            frame_max,
            heartbeat,
        });
    }

    pub(crate) fn frame_max(&self) -> u32 {
        self.tuning
            .get()
            .map_or(FRAME_BYTES_MAX, |tuning| tuning.frame_max)
    }

    pub(crate) fn heartbeat(&self) -> Duration {
        self.tuning
            .get()
            .map_or(Duration::MAX, |tuning| tuning.heartbeat)
    }

    /// Appends bytes. Returns the value that [`Self::written_bytes`] reaches once they are sent.
    pub(crate) fn add(&self, put: impl FnOnce(&mut Vec<u8>)) -> u64 {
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

    pub(crate) fn send(&self, channel: u16, method: &AMQPClass) {
        match &self.encoder {
            Some(encoder) => self.add_or_end(|out| encoder.put_method(out, method)),
            None => self.add(|out| frame::put_method(out, channel, method)),
        };
    }

    fn add_or_end(&self, put: impl FnOnce(&mut Vec<u8>) -> ControlFlow<()>) -> u64 {
        self.add(|out| {
            if put(out).is_break() {
                self.is_closed.store(true, Ordering::Relaxed);
                self.wake.notify_one();
            }
        })
    }

    pub(crate) fn send_message(
        &self,
        channel: u16,
        method: &AMQPClass,
        properties: &[u8],
        body: &[u8],
    ) -> u64 {
        if let Some(encoder) = &self.encoder {
            return self.add_or_end(|out| encoder.put_message(out, method, properties, body));
        }
        self.add(|out| {
            frame::put_method(out, channel, method);
            frame::put_content(out, channel, properties, body, self.frame_max());
        })
    }

    /// Holds `charge` until [`Self::written_bytes`] reaches `out_at`.
    pub(crate) fn hold(&self, charge: Box<dyn Send + Sync>, out_at: u64) {
        let mut charges = self.charges.lock();
        if self.written_bytes() < out_at {
            charges.push((out_at, charge));
        }
    }

    /// Bytes that are not written yet.
    pub(crate) fn backlog(&self) -> u64 {
        self.added
            .load(Ordering::Relaxed)
            .saturating_sub(self.written_bytes())
    }

    /// Total bytes that the writer has taken. The client may receive them before they count as
    /// written.
    pub(crate) fn taken_bytes(&self) -> u64 {
        let waiting = self.waiting.lock();
        self.added.load(Ordering::Relaxed) - waiting.len() as u64
    }

    /// Total bytes written to the socket.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    /// A receiver that is notified after every write to the socket.
    pub(crate) fn progress(&self) -> watch::Receiver<()> {
        self.progress.subscribe()
    }

    /// Returns some time after the socket has failed.
    pub(crate) async fn wait_until_failed(&self) {
        loop {
            tokio::time::sleep(CLOSE_TIMEOUT).await;
            if self.is_closed.load(Ordering::Relaxed) {
                return;
            }
        }
    }

    /// Stops accepting frames. The writer exits after sending what is buffered.
    pub(crate) fn close(&self) {
        let _waiting = self.waiting.lock();
        self.is_closed.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Writes frames and heartbeats.
    pub(crate) async fn write(&self, mut io: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut taken = Vec::new();
        loop {
            if tokio::time::timeout(self.heartbeat() / 2, self.wake.notified())
                .await
                .is_err()
            {
                let encoder = self.encoder.as_ref();
                self.add(|out| out.extend(encoder.map_or(frame::HEARTBEAT, |it| it.heartbeat())));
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
