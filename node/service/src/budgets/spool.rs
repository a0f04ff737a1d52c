//! Spools uploads (partially received messages) to the data directory when they do not fit in
//! memory.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use quorate_budget::upload::{BLOCK_BYTES, Spool, SpoolResult};
use quorate_storage::disk::DiskRunner;
use quorate_storage::spool::SpoolFile;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// The limit on queued disk reads and writes. Cancelled uploads leave theirs in the queue, which
/// could otherwise grow without bound.
const QUEUED_JOBS_MAX: usize = 8;

type Job = Box<dyn FnOnce(&mut SpoolFile) + Send>;

/// A spool file, and the thread that reads and writes it.
pub struct DiskSpool {
    runner: Arc<dyn DiskRunner>,
    directory: PathBuf,
    reserve_bytes: u64,
    /// Sends jobs to the disk thread, which starts with the first job and ends when this is
    /// dropped.
    jobs: OnceLock<mpsc::UnboundedSender<Job>>,
    queue_slots: Arc<Semaphore>,
}

impl DiskSpool {
    /// A spool in `directory`, which leaves `reserve_bytes` of its volume free.
    pub fn new(runner: Arc<dyn DiskRunner>, directory: PathBuf, reserve_bytes: u64) -> Self {
        Self {
            runner,
            directory,
            reserve_bytes,
            jobs: OnceLock::new(),
            queue_slots: Arc::new(Semaphore::new(QUEUED_JOBS_MAX)),
        }
    }

    fn start_thread(&self) -> mpsc::UnboundedSender<Job> {
        #[expect(
            clippy::disallowed_methods,
            reason = "a job holds one of `queue_slots`, or is an upload's one removal"
        )]
        let (sender, mut jobs) = mpsc::unbounded_channel::<Job>();
        let mut file = SpoolFile::new(self.directory.clone(), BLOCK_BYTES);
        let actor = async move {
            while let Some(job) = jobs.recv().await {
                job(&mut file);
            }
        };
        self.runner.run("quorate-spool", Box::pin(actor));
        sender
    }

    async fn run_on_disk_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut SpoolFile) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let slot = Arc::clone(&self.queue_slots).acquire_owned().await;
        let (reply, result) = oneshot::channel();
        let jobs = self.jobs.get_or_init(|| self.start_thread());
        let _ = jobs.send(Box::new(move |file| {
            let _ = reply.send(work(file).inspect_err(log_spool_error));
            drop(slot);
        }));
        result.await.map_err(io::Error::other)?
    }
}

fn log_spool_error(error: &io::Error) {
    tracing::warn!(%error, "cannot keep a partially received message on disk");
}

impl Spool for DiskSpool {
    fn free_bytes(&self) -> u64 {
        let volume = self.runner.volume(&self.directory);
        volume.free_bytes.saturating_sub(self.reserve_bytes)
    }

    fn append(&self, upload: u64, blocks: Vec<u8>) -> SpoolResult<'_, ()> {
        Box::pin(self.run_on_disk_thread(move |file| file.append(upload, &blocks)))
    }

    fn read(&self, upload: u64, capacity: usize) -> SpoolResult<'_, Vec<u8>> {
        Box::pin(self.run_on_disk_thread(move |file| {
            let mut buffer = Vec::with_capacity(capacity);
            file.read(upload, &mut buffer).map(|()| buffer)
        }))
    }

    fn remove(&self, upload: u64) {
        if let Some(jobs) = self.jobs.get() {
            let _ = jobs.send(Box::new(move |file| {
                file.remove(upload)
                    .unwrap_or_else(|error| log_spool_error(&error));
            }));
        }
    }
}
