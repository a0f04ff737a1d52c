//! Publishes a message that a queue gave up on to the queue's dead-letter exchange.

use bytes::Bytes;
use prost::Message as _;
use quorate_simpoint::{Bug, planted};
use quorate_terms::routing::{DEATH_HEADER, Death, EXCHANGE_HEADER, ROUTING_KEY_HEADER, is_at_most_once};

use super::append::{self, Messages};
use super::forward::Sent;
use crate::command::{DeadLetter, ForwardOn};
use crate::error::Stop;
use crate::exchanges::options::{self, Adapter};
use crate::exchanges::walk::Walk;
use crate::limits::{COMMAND_ROWS_MAX, DEATH_RECORDS_MAX, LONG_ROW_BYTES, ROUTING_KEY_BYTES_MAX};
use crate::message::{Header, Message, attributes};
use crate::names::Name;
use crate::outbox;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Unsent};
use crate::tables::{Blocked, QueueId, key};
use crate::tx::Tx;
use crate::versions::OUTBOXES;

/// `permits` says whether the owners may publish to a queue or exchange. `was_unroutable`: the last attempt
/// could not route it.
pub(super) fn publish<S: Store>(
    tx: &mut Tx<'_, S>,
    (of, number): (&Unsent, usize),
    to: &DeadLetter,
    message: &Message,
    was_unroutable: bool,
    mut permits: impl FnMut(&Tx<'_, S>, &str) -> Result<bool, StoreError>,
) -> Result<Sent, StoreError> {
    let (copy, visited) = match prepare(tx, of, to, message) {
        Ok(prepared) => prepared,
        Err(why) => return Ok(Sent::Dropped(why)),
    };
    let (keeps, until) = (tx.version >= OUTBOXES, tx.rows.touched() + COMMAND_ROWS_MAX);
    let mut send = |tx: &mut Tx<'_, S>, name: &str, id: QueueId| {
        if !permits(tx, if to.exchange.is_empty() { name } else { &to.exchange })? {
            Ok(Sent::Blocked(Blocked::NotPermitted))
        } else if visited.iter().any(|queue| queue == name) {
            Ok(Sent::Dropped("it came from there"))
        } else if tx.rows.touched() > until {
            Ok(if keeps {
                Sent::Blocked(Blocked::Unspecified)
            } else {
                Sent::Dropped("its copies are too large")
            })
        } else {
            append(tx, id, &copy)
        }
    };
    if !of.only.is_empty() {
        return match row::get_u64(&tx.rows, &key::queue_name(of.namespace, Name::stored(&of.only)?))? {
            Some(queue) => send(tx, &of.only, QueueId { namespace: of.namespace, queue }),
            None => Ok(Sent::Blocked(Blocked::NoQueue)),
        };
    }
    let targets = match Walk::new(tx, of.namespace).targets(tx, &copy, true) {
        Ok(targets) if !targets.is_empty() => targets,
        Ok(_) if keeps && drops_unroutable(tx, of, &copy, was_unroutable)? => {
            return Ok(Sent::Dropped(Blocked::Unroutable.as_reason()));
        }
        Ok(_) | Err(Stop::Refused(_)) => return Ok(Sent::Blocked(Blocked::Unroutable)),
        Err(Stop::Store(error)) => return Err(error),
    };
    // Each queue has its own outbox, so that a full one does not hold up the others.
    let (mut result, one) = (Sent::HandedOn, of.only_for(number, ""));
    for (name, id) in targets.iter() {
        let one = one.only_for(0, name);
        let is_behind = keeps && outbox::exists(tx, &one)?;
        match if is_behind { Sent::Blocked(Blocked::Unspecified) } else { send(tx, name, *id)? } {
            Sent::Blocked(why) if keeps && !planted(Bug::BlockedCopyDropped) => outbox::push(tx, one, why)?,
            Sent::Blocked(why) => result = Sent::Dropped(why.as_reason()),
            Sent::Stored if matches!(result, Sent::Dropped(_)) => {}
            sent => result = sent,
        }
    }
    Ok(result)
}

/// Whether the queue follows RabbitMQ in dropping a dead letter that matches no binding. A binding that is
/// only stopped still counts.
fn drops_unroutable<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
    copy: &Message,
    was_unroutable: bool,
) -> Result<bool, StoreError> {
    // What waited for the exchange must survive the moment between its creation and its first binding.
    let bindings = key::bindings_from(of.namespace, &copy.exchange());
    let awaits_binding = was_unroutable && tx.rows.first(&bindings, &bindings.end())?.is_none();
    if awaits_binding || tx.find_queue(of.source())?.is_none() {
        return Ok(false);
    }
    let labels = options::of(tx, of.source())?.unwrap_or_default().options.labels;
    if !is_at_most_once(labels.iter().map(|label| (&*label.name, &*label.value))) {
        return Ok(false);
    }
    match Walk::new(tx, of.namespace).ignoring_owners().targets(tx, copy, true) {
        Ok(targets) => Ok(targets.is_empty()),
        Err(Stop::Refused(_)) => Ok(false),
        Err(Stop::Store(error)) => Err(error),
    }
}

