//! `quorate cluster recover`: restores service after a majority of the members is permanently lost.

use std::time::Duration;

use quorate_client::{Cluster, Layout, Survivor};
use serde_json::json;

use crate::Failure;
use crate::failure::outage::{LAYOUT_TIMEOUT, unreachable_nodes};
use crate::options::Options;
use crate::output::table::{pass_fail_cell, table};
use crate::output::{Format, print_json, print_line, print_table};

const RESTART_WAIT: Duration = Duration::from_secs(2);

#[derive(clap::Subcommand)]
pub(crate) enum Cmd {
    /// Show which members are reachable, which has the longest log, and what recovery would lose.
    #[command(after_help = "\
Examples:
  Run this first; it changes nothing:
    quorate cluster recover plan
  Print one JSON object per member:
    quorate cluster recover plan -o json
")]
    Plan {
        /// The shard to recover.
        #[arg(long, value_name = "ID", default_value_t = 0)]
        shard: u32,
        #[command(flatten)]
        options: Options,
    },
    /// Make one surviving member the only member of the cluster, with its current log.
    #[command(after_help = "\
Examples:
  Recover with the member that the plan recommends:
    quorate cluster recover plan
    quorate cluster recover apply n2

Recovery is rejected while a majority is reachable, or if another member has a
longer log. Data that only the lost members had is gone, even if it was
acknowledged. The other survivors rejoin by themselves and keep their data
shards: do not empty their directories.
")]
    Apply {
        /// Member name, as shown by `cluster recover plan`.
        name: String,
        /// The shard to recover.
        #[arg(long, value_name = "ID", default_value_t = 0)]
        shard: u32,
        #[command(flatten)]
        options: Options,
    },
}

pub(crate) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Plan { shard, options } => {
            let (cluster, layout) = connect_to_shard(shard, &options).await?;
            print_plan(&cluster.survivors().await?, shard, &layout, options.output)
        }
        Cmd::Apply {
            name,
            shard,
            options,
        } => {
            apply(&name, shard, &options).await?;
            match options.output {
                Format::Json => print_json(&json!({ "recovers": name })),
                Format::Table => print_line(&format!(
                    "{name} will continue as the only member in a few seconds"
                )),
            }
        }
    }
}

async fn apply(name: &str, shard: u32, options: &Options) -> Result<(), Failure> {
    let (cluster, layout) = connect_to_shard(shard, options).await?;
    if shard == 0
        || layout
            .shards
            .iter()
            .all(|it| it.id != shard || it.uses(name))
    {
        return Ok(cluster.recover(name).await?);
    }
    // Require a quorum in shard 0, because it must record the recovery in the catalogue at once.
    // Without that record, replicas that were created to replace the lost ones could serve beside
    // the recovered replica.
    if layout.shards[0].tolerance < 0 {
        return Err(Failure::new(
            "shard 0 has no quorum",
            "recover it first: `quorate cluster recover plan`",
        ));
    }
    cluster.recover(name).await?;
    options
        .client()?
        .cluster()
        .refound_shard(shard, name)
        .await
        .map_err(|error| Failure {
            action: format!(
                "before you start another node, run `quorate shard refound {shard} --on {name}`"
            ),
            ..error.into()
        })
}

/// Connects to a shard's replicas. Tries twice for a data shard, because a node may still be
/// restarting from the recovery of shard 0.
async fn connect_to_shard(id: u32, options: &Options) -> Result<(Cluster, Layout), Failure> {
    if id != 0 {
        if let Ok(found) = find_replicas(id, options).await {
            return Ok(found);
        }
        tokio::time::sleep(RESTART_WAIT).await;
    }
    find_replicas(id, options).await
}

/// Connects to the nodes that have a replica of the shard. Only those nodes can answer for the
/// shard, and the configured endpoints may include none of them.
async fn find_replicas(id: u32, options: &Options) -> Result<(Cluster, Layout), Failure> {
    let client = options.client()?;
    let layout = match client
        .with_timeout(client.timeout().max(LAYOUT_TIMEOUT))
        .cluster()
        .layout()
        .await
    {
        Err(error) if error.is_no_leader() => return Err(error.into()),
        // An older server has no data shards.
        found => found.unwrap_or_default(),
    };
    let Some(shard) = layout
        .shards
        .iter()
        .find(|it| it.id == id && layout.shards.len() > 1)
    else {
        return Ok((client.cluster().shard(id), layout));
    };
    // An older server does not list replicas.
    let are_listed = layout.shards.iter().any(|it| !it.replicas.is_empty());
    let has_replica = |name: &String| {
        if are_listed {
            shard.replicas.contains(name)
        } else {
            shard.uses(name)
        }
    };
    let hosts = layout
        .nodes
        .iter()
        .filter(|node| node.reachable && has_replica(&node.name));
    let hosts: Vec<&str> = hosts.map(|node| node.client_addr.as_str()).collect();
    if hosts.is_empty() {
        let what = format!(
            "no replica of shard {id} is reachable: it is on {}",
            shard.nodes.join(", ")
        );
        let restore = if id == 0 {
            "quorate cluster restore".into()
        } else {
            format!("quorate cluster restore --shard {id}")
        };
        let action = format!(
            "start one of these nodes with its data; if it has a new directory, copy its former `shards/{id}` \
             there. Only if all their disks are lost, see `{restore}`"
        );
        return Err(Failure {
            code: 4,
            retry: true,
            ..Failure::new(what, action)
        });
    }
    let cluster = options.client_with_extra_nodes(&hosts)?.cluster().shard(id);
    Ok((cluster, layout))
}

