//! `quorate cluster compact` and `scrub`: disk maintenance, run on one member at a time.

use quorate_client::{Cluster, Role};
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::units::{bytes_for_people, rate};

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
    /// Read rate limit in bytes per second, at least 64KiB; 0: no limit.
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = rate)]
    rate: u64,
    #[command(flatten)]
    options: Options,
}

pub(super) async fn compact(Compact { name, options }: Compact) -> Result<(), Failure> {
    let cluster = options.client()?.cluster();
    for name in members(&cluster, name).await? {
        let bytes = cluster.compact(&name).await?;
        match options.output {
            Format::Json => print_json(&json!({ "name": name, "freed_bytes": bytes })),
            Format::Table => print_line(&format!("{name} released {}", bytes_for_people(bytes))),
        }?;
    }
    Ok(())
}

pub(super) async fn scrub(Scrub { name, rate, options }: Scrub) -> Result<(), Failure> {
    let cluster = options.client()?.cluster();
    for name in members(&cluster, name).await? {
        let bytes = cluster.scrub(&name, Some(rate)).await?;
        match options.output {
            Format::Json => print_json(&json!({ "name": name, "checked_bytes": bytes })),
            Format::Table => {
                print_line(&format!("{name} found no corruption in {}", bytes_for_people(bytes)))
            }
        }?;
    }
    Ok(())
}

/// The one that is named, or all if all answer: the work takes a member out of service, or may end it.
async fn members(cluster: &Cluster, name: Option<String>) -> Result<Vec<String>, Failure> {
    if let Some(name) = name {
        return Ok(vec![name]);
    }
    let mut replicas = cluster.status().await?;
    if let Some(away) = replicas.iter().find(|one| one.role == Role::Unreachable) {
        return Err(Failure::new(
            format!("{} is unreachable", away.name),
            "bring it back first, or specify a single member",
        ));
    }
    replicas.sort_by_key(|one| one.role == Role::Leader);
    Ok(replicas.into_iter().map(|one| one.name).collect())
}
