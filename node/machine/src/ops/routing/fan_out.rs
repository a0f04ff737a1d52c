//! Continues a fan-out in later Raft entries, if it has too many target queues for one entry's work
//! budget.
//!
//! The messages are stored once, in a shared row. An outbox lists the queues that have not received
//! them yet. Dead letters use their source queue's outbox, and publishes use the namespace's. A
//! queue that cannot accept its copies gets an outbox of its own, so that it does not hold up the
//! others.

use quorate_simpoint::{Bug, planted};

use super::copies::Copies;
use super::forward::Sent;
use crate::error::Stop;
use crate::exchanges::classes;
use crate::exchanges::dead_routes::DeadRoutes;
use crate::exchanges::options::Adapter;
use crate::names::Name;
use crate::outbox;
use crate::reply::Refusal;
use crate::store::{Read, Store, StoreError};
use crate::tables::row::{self, Class, Outbox, Target, Unsent};
use crate::tables::{Blocked, QueueId, key};
use crate::tx::Tx;

/// The maximum target queues listed in one row of an unfinished fan-out. The limit is small because
/// the row is rewritten by each Raft entry that serves some of those queues.
const TARGETS_PER_ROW: usize = 64;

/// Returns a placeholder `Unsent`, without messages or targets. It identifies the outbox in which a
/// namespace's published messages wait until their fan-out is finished.
pub(crate) fn publish_template(namespace: u32) -> Unsent {
    Unsent {
        namespace,
        staged: u64::MAX,
        ..Unsent::default()
    }
}

/// Starts a pending fan-out for the message at index `number` in `of`. The result has the same
/// source, but no target queues yet.
pub(crate) fn fan_out_template(of: &Unsent, number: usize) -> Unsent {
    let Unsent {
        namespace,
        queue,
        sub,
        on,
        stopped,
        ..
    } = *of;
    let first_position = of.position(number);
    let to = of.to.clone();
    let dead_letter = of.dead_letter.clone();
    Unsent {
        namespace,
        queue,
        sub,
        on,
        first_position,
        to,
        dead_letter,
        stopped,
        staged: u64::MAX,
        ..Unsent::default()
    }
}

/// Describes a namespace's unfinished fan-outs of published messages. Returns the number of copies
/// that later Raft entries must still store, and the id of the oldest such fan-out.
pub(crate) fn read_backlog(
    rows: &impl Read,
    namespace: u32,
) -> Result<Option<(u64, u64)>, StoreError> {
    let Some(outbox) = row::get::<Outbox>(rows, &key::outbox(&publish_template(namespace)))? else {
        return Ok(None);
    };
    let all = key::all_pending(outbox.id);
    let Some((place, value)) = rows.first(&all, &all.end())? else {
        return Ok(None);
    };
    Ok(Some((
        outbox.messages,
        row::decode::<Unsent>(&place, value)?.staged,
    )))
}

/// Adds `targets` to the outbox of unfinished fan-outs, so that later Raft entries store the
/// messages in those queues.
pub(crate) fn defer<S: Store>(
    tx: &mut Tx<'_, S>,
    copies: &mut Copies,
    of: &Unsent,
    targets: &[Target],
) -> Result<(), StoreError> {
    for some in targets.chunks(TARGETS_PER_ROW) {
        let row = Unsent {
            staged: copies.stage(tx)?,
            targets: some.to_vec(),
            ..of.clone()
        };
        outbox::push(tx, row, Blocked::Unspecified)?;
    }
    Ok(())
}

/// Tries to store the messages of an unfinished fan-out in one of its target queues.
pub(crate) fn resume<S: Store>(
    tx: &mut Tx<'_, S>,
    copies: &mut Copies,
    of: &Unsent,
    nth: usize,
) -> Result<Sent, StoreError> {
    let target = &of.targets[nth];
    if of.only.is_empty() {
        return store_or_move_to_outbox(tx, copies, of, target);
    }
    if let Some(class) = find_blocked_routing_class(tx, copies, of)? {
        return Ok(Sent::Aside(Blocked::Unspecified, class));
    }
    if let Some(copy) = copies.messages().next().filter(|_| of.stopped) {
        match DeadRoutes::of(tx, of.namespace, copy) {
            Ok(routes) if routes.working.iter().any(|(queue, _)| *queue == of.only) => {}
            Ok(routes) if routes.stopped.contains(&of.only) => {
                // Move this blocked dead letter to a separate outbox. Dead letters with other
                // routing keys may still reach the queue through working bindings, and should not
                // wait for it.
                return Ok(match of.class {
                    None => {
                        Sent::Aside(Blocked::NotPermitted, classes::class_by_routing_keys(copy))
                    }
                    Some(_) => Sent::Blocked(Blocked::NotPermitted),
                });
            }
            // No binding leads to this queue any more, so drop its copy. The queues with working
            // bindings already got the dead letter.
            Ok(_) | Err(Stop::Refused(Refusal::UnknownExchange(_))) => {
                return Ok(Sent::Dropped("its binding was removed"));
            }
            Err(Stop::Refused(_)) => return Ok(Sent::Blocked(Blocked::Unroutable)),
            Err(Stop::Store(error)) => return Err(error),
        }
    }
    // For a publish, look up the target queue by id: a recreated queue has no bindings, and must
    // not get the message. For a dead letter, look it up by name, so a recreated queue does get the
    // copy.
    let id = match of.is_published() {
        true => tx.find_queue(of.source())?.is_some().then(|| of.source()),
        false => find_queue(&tx.rows, of.namespace, &of.only)?,
    };
    id.map_or(Ok(Sent::Blocked(Blocked::NoQueue)), |id| {
        store_copies(tx, copies, of, id, &target.numbers)
    })
}

