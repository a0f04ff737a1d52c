//! The Raft log of one replica, in a sequence of segment files with a single writer.
//!
//! ```text
//! log/owner        the node that owns the log
//! log/segment-<n>  batches of records: see batch, segment
//! ```
//!
//! Appends that arrive while a batch is being written share the next batch (group
//! commit), which costs one synchronous write. A record is readable when [`Log::append`] returns,
//! and durable when its `done` callback is called. Only [`Log::save_vote`] and
//! [`Log::truncate_after`] wait for the disk. Purging frees whole segments, which are reused.

mod api;
mod batch;
mod claim;
mod files;
mod free_space;
mod head;
mod index;
mod job;
mod live;
mod memory;
mod open_files;
mod options;
mod pages;
mod read;
pub mod record;
mod recover;
mod segment;
mod shared;
mod summary;
mod survey;
mod types;
mod work;
mod writer;

#[cfg(test)]
mod damage_tests;
#[cfg(test)]
mod format_tests;
#[cfg(test)]
mod free_space_tests;
#[cfg(test)]
mod reuse_tests;
#[cfg(test)]
mod summary_tests;
#[cfg(test)]
mod tests;

pub use files::SegmentSize;
pub use options::LogOptions;
pub use shared::Meters;
pub use types::{Kind, LogId, Record, ShardId, Vote};

use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, watch};
use twox_hash::XxHash3_64;

use crate::data_dir::DataDir;
use crate::disk::{DiskRunner, Running};
use crate::error::Error;
use crate::identity::Identity;
use files::Files;
use free_space::LogSpace;
use job::Job;
use memory::Memory;
use recover::Recovered;
use shared::Core;
use writer::Writer;

/// The log of a replica. Cheap to clone. Only one caller at a time, Raft's task, may change it.
#[derive(Clone)]
pub struct Log {
    core: Arc<Core>,
    jobs: mpsc::UnboundedSender<Job>,
    writer: Arc<Mutex<Option<Running>>>,
}

impl Log {
    /// Opens the log of `shard` in `dir`, creating it for a new node, and starts its writer. After
    /// the first successful open, a missing log is reported as [`Error::Amnesia`].
    ///
    /// # Errors
    /// - [`Error::Identity`] if the directory has no owner.
    /// - [`Error::Foreign`] or [`Error::OtherShard`] if the log belongs to another node or shard.
    /// - [`Error::Amnesia`], [`Error::Corrupt`], [`Error::NewerFormat`], [`Error::Disk`].
    pub fn open(
        dir: &DataDir,
        shard: ShardId,
        options: LogOptions,
        runner: &Arc<dyn DiskRunner>,
    ) -> Result<Log, Error> {
        let identity = dir.owner()?;
        let path = dir.log_path();
        let amnesia = |what: &str| Error::Amnesia {
            path: dir.path().to_owned(),
            node: identity.node_id,
            what: what.to_owned(),
        };
        if identity.voted && !path.exists() {
            return Err(amnesia("log/ is missing"));
        }
        let lock = claim::create_and_lock(&path, &identity)?;
        let open = open_files::OpenFiles::default();
        let Recovered {
            live,
            free,
            named,
            chain,
            head,
            index,
            torn,
        } = recover::recover(&path, shard, checksum_seed(&identity), &open)?;
        if identity.voted && live.last().is_none() {
            return Err(amnesia("the log directory contains no entries"));
        }
        let room = Arc::new(LogSpace::new(path.clone(), options.max_bytes, runner));
        let live = Arc::new(RwLock::new(live));
        let empty = Files::new(path, Arc::clone(&live), Arc::clone(&room), options.segment);
        let files = Files {
            open,
            free,
            named,
            torn,
            steady_bytes: options.steady_bytes,
            ..empty
        };
        files.publish_usage();
        let core = Arc::new(Core {
            shard,
            live,
            room,
            options,
            _lock: lock,
            memory: RwLock::new(Memory::new(&head, index)),
            durable: watch::Sender::new(head.last.map(|id| id.index)),
            stopped: OnceLock::new(),
            writing: 0.into(),
            queued: watch::Sender::new(0),
            meters: Meters::default(),
        });
        #[expect(
            clippy::disallowed_methods,
            reason = "the quota bounds the bytes of the jobs"
        )]
        let (jobs, queue) = mpsc::unbounded_channel();
        let mut writer = Writer::new(
            identity.node_id,
            Arc::clone(&core),
            files,
            chain,
            head,
            queue,
            Arc::clone(runner),
        );
        if !identity.voted {
            // Write an initial batch, so that an intact log always has one. A later start that
            // finds no batch then knows that data was lost.
            writer.begin()?;
            dir.mark_voted()?;
        }
        report_volume(&core, &dir.log_path());
        let writer = runner.run("quorate-log", Box::pin(writer::run(writer)));
        Ok(Log {
            core,
            jobs,
            writer: Arc::new(Mutex::new(Some(writer))),
        })
    }

    /// Makes writes that lack disk space fail with [`Error::Closed`] instead of waiting. Call it
    /// when the node is about to stop.
    pub fn stop_waiting_for_space(&self) {
        self.core.room.retry.cancel();
    }

    /// Completes the pending writes, then stops. Later calls fail with [`Error::Closed`]. The files
    /// can be reopened once all clones are dropped.
    pub async fn close(self) {
        // Fails only if the writer has already stopped.
        let _ = self.jobs.send(Job::Close);
        let writer = self.writer.lock().take();
        if let Some(writer) = writer {
            writer.join().await;
        }
    }
}

/// The seed of the batch checksums. It is unique to the directory, so that recovery cannot mistake
/// bytes in a message for a valid batch.
fn checksum_seed(identity: &Identity) -> u64 {
    XxHash3_64::oneshot_with_seed(
        identity.node_id,
        &[identity.cluster_id, identity.incarnation].concat(),
    )
}

/// Logs any shortcomings of the file system that holds the log.
fn report_volume(core: &Core, path: &std::path::Path) {
    let path = path.display();
    let volume = core.room.refresh_volume();
    if volume.is_remote {
        tracing::warn!(%path, "the data is on a network file system, which can corrupt it; use a block device");
    }
    if cfg!(not(target_os = "linux")) {
        tracing::warn!(
            "only Linux is supported for production: here, a power failure can lose confirmed writes"
        );
    }
    if volume.is_in_memory {
        tracing::warn!(%path, "the log is on tmpfs and will be lost when the machine stops");
    }
    if core
        .live
        .read()
        .last()
        .is_some_and(|last| !last.is_direct())
    {
        tracing::info!(%path, "direct I/O is unavailable; the log uses the page cache");
    }
}
