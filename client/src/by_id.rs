//! Reads, waits for and cancels a message by its id, and reports its progress.

use std::time::Duration;

use futures::future::join_all;
use quorate_proto::v1;
use serde::Serialize;

use crate::client::Client;
use crate::consumer::Delivery;
use crate::core::Core;
use crate::error::{Error, Reason};
use crate::message_status::{MessageStatus, await_status};
use crate::queue::Queue;
use crate::transaction::Transaction;

impl<T, C> Queue<T, C> {
    /// Returns the status of the message with this id in the subscription `default`; `None` if it
    /// is unknown.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `UNKNOWN_SUBSCRIPTION`;
    /// [`Error::NoLeader`].
    pub async fn status(&self, id: &str) -> Result<Option<MessageStatus>, Error> {
        self.wait_in("", id, Duration::ZERO).await
    }

    /// Like [`Queue::status`], but waits until the message is finished or parked. After `at_most`
    /// it returns the current status. An unknown id returns at once.
    ///
    /// # Errors
    /// Same as [`Queue::status`]; reason `INVALID` if the subscription keeps no statuses.
    pub async fn wait(&self, id: &str, at_most: Duration) -> Result<Option<MessageStatus>, Error> {
        self.wait_in("", id, at_most).await
    }

    /// Like [`Queue::wait`], in any subscription. If `at_most` is zero, it does not wait.
    ///
    /// # Errors
    /// Same as [`Queue::wait`].
    pub async fn wait_in(
        &self,
        subscription: &str,
        id: &str,
        at_most: Duration,
    ) -> Result<Option<MessageStatus>, Error> {
        await_status(&self.core().calls, self.name(), subscription, id, at_most).await
    }

    /// Cancels the message with this id in every subscription that has not finished with it. A
    /// handler that is processing the message is cancelled, and can no longer commit. Returns false
    /// if there is no such message.
    ///
    /// # Errors
    /// Same as [`Transaction::commit`].
    pub async fn cancel(&self, id: &str) -> Result<bool, Error> {
        let cancel = |core: Core| {
            let transaction = Transaction::new(core).cancel_unfinished(self.name(), id);
            Box::pin(async move { transaction.commit().await.map(drop) })
        };
        let mut result = cancel(self.core().clone()).await;
        if let Some(partitions) = result.as_ref().err().and_then(Error::partitions) {
            let all = (0..partitions).map(|partition| cancel(self.core().partition(partition)));
            result = quorate_terms::merge::changed_any(join_all(all).await);
        }
        match result {
            Err(error) if error.reason() == Some(&Reason::UnknownMessage) => Ok(false),
            done => done.map(|()| true),
        }
    }
}

impl Client {
    /// Reports progress on a message and renews its lease. The report is JSON of at most 1 KiB, and
    /// appears in the message's [`MessageStatus`]. The report is ignored if the message has no id,
    /// or if its subscription keeps no statuses.
    ///
    /// # Errors
    /// Reason `PRECONDITION_FAILED` if the lease has ended, for example because the message was
    /// cancelled. Otherwise the same as [`Transaction::commit`].
    pub async fn report_progress<T>(
        &self,
        delivery: &Delivery<T>,
        progress: &impl Serialize,
    ) -> Result<(), Error> {
        let place = delivery.place();
        let report = crate::json::encode(progress).map_err(Error::Encode)?;
        let Some(renewal) = delivery.renewal() else {
            return Ok(());
        };
        let mut transaction = self.transaction();
        transaction.jobs.clear();
        transaction.leases.add(delivery);
        let range = v1::SettleRange {
            first_position: delivery.position,
            count: 1,
            first_token: delivery.token,
            outcome: v1::Outcome::Extend.into(),
            delay_ms: renewal.as_millis() as u64,
            ..v1::SettleRange::default()
        };
        let queue = place.queue.clone();
        let subscription = place.subscription.clone();
        transaction.parts.settle.push(v1::SettleLease {
            queue,
            subscription,
            range: Some(range),
            report: Some(report),
        });
        transaction.commit().await.map(drop)
    }
}
