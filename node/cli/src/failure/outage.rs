//! Makes commands fail fast when a shard that they need has no quorum, and names that shard in the
//! error.

use std::sync::OnceLock;
use std::time::Duration;

use quorate_client::{Client, Layout, Reason, ShardInfo};
use quorate_terms::partitions::{bind, split, stored};

use crate::Failure;
use crate::options::Options;
use crate::output::warn;
use crate::partition::list_text;

/// The timeout of each request once a majority of voters is known to be unreachable. It is still
/// long enough for an election.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for fetching the cluster layout. Long enough for the answering node to time out on
/// unreachable peers first.
pub(crate) const LAYOUT_TIMEOUT: Duration = Duration::from_secs(5);
const LOCATE_TIMEOUT: Duration = Duration::from_secs(3);
/// An error describes at most this many shards.
const NAMED_MAX: usize = 3;

/// The cluster layout, saved if it shows that a shard this command needs has no quorum.
static OUTAGE_LAYOUT: OnceLock<Layout> = OnceLock::new();

/// The shards that a command requires.
#[derive(Clone, Copy)]
pub(crate) enum Needs {
    /// The shards that hold the partitions of the namespace's queues.
    Namespace,
    /// Only the shard of one partition of the namespace. The command can run for a long time while
    /// the other shards are down.
    Partition(u32),
    Shard(u32),
    All,
}

impl Needs {
    fn includes(self, shard: &ShardInfo, layout: &Layout, namespace: &str) -> bool {
        match self {
            Self::Namespace => {
                shard.id == shard_of(layout, namespace, 0)
                    || !held_partitions(shard, namespace).is_empty()
            }
            Self::Partition(number) => shard.id == shard_of(layout, namespace, number),
            Self::Shard(id) => shard.id == id,
            Self::All => true,
        }
    }
}

/// Shortens the client's timeout if a required shard has no quorum.
pub(crate) async fn fail_fast(client: Client, needs: Needs) -> Result<Client, Failure> {
    let namespace = client.namespace();
    // Where possible, check only one namespace's shards. Fetching the whole layout asks every node,
    // which is too costly for each command.
    let located = match needs {
        Needs::Namespace | Needs::Partition(_) => Some(&*namespace),
        Needs::Shard(0) => Some("default"),
        Needs::Shard(_) | Needs::All => None,
    };
    if let Some(name) = located {
        match client
            .with_timeout(LOCATE_TIMEOUT)
            .namespaces()
            .leaderless_shards(name)
            .await
        {
            Ok(shards) if !shards.is_empty() => {}
            // Stop here, because a second request would count as another failed login.
            Err(error) if error.reason() == Some(&Reason::Unauthenticated) => {
                return Err(error.into());
            }
            _ => return Ok(client),
        }
    }
    let Some(layout) = sharded_layout(&client).await else {
        return Ok(client);
    };
    if !layout
        .shards
        .iter()
        .any(|it| it.tolerance < 0 && it.active && needs.includes(it, &layout, &namespace))
    {
        return Ok(client);
    }
    OUTAGE_LAYOUT.get_or_init(|| layout);
    Ok(client.with_timeout(OUTAGE_TIMEOUT))
}

/// A failure if the client's partition is known to be down, so that the caller can skip the
/// request.
pub(crate) fn partition_failure(client: &Client) -> Option<Failure> {
    let layout = OUTAGE_LAYOUT.get()?;
    let name = client.namespace();
    let id = shard_of(layout, &name, client.bound_partition()?);
    let shard = layout
        .shards
        .iter()
        .find(|it| it.id == id && it.tolerance < 0)?;
    Some(unavailable_failure(shard, layout, &name))
}

/// A failure that names a shard known to be down, for commands that need all shards.
#[cfg(feature = "node")]
pub(crate) fn any_shard_failure(client: &Client) -> Option<Failure> {
    let layout = OUTAGE_LAYOUT.get()?;
    let shard = layout
        .shards
        .iter()
        .find(|it| it.active && it.tolerance < 0)?;
    Some(unavailable_failure(shard, layout, &client.namespace()))
}

fn unavailable_failure(shard: &ShardInfo, layout: &Layout, namespace: &str) -> Failure {
    let failure = Failure::new(
        describe_outage(shard, layout, namespace),
        outage_hint(shard, layout),
    );
    Failure {
        code: 4,
        retry: true,
        ..failure
    }
}

/// Warns about the namespace's shards that are known to be down.
pub(crate) fn warn_if_down(client: &Client) {
    let Some(layout) = OUTAGE_LAYOUT.get() else {
        return;
    };
    let name = client.namespace();
    let down = layout
        .shards
        .iter()
        .filter(|it| it.tolerance < 0 && !held_partitions(it, &name).is_empty());
    for shard in down.take(NAMED_MAX) {
        warn(&format!(
            "{}; {}",
            describe_outage(shard, layout, &name),
            outage_hint(shard, layout)
        ));
    }
}

