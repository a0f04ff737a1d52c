//! Partitions on the command line: the options that choose or create them, and how they are shown.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use quorate_client::{Client, Error, Reason};
use quorate_terms::partitions::{PARTITIONS_MAX, SHARDS_MAX, split};
use serde_json::Value;

use super::Failure;
use super::output::warn;

/// Requests in flight when a command asks every partition.
const CALLS_MAX: usize = 64;
/// Timeout of lookups that are needed only for a warning.
pub(super) const LOOKUP_MAX: Duration = Duration::from_secs(3);

pub(super) const FIRST_DATA_SHARD: &str = "the cluster now has a data shard. From now on there is no \
    point-in-time recovery, backups need this release's `quorate` command, and revoking credentials waits for \
    every shard. Older clients can use only the namespaces in shard 0";

/// Parses `--partition`.
pub(super) fn number_parser() -> impl clap::builder::TypedValueParser<Value = u32> {
    clap::value_parser!(u32).range(0..i64::from(PARTITIONS_MAX))
}

/// Parses `--partitions`.
pub(super) fn count_parser() -> impl clap::builder::TypedValueParser<Value = u32> {
    clap::value_parser!(u32).range(1..=i64::from(PARTITIONS_MAX))
}

/// Parses `--shards`.
pub(super) fn shard_count_parser() -> impl clap::builder::TypedValueParser<Value = u32> {
    clap::value_parser!(u32).range(1..=i64::from(SHARDS_MAX))
}

/// Rejects the internal name of a partition where a namespace is expected.
pub(super) fn check_namespace(name: &str) -> Result<(), Failure> {
    match split(name) {
        (_, None) => Ok(()),
        (namespace, Some(partition)) => Err(Failure::usage(
            format!("{name:?} is not a namespace, but partition {partition} of {namespace:?}"),
            format!(
                "name the namespace {namespace}, and choose a partition with --partition {partition}"
            ),
        )),
    }
}

/// Formats the internal name of a namespace or partition for display.
pub(super) fn namespace_text(name: &str) -> String {
    match split(name) {
        (namespace, Some(partition)) => format!("{namespace} (partition {partition})"),
        _ => name.to_owned(),
    }
}

/// Formats a position as `17`, or as `3:17` if it is in partition 3.
pub(super) fn position_text(partition: Option<u32>, position: u64) -> String {
    partition.map_or_else(
        || position.to_string(),
        |partition| format!("{partition}:{position}"),
    )
}

/// Returns ` in partition N`, or an empty string, to append to a position.
pub(super) fn partition_suffix(partition: Option<u32>) -> String {
    partition.map_or_else(String::new, |partition| {
        format!(" in partition {partition}")
    })
}

/// Adds the key `partition` to an object, if there is a partition.
pub(super) fn with_partition(partition: Option<u32>, mut object: Value) -> Value {
    if let Some(partition) = partition {
        object["partition"] = partition.into();
    }
    object
}

/// Formats ascending partition numbers as `partition 3` or `partitions 0-2, 7`.
pub(super) fn list_text(partitions: &[u32]) -> String {
    let ranges = partitions
        .chunk_by(|one, next| one + 1 == *next)
        .map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            _ => run[0].to_string(),
        });
    let plural = if partitions.len() == 1 { "" } else { "s" };
    format!(
        "partition{plural} {}",
        ranges.collect::<Vec<_>>().join(", ")
    )
}

/// A client bound to one partition, or the unbound client if `number` is `None`.
pub(super) struct Part {
    pub(super) number: Option<u32>,
    pub(super) client: Client,
}

impl Part {
    pub(super) fn new(client: &Client, number: Option<u32>) -> Self {
        Self {
            number,
            client: number.map_or_else(|| client.clone(), |number| client.partition(number)),
        }
    }

    pub(super) fn all(client: &Client, partitions: u32) -> Vec<Self> {
        match partitions {
            0 | 1 => vec![Self::new(client, None)],
            _ => (0..partitions)
                .map(|number| Self::new(client, Some(number)))
                .collect(),
        }
    }

