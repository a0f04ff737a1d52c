//! Posts a subscription's messages to an HTTP endpoint. ADR 28 has the design.

mod endpoint;
mod headers;
mod history;
mod pacer;
mod pause;
mod pusher;
mod signature;

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, DeliveryOrder, SubscriptionSettings};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{Error, Monitor};
pub use endpoint::Endpoint;
use pusher::Pusher;
pub use signature::Secrets;

/// How much longer than the request timeout a stopping relay waits for its handlers.
const GRACE_MARGIN: Duration = Duration::from_secs(1);
const READINESS_INTERVAL: Duration = Duration::from_secs(5);

/// What is pushed, and where.
pub struct Settings {
    /// The queue.
    pub queue: String,
    /// Its subscription.
    pub subscription: String,
    /// Maximum number of concurrent requests.
    pub concurrency: usize,
    /// The endpoint that receives the requests.
    pub endpoint: Endpoint,
    /// The keys that sign the requests.
    pub secrets: Secrets,
}

/// Pushes messages until `stop` is cancelled, and then waits for the open requests.
///
/// # Errors
/// The subscription is missing, may not be consumed, or acknowledges on delivery.
pub async fn run(
    client: &Client,
    settings: Settings,
    monitor: &Monitor,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let origin = settings.endpoint.origin();
    let signed = if settings.secrets.is_empty() {
        "unsigned"
    } else {
        "signed"
    };
    tracing::info!("pushing {} to {origin}, {signed}", settings.queue);
    let pusher = Arc::new(Pusher::new(client, settings, monitor));
    tokio::select! {
        biased;
        ended = Box::pin(push(client, &pusher, stop)) => ended,
        error = watch_cluster(client, &pusher, monitor) => Err(error),
    }
}

async fn push(
    client: &Client,
    pusher: &Arc<Pusher>,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let settings = &pusher.settings;
    let checked = stop.run_until_cancelled(check_subscription(client, settings));
    if checked.await.transpose()?.is_none() {
        return Ok(());
    }
    let worker = client
        .raw_queue(&settings.queue)
        .worker()
        .name("quorate push")
        .subscription(&settings.subscription)
        .concurrency(settings.concurrency)
        // Fail if the subscription uses auto-ack. Someone could switch it on later, and it would
        // take effect when the worker reconnects.
        .needs_leases()
        // Do not prefetch. The subscription's rate limit counts leases, so it limits requests only
        // if each is sent as soon as its message is leased.
        .prefetch(0)
        .grace(settings.endpoint.timeout + GRACE_MARGIN);
    let handler = |job| pusher.clone().handle(job, stop.clone());
    Ok(worker.run_until(stop.cancelled(), handler).await?)
}

/// Reads the subscription's settings. Returns the defaults if it is missing; the worker reports
/// that error.
async fn subscription_settings(
    partition: &Client,
    settings: &Settings,
) -> Result<SubscriptionSettings, Error> {
    let subscriptions = partition.subscriptions(&settings.queue);
    let all = Box::pin(subscriptions.list()).await?;
    let own = all.into_iter().find(|it| it.name == settings.subscription);
    Ok(own.map(|it| it.settings).unwrap_or_default())
}

/// Waits for the cluster, and rejects a subscription that could lose messages. The check must run
/// before the worker attaches, because an older node accepts the attach even to such a
/// subscription. The worker would then detach, which deletes an auto-delete queue.
async fn check_subscription(client: &Client, settings: &Settings) -> Result<(), Error> {
    // Ask only partition 0: all partitions have the same settings, and the others may be down.
    let first = client.partition(0);
    let own = loop {
        match subscription_settings(&first, settings).await {
            Err(error) if error.is_transient() => tracing::warn!("{error}; retrying"),
            other => break other?,
        }
        sleep(READINESS_INTERVAL).await;
    };
    refuse_auto_ack(&own)
}

fn refuse_auto_ack(settings: &SubscriptionSettings) -> Result<(), Error> {
    if settings.auto_ack {
        return Err(Error::Config(
            "the subscription acknowledges on delivery, so an outage would lose its messages"
                .into(),
        ));
    }
    Ok(())
}

/// Tracks changes to the subscription, and reports the relay as ready while the cluster responds.
/// Returns an error if a changed setting could lose messages.
async fn watch_cluster(client: &Client, pusher: &Pusher, monitor: &Monitor) -> Error {
    let settings = &pusher.settings;
    let client = client.with_timeout(READINESS_INTERVAL);
    let first = client.partition(0);
    let subscriptions = client.subscriptions(&settings.queue);
    loop {
        let options = Box::pin(subscriptions.options()).await;
        if let Ok(all) = &options
            && let Ok(current) = subscription_settings(&first, settings).await
        {
            if let Err(error) = refuse_auto_ack(&current) {
                return error;
            }
            let own = all.get(&settings.subscription).cloned();
            pusher.set_rate_limit(
                &own.unwrap_or_default(),
                current.order == DeliveryOrder::Total,
            );
        }
        let failure = options.err().map(Error::from);
        monitor.report(
            failure
                .filter(Error::is_transient)
                .map(|error| error.to_string()),
        );
        sleep(READINESS_INTERVAL).await;
    }
}