/// The copy, and the queues that it must not return to; or why the message is not copied.
fn prepare<S: Store>(
    tx: &Tx<'_, S>,
    of: &Unsent,
    to: &DeadLetter,
    message: &Message,
) -> Result<(Message, Vec<String>), &'static str> {
    let (exchange, keys) = (message.exchange(), message.routing_keys());
    // A message that was published straight to the queue has its name as the routing key.
    let routing_key = if exchange.is_empty() && message.values(ROUTING_KEY_HEADER).next().is_none() {
        &of.from_queue
    } else {
        &*keys[0]
    };
    let (queue, reason) = (of.from_queue.as_str(), of.on().as_word());
    // A client that publishes a message again starts its history anew.
    let earlier = message.values(DEATH_HEADER).filter(|_| of.were_forwarded);
    let mut deaths: Vec<Death<'_>> = earlier.filter_map(|value| Death::parse(value)).collect();
    // A forward rule does not look at this history, so it may have closed a cycle.
    let parked = ForwardOn::Parked.as_word();
    let is_rejected = reason == parked || message.values("forwarded-on").any(|on| on == parked);
    if !is_rejected && unrejected(&deaths).any(|visited| visited == queue) {
        return Err("it came from there");
    }
    let latest = match deaths.iter().position(|death| (death.queue, death.reason) == (queue, reason)) {
        Some(at) => deaths.remove(at),
        None => Death {
            queue,
            reason,
            count: 0,
            nth: deaths.len() as u64,
            time_ms: tx.now_ms,
            exchange: &exchange,
            routing_key,
        },
    };
    deaths.insert(0, Death { count: latest.count.saturating_add(1), ..latest });
    let visited: Vec<String> = unrejected(&deaths).map(str::to_owned).collect();
    // Records before the last rejection are not needed to detect a cycle.
    if tx.version >= OUTBOXES && visited.len() <= DEATH_RECORDS_MAX {
        deaths.truncate(DEATH_RECORDS_MAX);
    }
    if deaths.len() > DEATH_RECORDS_MAX {
        return Err("it came through too many queues");
    }
    let mut copy = copy(message, to, routing_key, &deaths);
    // Exchanges refuse longer keys, so such a copy would block its outbox whatever is bound.
    for header in
        copy.headers.iter_mut().filter(|header| tx.version >= OUTBOXES && header.name == ROUTING_KEY_HEADER)
    {
        let key = String::from_utf8_lossy(&header.value);
        if key.len() > ROUTING_KEY_BYTES_MAX {
            header.value = key[..key.floor_char_boundary(ROUTING_KEY_BYTES_MAX)].to_owned().into();
        }
    }
    Ok((copy, visited))
}

/// The queues in which the message died since a consumer last rejected it. A return to one would never end.
fn unrejected<'a>(deaths: &[Death<'a>]) -> impl Iterator<Item = &'a str> {
    deaths.iter().take_while(|death| death.reason != ForwardOn::Parked.as_word()).map(|death| death.queue)
}

fn copy(message: &Message, to: &DeadLetter, routing_key: &str, deaths: &[Death<'_>]) -> Message {
    let header =
        |name: &str, value: &[u8]| Header { name: name.into(), value: Bytes::copy_from_slice(value) };
    let mut copy = Message { id: String::new(), delay_ms: 0, deliver_at_ms: 0, ttl_ms: 0, ..message.clone() };
    copy.headers
        .retain(|one| ![DEATH_HEADER, EXCHANGE_HEADER, ROUTING_KEY_HEADER].contains(&one.name.as_str()));
    copy.headers.push(header(EXCHANGE_HEADER, to.exchange.as_bytes()));
    copy.headers
        .push(header(ROUTING_KEY_HEADER, to.routing_key.as_deref().unwrap_or(routing_key).as_bytes()));
    let further = message.values(ROUTING_KEY_HEADER).skip(1).filter(|_| to.routing_key.is_none());
    copy.headers.extend(further.map(|key| header(ROUTING_KEY_HEADER, key)));
    copy.headers.extend(deaths.iter().map(|death| header(DEATH_HEADER, death.encode().as_bytes())));
    copy
}

fn append<S: Store>(tx: &mut Tx<'_, S>, id: QueueId, copy: &Message) -> Result<Sent, StoreError> {
    let adapted = Adapter::of(tx, id)?.adapt(copy);
    let copy = adapted.as_ref().unwrap_or(copy);
    let bytes = Bytes::from(copy.encode_to_vec());
    tx.rows.work((bytes.len() / LONG_ROW_BYTES) as u64);
    let lengths = [bytes.len() as u32];
    let messages = Messages {
        lengths: &lengths,
        bytes: &bytes,
        attributes: attributes(copy),
        producer: 0,
        forwarded: true,
    };
    match messages.check_attributes(tx, id).and_then(|()| append::plan(tx, id, messages)) {
        Ok(plan) => plan.carry_out(tx).map(|_| Sent::Stored),
        Err(Stop::Refused(refusal)) if tx.version >= OUTBOXES => Ok(Sent::refused(&refusal)),
        Err(Stop::Refused(_)) => Ok(Sent::Dropped("a queue rejected it")),
        Err(Stop::Store(error)) => Err(error),
    }
}
