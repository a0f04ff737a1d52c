//! Subscription administration: create, update, pause, seek and redrive.

use std::collections::BTreeMap;

use quorate_proto::v1;

use crate::answers::{ConsumerStat, CreatedSubscription, Obstacle, SubscriptionInfo, Unparked};
use crate::calls::Caller;
use crate::error::Error;
use crate::partitioned::{read_all, remove_in_all};
use crate::select::{Selector, Start};
use crate::settings::{SubscriptionOptions, SubscriptionSettings};

/// Manages the subscriptions of one queue. An empty name means `default`, except when creating or
/// deleting.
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

    /// Creates a subscription. Idempotent: `created` is false if an identical one exists,
    /// regardless of its progress.
    ///
    /// # Errors
    /// - [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `INVALID`, `SUBSCRIPTION_EXISTS` (with
    ///   different settings), `OUT_OF_RANGE` (the start position) or `LIMIT_REACHED`.
    /// - [`Error::NoLeader`].
    /// - [`Error::Unknown`].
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
        Ok(CreatedSubscription::from_wire(
            self.calls.write(request).await?,
        ))
    }

    /// Lists the queue's subscriptions, sorted by name. Statistics are summed over the partitions.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`; [`Error::NoLeader`].
    pub async fn list(&self) -> Result<Vec<SubscriptionInfo>, Error> {
        let request = |namespace| v1::ListSubscriptionsRequest {
            namespace,
            queue: self.queue.clone(),
        };
        let mut lists = read_all(&self.calls, request)
            .await?
            .into_iter()
            .map(|listed| {
                let index = listed.applied_index;
                listed
                    .subscriptions
                    .into_iter()
                    .map(move |one| SubscriptionInfo::from_wire(one, index))
            });
        // Use partition 0's list, because changes to subscriptions reach that partition first.
        let mut all: Vec<SubscriptionInfo> = lists.next().into_iter().flatten().collect();
        for other in lists.flatten() {
            if let Some(known) = all.iter_mut().find(|known| known.name == other.name) {
                known.stat = known.stat.plus(other.stat);
            }
        }
        Ok(all)
    }

    /// Replaces a subscription's settings and filter if `revision` matches the current one from
    /// [`Subscriptions::list`]; 0 skips the check. `order` and `per_key_inflight` cannot be
    /// changed. Returns the new revision.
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
        Ok(self.calls.write(request).await?.revision)
    }

    /// Returns the options of every subscription, by its name, with the defaults filled in.
    ///
    /// # Errors
    /// Same as [`Subscriptions::list`].
    pub async fn options(&self) -> Result<BTreeMap<String, SubscriptionOptions>, Error> {
        let ask = |calls: Caller| async move {
            let namespace = calls.namespace();
            let queue = self.queue.clone();
            calls
                .read(v1::ListSubscriptionsRequest { namespace, queue })
                .await
        };
        let listed = match ask(self.calls.clone()).await {
            Err(error) if error.partitions().is_some() => ask(self.calls.partition(0)).await?,
            listed => listed?,
        };
        Ok(listed
            .subscriptions
            .into_iter()
            .map(|one| {
                (
                    one.name,
                    SubscriptionOptions::from_wire(one.options.unwrap_or_default()),
                )
            })
            .collect())
    }

    /// Replaces a subscription's rate and concurrency limits, and how long it keeps statuses.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION` or `INVALID`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn set_options(
        &self,
        name: &str,
        options: &SubscriptionOptions,
    ) -> Result<(), Error> {
        let request = v1::SetOptionsRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            name: name.to_owned(),
            options: Some(options.to_wire()),
        };
        self.calls.write(request).await.map(drop)
    }

    /// Deletes a subscription and its progress.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION` or
    /// `LAST_SUBSCRIPTION`; [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let request = v1::DeleteSubscriptionRequest {
            namespace: self.calls.namespace(),
            queue: self.queue.clone(),
            name: name.to_owned(),
        };
        self.calls.remove(request).await.map(drop)
    }

    /// Pauses delivery until [`Subscriptions::resume`]. Existing leases remain valid.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `UNKNOWN_SUBSCRIPTION`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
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
        self.calls.write(request).await.map(drop)
    }

    /// Moves a subscription to a new start and revokes its leases. Earlier messages count as done;
    /// the rest are delivered as if new. Returns the position from which delivery continues.
    ///
    /// On a partitioned queue it moves every partition and returns 0. Seeking to a
    /// [`Start::Position`] then needs a client that is bound to one partition.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION` or `OUT_OF_RANGE`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn seek(&self, name: &str, to: Start) -> Result<u64, Error> {
        let request = |namespace, _: u32| v1::SeekRequest {
            namespace,
            queue: self.queue.clone(),
            name: name.to_owned(),
            to: Some(to.to_wire()),
        };
        if matches!(to, Start::Position(_)) {
            return Ok(self
                .calls
                .remove(request(self.calls.namespace(), 1))
                .await?
                .position);
        }
        let sought = remove_in_all(&self.calls, request).await?;
        Ok(if let [only] = &sought[..] {
            only.position
        } else {
            0
        })
    }

    /// Lists a subscription's consumers in the order they attached; an empty name means `default`.
    /// In `total` order, the first one receives all messages. A consumer of a partitioned queue is
    /// listed once for each partition.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `UNKNOWN_SUBSCRIPTION`;
    /// [`Error::NoLeader`].
    pub async fn consumers(&self, name: &str) -> Result<Vec<ConsumerStat>, Error> {
        let request = |namespace| v1::ConsumersRequest {
            namespace,
            queue: self.queue.clone(),
            subscription: name.to_owned(),
        };
        let lists = read_all(&self.calls, request).await?.into_iter();
        Ok(lists
            .flat_map(|listed| listed.consumers)
            .map(ConsumerStat::from_wire)
            .collect())
    }

    /// Explains why delivery is stalled or limited, most severe reason first. The list is empty
    /// only while messages are being delivered. An empty name means `default`.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `UNKNOWN_SUBSCRIPTION`;
    /// [`Error::NoLeader`].
    pub async fn explain(&self, name: &str) -> Result<Vec<Obstacle>, Error> {
        let request = |namespace| v1::ExplainRequest {
            namespace,
            queue: self.queue.clone(),
            subscription: name.to_owned(),
        };
        let lists = read_all(&self.calls, request).await?.into_iter();
        Ok(Obstacle::of_partitions(
            lists.map(|explained| explained.obstacles).collect(),
        ))
    }

    /// Requeues parked messages at their original positions and resets their attempt counts.
    /// `per_second` limits the rate; 0 means no limit. On a partitioned queue the partitions share
    /// the rate, and each gets at least one message per second. A selector with positions then
    /// needs a client bound to one partition.
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, `UNKNOWN_SUBSCRIPTION` or `INVALID`;
    /// [`Error::NoLeader`]; [`Error::Unknown`].
    pub async fn redrive(
        &self,
        name: &str,
        which: &Selector,
        per_second: u32,
    ) -> Result<Unparked, Error> {
        self.unpark(name, v1::UnparkAction::Redrive, which, per_second)
            .await
    }

    /// Discards parked messages. `per_second` limits the rate; 0 means no limit.
    ///
    /// # Errors
    /// Same as [`Subscriptions::redrive`].
    pub async fn discard(
        &self,
        name: &str,
        which: &Selector,
        per_second: u32,
    ) -> Result<Unparked, Error> {
        self.unpark(name, v1::UnparkAction::Discard, which, per_second)
            .await
    }

    async fn unpark(
        &self,
        name: &str,
        action: v1::UnparkAction,
        which: &Selector,
        per_second: u32,
    ) -> Result<Unparked, Error> {
        let request = |namespace, partitions: u32| v1::UnparkRequest {
            namespace,
            queue: self.queue.clone(),
            subscription: name.to_owned(),
            action: action.into(),
            selector: Some(which.to_wire()),
            per_second: (per_second / partitions).max(per_second.min(1)),
        };
        if which.has_positions() {
            return Ok(Unparked::from_wire(
                self.calls
                    .remove(request(self.calls.namespace(), 1))
                    .await?,
            ));
        }
        let all = remove_in_all(&self.calls, request)
            .await?
            .into_iter()
            .map(Unparked::from_wire);
        Ok(all.fold(Unparked::default(), |sum, one| Unparked {
            messages: sum.messages + one.messages,
            job: sum.job.or(one.job),
        }))
    }
}
