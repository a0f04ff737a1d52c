//! Publishes a message that a queue gave up on to the queue's dead-letter exchange.

use bytes::Bytes;
use prost::Message as _;
use quorate_terms::routing::{DEATH_HEADER, Death, EXCHANGE_HEADER, ROUTING_KEY_HEADER};

use super::append::{self, Messages};
use crate::command::{DeadLetter, ForwardOn};
use crate::error::Stop;
use crate::exchanges::options::Adapter;
use crate::exchanges::walk::Walk;
use crate::limits::{COMMAND_ROWS_MAX, DEATH_RECORDS_MAX, LONG_ROW_BYTES};
use crate::message::{Header, Message, attributes};
use crate::owner::Owners;
use crate::store::{Store, StoreError};
use crate::tables::QueueId;
use crate::tables::row::Unsent;
use crate::tx::Tx;

/// Returns why the message reached no queue, or not all of its queues.
pub(super) fn publish<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
    to: &DeadLetter,
    message: &Message,
) -> Result<Option<&'static str>, StoreError> {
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
    if !is_rejected && is_cycle(&deaths, queue) {
        return Ok(Some("it came from there"));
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
    if deaths.len() > DEATH_RECORDS_MAX {
        return Ok(Some("it came through too many queues"));
    }

    let copy = copy(message, to, routing_key, &deaths);
    let until = tx.rows.touched() + COMMAND_ROWS_MAX;
    let targets = match Walk::new(tx, of.namespace).targets(tx, &copy, true) {
        Ok(targets) if !targets.is_empty() => targets,
        Ok(_) | Err(Stop::Refused(_)) => return Ok(Some("it cannot be routed")),
        Err(Stop::Store(error)) => return Err(error),
    };
    let (mut owners, mut problem) = (Owners::default(), None);
    for (name, id) in targets.iter() {
        let entry = if to.exchange.is_empty() { name } else { &to.exchange };
        if !owners.may_forward(&tx.rows, of.owner.as_ref(), (queue, entry))? {
            problem = Some("the rule's owner lacks permission");
        } else if is_cycle(&deaths, name) {
            problem = Some("it came from there");
        } else if tx.rows.touched() > until {
            problem = Some("its copies are too large");
        } else if !append(tx, *id, &copy)? {
            problem = Some("a queue rejected it");
        }
    }
    Ok(problem)
}

/// Whether the message died in a queue since a consumer last rejected it. Such a cycle would never end.
fn is_cycle(deaths: &[Death<'_>], queue: &str) -> bool {
    deaths
        .iter()
        .take_while(|death| death.reason != ForwardOn::Parked.as_word())
        .any(|death| death.queue == queue)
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

/// Whether the queue took it.
fn append<S: Store>(tx: &mut Tx<'_, S>, id: QueueId, copy: &Message) -> Result<bool, StoreError> {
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
        Ok(plan) => plan.carry_out(tx).map(|_| true),
        Err(Stop::Refused(_)) => Ok(false),
        Err(Stop::Store(error)) => Err(error),
    }
}