    /// Converts a request's error to a failure, naming the partition if the error is transient.
    pub(super) fn to_failure(&self, error: Error) -> Failure {
        let failure = Failure::from(error);
        match self.number {
            Some(number) if failure.is_transient() => Failure {
                action: "`quorate shard list` shows the state of its shard; try again when that has a leader"
                    .into(),
                ..failure.about(&format!("partition {number}"))
            },
            _ => failure,
        }
    }
}

/// Asks the partitions concurrently, and returns their answers in order.
pub(super) async fn call_each<T>(
    parts: &[Part],
    ask: impl AsyncFn(&Client) -> Result<T, Error>,
) -> Vec<Result<T, Failure>> {
    let ask = &ask;
    let calls = parts.iter().map(|part| async move {
        match crate::failure::outage::partition_failure(&part.client).zip(part.number) {
            Some((failure, number)) => Err(failure.about(&format!("partition {number}"))),
            None => ask(&part.client).await.map_err(|why| part.to_failure(why)),
        }
    });
    stream::iter(calls).buffered(CALLS_MAX).collect().await
}

/// The number of a queue's partitions; 0 if it is not partitioned.
///
/// Also returns 0 if the user may not see the queue. The command then uses a client that is not
/// bound to a partition. Its request either covers all partitions or fails with PARTITION_REQUIRED.
pub(super) async fn count_partitions(client: &Client, queue: &str) -> Result<u32, Error> {
    match client.queues().partitions(queue).await {
        Err(error) if error.reason() == Some(&Reason::PermissionDenied) => Ok(0),
        found => found,
    }
}

/// A client for each partition of a queue.
pub(super) async fn all_partitions_of(client: &Client, queue: &str) -> Result<Vec<Part>, Failure> {
    Ok(Part::all(client, count_partitions(client, queue).await?))
}

/// Warns about a queue's unresponsive partitions, unless the same ones were unresponsive at the
/// previous call. `known` remembers them between calls.
pub(super) async fn warn_if_partitions_unresponsive(
    client: &Client,
    queue: &str,
    partitions: u32,
    known: &mut Vec<u32>,
) {
    let parts = Part::all(client, partitions);
    let is_missing = async |client: &Client| {
        let answer = tokio::time::timeout(LOOKUP_MAX, client.queues().partitions(queue)).await;
        Ok(answer.map_or(true, |answer| {
            answer.is_err_and(|error| Failure::from(error).is_transient())
        }))
    };
    let answers = parts.iter().zip(call_each(&parts, is_missing).await);
    let missing: Vec<u32> = answers
        .filter_map(|(part, missing)| part.number.filter(|_| missing != Ok(false)))
        .collect();
    if !missing.is_empty() && missing != *known {
        warn(&format!(
            "no answer from {}, where messages may be waiting",
            list_text(&missing)
        ));
    }
    *known = missing;
}

/// The option `--partition` of a command about a queue.
#[derive(clap::Args, Clone, Copy)]
pub(super) struct OfQueue {
    /// Only this partition of a partitioned queue, counted from 0. Required with a position
    /// [default: all].
    #[arg(long, value_name = "K", value_parser = number_parser())]
    pub(super) partition: Option<u32>,
}

impl OfQueue {
    /// A client for the partition in `--partition`, or for the whole queue if none was given.
    pub(super) async fn bind(self, client: &Client, queue: &str) -> Result<Part, Failure> {
        let Some(number) = self.partition else {
            return Ok(Part::new(client, None));
        };
        // The partition itself is asked first, so that the command works while partition 0 is down.
        let part = Part::new(client, Some(number));
        match part
            .client
            .queues()
            .partitions(queue)
            .await
            .map_err(|error| part.to_failure(error))
        {
            Ok(1..) => return Ok(part),
            Err(failure) if failure.reason.as_deref() == Some("PERMISSION_DENIED") => {
                return Ok(part);
            }
            Err(failure) if failure.is_transient() => return Err(failure),
            _ => {}
        }
        match client.queues().partitions(queue).await? {
            0 if number == 0 => Ok(Part::new(client, None)),
            0 => Err(Failure::new(
                format!("queue {queue:?} has no partitions"),
                "omit --partition",
            )),
            count if number < count => Ok(part),
            count => Err(Failure::new(
                format!("queue {queue:?} has no partition {number}"),
                format!("use --partition 0 to {}", count - 1),
            )),
        }
    }

