//! Creates a subscription (a consumer group) on a queue and records the call. The result is checked
//! later, by replaying the Raft log against a reference model.

use quorate_client::{Start, SubscriptionSettings};

use crate::history::Answer;
use crate::workload::context::Cx;

/// Creates the subscription at the end of the queue.
pub(crate) async fn call(
    cx: &Cx,
    queue: &str,
    name: &str,
    settings: &SubscriptionSettings,
) -> Result<(), Answer> {
    let subs = cx.client.subscriptions(queue);
    // Avoid `Earliest`. Ticks delete the messages that the other subscriptions have finished, so
    // the earliest position depends on timing.
    let start = Start::Latest;
    cx.management_call(
        queue,
        "create_subscription",
        subs.create(name, settings, start),
    )
    .await
}
