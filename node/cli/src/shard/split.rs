//! `quorate shard split`: moves namespaces to a new shard, and waits for the outcome.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::{Client, Cluster, Layout, ShardInfo, SplitInfo, SplitState};
use quorate_terms::limits::SPLIT_NAMESPACES_MAX;
use quorate_terms::partitions::{bind, stored};
use serde_json::json;

use super::wait_for_layout;
use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line, warn};
use crate::partition;
use crate::units::human_size;

/// The first format version with splits.
const SPLITS_VERSION: u32 = 7;

pub(super) const EXAMPLES: &str = "\
Examples:
  Give a namespace a shard of its own:
    quorate shard split shop
  Stop the split that is under way:
    quorate shard split --cancel

The split goes on if this command is interrupted. Once it is complete, it cannot
be undone.
";

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The namespaces with all their partitions, or partitions such as shop@3. All must be in one
    /// shard.
    #[arg(required_unless_present = "cancel", value_name = "NAMESPACE")]
    names: Vec<String>,
    /// The nodes of the new shard [default: those with the fewest replicas]
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    to: Vec<String>,
    /// Also move a namespace that a client without shard support has used within a day.
    #[arg(long)]
    force: bool,
    /// Stop the split that is under way.
    #[arg(long, conflicts_with_all = ["names", "to", "force"])]
    cancel: bool,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let client = args.options.connect_to(Needs::Shard(0)).await?;
    partition::warn_on_first_data_shard(&client, split_or_cancel(&client, &args)).await
}

/// The names under which the namespaces' partitions are stored.
async fn partitions_of(client: &Client, names: &[String]) -> Result<BTreeSet<String>, Failure> {
    let mut all = BTreeSet::new();
    for name in names {
        all.insert(stored(name).to_owned());
        if !name.contains('@') {
            let details = client.namespaces().details(name).await?;
            all.extend((1..details.partition_shards.len()).map(|it| bind(name, it as u32)));
        }
    }
    Ok(all)
}

/// The shard that holds exactly these partitions, if any. Splitting them off would leave that shard
/// empty forever.
fn dedicated_shard<'l>(layout: &'l Layout, names: &BTreeSet<String>) -> Option<&'l ShardInfo> {
    let mut shards = layout.shards.iter();
    shards.find(|shard| BTreeSet::from_iter(&shard.namespaces).into_iter().eq(names))
}

fn print_unchanged(shard: &ShardInfo, args: &Args) -> Result<(), Failure> {
    let id = shard.id;
    let what = format!("shard {id} already has only {}", args.names.join(", "));
    match args.options.output {
        _ if !args.to.iter().all(|node| shard.nodes.contains(node)) => Err(Failure::new(
            what,
            format!("move its replicas with `quorate shard move {id}`"),
        )),
        Format::Json => print_json(&json!({ "shard": id, "moved": false })),
        Format::Table => print_line(&what),
    }
}

async fn split_or_cancel(client: &Client, args: &Args) -> Result<(), Failure> {
    let cluster = &client.cluster();
    let target = if args.cancel {
        let before = cluster.layout().await?.split;
        cluster.cancel_split().await?;
        // A split may have begun since the first read.
        let known = before.as_ref().map(|split| split.target);
        let after = cluster.layout().await?.split;
        let new = after.filter(|split| Some(split.target) > known);
        let running = before.filter(SplitInfo::is_running);
        let Some(running) = new.or(running) else {
            return match args.options.output {
                Format::Json => print_json(&json!({ "shard": null, "moved": false })),
                Format::Table => print_line("no split is under way"),
            };
        };
        running.target
    } else {
        let names = partitions_of(client, &args.names).await?;
        if let Some(shard) = dedicated_shard(&cluster.layout().await?, &names) {
            return print_unchanged(shard, args);
        }
        let names = Vec::from_iter(names);
        cluster.split_shard(&names, &args.to, args.force).await?
    };
    let failure = await_end(cluster, target).await?;
    match (args.options.output, failure) {
        (_, Some(reason)) if !args.cancel => Err(split_failure(&reason)),
        (Format::Json, failure) => {
            print_json(&json!({ "shard": target, "moved": failure.is_none() }))
        }
        (Format::Table, Some(_)) => print_line("the split is cancelled, and nothing has moved"),
        (Format::Table, None) if args.cancel => print_line(&format!(
            "it was too late to cancel: the namespaces are in shard {target}"
        )),
        (Format::Table, None) => print_line(&format!(
            "moved {} to shard {target}",
            args.names.join(", ")
        )),
    }
}

