//! Wraps one LMDB environment. The wrapper validates the file before opening it, keeps readers out
//! while the memory map is resized, and limits writes to Quorate's own size quota.

mod view;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicIsize, AtomicU64, Ordering};
use std::time::Duration;

use heed::types::Bytes;
use heed::{
    CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, MdbError, RoTxn, RwTxn, WithoutTls,
};
use parking_lot::{Mutex, RecursiveRwLock};
use quorate_simpoint::{Bug, planted};

use crate::data_dir::DATA_FILE;
use crate::disk::{DiskRunner, Volume};
use crate::error::Error;
use crate::identity::{Identity, sync_dir};
use crate::preallocate::{Preallocation, is_full};
use crate::space::{FreeSpace, Owed, Quota};
use crate::space_retry::SpaceRetry;
use crate::{owner, preflight};

pub(crate) use view::{HeldView, LongView};

/// A table of uninterpreted keys and values.
pub(crate) type Table = Database<'static, Bytes, Bytes>;

const ROWS: &str = "rows";
const META: &str = "meta";
const IN_LOG: &str = "in_log";
const READERS_MAX: u32 = 512;
const GIB: u64 = 1 << 30;
const GROW_PAUSE: Duration = Duration::from_millis(10);
/// If LMDB wrote fewer bytes than it asked to, and the volume has less free space than this, the
/// volume counts as full. The threshold is not 0, because file systems cut a write short at the
/// boundary of a page cache folio. On ext4 a folio can be 2 MiB, so a full volume may still have 2
/// MiB free.
const FULL_BELOW_BYTES: u64 = 4 << 20;
/// On a small volume, `FULL_BELOW_BYTES` is lowered to the volume's size divided by this.
const FULL_BELOW_PART: u64 = 64;
/// The part of the file's unused space that is kept for operations that free space. On a full
/// volume, other writes are attempted only if the unused space exceeds this margin plus 1.5 times
/// the size of the write.
const UNUSED_BYTES_MIN: u64 = 1 << 20;

/// Opens an environment of `bytes` without writing to its directory. The caller holds the data
/// directory's lock.
pub(crate) fn open_read_only(path: &Path, bytes: u64) -> heed::Result<Env<WithoutTls>> {
    let mut options = EnvOpenOptions::new().read_txn_without_tls();
    options
        .map_size(bytes.next_multiple_of(1 << 20) as usize)
        .max_dbs(3);
    // SAFETY: nobody writes the file while the directory is locked, so LMDB's own lock is not
    // needed.
    unsafe {
        options
            .flags(EnvFlags::READ_ONLY | EnvFlags::NO_LOCK)
            .open(path)
    }
}

/// Opens a table, if it exists. Only transactions that begin afterwards can use it.
pub(crate) fn open_table(env: &Env<WithoutTls>, name: &str) -> heed::Result<Option<Table>> {
    env.open_databases_and_commit(env.read_txn()?, |opener, txn| {
        opener
            .open_database(txn, Some(name))
            .map(CommitOrAbort::<_, ()>::Commit)
    })
    .map(CommitOrAbort::unwrap_commit)
}

/// The size limits of an LMDB environment.
#[derive(Debug, Clone, Copy)]
pub struct MapSize {
    /// The initial limit on live pages, in bytes. It reserves address space, not disk space.
    pub initial_bytes: u64,
    /// The maximum size of the live pages, in bytes. At this limit, writes wait for space.
    pub max_bytes: u64,
}

impl Default for MapSize {
    fn default() -> Self {
        MapSize {
            initial_bytes: 64 * GIB,
            max_bytes: 1024 * GIB,
        }
    }
}

/// Why a transaction failed. It had no effect.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The quota or the map is full.
    Full,
    /// The file system is full.
    DiskFull,
    /// Anything else: the store must stop.
    Fatal(Error),
}

/// An error from the callback that performs a transaction's writes.
pub(crate) enum FillError {
    Lmdb(heed::Error),
    Other(Error),
}

impl From<heed::Error> for FillError {
    fn from(error: heed::Error) -> FillError {
        FillError::Lmdb(error)
    }
}

impl From<Error> for FillError {
    fn from(error: Error) -> FillError {
        FillError::Other(error)
    }
}

