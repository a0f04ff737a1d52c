//! Translates the frames of an open connection to requests for its AMQP channel.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_amqp::direct::{Message, Session};
use quorate_amqp::method;
use quorate_amqp::wire::protocol::basic;
use quorate_amqp::wire::types::ShortString;

use crate::destination::{Destination, TEMPORARY_PREFIX};
use crate::error::{End, Result};
use crate::frame::{Head, Version};
use crate::limits::DECLARED_MAX;
use crate::output::{Output, Pending};
use crate::reader::Reader;
use crate::subscriptions::{Subscriptions, declaration};
use crate::transactions::Transactions;
use crate::{Error, properties};

pub(crate) struct Commands {
    pub(crate) session: Session,
    pub(crate) output: Arc<Output>,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) transactions: Transactions,
    /// The queues that a `SEND` need not declare again.
    declared: BTreeSet<ShortString>,
    /// The confirmation sequence number of the last publish outside a transaction.
    published: u64,
}

/// An `ACK` or `NACK`.
#[derive(Clone, Copy)]
pub(crate) struct Settlement {
    subscription: u64,
    tag: u64,
    /// For a `NACK`, whether to requeue the message. `None` for an `ACK`.
    requeue: Option<bool>,
}

impl Commands {
    pub(crate) fn new(session: Session, output: Arc<Output>) -> Self {
        Self {
            session,
            output,
            subscriptions: Subscriptions::default(),
            transactions: Transactions::default(),
            declared: BTreeSet::new(),
            published: 0,
        }
    }

    pub(crate) async fn run(&mut self, reader: &mut Reader) -> End {
        let confirm = method!(Confirm, confirm::Select { nowait: true });
        self.session.call(confirm, 0).await;
        loop {
            let mut head = match reader.read_head().await {
                Ok(head) => head,
                Err(end) => return end,
            };
            match self.handle(&mut head, reader).await {
                Ok(()) => {}
                Err(End::Closed) => return End::Closed,
                Err(End::Failed(mut error)) => {
                    error.receipt = head.headers.remove("receipt");
                    return End::Failed(error);
                }
            }
        }
    }

    async fn handle(&mut self, head: &mut Head, reader: &mut Reader) -> Result {
        let mut receipt = head.id("receipt")?.map(String::from);
        let mut ends = None;
        if head.command != "SEND" {
            reader.skip_body(head).await?;
        }
        match head.command.as_str() {
            "SEND" => self.send(head, reader, &mut receipt).await?,
            "SUBSCRIBE" => Box::pin(self.subscribe(head)).await?,
            "UNSUBSCRIBE" => ends = Some(Box::pin(self.unsubscribe(head)).await?),
            "ACK" | "NACK" => self.acknowledge(head, reader.version).await?,
            "BEGIN" => self.transactions.begin(head)?,
            "COMMIT" => Box::pin(self.commit(head)).await?,
            "ABORT" => drop(self.transactions.end(head)?),
            "DISCONNECT" => {}
            other => {
                let detail = format!("a client cannot send {other:.64} on an open connection");
                return Err(Error::new("Bad command", detail).into());
            }
        }
        if receipt.is_some() || ends.is_some() {
            let pending = Pending::Frame { receipt, ends };
            self.output.lock().pending.push_back(pending);
            let barrier = method!(Channel, channel::Flow { active: true });
            self.session.call(barrier, head.bytes).await;
        }
        match head.command.as_str() {
            "DISCONNECT" => Err(End::Closed),
            _ => Ok(()),
        }
    }

    /// Handles `SEND`. Takes the id out of `receipt` if the `RECEIPT` frame will be sent later,
    /// when the publish is confirmed.
    async fn send(
        &mut self,
        head: &mut Head,
        reader: &mut Reader,
        receipt: &mut Option<String>,
    ) -> Result {
        let destination = Destination::parse(head.require("destination")?)?;
        if let Destination::Queue(name) = &destination
            && !self.declared.contains(name)
        {
            if self.declared.len() == DECLARED_MAX {
                self.declared.clear();
            }
            self.declared.insert(name.clone());
            let declare = declaration(name.clone(), head, true)?;
            self.session.call(declare, head.bytes).await;
        }
        if let Some(name) = head
            .get("reply-to")
            .filter(|it| it.starts_with(TEMPORARY_PREFIX))
        {
            let address = Box::pin(self.reply_address(name)).await?;
            head.headers.insert("reply-to".into(), address);
        }
        let properties = properties::encode(head)?;
        let (body, memory) = reader.read_body(head, &self.session).await?;
        let message = Message {
            method: publish_method(destination),
            properties,
            body,
            memory,
        };
        if let Some(transaction) = head.get("transaction") {
            return Ok(self
                .transactions
                .add_message(transaction, message, &self.session)?);
        }
        self.published += 1;
        let pending = receipt
            .take()
            .map(|id| Pending::Publish(self.published, id));
        self.output.lock().pending.extend(pending);
        self.session.publish(message).await;
        Ok(())
    }

    async fn acknowledge(&mut self, head: &Head, version: Version) -> Result {
        let header = if version == Version::V12 {
            "id"
        } else {
            "message-id"
        };
        let id = self.output.lock().parse_message_id(head.require(header)?);
        let (subscription, tag) =
            id.ok_or_else(|| Error::invalid(header, "that of a message on this connection"))?;
        let requeue = head.flag("requeue")?.unwrap_or(true);
        let settlement = Settlement {
            subscription,
            tag,
            requeue: (head.command == "NACK").then_some(requeue),
        };
        match head.get("transaction") {
            Some(transaction) => self.transactions.add_settlement(transaction, settlement)?,
            None => self.settle(settlement).await,
        }
        Ok(())
    }

    /// Acks or nacks a message. In cumulative mode, also settles the subscription's earlier
    /// messages. Each is settled on its own, since AMQP's `multiple` would also cover other
    /// subscriptions.
    pub(crate) async fn settle(&mut self, one: Settlement) {
        let mut earlier = Vec::new();
        {
            let cumulative = &mut self.output.lock().cumulative;
            let last = (one.subscription, one.tag);
            if cumulative.remove(&last) {
                let covered = cumulative.extract_if((one.subscription, 0)..last, |_| true);
                earlier.extend(covered.map(|(_, tag)| tag));
            }
        }
        for delivery_tag in earlier.into_iter().chain([one.tag]) {
            let multiple = false;
            let request = match one.requeue {
                None => method!(
                    Basic,
                    basic::Ack {
                        delivery_tag,
                        multiple
                    }
                ),
                Some(requeue) => method!(
                    Basic,
                    basic::Reject {
                        delivery_tag,
                        requeue
                    }
                ),
            };
            self.session.call(request, 0).await;
        }
    }
}

fn publish_method(destination: Destination) -> basic::Publish {
    // Publish to a queue as `mandatory`. If the queue does not exist, the client then gets an error
    // instead of a receipt.
    let (exchange, routing_key, mandatory) = match destination {
        Destination::Queue(name) | Destination::Existing(name) => ("".into(), name, true),
        Destination::Reply(name) => ("".into(), name, false),
        Destination::Exchange { name, key } => (name, key, false),
    };
    basic::Publish {
        exchange,
        routing_key,
        mandatory,
        immediate: false,
    }
}
