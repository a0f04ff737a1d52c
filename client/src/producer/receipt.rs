//! Publish receipts and the future that resolves to one.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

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
    /// Position of the message in the queue, or in its partition. 0 means that the message was
    /// relayed from another partition.
    pub position: u64,
    /// Whether the message was already stored, either by an attempt whose response was lost or
    /// under the same message id.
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
    pub(super) receipt: oneshot::Receiver<Result<Confirmed, Error>>,
    pub(super) route: Route,
}

/// A receipt, with the data needed to determine the message's partition.
#[derive(Debug)]
pub(super) struct Confirmed {
    pub(super) receipt: Receipt,
    /// The partition count that the server used to relay the message; 0 if not reported.
    pub(super) partitions: u32,
    /// The partition that stored the message, if it was resent because the first choice was full.
    pub(super) moved_to: Option<u32>,
}

/// A message's target partition, and the partition through which it is sent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Route {
    /// The partition that the message belongs to, if that is known.
    pub(super) partition: Option<u32>,
    /// The partition count from which `partition` was computed; `None` if the message names its
    /// partition.
    pub(super) count: Option<u32>,
    /// The partition of the session that sends the message, if the queue is known to have
    /// partitions.
    pub(super) entry: Option<u32>,
}

impl Route {
    /// Replaces the predicted partition with the actual one, or with `None` if the receipt does not
    /// show it.
    fn confirm(&mut self, confirmed: &Confirmed) {
        self.partition = match confirmed.receipt.position {
            0 => self
                .partition
                .filter(|_| self.count.is_none_or(|count| count == confirmed.partitions)),
            _ => confirmed.moved_to.or(self.entry),
        };
    }
}

impl Pending {
    /// The message's partition; `None` if the queue is not partitioned or the partition is unknown.
    /// Before the receipt arrives, this is only a prediction. It is wrong if the partition count
    /// was just raised, or if a full partition rejects a message without a key. Await
    /// `&mut pending` first to get the actual partition.
    pub fn partition(&self) -> Option<u32> {
        self.route.partition
    }
}

impl Future for Pending {
    type Output = Result<Receipt, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // Bypass Tokio's cooperative budget, so that the caller takes all of a batch's receipts
        // without yielding. The caller's next messages then form one batch.
        let answer = ready!(Pin::new(&mut unconstrained(&mut self.receipt)).poll(cx));
        let confirmed = answer.unwrap_or_else(|_| Err(aborted_error()))?;
        self.route.confirm(&confirmed);
        Poll::Ready(Ok(confirmed.receipt))
    }
}

/// The error for a message that got neither a receipt nor an error from its session's task. That
/// happens only if the producer was dropped.
pub(super) fn aborted_error() -> Error {
    Error::Closed("producer").unknown()
}