/// An open LMDB environment with its tables.
pub(crate) struct Map {
    pub rows: Table,
    pub meta: Table,
    /// The table that lists which Raft log records hold message bodies that rows point to.
    pub in_log: Table,
    env: Env<WithoutTls>,
    path: PathBuf,
    runner: Arc<dyn DiskRunner>,
    /// The file's preallocated space beyond the pages in use.
    preallocation: Preallocation,
    /// The volume's status at the last check.
    volume: Mutex<Volume>,
    retry: SpaceRetry,
    /// The lock that blocks resizing: LMDB may move its map only while no read transaction is open.
    /// Short read transactions hold the lock in shared mode. It is recursive, so that a thread that
    /// already holds it does not deadlock behind a waiting resize.
    gate: RecursiveRwLock<()>,
    /// The number of long-lived read transactions, or -1 while the map is growing. These
    /// transactions do not hold the `gate` lock. If they did, a resize waiting for them would block
    /// all new readers.
    long: AtomicIsize,
    waits_to_grow: AtomicBool,
    limit: AtomicU64,
    limit_max: u64,
    used: AtomicU64,
}

impl Map {
    /// Opens the environment at `path`, creating it atomically if it is missing.
    pub fn open(
        path: &Path,
        identity: &Identity,
        size: MapSize,
        runner: &Arc<dyn DiskRunner>,
    ) -> Result<Map, Error> {
        if !path.exists() {
            create(path, identity)?;
        }
        Self::open_with_flags(path, identity, size, runner, EnvFlags::empty())
    }

    /// Creates a temporary environment, replacing anything at `path`. Only [`sync`](Map::sync)
    /// makes its writes durable, and it is not valid until it has been synced and renamed.
    pub fn begin(
        path: &Path,
        identity: &Identity,
        size: MapSize,
        runner: &Arc<dyn DiskRunner>,
    ) -> Result<Map, Error> {
        init_environment(path, identity, EnvFlags::NO_SYNC)?;
        Self::open_with_flags(path, identity, size, runner, EnvFlags::NO_SYNC)
    }

    fn open_with_flags(
        path: &Path,
        identity: &Identity,
        size: MapSize,
        runner: &Arc<dyn DiskRunner>,
        flags: EnvFlags,
    ) -> Result<Map, Error> {
        let data = path.join(DATA_FILE);
        let claimed = preflight::check(&data)?;
        let limit = size
            .initial_bytes
            .min(size.max_bytes)
            .max(claimed.min(size.max_bytes));
        let env = open_env(
            path,
            map_size_for(limit).max(claimed.next_multiple_of(1 << 20)),
            flags,
        )?;
        let failed = |e: heed::Error| Error::lmdb("opening", path, &e);
        let table = |name| -> Result<Table, Error> {
            open_table(&env, name).map_err(failed)?.ok_or_else(|| {
                Error::corrupt(
                    path.display().to_string(),
                    format!("the table {name} is missing"),
                )
            })
        };
        let rows = table(ROWS)?;
        let meta = table(META)?;
        let in_log = table(IN_LOG)?;
        let txn = env.read_txn().map_err(failed)?;
        match meta.get(&txn, owner::OWNER_KEY).map_err(failed)? {
            Some(row) => owner::check(path, row, identity)?,
            None => {
                return Err(Error::corrupt(
                    path.display().to_string(),
                    "its owner record is missing",
                ));
            }
        }
        let used = live_bytes([rows, meta, in_log], &txn).map_err(failed)?;
        drop(txn);
        let preallocation = Preallocation::open(&data, claimed)?;
        Ok(Map {
            rows,
            meta,
            in_log,
            env,
            path: path.to_owned(),
            runner: Arc::clone(runner),
            preallocation,
            volume: Mutex::new(runner.volume(path)),
            retry: SpaceRetry::default(),
            gate: RecursiveRwLock::new(()),
            long: AtomicIsize::new(0),
            waits_to_grow: AtomicBool::new(false),
            limit: AtomicU64::new(limit.max(used.min(size.max_bytes))),
            limit_max: size.max_bytes,
            used: AtomicU64::new(used),
        })
    }

