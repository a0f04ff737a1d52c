//! Implements `basic.get` by giving a consumer session credit for one more message. The session is
//! passive: it neither prevents auto-deletion nor conflicts with an exclusive consumer.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use quorate_client::{DeclaredQueue, Delivery, DeliveryOrder, Error};
use quorate_terms::limits::TOTAL_CREDIT_MAX;
use tokio::time::timeout;

use super::deliver::DeliveryMethod;
use super::{Consumers, Source, State};
use crate::channel::topology::message_count_of;
use crate::declare::{Arguments, Consuming, Vhost};
use crate::exception::{PRECONDITION_FAILED, Result};

/// How long `basic.get` waits for a delivery before asking the cluster whether one is in flight.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// After this many checks for an in-flight delivery, `basic.get` reports the queue as empty.
const CHECKS_MAX: usize = 200;
/// How long `basic.get` waits for the message count of the whole queue, which needs every
/// partition. After that, it tries only the partitions that respond.
const COUNT_WAIT: Duration = Duration::from_secs(2);
/// How long to wait for the next partition to respond before treating the remaining ones as empty.
const PARTITION_WAIT: Duration = Duration::from_secs(5);

impl Consumers {
    /// Sends `basic.get-ok`, or returns false if there is no message.
    pub(crate) async fn get(&mut self, name: &str, no_ack: bool) -> Result<bool> {
        let counted = timeout(COUNT_WAIT, self.shared.use_queue(name))
            .await
            .ok()
            .transpose()?;
        // Return early if the queue is empty, so that polling it writes nothing to the Raft log.
        if counted
            .as_ref()
            .is_some_and(|queue| message_count_of(queue) == 0)
        {
            return Ok(false);
        }
        let partitions = match self
            .find_get_source(name, None)
            .map(|(_, source)| source.session.partitions())
        {
            Some(partitions) => partitions,
            None => self
                .shared
                .vhost
                .check(self.shared.vhost.client.queues().partitions(name).await)?,
        };
        if partitions > 0 {
            return self.get_from_any(name, partitions, counted, no_ack).await;
        }
        let queue = match counted {
            Some(queue) => queue,
            None => self.shared.use_queue(name).await?,
        };
        let Some(further) = message_count_of(&queue).checked_sub(1) else {
            return Ok(false);
        };
        self.get_from(&queue, None, further, no_ack).await
    }

    /// Serves `basic.get` from a partitioned queue. Tries one partition at a time, since credit in
    /// every partition would lease a message in each. `counted` is the queue with its total message
    /// count, or `None` if counting timed out. In that case a partition may be down, so the
    /// partition that responds first is tried first.
    async fn get_from_any(
        &mut self,
        name: &str,
        partitions: u32,
        counted: Option<DeclaredQueue>,
        no_ack: bool,
    ) -> Result<bool> {
        let at_once = if counted.is_some() {
            1
        } else {
            partitions as usize
        };
        let queue = match counted {
            Some(queue) => queue,
            None => {
                self.shared
                    .queue_via(&self.shared.vhost.first_partition(), name)
                    .await?
            }
        };
        // Start at a random partition so that none starves.
        let client = self.shared.vhost.client.clone();
        let first = self.shared.random_below(partitions);
        let ask = move |partition| {
            let topology = client.partition(partition).topology();
            async move { (partition, topology.queue(name).await) }
        };
        let order = stream::iter((first..partitions).chain(0..first));
        let mut answers = order.map(ask).buffer_unordered(at_once).boxed();
        while let Ok(Some((partition, answer))) = timeout(PARTITION_WAIT, answers.next()).await {
            let here = message_count_of(&self.shared.vhost.check(answer)?);
            if here > 0
                && self
                    .get_from(
                        &queue,
                        Some(partition),
                        here.max(message_count_of(&queue)) - 1,
                        no_ack,
                    )
                    .await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn find_get_source(&self, name: &str, partition: Option<u32>) -> Option<(&u64, &Source)> {
        self.sources.iter().find(|(_, source)| {
            matches!(source.state, State::Polling { .. })
                && (&*source.queue, source.partition) == (name, partition)
        })
    }

    async fn get_from(
        &mut self,
        queue: &DeclaredQueue,
        partition: Option<u32>,
        further: u32,
        no_ack: bool,
    ) -> Result<bool> {
        let name = queue.info.name.as_str();
        if queue
            .info
            .default_subscription
            .as_ref()
            .is_some_and(|settings| settings.auto_ack)
        {
            return Err(PRECONDITION_FAILED
                .with("basic.get does not work on a queue that acknowledges automatically"));
        }
        let id = match self.find_get_source(name, partition) {
            Some((id, source)) => {
                source.session.set_credit(source.held + 1);
                *id
            }
            None => {
                // Do not keep the session open on a totally ordered queue: an idle session would
                // keep other consumers waiting.
                let order = queue
                    .info
                    .default_subscription
                    .as_ref()
                    .map(|settings| settings.order);
                let state = State::Polling {
                    lingers: order != Some(DeliveryOrder::Total),
                };
                let rules = Consuming::of(queue, &Arguments::default())?;
                self.attach(name, partition, state, rules, false).await?
            }
        };
        let Some(source) = self.sources.get_mut(&id) else {
            return Ok(false);
        };
        let delivery = source.next_delivery(&self.shared.vhost).await;
        source.session.set_credit(0);
        let Some(delivery) = self.shared.vhost.check(delivery)? else {
            return Ok(false);
        };
        self.send(id, delivery, DeliveryMethod::GetOk(further), no_ack);
        Ok(true)
    }
}

impl Source {
    async fn next_delivery(
        &mut self,
        vhost: &Vhost,
    ) -> std::result::Result<Option<Delivery<Bytes>>, Error> {
        for _ in 0..CHECKS_MAX {
            if let Ok(next) = timeout(CHECK_INTERVAL, self.session.next()).await {
                return Ok(next.transpose()?);
            }
            // Stop waiting if the cluster shows that this session has spare credit and no delivery
            // in flight. Then another consumer took the message, or it is not deliverable yet.
            let all = vhost
                .client_of(self.partition)
                .subscriptions(&*self.queue)
                .consumers("")
                .await?;
            let own = all.iter().find(|one| one.name == self.name);
            if own.is_some_and(|own| {
                own.credit > self.held.min(TOTAL_CREDIT_MAX - 1) && own.leased <= self.held.into()
            }) {
                break;
            }
        }
        Ok(self.session.try_next().transpose()?)
    }
}
