//! Sends a session's messages to its client, and tracks them until they are acknowledged.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::StreamExt as _;
use quorate_client::{BufferLimit as _, Client, Consumer, Delivery, Outcome, Raw, ReceiveError};
use quorate_gateway::Memory;
use quorate_gateway::limits::{OUTBOX_BYTES, PREFETCH_BYTES};
use quorate_terms::limits::CONSUMER_LABEL_BYTES_MAX;
use quorate_terms::mqtt::CONSUMER_PREFIX;
use quorate_terms::topics;

use crate::clients::Pooled;
use crate::exchanges::{OWN_IDS, packet_id};
use crate::fault::{Fault, Result};
use crate::limits::{OWN_CREDIT, SHARED_CREDIT};
use crate::message::View;
use crate::output::Output;
use crate::packet::{Ack, Code, Options, Outgoing, Properties, Property, Version};

/// Maximum deliveries in a row, before the connection's other work gets a turn.
const DELIVERIES_PER_TURN: usize = 256;
/// The key for the session's own queue in `Deliveries::sources`. The other keys are topic filters,
/// which are never empty.
const OWN: &str = "";

pub(crate) struct Subscription {
    /// The filter without `$share/GROUP/`.
    pub(crate) topics: String,
    pub(crate) is_shared: bool,
    pub(crate) is_withheld: bool,
    pub(crate) options: Options,
    pub(crate) identifier: u32,
}

struct Source {
    consumer: Consumer<Bytes, Raw>,
    /// Counts this consumer as a user of the pooled cluster client, so that one of the client's
    /// gRPC streams is reserved for it.
    _client: Option<Arc<Pooled>>,
}

/// The state of an unacknowledged delivery, which occupies a packet id.
enum Flight {
    /// Sent with this QoS. Waits for `PUBACK` at QoS 1, or `PUBREC` at QoS 2.
    Sent(u8, Box<Delivery<Bytes>>),
    /// Its `PUBREC` or `PUBCOMP` is being committed.
    Committing,
    /// Waits for `PUBCOMP`.
    Released,
}

impl Flight {
    fn into_delivery(self) -> Option<Box<Delivery<Bytes>>> {
        match self {
            Self::Sent(_, delivery) => Some(delivery),
            Self::Committing | Self::Released => None,
        }
    }
}

/// Progress in storing the positions of QoS 2 messages before they are sent. This node may crash
/// after sending a message, and the message may then leave the queue. The stored position lets the
/// next connection still send `PUBREL`, so that the client frees the packet id.
enum WriteAhead {
    /// The first blocked message cannot be sent until its position is stored.
    Needed,
    Committing(BTreeSet<u64>),
    /// These positions are stored, so their messages may be sent.
    Done(BTreeSet<u64>),
}

impl WriteAhead {
    /// Whether the message at `position` may be sent now. If not, requests that its position be
    /// stored.
    fn take_if_stored(&mut self, position: u64) -> bool {
        let Self::Done(stored) = self else {
            return false;
        };
        let is_stored = stored.remove(&position);
        if !is_stored {
            *self = Self::Needed;
        }
        is_stored
    }
}

/// The combined delivery options of the subscriptions that match a message.
#[derive(Default)]
struct Wanted {
    qos: u8,
    retain: bool,
    identifiers: Vec<u32>,
}

pub(crate) struct Deliveries {
    output: Output,
    memory: Arc<Memory>,
    client_id: Bytes,
    /// The most unacknowledged messages that the client accepts (its Receive Maximum).
    window: usize,
    /// The session's subscriptions, by topic filter.
    pub(crate) subscriptions: BTreeMap<String, Subscription>,
    /// The consumers that supply messages. Each is keyed by the filter of its shared subscription,
    /// or by [`OWN`] for the session's own queue. They are polled round-robin.
    sources: Vec<(String, Source)>,
    flights: BTreeMap<u16, Flight>,
    /// Messages that cannot be sent yet, with their sources. The first message is waiting for a
    /// free packet id, or for its position to be stored.
    blocked: VecDeque<(String, Delivery<Bytes>)>,
    last_shared_id: u16,
    /// Whether the session's queue has had messages since the last call of
    /// [`Self::detach_own_if_unused`].
    is_used: bool,
    /// The highest position of the session's queue that this connection has handled.
    last_position: u64,
    /// Whether the next messages cannot have been sent by an earlier connection. That is known if
    /// the session is new, or once its queue has been idle.
    pub(crate) is_caught_up: bool,
    /// The positions of the QoS 2 messages that earlier connections may have sent. A position is
    /// kept until its message is sent again or its packet id is free.
    pub(crate) unreceived: BTreeSet<u64>,
    /// Whether the session's QoS 2 state is stored in the cluster.
    pub(crate) is_stored: bool,
    write_ahead: WriteAhead,
    /// Whether the session had a withheld subscription when this connection began. A withheld
    /// subscription may not deliver, for example because its user lacks a grant.
    pub(crate) has_withheld: bool,
}