    /// Runs `fill` in one write transaction, and returns once the transaction is synced.
    ///
    /// `added` is the approximate number of bytes that the transaction adds; `None` exempts it from
    /// the quota. `seal` is called just before the commit, and its result is returned.
    pub fn write<G>(
        &self,
        added: Option<u64>,
        fill: &mut dyn FnMut(&Map, &mut RwTxn) -> Result<(), FillError>,
        seal: impl FnOnce() -> G,
    ) -> Result<G, Failure> {
        let bytes = added.unwrap_or(0);
        if added.is_some()
            && self.used.load(Ordering::Relaxed) + bytes + bytes / 4
                > self.limit.load(Ordering::Relaxed)
        {
            return Err(Failure::Full);
        }
        // `covered` means that the transaction is sure to fit in the preallocated space. That can
        // be promised only if its size is known.
        let covered = self.preallocate(bytes, added.is_some())? && added.is_some();
        let failure = |error| self.classify_error(error, covered);
        let mut txn = self.env.write_txn().map_err(failure)?;
        fill(self, &mut txn).map_err(|fault| match fault {
            FillError::Lmdb(error) => failure(error),
            FillError::Other(error) => Failure::Fatal(error),
        })?;
        let used = live_bytes([self.rows, self.meta, self.in_log], &txn).map_err(failure)?;
        let guard = seal();
        txn.commit().map_err(failure)?;
        self.used.store(used, Ordering::Relaxed);
        self.retry.record_success(&self.path);
        Ok(guard)
    }

    /// Syncs an environment created by [`begin`](Map::begin).
    pub fn sync(&self) -> Result<(), Failure> {
        self.env
            .force_sync()
            .map_err(|e| Failure::Fatal(Error::lmdb("syncing", &self.path, &e)))
    }

    /// Whether [`recover`](Map::recover) can grow the map.
    pub fn can_grow(&self) -> bool {
        self.limit.load(Ordering::Relaxed) < self.limit_max
    }

    /// Grows the map or waits for space after a non-fatal [`Failure`], so that the caller can retry
    /// the transaction. `lock_readers` acquires the lock that excludes all users of
    /// [`held_view`](Map::held_view).
    ///
    /// # Errors
    /// The fatal error, or [`Error::Closed`] instead of waiting after
    /// [`stop_waiting_for_space`](Map::stop_waiting_for_space).
    pub async fn recover<G>(
        &self,
        failure: Failure,
        runner: &dyn DiskRunner,
        lock_readers: impl Fn() -> G,
    ) -> Result<(), Error> {
        match failure {
            Failure::Fatal(error) => Err(error),
            Failure::Full if self.can_grow() => self.grow(runner, lock_readers).await,
            Failure::Full => {
                self.wait_for_space(runner, "--map-bytes-max reached; waiting for space")
                    .await
            }
            Failure::DiskFull => {
                self.wait_for_space(runner, "the disk is full; waiting for space")
                    .await
            }
        }
    }

    async fn wait_for_space(&self, runner: &dyn DiskRunner, what: &str) -> Result<(), Error> {
        self.retry.wait(runner, &self.path, what).await
    }

    /// See [`SpaceRetry::cancel`].
    pub fn stop_waiting_for_space(&self) {
        self.retry.cancel();
    }

    /// Whether the node is about to stop.
    pub fn is_stopping(&self) -> bool {
        self.retry.is_cancelled()
    }

    /// Whether a transaction is waiting for space, or for long readers to finish.
    pub fn is_write_blocked(&self) -> bool {
        self.retry.is_waiting() || self.waits_to_grow.load(Ordering::Relaxed)
    }

    /// Bytes of the file up to the last page that was ever used.
    pub fn file_bytes(&self) -> u64 {
        let _map_stays = self.gate.read();
        self.high_water_bytes()
    }

    async fn grow<G>(
        &self,
        runner: &dyn DiskRunner,
        lock_readers: impl Fn() -> G,
    ) -> Result<(), Error> {
        while self
            .long
            .compare_exchange(0, -1, Ordering::AcqRel, Ordering::Acquire)
            .is_err()
        {
            self.waits_to_grow.store(true, Ordering::Relaxed);
            runner.pause(GROW_PAUSE).await;
        }
        self.waits_to_grow.store(false, Ordering::Relaxed);
        let limit = self
            .limit
            .load(Ordering::Relaxed)
            .saturating_mul(2)
            .clamp(1 << 16, self.limit_max);
        let result = {
            let _exclusive = (lock_readers(), self.gate.write());
            // SAFETY: no transaction is active. Short readers would hold the gate or the lock that
            // `lock_readers` took, the count of long readers was zero, and the only writer is the
            // actor that called this function.
            unsafe { self.env.resize(map_size_for(limit) as usize) }
        };
        self.long.store(0, Ordering::Release);
        result.map_err(|e| Error::lmdb("growing the map of", &self.path, &e))?;
        self.limit.store(limit, Ordering::Relaxed);
        tracing::info!(path = %self.path.display(), limit, "resized the LMDB map");
        Ok(())
    }

    /// The quota usage, with `owed_bytes` still to be written.
    pub fn quota(&self, owed_bytes: u64) -> Quota {
        Quota {
            used_bytes: self.used.load(Ordering::Relaxed),
            owed_bytes,
            limit_bytes: self.limit_max,
        }
    }

