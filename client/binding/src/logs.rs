//! Collects the Rust client's warnings for the host language's logger.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::{Level, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::SubscriberExt as _;

/// Maximum buffered lines. The oldest are dropped.
const LINES_MAX: usize = 256;

#[derive(Clone, Default)]
pub(crate) struct Logs(Arc<(Mutex<VecDeque<String>>, Notify)>);

impl Logs {
    pub(crate) fn subscriber(&self) -> impl Subscriber + use<> {
        let logs = self.clone();
        let lines = tracing_subscriber::fmt()
            .with_writer(move || logs.clone())
            .with_ansi(false);
        // Spans are kept because a handler's span identifies the message.
        let wanted = filter_fn(|of| {
            of.target().starts_with("quorate") && (of.is_span() || *of.level() <= Level::WARN)
        });
        lines
            .without_time()
            .with_level(false)
            .with_target(false)
            .finish()
            .with(wanted)
    }

    pub(crate) fn take(&self) -> VecDeque<String> {
        std::mem::take(&mut self.0.0.lock())
    }

    pub(crate) async fn wait_for_lines(&self) {
        self.0.1.notified().await;
    }
}

impl io::Write for Logs {
    /// Buffers one log line: the tracing subscriber writes each event in a single call.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut lines = self.0.0.lock();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        lines.push_back(String::from_utf8_lossy(line).trim().to_owned());
        self.0.1.notify_one();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
