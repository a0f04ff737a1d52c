//! Handles AMQP's `exchange.*` and `queue.*` methods.

use std::sync::Arc;

use amq_protocol::protocol::{exchange, queue};
use amq_protocol::types::{FieldTable, ShortString};
use quorate_client::{Binding, Client, DeclaredQueue, Error, NewQueue, QueueOptions, Reason};

use super::{Answer, unexpected_method};
use crate::declare::{ExchangeSpec, QueueSpec, Vhost, binding};
use crate::exception::{ACCESS_REFUSED, NOT_FOUND, PRECONDITION_FAILED, RESOURCE_LOCKED, Result};
use crate::limits::EXCLUSIVE_EXPIRY;
use crate::message::REPLY_TO;
use crate::method;
use crate::shared::ConnectionState;

pub(super) struct Topology {
    shared: Arc<ConnectionState>,
    /// The queue that the channel declared last. An empty queue name in a method means this queue.
    last_queue: String,
}

fn exchange_binding(
    vhost: &Vhost,
    source: &ShortString,
    target: &ShortString,
    key: &ShortString,
    arguments: &FieldTable,
) -> Result<Binding> {
    binding(
        vhost,
        source.as_str(),
        target.as_str(),
        true,
        key.as_str(),
        &arguments.into(),
    )
}

/// AMQP's message count: the messages that are waiting for a consumer.
pub(super) fn message_count_of(queue: &DeclaredQueue) -> u32 {
    queue
        .info
        .stat
        .as_ref()
        .map_or(0, |stat| stat.ready + stat.retrying + stat.unseen)
        .try_into()
        .unwrap_or(u32::MAX)
}

impl Topology {
    pub(super) fn new(shared: Arc<ConnectionState>) -> Self {
        Self {
            shared,
            last_queue: String::new(),
        }
    }

    pub(super) fn resolve_queue_name<'a>(&'a self, given: &'a str) -> Result<&'a str> {
        let name = [given, &self.last_queue]
            .into_iter()
            .find(|name| !name.is_empty());
        name.ok_or_else(|| NOT_FOUND.with("no previously declared queue"))
    }

    pub(super) async fn handle_exchange(&self, method: exchange::AMQPMethod) -> Answer {
        use exchange::AMQPMethod::{Bind, Declare, Delete, Unbind};
        let vhost = &self.shared.vhost;
        let topology = self.shared.vhost.client.topology();
        let (nowait, answer) = match method {
            Declare(exchange::Declare { exchange, .. })
            | Delete(exchange::Delete { exchange, .. })
                if exchange.is_empty() =>
            {
                return Err(ACCESS_REFUSED.with("operation not permitted on the default exchange"));
            }
            Declare(declare) if declare.passive => {
                vhost.check(topology.exchange(declare.exchange.as_str()).await)?;
                (declare.nowait, method!(Exchange, exchange::DeclareOk {}))
            }
            Declare(exchange::Declare {
                exchange,
                kind,
                durable,
                auto_delete,
                internal,
                nowait,
                arguments,
                ..
            }) => {
                let name = exchange.into();
                let kind = kind.into();
                let arguments = (&arguments).into();
                ExchangeSpec {
                    name,
                    kind,
                    durable,
                    auto_delete,
                    internal,
                    arguments,
                }
                .declare(vhost)
                .await?;
                (nowait, method!(Exchange, exchange::DeclareOk {}))
            }
            Delete(exchange::Delete {
                exchange,
                if_unused,
                nowait,
            }) => {
                let what = vhost.describe("exchange", exchange.as_str());
                if exchange.as_str().starts_with("amq.") {
                    return Err(
                        ACCESS_REFUSED.with(format!("deletion of system {what} not allowed"))
                    );
                }
                self.map_delete_result(
                    &what,
                    topology.remove_exchange(exchange.as_str(), if_unused).await,
                )?;
                (nowait, method!(Exchange, exchange::DeleteOk {}))
            }
            Bind(exchange::Bind {
                destination,
                source,
                routing_key,
                nowait,
                arguments,
            }) => {
                let binding =
                    exchange_binding(vhost, &source, &destination, &routing_key, &arguments)?;
                vhost.check(topology.bind(binding).await)?;
                (nowait, method!(Exchange, exchange::BindOk {}))
            }
            Unbind(exchange::Unbind {
                destination,
                source,
                routing_key,
                nowait,
                arguments,
            }) => {
                let binding =
                    exchange_binding(vhost, &source, &destination, &routing_key, &arguments)?;
                vhost.check(topology.unbind(binding).await)?;
                (nowait, method!(Exchange, exchange::UnbindOk {}))
            }
            _ => return Err(unexpected_method()),
        };
        Ok((!nowait).then_some(answer))
    }