    /// Clients for the partition in `--partition`, or else for all partitions. A command that takes
    /// a position must name its partition.
    pub(super) async fn select_partitions(
        self,
        client: &Client,
        queue: &str,
        has_position: bool,
    ) -> Result<Vec<Part>, Failure> {
        let parts = match self.partition {
            Some(_) => vec![self.bind(client, queue).await?],
            None => all_partitions_of(client, queue).await?,
        };
        if has_position && parts.len() > 1 {
            let count = parts.len().to_string();
            let what =
                format!("queue {queue:?} has {count} partitions, each with its own positions");
            let mut failure =
                Failure::new(what, "").with_reason("PARTITION_REQUIRED", "queue", queue);
            failure.details = [("queue", queue), ("partitions", &count)]
                .into_iter()
                .collect();
            return Err(failure);
        }
        Ok(parts)
    }
}

/// The `--partition` option of commands about keys or sessions, which are per partition.
#[derive(clap::Args, Clone, Copy)]
pub(super) struct OfNamespace {
    /// Use this partition of the namespace, counted from 0 [default: all, but 0 for a single key].
    #[arg(long, value_name = "K", value_parser = number_parser())]
    pub(super) partition: Option<u32>,
}

impl OfNamespace {
    /// A client for the partition in `--partition`. Warns if that option is missing although the
    /// namespace has several partitions.
    pub(super) async fn bind(self, client: Client) -> Client {
        if let Some(number) = self.partition {
            return client.partition(number);
        }
        if let Ok(Ok(parts)) =
            tokio::time::timeout(LOOKUP_MAX, self.select_partitions(&client)).await
            && parts.len() > 1
        {
            warn(&format!(
                "using the keys of partition 0; each of the namespace's {} partitions has its own, so choose \
                 one with --partition",
                parts.len()
            ));
        }
        client
    }

    /// Clients for the partition in `--partition`, or else for all of the namespace's partitions.
    pub(super) async fn select_partitions(self, client: &Client) -> Result<Vec<Part>, Failure> {
        if self.partition.is_some() {
            return Ok(vec![Part::new(client, self.partition)]);
        }
        let count = match client.namespaces().details(&client.namespace()).await {
            // Let the command's own request report the refusal.
            Err(Error::Refused(refusal)) if !refusal.retry => 0,
            found => found?.partition_shards.len(),
        };
        Ok(Part::all(client, count as u32))
    }
}

/// Runs a change that may add partitions, and warns if it creates the cluster's first data shard.
pub(super) async fn warn_on_first_data_shard<T>(
    client: &Client,
    change: impl Future<Output = T>,
) -> T {
    let layout = client.cluster().layout().await;
    let had_none = layout.is_ok_and(|layout| layout.shards.iter().all(|shard| shard.id == 0));
    let outcome = Box::pin(change).await;
    // Check even after a failure, since the change may still have created some shards. Find the
    // shards in the list of namespaces, because the cluster layout could be stale.
    if had_none
        && let Ok(namespaces) = client.namespaces().list_details().await
        && namespaces
            .iter()
            .any(|one| one.shard != 0 || one.partition_shards.iter().any(|shard| *shard != 0))
    {
        warn(FIRST_DATA_SHARD);
    }
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_partitions_are_shown_as_ranges() {
        assert_eq!(list_text(&[3]), "partition 3");
        assert_eq!(list_text(&[0, 1, 2, 5, 7, 8]), "partitions 0-2, 5, 7-8");
    }
}
