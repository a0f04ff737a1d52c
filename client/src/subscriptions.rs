//! The subscriptions of a queue.

use quorate_proto::v1;

use crate::answers::{ConsumerStat, CreatedSubscription, Obstacle, SubscriptionInfo, Unparked};
use crate::calls::Caller;
use crate::error::Error;
use crate::select::{Selector, Start};
use crate::settings::SubscriptionSettings;

/// Administration of the subscriptions of one queue. An empty name means `default`, but where one is created
/// or deleted.
///
/// ```no_run
/// # use quorate_client::{Client, Error, Filter, Start, SubscriptionSettings};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let subscriptions = client.subscriptions("orders");
/// let eu = Filter { subject: "orders.eu.>".into(), ..Filter::default() };
/// let settings = SubscriptionSettings { filter: Some(eu), ..SubscriptionSettings::default() };
/// subscriptions.create("audit", &settings, Start::Earliest).await?;
/// subscriptions.seek("audit", Start::Position(100)).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Subscriptions {
    calls: Caller,
    queue: String,
}

impl Subscriptions {
    pub(crate) fn new(calls: Caller, queue: String) -> Self {
        Self { calls, queue }
    }

    /// Adds a subscription; the answer's `created` is false if the same one was there already, wherever it
    /// has got to.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_QUEUE`, `INVALID`, `SUBSCRIPTION_EXISTS` (with other settings), `OUT_OF_RANGE` (the
    /// start), `LIMIT_REACHED`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn create(
        &self,
        name: &str,
        settings: &SubscriptionSettings,
        start: Start,
    ) -> Result<CreatedSubscription, Error> {
        let request = v1::CreateSubscriptionRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            name: name.to_owned(),
            settings: Some(settings.to_wire()?),
            start: Some(start.to_wire()),
        };
        Ok(CreatedSubscription::from_wire(self.calls.change(request).await?))
    }

    /// All subscriptions of the queue, in the order of their names.
    ///
    /// # Errors
    /// Reason `UNKNOWN_QUEUE`; [`Error::NoLeader`].
    pub async fn list(&self) -> Result<Vec<SubscriptionInfo>, Error> {
        let request =
            v1::ListSubscriptionsRequest { namespace: self.calls.namespace(), queue: self.queue.clone() };
        let listed = self.calls.read(request).await?;
        let index = listed.applied_index;
        Ok(listed.subscriptions.into_iter().map(|one| SubscriptionInfo::from_wire(one, index)).collect())
    }

    /// Replaces a subscription's settings and filter, but for order and `per_key_inflight`, if `revision` is
    /// the one that [`Subscriptions::list`] showed, or 0. Returns the new one.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION`, `INVALID`, `REVISION_CHANGED`; [`Error::NoLeader`];
    /// [`Error::Unknown`].
    pub async fn update(
        &self,
        name: &str,
        settings: &SubscriptionSettings,
        revision: u64,
    ) -> Result<u64, Error> {
        let request = v1::UpdateSubscriptionRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            name: name.to_owned(),
            settings: Some(settings.to_wire()?),
            revision,
        };
        Ok(self.calls.change(request).await?.revision)
    }

    /// Deletes a subscription and its progress.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION`, `LAST_SUBSCRIPTION`; [`Error::NoLeader`];
    /// [`Error::Unknown`].
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let request = v1::DeleteSubscriptionRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            name: name.to_owned(),
        };
        self.calls.change(request).await.map(drop)
    }

    /// Leases nothing more until [`Subscriptions::resume`]; leases go on.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn pause(&self, name: &str) -> Result<(), Error> {
        self.set_paused(name, true).await
    }

    /// Ends a pause.
    ///
    /// # Errors
    /// As [`Subscriptions::pause`].
    pub async fn resume(&self, name: &str) -> Result<(), Error> {
        self.set_paused(name, false).await
    }

    async fn set_paused(&self, name: &str, paused: bool) -> Result<(), Error> {
        let request = v1::PauseSubscriptionRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            name: name.to_owned(),
            paused,
        };
        self.calls.change(request).await.map(drop)
    }

    /// Moves a subscription: its leases are revoked, what comes before is done, and the rest is as if never
    /// looked at. Returns the position at which it goes on.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION`, `OUT_OF_RANGE`; [`Error::NoLeader`];
    /// [`Error::Unknown`].
    pub async fn seek(&self, name: &str, to: Start) -> Result<u64, Error> {
        let request = v1::SeekRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            name: name.to_owned(),
            to: Some(to.to_wire()),
        };
        Ok(self.calls.change(request).await?.position)
    }

    /// Who takes messages, in the order in which they attached; an empty name means `default`. In order
    /// `total` the first gets all messages.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION`; [`Error::NoLeader`].
    pub async fn consumers(&self, name: &str) -> Result<Vec<ConsumerStat>, Error> {
        let request = v1::ConsumersRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            subscription: name.to_owned(),
        };
        let listed = self.calls.read(request).await?;
        Ok(listed.consumers.into_iter().map(ConsumerStat::from_wire).collect())
    }

    /// Why nothing, or not more, is handed out, the gravest reason first. None only while messages are being
    /// handed out; an empty name means `default`.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION`; [`Error::NoLeader`].
    pub async fn explain(&self, name: &str) -> Result<Vec<Obstacle>, Error> {
        let request = v1::ExplainRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            subscription: name.to_owned(),
        };
        let explained = self.calls.read(request).await?;
        Ok(explained.obstacles.into_iter().map(Obstacle::from_wire).collect())
    }

    /// Parked messages are ready again in their places, as if they had never failed; at most `per_second`, if
    /// that is not 0.
    ///
    /// # Errors
    /// Reasons `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION`, `INVALID`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn redrive(&self, name: &str, which: &Selector, per_second: u32) -> Result<Unparked, Error> {
        self.unpark(name, v1::UnparkAction::Redrive, which, per_second).await
    }

    /// Parked messages are done; at most `per_second`, if that is not 0.
    ///
    /// # Errors
    /// As [`Subscriptions::redrive`].
    pub async fn discard(&self, name: &str, which: &Selector, per_second: u32) -> Result<Unparked, Error> {
        self.unpark(name, v1::UnparkAction::Discard, which, per_second).await
    }

    async fn unpark(
        &self,
        name: &str,
        action: v1::UnparkAction,
        which: &Selector,
        per_second: u32,
    ) -> Result<Unparked, Error> {
        let request = v1::UnparkRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            subscription: name.to_owned(),
            action: action.into(),
            selector: Some(which.to_wire()),
            per_second,
        };
        Ok(Unparked::from_wire(self.calls.change(request).await?))
    }
}
