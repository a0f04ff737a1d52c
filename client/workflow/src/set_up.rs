//! Creates the queues and the schedule, and starts the workers. It is safe to run at every startup.

use std::time::Duration;

use quorate_client::{
    Client, Cron, Error, Filter, Forward, NewQueue, QueueSettings, Retain, Schedule,
    SubscriptionSettings, Working,
};

use crate::{DEAD, EVENTS, PARCELS, QUOTES, REPORTS, checkout, quote, report, ship};

const MONTH: Duration = Duration::from_secs(30 * 24 * 3600);

/// Creates the queues and the report schedule. Returns the schedule.
///
/// # Errors
/// A queue exists with different settings, or the cluster is unavailable.
pub async fn set_up(client: &Client) -> Result<Schedule, Error> {
    let queues = client.queues();
    for name in [DEAD, REPORTS, QUOTES] {
        queues.create(name, QueueSettings::default()).await?;
    }
    // Every queue must have a subscription, but only replays read this log. Give the default
    // subscription a filter that matches nothing. It has no consumer, so it would otherwise build
    // up a backlog.
    let nothing = Filter {
        subject: "nothing".into(),
        ..Filter::default()
    };
    let log = NewQueue {
        settings: QueueSettings {
            retain: Retain::for_time(MONTH),
            ..QueueSettings::default()
        },
        default_subscription: SubscriptionSettings {
            filter: Some(nothing),
            ..SubscriptionSettings::default()
        },
    };
    queues.create(EVENTS, log).await?;
    // A forward rule's target queue must already exist.
    let dead = Some(DEAD.to_owned());
    let three_attempts = SubscriptionSettings {
        max_attempts: Some(3),
        backoff: Some((Duration::from_millis(100), Duration::from_secs(1))),
        forward: Forward {
            exhausted: dead.clone(),
            parked: dead,
            ..Forward::default()
        },
        ..SubscriptionSettings::default()
    };
    queues.create(PARCELS, three_attempts).await?;
    let nightly = Cron::new("0 2 * * *").time_zone("Europe/Berlin");
    client
        .schedules()
        .put(
            "shop-nightly",
            &nightly,
            &client.queue::<String>(REPORTS),
            "nightly",
        )
        .await
}

/// Starts a worker for each queue. In a real shop, each could be a separate program on many
/// machines.
pub fn start_workers(client: &Client) -> Vec<Working> {
    vec![
        checkout(client).worker().start(),
        client.queue::<u64>(PARCELS).worker().start(ship),
        client.queue::<String>(REPORTS).worker().start(report),
        client.queue::<String>(QUOTES).worker().start(quote),
    ]
}
