//! The operations that the comparison needs from every broker, besides generating load.

use std::future::Future;

use anyhow::{Error, Result, bail};
use futures::future::BoxFuture;
use quorate_load::{Broker, Load};
use serde_json::Value;

/// A pending publish confirmation. It is boxed because some client libraries' future types cannot
/// be named.
pub type Confirm = BoxFuture<'static, Result<()>>;

/// A three-node cluster and the one queue that a benchmark run uses. Nodes are numbered from 0.
/// Each producer and consumer has its own connection. Client number `i` connects to node `i`,
/// unless the broker's client library finds the leader itself.
pub trait Cluster: Broker<Error = Error> {
    /// Creates the queue, replicated to all three nodes, and waits until it accepts messages.
    fn create(&self) -> impl Future<Output = Result<()>> + Send;

    /// Which node leads the queue.
    fn leader(&self) -> impl Future<Output = Result<usize>> + Send;

    /// The queue's length, as reported by `node`.
    fn fetch_queue_length(&self, node: usize) -> impl Future<Output = Result<u64>> + Send;

    /// Measures workflow steps that consume the queue, with up to `batch` of them in one commit.
    async fn transact(&self, _load: Load, _batch: u16, _pids: &[i32]) -> Result<Value> {
        bail!("`transact` needs --broker rabbitmq; for Quorate, use `quorate bench transact`")
    }

    /// Deletes the queue.
    fn delete(&self) -> impl Future<Output = Result<()>> + Send;
}
