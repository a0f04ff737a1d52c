//! Subscription administration: create, update, pause, seek and redrive.

use std::collections::BTreeMap;

use quorate_proto::v1;

use crate::answers::{ConsumerStat, CreatedSubscription, Obstacle, SubscriptionInfo, Unparked};
use crate::calls::Caller;
use crate::error::Error;
use crate::select::{Selector, Start};
use crate::settings::{SubscriptionOptions, SubscriptionSettings};

/// Manages the subscriptions of one queue. An empty name means `default`, except when creating or deleting.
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

    /// Creates a subscription. Idempotent: `created` is false if an identical one exists, regardless of its
    /// progress.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `INVALID`, `SUBSCRIPTION_EXISTS` (with different
    /// settings), `OUT_OF_RANGE` (the start position) or `LIMIT_REACHED`; [`Error::NoLeader`];
    /// [`Error::Unknown`].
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

    /// Lists the queue's subscriptions, sorted by name.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`; [`Error::NoLeader`].
    pub async fn list(&self) -> Result<Vec<SubscriptionInfo>, Error> {
        let request =
            v1::ListSubscriptionsRequest { namespace: self.calls.namespace(), queue: self.queue.clone() };
        let listed = self.calls.read(request).await?;
        let index = listed.applied_index;
        Ok(listed.subscriptions.into_iter().map(|one| SubscriptionInfo::from_wire(one, index)).collect())
    }

    /// Replaces a subscription's settings and filter if `revision` matches the current one from
    /// [`Subscriptions::list`]; 0 skips the check. `order` and `per_key_inflight` cannot be changed. Returns
    /// the new revision.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION`, `INVALID` or
    /// `REVISION_CHANGED`; [`Error::NoLeader`]; [`Error::Unknown`].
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

    /// Returns the options of every subscription, by its name, with the defaults filled in.
    ///
    /// # Errors
    /// Same as [`Subscriptions::list`].
    pub async fn options(&self) -> Result<BTreeMap<String, SubscriptionOptions>, Error> {
        let request =
            v1::ListSubscriptionsRequest { namespace: self.calls.namespace(), queue: self.queue.clone() };
        let listed = self.calls.read(request).await?.subscriptions.into_iter();
        Ok(listed
            .map(|one| (one.name, SubscriptionOptions::from_wire(one.options.unwrap_or_default())))
            .collect())
    }

    /// Replaces a subscription's rate and concurrency limits, and how long it keeps statuses.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION` or `INVALID`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn set_options(&self, name: &str, options: &SubscriptionOptions) -> Result<(), Error> {
        let request = v1::SetOptionsRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            name: name.to_owned(),
            options: Some(options.to_wire()),
        };
        self.calls.change(request).await.map(drop)
    }

    /// Deletes a subscription and its progress.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION` or `LAST_SUBSCRIPTION`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let request = v1::DeleteSubscriptionRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            name: name.to_owned(),
        };
        self.calls.change(request).await.map(drop)
    }

    /// Pauses delivery until [`Subscriptions::resume`]. Existing leases remain valid.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `UNKNOWN_SUBSCRIPTION`; [`Error::NoLeader`];
    /// [`Error::Unknown`].
    pub async fn pause(&self, name: &str) -> Result<(), Error> {
        self.set_paused(name, true).await
    }

    /// Resumes delivery after a pause.
    ///
    /// # Errors
    /// Same as [`Subscriptions::pause`].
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

    /// Moves a subscription to a new start and revokes its leases. Earlier messages count as done; the rest
    /// are delivered as if new. Returns the position from which delivery continues.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION` or `OUT_OF_RANGE`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn seek(&self, name: &str, to: Start) -> Result<u64, Error> {
        let request = v1::SeekRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            name: name.to_owned(),
            to: Some(to.to_wire()),
        };
        Ok(self.calls.change(request).await?.position)
    }

    /// Lists a subscription's consumers in the order they attached; an empty name means `default`. In `total`
    /// order, the first one receives all messages.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `UNKNOWN_SUBSCRIPTION`; [`Error::NoLeader`].
    pub async fn consumers(&self, name: &str) -> Result<Vec<ConsumerStat>, Error> {
        let request = v1::ConsumersRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            subscription: name.to_owned(),
        };
        let listed = self.calls.read(request).await?;
        Ok(listed.consumers.into_iter().map(ConsumerStat::from_wire).collect())
    }

    /// Explains why delivery is stalled or limited, most severe reason first. The list is empty only while
    /// messages are being delivered. An empty name means `default`.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `UNKNOWN_SUBSCRIPTION`; [`Error::NoLeader`].
    pub async fn explain(&self, name: &str) -> Result<Vec<Obstacle>, Error> {
        let request = v1::ExplainRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            subscription: name.to_owned(),
        };
        let explained = self.calls.read(request).await?;
        Ok(explained.obstacles.into_iter().map(Obstacle::from_wire).collect())
    }

    /// Requeues parked messages at their original positions and resets their attempt counts. `per_second`
    /// limits the rate; 0 means no limit.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION` or `INVALID`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn redrive(&self, name: &str, which: &Selector, per_second: u32) -> Result<Unparked, Error> {
        self.unpark(name, v1::UnparkAction::Redrive, which, per_second).await
    }

    /// Discards parked messages. `per_second` limits the rate; 0 means no limit.
    ///
    /// # Errors
    /// Same as [`Subscriptions::redrive`].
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
