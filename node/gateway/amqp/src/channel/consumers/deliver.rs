//! Sends deliveries, and keeps their leases.

use std::task::{Context, Poll};
use std::time::Duration;

use amq_protocol::types::ShortString;
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use quorate_client::{Delivery, Error, Outcome, Reason};
use tokio::time::Instant;

use super::{Consumers, Held, State};
use crate::exception::{Exception, PRECONDITION_FAILED, Result};
use crate::limits::OUTBOX_BYTES;
use crate::message::{Outbound, outbound};
use crate::method;

/// Deliveries of one consumer before the next has its turn.
const TURN: usize = 256;

/// The method that carries a delivery.
pub(super) enum Carrier {
    /// With the consumer's tag.
    Deliver(ShortString),
    /// With the count of further messages.
    GetOk(u32),
}

impl Consumers {
    pub(crate) fn can_deliver(&self) -> bool {
        !self.is_empty() && self.shared.outbox.backlog() < OUTBOX_BYTES && !self.shared.closing.is_cancelled()
    }

    pub(crate) fn awaits_writer(&self, can_deliver: bool) -> bool {
        !self.unwritten.is_empty() || !can_deliver && !self.is_empty()
    }

    /// Ready once a consumer had something to send.
    pub(crate) fn poll_deliver(&mut self, cx: &mut Context<'_>) -> Poll<Result> {
        for _ in 0..self.sources.len() {
            let next = self.sources.range(self.served_last + 1..).chain(&self.sources).next();
            self.served_last = next.map_or(0, |(id, _)| *id);
            let mut sent = 0;
            while sent < TURN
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

    fn deliver_one(&mut self, id: u64, cx: &mut Context<'_>) -> Result<bool> {
        let Some(source) = self.sources.get_mut(&id) else { return Ok(false) };
        let is_reached = |limit: u16, held: usize| (1..=held).contains(&limit.into());
        // The cluster's credit does not count deliveries whose leases it has revoked.
        if let State::Consuming { no_ack: false, prefetch, .. } = source.state
            && (is_reached(prefetch, source.held as usize)
                || is_reached(self.global_prefetch, self.unacked.len() + self.deferred.len()))
            && source.session.is_connected()
        {
            return Ok(false);
        }
        let Poll::Ready(Some(next)) = source.session.poll_next_unpin(cx) else { return Ok(false) };
        match (next.map_err(Error::from), &source.state) {
            (Ok(delivery), State::Consuming { tag, no_ack, .. }) => {
                let (carrier, no_ack) = (Carrier::Deliver(tag.clone()), *no_ack);
                self.send(id, delivery, carrier, no_ack);
            }
            (Ok(unwanted), _) => {
                unwanted.settle_later(Outcome::release());
                source.is_dirty = true;
            }
            // The session keeps looking for a leader.
            (Err(error), _) if error.is_no_leader() || error.is_out_of_time() => {}
            (Err(error), _)
                if matches!(
                    error.reason(),
                    Some(Reason::UnknownQueue | Reason::UnknownSubscription | Reason::UnknownConsumer)
                ) =>
            {
                if let State::Consuming { tag: consumer_tag, .. } =
                    std::mem::replace(&mut source.state, State::Cancelled)
                    && self.shared.supports("consumer_cancel_notify")
                {
                    self.shared
                        .outbox
                        .send(self.channel, &method!(Basic, basic::Cancel { consumer_tag, nowait: true }));
                }
            }
            (Err(error), _) => return Err(Exception::of(&error, &self.shared.vhost.name)),
        }
        Ok(true)
    }

    pub(super) fn send(&mut self, id: u64, mut delivery: Delivery<Bytes>, carrier: Carrier, no_ack: bool) {
        let Some(source) = self.sources.get_mut(&id) else { return };
        source.held += 1;
        self.last_tag += 1;
        let (delivery_tag, redelivered) = (self.last_tag, delivery.redelivered);
        let Outbound { exchange, routing_key, properties } = outbound(&delivery, source.rules.with_lease);
        let method = match carrier {
            Carrier::Deliver(consumer_tag) => method!(
                Basic,
                basic::Deliver { consumer_tag, delivery_tag, redelivered, exchange, routing_key }
            ),
            Carrier::GetOk(message_count) => method!(
                Basic,
                basic::GetOk { delivery_tag, redelivered, exchange, routing_key, message_count }
            ),
        };
        let out_at = self.shared.outbox.send_message(self.channel, &method, &properties, &delivery.value);
        (delivery.value, delivery.meta) = Default::default();
        let now = Instant::now();
        let held = Held { delivery, source: id, since: now, extended: now };
        match no_ack {
            true => self.unwritten.push_back((out_at, held)),
            false => drop(self.unacked.insert(delivery_tag, held)),
        }
    }

    pub(crate) fn tick_interval(&self) -> Duration {
        self.sources
            .values()
            .map(|source| source.session.lease() / 4)
            .fold(Duration::from_secs(1), Duration::min)
    }

    /// Extends leases until the consumer timeout.
    pub(crate) fn tick(&mut self) -> Result {
        self.reap(true);
        let now = Instant::now();
        let deferred = self.deferred.values_mut().map(|(_, held)| held);
        for held in
            self.unacked.values_mut().chain(deferred).chain(self.unwritten.iter_mut().map(|(_, held)| held))
        {
            let Some(source) = self.sources.get(&held.source) else { continue };
            let (timeout, lease) = (source.rules.timeout, source.session.lease());
            if now - held.since > timeout {
                let (channel, ms) = (self.channel, timeout.as_millis());
                return Err(PRECONDITION_FAILED.with(format!(
                    "delivery acknowledgement on channel {channel} timed out. Timeout value used: {ms} ms"
                )));
            }
            if now - held.extended >= lease / 8
                && (Duration::from_nanos(1)..lease * 2 / 3).contains(&held.delivery.lease_left())
            {
                held.extended = now;
                // The first poll sends the request. If it fails, the message is redelivered.
                drop(held.delivery.extend(None).now_or_never());
            }
        }
        for source in self.sources.values() {
            source.session.extend_untaken();
            // AMQP has no answer to a settle.
            drop(source.session.failures());
        }
        Ok(())
    }
}
