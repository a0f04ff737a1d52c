//! Converts the overview of nodes and shards to its gRPC form.

use quorate_machine::command::{NodeEntry, ShardEntry};
use quorate_proto::v1;
use quorate_service::admin::layout::{Move, Overview, ShardInfo};

pub(super) fn overview_out(
    Overview {
        nodes,
        shards,
        is_paused,
        voters,
        planned,
    }: Overview,
) -> v1::ShardsResponse {
    let node = |(entry, reachable): (NodeEntry, bool)| {
        let NodeEntry {
            name,
            client_addr,
            zone,
            is_data_node: data_node,
            is_leaving: leaving,
            ..
        } = entry;
        v1::NodeInfo {
            name,
            client_addr,
            zone,
            data_node,
            leaving,
            reachable,
        }
    };
    let shard = |ShardInfo {
                     entry,
                     leader,
                     namespaces,
                     lag_entries,
                     state_bytes,
                     tolerance,
                     blocked,
                     replicas,
                 }| {
        let ShardEntry {
            id,
            is_active: active,
            nodes,
            from,
            to,
            ..
        } = entry;
        v1::ShardInfo {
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
            replicas,
        }
    };
    let step = |Move {
                    shard,
                    from,
                    to,
                    is_leadership: leadership,
                }| v1::PlannedMove {
        shard,
        from,
        to,
        leadership,
    };
    v1::ShardsResponse {
        nodes: nodes.into_iter().map(node).collect(),
        shards: shards.into_iter().map(shard).collect(),
        paused: is_paused,
        voters,
        planned: planned.into_iter().map(step).collect(),
    }
}