impl Deliveries {
    pub(crate) fn new(output: Output, memory: Arc<Memory>, client_id: Bytes, window: u16) -> Self {
        Self {
            output,
            memory,
            client_id,
            window: window.into(),
            subscriptions: BTreeMap::new(),
            sources: Vec::new(),
            flights: BTreeMap::new(),
            blocked: VecDeque::new(),
            last_shared_id: u16::MAX,
            is_used: false,
            last_position: 0,
            is_caught_up: false,
            unreceived: BTreeSet::new(),
            is_stored: false,
            write_ahead: WriteAhead::Done(BTreeSet::new()),
            has_withheld: false,
        }
    }

    /// Attaches a consumer to the session's own queue, unless one is already attached.
    pub(crate) async fn attach_own(&mut self, client: &Client, queue: &str) -> Result {
        self.is_used = true;
        if !self.consumes_own() {
            let consumer = self.attach(client, queue, OWN_CREDIT).await?;
            let source = Source {
                consumer,
                _client: None,
            };
            self.sources.push((OWN.into(), source));
        }
        Ok(())
    }

    pub(crate) fn consumes_own(&self) -> bool {
        self.has_source(OWN)
    }

    /// Stops consuming the session's own queue if the queue has been idle since the last call.
    pub(crate) async fn detach_own_if_unused(&mut self) {
        let is_waiting =
            !self.blocked.is_empty() || self.flights.range(..=OWN_IDS).next().is_some();
        if !std::mem::take(&mut self.is_used) && !is_waiting && self.has_space() {
            self.is_caught_up = true;
            self.detach(OWN).await;
        }
    }

    /// Attaches a consumer to the queue of a shared subscription, unless one is already attached.
    pub(crate) async fn attach_shared(
        &mut self,
        client: Arc<Pooled>,
        filter: &str,
        queue: &str,
    ) -> Result {
        if !self.has_source(filter) {
            let credit = SHARED_CREDIT.min(self.window as u32);
            let source = Source {
                consumer: self.attach(&client, queue, credit).await?,
                _client: Some(client),
            };
            self.sources.push((filter.into(), source));
        }
        Ok(())
    }

    fn has_source(&self, key: &str) -> bool {
        self.sources.iter().any(|(known, _)| known == key)
    }

    fn attach(
        &self,
        client: &Client,
        queue: &str,
        credit: u32,
    ) -> impl Future<Output = std::result::Result<Consumer<Bytes, Raw>, quorate_client::Error>> + use<>
    {
        let mut name = format!(
            "{CONSUMER_PREFIX}{}",
            String::from_utf8_lossy(&self.client_id)
        );
        name.truncate(name.floor_char_boundary(CONSUMER_LABEL_BYTES_MAX));
        let consumer = client
            .raw_queue(queue)
            .consumer()
            .name(name)
            .until_deleted();
        let consumer = consumer.credit(credit).credit_bytes(PREFETCH_BYTES);
        Box::pin(consumer.buffer_limit(self.memory.clone()).attach())
    }

    /// Stops consuming from a source. Its unacknowledged messages return to their queue.
    pub(crate) async fn detach(&mut self, filter: &str) {
        let Some(at) = self.sources.iter().position(|(key, _)| key == filter) else {
            return;
        };
        for (source, delivery) in std::mem::take(&mut self.blocked) {
            match source == filter {
                true => delivery.leave(),
                false => self.blocked.push_back((source, delivery)),
            }
        }
        drop(self.sources.remove(at).1.consumer.detach().await);
    }

