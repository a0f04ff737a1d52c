//! The state machine's rows for one shard. They are stored in LMDB, except for recent changes,
//! which are held in sorted in-memory maps called overlays.
//!
//! Reads check the levels from newest to oldest: the current entry's writes, the active overlay,
//! the frozen overlay being flushed, and the disk. A flush freezes the active overlay and waits
//! until the entries that produced it are durable in the log. It then writes the overlay and the
//! last applied log id in one synced transaction. The on-disk state therefore always corresponds to
//! an entry in the log.
//!
//! A flush starts when the active overlay exceeds its size limit, or on a call to [`State::flush`].
//! This module has no timer: the node makes that call about once a second.

pub(crate) mod applied;
mod arrive;
mod bodies;
pub(crate) mod changes;
pub(crate) mod chunk;
mod compact;
mod decompressed;
mod flush;
mod fresh;
mod gaps;
pub(crate) mod in_log;
mod install;
mod job;
mod key;
mod merge;
mod options;
mod overlay;
mod reader;
pub(crate) mod row;
mod scrub;
mod shared;
mod snapshot;
mod writer;

#[cfg(test)]
mod install_tests;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upkeep_tests;

pub use crate::map::MapSize;
pub use applied::Applied;
pub use changes::Changes;
pub use install::{Arrived, Installer};
pub use options::StateOptions;
pub use reader::StateReader;
pub use scrub::Scrub;
pub use snapshot::{Chunk, Chunks, Cursor, Snapshot};
pub use writer::StateWriter;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RecursiveRwLock};
use quorate_simpoint::{Bug, planted};
use tokio::sync::{mpsc, oneshot, watch};

use crate::data_dir::DataDir;
use crate::disk::{DiskRunner, Running, Volume};
use crate::error::Error;
use crate::log::{Log, LogId, ShardId};
use crate::map::Map;
use crate::space::{FreeSpace, Owed, Quota};
use bodies::Bodies;
use job::Job;
use shared::{Core, Levels, map_bytes_for_bodies};

/// The state of one shard. Cheap to clone.
#[derive(Clone)]
pub struct State {
    core: Arc<Core>,
    jobs: mpsc::UnboundedSender<Job>,
    actor: Arc<Mutex<Option<Running>>>,
}

