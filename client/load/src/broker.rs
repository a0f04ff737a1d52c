//! What the load asks of a broker. Generic rather than boxed, since it happens for every message.

use std::fmt::Display;
use std::future::Future;

use bytes::Bytes;

/// Connects producers and consumers.
pub trait Broker {
    /// What may go wrong with it.
    type Error: Display + Send;
    /// See [`Producer`].
    type Producer: Producer<Error = Self::Error>;
    /// See [`Consumer`].
    type Consumer: Consumer<Error = Self::Error>;

    /// The producer of this index, from 0.
    fn producer(&self, index: usize) -> impl Future<Output = Result<Self::Producer, Self::Error>> + Send;

    /// The consumer of this index, from 0.
    fn consumer(&self, index: usize) -> impl Future<Output = Result<Self::Consumer, Self::Error>> + Send;
}

/// Hands messages in.
pub trait Producer: Send + 'static {
    /// What may go wrong.
    type Error: Display + Send;
    /// Ends when the broker has confirmed the message.
    type Confirm: Future<Output = Result<(), Self::Error>> + Send + Unpin + 'static;

    /// Hands a message over, without waiting for its confirmation. A producer that refuses one is asked for
    /// no other.
    fn send(&mut self, body: Bytes) -> impl Future<Output = Result<Self::Confirm, Self::Error>> + Send;

    /// The orderly end, after the last confirmation.
    fn finish(self) -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// Takes messages and acknowledges each one.
pub trait Consumer: Send + 'static {
    /// What may go wrong.
    type Error: Display + Send;
    /// A message, with what it is acknowledged by.
    type Delivery: Send;

    /// Waits for a message, and adds it and those that have arrived already to the batch, also where it then
    /// fails. False at the end, after which nothing comes any more; after an error something may. Cancel
    /// safe: a future that is dropped has added nothing and lost nothing.
    fn next(
        &mut self,
        batch: &mut Vec<Self::Delivery>,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// Body of a message.
    fn body(delivery: &Self::Delivery) -> &[u8];

    /// Where the broker tells it: the message's place in its queue, from 1. The order of a producer's
    /// messages is judged by it, since a message may be received late, or again.
    fn position(_delivery: &Self::Delivery) -> Option<u64> {
        None
    }

    /// Hands in an acknowledgement for each, and leaves the batch empty.
    fn ack(
        &mut self,
        batch: &mut Vec<Self::Delivery>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// How many acknowledgements were answered so far. `None` counts them when they are handed in.
    fn answered(&self) -> Option<u64> {
        None
    }

    /// Waits until all of them are answered, where the broker does that, and returns what became of those
    /// that failed.
    fn settle(&mut self) -> impl Future<Output = Result<Vec<Self::Error>, Self::Error>> + Send {
        async { Ok(Vec::new()) }
    }

    /// The orderly end.
    fn finish(self) -> impl Future<Output = Result<(), Self::Error>> + Send;
}
