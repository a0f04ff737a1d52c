//! Enforces the handler timeout and warns about slow or blocking handlers.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::time::Duration;

use tokio::time::Instant;

use super::handled::Handled;

/// A slow handler causes a warning after this long, and again each time its run time doubles.
const WARN_AFTER: Duration = Duration::from_secs(60);
/// A handler that runs this long without an `await` delays other tasks, including its own lease
/// renewal.
const BLOCKED: Duration = Duration::from_millis(500);

/// Runs a handler, and fails it if it exceeds `timeout`.
pub(super) async fn run_with_timeout(
    timeout: Option<Duration>,
    work: impl Future<Output = Handled>,
) -> Handled {
    let begun = Instant::now();
    let mut work = pin!(warn_if_blocking(work));
    let mut warn_after = WARN_AFTER;
    loop {
        let next = timeout.map_or(warn_after, |timeout| timeout.min(warn_after));
        if let Ok(handled) = tokio::time::timeout_at(begun + next, &mut work).await {
            return handled;
        }
        if let Some(timeout) = timeout.filter(|timeout| *timeout <= next) {
            return Handled::Fail(format!("the handler took longer than {timeout:?}"));
        }
        tracing::warn!("handler still running after {next:?}; set Worker::timeout to limit it");
        warn_after *= 2;
    }
}

/// Warns once if the handler blocks its thread.
async fn warn_if_blocking<R>(work: impl Future<Output = R>) -> R {
    let mut work = pin!(work);
    let mut warned = false;
    poll_fn(|cx| {
        let begun = Instant::now();
        let polled = work.as_mut().poll(cx);
        let took = begun.elapsed();
        if took >= BLOCKED && !warned {
            warned = true;
            tracing::warn!(
                "handler blocked its thread for {took:?}, delaying other tasks: \
                 move blocking work to a separate thread"
            );
        }
        polled
    })
    .await
}
