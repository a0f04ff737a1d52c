//! Waits for a shutdown signal: SIGINT, SIGTERM and, optionally, SIGHUP.

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::Failure;

pub(super) fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind)
        .map_err(|error| Failure::new(format!("failed to install a signal handler: {error}"), ""))
}

/// Waits for the request to stop.
pub(super) struct Stop {
    interrupt: Signal,
    terminate: Signal,
    /// Only for who ends with its terminal.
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

    /// For what a terminal leaves behind when it is closed.
    #[cfg(feature = "node")]
    pub(super) fn with_hangup() -> Result<Self, Failure> {
        Ok(Self {
            hangup: Some(listen(SignalKind::hangup())?),
            ..Self::listen()?
        })
    }

    /// Returns when one of the signals came. Cancel safe.
    pub(super) async fn asked(&mut self) {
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
