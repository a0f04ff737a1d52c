//! Publishes forwarded copies and dead letters in order, after a Raft entry's commands. If its
//! target cannot accept a copy now, the copy moves to an [outbox](crate::outbox). If the entry's
//! work budget runs out, the remaining copies are saved. Later entries handle them before any newer
//! ones.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message as _;
use quorate_simpoint::{Bug, planted};

use super::copies::Copies;
use super::{dead_letter, fan_out, forward_rule, retry_copies};
use crate::compression::{self, Body};
use crate::limits::{FORWARD_ROWS_MIN, FORWARDS_WAITING_MAX};
use crate::message::Message;
use crate::owner::Owners;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::subs::runs::{Run, State};
use crate::subs::trace;
use crate::tables::row::{self, Class, Owner, Unsent};
use crate::tables::{Blocked, EventKind, Key, QueueId, SubId, key};
use crate::tx::Tx;
use crate::versions::OUTBOXES;
use crate::work::{Kind, Step};
use crate::{outbox, shared};

/// The result of one attempt to copy a message to a dead-letter queue or another target.
pub(crate) enum Sent {
    Stored,
    /// The copies are not stored yet, but were moved to the outboxes for their target queues, to be
    /// retried there.
    HandedOn,
    /// The copy is blocked for now, and may succeed later.
    Blocked(Blocked),
    /// The copy is blocked, and must wait in a separate outbox for its class. A class is a group of
    /// copies with the same routing keys and headers. The outbox may already exist.
    Aside(Blocked, Class),
    /// The copy is dropped for this reason.
    Dropped(&'static str),
}

/// Retries the blocked copies that are due, then publishes the dead letters and forwarded copies
/// that this Raft entry and earlier ones have triggered. Always handles at least one message.
pub(crate) fn forward<S: Store>(tx: &mut Tx<'_, S>) -> Result<(), StoreError> {
    let mut copier = Copier::default();
    collect_unsent(tx, &mut copier.fresh);
    if copier.fresh.is_empty() && tx.due_outboxes.is_empty() && !tx.has_unsent()? {
        return Ok(());
    }
    tx.some_unsent = Some(true); // keeps the originals' bodies from being deleted
    retry_copies::retry(tx, &mut copier)?;
    let until = tx.capped_row_limit(FORWARD_ROWS_MIN);
    let begun = tx.steps.len();
    let mut copies = 0;
    let mut postponed = 0;
    tx.steps.push(Step {
        time_ms: tx.now_ms,
        kind: Kind::Forwarded,
        queue: 0,
        sub: 0,
        first: 0,
        end: 0,
    });
    while copies == 0 || tx.rows.touched() < until {
        let stored = oldest_unsent_row(&tx.rows)?;
        let (row, next) = match stored {
            Some((number, value)) => (
                Some((number, value.clone())),
                row::decode(b"unsent", value)?,
            ),
            None => match copier.fresh.pop_front() {
                Some(next) => (None, next),
                None => break,
            },
        };
        let sent = copier.forward_new_messages(tx, &next, copies == 0, until)?;
        let count = next.lengths.len();
        copies += sent as u64;
        if let Some((number, value)) = &row {
            tx.rows.remove(&key::unsent(*number), value)?;
        }
        match row {
            _ if sent == count => {}
            // Move the remaining copies to their outbox. Outboxes take turns, so a large backlog of
            // one queue does not hold up the others.
            _ if tx.version >= OUTBOXES => {
                postponed = (count - sent) as u64;
                outbox::push(tx, next.skip_first(sent), Blocked::Unspecified)?;
            }
            // The row's key is the sequence number of its first waiting message, so the rest moves
            // to a new key.
            Some((number, _)) => {
                tx.put_message(&key::unsent(number + sent as u64), &next.skip_first(sent))?
            }
            None => copier.fresh.push_front(next.skip_first(sent)),
        }
    }
    match tx.steps.get_mut(begun) {
        Some(step) if copies > 0 => (step.first, step.end) = (postponed, copies),
        _ => tx.steps.truncate(begun), // only leftover bodies were pending
    }
    store_remaining_unsent(tx, copier.fresh)?;
    delete_kept_bodies(tx, until)
}

/// Moves the messages that await forwarding from `tx` to `fresh`, and sorts them. The result
/// therefore does not depend on the order in which commands scheduled the copies.
fn collect_unsent<S: Store>(tx: &mut Tx<'_, S>, fresh: &mut VecDeque<Unsent>) {
    let mut noted = std::mem::take(&mut tx.unsent);
    noted.sort_by_key(|one| (one.queue, one.sub, one.on, one.first_position));
    fresh.extend(noted);
}

/// The oldest stored group of messages that await forwarding, with its sequence number.
fn oldest_unsent_row(rows: &impl Read) -> Result<Option<(u64, Bytes)>, StoreError> {
    let all = key::all_unsent();
    let found = rows.first(&all, &all.end())?;
    found
        .map(|(key, value)| Ok((key::last_u64(&key)?, value)))
        .transpose()
}

/// Stores the messages that still await forwarding, for later Raft entries, behind those already
/// waiting. Before version 6, copies beyond a limit are dropped.
fn store_remaining_unsent<S: Store>(
    tx: &mut Tx<'_, S>,
    fresh: VecDeque<Unsent>,
) -> Result<(), StoreError> {
    if fresh.is_empty() {
        return Ok(());
    }
    let all = key::all_unsent();
    let first = oldest_unsent_row(&tx.rows)?.map_or(0, |(number, _)| number);
    let mut next = match tx.rows.last(&all, &all.end())? {
        Some((key, value)) => {
            let last: Unsent = row::decode(&key, value)?;
            key::last_u64(&key)? + last.lengths.len() as u64
        }
        None => 0,
    };
    for one in fresh {
        let count = one.lengths.len() as u64;
        if tx.version < OUTBOXES && next - first + count > FORWARDS_WAITING_MAX {
            let run = Run::fresh(one.first_position, count, State::Ready);
            record_result(tx, &one, &run, Err("too many wait to be forwarded"))?;
            continue;
        }
        tx.put_message(&key::unsent(next), &one)?;
        next += count;
    }
    Ok(())
}

/// Once no message awaits forwarding, deletes the message bodies that were kept only for
/// forwarding.
fn delete_kept_bodies<S: Store>(tx: &mut Tx<'_, S>, until: u64) -> Result<(), StoreError> {
    if oldest_unsent_row(&tx.rows)?.is_some() {
        return Ok(());
    }
    tx.some_unsent = Some(false);
    let all = key::all_garbage_bodies();
    let mut begun = false;
    while !begun || tx.rows.touched() < until {
        let Some((garbage, value)) = tx.rows.first(&all, &all.end())? else {
            break;
        };
        let mut fields = key::Fields::of(&garbage);
        let first_position = fields.u64()?;
        shared::release_body(tx, fields.queue()?, first_position)?;
        tx.rows.remove(&Key::read(&garbage)?, &value)?;
        begun = true;
    }
    Ok(())
}

/// Publishes the forwarded copies and dead letters of one log entry.
#[derive(Default)]
pub(crate) struct Copier {
    /// The messages that this Raft entry has yet to forward. Storing a copy can add more, if its
    /// target queue drops old messages to make space.
    fresh: VecDeque<Unsent>,
    /// Caches the bytes of the stored batch that was read last, since consecutive messages are
    /// usually in the same batch.
    body: Option<(QueueId, u64, Body)>,
    /// Caches the most recently read messages of an unfinished fan-out.
    staged: Copies,
}

impl Copier {
    /// Makes the first attempt to forward the messages in `of`, within the work budget. Returns how
    /// many it handled.
    fn forward_new_messages<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        of: &Unsent,
        is_first: bool,
        until: u64,
    ) -> Result<usize, StoreError> {
        let mut sent = 0;
        let count = of.lengths.len();
        if tx.version >= OUTBOXES && outbox::exists(tx, of)? {
            return outbox::push(tx, of.clone(), Blocked::Unspecified).map(|()| count);
        }
        while sent < count && (is_first && sent == 0 || tx.rows.touched() < until) {
            match self.send(tx, of, sent, None, false)? {
                // The copy is blocked. Add it to the ordinary outbox for its target. The next Raft
                // entry moves the copy to a separate outbox for its routing keys and headers.
                Sent::Aside(..) if !planted(Bug::BlockedCopyDropped) => {
                    return outbox::push(tx, of.clone().skip_first(sent), Blocked::Unspecified)
                        .map(|()| count);
                }
                Sent::Blocked(why)
                    if tx.version >= OUTBOXES && !planted(Bug::BlockedCopyDropped) =>
                {
                    return outbox::push(tx, of.clone().skip_first(sent), why).map(|()| count);
                }
                done => done.record_result(tx, of, sent)?,
            }
            sent += 1;
        }
        Ok(sent)
    }

