//! Holds messages while they arrive, so that a slow sender never makes another one wait.
//!
//! An upload takes memory only if it is free at once. Otherwise its bytes go to a spool on disk,
//! where they are charged as they arrive. Only a complete message waits for a protocol's own
//! budget, so that wait depends on the cluster and never on a client.
//!
//! The spool is bounded too. Once an owner holds as much of it as is free, its overdue uploads are
//! ended. If its share still runs out, an upload waits briefly and is then refused.

mod deadline;
#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{fmt, io};

pub use deadline::Deadline;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::{Budget, Permit, Share};

const MIB: usize = 1 << 20;
/// Uploads up to this size have their own memory, so that long ones do not push them to disk.
const SHORT_BYTES_MAX: usize = MIB;
const SPOOL_BYTES_MAX: usize = 2048 * MIB;
/// How long an upload waits for space in a full spool.
const SPOOL_TIMEOUT: Duration = Duration::from_secs(5);
/// The size of a read whose bytes go to the spool.
const SPOOL_READ_BYTES: usize = 32 << 10;
const SCARCITY_CHECK: Duration = Duration::from_secs(1);

/// The spool stores multiples of this size. The rest of an upload stays in memory.
pub const BLOCK_BYTES: usize = 4096;

/// The result of a spool operation.
pub type SpoolResult<'a, T> = Pin<Box<dyn Future<Output = io::Result<T>> + Send + 'a>>;

/// Temporary disk storage for uploads.
pub trait Spool: Send + Sync {
    /// The disk space that is available for more data.
    fn free_bytes(&self) -> u64;
    /// Appends whole blocks to an upload.
    fn append(&self, upload: u64, blocks: Vec<u8>) -> SpoolResult<'_, ()>;
    /// Reads an upload into a new buffer of this capacity.
    fn read(&self, upload: u64, capacity: usize) -> SpoolResult<'_, Vec<u8>>;
    /// Frees an upload's disk space.
    fn remove(&self, upload: u64);
}

/// Why an upload has failed. Nothing of its message was stored.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// Its sender is too slow, and space is scarce.
    #[error("a message arrives too slowly, and the node needs its space for others")]
    Overdue,
    /// The owner's share of the spool is used up, or the disk is full.
    #[error("the node has no space left for partially received messages")]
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

/// A node's space for messages that are still arriving. Clones share it.
#[derive(Clone)]
pub struct Uploads(Arc<Space>);

struct Space {
    short: Budget,
    long: Budget,
    disk: Budget,
    spool: OnceLock<Box<dyn Spool>>,
    last_id: AtomicU64,
}

impl fmt::Debug for Uploads {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes spooled", self.spooled_bytes())
    }
}

impl Default for Uploads {
    fn default() -> Self {
        Self::new(32 * MIB, 160 * MIB)
    }
}

impl Uploads {
    fn new(short_bytes: usize, long_bytes: usize) -> Self {
        Self(Arc::new(Space {
            short: Budget::new(short_bytes),
            long: Budget::new(long_bytes),
            disk: Budget::new(0),
            spool: OnceLock::new(),
            last_id: AtomicU64::new(0),
        }))
    }

    /// Sets the spool, unless there is one. Without it, uploads that exceed the memory are refused.
    pub fn set_spool(&self, spool: impl Spool + 'static) {
        self.0.spool.get_or_init(|| Box::new(spool));
    }

    /// The bytes that are on disk.
    pub fn spooled_bytes(&self) -> usize {
        self.0.disk.used()
    }

    /// The named owner's access to the space.
    pub fn share(&self, owner: impl Into<Arc<str>>) -> UploadShare {
        UploadShare {
            space: Arc::clone(&self.0),
            owner: owner.into(),
        }
    }
}

impl Space {
    /// Limits the spool to half of the disk space that would be free without it, and returns that.
    fn update_disk_limit(&self) -> usize {
        let free = self.spool.get().map_or(0, |spool| spool.free_bytes());
        let half = free.saturating_add(self.disk.used() as u64) / 2;
        let limit = half.min(SPOOL_BYTES_MAX as u64) as usize;
        self.disk.resize(limit);
        limit
    }
}

/// One owner's access to [`Uploads`].
#[derive(Clone)]
pub struct UploadShare {
    space: Arc<Space>,
    owner: Arc<str>,
}

impl UploadShare {
    /// Begins a message of `expected` bytes, or 0 if its size is unknown. Nothing is held yet.
    pub fn begin(&self, expected: usize) -> Upload {
        Upload {
            share: self.clone(),
            expected,
            buffer: Vec::new(),
            memory: None,
            spooled: None,
            deadline: Deadline::start(),
        }
    }

    /// Returns when the deadline has passed, and the owner's space is scarce.
    pub async fn wait_until_overdue(&self, deadline: Deadline) -> UploadError {
        sleep_until(deadline.0).await;
        loop {
            self.space.update_disk_limit();
            if self.of(&self.space.disk).holds_most() {
                return UploadError::Overdue;
            }
            sleep(SCARCITY_CHECK).await;
        }
    }

    fn of(&self, budget: &Budget) -> Share {
        budget.share(Arc::clone(&self.owner))
    }

