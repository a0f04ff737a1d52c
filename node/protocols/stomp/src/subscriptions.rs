//! Handles subscriptions, and declares the queues that `SUBSCRIBE` and `SEND` frames need.

use std::collections::BTreeMap;

use quorate_amqp::limits::CONSUMERS_MAX;
use quorate_amqp::method;
use quorate_amqp::wire::protocol::AMQPClass;
use quorate_amqp::wire::table;
use quorate_amqp::wire::types::{FieldTable, ShortString};
use quorate_terms::topics::STOMP_QUEUE_PREFIX;

use crate::Error;
use crate::commands::Commands;
use crate::destination::{Destination, REPLY_PREFIX, to_short_string};
use crate::frame::Head;
use crate::limits::TEMPORARY_EXPIRY;
use crate::output::{AckMode, Subscriber};

/// The headers that become arguments of a queue. On a `SUBSCRIBE`, headers that start with
/// `x-quorate-` do too.
const QUEUE_ARGUMENTS: [&str; 11] = [
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-delivery-limit",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-max-priority",
    "x-message-ttl",
    "x-overflow",
    "x-queue-type",
    "x-single-active-consumer",
];

#[derive(Default)]
pub(crate) struct Subscriptions {
    /// The open subscriptions by id. A subscription without an id is keyed by its destination.
    open: BTreeMap<String, Subscription>,
    /// The queue for each `/temp-queue/NAME`.
    temporary: BTreeMap<String, String>,
    last_number: u64,
}

struct Subscription {
    number: u64,
    /// For a subscription to an exchange, the queue that was declared and bound for it.
    own_queue: Option<ShortString>,
}

impl Commands {
    pub(crate) async fn subscribe(&mut self, head: &Head) -> Result<(), Error> {
        let destination = Destination::parse(head.require("destination")?)?;
        let key = subscription_key(head)?;
        if self.subscriptions.open.contains_key(key) {
            let detail = format!("the subscription {key:?} exists");
            return Err(Error::new("Duplicated subscription identifier", detail));
        }
        let mode = match head.get("ack").unwrap_or("auto") {
            "auto" => AckMode::Auto,
            "client" => AckMode::Cumulative,
            "client-individual" => AckMode::Individual,
            _ => return Err(Error::invalid("ack", "auto, client or client-individual")),
        };
        let prefetch_count = head.number("prefetch-count")?.unwrap_or(0);
        let mut own_queue = None;
        let queue = match destination {
            Destination::Existing(name) | Destination::Reply(name) => name,
            Destination::Queue(name) => {
                let declare = declaration(name.clone(), head, true)?;
                self.session.call(declare, head.bytes).await;
                name
            }
            Destination::Exchange { name, key } => own_queue
                .insert(self.declare_bound_queue(head, name, key).await?)
                .clone(),
        };
        let global = false;
        let limit = method!(
            Basic,
            basic::Qos {
                prefetch_count,
                global
            }
        );
        self.session.call(limit, 0).await;
        let id = head.get("id").map(String::from);
        let priority = head
            .get("x-priority")
            .map(|it| ("x-priority", table::string(it)));
        let number = self
            .consume(queue, Subscriber { id, mode }, table::of(priority))
            .await?;
        let subscription = Subscription { number, own_queue };
        self.subscriptions.open.insert(key.into(), subscription);
        Ok(())
    }

    /// Declares a subscription's queue, and binds it to an exchange.
    async fn declare_bound_queue(
        &mut self,
        head: &Head,
        exchange: ShortString,
        routing_key: ShortString,
    ) -> Result<ShortString, Error> {
        // Put the user in the queue name, so that a grant can be limited to that user's
        // subscription queues.
        let prefix = format!("{STOMP_QUEUE_PREFIX}{}/", self.session.user());
        let queue = match head.get("x-queue-name") {
            Some(name) => to_short_string("x-queue-name", name)?,
            None if is_durable(head)? == Some(true) => {
                let id = head.require("id")?.replace('%', "%25").replace(':', "%3A");
                let name = format!("{prefix}{id}:{}", head.require("destination")?);
                to_short_string("id", &name)
                    .map_err(|_| Error::invalid("id", "shorter, or have x-queue-name"))?
            }
            None => to_short_string("login", &self.session.unique_name(&prefix))?,
        };
        let declare = declaration(queue.clone(), head, false)?;
        self.session.call(declare, head.bytes).await;
        let bind = method!(
            Queue,
            queue::Bind {
                queue: queue.clone(),
                exchange,
                routing_key,
                nowait: true,
                arguments: FieldTable::default()
            }
        );
        self.session.call(bind, head.bytes).await;
        Ok(queue)
    }

