//! Sends deliveries, and keeps extending their leases.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use amq_protocol::types::ShortString;
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use quorate_client::{BufferLimit as _, Delivery, Error, Outcome, Reason};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::{Consumers, Held, Source, State};
use crate::exception::{Exception, PRECONDITION_FAILED, Result};
use crate::limits::{OUTBOX_BYTES, SMALL_BYTES_MAX};
use crate::message::{Outbound, to_outbound};
use crate::method;
use crate::shared::ConnectionState;

/// Maximum deliveries to one consumer before the next consumer gets a turn.
const DELIVERIES_PER_TURN: usize = 256;
/// How often a consumer that holds deliveries checks whether its queue's policy has changed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The method that carries a delivery.
pub(super) enum DeliveryMethod {
    /// `basic.deliver`, with the consumer tag.
    Deliver(ShortString),
    /// `basic.get-ok`, with the number of remaining messages.
    GetOk(u32),
}

impl Consumers {
    pub(crate) fn can_deliver(&self) -> bool {
        !self.is_empty()
            && self.shared.outbox.backlog() < OUTBOX_BYTES
            && !self.shared.closing.is_cancelled()
    }

    /// Whether the channel must wake when output is written to the socket, either to acknowledge
    /// `no-ack` deliveries or to resume delivering.
    pub(crate) fn awaits_writer(&self, can_deliver: bool) -> bool {
        !self.unwritten.is_empty() || !can_deliver && !self.is_empty()
    }

    /// Sends pending deliveries. Ready once any consumer has sent something.
    pub(crate) fn poll_deliver(&mut self, cx: &mut Context<'_>) -> Poll<Result> {
        for _ in 0..self.sources.len() {
            let next = self
                .sources
                .range(self.served_last + 1..)
                .chain(&self.sources)
                .next();
            self.served_last = next.map_or(0, |(id, _)| *id);
            let mut sent = 0;
            while sent < DELIVERIES_PER_TURN
                && (sent == 0 || self.shared.outbox.backlog() < OUTBOX_BYTES)
                && self.deliver_one(self.served_last, cx)?
            {
                sent += 1;
            }
            if sent > 0 {
                return Poll::Ready(Ok(()));
            }
        }
        Poll::Pending
    }

    /// Whether the channel-wide prefetch limit is reached. As in RabbitMQ, messages from
    /// `basic.get` do not count.
    fn is_at_prefetch(&self) -> bool {
        let held = || {
            self.sources
                .values()
                .filter(|source| source.is_limited)
                .map(|source| source.held)
                .sum()
        };
        self.global_prefetch > 0 && u32::from(self.global_prefetch) <= held()
    }

    fn deliver_one(&mut self, id: u64, cx: &mut Context<'_>) -> Result<bool> {
        let is_full = self.is_at_prefetch();
        let Some(source) = self.sources.get_mut(&id) else {
            return Ok(false);
        };
        if source.is_paused && !is_full {
            source.restore_credit(self.global_prefetch);
        }
        // Enforce the prefetch in the gateway too. Once the cluster revokes a lease, that delivery
        // no longer uses credit, although the client still holds it.
        if let State::Consuming {
            no_ack: false,
            prefetch,
            ..
        } = source.state
            && (is_full || (1..=source.held).contains(&prefetch.into()))
            && source.session.is_connected()
        {
            return Ok(false);
        }
        let Poll::Ready(Some(next)) = source.session.poll_next_unpin(cx) else {
            return Ok(false);
        };
        match (next.map_err(Error::from), &source.state) {
            (Ok(delivery), State::Consuming { tag, no_ack, .. }) => {
                let carrier = DeliveryMethod::Deliver(tag.clone());
                let no_ack = *no_ack;
                self.send(id, delivery, carrier, no_ack);
            }
            (Ok(unwanted), _) => {
                unwanted.settle_later(Outcome::release());
                source.is_dirty = true;
            }
            // Ignore these errors, since the session keeps looking for a leader.
            (Err(error), _) if error.is_no_leader() || error.is_out_of_time() => {}
            (Err(error), _)
                if matches!(
                    error.reason(),
                    Some(
                        Reason::UnknownQueue
                            | Reason::UnknownSubscription
                            | Reason::UnknownConsumer
                    )
                ) =>
            {
                if let State::Consuming {
                    tag: consumer_tag, ..
                } = std::mem::replace(&mut source.state, State::Cancelled)
                    && self.shared.supports("consumer_cancel_notify")
                {
                    self.shared.outbox.send(
                        self.channel,
                        &method!(
                            Basic,
                            basic::Cancel {
                                consumer_tag,
                                nowait: true
                            }
                        ),
                    );
                }
            }
            (Err(error), _) => return Err(Exception::of(&error, &self.shared.vhost.name)),
        }
        Ok(true)
    }

