//! Requeues or discards parked (dead-lettered) messages.

use quorate_client::Selector;

use crate::history::Answer;
use crate::workload::context::Cx;

/// Redrives or discards the selected messages.
pub(crate) async fn call(
    cx: &Cx,
    queue: &str,
    name: &str,
    which: &Selector,
    redrive: bool,
    per_second: u32,
) -> Result<(), Answer> {
    let subs = cx.client.subscriptions(queue);
    let work = async {
        match redrive {
            true => subs.redrive(name, which, per_second).await,
            false => subs.discard(name, which, per_second).await,
        }
    };
    cx.management_call(queue, "unpark", work).await
}
