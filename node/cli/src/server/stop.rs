//! Handles SIGINT, SIGTERM and SIGHUP for a node, and bounds the shutdown time even if the disk
//! hangs.

use std::future::pending;
use std::time::Duration;

use quorate_storage::disk::{DiskRunner as _, Threads};
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::Failure;
use crate::stop::{Stop, listen};

/// A stopping node exits within this time, gracefully or not.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
/// Exit code when graceful shutdown times out.
const EXIT_SHUTDOWN_TIMEOUT: i32 = 6;

/// A node's shutdown signal. A dedicated thread listens for it, because all runtime threads may be
/// stuck in disk I/O.
pub(super) struct NodeStop {
    requested: CancellationToken,
}

impl NodeStop {
    /// Starts the thread that listens for signals. It calls `reload` at each SIGHUP.
    pub(super) async fn listen(reload: impl Fn() + Send + Sync + 'static) -> Result<Self, Failure> {
        let requested = CancellationToken::new();
        let (report, listening) = oneshot::channel();
        let stop = Self {
            requested: requested.clone(),
        };
        let listener = async move {
            match Stop::listen().and_then(|stop| Ok((stop, listen(SignalKind::hangup())?))) {
                Ok((stop, hangup)) => {
                    let _ = report.send(Ok(()));
                    requested
                        .run_until_cancelled(handle_signals_until_stop(stop, hangup, reload))
                        .await;
                    requested.cancel();
                }
                Err(failure) => _ = report.send(Err(failure)),
            }
        };
        let thread = async move {
            match Builder::new_current_thread().enable_io().build() {
                Ok(runtime) => runtime.block_on(listener),
                Err(error) => {
                    tracing::error!(%error, "failed to start the signal handling runtime")
                }
            }
        };
        // The thread ends when the token is cancelled or the process exits.
        drop(Threads.run("quorate-signals", Box::pin(thread)));
        listening
            .await
            .map_err(|_| Failure::new("failed to start the signal handling thread", ""))??;
        Ok(stop)
    }

    /// Waits for the shutdown signal. Cancel safe.
    pub(super) async fn requested(&self) {
        self.requested.cancelled().await;
    }
}

impl Drop for NodeStop {
    fn drop(&mut self) {
        self.requested.cancel();
    }
}

async fn handle_signals_until_stop(mut stop: Stop, mut hangup: Signal, reload: impl Fn()) {
    let reloading = async {
        while hangup.recv().await.is_some() {
            reload();
        }
        pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = stop.requested() => {}
        () = reloading => {}
    }
    start_exit_deadline();
}

/// Forces the process to exit after `SHUTDOWN_TIMEOUT`, since a hung disk could block shutdown
/// forever. The timer has its own thread, because all runtime threads may be waiting for that disk.
pub(super) fn start_exit_deadline() {
    let end = async {
        Threads.pause(SHUTDOWN_TIMEOUT).await;
        eprintln!(
            "quorate: graceful shutdown timed out after {} s because the disk is unresponsive; exiting now. \
             Acknowledged data is on the disks of a majority of the nodes",
            SHUTDOWN_TIMEOUT.as_secs()
        );
        std::process::exit(EXIT_SHUTDOWN_TIMEOUT);
    };
    drop(Threads.run("quorate-stop", Box::pin(end)));
}
