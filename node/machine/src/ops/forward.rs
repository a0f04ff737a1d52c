//! Executes forward rules (dead-lettering). After an entry's commands, copies of the messages that
//! subscriptions gave up on are published to the target queues in order, within the entry's work budget. The
//! rest stay in the state, and later entries forward them before anything newer.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message as _;

use super::append::{self, Messages};
use crate::command::ForwardOn;
use crate::error::Stop;
use crate::limits::{
    FORWARD_HEADER_PREFIX, FORWARD_HEADERS, FORWARD_ROWS_MIN, FORWARD_THROUGH_MAX, FORWARDS_WAITING_MAX,
};
use crate::message::{Header, Message, attributes};
use crate::names::Name;
use crate::owner::Owners;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::subs::runs::{Run, State};
use crate::subs::trace;
use crate::tables::row::{self, Unsent};
use crate::tables::{EventKind, Key, QueueId, SubId, key};
use crate::tx::Tx;
use crate::versions::OWNERS;
use crate::work::{Kind, Step};

/// Publishes copies of what was noted in this entry and of what earlier ones left, as far as there is room;
/// of one message in any case.
pub(crate) fn forward<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let mut fresh = VecDeque::new();
    take_noted(tx, &mut fresh);
    if fresh.is_empty() && !tx.has_unsent()? {
        return Ok(());
    }
    let until = tx.until_at_least(FORWARD_ROWS_MIN);
    tx.some_unsent = Some(true); // their bodies stay
    let (begun, mut copies, mut bodies) = (tx.steps.len(), 0, Bodies::default());
    tx.steps.push(Step { time_ms: tx.now_ms, kind: Kind::Forwarded, queue: 0, sub: 0, first: 0, end: 0 });
    while copies == 0 || tx.rows.touched() < until {
        let stored = oldest(&tx.rows)?;
        let (row, next) = match stored {
            Some((number, value)) => (Some((number, value.clone())), row::decode(b"unsent", value)?),
            None => match fresh.pop_front() {
                Some(next) => (None, next),
                None => break,
            },
        };
        let (mut sent, count): (usize, _) = (0, next.lengths.len());
        while sent < count && (copies == 0 || tx.rows.touched() < until) {
            send(tx, &next, sent, &mut bodies)?;
            take_noted(tx, &mut fresh);
            (sent, copies) = (sent + 1, copies + 1);
        }
        if let Some((number, value)) = &row {
            tx.rows.remove(&key::unsent(*number), value)?;
        }
        if sent == count {
            continue;
        }
        match row {
            // Its number is that of its first message.
            Some((number, _)) => tx.put_message(&key::unsent(number + sent as u64), &next.behind(sent))?,
            None => fresh.push_front(next.behind(sent)),
        }
    }
    match tx.steps.get_mut(begun) {
        Some(step) if copies > 0 => step.end = copies,
        _ => tx.steps.truncate(begun), // there were only bodies
    }
    complete(tx, fresh)?;
    forget_bodies(tx, until)
}

/// Takes what was noted, in an order that does not depend on how it came about.
fn take_noted<S: Store>(tx: &mut Tx<'_, S>, fresh: &mut VecDeque<Unsent>) {
    let mut noted = std::mem::take(&mut tx.unsent);
    noted.sort_by_key(|one| (one.queue, one.sub, one.on, one.first_position));
    fresh.extend(noted);
}

/// What waits longest, with its number.
fn oldest(rows: &impl Read) -> Result<Option<(u64, Bytes)>, StoreError> {
    let all = key::all_unsent();
    let found = rows.first(&all, &all.end())?;
    found.map(|(key, value)| Ok((key::last_u64(&key)?, value))).transpose()
}

