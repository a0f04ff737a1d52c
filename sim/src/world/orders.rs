//! Orders that a fault gives to a running node.

use quorate_node::service::Service;
use tokio::sync::mpsc;

/// What a running node can be told to do at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Order {
    /// If it leads this shard, to let another lead.
    HandOver(u32),
    /// To bring its states to the disk.
    Flush,
    /// To take snapshots, which nobody fetches.
    Snapshot,
    /// If it leads, to remove the member of this name.
    Remove(String),
    /// If it leads, to raise the active version as far as the members read.
    Raise,
}

/// Carries out orders, one after the other, until there will be none any more.
pub(super) async fn obey(service: Service, mut orders: mpsc::UnboundedReceiver<Order>) {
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
            // A store that has stopped says so by itself.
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
            // What came of it shows in the membership.
            Order::Remove(name) => {
                if let Ok(context) = service.admit_node(String::new()) {
                    drop(service.remove_member(&context, name).await);
                }
            }
            // Nor does it matter whether it was too early.
            Order::Raise => {
                if let Ok(context) = service.admit_node(String::new()) {
                    drop(service.raise_version(&context, 0).await);
                }
            }
        }
    }
}
