//! The part of `quorate cluster rebalance` that describes the nodes' load and runs the proposed
//! shard splits.

use quorate_client::{Client, ClusterLoad, Layout, ProposedSplit};
use serde_json::{Value, json};

use crate::Failure;
use crate::output::{Format, print_line, warn};
use crate::shard::split::split_and_wait;
use crate::units::human_size;

const PERMANENT: &str = "splits cannot be undone. With data shards there is no point-in-time \
    recovery, revoking credentials waits for every shard, and older clients can use only the \
    namespaces in shard 0";

/// Runs the proposed splits, one at a time. Returns the new shards.
pub(super) async fn run_proposed_splits(
    client: &Client,
    layout: &Layout,
    force: bool,
    format: Format,
) -> Result<Vec<u32>, Failure> {
    let down = layout.nodes.iter().filter(|node| !node.reachable);
    let leaderless = layout.shards.iter().filter(|shard| shard.leader.is_none());
    let running = layout.split.iter().filter(|split| split.is_running());
    let mut obstacles = down
        .map(|node| format!("{} is unreachable", node.name))
        .chain(leaderless.map(|shard| format!("shard {} has no leader", shard.id)))
        .chain(running.map(|split| format!("shard {} is being split", split.source)));
    if let Some(obstacle) = obstacles.next() {
        return Err(Failure::new(
            format!("no split can be planned, because {obstacle}"),
            "check `quorate shard list`, then run the command again",
        ));
    }
    let cluster = client.cluster();
    let splits = cluster.load().await?.splits;
    if !splits.is_empty() && layout.shards.len() == 1 {
        warn(PERMANENT);
    }
    let mut targets = Vec::new();
    for split in &splits {
        let target = split_and_wait(&cluster, &split.namespaces, force).await?;
        if format == Format::Table {
            print_line(&format!("moved {} to shard {target}", split_text(split)))?;
        }
        targets.push(target);
    }
    if targets.is_empty() && format == Format::Table {
        print_line("no split would help at the current load")?;
    }
    Ok(targets)
}

fn split_text(split: &ProposedSplit) -> String {
    format!(
        "{} ({}/s, {})",
        split.namespaces.join(", "),
        human_size(split.traffic),
        human_size(split.bytes)
    )
}

/// Names the overloaded nodes, and says what would relieve them.
pub(super) fn overload_lines(load: &ClusterLoad) -> Vec<String> {
    let mut lines = Vec::new();
    let total: u64 = load.nodes.iter().map(|node| node.traffic).sum();
    for node in &load.nodes {
        if node.busy {
            lines.push(format!(
                "{} is busy: it has {}/s of traffic, and the mean is {}/s",
                node.name,
                human_size(node.traffic),
                human_size(total / load.nodes.len() as u64)
            ));
        }
        if node.full {
            let bytes = human_size(node.bytes);
            lines.push(format!(
                "{} is fuller than the others, with {bytes}",
                node.name
            ));
        }
    }
    if !lines.is_empty() && !load.moves.is_empty() {
        lines.push("if that lasts for --balance-after, balancing moves leaders or replicas".into());
    }
    for hot in load.namespaces.iter().filter(|it| it.hot) {
        lines.push(format!(
            "{} alone has {}/s, which no move or split can divide: partition its busiest queue",
            hot.name,
            human_size(hot.traffic)
        ));
    }
    for split in &load.splits {
        lines.push(format!(
            "shard {}: a split would move {}",
            split.source,
            split_text(split)
        ));
    }
    if !load.splits.is_empty() {
        lines.push("`quorate cluster rebalance --split` runs the splits".into());
    }
    lines
}

pub(super) fn to_json(load: &ClusterLoad) -> Value {
    let nodes = load.nodes.iter().map(|it| {
        json!({ "name": it.name, "traffic": it.traffic, "bytes": it.bytes, "busy": it.busy, "full": it.full })
    });
    let hot = load
        .namespaces
        .iter()
        .filter(|it| it.hot)
        .map(|it| &it.name);
    let splits = load.splits.iter().map(|it| {
        json!({ "shard": it.source, "namespaces": it.namespaces, "traffic": it.traffic, "bytes": it.bytes })
    });
    json!({
        "nodes": Vec::from_iter(nodes),
        "hot": Vec::from_iter(hot),
        "splits": Vec::from_iter(splits),
    })
}
