//! A delivery whose body the consumer's codec cannot decode.

use bytes::Bytes;

use super::delivery::Delivery;
use crate::error::Error;

/// A leased message whose body could not be decoded. [`Undecodable::take`] it and settle it;
/// otherwise it is redelivered when its lease expires.
///
/// ```no_run
/// # use quorate_client::{Consumer, Error, Json, ReceiveError};
/// # #[derive(serde::Serialize, serde::Deserialize)] struct Order { id: u64 }
/// # async fn example(mut consumer: Consumer<Order, Json>) -> Result<(), Error> {
/// match consumer.next().await {
///     Some(Ok(delivery)) => delivery.ack().await?,
///     Some(Err(ReceiveError::Undecodable(broken))) => {
///         eprintln!("message {}: {}", broken.position(), broken.problem());
///         broken.park().await?;
///     }
///     Some(Err(error)) => return Err(error.into()),
///     None => {}
/// }
/// # Ok(())
/// # }
/// ```
#[must_use = "a message that is not settled stays leased until its lease expires"]
#[derive(Debug)]
pub struct Undecodable {
    /// Boxed to keep the error type small.
    raw: Box<Delivery<Bytes>>,
    problem: String,
}

impl Undecodable {
    pub(super) fn new(raw: Delivery<Bytes>, problem: String) -> Self {
        Self {
            raw: Box::new(raw),
            problem,
        }
    }

    pub(crate) fn is_step(&self) -> bool {
        self.raw.is_step()
    }

    /// Position of the message.
    pub fn position(&self) -> u64 {
        self.raw.position
    }

    /// The partition that the message's position and lease token belong to, as in
    /// [`Delivery::partition`].
    pub fn partition(&self) -> Option<u32> {
        self.raw.partition()
    }

    /// Attempt number: 1 for the first delivery, plus one for every failure.
    pub fn attempt(&self) -> u32 {
        self.raw.attempt
    }

    /// Description of the decoding error.
    pub fn problem(&self) -> &str {
        &self.problem
    }

    /// Returns the delivery with its raw body.
    pub fn take(self) -> Delivery<Bytes> {
        *self.raw
    }

    /// Parks (dead-letters) the message with the decoding error as the reason.
    ///
    /// # Errors
    /// Same as [`Delivery::ack`].
    pub async fn park(self) -> Result<(), Error> {
        let reason = self.reason();
        self.raw.park(reason).await
    }

    pub(crate) fn reason(&self) -> String {
        format!("cannot be decoded: {}", self.problem)
    }
}
