//! Creates partitioned queues, adds partitions to queues, and sums statistics over partitions.

use futures::future::join_all;
use quorate_proto::unary::Unary;
use quorate_proto::v1;
use tokio::time::Instant;

use super::Queues;
use crate::answers::{CreatedQueue, QueueDetails, QueueStat, StatDetails};
use crate::backoff::Backoff;
use crate::calls::Caller;
use crate::error::{Error, Reason, Refusal};
use crate::namespaces::Namespaces;
use crate::partitioned::{partition_callers, read_all, read_partition_count, retry_until_defined};
use crate::settings::{QueueSettings, QueueSpec, SubscriptionSettings};

impl Queues {
    /// Creates a queue with 2 to 1024 partitions; 0 or 1 creates a plain one. If the namespace has
    /// too few partitions, this calls [`Namespaces::add_partitions`] with `shards`, where 0 means
    /// the default. That call needs a cluster administrator. Idempotent, like [`Queues::create`].
    ///
    /// ```no_run
    /// # use quorate_client::{Client, DeliveryOrder, Error, Message, QueueSettings, SubscriptionSettings};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// let by_key = SubscriptionSettings { order: DeliveryOrder::Key, ..SubscriptionSettings::default() };
    /// client.queues().create_partitioned("orders", 9, 0, by_key, QueueSettings::default()).await?;
    /// let producer = client.queue::<u64>("orders").producer().open().await?;
    /// let pending = producer.send(Message::new(7).key("customer-3")).await?;
    /// println!("in partition {:?}", pending.partition());
    /// pending.await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The errors of [`Queues::create`] and [`Namespaces::add_partitions`]. The reason is `INVALID`
    /// if a partitioned queue cannot have these settings.
    pub async fn create_partitioned(
        &self,
        name: &str,
        partitions: u32,
        shards: u32,
        subscription: SubscriptionSettings,
        settings: QueueSettings,
    ) -> Result<CreatedQueue, Error> {
        let spec = QueueSpec::from(settings).default_subscription(subscription);
        self.create_from(name, &spec.partitions(partitions).shards(shards))
            .await
    }

    /// Partitions a running queue, and keeps its order by key: the new partitions deliver once the
    /// stored messages are finished. `shards` is as for [`Queues::create_partitioned`].
    ///
    /// With `remap_keys` the new partitions deliver at once, so order by key holds only if the
    /// producers are stopped and the queue is drained first. Raising the count of an already
    /// partitioned queue requires `remap_keys`. Consumers and following readers then find the new
    /// partitions within 30 s.
    ///
    /// Stored messages, their ids and local KV keys always stay in their partition.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.queues().repartition("orders", 18, 0, false).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE` or `INVALID`; those of
    /// [`Namespaces::add_partitions`].
    pub async fn repartition(
        &self,
        name: &str,
        partitions: u32,
        shards: u32,
        remap_keys: bool,
    ) -> Result<(), Error> {
        let is_raise = remap_keys && self.partitions(name).await? < partitions;
        let namespace = self.calls.namespace();
        let request = v1::RepartitionRequest {
            namespace,
            name: name.into(),
            partitions,
            remap_keys,
            is_raise,
            release: false,
        };
        self.write_adding_partitions(request, partitions, shards)
            .await
            .map(drop)
    }

