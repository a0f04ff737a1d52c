//! Traits that connect the load generator to a broker. Their methods are called for every message,
//! so they use generics instead of boxing.

use std::fmt::Display;
use std::future::Future;

use bytes::Bytes;

/// Connects producers and consumers.
pub trait Broker {
    /// Error type of the broker's client.
    type Error: Display + Send;
    /// See [`Producer`].
    type Producer: Producer<Error = Self::Error>;
    /// See [`Consumer`].
    type Consumer: Consumer<Error = Self::Error>;

    /// Connects the producer with this zero-based index.
    fn producer(
        &self,
        index: usize,
    ) -> impl Future<Output = Result<Self::Producer, Self::Error>> + Send;

    /// Connects the consumer with this zero-based index.
    fn consumer(
        &self,
        index: usize,
    ) -> impl Future<Output = Result<Self::Consumer, Self::Error>> + Send;
}

/// Publishes messages.
pub trait Producer: Send + 'static {
    /// Error type of the broker's client.
    type Error: Display + Send;
    /// Future that resolves when the broker has confirmed the message.
    type Confirm: Future<Output = Result<(), Self::Error>> + Send + Unpin + 'static;

    /// Makes the next body. By default it is random.
    fn body(&self, payload: crate::Payload, size: usize) -> Bytes {
        payload.encode(size)
    }

    /// Sends a message without waiting for its confirmation. Not called again after an error.
    fn send(
        &mut self,
        body: Bytes,
    ) -> impl Future<Output = Result<Self::Confirm, Self::Error>> + Send;

    /// Closes the producer after the last confirmation.
    fn finish(self) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// Receives and acknowledges messages.
pub trait Consumer: Send + 'static {
    /// Error type of the broker's client.
    type Error: Display + Send;
    /// A received message and its acknowledgement handle.
    type Delivery: Send;

    /// Waits for a message, then appends it and all buffered messages to `batch`. Returns false at
    /// the end of the stream. A call that fails may still have appended messages, and more may
    /// arrive after the error. Cancel safe: a dropped future adds and loses nothing.
    fn next(
        &mut self,
        batch: &mut Vec<Self::Delivery>,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Body of a message.
    fn body(delivery: &Self::Delivery) -> &[u8];

    /// The message's one-based queue position, if the broker reports it. Ordering is checked by
    /// position, because a message may be delivered late or redelivered.
    fn position(_delivery: &Self::Delivery) -> Option<u64> {
        None
    }

    /// The partition that the position refers to.
    fn partition(_delivery: &Self::Delivery) -> u32 {
        0
    }

    /// The message's key as a number, if per-key order is to be checked. Each producer's messages
    /// with that key must then arrive in order, across all consumers.
    fn key(_delivery: &Self::Delivery) -> Option<u64> {
        None
    }

    /// Sends an acknowledgement for each message and clears the batch.
    fn ack(
        &mut self,
        batch: &mut Vec<Self::Delivery>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Number of acknowledgements confirmed so far. If `None`, they are counted when sent.
    fn answered(&self) -> Option<u64> {
        None
    }

    /// Waits until all acknowledgements are confirmed, if the broker supports that, and returns the
    /// errors of those that failed.
    fn settle(&mut self) -> impl Future<Output = Result<Vec<Self::Error>, Self::Error>> + Send {
        async { Ok(Vec::new()) }
    }

    /// Closes the consumer.
    fn finish(self) -> impl Future<Output = Result<(), Self::Error>> + Send;
}
