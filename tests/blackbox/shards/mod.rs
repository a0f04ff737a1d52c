//! Tests clusters with data shards and data nodes.

mod access;
mod balance;
mod bank;
mod disasters;
mod elastic;
pub mod joins;
mod members;
mod outages;
mod partition_commands;
mod partitions;
mod passing;
mod routing;
mod schemas;
mod splits;
mod survivors;

use serde_json::Value;

use crate::harness::{Cluster, Output, poll_until, s};

pub fn run(cluster: &Cluster, line: &str) -> Output {
    cluster
        .command(&line.split(' ').collect::<Vec<_>>())
        .timeout(s(120))
        .run()
}

/// Starts three members, with shard 0 limited to three voters, and adds `data_nodes` data nodes.
fn start(data_nodes: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(3, &[&["--voters-max", "3"], flags].concat());
    (0..data_nodes).for_each(|_| drop(add_node(&mut cluster, flags)));
    cluster
}

/// Starts another node, and returns its name.
pub fn add_node(cluster: &mut Cluster, flags: &[&str]) -> String {
    let name = format!("n{}", cluster.nodes().len() + 1);
    let index = cluster.add(&name);
    let all = cluster.nodes()[index]
        .flags()
        .iter()
        .cloned()
        .chain(flags.iter().map(|flag| (*flag).to_owned()));
    let all = all.collect();
    cluster.node(index).set_flags(all);
    cluster.restart(index);
    poll_until("the node is ready", s(60), || {
        (cluster.nodes()[index].get("/readyz").0 == 200).then_some(())
    });
    name
}

/// Creates a namespace in a data shard with a queue `q`, and returns the shard.
pub fn create_in_data_shard(cluster: &Cluster, name: &str) -> u64 {
    let created = run(
        cluster,
        &format!("namespace create {name} --partitions 1 --timeout 60s -o json"),
    )
    .ok();
    run(cluster, &format!("queue create q --namespace {name}")).ok();
    created.json()["shard"].as_u64().expect("a shard")
}

fn shards(cluster: &Cluster) -> Vec<Value> {
    run(cluster, "shard list -o json").ok().lines()
}

/// The indexes of the nodes that a shard is assigned to.
fn assigned_nodes(cluster: &Cluster, shard: u64) -> Vec<usize> {
    let found = shards(cluster)
        .into_iter()
        .find(|one| one["shard"] == shard)
        .expect("the shard");
    let has = |index: &usize| {
        found["nodes"]
            .as_array()
            .is_some_and(|all| all.contains(&cluster.nodes()[*index].name.as_str().into()))
    };
    (0..cluster.nodes().len()).filter(has).collect()
}

/// Pauses balancing, and moves a shard to these nodes.
fn pin_shard(cluster: &Cluster, shard: u64, wanted: [usize; 3]) {
    run(cluster, "cluster rebalance --wait").ok();
    run(cluster, "cluster rebalance --pause").ok();
    move_to(cluster, shard, wanted);
}

pub fn move_to(cluster: &Cluster, shard: u64, wanted: [usize; 3]) {
    loop {
        let now = assigned_nodes(cluster, shard);
        let from = now.iter().find(|index| !wanted.contains(index));
        let Some((from, to)) = from.zip(wanted.iter().find(|index| !now.contains(index))) else {
            return;
        };
        let from = format!("n{}", from + 1);
        let to = format!("n{}", to + 1);
        let moved = run(
            cluster,
            &format!("shard move {shard} --from {from} --to {to} -o json"),
        )
        .ok()
        .json();
        assert_eq!(
            moved,
            serde_json::json!({ "shard": shard, "from": from, "to": to })
        );
    }
}

/// Starts a cluster, pauses balancing, and moves shard 1 to the nodes at the indexes `hosts`.
pub fn with_shard_on(data_nodes: usize, hosts: [usize; 3]) -> Cluster {
    let cluster = start(data_nodes, &[]);
    pin_shard(&cluster, create_in_data_shard(&cluster, "shop"), hosts);
    cluster
}

fn has_replica(cluster: &Cluster, index: usize, shard: u64) -> bool {
    cluster.nodes()[index]
        .data_dir
        .join(format!("shards/{shard}"))
        .exists()
}
