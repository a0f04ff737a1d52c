//! Holds messages while they arrive, so that a slow sender does not make others wait.
//!
//! An upload is a message that is still arriving. It reserves memory for its whole size if that
//! much is free at once. Otherwise its bytes go to the spool (temporary disk storage), where they
//! are charged as they arrive. A message waits for its protocol's own memory budget only once it is
//! complete. That wait therefore depends on the cluster, and never on a slow client.
//!
//! If the spool has no space either, an upload waits for spool space, or for enough memory for all
//! its remaining bytes. With that memory it needs nothing more, so uploads cannot deadlock. While
//! it waits, slow uploads that hold space are aborted.

mod space;
#[cfg(test)]
mod tests;

use std::io;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

pub use space::{BLOCK_BYTES, Spool, SpoolResult, UploadShare, Uploads};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::Permit;
use space::{SHORT_BYTES_MAX, SMALL_BYTES_MAX};

/// How far an upload may fall behind the rate [`BYTES_PER_SECOND_MIN`] while memory or spool space
/// is scarce.
const LAG_MAX: Duration = Duration::from_secs(3);
const BYTES_PER_SECOND_MIN: u32 = 256 << 10;
/// How soon a sender must continue after the node has made it wait. The time is short because a
/// live sender's next bytes are already in the socket. A stalled sender must not get another
/// [`LAG_MAX`] while other uploads wait.
const RESUME_TIME: Duration = Duration::from_millis(500);
/// The size of a read whose bytes go to the spool.
const SPOOL_READ_BYTES: usize = 32 << 10;
/// How often an upload checks for changes in the free space. A slow upload checks whether space has
/// become scarce, and a waiting upload whether the spool has room again.
pub const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Why an upload has failed. Nothing of its message was stored.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// The client sends too slowly, and other uploads need the space that this one holds.
    #[error("a message arrives too slowly, and the node needs its space for others")]
    Overdue,
    /// The upload timed out while waiting for memory or spool space.
    #[error("this node's memory limit for partially received requests is reached")]
    Full,
    /// The spool cannot be written or read.
    #[error("the node cannot keep a partially received message on disk: {0}")]
    Disk(io::Error),
    /// The connection has ended.
    #[error("the connection ended within a message")]
    Closed,
    /// The sender has paused for longer than its protocol allows.
    #[error("the client has stopped sending within a message")]
    Silent,
}

/// What is known about the size of a message.
#[derive(Clone, Copy)]
pub enum Size {
    /// The sender has announced the exact size.
    Exactly(usize),
    /// Only an upper limit is known. The caller enforces the limit.
    AtMost(usize),
}

impl Size {
    fn max(self) -> usize {
        let (Self::Exactly(bytes) | Self::AtMost(bytes)) = self;
        bytes
    }
}

/// A message that is still arriving. After an error or a cancelled call, it must be dropped.
pub struct Upload {
    share: UploadShare,
    size: Size,
    /// The received bytes that are in memory. They follow any bytes that were spooled to disk.
    buffer: Vec<u8>,
    reservation: Reservation,
    spooled: Option<Spooled>,
    /// When the sender will have fallen too far behind the minimum rate.
    deadline: Instant,
}

/// The memory reserved for an upload's buffer. Without a reservation, the buffer keeps less than
/// one spool block between calls.
enum Reservation {
    /// No memory is reserved yet. The upload reserves some if enough is free.
    Wanted,
    /// The upload writes to the spool, and reserves memory only if the spool is full.
    Spool,
    Own(Permit),
    /// Memory shared by all incomplete messages of the connection; see [`Interleaving`].
    Allowance(Arc<Permit>),
}

/// The state of a connection that sends several messages at once.
///
/// Such connections could deadlock if each held memory for one message while it waited for memory
/// for another. So a connection waits for an allowance instead: a single reservation that covers
/// all its incomplete messages.
#[derive(Default)]
pub struct Interleaving(Weak<Permit>);

impl Interleaving {
    /// The size of an allowance. The caller must keep the total size of the connection's incomplete
    /// messages within this limit.
    pub const BYTES_MAX: usize = 32 << 20;

    async fn allowance(&mut self, share: &UploadShare) -> Arc<Permit> {
        if let Some(held) = self.0.upgrade() {
            return held;
        }
        let allowance = Arc::new(share.allowances().acquire(Self::BYTES_MAX).await);
        self.0 = Arc::downgrade(&allowance);
        allowance
    }
}

struct Spooled {
    id: u64,
    disk: Permit,
}