/// Stores routed messages in one target queue. Messages that the queue cannot accept now move to
/// its outbox, to be retried.
pub(crate) fn store_or_move_to_outbox<S: Store>(
    tx: &mut Tx<'_, S>,
    copies: &mut Copies,
    of: &Unsent,
    Target {
        queue: name,
        numbers,
    }: &Target,
) -> Result<Sent, StoreError> {
    let id = find_queue(&tx.rows, of.namespace, name)?;
    let queue = match id {
        _ if !of.is_published() => of.queue,
        Some(id) => id.queue,
        // The queue was deleted, which would have removed these copies anyway.
        None => return Ok(Sent::HandedOn),
    };
    let mut own = Unsent {
        queue,
        only: name.clone(),
        ..fan_out_template(of, 0)
    };
    let mut rest = &numbers[..];
    let mut sent = Sent::Blocked(Blocked::NoQueue);
    if of.stopped
        || outbox::exists(tx, &own)?
        || find_blocked_routing_class(tx, copies, &own)?.is_some()
    {
        sent = Sent::Blocked(Blocked::Unspecified);
    } else if let Some(id) = id {
        let together = rest.len() > 1 && copies.can_share_chunk(rest);
        if together && matches!(store_copies(tx, copies, of, id, rest)?, Sent::Stored) {
            return Ok(Sent::Stored);
        }
        while let [next, later @ ..] = rest {
            sent = store_copies(tx, copies, of, id, &[*next])?;
            if !matches!(sent, Sent::Stored) {
                break;
            }
            rest = later;
        }
    }
    match sent {
        Sent::Blocked(why) if planted(Bug::BlockedCopyDropped) => {
            Ok(Sent::Dropped(why.as_reason()))
        }
        Sent::Blocked(why) => {
            own.staged = copies.stage(tx)?;
            own.targets = rest
                .iter()
                .map(|at| Target {
                    queue: String::new(),
                    numbers: vec![*at],
                })
                .collect();
            own.lengths = rest
                .iter()
                .filter(|_| !of.is_published())
                .map(|at| copies.length(*at))
                .collect();
            outbox::push(tx, own, why).map(|()| Sent::HandedOn)
        }
        done => Ok(done),
    }
}

/// Finds earlier dead letters that have the same routing keys, and are blocked because a binding's
/// owner lacks permission. Returns the routing class that identifies their outbox, if there are
/// any.
fn find_blocked_routing_class<S: Store>(
    tx: &mut Tx<'_, S>,
    copies: &Copies,
    of: &Unsent,
) -> Result<Option<Class>, StoreError> {
    match copies
        .messages()
        .next()
        .filter(|_| of.class.is_none() && !of.is_published())
    {
        Some(copy) => classes::find_waiting_class(tx, of, copy),
        None => Ok(None),
    }
}

fn store_copies<S: Store>(
    tx: &mut Tx<'_, S>,
    copies: &mut Copies,
    of: &Unsent,
    id: QueueId,
    numbers: &[u32],
) -> Result<Sent, StoreError> {
    // Block the fan-out, so that the queue's backpressure reaches the publishers of the exchange.
    if of.is_published() && outbox::is_full(tx.queue(id)?) {
        return Ok(Sent::Blocked(Blocked::Full));
    }
    let adapter = Adapter::of(tx, id)?;
    match copies.append(tx, id, &adapter, numbers) {
        Ok(_) => Ok(Sent::Stored),
        Err(Stop::Refused(refusal)) => Ok(Sent::from_refusal(&refusal)),
        Err(Stop::Store(error)) => Err(error),
    }
}

fn find_queue(rows: &impl Read, namespace: u32, name: &str) -> Result<Option<QueueId>, StoreError> {
    crate::lookup::find_queue(rows, namespace, Name::stored(name)?)
}
