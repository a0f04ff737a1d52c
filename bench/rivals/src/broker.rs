//! What the comparison asks of a broker beside its load: the same of each.

use std::future::Future;

use anyhow::{Error, Result, bail};
use futures::future::BoxFuture;
use quorate_load::{Broker, Load};
use serde_json::Value;

/// What a client's answer is made of whose future has no name of its own.
pub type Confirm = BoxFuture<'static, Result<()>>;

/// A cluster of three nodes and the one queue that a run uses. Nodes are counted from 0. A producer or
/// consumer has a connection of its own, to the node of its index where the client does not find the leader
/// by itself.
pub trait Cluster: Broker<Error = Error> {
    /// Makes the queue, empty and replicated to all three nodes, and waits until it takes messages.
    fn create(&self) -> impl Future<Output = Result<()>> + Send;

    /// Which node leads the queue.
    fn leader(&self) -> impl Future<Output = Result<usize>> + Send;

    /// How many messages the queue holds, as this node says.
    fn stored(&self, node: usize) -> impl Future<Output = Result<u64>> + Send;

    /// Measures workflow steps that consume the queue, with up to `batch` of them in one commit.
    async fn transact(&self, _load: Load, _batch: u16, _pids: &[i32]) -> Result<Value> {
        bail!("`transact` needs --broker rabbitmq; for Quorate, use `quorate bench transact`")
    }

    /// Deletes the queue.
    fn delete(&self) -> impl Future<Output = Result<()>> + Send;
}
