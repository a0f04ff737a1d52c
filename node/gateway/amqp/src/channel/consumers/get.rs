//! `basic.get`: a passive session gets credit for one more message.

use std::time::Duration;

use bytes::Bytes;
use quorate_client::{Delivery, DeliveryOrder, Error};
use quorate_terms::limits::TOTAL_CREDIT_MAX;
use tokio::time::timeout;

use super::deliver::Carrier;
use super::{Consumers, Source, State};
use crate::channel::topology::waiting;
use crate::declare::{Arguments, Consuming, Vhost};
use crate::exception::{PRECONDITION_FAILED, Result};

/// After this long without a delivery, the cluster is asked whether one is on its way.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// After so many checks the queue counts as empty.
const CHECKS_MAX: usize = 200;

impl Consumers {
    /// Sends `basic.get-ok`, and returns false if there is no message.
    pub(crate) async fn get(&mut self, name: &str, no_ack: bool) -> Result<bool> {
        let queue = self.shared.use_queue(name).await?;
        // Polling an empty queue writes nothing to the log.
        let Some(further) = waiting(&queue).checked_sub(1) else { return Ok(false) };
        let settings = queue.info.default_subscription.clone().unwrap_or_default();
        if settings.auto_ack {
            return Err(PRECONDITION_FAILED
                .with("basic.get does not work on a queue that acknowledges automatically"));
        }
        let is_it = |source: &Source| matches!(source.state, State::Polling { .. }) && *source.queue == *name;
        let id = match self.sources.iter().find(|(_, source)| is_it(source)) {
            Some((id, source)) => {
                source.session.set_credit(source.held + 1);
                *id
            }
            None => {
                // With total order, an idle session would keep other consumers waiting.
                let state = State::Polling { lingers: settings.order != DeliveryOrder::Total };
                self.attach(name, state, Consuming::of(&queue, &Arguments::default())?, false).await?
            }
        };
        let Some(source) = self.sources.get_mut(&id) else { return Ok(false) };
        let delivery = source.take(&self.shared.vhost).await;
        source.session.set_credit(0);
        let Some(delivery) = self.shared.vhost.check(delivery)? else { return Ok(false) };
        self.send(id, delivery, Carrier::GetOk(further), no_ack);
        Ok(true)
    }
}

impl Source {
    async fn take(&mut self, vhost: &Vhost) -> std::result::Result<Option<Delivery<Bytes>>, Error> {
        for _ in 0..CHECKS_MAX {
            if let Ok(next) = timeout(CHECK_INTERVAL, self.session.next()).await {
                return Ok(next.transpose()?);
            }
            // Another consumer was faster, or the message has to wait for its turn.
            let all = vhost.client.subscriptions(&*self.queue).consumers("").await?;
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
