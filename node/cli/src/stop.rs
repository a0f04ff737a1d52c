//! Waits for a shutdown signal: SIGINT, SIGTERM and, optionally, SIGHUP.

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::Failure;

pub(super) fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind)
        .map_err(|error| Failure::new(format!("failed to install a signal handler: {error}"), ""))
}

/// Listens for shutdown signals.
pub(super) struct Stop {
    interrupt: Signal,
    terminate: Signal,
    /// Set only for commands that stop when their terminal closes.
    hangup: Option<Signal>,
}

impl Stop {
    pub(super) fn listen() -> Result<Self, Failure> {
        let [interrupt, terminate] = [SignalKind::interrupt(), SignalKind::terminate()].map(listen);
        Ok(Self {
            interrupt: interrupt?,
            terminate: terminate?,
            hangup: None,
        })
    }

    /// Also stops on SIGHUP, so that closing the terminal leaves nothing behind.
    #[cfg(feature = "node")]
    pub(super) fn with_hangup() -> Result<Self, Failure> {
        Ok(Self {
            hangup: Some(listen(SignalKind::hangup())?),
            ..Self::listen()?
        })
    }

    /// Waits for one of the signals. Cancel safe.
    pub(super) async fn requested(&mut self) {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = hangup => {}
        }
    }
}
