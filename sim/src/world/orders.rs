//! Commands that a fault sends to a running node.

use quorate_node::service::Service;
use tokio::sync::mpsc;

/// A command for a running node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Order {
    /// Transfers this shard's leadership, if the node has it.
    HandOver(u32),
    /// Flushes every replica's state to disk.
    Flush,
    /// Makes the replicas build Raft snapshots, although no follower needs them.
    Snapshot,
    /// Removes the member with this name, if the node is the leader.
    Remove(String),
    /// Raises the active version as far as the members support, if the node is the leader.
    Raise,
}

/// Runs commands one at a time until the channel closes.
pub(super) async fn run_node_commands(
    service: Service,
    mut orders: mpsc::UnboundedReceiver<Order>,
) {
    while let Some(order) = orders.recv().await {
        match order {
            Order::HandOver(id) => {
                if let Some(shard) = service.directory().replica(id) {
                    shard
                        .replica
                        .hand_over(quorate_raft::HAND_OVER_TIMEOUT)
                        .await;
                }
            }
            // Ignore errors here. The storage layer reports its own failures.
            Order::Flush => {
                for shard in service.directory().replicas() {
                    drop(shard.state().flush().await);
                }
            }
            Order::Snapshot => {
                for shard in service.directory().replicas() {
                    drop(shard.state().snapshot().await);
                }
            }
            // Ignore the result. The checks see the outcome in the Raft membership.
            Order::Remove(name) => {
                if let Ok(context) = service.admit_node(String::new()) {
                    drop(service.remove_member(&context, name).await);
                }
            }
            // Ignore the result: the request is rejected until all members support the new version.
            Order::Raise => {
                if let Ok(context) = service.admit_node(String::new()) {
                    drop(service.raise_version(&context, 0).await);
                }
            }
        }
    }
}
