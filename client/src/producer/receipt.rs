//! Publish receipts and the future that resolves to one.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

use crate::error::Error;

/// Publisher confirm: the message is on disk on a majority of nodes.
///
/// ```no_run
/// # use quorate_client::{Error, Json, Producer, Receipt};
/// # async fn example(producer: Producer<u64, Json>) -> Result<(), Error> {
/// let Receipt { position, duplicate } = producer.publish(7).await?;
/// println!("{position}{}", if duplicate { ", which was there already" } else { "" });
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// Position of the message in the queue, or in its partition. 0 if it was relayed there from another one.
    pub position: u64,
    /// Whether the message was already stored, either by an attempt whose response was lost or under the same
    /// message id.
    pub duplicate: bool,
}

/// An in-flight message: a future that resolves to its [`Receipt`] or an error.
///
/// ```no_run
/// # use quorate_client::{Error, Json, Producer};
/// # async fn example(producer: Producer<u64, Json>) -> Result<(), Error> {
/// let (first, second) = (producer.send(1).await?, producer.send(2).await?);
/// println!("{} and {}", first.await?.position, second.await?.position);
/// # Ok(())
/// # }
/// ```
#[must_use = "await this to find out whether the message was stored"]
#[derive(Debug)]
pub struct Pending {
    pub(super) receipt: oneshot::Receiver<Result<Receipt, Error>>,
    pub(super) partition: Option<u32>,
}

impl Pending {
    /// The message's partition, by the count that the queue had when the producer was opened. `None` if it
    /// had none, or if the server chooses one.
    pub fn partition(&self) -> Option<u32> {
        self.partition
    }
}

impl Future for Pending {
    type Output = Result<Receipt, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // The task answers everything before it ends; it was aborted by the producer's drop.
        // The receipts of a batch are taken in one turn, so that the room they free is filled by one batch.
        Pin::new(&mut unconstrained(&mut self.receipt)).poll(cx).map(|answer| {
            answer.unwrap_or_else(|_| Err(Error::Unknown { cause: Box::new(Error::Closed("producer")) }))
        })
    }
}
