//! Warns once when no node accepts connections, since the client otherwise retries silently until
//! its timeout.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_client::{BoxedIo, Connector, TcpConnector};
use tokio::time::Instant;

use crate::output::warn;

/// Delay before the warning, since a node may be about to start listening.
const WARN_AFTER: Duration = Duration::from_secs(1);

/// A plain TCP connector that prints one warning if no connection succeeds within `WARN_AFTER`.
pub(crate) struct WaitNotice {
    since: Instant,
    /// Set once a connection has succeeded or the warning was printed; no warning follows after
    /// that.
    is_known: Arc<AtomicBool>,
    timeout: Duration,
}

impl WaitNotice {
    /// Creates the connector. `timeout` is the client's request timeout, which the warning
    /// mentions.
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            since: Instant::now(),
            is_known: Arc::default(),
            timeout,
        }
    }
}

impl Connector for WaitNotice {
    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<BoxedIo>> {
        let connecting = TcpConnector.connect(host, port);
        let is_known = Arc::clone(&self.is_known);
        let silent_until = self.since + WARN_AFTER;
        let to = format!("{host}:{port}");
        let timeout = humantime::format_duration(self.timeout);
        Box::pin(async move {
            let connected = connecting.await;
            let why = connected.as_ref().err().map(ToString::to_string);
            if (why.is_none() || Instant::now() >= silent_until)
                && !is_known.swap(true, Ordering::Relaxed)
                && let Some(why) = why
            {
                let advice = "Is a cluster running there? `quorate dev` starts one";
                warn(&format!(
                    "cannot connect to {to}: {why}; retrying for {timeout} (--timeout). {advice}"
                ));
            }
            connected
        })
    }
}
