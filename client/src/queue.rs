//! Typed queue handle that creates producers, consumers and workers.

use std::marker::PhantomData;

use bytes::Bytes;
use quorate_terms::schemas::Format;

use crate::codec::{Codec, Raw};
use crate::consumer::ConsumerBuilder;
use crate::core::Core;
use crate::error::Error;
use crate::message::{Encoder, Message};
use crate::producer::ProducerBuilder;
use crate::queues::Queues;
use crate::queues::schema::close_objects;
use crate::schemas::Schema;
use crate::transaction::Transaction;
use crate::worker::Worker;

/// A handle to a queue of values of type `T`, encoded by `C`. Cheap to clone. Creating a handle
/// does not check that the queue exists.
///
/// ```no_run
/// # use serde::{Deserialize, Serialize};
/// # use quorate_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// #[derive(Serialize, Deserialize)]
/// struct Order {
///     id: u64,
/// }
///
/// let orders = client.queue::<Order>("orders"); // in JSON
/// let images = client.raw_queue("images"); // bytes as they are
/// orders.producer().open().await?.publish(Order { id: 7 }).await?;
/// # Ok(())
/// # }
/// ```
pub struct Queue<T, C> {
    core: Core,
    name: String,
    pub(crate) codec: C,
    of: PhantomData<fn() -> T>,
}

/// A queue handle for raw byte bodies.
pub type RawQueue = Queue<Bytes, Raw>;

impl<T, C: Clone> Queue<T, C> {
    /// Starts building a producer.
    pub fn producer(&self) -> ProducerBuilder<T, C> {
        ProducerBuilder::new(self.core.clone(), self.name.clone(), self.codec.clone())
    }

    /// Starts building a consumer.
    pub fn consumer(&self) -> ConsumerBuilder<T, C> {
        ConsumerBuilder::new(
            self.core.calls.clone(),
            self.name.clone(),
            self.codec.clone(),
        )
    }

    /// Starts building a worker: a consumer that calls a handler for each message.
    pub fn worker(&self) -> Worker<T, C> {
        Worker::new(self.core.clone(), self.consumer())
    }
}

impl<T, C: Clone> Clone for Queue<T, C> {
    fn clone(&self) -> Self {
        Self::new(self.core.clone(), self.name.clone(), self.codec.clone())
    }
}

impl<T, C> Queue<T, C> {
    pub(crate) fn new(core: Core, name: String, codec: C) -> Self {
        Self {
            core,
            name,
            codec,
            of: PhantomData,
        }
    }

    pub(crate) fn core(&self) -> &Core {
        &self.core
    }

    /// The queue's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Like [`Queues::enforce_schema`], for the JSON Schema of a type, such as
    /// `schemars::schema_for!(T)`. Messages with unknown fields are refused, so that adding an
    /// optional field later is a compatible change.
    ///
    /// # Errors
    /// As for [`Queues::enforce_schema`], and [`Error::Config`] if the value has no JSON form.
    pub async fn enforce_schema(&self, schema: &impl serde::Serialize) -> Result<u64, Error> {
        let schema = serde_json::to_value(schema)
            .map_err(|why| Error::Config(format!("the schema is not JSON: {why}")))?;
        let schema = Schema::new(Format::Json, close_objects(schema).to_string());
        let queues = Queues::new(self.core.calls.unbound());
        queues.enforce_schema(&self.name, &schema).await
    }
}

impl<T, C: Codec<T>> Queue<T, C> {
    /// Encodes a message for publishing.
    pub(crate) fn encode(&self, message: Message<T>) -> Result<Bytes, Error> {
        let body = self.codec.encode(&message.value).map_err(Error::Encode)?;
        Ok(Encoder::new(self.codec.content_type()).encode(message.meta, body))
    }
}

impl Transaction {
    /// Publishes a message to a queue. All metadata is supported, including key, delay and id.
    pub fn publish<T, C: Codec<T>>(
        self,
        queue: &Queue<T, C>,
        message: impl Into<Message<T>>,
    ) -> Self {
        let message = message.into();
        let body = queue.codec.encode(&message.value).map_err(Error::Encode);
        self.push(&queue.name, body, queue.codec.content_type(), message.meta)
    }
}
