//! What a producer is told of a message.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::sync::oneshot;
use tokio::task::coop::unconstrained;

use crate::error::Error;

/// The message is on the disks of a majority.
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
    /// Its position in the queue.
    pub position: u64,
    /// Whether the queue already held it from an attempt whose answer was lost.
    pub duplicate: bool,
}

/// A message on its way: resolves to its [`Receipt`], or to what became of it.
///
/// ```no_run
/// # use quorate_client::{Error, Json, Producer};
/// # async fn example(producer: Producer<u64, Json>) -> Result<(), Error> {
/// let (first, second) = (producer.send(1).await?, producer.send(2).await?);
/// println!("{} and {}", first.await?.position, second.await?.position);
/// # Ok(())
/// # }
/// ```
#[must_use = "whether the message was stored shows only here"]
#[derive(Debug)]
pub struct Pending {
    pub(super) receipt: oneshot::Receiver<Result<Receipt, Error>>,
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
