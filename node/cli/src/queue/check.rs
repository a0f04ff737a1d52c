//! Shows warnings about a queue's forward rules, routes and pending copies.

use quorate_client::Queues;

use crate::output::warn;

/// Prints them on standard error. They are advice, so a failure to get them is no error.
pub(crate) async fn warn_about(queues: &Queues, name: &str) {
    queues.check(name).await.unwrap_or_default().warnings.iter().for_each(|warning| warn(warning));
}