    /// Returns the unacknowledged messages to their queues.
    pub(crate) async fn close(&mut self) {
        let sent = std::mem::take(&mut self.flights).into_values();
        let sent = sent.filter_map(|flight| flight.into_delivery().map(|it| *it));
        let blocked = self.blocked.drain(..).map(|(_, delivery)| delivery);
        sent.chain(blocked).for_each(|delivery| delivery.leave());
        // If a detach fails, the consumer's session times out.
        let detaches = self.sources.drain(..).map(|(_, it)| it.consumer.detach());
        futures::future::join_all(detaches).await;
    }

    /// Whether the output buffer has room for more deliveries.
    pub(crate) fn has_space(&self) -> bool {
        self.output.outbox.backlog() < OUTBOX_BYTES
    }

    /// Sends the messages that are ready. Returns `Ready` once it has handled a message, or needs
    /// the positions of QoS 2 messages stored first. In the second case it returns the positions,
    /// and the caller must store them and then call [`Self::finish_write_ahead`].
    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<BTreeSet<u64>>>> {
        let mut count = 0;
        while count < DELIVERIES_PER_TURN && (count == 0 || self.has_space()) {
            let next = match self.blocked.pop_front() {
                Some(blocked) => Some(blocked),
                None => self.poll_sources(cx)?,
            };
            let Some((source, delivery)) = next else {
                self.blocked.shrink_to_fit();
                break;
            };
            if let Some(delivery) = self.send(&source, delivery) {
                self.blocked.push_front((source, delivery));
                break;
            }
            count += 1;
        }
        match self.write_ahead {
            WriteAhead::Needed => Poll::Ready(self.begin_write_ahead(cx).map(Some)),
            _ if count == 0 => Poll::Pending,
            _ => Poll::Ready(Ok(None)),
        }
    }

    /// Collects the messages that can be sent next, so that one commit stores the positions of all
    /// the QoS 2 messages among them. Returns the new [`crate::exchanges::Exchanges::unreceived`].
    fn begin_write_ahead(&mut self, cx: &mut Context<'_>) -> Result<BTreeSet<u64>> {
        let count_max = DELIVERIES_PER_TURN.min(self.window.saturating_sub(self.flights.len()));
        while self.blocked.len() < count_max
            && let Some(next) = self.poll_sources(cx)?
        {
            self.blocked.push_back(next);
        }
        let needs_commit = |(source, delivery): &&(String, Delivery<Bytes>)| {
            let wanted = self.first_matching_topic(source, &View(delivery));
            wanted.is_some_and(|(it, _)| it.qos == 2)
                && !self.flights.contains_key(&packet_id(delivery.position))
        };
        let next = self.blocked.iter().filter(needs_commit);
        let next = BTreeSet::from_iter(next.map(|(_, delivery)| delivery.position));
        let sent = self.flights.values().filter_map(|flight| match flight {
            Flight::Sent(2, delivery) => Some(&delivery.position),
            _ => None,
        });
        let all = sent.chain(&self.unreceived).chain(&next).copied().collect();
        self.write_ahead = WriteAhead::Committing(next);
        Ok(all)
    }

    /// Records that the positions of the blocked QoS 2 messages are stored, so that the messages
    /// may be sent.
    pub(crate) fn finish_write_ahead(&mut self) {
        if let WriteAhead::Committing(positions) = &mut self.write_ahead {
            self.write_ahead = WriteAhead::Done(std::mem::take(positions));
        }
    }

    fn poll_sources(&mut self, cx: &mut Context<'_>) -> Result<Option<(String, Delivery<Bytes>)>> {
        for _ in 0..self.sources.len() {
            self.sources.rotate_left(1);
            let (key, source) = &mut self.sources[0];
            match source.consumer.poll_next_unpin(cx) {
                Poll::Pending => {}
                Poll::Ready(Some(Ok(delivery))) => return Ok(Some((key.clone(), delivery))),
                Poll::Ready(Some(Err(ReceiveError::Session(error)))) => return Err(error.into()),
                Poll::Ready(_) => {
                    return Err(Fault::new(
                        Code::UNSPECIFIED_ERROR,
                        "a queue's consumer ended",
                    ));
                }
            }
        }
        Ok(None)
    }