impl UploadShare {
    /// Begins the upload of a message, without reserving any space yet.
    pub fn begin(&self, size: Size) -> Upload {
        Upload {
            share: self.clone(),
            size,
            buffer: Vec::new(),
            reservation: Reservation::Wanted,
            spooled: None,
            deadline: Instant::now() + LAG_MAX,
        }
    }
}

impl Upload {
    /// Makes the upload write to the spool, and reserve memory only if the spool is full. This
    /// suits a caller that has used up its own memory for incomplete messages.
    pub fn prefer_spool(&mut self) {
        self.reservation = Reservation::Spool;
    }

    /// The bytes that have arrived.
    pub fn received(&self) -> usize {
        self.spooled_bytes() + self.buffer.len()
    }

    /// Adds bytes that have arrived. Waits while they fit neither in memory nor in the spool.
    ///
    /// # Errors
    /// The spool cannot be written.
    pub async fn append(&mut self, data: &[u8]) -> Result<(), UploadError> {
        self.append_interleaved(data, None).await
    }

    /// Like [`Self::append`]. While the connection has other incomplete messages, the caller must
    /// pass the connection's [`Interleaving`] as `others`.
    ///
    /// # Errors
    /// The spool cannot be written.
    pub async fn append_interleaved(
        &mut self,
        data: &[u8],
        others: Option<&mut Interleaving>,
    ) -> Result<(), UploadError> {
        self.postpone_deadline_for(data.len());
        if self.try_reserve_memory(data.len()) {
            self.buffer.extend_from_slice(data);
            return Ok(());
        }
        Box::pin(self.append_without_memory(data, others)).await
    }

    /// Reads the rest of the message, up to its announced size. The sender may pause for at most
    /// `silence_max`.
    ///
    /// # Errors
    /// The connection fails, its sender is too slow, or the spool cannot be written.
    pub async fn read_rest(
        &mut self,
        from: &mut (impl AsyncRead + Unpin),
        silence_max: Duration,
    ) -> Result<(), UploadError> {
        while let missing @ 1.. = self.size.max().saturating_sub(self.received()) {
            let limit = match self.try_reserve_memory(missing) {
                true => missing,
                false => missing.min(SPOOL_READ_BYTES),
            };
            let mut buffer = std::mem::take(&mut self.buffer);
            buffer.reserve_exact(limit);
            let mut from = from.take(limit as u64);
            let read = timeout(silence_max, from.read_buf(&mut buffer));
            match self.unless_overdue(read).await? {
                Ok(Ok(count @ 1..)) => self.postpone_deadline_for(count),
                Ok(_) => return Err(UploadError::Closed),
                Err(_) => return Err(UploadError::Silent),
            }
            self.buffer = buffer;
            self.append(&[]).await?;
        }
        Ok(())
    }

    /// Awaits `read`, a read from the sender, unless the upload becomes overdue first.
    ///
    /// # Errors
    /// The upload [is overdue](Self::is_overdue) first.
    pub async fn unless_overdue<T>(&self, read: impl Future<Output = T>) -> Result<T, UploadError> {
        let overdue = async {
            sleep_until(self.deadline).await;
            while !self.is_overdue() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            read = read => Ok(read),
            () = overdue => Err(UploadError::Overdue),
        }
    }

    /// Whether the sender is too slow, and holds space that is scarce.
    pub fn is_overdue(&self) -> bool {
        let holds_scarce_space = || {
            let is_contended = match &self.reservation {
                Reservation::Wanted | Reservation::Spool => false,
                Reservation::Own(permit) => permit.share.is_contended(),
                Reservation::Allowance(permit) => permit.share.is_contended(),
            };
            is_contended || self.spooled.is_some() && self.share.is_spool_scarce()
        };
        self.deadline <= Instant::now() && holds_scarce_space()
    }

    /// Postpones the deadline by the time since `began`, during which the node did not read from
    /// the sender. The deadline moves to at most `RESUME_TIME` from now.
    pub fn excuse(&mut self, began: Instant) {
        let postponed = self.deadline + began.elapsed();
        let resumed = Instant::now() + RESUME_TIME;
        self.deadline = self.deadline.max(postponed.min(resumed));
    }

    /// Returns the complete message, including any spooled part. The caller must already have
    /// reserved memory for the whole message.
    ///
    /// # Errors
    /// The spool cannot be read.
    pub async fn finish(mut self) -> Result<Vec<u8>, UploadError> {
        let Some(spooled) = &self.spooled else {
            self.buffer.shrink_to_fit();
            return Ok(std::mem::take(&mut self.buffer));
        };
        let read = self.share.spool()?.read(spooled.id, self.received());
        let mut message = read.await.map_err(UploadError::Disk)?;
        message.extend_from_slice(&self.buffer);
        Ok(message)
    }

