//! Publishes a message that a queue gave up on to the queue's dead-letter exchange.

use bytes::Bytes;
use quorate_simpoint::{Bug, planted};
use quorate_terms::routing::{
    DEATH_HEADER, Death, EXCHANGE_HEADER, ROUTING_KEY_HEADER, is_at_most_once,
};

use super::copies::Copies;
use super::fan_out;
use super::forward::Sent;
use crate::command::{DeadLetter, ForwardOn};
use crate::error::Stop;
use crate::exchanges::options::{self, Adapter};
use crate::exchanges::{self, classes, dead_routes::DeadRoutes};
use crate::limits::{COMMAND_ROWS_MAX, DEATH_RECORDS_MAX, ROUTING_KEY_BYTES_MAX};
use crate::message::{Header, Message};
use crate::outbox;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{Target, Unsent};
use crate::tables::{Blocked, QueueId, key};
use crate::tx::Tx;
use crate::versions::OUTBOXES;

const CYCLE: Sent = Sent::Dropped("it came from there");

/// Routes one dead letter through its exchange, and stores a copy in each target queue. `permits`
/// checks whether the users who set up the dead-lettering may publish to a queue or exchange.
/// `has_waited` is set if an earlier attempt found no route.
pub(crate) fn publish<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
    number: usize,
    to: &DeadLetter,
    message: &Message,
    has_waited: bool,
    mut permits: impl FnMut(&Tx<'_, S>, &str) -> Result<bool, StoreError>,
) -> Result<Sent, StoreError> {
    let (mut copy, visited) = match build_dead_letter(tx, of, to, message) {
        Ok(prepared) => prepared,
        Err(why) => return Ok(Sent::Dropped(why)),
    };
    let keeps = tx.version >= OUTBOXES;
    let until = tx.rows.touched() + COMMAND_ROWS_MAX;
    let DeadRoutes {
        working,
        stopped,
        headers,
        delay_ms,
    } = match DeadRoutes::of(tx, of.namespace, &copy) {
        Ok(routes) if keeps || !routes.working.is_empty() => routes,
        Ok(_) | Err(Stop::Refused(_)) => return Ok(Sent::Blocked(Blocked::Unroutable)),
        Err(Stop::Store(error)) => return Err(error),
    };
    copy.delay_ms = delay_ms;
    let mut permits = |tx: &Tx<'_, S>, queue: &str| {
        permits(
            tx,
            if to.exchange.is_empty() {
                queue
            } else {
                &to.exchange
            },
        )
    };
    if !keeps {
        let mut copies = Copies::of_dead_letter(tx, of.namespace, copy, working.len())?;
        return store_or_drop(tx, &mut copies, &working, &visited, until, permits);
    }
    if working.is_empty() && stopped.is_empty() && !has_waited && drops_unroutable(tx, of)? {
        return Ok(Sent::Dropped(Blocked::Unroutable.as_reason()));
    }
    let mut why = if working.is_empty() {
        Blocked::Unroutable
    } else {
        Blocked::Unspecified
    };
    for (queue, _) in working.iter().take(if to.exchange.is_empty() {
        usize::MAX
    } else {
        1
    }) {
        why = if permits(tx, queue)? {
            why
        } else {
            Blocked::NotPermitted
        };
    }
    let mut class = classes::find_waiting_class(tx, of, &copy)?;
    if class.is_none() && may_route_other_classes(tx, of, to, why)? {
        class = classes::finest_class(tx, of, &copy, headers)?;
    }
    if let Some(class) = class.filter(|class| of.class.as_ref() != Some(class)) {
        return Ok(Sent::Aside(why, class));
    }
    if why != Blocked::Unspecified {
        return Ok(Sent::Blocked(why));
    }
    let count = working.len() + stopped.len();
    let working = unvisited_targets(working.iter().map(|(queue, _)| queue.clone()), &visited);
    let stopped = unvisited_targets(stopped, &visited);
    let fresh = working.len() + stopped.len();
    let like = fan_out::fan_out_template(of, number);
    let mut copies = Copies::of_dead_letter(tx, of.namespace, copy, fresh)?;
    let sent = start_fan_out(tx, &mut copies, &like, &working, until)?;
    if !stopped.is_empty() && !planted(Bug::StoppedBindingSkipped) {
        start_fan_out(
            tx,
            &mut copies,
            &Unsent {
                stopped: true,
                ..like
            },
            &stopped,
            until,
        )?;
    }
    copies.release(tx)?;
    Ok(if fresh < count { CYCLE } else { sent })
}

