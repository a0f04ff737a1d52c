//! Lets the gateways of a cluster call each other over the peer port.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_machine::command::{Act, Permission, Subject};
use quorate_machine::read;
use quorate_machine::reply::Refusal;
use quorate_terms::limits::NODE_NAME_BYTES_MAX;
use quorate_terms::names::KAFKA_PREFIX;

use crate::access::Need;
use crate::cluster::directory::hosts;
use crate::error::{CommandError, QueryError};
use crate::fanout::ForwardError;
use crate::shards::ShardId;
use crate::{Context, FIRST, Service};

/// The interface through which the service and other nodes call this node's gateway. The service
/// does not interpret the bytes of a call.
pub trait Gateway: Send + Sync {
    /// Answers a call.
    fn answer(self: Arc<Self>, call: Bytes) -> BoxFuture<'static, Bytes>;

    /// See [`Service::group_offsets`].
    fn offsets(
        self: Arc<Self>,
        context: Context,
        group: String,
    ) -> BoxFuture<'static, Result<(Vec<GroupOffset>, bool), QueryError>>;

    /// See [`Service::kafka_transactions`].
    fn transactions(
        self: Arc<Self>,
        context: Context,
    ) -> BoxFuture<'static, Result<(Vec<OpenTransaction>, bool), CommandError>>;

    /// See [`Service::abort_kafka_transaction`].
    fn abort(
        self: Arc<Self>,
        context: Context,
        id: String,
    ) -> BoxFuture<'static, Result<bool, CommandError>>;
}

/// A Kafka transaction that is not complete.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenTransaction {
    /// The transactional id.
    pub id: String,
    /// The transaction's state, as Kafka names it.
    pub state: String,
    /// How long it has been open.
    pub age_ms: u64,
    /// The age at which it is aborted.
    pub timeout_ms: u64,
    /// The topics that the open transaction blocks.
    pub topics: Vec<String>,
}

/// A Kafka group's committed offset for a partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupOffset {
    /// The group.
    pub group: String,
    /// The queue.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The next offset that the group reads.
    pub offset: i64,
    /// The offset of the partition's next record, unless its shard is unavailable.
    pub end: Option<u64>,
    /// How many offsets the group is behind, unless the partition's shard is unavailable.
    pub lag: Option<u64>,
}

/// Why the gateway of a shard's leader did not answer.
pub enum GatewayError {
    /// The call was not sent.
    NoLeader,
    /// The call may still have taken effect.
    Unanswered {
        /// The leader's name.
        node: String,
        /// The cause.
        why: String,
    },
}

impl Service {
    /// Registers the gateway that serves calls from other nodes.
    pub fn set_gateway(&self, gateway: Weak<dyn Gateway>) {
        *self.0.gateway.write() = Some(gateway);
    }

    /// Runs a task that ends once the node is stopping. The node waits for the task before it
    /// closes its files.
    pub fn spawn_for_gateway(&self, task: impl Future<Output: Send + 'static> + Send + 'static) {
        self.0.background.spawn(task);
    }

    /// Passes a call to this node's gateway, if it has one, and returns the response.
    pub async fn answer_gateway(&self, call: Bytes) -> Option<Bytes> {
        let gateway = self.0.gateway.read().as_ref()?.upgrade()?;
        self.0
            .stopping
            .run_until_cancelled(gateway.answer(call))
            .await
    }

