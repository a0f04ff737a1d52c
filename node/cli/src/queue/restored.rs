//! Warns when a queue's partitions have different definitions of the queue. That can happen after
//! one shard was restored.

use quorate_client::{Client, Error, QueueDetails, Reason};
use tokio::time::timeout;

use crate::Failure;
use crate::output::terminal::quoted;
use crate::output::warn;
use crate::partition::{LOOKUP_MAX, list_text};

const CAUSE: &str = "Unless the queue is just being created or deleted, a shard was restored";

pub(super) fn is_unknown_queue(error: &Error) -> bool {
    error.reason() == Some(&Reason::UnknownQueue)
}

/// The warning for a partition that lacks a queue. The caller puts the partition's name before it.
pub(super) fn missing_queue_text(queue: &str, partitions: u32) -> String {
    format!(
        "lacks the queue {queue:?}. {CAUSE}: {}",
        repair_hint(queue, Some(partitions))
    )
}

/// Suggests a repair command. `partitions` is the queue's partition count according to partition 0,
/// or `None` if partition 0 lacks the queue.
fn repair_hint(queue: &str, partitions: Option<u32>) -> String {
    let queue = quoted(queue);
    match partitions {
        None => format!("run `quorate queue create {queue} --partitions 2`"),
        Some(0) => format!("run `quorate queue update {queue} --partitions 2 --remap-keys`"),
        Some(count) => format!("run `quorate queue update {queue} --partitions {count}`"),
    }
}

/// Warns about the listed queues that a partition lacks.
pub(super) fn warn_if_partitions_lack_queues(queues: &[QueueDetails]) {
    for QueueDetails {
        queue,
        partitions,
        unavailable,
        ..
    } in queues
    {
        let without: Vec<u32> = unavailable
            .iter()
            .filter(|it| is_unknown_queue(&it.1))
            .map(|it| it.0)
            .collect();
        if !without.is_empty() {
            let each = if without.len() > 1 { "each of " } else { "" };
            warn(&format!(
                "{each}{} {}",
                list_text(&without),
                missing_queue_text(&queue.name, *partitions)
            ));
        }
    }
}

/// Warns about each queue that has a higher partition count in another shard than in partition 0.
/// `only` limits the check to one queue.
pub(super) async fn warn_if_partition_counts_differ(client: &Client, only: Option<&str>) {
    for (what, action) in partition_count_warnings(client, only).await {
        warn(&format!("{what}. {CAUSE}: {action}"));
    }
}

async fn partition_count_warnings(client: &Client, only: Option<&str>) -> Vec<(String, String)> {
    let lookup = async {
        let shards = client
            .namespaces()
            .details(&client.namespace())
            .await
            .ok()?
            .partition_shards;
        let is_witness = |(number, shard): &(u32, &u32)| {
            **shard != shards[0]
                && crate::failure::outage::partition_failure(&client.partition(*number)).is_none()
        };
        let (number, _) = (0..).zip(&shards).find(is_witness)?;
        let theirs = client
            .partition(number)
            .queues()
            .list_details()
            .await
            .ok()?;
        let ours = client.partition(0).queues().list_details().await.ok()?;
        let differing = |other: &QueueDetails| {
            let name = &other.queue.name;
            let own = ours
                .iter()
                .find(|it| it.queue.name == *name)
                .map(|it| it.partitions);
            let what = format!(
                "queue {name:?} has {} partitions, but partition 0 knows {}, so nobody receives from the others",
                other.partitions,
                own.map_or_else(
                    || "none of them".into(),
                    |count| format!("only {}", count.max(1))
                )
            );
            let is_wanted = only.is_none_or(|only| only == name);
            (is_wanted && own.unwrap_or(0) < other.partitions).then_some((what, own))
        };
        let mut found = Vec::new();
        for other in &theirs {
            let Some((what, own)) = differing(other) else {
                continue;
            };
            let name = &other.queue.name;
            let mut action = repair_hint(name, own);
            // The suggested repair creates a `default` subscription, and that subscription would
            // retain a Kafka topic's records forever. Tell the user to delete it.
            if other.is_topic
                && own.is_none()
                && let Ok(subs) = client.partition(number).subscriptions(name).list().await
                && subs.iter().all(|sub| sub.name != "default")
            {
                action += &format!(", then `quorate sub delete {} default`", quoted(name));
            }
            found.push((what, action));
        }
        Some(found)
    };
    timeout(LOOKUP_MAX, lookup)
        .await
        .ok()
        .flatten()
        .unwrap_or_default()
}

/// If a queue or subscription is unknown in only some partitions, returns a failure that explains
/// this.
pub(crate) async fn explain_failure(
    failure: &Failure,
    client: &Client,
    queue: &str,
) -> Option<Failure> {
    let first = client.partition(0);
    let (what, action) = match client.queues().partitions(queue).await {
        Ok(0) => return None,
        Ok(count) => {
            let is_of_sub = failure.reason.as_deref() == Some("UNKNOWN_SUBSCRIPTION");
            if let Some(name) = failure.details.get("subscription").filter(|_| is_of_sub) {
                first
                    .subscriptions(queue)
                    .list()
                    .await
                    .ok()?
                    .iter()
                    .find(|sub| sub.name == name)?;
            }
            (
                format!("a partition lacks what partition 0 has: {}", failure.what),
                repair_hint(queue, Some(count)),
            )
        }
        Err(_) => partition_count_warnings(client, Some(queue)).await.pop()?,
    };
    Some(Failure {
        what,
        action: format!("{}: {action}", CAUSE.to_lowercase()),
        ..failure.clone()
    })
}