    async fn consume(
        &mut self,
        queue: ShortString,
        subscriber: Subscriber,
        arguments: FieldTable,
    ) -> Result<u64, Error> {
        let all = &mut self.subscriptions;
        if all.open.len() + all.temporary.len() == CONSUMERS_MAX {
            let detail = format!("a connection may have {CONSUMERS_MAX} subscriptions");
            return Err(Error::new("Too many subscriptions", detail));
        }
        all.last_number += 1;
        let number = all.last_number;
        let consume = method!(
            Basic,
            basic::Consume {
                queue,
                consumer_tag: number.to_string().into(),
                no_local: false,
                no_ack: subscriber.mode == AckMode::Auto,
                exclusive: false,
                nowait: true,
                arguments
            }
        );
        self.output.lock().subscribers.insert(number, subscriber);
        self.session.call(consume, 0).await;
        Ok(number)
    }

    /// Handles `UNSUBSCRIBE`, and returns the subscription's number.
    pub(crate) async fn unsubscribe(&mut self, head: &Head) -> Result<u64, Error> {
        let key = subscription_key(head)?;
        let found = self.subscriptions.open.remove(key).ok_or_else(|| {
            Error::new(
                "No subscription found",
                format!("there is no subscription {key:?}"),
            )
        })?;
        let consumer_tag = found.number.to_string().into();
        let nowait = true;
        let cancel = method!(
            Basic,
            basic::Cancel {
                consumer_tag,
                nowait
            }
        );
        self.session.call(cancel, 0).await;
        if let Some(queue) = found.own_queue
            && is_durable(head)? == Some(true)
        {
            let delete = method!(
                Queue,
                queue::Delete {
                    queue,
                    if_unused: false,
                    if_empty: false,
                    nowait
                }
            );
            self.session.call(delete, 0).await;
        }
        Ok(found.number)
    }

    /// Returns the destination for replies to a `/temp-queue/NAME`. On first use of the name,
    /// creates its queue and subscribes the client.
    pub(crate) async fn reply_address(&mut self, name: &str) -> Result<String, Error> {
        to_short_string("reply-to", name)?;
        if !self.subscriptions.temporary.contains_key(name) {
            let queue = self.session.unique_name("stomp-reply-");
            let declare = method!(
                Queue,
                queue::Declare {
                    queue: queue.as_str().into(),
                    passive: false,
                    durable: false,
                    exclusive: true,
                    auto_delete: true,
                    nowait: true,
                    arguments: FieldTable::default()
                }
            );
            self.session.call(declare, 0).await;
            let subscriber = Subscriber {
                id: Some(name.into()),
                mode: AckMode::Auto,
            };
            self.consume(queue.as_str().into(), subscriber, FieldTable::default())
                .await?;
            self.subscriptions.temporary.insert(name.into(), queue);
        }
        Ok(format!(
            "{REPLY_PREFIX}{}",
            self.subscriptions.temporary[name]
        ))
    }
}

/// Builds a `queue.declare` from the flags and arguments in a frame's headers. Without `is_shared`,
/// the queue belongs to one subscription.
pub(crate) fn declaration(
    queue: ShortString,
    head: &Head,
    is_shared: bool,
) -> Result<AMQPClass, Error> {
    let is_subscribe = head.command == "SUBSCRIBE";
    let durable = match is_shared {
        true => head.flag("durable")?.unwrap_or(true),
        false => is_durable(head)?.unwrap_or(false),
    };
    let auto_delete = head.flag("auto-delete")?.unwrap_or(!is_shared && !durable);
    // Give a temporary queue an expiry. Nothing else deletes the queue if its binding is refused,
    // or if the node dies before the queue has a consumer.
    let expiry = TEMPORARY_EXPIRY.as_millis().to_string();
    let is_unnamed = !is_shared && !durable && head.get("x-queue-name").is_none();
    let expiry = is_unnamed.then_some(("x-expires", &expiry));
    let given = head
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), value));
    let given = given.filter(|(name, _)| {
        QUEUE_ARGUMENTS.contains(name) || is_subscribe && name.starts_with("x-quorate-")
    });
    let all = expiry.into_iter().chain(given);
    Ok(method!(
        Queue,
        queue::Declare {
            queue,
            passive: false,
            durable,
            exclusive: head.flag("exclusive")?.unwrap_or(false),
            auto_delete,
            nowait: true,
            arguments: table::of(all.map(|(name, value)| (name, table::string(value))))
        }
    ))
}

fn is_durable(head: &Head) -> Result<Option<bool>, Error> {
    Ok(head.flag("durable")?.or(head.flag("persistent")?))
}

fn subscription_key(head: &Head) -> Result<&str, Error> {
    let key = head.id("id")?.or(head.id("destination")?);
    key.ok_or_else(|| Error::missing("id"))
}
