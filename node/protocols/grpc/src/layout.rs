//! Converts the overview of nodes and shards to its gRPC form.

use quorate_machine::command::{NodeEntry, ShardEntry, Split, SplitState};
use quorate_proto::v1;
use quorate_service::admin::layout::{Move, Overview, ShardInfo};

pub(super) fn overview_out(
    Overview {
        nodes,
        shards,
        is_paused,
        voters,
        planned,
        split,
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
        split: split.map(split_out),
        planned: planned.into_iter().map(step).collect(),
    }
}

fn split_out((split, target_bytes): (Split, u64)) -> v1::SplitInfo {
    let state = match split.state() {
        SplitState::Forming => v1::SplitState::Forming,
        SplitState::Copying => v1::SplitState::Copying,
        SplitState::Cancelling => v1::SplitState::Cancelling,
        SplitState::Done => v1::SplitState::Done,
        SplitState::Failed => v1::SplitState::Failed,
    };
    v1::SplitInfo {
        source: split.source,
        target: split.target,
        namespaces: split.names().map(Into::into).collect(),
        state: state.into(),
        reason: split.reason,
        bytes: split.bytes,
        target_bytes,
    }
}
