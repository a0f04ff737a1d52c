//! `quorate cluster remove` and `shrink`: remove one node, or the highest-numbered ones before
//! their pods are scaled down.

use std::collections::BTreeSet;

use quorate_client::{Cluster, Error, Layout, Reason};
use serde_json::json;

use crate::Failure;
use crate::failure::outage::Needs;
use crate::options::Options;
use crate::output::{Format, print_json, print_line};

pub(super) async fn remove(name: &str, cancel: bool, options: &Options) -> Result<(), Failure> {
    let cluster = options.connect_to(Needs::Shard(0)).await?.cluster();
    let (key, line) = if cancel {
        cluster.set_leaving(name, false).await?;
        ("kept", "stays in the cluster")
    } else {
        vacate(&cluster, &[name.to_owned()]).await?;
        let was_member = cluster
            .members()
            .await?
            .members
            .iter()
            .any(|member| member.name == name);
        match cluster.remove(name).await {
            // An earlier attempt removed the member, but its response was lost.
            Err(e)
                if was_member
                    && e.reason() == Some(&Reason::UnknownMember)
                    && matches!(e, Error::Unknown { .. }) => {}
            done => done?,
        }
        ("removed", "was removed from the cluster")
    };
    match options.output {
        Format::Json => print_json(&json!({ key: name })),
        Format::Table => print_line(&format!("{name} {line}")),
    }
}

/// Moves the replicas of data shards off these nodes. All the nodes are marked as leaving first, so
/// that no replica moves from one of them to another.
async fn vacate(cluster: &Cluster, names: &[String]) -> Result<(), Failure> {
    // An older server has no data shards, and does not know the calls below.
    if cluster
        .status()
        .await?
        .iter()
        .all(|replica| replica.shard == 0)
    {
        return Ok(());
    }
    for name in names {
        cluster.set_leaving(name, true).await?;
    }
    let is_done = |now: &Layout| {
        now.shards
            .iter()
            .skip(1)
            .all(|shard| names.iter().all(|name| !shard.uses(name)))
    };
    crate::shard::wait_for_layout(cluster, is_done)
        .await
        .map(drop)
}

/// Removes the members whose ordinal is `to` or higher, highest first. They leave one at a time to
/// preserve the quorum.
pub(super) async fn run(to: u64, options: &Options) -> Result<(), Failure> {
    let cluster = options.connect_to(Needs::Shard(0)).await?.cluster();
    let members = cluster.members().await?.members;
    let surplus = members_to_remove(members.into_iter().map(|member| member.name).collect(), to)?;
    vacate(&cluster, &surplus).await?;
    for name in &surplus {
        match cluster.remove(name).await {
            // An earlier attempt removed the member, but its response was lost.
            Err(e) if e.reason() == Some(&Reason::UnknownMember) => {}
            done => done?,
        }
        if options.output == Format::Table {
            print_line(&format!("{name} was removed from the cluster"))?;
        }
    }
    match options.output {
        Format::Json => print_json(&json!({ "removed": surplus })),
        Format::Table if surplus.is_empty() => print_line("no members to remove"),
        Format::Table => Ok(()),
    }
}

/// The names whose ordinal is `to` or higher, highest first. Takes a set because a member that is
/// being replaced is listed twice.
fn members_to_remove(names: BTreeSet<String>, to: u64) -> Result<Vec<String>, Failure> {
    let numbered = names.iter().filter_map(|name| {
        let (set, number) = name.rsplit_once('-')?;
        Some((set, number.parse::<u64>().ok()?, name))
    });
    let numbered: Vec<(&str, u64, &String)> = numbered.collect();
    let sets: BTreeSet<&str> = numbered.iter().map(|(set, ..)| *set).collect();
    if sets.len() > 1 {
        let sets: Vec<&str> = sets.into_iter().collect();
        let what = format!(
            "member names have different prefixes ({}), so it is unclear which members to remove",
            sets.join(", ")
        );
        return Err(Failure::new(
            what,
            "remove them by name: `quorate cluster remove NAME`",
        ));
    }
    let mut surplus: Vec<(u64, &String)> = numbered
        .iter()
        .filter(|(_, number, _)| *number >= to)
        .map(|(_, number, name)| (*number, *name))
        .collect();
    surplus.sort_unstable_by(|one, other| other.cmp(one));
    Ok(surplus.into_iter().map(|(_, name)| name.clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::members_to_remove;

    #[test]
    fn highest_numbered_members_are_removed_first() {
        let of = |names: &[&str], to| {
            members_to_remove(names.iter().map(|name| (*name).to_owned()).collect(), to)
        };
        let names = ["q-0", "q-1", "q-2", "q-10", "q-9", "q-9", "n1", "q-x"];
        assert_eq!(of(&names, 3).expect("one set"), ["q-10", "q-9"]);
        assert_eq!(of(&["n1", "n2"], 1).expect("no set"), Vec::<String>::new());
        assert!(of(&["a-0", "a-1", "b-0", "b-1"], 1).is_err(), "whose?");
    }
}