/// The queues among `queues` that the dead letter has not passed through already.
fn unvisited_targets(queues: impl IntoIterator<Item = String>, visited: &[String]) -> Vec<Target> {
    queues
        .into_iter()
        .filter(|queue| !visited.contains(queue))
        .map(|queue| Target {
            queue,
            numbers: vec![0],
        })
        .collect()
}

/// Whether dead letters with other routing keys or headers might get through, although this one is
/// blocked for the reason `why`. False if the exchange has neither bindings nor an alternate
/// exchange. All dead letters are then blocked, so they stay in one outbox and keep their order.
fn may_route_other_classes<S: Store>(
    tx: &Tx<'_, S>,
    of: &Unsent,
    DeadLetter { exchange, .. }: &DeadLetter,
    why: Blocked,
) -> Result<bool, StoreError> {
    if exchange.is_empty() || why != Blocked::Unroutable {
        return Ok(exchange.is_empty() && why != Blocked::Unspecified);
    }
    let bindings = key::bindings_from(of.namespace, exchange);
    let row = exchanges::find(&tx.rows, of.namespace, exchange)?;
    Ok(row.is_some_and(|row| !row.exchange.alternate.is_empty())
        || tx.rows.first(&bindings, &bindings.end())?.is_some())
}

/// Stores a dead letter in its first few target queues, and leaves the other queues to later Raft
/// entries.
fn start_fan_out<S: Store>(
    tx: &mut Tx<'_, S>,
    copies: &mut Copies,
    of: &Unsent,
    targets: &[Target],
    until: u64,
) -> Result<Sent, StoreError> {
    // This dead letter must not overtake an earlier one whose fan-out is not complete.
    let at_once = if outbox::exists(tx, of)? {
        0
    } else {
        tx.copies_per_entry_max().min(targets.len())
    };
    let mut result = Sent::HandedOn;
    let mut done = 0;
    while done < at_once && tx.rows.touched() <= until {
        result = match fan_out::store_or_move_to_outbox(tx, copies, of, &targets[done])? {
            Sent::HandedOn => result,
            sent => sent,
        };
        done += 1;
    }
    fan_out::defer(tx, copies, of, &targets[done..])?;
    Ok(result)
}