    pub(super) async fn handle_queue(&mut self, method: queue::AMQPMethod) -> Answer {
        use queue::AMQPMethod::{Bind, Declare, Delete, Purge, Unbind};
        let vhost = &self.shared.vhost;
        let topology = self.shared.vhost.client.topology();
        let (nowait, answer) = match method {
            Declare(declare) => {
                let (name, (message_count, consumer_count)) = self.declare(&declare).await?;
                self.last_queue.clone_from(&name);
                let queue = ShortString::truncated(name);
                (
                    declare.nowait,
                    method!(
                        Queue,
                        queue::DeclareOk {
                            queue,
                            message_count,
                            consumer_count
                        }
                    ),
                )
            }
            Bind(queue::Bind {
                queue,
                exchange,
                routing_key,
                nowait,
                arguments,
            }) => {
                vhost.check(
                    topology
                        .bind(
                            self.queue_binding([&exchange, &queue, &routing_key], &arguments)
                                .await?,
                        )
                        .await,
                )?;
                (nowait, method!(Queue, queue::BindOk {}))
            }
            Unbind(queue::Unbind {
                queue,
                exchange,
                routing_key,
                arguments,
            }) => {
                vhost.check(
                    topology
                        .unbind(
                            self.queue_binding([&exchange, &queue, &routing_key], &arguments)
                                .await?,
                        )
                        .await,
                )?;
                (false, method!(Queue, queue::UnbindOk {}))
            }
            Purge(purge) => {
                let name = self.resolve_queue_name(purge.queue.as_str())?;
                let message_count = message_count_of(&self.shared.queue(name).await?);
                vhost.check(vhost.client.queues().purge(name).await)?;
                (
                    purge.nowait,
                    method!(Queue, queue::PurgeOk { message_count }),
                )
            }
            Delete(delete) => {
                let name = self.resolve_queue_name(delete.queue.as_str())?;
                let message_count = self
                    .find_queue(&vhost.client, name)
                    .await?
                    .as_ref()
                    .map(message_count_of);
                if message_count.is_some() {
                    self.map_delete_result(
                        &vhost.describe("queue", name),
                        topology
                            .remove_queue(name, delete.if_unused, delete.if_empty)
                            .await,
                    )?;
                }
                self.shared.exclusive.lock().remove(name);
                (
                    delete.nowait,
                    method!(
                        Queue,
                        queue::DeleteOk {
                            message_count: message_count.unwrap_or(0)
                        }
                    ),
                )
            }
            _ => return Err(unexpected_method()),
        };
        Ok((!nowait).then_some(answer))
    }