    /// Sends or discards a message. Returns the message if it cannot be sent yet, for example for
    /// lack of a packet id.
    fn send(&mut self, source: &str, mut delivery: Delivery<Bytes>) -> Option<Delivery<Bytes>> {
        if source == OWN {
            self.is_used = true;
            // Clear `redelivered` if the message was only leased while the consumer was detaching,
            // and was never sent to the client.
            delivery.redelivered &= !self.is_caught_up || delivery.position <= self.last_position;
            self.last_position = self.last_position.max(delivery.position);
            self.release_orphaned_ids(delivery.position);
        }
        let view = View(&delivery);
        let wanted = self.first_matching_topic(source, &view);
        // The client may already have a redelivered message, and a copy at QoS 0 would be a
        // duplicate. Only a message published at QoS 1 allows duplicates.
        let may_send = |it: &Wanted| it.qos > 0 || !delivery.redelivered || view.qos() == 1;
        let (wanted, topic) = match wanted {
            Some(found) if may_send(&found.0) => found,
            None if source == OWN && self.is_withheld(&view) => {
                delivery.settle_later(Outcome::park("its subscription is withheld"));
                return None;
            }
            None if source != OWN || !view.is_from_subscription() => {
                delivery.settle_later(Outcome::park("no subscription matches its subject"));
                return None;
            }
            _ => {
                delivery.ack_later();
                return None;
            }
        };
        // Release a message that expired while it was prefetched. Its queue then removes and counts
        // it.
        if !delivery.redelivered && view.has_expired() {
            delivery.settle_later(Outcome::release());
            return None;
        }
        let id = match (wanted.qos, source) {
            (0, _) => 0,
            (_, OWN) => packet_id(delivery.position),
            _ => self.last_shared_id.checked_add(1).unwrap_or(OWN_IDS + 1),
        };
        let is_full = id != 0 && self.flights.len() >= self.window;
        match self.flights.get_mut(&id) {
            // The cluster has redelivered a message that is still in flight to the client, because
            // its lease was lost. Replace the lease without sending the packet again.
            Some(Flight::Sent(_, held)) if source == OWN && held.position == delivery.position => {
                std::mem::replace(held, Box::new(delivery)).leave();
                return None;
            }
            Some(_) => return Some(delivery),
            None if is_full => return Some(delivery),
            None => {}
        }
        if wanted.qos == 2
            && self.is_stored
            && !self.unreceived.contains(&delivery.position)
            && !self.write_ahead.take_if_stored(delivery.position)
        {
            return Some(delivery);
        }
        let mut properties = match self.output.encoder.version {
            Version::V31 | Version::V3 => Properties::default(),
            Version::V5 => view.properties(),
        };
        for identifier in wanted.identifiers {
            properties.set_number(Property::SubscriptionIdentifier, identifier);
        }
        let message = Outgoing {
            topic: &topic,
            qos: wanted.qos,
            retain: wanted.retain,
            is_duplicate: delivery.redelivered && source == OWN && wanted.qos > 0,
            id,
            properties: &properties,
            payload: &delivery.value,
        };
        // MQTT requires discarding a message that exceeds the client's Maximum Packet Size.
        let mut fits = true;
        let end = (self.output).write(|encoder, out| fits = encoder.publish(out, &message));
        if end == u64::MAX {
            // The socket has failed.
            return Some(delivery);
        }
        (self.output.outbox).hold(self.memory.charge(delivery.value.len()), end);
        if id == 0 || !fits {
            delivery.ack_later();
            return None;
        }
        if source != OWN {
            self.last_shared_id = id;
        } else if wanted.qos == 2 {
            self.unreceived.remove(&delivery.position);
        }
        self.flights
            .insert(id, Flight::Sent(wanted.qos, Box::new(delivery)));
        None
    }

    /// The first of the message's topics that matches a subscription, with the delivery options.
    fn first_matching_topic(&self, source: &str, view: &View<'_>) -> Option<(Wanted, String)> {
        (view.topics())
            .find_map(|topic| Some((self.delivery_options(source, view, &topic)?, topic)))
    }