    pub(super) fn send(
        &mut self,
        id: u64,
        mut delivery: Delivery<Bytes>,
        carrier: DeliveryMethod,
        no_ack: bool,
    ) {
        let Some(source) = self.sources.get_mut(&id) else {
            return;
        };
        source.held += 1;
        self.last_tag += 1;
        let delivery_tag = self.last_tag;
        let redelivered = delivery.redelivered;
        let Outbound {
            exchange,
            routing_key,
            properties,
        } = to_outbound(&delivery, source.rules.with_lease);
        let method = match carrier {
            DeliveryMethod::Deliver(consumer_tag) => method!(
                Basic,
                basic::Deliver {
                    consumer_tag,
                    delivery_tag,
                    redelivered,
                    exchange,
                    routing_key
                }
            ),
            DeliveryMethod::GetOk(message_count) => method!(
                Basic,
                basic::GetOk {
                    delivery_tag,
                    redelivered,
                    exchange,
                    routing_key,
                    message_count
                }
            ),
        };
        let out_at =
            self.shared
                .outbox
                .send_message(self.channel, &method, &properties, &delivery.value);
        if delivery.value.len() > SMALL_BYTES_MAX {
            self.shared
                .outbox
                .hold(self.shared.memory.charge(delivery.value.len()), out_at);
        }
        (delivery.value, delivery.meta) = Default::default();
        let now = Instant::now();
        source.refresh_rules(&self.shared, now);
        let held = Held {
            delivery,
            source: id,
            since: now,
            extended: now,
        };
        match no_ack {
            true => self.unwritten.push_back((out_at, held)),
            false => drop(self.unacked.insert(delivery_tag, held)),
        }
    }

    /// Whether the channel's timer must run. The timer can stop while every consumer holds no
    /// deliveries and is only waiting for a message.
    pub(crate) fn needs_tick(&self, can_deliver: bool) -> bool {
        let is_idle = |source: &Source| {
            can_deliver && source.held == 0 && matches!(source.state, State::Consuming { .. })
        };
        !self.sources.values().all(is_idle)
    }

    pub(crate) fn tick_interval(&self) -> Duration {
        self.sources
            .values()
            .map(|source| source.session.lease() / 4)
            .fold(Duration::from_secs(1), Duration::min)
    }

    /// Runs the consumers' periodic work: ends finished sessions, and extends the lease of each
    /// held delivery until the consumer timeout.
    pub(crate) fn tick(&mut self) -> Result {
        self.end_finished_sessions(true);
        let now = Instant::now();
        let deferred = self.deferred.values_mut().map(|(_, held)| held);
        for held in self
            .unacked
            .values_mut()
            .chain(deferred)
            .chain(self.unwritten.iter_mut().map(|(_, held)| held))
        {
            let Some(source) = self.sources.get(&held.source) else {
                continue;
            };
            let timeout = source.rules.timeout;
            let lease = source.session.lease();
            if now - held.since > timeout {
                let channel = self.channel;
                let ms = timeout.as_millis();
                return Err(PRECONDITION_FAILED.with(format!(
                    "delivery acknowledgement on channel {channel} timed out. Timeout value used: {ms} ms"
                )));
            }
            if now - held.extended >= lease / 8
                && (Duration::from_nanos(1)..lease * 2 / 3).contains(&held.delivery.lease_left())
            {
                held.extended = now;
                // Polling the future once sends the request. If the lease is not extended, the
                // message is redelivered.
                drop(held.delivery.extend(None).now_or_never());
            }
        }
        let is_full = self.is_at_prefetch();
        for source in self.sources.values_mut() {
            // Each consumer has credit for the channel's whole prefetch, so together they can lease
            // too many messages. Once the channel is full, withdraw the spare credit and release
            // the excess messages to their queues.
            if is_full
                && source.is_limited
                && source.state.credit(self.global_prefetch) > Some(source.held)
            {
                if !std::mem::replace(&mut source.is_paused, true) {
                    source.session.set_credit(source.held);
                }
                source.release_untaken();
            }
            source.refresh_rules(&self.shared, now);
            source.session.extend_untaken();
            self.has_dropped_settles |= !source.session.failures().is_empty();
        }
        Ok(())
    }
}

impl Source {
    /// Reloads the consumer's rules from its queue's policy. The lookup runs in the background,
    /// since an election may delay the response.
    pub(super) fn refresh_rules(&mut self, shared: &ConnectionState, now: Instant) {
        let (asked, answer) = &mut self.refresh;
        if let Some(Ok(Some(queue))) = answer
            .take_if(|task| task.is_finished())
            .and_then(|it| it.now_or_never())
        {
            self.rules.refresh(&queue);
            self.discards = shared.vhost.has_current_format() && self.rules.discards_rejects();
            self.session.set_discard_parked(self.discards);
        }
        if answer.is_none() && self.held > 0 && now - *asked >= REFRESH_INTERVAL {
            let topology = shared.vhost.first_partition().topology();
            let queue = Arc::clone(&self.queue);
            let task = tokio::spawn(async move { topology.queue(&queue).await.ok() });
            self.refresh = (now, Some(AbortOnDropHandle::new(task)));
        }
    }
}