    /// The volume's available bytes at the last check; 0 if the check failed, so that no new data
    /// is accepted.
    pub fn disk_free_bytes(&self) -> u64 {
        self.volume.lock().free_bytes
    }

    /// Refreshes the volume's status. May block, so only disk actors may call it.
    pub fn refresh_volume(&self) -> Volume {
        let volume = self.runner.volume(&self.path);
        *self.volume.lock() = volume;
        volume
    }

    /// The free space left once the pending bytes in `owed` are written. Operations that free space
    /// have a reserve: `reserve_bytes` on the volume, and a tenth of the quota.
    pub fn free_space(&self, owed: Owed, reserve_bytes: u64) -> FreeSpace {
        let volume = *self.volume.lock();
        let used = self.used.load(Ordering::Relaxed);
        // Preallocated space is usable only if the file system overwrites in place.
        let held = if volume.writes_in_place {
            self.preallocation.allocated_bytes()
        } else {
            self.high_water_bytes()
        };
        let on_volume = volume.free_bytes.saturating_add(held.saturating_sub(used));
        FreeSpace::of(
            on_volume,
            used,
            self.limit_max,
            owed,
            reserve_bytes,
            self.retry.is_waiting(),
        )
    }

    /// The environment's directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The file's size up to the last page that the newest transaction uses.
    fn high_water_bytes(&self) -> u64 {
        let page_bytes = u64::from(self.env.unnamed_database_stat().page_size);
        (self.env.info().last_page_number as u64 + 1) * page_bytes
    }

    /// Preallocates space for a transaction of about `bytes` that is exempt from the quota.
    pub fn preallocate_ignoring_quota(&self, bytes: u64) -> Result<(), Failure> {
        self.preallocate(bytes, false).map(drop)
    }

    /// Preallocates file space for a transaction of about `bytes`, so that a full volume is
    /// detected here and not in the middle of a write. Returns whether the space is guaranteed. If
    /// `must` is false, a full volume is not an error, because the transaction may free space
    /// itself.
    fn preallocate(&self, bytes: u64, must: bool) -> Result<bool, Failure> {
        if planted(Bug::ShortWriteFatal) {
            return Ok(false);
        }
        let claimed = self.high_water_bytes();
        let limit = self.env.info().map_size as u64;
        match self.preallocation.allocate(claimed + 3 * bytes, limit, || {
            self.refresh_volume().free_bytes
        }) {
            Ok(taken) => {
                let mut volume = self.volume.lock();
                volume.free_bytes = volume.free_bytes.saturating_sub(taken.bytes);
                Ok(taken.is_whole && volume.writes_in_place)
            }
            Err(error) if is_full(&error) => {
                // The file cannot grow, but deleted rows may have left free pages in it. If there
                // are enough, try the transaction. It will fail if LMDB cannot reuse those pages.
                let inside = self
                    .preallocation
                    .allocated_bytes()
                    .saturating_sub(self.used.load(Ordering::Relaxed));
                if !must || inside > bytes + bytes / 2 + UNUSED_BYTES_MIN {
                    Ok(false)
                } else {
                    Err(Failure::DiskFull)
                }
            }
            Err(error) => Err(Failure::Fatal(Error::io(
                "allocating space in",
                &self.path,
                &error,
            ))),
        }
    }

    /// Classifies a transaction's error. `covered` means that the transaction was sure to fit in
    /// the preallocated space.
    ///
    /// A volume that fills up during a write cuts the write short, which LMDB reports as `EIO`.
    /// `EIO` therefore counts as a full disk if `covered` is false and the volume really is full.
    /// The retry redoes the whole transaction and rewrites every page, so it never just repeats a
    /// failed sync.
    fn classify_error(&self, error: heed::Error, covered: bool) -> Failure {
        match &error {
            heed::Error::Mdb(MdbError::MapFull) => Failure::Full,
            heed::Error::Io(e) if is_full(e) => Failure::DiskFull,
            heed::Error::Io(e) if is_eio(e) && !covered && self.is_out_of_space() => {
                Failure::DiskFull
            }
            _ => Failure::Fatal(Error::lmdb("writing", &self.path, &error)),
        }
    }

    /// Whether the volume is full, or at least too full to extend this file.
    fn is_out_of_space(&self) -> bool {
        !planted(Bug::ShortWriteFatal)
            && (is_volume_full(self.refresh_volume()) || self.preallocation.is_unable_to_extend())
    }
}

