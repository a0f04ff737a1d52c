//! Runs blocking disk I/O and reports free disk space. In simulation the I/O runs inline, in
//! virtual time.

use std::path::Path;
use std::thread;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The name of the threads for CPU-heavy work. These threads get a large stack, because compiling a
/// deeply nested schema needs one.
pub const WORK_THREAD: &str = "quorate-work";

/// Runs the actors that block in disk calls.
pub trait DiskRunner: Send + Sync + 'static {
    /// Runs `actor` until it ends. An actor may block in disk calls. It awaits only its own job
    /// channel, another store (the log or the state) and [`pause`](DiskRunner::pause).
    fn run(&self, name: &str, actor: BoxFuture<'static, ()>) -> Running;

    /// Completes after `d`. The pause may block the thread, so only a disk actor may await it.
    fn pause(&self, d: Duration) -> BoxFuture<'static, ()>;

    /// Queries the file system that holds `path`. Reports no free space if the query fails, so that
    /// no new data is accepted.
    fn volume(&self, path: &Path) -> Volume {
        match stat_volume(path) {
            Ok(volume) => volume,
            Err(error) => {
                tracing::warn!(%error, path = %path.display(), "cannot determine free disk space");
                Volume::default()
            }
        }
    }
}

/// A file system's free space and properties.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Volume {
    /// Bytes available to this user.
    pub free_bytes: u64,
    /// The total size in bytes. 0 means that the query failed.
    pub total_bytes: u64,
    /// Whether the file system is mounted read-only.
    pub is_read_only: bool,
    /// Whether the file system overwrites blocks in place. On a copy-on-write file system each
    /// write needs new blocks, so preallocation does not help on a full volume.
    pub writes_in_place: bool,
    /// Whether the file system is a tmpfs, on which synced data does not survive a power loss.
    pub is_in_memory: bool,
    /// Whether this is a network file system, on which LMDB's memory map and locks are not safe.
    pub is_remote: bool,
}

/// The magic numbers of copy-on-write file systems: btrfs, ZFS, bcachefs.
const COPY_ON_WRITE: [u64; 3] = [0x9123_683E, 0x2FC1_2FC1, 0xCA45_1A4E];
const TMPFS: u64 = 0x0102_1994;
/// The magic numbers of network file systems: NFS, SMB, SMB2, CIFS, CephFS.
const REMOTE: [u64; 5] = [0x6969, 0x517B, 0xFE53_4D42, 0xFF53_4D42, 0x00C3_6400];

fn stat_volume(path: &Path) -> rustix::io::Result<Volume> {
    let stat = rustix::fs::statvfs(path)?;
    let magic = rustix::fs::statfs(path)?.f_type as u64;
    Ok(Volume {
        free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        is_read_only: stat.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY),
        writes_in_place: !COPY_ON_WRITE.contains(&magic),
        is_in_memory: magic == TMPFS,
        is_remote: REMOTE.contains(&magic),
    })
}

/// The owning handle of a running actor.
pub struct Running(Kind);

enum Kind {
    Thread {
        ended: oneshot::Receiver<()>,
        thread: thread::JoinHandle<()>,
    },
    Task(JoinHandle<()>),
    /// The thread could not be started, so the actor was dropped. The actor's callers see a closed
    /// store.
    None,
}

impl Running {
    /// Waits until the actor has ended.
    pub async fn join(self) {
        match self.0 {
            Kind::Thread { ended, thread } => {
                // Ignore the error: a dropped sender also means that the thread is exiting. Either
                // way, the blocking `join` below returns quickly.
                let _ = ended.await;
                if thread.join().is_err() {
                    tracing::error!("a disk I/O task panicked");
                }
            }
            Kind::Task(task) => {
                if let Err(error) = task.await {
                    tracing::error!(%error, "a disk I/O task did not shut down cleanly");
                }
            }
            Kind::None => {}
        }
    }
}

/// Runs each actor on its own thread. Real nodes use this runner.
#[derive(Debug, Clone, Copy, Default)]
pub struct Threads;

impl DiskRunner for Threads {
    fn run(&self, name: &str, actor: BoxFuture<'static, ()>) -> Running {
        let (tell, ended) = oneshot::channel();
        let work = move || {
            pollster::block_on(actor);
            let _ = tell.send(());
        };
        let mut builder = thread::Builder::new().name(name.to_owned());
        if name == WORK_THREAD {
            builder = builder.stack_size(16 << 20);
        }
        match builder.spawn(work) {
            Ok(thread) => Running(Kind::Thread { ended, thread }),
            Err(error) => {
                tracing::error!(%error, name, "failed to start a disk I/O thread");
                Running(Kind::None)
            }
        }
    }

    fn pause(&self, d: Duration) -> BoxFuture<'static, ()> {
        #[expect(
            clippy::disallowed_methods,
            reason = "the one place: a simulation answers instead"
        )]
        Box::pin(async move { thread::sleep(d) })
    }
}

/// Runs each actor as a task on the current runtime. Used in simulation, where a disk call takes no
/// virtual time.
#[derive(Debug, Clone, Copy, Default)]
pub struct Inline;

impl DiskRunner for Inline {
    fn run(&self, _name: &str, actor: BoxFuture<'static, ()>) -> Running {
        Running(Kind::Task(tokio::spawn(actor)))
    }

    fn pause(&self, d: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(d))
    }
}
