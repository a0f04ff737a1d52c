//! `quorate shard list|show|move|unpin|split|refound`: shows where shards are, and moves them.

pub(crate) mod split;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_client::{Client, Cluster, Layout, NodeInfo, ShardInfo};
use quorate_terms::partitions::split;
use serde_json::{Value, json};

use crate::Failure;
use crate::cluster::status;
use crate::failure::outage::Needs;
use crate::monitor::watch::Watch;
use crate::options::Options;
use crate::output::frame::Frame;
use crate::output::table::{pass_fail_cell, table};
use crate::output::{Format, print_json, print_line, warn};
use crate::partition::{LOOKUP_MAX, list_text};
use crate::units::human_size;

/// How often to poll the layout while waiting for moves.
pub(crate) const POLL: Duration = Duration::from_millis(250);

pub(super) const EXAMPLES: &str = "\
Examples:
  Show each shard's nodes, leader and namespaces:
    quorate shard list
  Show the replicas of shard 0:
    quorate shard show 0
";

#[derive(clap::Subcommand)]
pub(super) enum Cmd {
    /// List the shards with their nodes, and the nodes with their replicas and leaders.
    #[command(after_help = "\
Examples:
  Follow the moves after adding a node:
    quorate shard list --watch
  Print one JSON object per shard:
    quorate shard list -o json

TOLERATES is the number of further voters that can fail before the shard stops.
")]
    List {
        /// Print only the nodes.
        #[arg(long)]
        nodes: bool,
        #[command(flatten)]
        watch: Watch,
        #[command(flatten)]
        options: Options,
    },
    /// Show a shard's quorum and replicas.
    #[command(after_help = "\
Examples:
  Show the lag of each replica:
    quorate shard show 0
  Print one JSON object per replica:
    quorate shard show 0 -o json
")]
    Show {
        /// The shard.
        id: u32,
        #[command(flatten)]
        watch: Watch,
        #[command(flatten)]
        options: Options,
    },
    /// Move a replica of a data shard to another node, and wait until it is there.
    #[command(after_help = "\
Examples:
  Move a replica:
    quorate shard move 1 --from n1 --to n4
  Let balancing move the shard again:
    quorate shard unpin 1

The move goes on if this command is interrupted. It pins the shard's replicas.
")]
    Move {
        /// The shard.
        id: u32,
        /// The node that has the replica. Name the target of a move under way to redirect that
        /// move.
        #[arg(long, value_name = "NODE")]
        from: String,
        /// The node that is to have it.
        #[arg(long, value_name = "NODE")]
        to: String,
        #[command(flatten)]
        options: Options,
    },
    /// Let balancing move a shard's replicas and leadership again, after a move by hand.
    #[command(after_help = "\
Examples:
  Unpin a shard:
    quorate shard unpin 1
  See which shards are pinned:
    quorate shard list
")]
    Unpin {
        /// The shard.
        id: u32,
        #[command(flatten)]
        options: Options,
    },
    /// Move namespaces or partitions to a new shard while they are in use.
    #[command(after_help = split::EXAMPLES)]
    Split(split::Args),
    /// Start a data shard again after the permanent loss of all its replicas.
    #[command(after_help = "\
Examples:
  Start it from a backup, which was restored while n1 was stopped:
    quorate shard refound 1 --on n1
  Check that it has its replicas again:
    quorate shard show 1

Restore the backup first with `quorate cluster restore --shard`. Without that
the shard starts empty: its namespaces exist, but have no queues or keys.
")]
    Refound {
        /// The shard.
        id: u32,
        /// The node that becomes its first member.
        #[arg(long, value_name = "NODE")]
        on: String,
        #[command(flatten)]
        options: Options,
    },
}