/// Adds the unavailable shards to a timeout error, if the cluster has data shards.
pub(crate) async fn explain_failure(mut failure: Failure, options: &Options) -> Failure {
    let Some(client) = options.client().ok().filter(|_| failure.has_waited) else {
        return failure;
    };
    let Some(layout) = sharded_layout(&client).await else {
        return failure;
    };
    let namespace = client.namespace();
    let mark = |shard: &ShardInfo| format!(" (shard {})", shard.id);
    let (down, up): (Vec<_>, Vec<_>) = layout
        .shards
        .iter()
        .partition(|it| it.active && (it.tolerance < 0 || it.leader.is_none()));
    // Prefer to report the shard that the client's error names. If that shard is up, it may have
    // been waiting for another shard of the namespace.
    let called = |shard: &ShardInfo| {
        [mark(shard), format!("shard {} has no leader", shard.id)]
            .iter()
            .any(|it| failure.what.contains(it))
    };
    let in_namespace = |shard: &ShardInfo| Needs::Namespace.includes(shard, &layout, &namespace);
    let has_called_first = failure.code == 4 && !layout.shards.iter().any(called);
    let rank = |shard: &&ShardInfo| {
        (
            called(shard) || shard.id == 0 && has_called_first,
            in_namespace(shard),
        )
    };
    let Some(best) = down
        .iter()
        .map(rank)
        .max()
        .filter(|it| *it != (false, false))
    else {
        return failure;
    };
    let blamed: Vec<&ShardInfo> = down
        .into_iter()
        .filter(|it| rank(it) == best)
        .take(NAMED_MAX)
        .collect();
    for shard in up {
        failure.what = failure.what.replace(&mark(shard), "");
    }
    let facts: Vec<String> = blamed
        .iter()
        .map(|shard| describe_outage(shard, &layout, &namespace))
        .collect();
    let remedy = outage_hint(blamed[0], &layout);
    failure.what = format!("{}: {}", facts.join("; "), failure.what);
    failure.action = match failure.retry {
        true => remedy,
        false => format!("{}. To bring the shard back, {remedy}", failure.action),
    };
    failure
}

async fn sharded_layout(client: &Client) -> Option<Layout> {
    let layout = client.with_timeout(LAYOUT_TIMEOUT).cluster().layout().await;
    layout.ok().filter(|layout| layout.shards.len() > 1)
}

/// The unreachable nodes among those assigned a replica of the shard.
pub(crate) fn unreachable_nodes<'a>(shard: &'a ShardInfo, layout: &Layout) -> Vec<&'a str> {
    let is_up = |name: &&String| {
        layout
            .nodes
            .iter()
            .any(|node| node.name == **name && node.reachable)
    };
    shard
        .nodes
        .iter()
        .filter(|name| !is_up(name))
        .map(String::as_str)
        .collect()
}

fn describe_outage(shard: &ShardInfo, layout: &Layout, namespace: &str) -> String {
    let name = split(namespace).0;
    let holds = match &held_partitions(shard, namespace)[..] {
        [] => String::new(),
        [0] => format!(", which holds the namespace {name},"),
        partitions => format!(", which holds {} of {name},", list_text(partitions)),
    };
    let lacks = if shard.tolerance < 0 {
        "quorum"
    } else {
        "leader"
    };
    let away = match &unreachable_nodes(shard, layout)[..] {
        [] => String::new(),
        names => format!(" (unreachable: {})", names.join(", ")),
    };
    format!("shard {}{holds} has no {lacks}{away}", shard.id)
}

fn outage_hint(shard: &ShardInfo, layout: &Layout) -> String {
    let id = shard.id;
    match &unreachable_nodes(shard, layout)[..] {
        names if names.is_empty() || shard.tolerance >= 0 => {
            format!("see `quorate shard show {id}`")
        }
        names => format!(
            "restart {}; if the disks are lost, see `quorate cluster recover plan --shard {id}`",
            names.join(", ")
        ),
    }
}

/// The partitions of a namespace that a data shard holds.
fn held_partitions(shard: &ShardInfo, namespace: &str) -> Vec<u32> {
    let own = shard
        .namespaces
        .iter()
        .map(|name| split(name))
        .filter(|(name, _)| *name == split(namespace).0);
    let mut partitions: Vec<u32> = own.map(|(_, partition)| partition.unwrap_or(0)).collect();
    partitions.sort_unstable();
    partitions
}

fn shard_of(layout: &Layout, namespace: &str, partition: u32) -> u32 {
    let name = bind(namespace, partition);
    let holds = |shard: &&ShardInfo| shard.namespaces.iter().any(|other| other == stored(&name));
    layout.shards.iter().find(holds).map_or(0, |shard| shard.id)
}