/// The LMDB map size for a quota of `limit` bytes, with headroom for transactions that free pages
/// once the quota is exhausted.
fn map_size_for(limit: u64) -> u64 {
    (limit + limit / 8 + (1 << 20)).next_multiple_of(1 << 20)
}

/// Whether the volume has so little free space that it explains a short write.
fn is_volume_full(volume: Volume) -> bool {
    volume.free_bytes < FULL_BELOW_BYTES.min(volume.total_bytes / FULL_BELOW_PART)
}

/// Whether the error is `EIO`. LMDB reports it for a short write, and the system reports it for a
/// failed write.
fn is_eio(error: &std::io::Error) -> bool {
    rustix::io::Errno::from_io_error(error) == Some(rustix::io::Errno::IO)
}

fn live_bytes<const N: usize>(tables: [Table; N], txn: &RoTxn) -> Result<u64, heed::Error> {
    let mut bytes = 0;
    for table in tables {
        let stat = table.stat(txn)?;
        let pages = stat.branch_pages + stat.leaf_pages + stat.overflow_pages;
        bytes += pages as u64 * u64::from(stat.page_size);
    }
    Ok(bytes)
}

fn open_env(path: &Path, map_bytes: u64, flags: EnvFlags) -> Result<Env<WithoutTls>, Error> {
    // Wait for LMDB to close this environment: a state that was just dropped may still have it
    // open.
    if let Some(closing) = heed::env_closing_event(path) {
        closing.wait_timeout(Duration::from_secs(2));
    }
    let mut options = EnvOpenOptions::new().read_txn_without_tls();
    options
        .map_size(map_bytes as usize)
        .max_dbs(3)
        .max_readers(READERS_MAX);
    // SAFETY: the directory's lock keeps other processes away, heed refuses to open the environment
    // twice in this process, and nobody else changes the file except to extend it. A flag that
    // weakens LMDB's syncing is set only on a temporary environment, which is discarded after a
    // crash.
    unsafe { options.flags(EnvFlags::NO_READ_AHEAD | flags).open(path) }
        .map_err(|e| Error::lmdb("opening", path, &e))
}

/// Creates an environment under a temporary name, and renames it to `path` after its first commit.
/// An environment without a commit counts as corrupt, so a crash must not leave one at `path`.
fn create(path: &Path, identity: &Identity) -> Result<(), Error> {
    let fresh = PathBuf::from(format!("{}.new", path.display()));
    init_environment(&fresh, identity, EnvFlags::empty())?;
    rename_durably(&fresh, path)
}

/// Creates an environment with its tables, replacing anything at `path`.
fn init_environment(path: &Path, identity: &Identity, flags: EnvFlags) -> Result<(), Error> {
    let io = |e: std::io::Error| Error::io("making", path, &e);
    let lmdb = |e: heed::Error| Error::lmdb("making", path, &e);
    if path.exists() {
        fs::remove_dir_all(path).map_err(io)?;
    }
    fs::create_dir_all(path).map_err(io)?;
    let env = open_env(path, 1 << 20, flags)?;
    let txn = env.write_txn().map_err(lmdb)?;
    env.create_databases_and_commit(txn, |opener, txn| {
        opener.create_database::<Bytes, Bytes>(txn, Some(ROWS))?;
        opener.create_database::<Bytes, Bytes>(txn, Some(IN_LOG))?;
        let meta = opener.create_database::<Bytes, Bytes>(txn, Some(META))?;
        meta.put(txn, owner::OWNER_KEY, &owner::encode(identity))?;
        Ok(CommitOrAbort::<(), ()>::Commit(()))
    })
    .map(drop)
    .map_err(lmdb)
}

/// Durably renames the directory `from`, which must not be open, to `to`.
pub(crate) fn rename_durably(from: &Path, to: &Path) -> Result<(), Error> {
    sync_dir(from)?;
    fs::rename(from, to).map_err(|e| Error::io("making", to, &e))?;
    sync_dir(to.parent().unwrap_or(to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_with_almost_no_free_space_counts_as_full() {
        let volume = |free_bytes, total_bytes| Volume {
            free_bytes,
            total_bytes,
            ..Volume::default()
        };
        assert!(is_volume_full(volume((2 << 20) - 1, 400 << 20)));
        assert!(
            !is_volume_full(volume(5 << 20, 400 << 20)),
            "a disk that fails"
        );
        assert!(
            !is_volume_full(volume(1 << 20, 8 << 20)) && is_volume_full(volume(1 << 16, 8 << 20))
        );
    }
}
