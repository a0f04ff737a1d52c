//! Runs long, blocking work on a dedicated thread.

use quorate_storage::disk::{DiskRunner, WORK_THREAD};
use tokio::sync::oneshot;

use crate::Service;

pub(crate) async fn run<T: Send + 'static>(
    runner: &dyn DiskRunner,
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (send, receive) = oneshot::channel();
    let running = runner.run(name, Box::pin(async move { drop(send.send(work())) }));
    let result = receive.await.ok();
    running.join().await;
    result
}

impl Service {
    /// Runs `work` on a new thread, so the caller has to limit concurrent calls. Returns `None` if
    /// the thread fails.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        run(self.0.proofs.passwords.runner(), WORK_THREAD, work).await
    }
}
