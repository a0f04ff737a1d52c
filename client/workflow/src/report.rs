//! Replays a day's order events, for the nightly report or on demand.

use std::time::{Duration, SystemTime};

use quorate_client::{
    Client, DeliveryOrder, Job, KvEntry, Start, SubscriptionSettings, Transaction,
};
use serde::{Deserialize, Serialize};

use crate::{EVENTS, Event, Failure, Status};

/// Key of the last report.
pub(crate) const KEY: &str = "shop/report";

/// The shop's activity since the previous report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The end of the reported period and the start of the next, in milliseconds since 1970.
    pub until_ms: u64,
    /// Orders that were shipped.
    pub shipped: usize,
    /// Orders that were cancelled.
    pub cancelled: usize,
}

/// Writes the nightly report. The period ends at the scheduled time, since the message may arrive
/// later.
///
/// # Errors
/// The message did not come from a schedule, or the cluster is unavailable.
pub async fn report(job: Job<String>) -> Result<Transaction, Failure> {
    let due = job
        .meta
        .header("quorate-schedule-due-ms")
        .ok_or("no schedule has sent this")?;
    let until_ms = std::str::from_utf8(due)?.parse()?;
    let client = job.client();
    let seen = client.kv().get(KEY).await?;
    let last = seen.as_ref().map(KvEntry::json::<Report>).transpose()?;
    let from = last.map_or(Start::Earliest, |last| {
        Start::Time(from_unix_ms(last.until_ms))
    });
    let events = replay(&client, &job.value, from, from_unix_ms(until_ms)).await?;
    let count = |status| events.iter().filter(|event| event.status == status).count();
    let report = Report {
        until_ms,
        shipped: count(Status::Shipped),
        cancelled: count(Status::Cancelled),
    };
    Ok(job
        .transaction()
        .require_unchanged(KEY, seen.as_ref())
        .put_json(KEY, &report))
}

/// Reads the events between `from` and `until` through a temporary subscription.
///
/// # Errors
/// The cluster is unavailable, or the log contains a message that is not an event.
pub async fn replay(
    client: &Client,
    subscription: &str,
    from: Start,
    until: SystemTime,
) -> Result<Vec<Event>, Failure> {
    let subscriptions = client.subscriptions(EVENTS);
    let in_order = SubscriptionSettings {
        order: DeliveryOrder::Total,
        ..SubscriptionSettings::default()
    };
    if !subscriptions
        .create(subscription, &in_order, from)
        .await?
        .created
    {
        subscriptions.seek(subscription, from).await?; // left over from a crash, so start again
    }
    let stat = client.queues().stat(EVENTS, subscription).await?;
    // Stop at the current end, or the consumer would wait for new events.
    let last = if stat.length + stat.unseen > 0 {
        stat.last_position
    } else {
        0
    };
    let mut position = 0;
    let mut events = Vec::new();
    let mut consumer = client
        .queue::<Event>(EVENTS)
        .consumer()
        .subscription(subscription)
        .attach()
        .await?;
    while position < last {
        let Some(event) = consumer.next().await.transpose()? else {
            break;
        };
        if from_unix_ms(event.published_at_ms) >= until {
            event.leave(); // deleting the subscription releases it
            break;
        }
        if event.position > position {
            position = event.position; // a redelivery after a lost connection counts only once
            events.push(event.value.clone());
        }
        event.ack_later();
    }
    consumer.detach().await?;
    subscriptions.delete(subscription).await?;
    Ok(events)
}

fn from_unix_ms(ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(ms)
}
