//! Posts a subscription's messages to an HTTP endpoint. ADR 28 has the design.

mod endpoint;
mod headers;
mod history;
mod pause;
mod pusher;
mod signature;

use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, OnExhausted};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::{Error, Monitor};
pub use endpoint::Endpoint;
use pusher::Pusher;
pub use signature::Secrets;

/// How much longer than the request timeout a stopping command waits for its handlers.
const GRACE_MARGIN: Duration = Duration::from_secs(1);
const READINESS_INTERVAL: Duration = Duration::from_secs(5);

/// What is pushed, and where.
pub struct Settings {
    /// The queue.
    pub queue: String,
    /// Its subscription.
    pub subscription: String,
    /// The most requests at once.
    pub concurrency: usize,
    /// Their target.
    pub endpoint: Endpoint,
    /// Their signing keys.
    pub secrets: Secrets,
}

/// Pushes messages until `stop` is cancelled, and then waits for the open requests.
///
/// # Errors
/// The subscription is missing, or may not be consumed.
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
    let pusher = Arc::new(Pusher::new(settings, monitor));
    tokio::select! {
        biased;
        ended = Box::pin(push(client, &pusher, stop)) => ended,
        never = watch_cluster(client, &pusher, monitor) => never,
    }
}

async fn push(
    client: &Client,
    pusher: &Arc<Pusher>,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let settings = &pusher.settings;
    let Some(blocks) = stop
        .run_until_cancelled(blocks_on_failure(client, settings))
        .await
    else {
        return Ok(());
    };
    let blocks = blocks?;
    let worker = client
        .raw_queue(&settings.queue)
        .worker()
        .name("quorate push")
        .subscription(&settings.subscription)
        .concurrency(settings.concurrency)
        // Rate limits count leases, so each request must follow its lease at once.
        .prefetch(0)
        .grace(settings.endpoint.timeout + GRACE_MARGIN);
    let handler = |job| pusher.clone().handle(job, blocks, stop.clone());
    Ok(worker.run_until(stop.cancelled(), handler).await?)
}

/// Whether a message that fails for good must hold up later ones. Waits for the cluster.
async fn blocks_on_failure(client: &Client, settings: &Settings) -> Result<bool, Error> {
    // All partitions have the same settings, and the others may be down.
    let subscriptions = client.partition(0).subscriptions(&settings.queue);
    let all = loop {
        match Box::pin(subscriptions.list()).await.map_err(Error::from) {
            Err(error) if error.is_transient() => tracing::warn!("{error}; retrying"),
            other => break other?,
        }
        sleep(READINESS_INTERVAL).await;
    };
    // The worker reports a missing subscription.
    let own = all.into_iter().find(|it| it.name == settings.subscription);
    let own = own.map(|it| it.settings).unwrap_or_default();
    if own.auto_ack {
        return Err(Error::Config(
            "the subscription acknowledges on delivery, so an outage would lose its messages"
                .into(),
        ));
    }
    Ok(own.on_exhausted == Some(OnExhausted::Block))
}

/// Follows the subscription's rate limit. The command is ready while the cluster answers.
async fn watch_cluster<T>(client: &Client, pusher: &Pusher, monitor: &Monitor) -> T {
    let settings = &pusher.settings;
    let client = client.with_timeout(READINESS_INTERVAL);
    let subscriptions = client.subscriptions(&settings.queue);
    loop {
        let options = Box::pin(subscriptions.options()).await;
        if let Ok(all) = &options {
            let own = all.get(&settings.subscription);
            let pace = own.and_then(|it| it.rate_period.checked_div(it.rate));
            pusher.set_pace(pace.unwrap_or_default());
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
