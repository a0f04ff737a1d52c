//! Converts the overview and the load of nodes and shards to their gRPC form.

use quorate_machine::command::{NodeEntry, ShardEntry, Split, SplitState};
use quorate_proto::v1;
use quorate_service::admin::layout::{Move, Overview, ShardInfo};
use quorate_service::admin::load::{Load, NodeLoad, Part, Proposal, ShardView};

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
            is_pinned: pinned,
            pinned_leader,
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
            pinned,
            pinned_leader,
        }
    };
    v1::ShardsResponse {
        nodes: nodes.into_iter().map(node).collect(),
        shards: shards.into_iter().map(shard).collect(),
        paused: is_paused,
        voters,
        split: split.map(split_out),
        planned: planned.into_iter().map(move_out).collect(),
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

fn move_out(step: Move) -> v1::PlannedMove {
    v1::PlannedMove {
        shard: step.shard,
        from: step.from,
        to: step.to,
        leadership: step.is_leadership,
    }
}

pub(super) fn load_out(load: Load) -> v1::LoadResponse {
    let node = |node: NodeLoad| v1::NodeLoad {
        name: node.name,
        traffic: node.traffic,
        bytes: node.bytes,
        busy: node.is_busy,
        full: node.is_full,
    };
    let shard = |(id, ShardView { traffic, bytes, .. })| v1::ShardLoad { id, traffic, bytes };
    let namespace = |part: Part| v1::NamespaceLoad {
        hot: part.traffic > load.hot_traffic,
        name: part.name,
        shard: part.shard,
        traffic: part.traffic,
        bytes: part.bytes,
    };
    let split = |split: Proposal| v1::ProposedSplit {
        source: split.source,
        namespaces: split.namespaces,
        traffic: split.traffic,
        bytes: split.bytes,
    };
    v1::LoadResponse {
        nodes: load.nodes.into_iter().map(node).collect(),
        shards: load.shards.into_iter().map(shard).collect(),
        namespaces: load.parts.into_iter().map(namespace).collect(),
        moves: load.moves.into_iter().map(move_out).collect(),
        splits: load.splits.into_iter().map(split).collect(),
    }
}