    /// Declares a queue. Returns its name, and its message and consumer counts.
    async fn declare(&self, declare: &queue::Declare) -> Result<(String, (u32, u32))> {
        let shared = &self.shared;
        let counts = |queue: DeclaredQueue| (message_count_of(&queue), queue.consumers);
        // With `nowait`, nobody reads the counts, so do not wait for a partition that is down.
        let reader = match declare.nowait {
            true => shared.vhost.first_partition(),
            false => shared.vhost.client.clone(),
        };
        let name = match declare.queue.as_str() {
            REPLY_TO => return Ok((REPLY_TO.into(), (0, 1))),
            // An RPC server declares the reply queue to check whether its client is still waiting.
            name if declare.passive || name.starts_with(REPLY_TO) => {
                let name = self.resolve_queue_name(name)?;
                return Ok((
                    name.into(),
                    counts(shared.use_queue_via(&reader, name).await?),
                ));
            }
            "" => shared.unique_name("amq.gen-"),
            name if name.starts_with("amq.") => {
                return Err(ACCESS_REFUSED.with(format!(
                    "queue name '{name}' contains reserved prefix 'amq.*'"
                )));
            }
            name => name.into(),
        };
        let arguments = (&declare.arguments).into();
        let owner = declare.exclusive.then(|| shared.id.clone());
        let spec = QueueSpec {
            name,
            durable: declare.durable,
            auto_delete: declare.auto_delete,
            arguments,
            kind: None,
            owner,
        };
        let mut declared = spec.declare_via(&shared.vhost, &reader).await;
        if declared
            .as_ref()
            .is_err_and(|why| why.code == RESOURCE_LOCKED)
        {
            shared
                .process
                .delete_stale_queue(&shared.vhost, &spec.name)
                .await;
            declared = spec.declare_via(&shared.vhost, &reader).await;
        }
        let queue = declared?;
        if let Some(queue) = queue.as_ref().filter(|_| declare.exclusive) {
            shared.exclusive.lock().insert(
                spec.name.clone(),
                queue.options.expires == Some(EXCLUSIVE_EXPIRY),
            );
        }
        Ok((spec.name, queue.map(counts).unwrap_or_default()))
    }

    /// Creates a queue for direct reply-to. The queue is deleted when its consumer ends.
    pub(super) async fn declare_reply_queue(&self) -> Result<String> {
        // End the queue name with the user name. The cluster lets only that user consume from the
        // queue.
        let name = format!(
            "{}.{}",
            self.shared.unique_name(&format!("{REPLY_TO}.")),
            self.shared.user
        );
        let mut options = QueueOptions::default();
        options.auto_delete = true;
        options.expires = Some(EXCLUSIVE_EXPIRY);
        let vhost = &self.shared.vhost;
        vhost.check(
            vhost
                .client
                .topology()
                .declare_queue(&name, NewQueue::default(), options)
                .await,
        )?;
        Ok(name)
    }

    async fn find_queue(&self, reader: &Client, name: &str) -> Result<Option<DeclaredQueue>> {
        self.shared
            .queue_via(reader, name)
            .await
            .map(Some)
            .or_else(|why| {
                if why.code == NOT_FOUND {
                    Ok(None)
                } else {
                    Err(why)
                }
            })
    }

    async fn queue_binding(
        &self,
        [exchange, queue, key]: [&ShortString; 3],
        arguments: &FieldTable,
    ) -> Result<quorate_client::Binding> {
        let name = self.resolve_queue_name(queue.as_str())?;
        self.find_queue(&self.shared.vhost.first_partition(), name)
            .await?;
        let key = if queue.is_empty() && key.is_empty() {
            name
        } else {
            key.as_str()
        };
        binding(
            &self.shared.vhost,
            exchange.as_str(),
            name,
            false,
            key,
            &arguments.into(),
        )
    }

    /// Converts the result of a delete to an AMQP result. Deleting something that does not exist
    /// succeeds.
    fn map_delete_result(&self, what: &str, result: std::result::Result<(), Error>) -> Result {
        match result {
            Err(error) if error.reason() == Some(&Reason::InUse) => {
                let has_messages =
                    error.details().and_then(|details| details.get("what")) == Some("messages");
                Err(PRECONDITION_FAILED.with(format!(
                    "{what} {}",
                    if has_messages { "not empty" } else { "in use" }
                )))
            }
            other => self.shared.vhost.if_exists(other).map(drop),
        }
    }
}
