//! `quorate cluster compact` and `scrub`: disk maintenance, run on one member at a time.

use quorate_client::{Cluster, Role};
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::units::{human_size, parse_byte_rate};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Compact each member in turn, such as after a large backlog has drained:
    quorate cluster compact
  Compact one member:
    quorate cluster compact n2
")]
pub(crate) struct Compact {
    /// Member to compact [default: all members, the leader last].
    name: Option<String>,
    /// Only the replicas of this shard [default: all shards].
    #[arg(long, value_name = "ID")]
    shard: Option<u32>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Check each member in turn, stopping at the first with corrupt data:
    quorate cluster scrub
  Check one member with no rate limit:
    quorate cluster scrub n2 --rate 0
")]
pub(crate) struct Scrub {
    /// Member to check [default: all members, the leader last].
    name: Option<String>,
    /// Only the replicas of this shard [default: all shards].
    #[arg(long, value_name = "ID")]
    shard: Option<u32>,
    /// Read rate limit in bytes per second, at least 64KiB. 0 means no limit.
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = parse_byte_rate)]
    rate: u64,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn compact(
    Compact {
        name,
        shard,
        options,
    }: Compact,
) -> Result<(), Failure> {
    let cluster = options.client()?.cluster();
    for (name, shard) in select_replicas(&cluster, name, shard).await? {
        let bytes = cluster.shard(shard).compact(&name).await?;
        match options.output {
            Format::Json => {
                print_json(&json!({ "name": name, "shard": shard, "freed_bytes": bytes }))
            }
            Format::Table => print_line(&format!(
                "{name} released {}{}",
                human_size(bytes),
                shard_suffix(shard)
            )),
        }?;
    }
    Ok(())
}

pub(super) async fn scrub(
    Scrub {
        name,
        shard,
        rate,
        options,
    }: Scrub,
) -> Result<(), Failure> {
    let cluster = options.client()?.cluster();
    for (name, shard) in select_replicas(&cluster, name, shard).await? {
        let bytes = cluster.shard(shard).scrub(&name, Some(rate)).await?;
        match options.output {
            Format::Json => {
                print_json(&json!({ "name": name, "shard": shard, "checked_bytes": bytes }))
            }
            Format::Table => print_line(&format!(
                "{name} found no corruption in {}{}",
                human_size(bytes),
                shard_suffix(shard)
            )),
        }?;
    }
    Ok(())
}

fn shard_suffix(shard: u32) -> String {
    if shard == 0 {
        String::new()
    } else {
        format!(" of shard {shard}")
    }
}

/// Selects the named node's replicas, or all replicas if no node is named. In the second case every
/// replica must be reachable, because maintenance takes one more replica out of service and may
/// stop that replica.
async fn select_replicas(
    cluster: &Cluster,
    name: Option<String>,
    shard: Option<u32>,
) -> Result<Vec<(String, u32)>, Failure> {
    let mut replicas = cluster.status().await?;
    replicas.retain(|one| {
        name.as_ref().is_none_or(|name| *name == one.name) && shard.is_none_or(|id| id == one.shard)
    });
    if replicas.is_empty() {
        // Pass the selection on unchanged, so that the server reports why nothing matches.
        return Ok(vec![(name.unwrap_or_default(), shard.unwrap_or(0))]);
    }
    if let Some(away) = replicas
        .iter()
        .find(|one| one.role == Role::Unreachable && name.is_none())
    {
        return Err(Failure::new(
            format!("{} is unreachable", away.name),
            "bring it back first, or specify a single member",
        ));
    }
    replicas.sort_by_key(|one| (one.shard, one.role == Role::Leader));
    let mut found: Vec<_> = replicas
        .into_iter()
        .map(|one| (one.name, one.shard))
        .collect();
    found.dedup();
    Ok(found)
}
