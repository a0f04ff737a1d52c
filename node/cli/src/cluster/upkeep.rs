//! `quorate cluster compact` and `scrub`: work on the files of the members, one after the other.

use quorate_client::{Cluster, Role};
use serde_json::json;

use crate::Failure;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};
use crate::units::{bytes_for_people, rate};

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  After a long backlog, each member in turn:
    quorate cluster compact
  Only one:
    quorate cluster compact n2
")]
pub(crate) struct Compact {
    /// A member; without it all of them, the leader last.
    name: Option<String>,
    #[command(flatten)]
    options: Options,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Each member in turn, up to the first that is damaged:
    quorate cluster scrub
  One, as fast as its disk reads:
    quorate cluster scrub n2 --rate 0
")]
pub(crate) struct Scrub {
    /// A member; without it all of them, the leader last.
    name: Option<String>,
    /// Most bytes a second, 64KiB or more; 0: no limit.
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
            Format::Table => print_line(&format!("{name} found no damage in {}", bytes_for_people(bytes))),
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
            format!("{} does not answer", away.name),
            "bring it back first, or name one member",
        ));
    }
    replicas.sort_by_key(|one| one.role == Role::Leader);
    Ok(replicas.into_iter().map(|one| one.name).collect())
}