/// Leaves messages to the next entries, behind those that wait already. So many may wait; of others no copy
/// is made.
fn complete<S: Store>(tx: &mut Tx<'_, S>, fresh: VecDeque<Unsent>) -> Result<(), StoreError> {
    if fresh.is_empty() {
        return Ok(());
    }
    let all = key::all_unsent();
    let first = oldest(&tx.rows)?.map_or(0, |(number, _)| number);
    let mut next = match tx.rows.last(&all, &all.end())? {
        Some((key, value)) => {
            let last: Unsent = row::decode(&key, value)?;
            key::last_u64(&key)? + last.lengths.len() as u64
        }
        None => 0,
    };
    for one in fresh {
        let count = one.lengths.len() as u64;
        if next - first + count > FORWARDS_WAITING_MAX {
            let run = Run::fresh(one.first_position, count, State::Ready);
            account(tx, &one, &run, Err("too many wait to be forwarded"))?;
            continue;
        }
        tx.put_message(&key::unsent(next), &one)?;
        next += count;
    }
    Ok(())
}

/// Deletes the bodies that were kept for messages that waited, if none does any more.
fn forget_bodies<S: Store>(tx: &mut Tx<'_, S>, until: u64) -> Result<(), StoreError> {
    if oldest(&tx.rows)?.is_some() {
        return Ok(());
    }
    tx.some_unsent = Some(false);
    let all = key::all_garbage_bodies();
    let mut begun = false;
    while !begun || tx.rows.touched() < until {
        let Some((garbage, value)) = tx.rows.first(&all, &all.end())? else { break };
        let mut fields = key::Fields::of(&garbage);
        let first_position = fields.u64()?;
        tx.rows.forget_body(&key::body(fields.queue()?, first_position))?;
        tx.rows.remove(&Key::read(&garbage)?, &value)?;
        begun = true;
    }
    Ok(())
}

/// The body that was read last: messages that wait one behind the other mostly lie in one.
#[derive(Default)]
struct Bodies {
    last: Option<(QueueId, u64, Bytes)>,
}

impl Bodies {
    fn read(&mut self, rows: &impl Read, queue: QueueId, chunk: u64) -> Result<Bytes, StoreError> {
        match &self.last {
            Some((of, first, body)) if (*of, *first) == (queue, chunk) => Ok(body.clone()),
            _ => {
                let missing =
                    || StoreError(format!("{queue:?}: missing body at {chunk} for a pending forward"));
                let body = rows.get(&key::body(queue, chunk))?.ok_or_else(missing)?;
                self.last = Some((queue, chunk, body.clone()));
                Ok(body)
            }
        }
    }
}

/// Publishes a copy of one message, if the queue takes it, and accounts for it either way.
fn send<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
    number: usize,
    bodies: &mut Bodies,
) -> Result<(), StoreError> {
    let position = of.first_position + number as u64;
    let run = Run::fresh(position, 1, State::Ready);
    if of.dead_letter.is_none()
        && !Owners::default().may_forward(&tx.rows, of.owner.as_ref(), (&of.from_queue, &of.to))?
    {
        return account(tx, of, &run, Err("the rule's owner lacks permission"));
    }
    let queue = QueueId { namespace: of.namespace, queue: of.queue };
    let body = bodies.read(&tx.rows, queue, of.chunk)?;
    let before: usize = of.lengths[..number].iter().map(|length| *length as usize).sum();
    let begin = of.offset as usize + before;
    let bytes = body.get(begin..begin + of.lengths[number] as usize);
    let bytes =
        bytes.ok_or_else(|| StoreError(format!("{queue:?}: the body at {} is too short", of.chunk)))?;
    // What cannot be read was not admitted.
    let message = Message::decode(body.slice_ref(bytes)).unwrap_or_default();
    if let Some(to) = &of.dead_letter {
        let problem = super::dead_letter::publish(tx, of, to, &message)?;
        return account(tx, of, &run, problem.map_or(Ok(()), Err));
    }
    let done = match publish(tx, of, position, message) {
        Ok(()) => Ok(()),
        Err(Stop::Refused(refusal)) => Err(match refusal {
            Refusal::UnknownQueue(_) => "there is no such queue",
            Refusal::Invalid { field: "forward", .. } => "it came from there",
            Refusal::Invalid { .. } => "it does not take such messages",
            _ => "it has no room",
        }),
        Err(Stop::Store(error)) => return Err(error),
    };
    account(tx, of, &run, done)
}