/// Splits shards until a namespace's partitions are spread over `shards` shards. `placed` has each
/// partition's current shard.
pub(crate) async fn spread_partitions(
    client: &Client,
    namespace: &str,
    mut placed: Vec<u32>,
    shards: u32,
) -> Result<(), Failure> {
    let cluster = client.cluster();
    let count = BTreeSet::from_iter(&placed).len();
    if count > shards as usize {
        warn(&format!(
            "existing partitions stay in their {count} shards, because shards are never merged"
        ));
    }
    while let Some(moving) = next_to_move(&placed, shards as usize) {
        // Splits need format version 7. On an older version, if the partitions already span several
        // shards, warn instead of failing. Earlier releases accepted such a request.
        let is_spread = placed.iter().any(|shard| *shard != placed[0]);
        if is_spread && cluster.version().await?.active < SPLITS_VERSION {
            warn("existing partitions stay in their shards until the upgrade is finalized");
            break;
        }
        let names = Vec::from_iter(moving.iter().map(|it| format!("{namespace}@{it}")));
        let target = split_and_wait(&cluster, &names, false).await?;
        moving.into_iter().for_each(|it| placed[it] = target);
    }
    Ok(())
}

/// Runs a split to its end, and returns the new shard.
pub(crate) async fn split_and_wait(
    cluster: &Cluster,
    names: &[String],
    force: bool,
) -> Result<u32, Failure> {
    let target = cluster.split_shard(names, &[], force).await?;
    match await_end(cluster, target).await? {
        Some(reason) => Err(split_failure(&reason)),
        None => Ok(target),
    }
}

/// Chooses the partitions to move to the next new shard, or `None` if there are enough shards. The
/// partitions are taken at even intervals from the fullest shard, so that even a queue with few
/// partitions spans several shards.
fn next_to_move(placed: &[u32], shards: usize) -> Option<Vec<usize>> {
    let mut by_shard = BTreeMap::<u32, Vec<usize>>::new();
    for (partition, shard) in placed.iter().enumerate() {
        by_shard.entry(*shard).or_default().push(partition);
    }
    let shards = shards.min(placed.len());
    let missing = shards.checked_sub(by_shard.len()).filter(|it| *it > 0)?;
    let fullest = by_shard.into_values().max_by_key(Vec::len)?;
    let parts = (fullest.len() * shards)
        .div_ceil(placed.len())
        .clamp(2, missing + 1);
    let moving = fullest.into_iter().skip(parts - 1).step_by(parts);
    Some(moving.take(SPLIT_NAMESPACES_MAX).collect())
}

fn split_failure(reason: &str) -> Failure {
    Failure::new(
        format!("a split has failed, and its namespaces have not moved: {reason}"),
        "check `quorate shard list`, then run the command again",
    )
}

/// Waits until the split into this shard has ended. Returns the reason if it has failed.
async fn await_end(cluster: &Cluster, target: u32) -> Result<Option<String>, Failure> {
    // The node that answers may not have heard of the split yet, or may know of a later one.
    let has_ended =
        |split: &SplitInfo| split.target > target || split.target == target && !split.is_running();
    let layout = wait_for_layout(cluster, |layout: &Layout| {
        layout.split.as_ref().is_some_and(has_ended)
    })
    .await?;
    if layout.shards.iter().any(|shard| shard.id == target) {
        return Ok(None);
    }
    let own = layout.split.filter(|split| split.target == target);
    Ok(Some(own.map(|split| split.reason).unwrap_or_default()))
}

/// Describes a split that is under way.
pub(super) fn progress_text(split: &SplitInfo) -> String {
    let state = match split.state {
        SplitState::Forming => "the new shard is forming".into(),
        SplitState::Cancelling => format!("stopping, because {}", split.reason),
        _ => format!(
            "about {} to copy, and the new shard uses {}",
            human_size(split.bytes),
            human_size(split.target_bytes)
        ),
    };
    let SplitInfo { source, target, .. } = split;
    let names = split.namespaces.join(", ");
    format!("splitting {names} from shard {source} into shard {target}: {state}")
}

#[test]
fn spreading_deals_the_partitions_out_in_turn() {
    let spread = |mut placed: Vec<u32>, shards| {
        while let Some(moving) = next_to_move(&placed, shards) {
            let target = placed.iter().max().map_or(0, |last| last + 1);
            moving.into_iter().for_each(|it| placed[it] = target);
        }
        placed
    };
    assert_eq!(spread(vec![0; 7], 3), [0, 2, 1, 0, 2, 1, 0]);
    assert_eq!(
        spread(vec![0, 1, 0, 1, 0, 1, 0, 1], 4),
        [0, 1, 3, 2, 0, 1, 3, 2]
    );
    assert_eq!(spread(vec![0, 0], 5), [0, 1]);
    assert_eq!(spread(vec![0, 1, 2, 2], 2), [0, 1, 2, 2]);
    assert!(spread(Vec::new(), 2).is_empty());
}