    /// After [`Queues::repartition`], lets the new partitions deliver without waiting for the older
    /// messages to finish. Order is then no longer guaranteed for the keys of those older messages.
    ///
    /// ```no_run
    /// # use quorate_client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.queues().release_partitions("orders").await
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Refused`] with reason `UNKNOWN_QUEUE`, or `INVALID` if it has no partitions.
    pub async fn release_partitions(&self, name: &str) -> Result<(), Error> {
        let request = v1::RepartitionRequest {
            namespace: self.calls.namespace(),
            name: name.into(),
            partitions: self.partitions(name).await?,
            release: true,
            ..Default::default()
        };
        self.calls.write_with_long_timeout(request).await.map(drop)
    }

    /// Sends a write, and adds partitions to the namespace if it has too few.
    pub(super) async fn write_adding_partitions<Q: Unary + Clone>(
        &self,
        request: Q,
        partitions: u32,
        shards: u32,
    ) -> Result<Q::Answer, Error> {
        let mut deadline = None;
        let mut backoff = Backoff::new();
        loop {
            let error = match self.calls.write_with_long_timeout(request.clone()).await {
                Err(error) if error.reason() == Some(&Reason::TooFewPartitions) => error,
                done => return done,
            };
            match deadline {
                None => {
                    let name = Some(self.calls.base_namespace())
                        .filter(|name| !name.is_empty())
                        .unwrap_or("default");
                    Namespaces::new(self.calls.clone())
                        .add_partitions(name, partitions, shards)
                        .await?;
                    deadline = Some(self.calls.deadline());
                }
                // Retry after a pause: the namespace's shard learns of the new partitions with a
                // short delay.
                Some(deadline) if Instant::now() < deadline => {
                    tokio::time::sleep(backoff.wait(self.calls.router.random())).await;
                }
                Some(_) => return Err(error),
            }
        }
    }

    /// Returns the number of a queue's partitions; 0 if it is not partitioned.
    ///
    /// # Errors
    /// Same as [`Queues::show`].
    pub async fn partitions(&self, name: &str) -> Result<u32, Error> {
        read_partition_count(&self.calls, name, self.calls.deadline()).await
    }

    /// Like [`Queues::show`], but also returns the number of partitions. Succeeds even if some
    /// partitions do not respond.
    ///
    /// # Errors
    /// Same as [`Queues::show`].
    pub async fn details(&self, name: &str) -> Result<QueueDetails, Error> {
        let mut details = self.read_definition(name).await?;
        let stat =
            |calls| async move { Ok(Self::new(calls).read_definition(name).await?.queue.stat) };
        let stats = partition_callers(&self.calls, self.partitions_to_sum(&details))
            .map(|calls| retry_until_defined(calls, stat));
        for (partition, stat) in (0..).zip(join_all(stats).await) {
            details.add_partition_stat(partition, stat);
        }
        Ok(details)
    }

    /// Like [`Queues::list`], but also returns each queue's number of partitions. Succeeds even if
    /// some partitions do not respond. A partition that lacks a queue is reported as unavailable,
    /// with the reason `UNKNOWN_QUEUE`.
    ///
    /// # Errors
    /// Same as [`Queues::list`].
    pub async fn list_details(&self) -> Result<Vec<QueueDetails>, Error> {
        let mut all = list_queues(self.calls.clone()).await?;
        let partitions = all
            .iter()
            .map(|details| self.partitions_to_sum(details))
            .max()
            .unwrap_or(0);
        for (partition, list) in
            (0..).zip(join_all(partition_callers(&self.calls, partitions).map(list_queues)).await)
        {
            for details in all
                .iter_mut()
                .filter(|details| partition < details.partitions)
            {
                let name = &details.queue.name;
                let stat = list.as_ref().map_err(Error::clone).and_then(|list| {
                    let found = list.binary_search_by(|other| other.queue.name.cmp(name));
                    found
                        .map(|at| list[at].queue.stat)
                        .map_err(|_| missing_queue_error(name, partition))
                });
                details.add_partition_stat(partition, stat);
            }
        }
        Ok(all)
    }

    /// Like [`Queues::stat`], but also returns the number of committed messages that are still
    /// being relayed to their partition. A client bound to a partition counts the messages being
    /// relayed out of it.
    ///
    /// # Errors
    /// Same as [`Queues::stat`].
    pub async fn stat_with_transit(
        &self,
        queue: &str,
        subscription: &str,
    ) -> Result<(QueueStat, u64), Error> {
        let StatDetails {
            stat, in_transit, ..
        } = self.stat_details(queue, subscription).await?;
        Ok((stat, in_transit))
    }

    /// Like [`Queues::stat_with_transit`], but also returns the size after compression.
    ///
    /// # Errors
    /// Same as [`Queues::stat`].
    pub async fn stat_details(
        &self,
        queue: &str,
        subscription: &str,
    ) -> Result<StatDetails, Error> {
        let request = |namespace| v1::StatRequest {
            namespace,
            queue: queue.into(),
            subscription: subscription.into(),
        };
        let all = read_all(&self.calls, request).await?;
        let in_transit = all.iter().map(|stat| stat.in_transit).sum();
        let stored_bytes = all
            .iter()
            .map(|stat| stat.bytes.saturating_sub(stat.saved_bytes))
            .sum();
        let sum = all
            .into_iter()
            .map(QueueStat::from_wire)
            .reduce(QueueStat::plus);
        Ok(StatDetails {
            stat: sum.unwrap_or_default(),
            in_transit,
            stored_bytes,
        })
    }

    /// Reads a queue from a single partition, without summing statistics.
    pub(crate) async fn read_definition(&self, name: &str) -> Result<QueueDetails, Error> {
        let request = v1::ShowQueueRequest {
            namespace: self.calls.namespace(),
            name: name.to_owned(),
            ..Default::default()
        };
        let v1::ShowQueueResponse {
            queue,
            applied_index,
            ..
        } = self.calls.read(request).await?;
        let queue =
            queue.ok_or_else(|| Error::Protocol("the response is missing the queue".into()))?;
        Ok(QueueDetails::from_wire(queue, applied_index))
    }

    /// The number of partitions whose statistics must still be fetched.
    fn partitions_to_sum(&self, details: &QueueDetails) -> u32 {
        if self.calls.bound_partition().is_some() {
            0
        } else {
            details.partitions
        }
    }
}

fn missing_queue_error(queue: &str, partition: u32) -> Error {
    Error::Refused(Refusal {
        reason: Reason::UnknownQueue,
        message: format!("partition {partition} lacks the queue {queue:?}"),
        action:
            "if that lasts, as after restoring a shard, set the queue's number of partitions again"
                .into(),
        retry: false,
        details: [("queue", queue)].into_iter().collect(),
        unmet: None,
    })
}

/// Lists the queues of a single partition.
async fn list_queues(calls: Caller) -> Result<Vec<QueueDetails>, Error> {
    let deadline = calls.deadline();
    let mut queues: Vec<QueueDetails> = Vec::new();
    loop {
        let after = queues
            .last()
            .map(|last| last.queue.name.clone())
            .unwrap_or_default();
        let request = v1::ListQueuesRequest {
            namespace: calls.namespace(),
            after,
            limit: 0,
        };
        let page = calls.read_with_deadline(deadline, request).await?;
        let more = page.more && !page.queues.is_empty();
        let index = page.applied_index;
        queues.extend(
            page.queues
                .into_iter()
                .map(|queue| QueueDetails::from_wire(queue, index)),
        );
        if !more {
            return Ok(queues);
        }
    }
}