/// Stores a dead letter in each target queue, and drops the copies that cannot be stored. For Raft
/// entries before version 6, which cannot keep copies for a retry.
fn store_or_drop<S: Store>(
    tx: &mut Tx<'_, S>,
    copies: &mut Copies,
    targets: &[(String, QueueId)],
    visited: &[String],
    until: u64,
    mut permits: impl FnMut(&Tx<'_, S>, &str) -> Result<bool, StoreError>,
) -> Result<Sent, StoreError> {
    let mut result = Sent::Stored;
    for (queue, id) in targets {
        if !permits(tx, queue)? {
            result = Sent::Dropped(Blocked::NotPermitted.as_reason());
        } else if visited.contains(queue) {
            result = CYCLE;
        } else if tx.rows.touched() > until {
            result = Sent::Dropped("its copies are too large");
        } else {
            let adapter = Adapter::of(tx, *id)?;
            match copies.append(tx, *id, &adapter, &[0]) {
                Ok(_) => {}
                Err(Stop::Refused(_)) => result = Sent::Dropped("a queue rejected it"),
                Err(Stop::Store(error)) => return Err(error),
            }
        }
    }
    Ok(result)
}

/// Whether the queue follows RabbitMQ in dropping a dead letter that matches no binding.
fn drops_unroutable<S: Store>(tx: &mut Tx<'_, S>, of: &Unsent) -> Result<bool, StoreError> {
    if tx.find_queue(of.source())?.is_none() {
        return Ok(false);
    }
    let labels = options::read_options(tx, of.source())?
        .unwrap_or_default()
        .options
        .labels;
    Ok(is_at_most_once(
        labels.iter().map(|label| (&*label.name, &*label.value)),
    ))
}

/// Builds the dead letter. Returns it together with the queues that it must not re-enter. The error
/// is the reason to drop the dead letter.
fn build_dead_letter<S: Store>(
    tx: &Tx<'_, S>,
    of: &Unsent,
    to: &DeadLetter,
    message: &Message,
) -> Result<(Message, Vec<String>), &'static str> {
    let exchange = message.exchange();
    let keys = message.routing_keys();
    // For a message that was published straight to the queue, the routing key is the queue's name.
    let routing_key = if exchange.is_empty() && message.values(ROUTING_KEY_HEADER).next().is_none()
    {
        &of.from_queue
    } else {
        &*keys[0]
    };
    let queue = of.from_queue.as_str();
    let reason = of.on().as_word();
    // Ignore the death history if a client has republished the message.
    let earlier = message.values(DEATH_HEADER).filter(|_| of.were_forwarded);
    let mut deaths: Vec<Death<'_>> = earlier.filter_map(|value| Death::parse(value)).collect();
    // Drop the message if it has already been dead-lettered from this queue since a consumer last
    // rejected it. A forward rule may have sent it back here, because forward rules do not check
    // the dead-letter history for cycles.
    let parked = ForwardOn::Parked.as_word();
    let is_rejected = reason == parked || message.values("forwarded-on").any(|on| on == parked);
    if !is_rejected && queues_since_rejection(&deaths).any(|visited| visited == queue) {
        return Err("it came from there");
    }
    let latest = match deaths
        .iter()
        .position(|death| (death.queue, death.reason) == (queue, reason))
    {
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
    deaths.insert(
        0,
        Death {
            count: latest.count.saturating_add(1),
            ..latest
        },
    );
    let visited: Vec<String> = queues_since_rejection(&deaths).map(str::to_owned).collect();
    // Cap the dead-letter history. Records before the last rejection by a consumer are not needed
    // to detect a cycle.
    if tx.version >= OUTBOXES && visited.len() <= DEATH_RECORDS_MAX {
        deaths.truncate(DEATH_RECORDS_MAX);
    }
    if deaths.len() > DEATH_RECORDS_MAX {
        return Err("it came through too many queues");
    }
    let mut copy = copy_with_death_headers(message, to, routing_key, &deaths);
    // Truncate long routing keys. Exchanges refuse such keys whatever their bindings are, so this
    // dead letter would block the ones behind it forever.
    for header in copy
        .headers
        .iter_mut()
        .filter(|header| tx.version >= OUTBOXES && header.name == ROUTING_KEY_HEADER)
    {
        let key = String::from_utf8_lossy(&header.value);
        if key.len() > ROUTING_KEY_BYTES_MAX {
            header.value = key[..key.floor_char_boundary(ROUTING_KEY_BYTES_MAX)]
                .to_owned()
                .into();
        }
    }
    Ok((copy, visited))
}

/// The queues that dead-lettered the message since a consumer last rejected it. Returning to one of
/// them would loop forever.
fn queues_since_rejection<'a>(deaths: &[Death<'a>]) -> impl Iterator<Item = &'a str> {
    deaths
        .iter()
        .take_while(|death| death.reason != ForwardOn::Parked.as_word())
        .map(|death| death.queue)
}

fn copy_with_death_headers(
    message: &Message,
    to: &DeadLetter,
    routing_key: &str,
    deaths: &[Death<'_>],
) -> Message {
    let header = |name: &str, value: &[u8]| Header {
        name: name.into(),
        value: Bytes::copy_from_slice(value),
    };
    let mut copy = Message {
        id: String::new(),
        delay_ms: 0,
        deliver_at_ms: 0,
        ttl_ms: 0,
        ..message.clone()
    };
    copy.headers.retain(|one| {
        ![DEATH_HEADER, EXCHANGE_HEADER, ROUTING_KEY_HEADER].contains(&one.name.as_str())
    });
    copy.headers
        .push(header(EXCHANGE_HEADER, to.exchange.as_bytes()));
    copy.headers.push(header(
        ROUTING_KEY_HEADER,
        to.routing_key.as_deref().unwrap_or(routing_key).as_bytes(),
    ));
    let further = message
        .values(ROUTING_KEY_HEADER)
        .skip(1)
        .filter(|_| to.routing_key.is_none());
    copy.headers
        .extend(further.map(|key| header(ROUTING_KEY_HEADER, key)));
    copy.headers.extend(
        deaths
            .iter()
            .map(|death| header(DEATH_HEADER, death.encode().as_bytes())),
    );
    copy
}
