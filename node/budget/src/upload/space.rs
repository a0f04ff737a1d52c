//! The memory and disk space that a node has for uploads.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{CHECK_INTERVAL, Interleaving, UploadError};
use crate::{Budget, Permit, Share};

const MIB: usize = 1 << 20;
/// The largest upload in the `small` size class. Each size class has its own memory budget, so that
/// larger uploads do not displace smaller ones.
pub(super) const SMALL_BYTES_MAX: usize = 64 << 10;
/// The largest upload in the `short` size class. Larger uploads are `long`.
pub(super) const SHORT_BYTES_MAX: usize = MIB;
const SPOOL_BYTES_MAX: usize = 2048 * MIB;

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

/// A node's space for messages that are still arriving. Clones share it.
#[derive(Clone)]
pub struct Uploads(Arc<Space>);

struct Space {
    small: Budget,
    short: Budget,
    long: Budget,
    /// The memory that connections with several incomplete messages use while the spool is full;
    /// see [`Interleaving`].
    allowances: Budget,
    disk: Budget,
    /// When the size of `disk` must be computed again.
    resize_at: Mutex<Option<Instant>>,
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
    pub(super) fn new(short_bytes: usize, long_bytes: usize) -> Self {
        Self(Arc::new(Space {
            small: Budget::alternating(short_bytes),
            short: Budget::alternating(short_bytes),
            long: Budget::alternating(long_bytes),
            allowances: Budget::alternating(3 * Interleaving::BYTES_MAX),
            disk: Budget::new(0),
            resize_at: Mutex::default(),
            spool: OnceLock::new(),
            last_id: AtomicU64::new(0),
        }))
    }

    /// Sets the disk spool, unless one is already set. Without a spool, uploads wait for memory.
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

/// One owner's access to [`Uploads`].
#[derive(Clone)]
pub struct UploadShare {
    space: Arc<Space>,
    owner: Arc<str>,
}

impl UploadShare {
    fn share_of(&self, budget: &Budget) -> Share {
        budget.share(Arc::clone(&self.owner))
    }

    /// This owner's share of the memory budget for uploads of this size.
    pub(super) fn memory_for(&self, bytes: usize) -> Share {
        self.share_of(match bytes {
            0..=SMALL_BYTES_MAX => &self.space.small,
            _ if bytes <= SHORT_BYTES_MAX => &self.space.short,
            _ => &self.space.long,
        })
    }

    /// Resizes the spool's disk budget, and returns this owner's share. The budget is at most half
    /// of the disk space that would be free if the spool were empty.
    fn current_disk_share(&self) -> Share {
        let Space {
            disk,
            spool,
            resize_at,
            ..
        } = &*self.space;
        let now = Instant::now();
        let mut resize_at = resize_at.lock();
        // Query the free disk space only once per interval, since the query is too slow to make for
        // every upload.
        if resize_at.is_none_or(|at| at <= now) {
            *resize_at = Some(now + CHECK_INTERVAL);
            let free = spool.get().map_or(0, |spool| spool.free_bytes());
            let half = free.saturating_add(disk.used() as u64) / 2;
            disk.resize(half.min(SPOOL_BYTES_MAX as u64) as usize);
        }
        self.share_of(disk)
    }

    pub(super) fn allowances(&self) -> Share {
        self.share_of(&self.space.allowances)
    }

    pub(super) fn try_take_disk(&self, bytes: usize) -> Option<Permit> {
        // Check the permit's size, because a budget grants at most its total size.
        (self.current_disk_share().try_acquire(bytes)).filter(|it| it.bytes == bytes)
    }

    /// Whether spool space is scarce. It is if this owner holds at least as much as remains free,
    /// or if an upload found the spool full and now waits for memory.
    pub(super) fn is_spool_scarce(&self) -> bool {
        let Space {
            small, short, long, ..
        } = &*self.space;
        self.current_disk_share().holds_as_much_as_is_free()
            || [small, short, long]
                .iter()
                .any(|it| self.share_of(it).is_contended())
    }

    pub(super) fn spool(&self) -> Result<&dyn Spool, UploadError> {
        let spool = self.space.spool.get().ok_or(UploadError::Full)?;
        Ok(spool.as_ref())
    }

    pub(super) fn next_id(&self) -> u64 {
        self.space.last_id.fetch_add(1, Ordering::Relaxed)
    }
}