pub(super) async fn run(subcommand: Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::List {
            nodes,
            watch,
            options,
        } => {
            let cluster = watch.client(&options)?.cluster();
            watch
                .show(&options, async |frame: &mut Frame| {
                    let layout = cluster.layout().await?;
                    if nodes {
                        print_nodes(&layout, frame)
                    } else {
                        print(&layout, frame)
                    }
                })
                .await
        }
        Cmd::Show { id, watch, options } => status::run(Some(id), watch, &options).await,
        Cmd::Move {
            id,
            from,
            to,
            options,
        } => {
            let cluster = options.connect_to(Needs::Shard(0)).await?.cluster();
            cluster.move_shard(id, &from, &to).await?;
            let layout = await_move(&cluster, id, &to).await?;
            match options.output {
                Format::Json => print_json(&json!({ "shard": id, "from": from, "to": to })),
                Format::Table if layout.shards.iter().any(|it| it.id == id && it.pinned) => {
                    print_line(&format!(
                        "moved shard {id} from {from} to {to}; it stays until `quorate shard unpin {id}`"
                    ))
                }
                Format::Table if layout.paused => {
                    print_line(&format!("moved shard {id} from {from} to {to}"))
                }
                Format::Table => print_line(&format!(
                    "moved shard {id} from {from} to {to}; balancing is on, and may even that out again"
                )),
            }
        }
        Cmd::Unpin { id, options } => {
            let cluster = options.connect_to(Needs::Shard(0)).await?.cluster();
            cluster.pin_shard(id, None).await?;
            match options.output {
                Format::Json => print_json(&json!({ "shard": id, "pinned": false })),
                Format::Table => print_line(&format!("balancing may move shard {id}")),
            }
        }
        Cmd::Split(args) => split::run(args).await,
        Cmd::Refound { id, on, options } => {
            let cluster = options.connect_to(Needs::Shard(0)).await?.cluster();
            cluster.refound_shard(id, &on).await?;
            wait_for_layout(&cluster, |layout| {
                layout.shards.iter().any(|it| it.id == id && it.active)
            })
            .await?;
            match options.output {
                Format::Json => print_json(&json!({ "shard": id, "founder": on })),
                Format::Table => print_line(&format!(
                    "shard {id} runs on {on}: from the backup that was restored there, or else empty"
                )),
            }
        }
    }
}

/// Pins a shard's leader after a manual transfer, so that balancing does not undo the transfer. The
/// transfer has already succeeded, so a failure to pin is only a warning.
pub(crate) async fn pin_leader(client: &Client, id: u32, leader: &str) {
    let cluster = client.with_timeout(LOOKUP_MAX).cluster();
    if let Err(error) = cluster.pin_shard(id, Some(leader)).await {
        warn(&format!(
            "the leader is not pinned, so balancing may move it again: {error}"
        ));
    }
}

async fn await_move(cluster: &Cluster, id: u32, to: &String) -> Result<Layout, Failure> {
    let shard = |layout: &Layout| {
        layout
            .shards
            .iter()
            .find(|it| it.id == id && it.nodes.contains(to))
            .cloned()
    };
    // The node that answers may not have heard of the move yet.
    wait_for_layout(cluster, |layout| shard(layout).is_some()).await?;
    let layout = wait_for_layout(cluster, |layout| {
        shard(layout).is_none_or(|it| it.to.as_ref() != Some(to))
    })
    .await?;
    match shard(&layout) {
        Some(_) => Ok(layout),
        None => Err(Failure::new(
            format!("the move of shard {id} to {to} was given up"),
            "see `quorate shard list`",
        )),
    }
}