fn publish<S: Store>(tx: &mut Tx<'_, S>, of: &Unsent, position: u64, message: Message) -> Result<(), Stop> {
    let name = Name::stored(&of.to)?;
    let queue = row::get_u64(&tx.rows, &key::queue_name(of.namespace, name))?;
    let queue = queue.ok_or_else(|| Refusal::UnknownQueue(of.to.clone()))?;
    let to = QueueId { namespace: of.namespace, queue };
    let mut copy = copy(of, position, message, tx.version)?;
    if !tx.queue(to)?.settings.priorities {
        copy.priority = 0;
    }
    let bytes = Bytes::from(copy.encode_to_vec());
    let lengths = [bytes.len() as u32]; // no message is nearly that long
    let messages = Messages {
        lengths: &lengths,
        bytes: &bytes,
        attributes: attributes(&copy),
        producer: 0,
        forwarded: tx.version >= OWNERS,
    };
    messages.check_attributes(tx, to)?;
    append::plan(tx, to, messages)?.carry_out(tx)?;
    Ok(())
}

/// A message as another queue gets it: due at once, with what it is about in its headers. Refused if it came
/// from there, or through too many queues.
fn copy(of: &Unsent, position: u64, message: Message, version: u32) -> Result<Message, Refusal> {
    let name_of = |what: &str| format!("{FORWARD_HEADER_PREFIX}{what}");
    let through = message.headers.iter().find(|header| header.name == name_of("through"));
    // A client that publishes a message again starts its history anew.
    let through = through.filter(|_| of.were_forwarded || version < OWNERS);
    let through = through.map_or_else(String::new, |header| String::from_utf8_lossy(&header.value).into());
    let mut through: Vec<&str> = through.split(',').filter(|name| !name.is_empty()).collect();
    // No name has a tab.
    let [from, to] = [&of.from_queue, &of.to].map(|name| name.replace(',', "\t"));
    if !through.contains(&from.as_str()) {
        through.push(&from);
    }
    if through.len() > FORWARD_THROUGH_MAX || through.contains(&to.as_str()) {
        return Err(Refusal::Invalid { field: "forward", problem: "a circle".into() });
    }
    let on = ForwardOn::try_from(of.on).unwrap_or(ForwardOn::Unspecified);
    let mut headers = message.headers;
    headers.retain(|header| match version < OWNERS {
        true => !header.name.starts_with(FORWARD_HEADER_PREFIX),
        false => !FORWARD_HEADERS.contains(&header.name.as_str()),
    });
    for (what, value) in [
        ("on", on.as_word().to_owned()),
        ("from", of.from_queue.clone()),
        ("subscription", of.from_subscription.clone()),
        ("position", position.to_string()),
        ("attempt", of.attempt.to_string()),
        ("deaths", of.deaths.to_string()),
        ("reason", of.reason.clone()),
        ("id", message.id),
        ("through", through.join(",")),
    ] {
        if !value.is_empty() {
            headers.push(Header { name: name_of(what), value: value.into() });
        }
    }
    let (id, delay_ms, deliver_at_ms, ttl_ms) = (String::new(), 0, 0, 0);
    Ok(Message { id, headers, delay_ms, deliver_at_ms, ttl_ms, ..message })
}

/// Counts and records what came of copies, unless their subscription is gone or was moved.
fn account<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
    run: &Run,
    done: Result<(), &'static str>,
) -> Result<(), StoreError> {
    let queue = QueueId { namespace: of.namespace, queue: of.queue };
    let id = SubId { queue, sub: of.sub };
    let Some(sub) = tx.find_sub(id)? else { return Ok(()) };
    match done {
        Ok(()) => {
            sub.counts.forwarded += run.count;
            trace::note(tx, id, run, EventKind::Forwarded, &of.to)
        }
        Err(why) => {
            sub.counts.not_forwarded += run.count;
            trace::note(tx, id, run, EventKind::NotForwarded, &format!("{}: {why}", of.to))
        }
    }
}
