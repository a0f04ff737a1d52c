//! Changes the lease duration (visibility timeout) of a queue's subscription, using a
//! compare-and-set.

use std::time::Duration;

use quorate_client::SubscriptionSettings;

use crate::history::Answer;
use crate::workload::context::Cx;

/// Sets the lease duration, if the subscription exists.
pub(crate) async fn call(cx: &Cx, queue: &str, name: &str, lease_ms: u64) -> Result<(), Answer> {
    let subs = cx.client.subscriptions(queue);
    let work = async {
        let listed = subs.list().await?;
        let Some(sub) = listed.into_iter().find(|sub| sub.name == name) else {
            return Ok(0);
        };
        let lease = Some(Duration::from_millis(lease_ms));
        let settings = SubscriptionSettings {
            lease,
            ..sub.settings
        };
        subs.update(name, &settings, sub.revision).await
    };
    cx.management_call(queue, "update_subscription", work).await
}