    fn try_take_memory(&self, bytes: usize) -> Option<Permit> {
        let budget = match bytes <= SHORT_BYTES_MAX {
            true => &self.space.short,
            false => &self.space.long,
        };
        // A request for more than the whole budget is granted less than it asked for.
        (self.of(budget).try_acquire(bytes)).filter(|it| it.bytes >= bytes)
    }

    async fn take_disk(&self, bytes: usize) -> Result<Permit, UploadError> {
        if self.space.update_disk_limit() < bytes {
            return Err(UploadError::Full);
        }
        let permit = timeout(SPOOL_TIMEOUT, self.of(&self.space.disk).acquire(bytes)).await;
        // A budget that has shrunk meanwhile grants less than was asked for.
        (permit.ok().filter(|it| it.bytes == bytes)).ok_or(UploadError::Full)
    }

    fn spool(&self) -> Result<&dyn Spool, UploadError> {
        let spool = self.space.spool.get().ok_or(UploadError::Full)?;
        Ok(spool.as_ref())
    }
}

/// A message that is still arriving. After an error or a cancelled call, it must be dropped.
pub struct Upload {
    share: UploadShare,
    expected: usize,
    /// The bytes that follow those in the spool.
    buffer: Vec<u8>,
    memory: Option<Permit>,
    spooled: Option<Spooled>,
    deadline: Deadline,
}

struct Spooled {
    id: u64,
    disk: Permit,
}

impl Upload {
    /// The bytes that have arrived.
    pub fn received(&self) -> usize {
        self.buffer.len() + self.spooled.as_ref().map_or(0, |it| it.disk.bytes)
    }

    /// Adds bytes that have arrived.
    ///
    /// # Errors
    /// They fit neither in memory nor in the spool.
    pub async fn append(&mut self, data: &[u8]) -> Result<(), UploadError> {
        let stays_in_memory = self.reserve_memory(data.len());
        self.buffer.extend_from_slice(data);
        self.deadline.extend(data.len());
        if !stays_in_memory {
            self.move_to_spool().await?;
        }
        Ok(())
    }

    /// Reads up to the expected size. The sender may pause for at most `silence_max`.
    ///
    /// # Errors
    /// Any [`UploadError`].
    pub async fn read_rest(
        &mut self,
        from: &mut (impl AsyncRead + Unpin),
        silence_max: Duration,
    ) -> Result<(), UploadError> {
        while let missing @ 1.. = self.expected.saturating_sub(self.received()) {
            let stays_in_memory = self.reserve_memory(missing);
            let limit = match stays_in_memory {
                true => missing,
                false => missing.min(SPOOL_READ_BYTES),
            };
            self.buffer.reserve_exact(limit);
            let mut from = from.take(limit as u64);
            let read = timeout(silence_max, from.read_buf(&mut self.buffer));
            let count = tokio::select! {
                biased;
                read = read => match read {
                    Ok(Ok(count @ 1..)) => count,
                    Ok(_) => return Err(UploadError::Closed),
                    Err(_) => return Err(UploadError::Silent),
                },
                why = self.share.wait_until_overdue(self.deadline) => return Err(why),
            };
            self.deadline.extend(count);
            if !stays_in_memory {
                self.move_to_spool().await?;
            }
        }
        Ok(())
    }

    /// Waits for the sender.
    ///
    /// # Errors
    /// [`UploadError::Overdue`].
    pub async fn unless_overdue<T>(&self, read: impl Future<Output = T>) -> Result<T, UploadError> {
        tokio::select! {
            biased;
            read = read => Ok(read),
            why = self.share.wait_until_overdue(self.deadline) => Err(why),
        }
    }

    /// Returns the complete message. The caller must hold the memory for it.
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

    /// Whether the message stays in memory with `more` bytes.
    fn reserve_memory(&mut self, more: usize) -> bool {
        if self.spooled.is_some() {
            return false;
        }
        let needed = self.buffer.len() + more;
        if self.memory.as_ref().is_some_and(|it| it.bytes >= needed) {
            return true;
        }
        let capacity = match needed <= self.expected {
            true => self.expected,
            false => 2 * needed,
        };
        let Some(memory) = self.share.try_take_memory(capacity) else {
            return false;
        };
        self.memory = Some(memory);
        self.buffer.reserve_exact(capacity - self.buffer.len());
        true
    }

    /// Moves the buffer's whole blocks to the spool.
    async fn move_to_spool(&mut self) -> Result<(), UploadError> {
        let whole = self.buffer.len() / BLOCK_BYTES * BLOCK_BYTES;
        if whole == 0 {
            return Ok(());
        }
        let began = Instant::now();
        let disk = self.share.take_disk(whole).await?;
        let id = match &mut self.spooled {
            Some(spooled) => {
                spooled.disk.merge(disk);
                spooled.id
            }
            None => {
                let id = self.share.space.last_id.fetch_add(1, Ordering::Relaxed);
                self.spooled.insert(Spooled { id, disk }).id
            }
        };
        let rest = self.buffer.split_off(whole);
        let blocks = std::mem::replace(&mut self.buffer, rest);
        let written = self.share.spool()?.append(id, blocks).await;
        self.memory = None;
        self.deadline.excuse(began);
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
