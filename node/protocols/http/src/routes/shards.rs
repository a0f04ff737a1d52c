//! The cluster's nodes and shards, and moves of replicas.

use axum::http::StatusCode;
use axum::response::Response;
use quorate_machine::command::{NodeEntry, ShardEntry};
use quorate_service::admin::layout::{Move, Overview, ShardInfo};
use serde::{Deserialize, Serialize};

use crate::extract::{Caller, JsonBody, Path};
use crate::json::values::unless_default;
use crate::problem::Result;
use crate::route::{Route, routes};

pub const ROUTES: &[Route] = routes![list_shards, move_shard, unpin_shard, set_balancing];

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct ShardNode {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    zone: Option<String>,
    /// Whether the node has no replica of shard 0.
    data_node: bool,
    /// Its replicas are being moved away.
    leaving: bool,
    reachable: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Shard {
    id: u32,
    /// False while the shard is being formed.
    active: bool,
    /// The nodes that are to hold a replica.
    nodes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<String>,
    /// Its namespaces in which the user has a permission. Empty for shard 0.
    namespaces: Vec<String>,
    /// The node that loses its replica in the move under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    /// The node that gains a replica in that move.
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    /// Log entries that the new replica still lacks.
    lag_entries: u64,
    state_bytes: u64,
    /// How many more voters can fail; negative without a quorum.
    tolerance: i32,
    /// Why a required replica move cannot proceed.
    #[serde(skip_serializing_if = "Option::is_none")]
    blocked: Option<String>,
    /// Balancing leaves its replicas alone, because one was moved by hand.
    pinned: bool,
    /// The node that is to lead it, if one was chosen by hand.
    #[serde(skip_serializing_if = "Option::is_none")]
    pinned_leader: Option<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct PlannedMove {
    shard: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    /// Only the leadership moves.
    leadership: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Shards {
    nodes: Vec<ShardNode>,
    shards: Vec<Shard>,
    /// Whether balancing is paused.
    paused: bool,
    /// The target number of voters in shard 0, if one is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    voters: Option<u32>,
    /// The moves that would follow those under way.
    planned: Vec<PlannedMove>,
    #[serde(skip_serializing_if = "Option::is_none")]
    split: Option<RunningSplit>,
}

/// A move of namespaces to a new shard.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct RunningSplit {
    source: u32,
    target: u32,
    /// The moving namespaces in which the user has a permission.
    namespaces: Vec<String>,
    /// Their size when the split began.
    bytes: u64,
    /// The disk space that a replica of the target uses.
    target_bytes: u64,
}

/// List nodes, shards and moves
///
/// Works without a leader.
#[cfg_attr(test, utoipa::path(get, path = "/v1/shards", tag = "cluster",
    responses((status = OK, description = "As the answering node sees them.", body = Shards))))]
async fn list_shards(caller: Caller) -> Result<Response> {
    let Overview {
        nodes,
        shards,
        is_paused,
        planned,
        split,
        voters,
    } = caller.service().overview(&caller.context).await?;
    let node = |(
        NodeEntry {
            name,
            zone,
            is_data_node,
            is_leaving,
            ..
        },
        reachable,
    )| ShardNode {
        name,
        zone: unless_default(zone),
        data_node: is_data_node,
        leaving: is_leaving,
        reachable,
    };
    let shard = |ShardInfo {
                     entry,
                     leader,
                     namespaces,
                     lag_entries,
                     state_bytes,
                     tolerance,
                     blocked,
                     ..
                 }| {
        let ShardEntry {
            id,
            is_active: active,
            nodes,
            from,
            to,
            is_pinned: pinned,
            pinned_leader,
            ..
        } = entry;
        let [leader, from, to, blocked] = [leader, from, to, blocked].map(unless_default);
        Shard {
            id,
            active,
            nodes,
            leader,
            namespaces,
            from,
            to,
            lag_entries,
            state_bytes,
            tolerance,
            blocked,
            pinned,
            pinned_leader: unless_default(pinned_leader),
        }
    };
    let step = |Move {
                    shard,
                    from,
                    to,
                    is_leadership,
                }| PlannedMove {
        shard,
        from: unless_default(from),
        to: unless_default(to),
        leadership: is_leadership,
    };
    let running = split.filter(|(split, _)| split.is_open());
    caller.json_response(&Shards {
        split: running.map(|(split, target_bytes)| RunningSplit {
            source: split.source,
            target: split.target,
            namespaces: split.names().map(Into::into).collect(),
            bytes: split.bytes,
            target_bytes,
        }),
        nodes: nodes.into_iter().map(node).collect(),
        shards: shards.into_iter().map(shard).collect(),
        paused: is_paused,
        voters: unless_default(voters),
        planned: planned.into_iter().map(step).collect(),
    })
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct ShardMove {
    /// The node that has the replica.
    from: String,
    /// The node that is to have it.
    to: String,
}

/// Start moving a replica of a data shard
///
/// This pins the shard's replicas.
#[cfg_attr(test, utoipa::path(post, path = "/v1/shards/{shard}/move", tag = "cluster", request_body = ShardMove,
    responses((status = ACCEPTED, description = "The move has begun."))))]
async fn move_shard(
    caller: Caller,
    Path(shard): Path<u32>,
    JsonBody(given): JsonBody<ShardMove>,
) -> Result<StatusCode> {
    caller
        .service()
        .move_shard(&caller.context, shard, &given.from, &given.to)
        .await?;
    Ok(StatusCode::ACCEPTED)
}

/// Let balancing move a shard's replicas and leadership again
#[cfg_attr(test, utoipa::path(delete, path = "/v1/shards/{shard}/pin", tag = "cluster",
    responses((status = NO_CONTENT, description = "Done."))))]
async fn unpin_shard(caller: Caller, Path(shard): Path<u32>) -> Result<StatusCode> {
    caller
        .service()
        .pin_shard(&caller.context, shard, "")
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
struct Balancing {
    /// Pauses balancing. Lost and leaving nodes are still replaced.
    paused: bool,
}

/// Pause or resume balancing
#[cfg_attr(test, utoipa::path(put, path = "/v1/cluster/balancing", tag = "cluster", request_body = Balancing,
    responses((status = NO_CONTENT, description = "Done."))))]
async fn set_balancing(caller: Caller, JsonBody(given): JsonBody<Balancing>) -> Result<StatusCode> {
    caller
        .service()
        .set_balancing(&caller.context, given.paused)
        .await?;
    Ok(StatusCode::NO_CONTENT)
}