/// Waits without a timeout until `is_done` accepts the layout. Warns about anything that prolongs
/// the wait.
pub(crate) async fn wait_for_layout(
    cluster: &Cluster,
    is_done: impl Fn(&Layout) -> bool,
) -> Result<Layout, Failure> {
    let mut warned = Vec::new();
    loop {
        let layout = cluster.layout().await?;
        if is_done(&layout) {
            return Ok(layout);
        }
        let stopped = layout
            .shards
            .iter()
            .filter(|it| it.tolerance < 0 && it.active && it.blocked.is_none());
        let stopped = stopped.map(|it| {
            format!(
                "shard {} has no quorum, and cannot move until it has",
                it.id
            )
        });
        let down = layout
            .nodes
            .iter()
            .filter(|it| !it.reachable && !it.leaving);
        let down = down.map(|it| format!("{} is unreachable, which may hold up moves", it.name));
        for line in stopped.chain(down).chain(blocked_move_lines(&layout)) {
            // Free space changes constantly, so ignore it when deduplicating warnings.
            let gist = line
                .split(" MiB")
                .map(|part| part.trim_end_matches(char::is_numeric))
                .collect::<String>();
            if !warned.contains(&gist) {
                warn(&line);
                warned.push(gist);
            }
        }
        tokio::time::sleep(POLL).await;
    }
}

/// A line for each shard whose move is blocked.
pub(crate) fn blocked_move_lines(layout: &Layout) -> impl Iterator<Item = String> {
    layout.shards.iter().filter_map(|it| {
        Some(format!(
            "shard {} is blocked: {}",
            it.id,
            it.blocked.as_ref()?
        ))
    })
}

/// A line for each shard that balancing leaves alone.
pub(crate) fn pin_lines(layout: &Layout) -> impl Iterator<Item = String> {
    layout.shards.iter().filter_map(|it| {
        let what = match (it.pinned, &it.pinned_leader) {
            (false, None) => return None,
            (true, None) => "its nodes".into(),
            (false, Some(leader)) => format!("the leader {leader}"),
            (true, Some(leader)) => format!("its nodes and the leader {leader}"),
        };
        Some(format!("shard {} is pinned to {what}", it.id))
    })
}

/// Describes a move. Adding a replica has no source, and removing one has no target.
pub(crate) fn move_text(from: Option<&str>, to: Option<&str>) -> String {
    match (from, to) {
        (Some(from), Some(to)) => format!("{from} to {to}"),
        (None, Some(to)) => format!("adding {to}"),
        (Some(from), None) => format!("removing {from}"),
        (None, None) => String::new(),
    }
}

fn print(layout: &Layout, frame: &mut Frame) -> Result<(), Failure> {
    if frame.format == Format::Json {
        return layout
            .shards
            .iter()
            .try_for_each(|shard| frame.json(&to_json(shard, layout)));
    }
    let mut out = table(&[
        "SHARD",
        "STATE",
        "LEADER",
        "NODES",
        "TOLERATES",
        "STATE SIZE",
        "NAMESPACES",
    ])
    .optional_columns(&["STATE SIZE"]);
    for shard in &layout.shards {
        let moving = move_text(shard.from.as_deref(), shard.to.as_deref());
        let state = match (state_name(shard), shard.lag_entries) {
            ("moving", 0) => format!("moving: {moving}"),
            ("moving", lag) => format!("moving: {moving}, {lag} entries behind"),
            (state, _) => state.replace('_', " "),
        };
        let held = partitions_by_namespace(shard, layout)
            .into_iter()
            .map(|(name, partitions)| match partitions[..] {
                [] => name.to_owned(),
                _ => format!("{name} ({})", list_text(&partitions)),
            });
        out.add_row(vec![
            shard.id.to_string().into(),
            pass_fail_cell(&state, shard.leader.is_some() && shard.tolerance >= 0),
            shard.leader.clone().unwrap_or_default().into(),
            shard.nodes.join(", ").into(),
            shard.tolerance.max(0).to_string().into(),
            human_size(shard.state_bytes).into(),
            if shard.id == 0 {
                "all others".to_owned()
            } else {
                held.collect::<Vec<_>>().join(", ")
            }
            .into(),
        ]);
    }
    frame.table(&out)?;
    blocked_move_lines(layout).try_for_each(|line| frame.line(&line))?;
    pin_lines(layout).try_for_each(|line| frame.line(&line))?;
    if let Some(running) = layout.split.as_ref().filter(|split| split.is_running()) {
        frame.line(&split::progress_text(running))?;
    }
    frame.line("")?;
    print_nodes(layout, frame)
}