    /// The combined options of the subscriptions that match this topic; `None` if there are none.
    fn delivery_options(&self, source: &str, view: &View<'_>, topic: &str) -> Option<Wanted> {
        let retained_for = view.retained_for().filter(|_| source == OWN);
        let mut found: Option<Wanted> = None;
        for (filter, subscription) in &self.subscriptions {
            let Subscription { options, .. } = subscription;
            let applies = match retained_for {
                Some(only) => only == filter.as_bytes(),
                None if subscription.is_shared => source == filter,
                None => source == OWN,
            };
            if !applies
                || subscription.is_withheld
                || !topics::matches(&subscription.topics, topic)
                || options.no_local() && retained_for.is_none() && view.is_from(&self.client_id)
            {
                continue;
            }
            let wanted = found.get_or_insert_default();
            wanted.qos = wanted.qos.max(options.qos().min(view.qos()));
            wanted.retain |=
                retained_for.is_some() || options.retain_as_published() && view.was_retained();
            (wanted.identifiers).extend(Some(subscription.identifier).filter(|it| *it != 0));
        }
        // Complete a QoS 2 exchange that may have begun, even if the client has unsubscribed since.
        let may_have_begun = || {
            view.0.redelivered
                && source == OWN
                && !view.is_from(&self.client_id)
                && !topic.starts_with('$')
                && !self.has_withheld
        };
        let mut wanted = found.or_else(|| {
            may_have_begun().then(|| Wanted {
                qos: view.qos(),
                ..Wanted::default()
            })
        })?;
        // A message that may have been sent at QoS 2 keeps that QoS, even if the subscription has
        // changed.
        if source == OWN && self.unreceived.contains(&view.0.position) {
            wanted.qos = 2;
        }
        Some(wanted)
    }

    /// Whether the message matches a withheld subscription, which is stored but may not deliver.
    fn is_withheld(&self, view: &View<'_>) -> bool {
        let mut withheld =
            (self.subscriptions.values()).filter(|it| it.is_withheld && !it.is_shared);
        withheld.any(|it| (view.topics()).any(|topic| topics::matches(&it.topics, &topic)))
    }

    /// Sends `PUBREL` for the QoS 2 messages before `position` that an earlier connection may have
    /// sent, but that are no longer in the queue. Otherwise the client would keep their packet ids,
    /// and mistake a later message with the same id for a duplicate.
    fn release_orphaned_ids(&mut self, position: u64) {
        let missing = self.unreceived.range(..position).copied().map(packet_id);
        for id in Vec::from_iter(missing) {
            if !self.flights.contains_key(&id) {
                self.send_pubrel(id);
            }
        }
    }

    /// Handles `PUBACK`, or a `PUBREC` that refuses the message.
    pub(crate) fn acknowledge(&mut self, id: u16, qos: u8) -> Result {
        if let Some(delivery) = self.take_sent(id, qos)? {
            delivery.ack_later();
        }
        Ok(())
    }

    /// Handles `PUBREC`. Returns the delivery if its acknowledgement must be committed.
    pub(crate) fn handle_pubrec(&mut self, id: u16) -> Result<Option<Box<Delivery<Bytes>>>> {
        match self.flights.get(&id) {
            Some(Flight::Released) => self.send_pubrel(id),
            // Report an unknown packet id only once redeliveries are caught up. Until then, the
            // message with that id may be about to be resent, and `PUBREL` must not precede it.
            None if self.is_caught_up => {
                self.output
                    .ack(Ack::Released, id, Code::PACKET_ID_NOT_FOUND)
            }
            _ => {}
        }
        let delivery = self.take_sent(id, 2)?;
        if delivery.is_some() {
            self.flights.insert(id, Flight::Committing);
        }
        Ok(delivery)
    }

    fn take_sent(&mut self, id: u16, qos: u8) -> Result<Option<Box<Delivery<Bytes>>>> {
        let Some(&Flight::Sent(sent_qos, _)) = self.flights.get(&id) else {
            return Ok(None);
        };
        if sent_qos != qos {
            let text = format!("message {id} has QoS {sent_qos}, but was acknowledged as {qos}");
            return Err(Fault::protocol(text));
        }
        Ok(self.flights.remove(&id).and_then(Flight::into_delivery))
    }

    /// Sends `PUBREL` for a message whose `PUBREC` is committed.
    pub(crate) fn send_pubrel(&mut self, id: u16) {
        self.flights.insert(id, Flight::Released);
        self.output.ack(Ack::Released, id, Code::SUCCESS);
    }

    /// Handles `PUBCOMP`. Returns whether the change to the QoS 2 state must be committed.
    pub(crate) fn handle_pubcomp(&mut self, id: u16) -> bool {
        let is_released = matches!(self.flights.get(&id), Some(Flight::Released));
        if is_released {
            self.flights.insert(id, Flight::Committing);
        }
        is_released
    }

    /// Frees the id of a message whose `PUBCOMP` is committed.
    pub(crate) fn free_packet_id(&mut self, id: u16) {
        self.flights.remove(&id);
        (self.unreceived).retain(|position| packet_id(*position) != id);
    }
}