    /// The offsets of one group, or of all groups that the caller may see, and whether there are
    /// more.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn group_offsets(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<(Vec<GroupOffset>, bool), QueryError> {
        self.query(context, [Need::Something], |state| {
            read::namespace(state, context.namespace())
        })
        .await?;
        self.applied_offsets(context, group).await
    }

    /// Like [`Self::group_offsets`], but from this node's applied state.
    pub(crate) async fn applied_offsets(
        &self,
        context: &Context,
        group: &str,
    ) -> Result<(Vec<GroupOffset>, bool), QueryError> {
        let gateway = self.0.gateway.read().as_ref().and_then(Weak::upgrade);
        match gateway {
            Some(gateway) => gateway.offsets(context.clone(), group.into()).await,
            None => Ok((Vec::new(), false)),
        }
    }

    /// The open Kafka transactions that the caller may see, and whether there are more.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn kafka_transactions(
        &self,
        context: &Context,
    ) -> Result<(Vec<OpenTransaction>, bool), CommandError> {
        match self.current_gateway(context).await? {
            Some(gateway) => gateway.transactions(context.clone()).await,
            None => Ok((Vec::new(), false)),
        }
    }

    /// Aborts the transaction of a transactional id, as if it had timed out. Returns whether a
    /// transaction was open.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn abort_kafka_transaction(
        &self,
        context: &Context,
        id: String,
    ) -> Result<bool, CommandError> {
        let key = format!("kafka/transaction/{id}");
        let may = |permission| context.permit(Need::To(permission, Subject::Key(&key)));
        may(Permission::Manage).or_else(|_| may(Permission::Publish))?;
        let Some(gateway) = self.current_gateway(context).await? else {
            return Ok(false);
        };
        let is_aborted = gateway.abort(context.clone(), id.clone()).await?;
        if is_aborted {
            self.record_abort(context, &id).await;
        }
        Ok(is_aborted)
    }

    /// Adds an operator's abort of a transaction to the audit log.
    pub async fn record_abort(&self, context: &Context, id: &str) {
        let mut subject = format!("{}/{id}", context.owner());
        subject.truncate(subject.floor_char_boundary(NODE_NAME_BYTES_MAX));
        self.record_audit(
            &context.preauthorized(true),
            Act::AbortTransaction,
            subject,
            true,
        )
        .await;
    }

    /// Returns this node's gateway, after a linearizable read. If the node has no gateway, returns
    /// `None`, or fails if the namespace has transactional ids.
    async fn current_gateway(
        &self,
        context: &Context,
    ) -> Result<Option<Arc<dyn Gateway>>, CommandError> {
        self.query(context, [Need::Something], |state| {
            read::namespace(state, context.namespace())
        })
        .await?;
        let gateway = self.0.gateway.read().as_ref().and_then(Weak::upgrade);
        let prefix = format!("{KAFKA_PREFIX}transaction/");
        if gateway.is_none() && !self.ledger(context, &prefix, "")?.entries.is_empty() {
            let problem = "its leader does not serve Kafka: start every node with --kafka-addr";
            return Err(Refusal::Invalid {
                field: "namespace",
                problem: problem.into(),
            }
            .into());
        }
        Ok(gateway)
    }

    /// Calls the gateway of the node that leads a shard, unless that is this node.
    ///
    /// # Errors
    /// See [`GatewayError`].
    pub async fn forward_to_gateway<E: From<GatewayError>>(
        &self,
        shard: ShardId,
        call: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, ForwardError<E>> {
        let error = match self.other_leader(shard).await.filter(|host| host.leads) {
            Some(leader) => {
                match self
                    .0
                    .directory
                    .call_gateway(&leader.peer_addr, call, timeout)
                    .await
                {
                    Ok(answer) => return Ok(answer),
                    Err(why) => GatewayError::Unanswered {
                        node: leader.name,
                        why,
                    },
                }
            }
            None if self.is_follower(shard) => GatewayError::NoLeader,
            None => return Err(ForwardError::Unsent),
        };
        Err(ForwardError::Failed(error.into()))
    }

    /// Sends `call` to this node's gateway, and then to the gateway of each node with a replica of
    /// the shard. Stops at the first answer for which `read` returns `Some`.
    pub async fn ask_any_gateway<T>(
        &self,
        shard: ShardId,
        call: Bytes,
        timeout: Duration,
        read: impl Fn(Bytes) -> Option<T>,
    ) -> Option<T> {
        if let Some(found) = self.answer_gateway(call.clone()).await.and_then(&read) {
            return Some(found);
        }
        let replicas = self.replica_nodes(shard);
        for node in self.nodes().members {
            if replicas.contains(&node.id) {
                let answer =
                    self.0
                        .directory
                        .call_gateway(&node.peer.peer_addr, call.clone(), timeout);
                if let Some(found) = answer.await.ok().and_then(&read) {
                    return Some(found);
                }
            }
        }
        None
    }

    /// The ids of the nodes that hold a shard.
    pub fn replica_nodes(&self, shard: ShardId) -> Vec<u64> {
        match self.served(FIRST).filter(|_| shard == FIRST) {
            Some(first) => first
                .shard
                .replica
                .membership()
                .members
                .iter()
                .map(|member| member.id)
                .collect(),
            None => hosts(&self.0.directory.catalogue().layout, shard)
                .map(|node| node.id)
                .collect(),
        }
    }

    /// The shards that this node leads, each with its term.
    pub fn led_shards(&self) -> Vec<(ShardId, u64)> {
        let led = |served: &Arc<crate::served::Served>| {
            let now = served.shard.leadership.borrow().clone();
            (now.mine && served.shard.replica.is_in_touch()).then(|| (served.shard.id(), now.term))
        };
        self.all_served().iter().filter_map(led).collect()
    }
}