fn print_nodes(layout: &Layout, frame: &mut Frame) -> Result<(), Failure> {
    let mut out = table(&["NODE", "KIND", "STATE", "ZONE", "REPLICAS", "LEADERS"]);
    for NodeInfo {
        name,
        zone,
        data_node,
        leaving,
        reachable,
        ..
    } in &layout.nodes
    {
        let replicas = layout.shards.iter().filter(|it| it.uses(name)).count();
        let leaders = layout
            .shards
            .iter()
            .filter(|it| it.leader.as_ref() == Some(name))
            .count();
        if frame.format == Format::Json {
            frame.json(&json!({
                "name": name,
                "data_node": data_node,
                "reachable": reachable,
                "leaving": leaving,
                "zone": zone,
                "replicas": replicas,
                "leaders": leaders,
            }))?;
        }
        let state = [
            if *reachable { "up" } else { "unreachable" },
            if *leaving { ", leaving" } else { "" },
        ]
        .concat();
        out.add_row(vec![
            name.clone().into(),
            if *data_node { "data node" } else { "member" }.into(),
            pass_fail_cell(&state, *reachable),
            zone.clone().unwrap_or_default().into(),
            replicas.to_string().into(),
            leaders.to_string().into(),
        ]);
    }
    if frame.format == Format::Json {
        return Ok(());
    }
    frame.table(&out)?;
    if layout.paused {
        frame.line("balancing is paused")
    } else {
        Ok(())
    }
}

fn state_name(shard: &ShardInfo) -> &'static str {
    match shard {
        ShardInfo { active: false, .. } => "forming",
        ShardInfo { tolerance: ..0, .. } => "no_quorum",
        ShardInfo { leader: None, .. } => "no_leader",
        _ if shard.is_moving() => "moving",
        _ => "active",
    }
}

/// The namespaces in a shard. A partitioned namespace is listed with the partitions that this shard
/// holds.
fn partitions_by_namespace<'a>(
    shard: &'a ShardInfo,
    layout: &Layout,
) -> BTreeMap<&'a str, Vec<u32>> {
    let everywhere = layout
        .shards
        .iter()
        .flat_map(|shard| &shard.namespaces)
        .map(|name| split(name));
    let divided: BTreeSet<&str> = everywhere
        .filter_map(|(name, partition)| partition.map(|_| name))
        .collect();
    let mut found = BTreeMap::<_, Vec<u32>>::new();
    for (name, partition) in shard.namespaces.iter().map(|name| split(name)) {
        found
            .entry(name)
            .or_default()
            .extend(partition.or_else(|| divided.contains(name).then_some(0)));
    }
    found
        .values_mut()
        .for_each(|partitions| partitions.sort_unstable());
    found
}

fn to_json(shard: &ShardInfo, layout: &Layout) -> Value {
    let mut held = partitions_by_namespace(shard, layout);
    let mut object = json!({
        "shard": shard.id,
        "state": state_name(shard),
        "leader": shard.leader,
        "nodes": shard.nodes,
        "tolerance": shard.tolerance,
        "state_bytes": shard.state_bytes,
        "namespaces": held.keys().collect::<Vec<_>>(),
        "from": shard.from,
        "to": shard.to,
        "lag_entries": shard.lag_entries,
    });
    if let Some(reason) = &shard.blocked {
        object["blocked"] = reason.as_str().into();
    }
    if shard.pinned {
        object["pinned"] = true.into();
    }
    if let Some(leader) = &shard.pinned_leader {
        object["pinned_leader"] = leader.as_str().into();
    }
    held.retain(|_, partitions| !partitions.is_empty());
    if !held.is_empty() {
        object["partitions"] = json!(held);
    }
    object
}
