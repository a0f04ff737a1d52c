//! RabbitMQ: a quorum queue with three members, persistent messages, publisher confirms, and one
//! acknowledgement per message.

use std::task::Poll;

use anyhow::{Context as _, Error, Result, bail};
use bytes::Bytes;
use futures::future::{self, try_join_all};
use futures::stream::ReadyChunks;
use futures::{FutureExt as _, StreamExt as _, poll};
use lapin::message::Delivery;
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions,
    ConfirmSelectOptions, QueueDeclareOptions, QueueDeleteOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Confirmation, Connection, ConnectionProperties};
use quorate_load::{Broker, Consumer, Load, Producer};
use serde_json::Value;

use crate::broker::{Cluster, Confirm};
use crate::step;

/// Maximum unacknowledged messages per consumer.
const PREFETCH: u16 = 256;
/// The most deliveries that a consumer takes at once.
const CHUNK: usize = 64;
/// The delivery mode of durable messages.
pub const PERSISTENT: u8 = 2;
/// The node that declares the queue. The `client-local` leader locator makes it the leader.
const HOME: usize = 0;

/// A RabbitMQ cluster and the queue to measure.
pub struct RabbitMq {
    /// `host:port` of each node.
    pub nodes: Vec<String>,
    /// Name of the queue.
    pub queue: String,
}

impl RabbitMq {
    async fn connect(&self, node: usize) -> Result<(Connection, Channel)> {
        let address = &self.nodes[node % self.nodes.len()];
        let uri = format!("amqp://guest:guest@{address}/%2f?heartbeat=30");
        let connecting = Connection::connect(&uri, ConnectionProperties::default()).await;
        let connection = connecting.with_context(|| format!("RabbitMQ at {address}"))?;
        let channel = connection.create_channel().await?;
        Ok((connection, channel))
    }

    /// Connects a consumer that takes up to `chunk` deliveries at once.
    pub async fn subscribe(&self, node: usize, prefetch: u16, chunk: usize) -> Result<Subscriber> {
        let (connection, channel) = self.connect(node).await?;
        channel
            .basic_qos(prefetch, BasicQosOptions::default())
            .await?;
        let queue = self.queue.as_str().into();
        let options = BasicConsumeOptions::default();
        let deliveries = channel
            .basic_consume(queue, "".into(), options, FieldTable::default())
            .await?;
        Ok(Subscriber {
            connection,
            channel,
            deliveries: deliveries.ready_chunks(chunk),
        })
    }
}

impl Broker for RabbitMq {
    type Error = Error;
    type Producer = Publisher;
    type Consumer = Subscriber;

    async fn producer(&self, node: usize) -> Result<Publisher> {
        let (connection, channel) = self.connect(node).await?;
        channel
            .confirm_select(ConfirmSelectOptions::default())
            .await?;
        Ok(Publisher {
            connection,
            channel,
            queue: self.queue.clone(),
        })
    }

    async fn consumer(&self, node: usize) -> Result<Subscriber> {
        self.subscribe(node, PREFETCH, CHUNK).await
    }
}

impl Cluster for RabbitMq {
    async fn create(&self) -> Result<()> {
        let (_connection, channel) = self.connect(HOME).await?;
        let mut arguments = FieldTable::default();
        arguments.insert(
            "x-queue-type".into(),
            AMQPValue::LongString("quorum".into()),
        );
        arguments.insert("x-quorum-initial-group-size".into(), AMQPValue::LongInt(3));
        arguments.insert(
            "x-queue-leader-locator".into(),
            AMQPValue::LongString("client-local".into()),
        );
        let options = QueueDeclareOptions {
            durable: true,
            ..QueueDeclareOptions::default()
        };
        channel
            .queue_declare(self.queue.as_str().into(), options, arguments)
            .await?;
        Ok(())
    }

    async fn leader(&self) -> Result<usize> {
        Ok(HOME)
    }

    async fn fetch_queue_length(&self, node: usize) -> Result<u64> {
        let (_connection, channel) = self.connect(node).await?;
        let options = QueueDeclareOptions {
            passive: true,
            ..QueueDeclareOptions::default()
        };
        let queue = channel
            .queue_declare(self.queue.as_str().into(), options, FieldTable::default())
            .await?;
        Ok(queue.message_count().into())
    }

    async fn transact(&self, load: Load, batch: u16, pids: &[i32]) -> Result<Value> {
        step::run(self, load, batch, pids).await
    }

    async fn delete(&self) -> Result<()> {
        let (_connection, channel) = self.connect(HOME).await?;
        channel
            .queue_delete(self.queue.as_str().into(), QueueDeleteOptions::default())
            .await?;
        Ok(())
    }
}

/// Implements the load generator's [`Producer`] for RabbitMQ.
pub struct Publisher {
    connection: Connection,
    channel: Channel,
    queue: String,
}

impl Producer for Publisher {
    type Error = Error;
    type Confirm = Confirm;

    async fn send(&mut self, body: Bytes) -> Result<Confirm> {
        let channel = self.channel.clone();
        let queue = self.queue.as_str().into();
        let mut publishing: Confirm = Box::pin(async move {
            let properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
            let options = BasicPublishOptions::default();
            let confirm = channel
                .basic_publish("".into(), queue, options, &body, properties)
                .await?;
            match confirm.await? {
                Confirmation::Ack(None) => Ok(()),
                other => bail!("not confirmed: {other:?}"),
            }
        });
        // Poll once, which queues the message on the connection, and do not wait for the write.
        // Waiting would limit each socket write to one message.
        match poll!(&mut publishing) {
            Poll::Ready(outcome) => Ok(future::ready(outcome).boxed()),
            Poll::Pending => Ok(publishing),
        }
    }

    async fn finish(self) -> Result<()> {
        Ok(self.connection.close(200, "".into()).await?)
    }
}

/// Implements the load generator's [`Consumer`] for RabbitMQ.
pub struct Subscriber {
    connection: Connection,
    /// The channel that the deliveries arrive on.
    pub channel: Channel,
    deliveries: ReadyChunks<lapin::Consumer>,
}

impl Consumer for Subscriber {
    type Error = Error;
    type Delivery = Delivery;

    async fn next(&mut self, batch: &mut Vec<Delivery>) -> Result<bool> {
        let Some(chunk) = self.deliveries.next().await else {
            return Ok(false);
        };
        for delivery in chunk {
            batch.push(delivery?);
        }
        Ok(true)
    }

    fn body(delivery: &Delivery) -> &[u8] {
        &delivery.data
    }

    async fn ack(&mut self, batch: &mut Vec<Delivery>) -> Result<()> {
        // Send the acks concurrently, since each waits until its frame is written.
        let tags = batch.drain(..).map(|delivery| delivery.delivery_tag);
        try_join_all(tags.map(|tag| self.channel.basic_ack(tag, BasicAckOptions::default())))
            .await?;
        Ok(())
    }

    async fn finish(self) -> Result<()> {
        Ok(self.connection.close(200, "".into()).await?)
    }
}
