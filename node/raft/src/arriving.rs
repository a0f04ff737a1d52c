//! A partially received snapshot. It outlives its stream, so that another stream can resume the transfer, but
//! does not survive a restart.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_storage::state::Installer;
use tokio::sync::Mutex;
use tokio::time::Instant;
use twox_hash::XxHash3_128;

/// A sender that has lost its stream tries to resume for so long.
pub(crate) const RESUME_WITHIN: Duration = Duration::from_secs(15);

/// Names a sequence of chunks: where two nodes have the same digest, they have the same rows so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Digest(u128);

impl Digest {
    /// With one more chunk.
    pub fn and(self, chunk: &[u8]) -> Self {
        let both = [
            self.0.to_be_bytes(),
            XxHash3_128::oneshot(chunk).to_be_bytes(),
        ];
        Self(XxHash3_128::oneshot(both.as_flattened()))
    }

    pub fn to_wire(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }
}

/// One stream of chunks. A stream that its sender has given up may still bring some, which must not count.
#[derive(Default)]
pub(crate) struct Ticket(Arc<()>);

/// Why a stream cannot go on.
pub(crate) enum NotTaken {
    /// Another one has taken its place, or what it was to follow is not there.
    Replaced,
    Store(quorate_storage::Error),
}

/// See the module.
#[derive(Default)]
pub(crate) struct Arriving(Mutex<Option<Part>>);

struct Part {
    installer: Installer,
    digest: Digest,
    stream: Weak<()>,
    grown_at: Instant,
}

impl Part {
    fn is_of(&self, ticket: &Ticket) -> bool {
        self.stream.ptr_eq(&Arc::downgrade(&ticket.0))
    }
}

impl Arriving {
    /// Another snapshot begins.
    pub async fn begin(&self, installer: Installer) -> Ticket {
        let ticket = Ticket::default();
        let digest = Digest::default();
        let stream = Arc::downgrade(&ticket.0);
        *self.0.lock().await = Some(Part {
            installer,
            digest,
            stream,
            grown_at: Instant::now(),
        });
        ticket
    }

    /// Takes nothing more from the present stream, and says what has arrived.
    pub async fn interrupt(&self) -> Option<Digest> {
        let mut part = self.0.lock().await;
        let part = part.as_mut()?;
        part.stream = Weak::new();
        Some(part.digest)
    }

    /// A stream goes on after the chunks with this digest.
    pub async fn resume(&self, after: &[u8]) -> Result<Ticket, NotTaken> {
        let mut part = self.0.lock().await;
        let ticket = Ticket::default();
        let part = part
            .as_mut()
            .filter(|part| part.digest.to_wire() == after)
            .ok_or(NotTaken::Replaced)?;
        part.stream = Arc::downgrade(&ticket.0);
        Ok(ticket)
    }

    /// Takes the next chunk. Cancel safe: the digest and the installer have it both, or neither.
    pub async fn chunk(&self, ticket: &Ticket, chunk: Bytes) -> Result<(), NotTaken> {
        let mut slot = self.0.lock().await;
        let part = slot
            .as_mut()
            .filter(|part| part.is_of(ticket))
            .ok_or(NotTaken::Replaced)?;
        part.digest = part.digest.and(&chunk);
        part.grown_at = Instant::now();
        part.installer
            .chunk(chunk)
            .await
            .map_err(NotTaken::Store)
            .inspect_err(|_| *slot = None)
    }

    /// The stream has brought its last chunk.
    pub async fn end(&self, ticket: &Ticket) -> Result<(Installer, Digest), NotTaken> {
        let part = self
            .0
            .lock()
            .await
            .take_if(|part| part.is_of(ticket))
            .ok_or(NotTaken::Replaced)?;
        Ok((part.installer, part.digest))
    }

    /// Frees the room of a part without a stream: when nobody will resume it, or at once if room is short.
    pub fn expire(&self, is_low_on_space: bool) {
        if let Ok(mut part) = self.0.try_lock() {
            let is_due =
                |part: &Part| is_low_on_space || part.grown_at.elapsed() > 2 * RESUME_WITHIN;
            part.take_if(|part| part.stream.strong_count() == 0 && is_due(part));
        }
    }
}