    fn spooled_bytes(&self) -> usize {
        self.spooled.as_ref().map_or(0, |it| it.disk.bytes)
    }

    /// Postpones the deadline by the time that the arrived bytes would take at the minimum rate.
    /// The deadline stays within [`LAG_MAX`] from now, so a sender cannot save up time for a later
    /// stall. A missed deadline restarts from now, since the node itself may have been paused.
    fn postpone_deadline_for(&mut self, arrived_bytes: usize) {
        let earned = Duration::from_secs(arrived_bytes as u64) / BYTES_PER_SECOND_MIN;
        let now = Instant::now();
        self.deadline = (self.deadline.max(now) + earned).min(now + LAG_MAX);
    }

    /// Tries to reserve memory for `more` bytes in the buffer, without waiting. Returns whether the
    /// bytes are covered.
    fn try_reserve_memory(&mut self, more: usize) -> bool {
        let needed = self.buffer.len() + more;
        match &self.reservation {
            Reservation::Allowance(_) => return true,
            Reservation::Own(permit) if permit.bytes >= needed => return true,
            Reservation::Spool => return false,
            Reservation::Wanted | Reservation::Own(_) => {}
        }
        let capacity = match self.size {
            // This small message is complete with these bytes, so it needs no reservation. The
            // caller finishes the upload at once, and takes its own permit.
            Size::Exactly(bytes) if bytes == needed && bytes <= SMALL_BYTES_MAX => {
                self.buffer.reserve_exact(more);
                return true;
            }
            Size::AtMost(_) if 2 * needed <= SHORT_BYTES_MAX => 2 * needed,
            size => size.max(),
        };
        let memory = self.share.memory_for(capacity).try_acquire(capacity);
        // Check the permit's size, because a budget grants at most its total size.
        let Some(memory) = memory.filter(|it| it.bytes >= capacity) else {
            return false;
        };
        self.buffer.reserve_exact(capacity - self.buffer.len());
        self.reservation = Reservation::Own(memory);
        true
    }

    async fn append_without_memory(
        &mut self,
        data: &[u8],
        others: Option<&mut Interleaving>,
    ) -> Result<(), UploadError> {
        let began = Instant::now();
        let block_bytes = (self.buffer.len() + data.len()) / BLOCK_BYTES * BLOCK_BYTES;
        let disk = match block_bytes {
            0 => None,
            _ => self.wait_for_disk_or_memory(block_bytes, others).await,
        };
        self.buffer.reserve_exact(data.len());
        self.buffer.extend_from_slice(data);
        if let Some(disk) = disk {
            self.move_to_spool(disk).await?;
        }
        self.excuse(began);
        Ok(())
    }

    /// Waits for spool space, and returns its permit. Returns `None` if memory for the rest of the
    /// upload was reserved first.
    async fn wait_for_disk_or_memory(
        &mut self,
        disk_bytes: usize,
        others: Option<&mut Interleaving>,
    ) -> Option<Permit> {
        let rest = self.size.max() - self.spooled_bytes();
        let budget = match self.size {
            Size::Exactly(_) => self.share.memory_for(rest),
            // An upload of unknown size may already hold memory from the budget for short uploads.
            // Waiting on that budget could deadlock, so use the budget for long uploads.
            Size::AtMost(_) => self.share.memory_for(usize::MAX),
        };
        let share = self.share.clone();
        let mut memory = pin!(async {
            self.reservation = match others {
                Some(others) => Reservation::Allowance(others.allowance(&share).await),
                None => Reservation::Own(budget.acquire(rest).await),
            };
            self.buffer.reserve_exact(rest - self.buffer.len());
        });
        loop {
            if let Some(disk) = share.try_take_disk(disk_bytes) {
                return Some(disk);
            }
            if timeout(CHECK_INTERVAL, &mut memory).await.is_ok() {
                return None;
            }
        }
    }

    /// Moves as many bytes from the buffer to the spool as `disk` covers.
    async fn move_to_spool(&mut self, disk: Permit) -> Result<(), UploadError> {
        let rest = self.buffer.split_off(disk.bytes);
        let blocks = std::mem::replace(&mut self.buffer, rest);
        let id = match &mut self.spooled {
            Some(spooled) => {
                spooled.disk.merge(disk);
                spooled.id
            }
            None => {
                let id = self.share.next_id();
                self.spooled.insert(Spooled { id, disk }).id
            }
        };
        let written = self.share.spool()?.append(id, blocks).await;
        self.reservation = Reservation::Spool;
        written.map_err(UploadError::Disk)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let (Some(spooled), Ok(spool)) = (&self.spooled, self.share.spool()) {
            spool.remove(spooled.id);
        }
    }
}