    /// Tries to copy one message to its dead-letter queue or exchange. `successor` is the current
    /// owner of the forward rule or dead-letter setting. That user's permissions apply if the
    /// original owner lacks permission. `has_waited` is set if an earlier attempt found no route.
    pub(crate) fn send<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        of: &Unsent,
        number: usize,
        successor: Option<&Owner>,
        has_waited: bool,
    ) -> Result<Sent, StoreError> {
        if of.staged != 0 {
            if self.staged.staged != of.staged {
                self.staged = Copies::load(&tx.rows, of)?;
            }
            let sent = fan_out::resume(tx, &mut self.staged, of, number)?;
            collect_unsent(tx, &mut self.fresh);
            return Ok(sent);
        }
        let mut owners = if of.dead_letter.is_some() {
            Owners::of_topology(tx.version)
        } else {
            Owners::default()
        };
        let mut permits = |tx: &Tx<'_, S>, to: &str| {
            let mut may = |owner| owners.may_forward(&tx.rows, owner, &of.from_queue, to);
            Ok(may(of.owner.as_ref())? || successor.is_some() && may(successor)?)
        };
        if of.dead_letter.is_none() && !permits(tx, &of.to)? {
            return Ok(Sent::Blocked(Blocked::NotPermitted));
        }
        let message = self.read_message(tx, of, number)?;
        // Let a copy from a compacted log exceed the quota. Compaction cannot free the original's
        // chunk while the copy waits. With a full quota, the copy and compaction could otherwise
        // wait for each other forever.
        tx.quota_allowance = crate::log::compact::copy_allowance(tx, of.source(), of.chunk)?;
        let sent = match &of.dead_letter {
            Some(to) => dead_letter::publish(tx, of, number, to, &message, has_waited, permits)?,
            None => forward_rule::publish(tx, of, of.first_position + number as u64, message)?,
        };
        tx.quota_allowance = 0;
        collect_unsent(tx, &mut self.fresh);
        Ok(sent)
    }

    fn read_message<S: Store>(
        &mut self,
        tx: &Tx<'_, S>,
        of: &Unsent,
        number: usize,
    ) -> Result<Message, StoreError> {
        let queue = of.source();
        let chunk = of.chunk;
        let body = match self.body.take() {
            Some((known, first, body)) if (known, first) == (queue, chunk) => body,
            _ => {
                let missing = || {
                    StoreError(format!(
                        "{queue:?}: missing body at {chunk} for a pending forward"
                    ))
                };
                let mut body = tx.rows.get(&key::body(queue, chunk))?.ok_or_else(missing)?;
                let size = compression::plain_bytes(&body);
                // Charge the decompression to the work budget, as if the uncompressed bytes were
                // read.
                tx.rows.charge_rows(
                    (size.saturating_sub(body.len()) / crate::limits::LONG_ROW_BYTES) as u64,
                );
                if (size as u64) < of.bytes(1) {
                    body = shared::with_shared_body(&tx.rows, queue, chunk, body)?;
                }
                Body::new(body)
            }
        };
        let begin = of.offset as usize + of.bytes(number) as usize;
        let bytes = body.read_plain(begin..begin + of.lengths[number] as usize)?;
        self.body = Some((queue, chunk, body));
        // Decoding cannot fail: the leader rejects undecodable messages when they are published.
        Ok(Message::decode(bytes).unwrap_or_default())
    }
}