impl State {
    /// Opens the state of `log`'s shard as of its last flush, or an empty one, and starts its flush
    /// actor.
    ///
    /// # Errors
    /// - [`Error::Corrupt`], also if the log was purged beyond the state's last applied entry, or
    ///   lacks records that rows point to.
    /// - [`Error::Foreign`], [`Error::NewerFormat`], [`Error::Identity`], [`Error::Disk`].
    pub fn open(
        dir: &DataDir,
        log: &Log,
        options: StateOptions,
        runner: &Arc<dyn DiskRunner>,
    ) -> Result<State, Error> {
        let shard = log.shard();
        let generation = dir.state_generation(shard)?;
        dir.remove_other_states(shard, generation)?;
        let path = dir.state_path(shard, generation);
        let map = Arc::new(Map::open(&path, &dir.owner()?, options.map, runner)?);
        let (applied, needed, disk_rows) = {
            let view = map.view()?;
            let rows = map
                .rows
                .len(view.txn())
                .map_err(|e| Error::lmdb("reading", &path, &e))?;
            (
                applied::load(&map, view.txn())?,
                in_log::load(&map, view.txn(), log)?,
                rows,
            )
        };
        if log.purged().map(|id| id.index) > applied.last.map(|id| id.index) {
            let what = format!(
                "the log was purged up to {:?}, but the state is only at {:?}",
                log.purged(),
                applied.last
            );
            return Err(Error::corrupt(path.display().to_string(), what));
        }
        let core = Arc::new(Core {
            shard,
            dir: dir.clone(),
            log: log.clone(),
            runner: Arc::clone(runner),
            options,
            levels: RecursiveRwLock::new(Levels {
                flushed: applied.last,
                applied,
                needed,
                disk_rows,
                ..Levels::new(map)
            }),
            gaps: Mutex::default(),
            changes: Mutex::default(),
            decompressed: Default::default(),
            stopped: OnceLock::new(),
            bodies: Bodies::new(log.clone()),
            held: Mutex::default(),
            owed: AtomicU64::new(map_bytes_for_bodies(needed.bytes)),
            unflushed: AtomicU64::new(0),
            flushes: watch::Sender::new(0),
            arrivals: AtomicU64::new(0),
        });
        #[expect(
            clippy::disallowed_methods,
            reason = "callers wait for what they asked, and apply waits above the quota"
        )]
        let (jobs, queue) = mpsc::unbounded_channel();
        let actor = flush::run(Arc::clone(&core), queue, Arc::clone(runner));
        let actor = runner.run(&format!("quorate-state-{shard}"), Box::pin(actor));
        Ok(State {
            core,
            jobs,
            actor: Arc::new(Mutex::new(Some(actor))),
        })
    }

    /// The last applied entry and membership, which may not be flushed yet.
    pub fn applied(&self) -> Applied {
        self.core.levels.read().applied.clone()
    }

    /// The last entry whose effect is on disk.
    pub fn flushed(&self) -> Option<LogId> {
        self.core.levels.read().flushed
    }

    /// The first log index that must not be purged. Records are needed for the message bodies that
    /// rows on disk or outgoing snapshots point to, and to replay the entries after
    /// [`State::flushed`] on restart.
    pub fn needed_from(&self) -> u64 {
        let held = self.core.held.lock();
        let levels = self.core.levels.read();
        let unflushed = levels.flushed.map_or(0, |id| id.index + 1);
        let rows = levels
            .needed
            .from
            .filter(|_| !planted(Bug::PurgeIgnoresBodies));
        let others = rows.into_iter().chain(held.keys().copied());
        others.fold(unflushed, u64::min)
    }

    /// The size of the unflushed rows, as counted towards the flush threshold.
    pub fn unflushed_bytes(&self) -> u64 {
        let levels = self.core.levels.read();
        levels.active.memory_bytes()
            + levels
                .frozen
                .as_ref()
                .map_or(0, |(frozen, _)| frozen.memory_bytes())
    }

    /// The total size of the message bodies that are stored in the log for rows on disk, in bytes.
    pub fn bytes_in_log(&self) -> u64 {
        self.core.levels.read().needed.bytes
    }

    /// Copies message bodies from the log records up to `upto` into their rows, as far as space
    /// allows, so that those records can be purged. Records that an outgoing snapshot references
    /// cannot be purged until the snapshot has been sent.
    ///
    /// # Errors
    /// As [`flush`](State::flush), and [`Error::Corrupt`].
    pub async fn bring_in(&self, upto: u64) -> Result<(), Error> {
        let mut more = true;
        while more {
            let (done, wait) = oneshot::channel();
            self.send(Job::BringIn { upto, done })?;
            more = wait.await.unwrap_or_else(|_| Err(self.stop_reason()))?;
        }
        Ok(())
    }

    /// Waits while the unflushed rows exceed their size limit; call it before applying each entry.
    /// Returns at once if the state has stopped.
    pub async fn ready(&self) {
        loop {
            let mut flushes = self.core.flushes.subscribe();
            let held = self.core.levels.read().active.memory_bytes();
            if held <= 2 * self.core.options.flush_bytes || self.core.stopped.get().is_some() {
                return;
            }
            // Cannot fail: this handle owns the sender.
            let _ = flushes.changed().await;
        }
    }

    /// Flushes everything applied before the call, and returns the last flushed entry.
    ///
    /// # Errors
    /// Why the state or its log stopped.
    pub async fn flush(&self) -> Result<Option<LogId>, Error> {
        let (done, wait) = oneshot::channel();
        self.send(Job::Flush(Some(done)))?;
        wait.await.unwrap_or_else(|_| Err(self.stop_reason()))
    }

    /// Copies the rows into a new file and removes the old one, which returns its free pages to the
    /// file system. Reads continue meanwhile, and entries can be applied until the overlays are
    /// full. After a crash, the state is complete in either the old file or the new one.
    ///
    /// # Errors
    /// [`Error::NotCompacted`], [`Error::Corrupt`], or why the state stopped.
    pub async fn compact(&self) -> Result<(), Error> {
        self.flush().await?;
        let (done, wait) = oneshot::channel();
        self.send(Job::Compact(done))?;
        wait.await.unwrap_or_else(|_| Err(self.stop_reason()))
    }

    /// Verifies about one more MiB of the log and the state, continuing from `so_far`. Finding
    /// corruption stops the state, as it does in any other read.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Disk`], or why the state stopped.
    pub async fn scrub(&self, so_far: Scrub) -> Result<Scrub, Error> {
        let (done, wait) = oneshot::channel();
        self.send(Job::Scrub { so_far, done })?;
        wait.await.unwrap_or_else(|_| Err(self.stop_reason()))
    }

    /// The size of the state's file up to the last page that was ever used, in bytes. Subtracting
    /// the used bytes of [`quota`](State::quota) gives the size of the free pages.
    pub fn file_bytes(&self) -> u64 {
        self.core.map().file_bytes()
    }

    /// Whether a flush is waiting for space or for the LMDB map to grow. Either wait may last until
    /// all outgoing snapshots have ended.
    pub fn is_held_up(&self) -> bool {
        self.core.map().is_write_blocked()
    }

    /// The data directory that holds the state.
    pub fn data_dir(&self) -> &std::path::Path {
        self.core.dir.path()
    }

    /// The shard that this state belongs to.
    pub fn shard(&self) -> ShardId {
        self.core.shard
    }

    /// The state's quota usage. Its `owed_bytes` include unflushed rows and all message bodies in
    /// the log, which may have to be copied into the state.
    pub fn quota(&self) -> Quota {
        self.core
            .map()
            .quota(self.core.owed.load(Ordering::Relaxed))
    }

    /// The state's free space, as of the last [`look`](State::look).
    pub fn room(&self) -> FreeSpace {
        let core = &self.core;
        let owed = Owed {
            volume_bytes: core.unflushed.load(Ordering::Relaxed),
            quota_bytes: core.owed.load(Ordering::Relaxed),
        };
        core.map().free_space(owed, core.options.reserve_bytes)
    }

    /// Refreshes the volume's status. May block, so only disk actors may call it.
    pub fn look(&self) -> Volume {
        self.core.map().refresh_volume()
    }

    /// Makes writes that lack disk space fail with [`Error::Closed`] instead of waiting. Call it
    /// when the node is about to stop.
    pub fn stop_waiting_for_space(&self) {
        self.core.map().stop_waiting_for_space();
    }

    /// Flushes, then stops. The files can be opened again when the last clone is gone.
    ///
    /// # Errors
    /// As [`flush`](State::flush). The state is closed regardless.
    pub async fn close(self) -> Result<(), Error> {
        let flushed = self.flush().await;
        self.abandon().await;
        flushed.map(drop)
    }

    /// Stops without flushing, discarding everything applied since the last flush.
    pub async fn abandon(self) {
        // Fails only if the actor has already stopped.
        let _ = self.jobs.send(Job::Close);
        let actor = self.actor.lock().take();
        if let Some(actor) = actor {
            actor.join().await;
        }
    }

    fn send(&self, job: Job) -> Result<(), Error> {
        self.core.check()?;
        self.jobs.send(job).map_err(|_| self.stop_reason())
    }

    fn stop_reason(&self) -> Error {
        self.core.check().err().unwrap_or(Error::Closed)
    }
}