/// Describes what recovering from the member `chosen` does to the other survivors and the data
/// shards.
fn describe_consequences(
    survivors: &[Survivor],
    chosen: &str,
    id: u32,
    layout: &Layout,
) -> Vec<String> {
    let others = survivors
        .iter()
        .filter(|one| one.last.is_some() && one.name != chosen);
    let others = others
        .map(|one| one.name.as_str())
        .collect::<Vec<_>>()
        .join(", ");
    let mut lines = Vec::new();
    if !others.is_empty() {
        lines.push(format!(
            "The other survivors ({others}) set their replicas of shard {id} aside and rejoin by themselves. They \
             keep their other shards: do not empty their directories"
        ));
    }
    if id != 0
        && layout
            .shards
            .iter()
            .any(|it| it.id == id && !it.uses(chosen))
    {
        lines.push(format!(
            "The replica of {chosen} had been replaced, so it may be much older than the lost ones"
        ));
    }
    if id != 0
        && layout
            .shards
            .first()
            .is_some_and(|first| first.tolerance < 0)
    {
        lines.push(
            "Recover shard 0 first: this shard serves only after that has recorded its recovery"
                .into(),
        );
    }
    if id == 0 {
        lines.push(
            "First start all other nodes that have their data, also data nodes: data shards that no running node \
             knows of are set aside"
                .into(),
        );
    }
    let data_shards = || layout.shards.iter().filter(|it| id == 0 && it.id != 0);
    for shard in data_shards().filter(|it| it.tolerance < 0) {
        let away = unreachable_nodes(shard, layout);
        let left: Vec<&str> = shard
            .nodes
            .iter()
            .map(String::as_str)
            .filter(|it| !away.contains(it))
            .collect();
        let id = shard.id;
        lines.push(match left[..] {
            [] => format!("Shard {id} has no reachable replica: start one of {}, or restore it", away.join(", ")),
            _ => format!(
                "Shard {id} has no quorum, and survives on {}: afterwards, run `quorate cluster recover plan --shard \
                 {id}`",
                left.join(", ")
            ),
        });
    }
    let healthy: Vec<String> = data_shards()
        .filter(|it| it.tolerance >= 0)
        .map(|it| it.id.to_string())
        .collect();
    if !healthy.is_empty() {
        lines.push(format!(
            "Data shards that have a quorum, and keep all their data: {}",
            healthy.join(", ")
        ));
    }
    lines
}

fn print_plan(
    survivors: &[Survivor],
    shard: u32,
    layout: &Layout,
    output: Format,
) -> Result<(), Failure> {
    let of_shard = if shard == 0 {
        String::new()
    } else {
        format!(" --shard {shard}")
    };
    let longest = survivors.iter().filter_map(|one| one.last).max();
    let chosen = survivors
        .iter()
        .find(|one| one.last.is_some() && one.last == longest);
    if output == Format::Json {
        return survivors.iter().try_for_each(|one| {
            print_json(&json!({
                "name": one.name,
                "id": one.id,
                "voter": one.voter,
                "answers": one.last.is_some(),
                "last_term": one.last.map(|last| last.0),
                "last": one.last.map(|last| last.1),
                "longest": chosen.is_some_and(|chosen| chosen.id == one.id),
            }))
        });
    }
    let voters = survivors.iter().filter(|one| one.voter);
    let count = voters.clone().count();
    let answering = voters.filter(|one| one.last.is_some()).count();
    let line = match chosen {
        _ if answering > count / 2 => {
            format!(
                "{answering} of {count} voters reachable: a majority is available, so there is nothing to \
                 recover"
            )
        }
        Some(Survivor {
            name,
            last: Some((_, index)),
            ..
        }) => format!(
            "{answering} of {count} voters reachable. If the others are permanently lost, run \
             `quorate cluster recover apply {name}{of_shard}`. That member has the log up to entry {index}; later \
             entries that only the others have would be lost"
        ),
        _ => "no member is reachable".into(),
    };
    if count == 0 && chosen.is_some() {
        print_line(
            "These replicas lack the shard's last recovery, and do not serve. Start the recovered node if you can",
        )?;
    }
    print_line(&line)?;
    if let Some(chosen) = chosen.filter(|_| answering <= count / 2) {
        describe_consequences(survivors, &chosen.name, shard, layout)
            .iter()
            .try_for_each(|line| print_line(line))?;
    }
    let mut out = table(&["NAME", "ID", "VOTER", "ANSWERS", "TERM", "LAST"]);
    for one in survivors {
        let figure =
            |value: Option<u64>| value.map_or_else(|| "-".to_owned(), |value| value.to_string());
        let is_reachable = one.last.is_some();
        out.add_row(vec![
            one.name.clone().into(),
            one.id.to_string().into(),
            (if one.voter { "yes" } else { "no" }).into(),
            pass_fail_cell(if is_reachable { "yes" } else { "no" }, is_reachable),
            figure(one.last.map(|last| last.0)).into(),
            figure(one.last.map(|last| last.1)).into(),
        ]);
    }
    print_table(&out)
}