impl Sent {
    pub(crate) fn from_refusal(refusal: &Refusal) -> Self {
        Self::Blocked(match refusal {
            Refusal::UnknownQueue(_) => Blocked::NoQueue,
            Refusal::Invalid { .. } => Blocked::Unsuitable,
            _ => Blocked::Full,
        })
    }

    /// Counts and traces this as the final result of forwarding a message.
    pub(crate) fn record_result<S: Store>(
        self,
        tx: &mut Tx<'_, S>,
        of: &Unsent,
        number: usize,
    ) -> Result<(), StoreError> {
        let done = match self {
            Self::Stored => Ok(()),
            Self::HandedOn => return Ok(()),
            Self::Blocked(why) => Err(why.as_reason()),
            Self::Aside(..) => Err(Blocked::Unroutable.as_reason()),
            Self::Dropped(why) => Err(why),
        };
        record_result(
            tx,
            of,
            &Run::fresh(of.position(number), 1, State::Ready),
            done,
        )
    }
}

/// Counts and traces the result of forwarding messages, unless their subscription was deleted,
/// purged or moved by a seek in the meantime.
fn record_result<S: Store>(
    tx: &mut Tx<'_, S>,
    of: &Unsent,
    run: &Run,
    done: Result<(), &'static str>,
) -> Result<(), StoreError> {
    let id = SubId {
        queue: of.source(),
        sub: of.sub,
    };
    let Some(sub) = tx.find_sub(id)? else {
        return Ok(());
    };
    match done {
        Ok(()) => {
            sub.counts.forwarded += run.count;
            trace::record(tx, id, run, EventKind::Forwarded, &of.to)
        }
        Err(why) => {
            sub.counts.not_forwarded += run.count;
            trace::record(
                tx,
                id,
                run,
                EventKind::NotForwarded,
                &format!("{}: {why}", of.to),
            )
        }
    }
}
