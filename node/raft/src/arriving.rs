//! A partially received snapshot. It is kept when the gRPC stream that delivers it fails, so that a
//! new stream can resume the transfer. It does not survive a restart.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use quorate_storage::state::Installer;
use tokio::sync::Mutex;
use tokio::time::Instant;
use twox_hash::XxHash3_128;

/// How long a sender tries to resume a snapshot transfer after its gRPC stream has failed.
pub(crate) const RESUME_WITHIN: Duration = Duration::from_secs(15);

/// A running hash of a snapshot's chunks. If sender and receiver have the same digest, the receiver
/// has exactly the rows sent so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Digest(u128);

impl Digest {
    /// Extends the digest with one more chunk.
    pub fn with_chunk(self, chunk: &[u8]) -> Self {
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

/// Identifies one stream of snapshot chunks, so that late chunks from an abandoned stream can be
/// ignored.
#[derive(Default)]
pub(crate) struct Ticket(Arc<()>);

/// Why a stream cannot continue.
pub(crate) enum ReceiveError {
    /// Another stream superseded this one, or the partial snapshot to resume is missing.
    Replaced,
    Store(quorate_storage::Error),
}

/// The partially received snapshot, if any.
#[derive(Default)]
pub(crate) struct IncomingSnapshot(Mutex<Option<PartialSnapshot>>);

struct PartialSnapshot {
    installer: Installer,
    digest: Digest,
    stream: Weak<()>,
    grown_at: Instant,
}

impl PartialSnapshot {
    fn belongs_to(&self, ticket: &Ticket) -> bool {
        self.stream.ptr_eq(&Arc::downgrade(&ticket.0))
    }
}

impl IncomingSnapshot {
    /// Starts a new snapshot, discarding any partial one.
    pub async fn begin(&self, installer: Installer) -> Ticket {
        let ticket = Ticket::default();
        let digest = Digest::default();
        let stream = Arc::downgrade(&ticket.0);
        *self.0.lock().await = Some(PartialSnapshot {
            installer,
            digest,
            stream,
            grown_at: Instant::now(),
        });
        ticket
    }

    /// Stops accepting chunks from the current stream. Returns the digest of the chunks received so
    /// far, or `None` if there is no partial snapshot.
    pub async fn interrupt(&self) -> Option<Digest> {
        let mut part = self.0.lock().await;
        let part = part.as_mut()?;
        part.stream = Weak::new();
        Some(part.digest)
    }

    /// Lets a new stream continue the transfer, and returns its ticket. Fails unless `after` is the
    /// digest of the chunks received so far.
    pub async fn resume(&self, after: &[u8]) -> Result<Ticket, ReceiveError> {
        let mut part = self.0.lock().await;
        let ticket = Ticket::default();
        let part = part
            .as_mut()
            .filter(|part| part.digest.to_wire() == after)
            .ok_or(ReceiveError::Replaced)?;
        part.stream = Arc::downgrade(&ticket.0);
        Ok(ticket)
    }

    /// Adds the next chunk. Cancel safe: either both the digest and the installer get it, or
    /// neither.
    pub async fn chunk(&self, ticket: &Ticket, chunk: Bytes) -> Result<(), ReceiveError> {
        let mut slot = self.0.lock().await;
        let part = slot
            .as_mut()
            .filter(|part| part.belongs_to(ticket))
            .ok_or(ReceiveError::Replaced)?;
        part.digest = part.digest.with_chunk(&chunk);
        part.grown_at = Instant::now();
        part.installer
            .chunk(chunk)
            .await
            .map_err(ReceiveError::Store)
            .inspect_err(|_| *slot = None)
    }

    /// Takes the received snapshot and its digest, once the stream has delivered the last chunk.
    pub async fn end(&self, ticket: &Ticket) -> Result<(Installer, Digest), ReceiveError> {
        let part = self
            .0
            .lock()
            .await
            .take_if(|part| part.belongs_to(ticket))
            .ok_or(ReceiveError::Replaced)?;
        Ok((part.installer, part.digest))
    }

    /// Discards the partial snapshot if no stream is delivering it and the sender's time to resume
    /// has passed. If disk space is low, it does not wait for that time.
    pub fn expire(&self, is_low_on_space: bool) {
        if let Ok(mut part) = self.0.try_lock() {
            let is_due = |part: &PartialSnapshot| {
                is_low_on_space || part.grown_at.elapsed() > 2 * RESUME_WITHIN
            };
            part.take_if(|part| part.stream.strong_count() == 0 && is_due(part));
        }
    }
}
