//! Simulates application workflows that are built from workers, fan-ins and events. Some workers
//! publish under a different key from that of the message they handle, and some publishes are
//! relayed from another partition.
//!
//! `submit` starts items of work, `serve` runs the workers and consumers, and `book` checks that
//! each item finishes exactly once. The queues are partitioned if the layout has partitions.

mod book;
mod serve;
mod submit;

use std::time::Duration;

use quorate_client::{Client, DeliveryOrder, Error, OnFull, QueueSettings, SubscriptionSettings};
use quorate_machine::limits::DEATHS_MAX;
use serde::{Deserialize, Serialize};

pub(crate) use book::Book;
pub(super) use serve::serve;

use super::context::Cx;
use super::runs;
use crate::plan::Layout;
use crate::seed::Rng;

/// The queue of orders, each of which a worker handles in one transaction.
pub(crate) const ORDERS: &str = "flow-orders";
/// The queue that order handlers publish to. It has a low length limit and fewer partitions than
/// the others, and the operator recreates and repartitions it.
pub(crate) const LEDGER: &str = "flow-ledger";
/// The queue for the children of fan-ins, and for the messages whose handlers wait for events.
const PARTS: &str = "flow-parts";
/// A second queue for the children of fan-ins. It is never partitioned.
const EXTRAS: &str = "flow-extras";
/// The queue that receives a message when a fan-in completes or a wait for an event ends.
const RESULTS: &str = "flow-results";
/// A queue that is ordered by key, and that both producers and transactions publish to.
const JOURNAL: &str = "flow-journal";

const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// What a workflow actor does.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Duty {
    Submit,
    Serve,
    SubmitRuns,
    ServeRuns,
}

/// The body of every message.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Note {
    /// The number of the work item that the message belongs to.
    item: usize,
    /// The message's index among the children of its fan-in.
    child: u32,
}

impl Note {
    fn of(item: usize) -> Self {
        Self { item, child: 0 }
    }
}

pub(super) async fn run(cx: Cx, duty: Duty, rng: Rng) {
    let has_runs = cx.shared.book.open().has_runs;
    match duty {
        Duty::Submit => submit::run(&cx, rng).await,
        Duty::Serve => until_stopped(&cx, serve(&cx)).await,
        Duty::SubmitRuns if has_runs => runs::submit(&cx, rng).await,
        Duty::ServeRuns if has_runs => until_stopped(&cx, runs::serve(&cx)).await,
        Duty::SubmitRuns | Duty::ServeRuns => {}
    }
}

async fn until_stopped(cx: &Cx, work: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = cx.pause(Duration::MAX) => {}
        () = work => {}
    }
}

fn subscription_settings(order: DeliveryOrder) -> SubscriptionSettings {
    SubscriptionSettings {
        order,
        lease: Some(Duration::from_secs(2)),
        backoff: Some((Duration::from_millis(100), Duration::from_millis(400))),
        max_deaths: Some(DEATHS_MAX),
        ..SubscriptionSettings::default()
    }
}

/// Creates all workflow queues except the ledger queue. The order matters: a queue may use
/// partition-local KV keys only if it has the same partition count as the namespace's first
/// partitioned queue.
pub(crate) async fn create_queues(client: &Client, layout: &Layout) -> Result<(), Error> {
    let queues = client.queues();
    for name in [ORDERS, PARTS, EXTRAS, RESULTS, JOURNAL] {
        let partitions = if name == EXTRAS { 0 } else { layout.partitions };
        let order = if name == JOURNAL {
            DeliveryOrder::Key
        } else {
            DeliveryOrder::None
        };
        let routes = Vec::from_iter((name == JOURNAL).then(|| submit::SUBJECT.to_owned()));
        let settings = QueueSettings {
            routes,
            ..QueueSettings::default()
        };
        queues
            .create_partitioned(
                name,
                partitions,
                layout.shards,
                subscription_settings(order),
                settings,
            )
            .await?;
    }
    Ok(())
}

pub(crate) async fn create_ledger(
    client: &Client,
    partitions: u32,
    length: u64,
) -> Result<(), Error> {
    let settings = QueueSettings {
        max_length: Some(length),
        on_full: Some(OnFull::Reject),
        ..QueueSettings::default()
    };
    let subscription = subscription_settings(DeliveryOrder::None);
    client
        .queues()
        .create_partitioned(LEDGER, partitions, 0, subscription, settings)
        .await
        .map(drop)
}

/// Whether a queue belongs to these workflows.
pub(crate) fn is_flow_queue(queue: &str) -> bool {
    queue.starts_with("flow-")
}
