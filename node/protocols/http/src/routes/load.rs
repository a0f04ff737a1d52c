//! The load of nodes, shards and namespaces.

use axum::response::Response;
use quorate_service::admin::load as service;
use serde::Serialize;

use crate::extract::Caller;
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![show_load];

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct NodeLoad {
    name: String,
    /// Bytes per second. A shard that the node leads counts three times.
    traffic: u64,
    bytes: u64,
    /// Whether it has much more traffic than other nodes.
    busy: bool,
    /// Whether its disk is much fuller than other nodes'.
    full: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ShardLoad {
    id: u32,
    traffic: u64,
    bytes: u64,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct NamespaceLoad {
    /// A partition other than 0 is named like `shop@3`.
    name: String,
    shard: u32,
    traffic: u64,
    bytes: u64,
    /// Whether this alone overloads any node that leads it.
    hot: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ProposedSplit {
    source: u32,
    namespaces: Vec<String>,
    traffic: u64,
    bytes: u64,
}

/// Traffic is in bytes per second: the size of the commands, plus 64 for each row that they may
/// touch.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Load {
    /// The nodes that are reachable and not leaving.
    nodes: Vec<NodeLoad>,
    /// The shards that have a leader.
    shards: Vec<ShardLoad>,
    /// The 64 busiest namespaces and partitions, then the 64 largest others.
    namespaces: Vec<NamespaceLoad>,
    /// The splits that would help. `quorate cluster rebalance --split` runs them.
    splits: Vec<ProposedSplit>,
}

/// Show the load of nodes, shards and namespaces
#[cfg_attr(test, utoipa::path(get, path = "/v1/cluster/load", tag = "cluster",
    responses((status = OK, description = "Moving averages.", body = Load))))]
async fn show_load(caller: Caller) -> Result<Response> {
    let load = caller.service().load(&caller.context).await?;
    let node = |node: service::NodeLoad| NodeLoad {
        name: node.name,
        traffic: node.traffic,
        bytes: node.bytes,
        busy: node.is_busy,
        full: node.is_full,
    };
    let shard = |(id, service::ShardView { traffic, bytes, .. })| ShardLoad { id, traffic, bytes };
    let namespace = |part: service::Part| NamespaceLoad {
        hot: part.traffic > load.hot_traffic,
        name: part.name,
        shard: part.shard,
        traffic: part.traffic,
        bytes: part.bytes,
    };
    let split = |split: service::Proposal| ProposedSplit {
        source: split.source,
        namespaces: split.namespaces,
        traffic: split.traffic,
        bytes: split.bytes,
    };
    caller.json_response(&Load {
        nodes: load.nodes.into_iter().map(node).collect(),
        shards: load.shards.into_iter().map(shard).collect(),
        namespaces: load.parts.into_iter().map(namespace).collect(),
        splits: load.splits.into_iter().map(split).collect(),
    })
}
