//! Splits a publish among the partitions of its queue. Messages for other partitions are [queued
//! for relaying](transit).

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message as _;
use quorate_terms::partitions;
use quorate_terms::routing::EXCHANGES;

use super::rotation;
use crate::command::{AddressKind, Cargo, Condition, IDEMPOTENCY_PREFIX, Parcel, Transact};
use crate::error::Stop;
use crate::joins::Joining;
use crate::message::{ASSIGNED, IDENTIFIED, KEYED, Message};
use crate::names::Name;
use crate::ops::produce::append;
use crate::ops::produce::messages::Messages;
use crate::ops::workflows::send::check_outbound_quota;
use crate::owner::Owners;
use crate::reply::{Placed, PositionRun, Problem, Refusal};
use crate::store::{Store, StoreError};
use crate::tables::QueueId;
use crate::tables::row::{Partitioning, StoredParcel, Transit};
use crate::transit::{self, Placing};
use crate::tx::Tx;
use crate::versions::JOINS;
use crate::{lookup, routes, shared};

/// A batch with messages for other partitions, split by destination.
pub(crate) struct Split {
    /// For each message, whether it stays in this partition.
    stays: Vec<bool>,
    /// The messages that stay in this partition.
    pub(crate) local: Parcel,
    foreign: Vec<(Transit, Parcel)>,
    /// The partition chosen round-robin for the messages without a key, id or partition, if any.
    pub(crate) rotated: Option<u32>,
}

/// The destination partitions of a batch's messages.
pub(crate) struct Homes {
    /// The partition of each message.
    pub(crate) each: Vec<u32>,
    rotated: Option<u32>,
}

/// Chooses each message's partition. Returns `None` if all messages stay in this one. The queue's
/// row must already be cached in `tx`.
pub(crate) fn choose_partitions<S: Store>(
    tx: &Tx<'_, S>,
    queue: QueueId,
    messages: Messages<'_>,
    is_own_full: bool,
) -> Result<Option<Homes>, Stop> {
    let Some(row @ Partitioning { count, own, .. }) = tx
        .loaded_queue(queue)
        .and_then(|row| row.partitioning.as_ref())
    else {
        return Ok(None);
    };
    let rotates = matches!(tx.placing, Placing::Rotating | Placing::Passing);
    if matches!(tx.placing, Placing::Arrived | Placing::Chosen)
        || !rotates && messages.attributes & (KEYED | IDENTIFIED | ASSIGNED) == 0
    {
        return Ok(None);
    }
    let mut homes = Homes {
        each: Vec::with_capacity(messages.lengths.len()),
        rotated: None,
    };
    // The key of a workflow run decides its partition, even if the message names another. The
    // message was already accepted, so it can no longer be refused for the mismatch.
    let key_wins = tx.placing == Placing::Passing
        && messages
            .address
            .is_none_or(|it| it.kind() == AddressKind::Step)
        && tx
            .loaded_queue(queue)
            .is_some_and(|row| row.workflow.is_some());
    for message in messages.heads() {
        let home = match message
            .partition
            .filter(|_| !key_wins || message.key.is_empty())
        {
            Some(given)
                if given >= *count && !messages.is_copy && tx.placing != Placing::Passing =>
            {
                let problem = Problem::NotWithin {
                    found: given.into(),
                    min: 0,
                    max: u64::from(count - 1),
                };
                return Err(Refusal::Invalid {
                    field: "partition",
                    problem,
                }
                .into());
            }
            Some(given) => Some(given % count),
            None => partitions::of_message(&message.key, &message.id, *count),
        };
        if rotates && home.is_none() && homes.rotated.is_none() {
            homes.rotated = Some(rotation::choose_partition(tx, queue, row, is_own_full)?);
        }
        homes.each.push(home.or(homes.rotated).unwrap_or(*own));
    }
    let all_stay = homes.rotated.is_none() && homes.each.iter().all(|home| home == own);
    Ok((!all_stay || transit::is_passing(tx)).then_some(homes))
}

/// Splits a batch by partition, and checks that the outboxes to other partitions have space for
/// their messages.
pub(crate) fn plan<S: Store>(
    tx: &mut Tx<'_, S>,
    queue: QueueId,
    messages: Messages<'_>,
    is_own_full: bool,
) -> Result<Option<Split>, Stop> {
    let Some(Homes {
        each: homes,
        rotated,
    }) = choose_partitions(tx, queue, messages, is_own_full)?
    else {
        return Ok(None);
    };
    let Partitioning {
        namespace,
        name,
        own,
        ..
    } = tx.queue(queue)?.partitioning.clone().unwrap_or_default();
    let mut numbers = BTreeMap::<u32, Vec<usize>>::new();
    homes
        .iter()
        .enumerate()
        .for_each(|(at, home)| numbers.entry(*home).or_default().push(at));
    let offsets = messages.offsets();
    let staying = (!transit::is_passing(tx)).then_some(own);
    let stays = homes.iter().map(|home| Some(*home) == staying).collect();
    let mut split = Split {
        stays,
        local: Parcel::default(),
        foreign: Vec::new(),
        rotated,
    };
    // Decompress the batch if any message leaves, since outboxes to other partitions hold
    // uncompressed messages.
    let stays_whole = numbers.keys().eq(&staying);
    let bytes = &if stays_whole {
        messages.bytes.clone()
    } else {
        messages.uncompressed_bytes(tx)?
    };
    for (target, some) in numbers {
        let mut parcel = build_parcel(Messages { bytes, ..messages });
        if some.len() < homes.len() {
            (parcel.lengths, parcel.messages, parcel.attributes) =
                messages.select(bytes, &some, &offsets);
        }
        if Some(target) == staying {
            split.local = parcel;
            continue;
        }
        if let Some(link) = messages.link {
            let body = shared::read(&tx.rows, queue.namespace, link.shared)?;
            let whole = Message {
                body,
                ..messages.heads().next().unwrap_or_default()
            }
            .encode_to_vec();
            parcel.lengths = vec![whole.len() as u32];
            parcel.messages = Bytes::from(whole);
        }
        let namespace = namespace.clone();
        let queue_id = queue.queue;
        let to = Transit {
            namespace,
            source: own,
            target,
            queue: name.clone(),
            queue_id,
            ..Transit::default()
        };
        transit::check_capacity(tx, queue.namespace, &to, messages.address)?;
        // Refuse a message that can never fit in the queue. In the outbox, it would block all later
        // messages for its partition.
        let limit = tx.queue(queue)?.settings.max_bytes;
        let more = parcel.lengths.iter().max().map_or(0, |it| u64::from(*it));
        if limit != 0 && more > limit && tx.placing != Placing::Passing {
            return Err(Refusal::QueueFull {
                what: "bytes",
                holds: 0,
                more,
                limit,
            }
            .into());
        }
        split.foreign.push((to, parcel));
    }
    if !messages.is_copy && tx.joining < Joining::Exempt {
        check_outbound_quota(tx, queue.namespace, messages.address, messages.size())?;
    }
    Ok(Some(split))
}

fn build_parcel(messages: Messages<'_>) -> Parcel {
    let Messages {
        lengths,
        bytes,
        attributes,
        forwarded: is_forwarded,
        address,
        ..
    } = messages;
    Parcel {
        lengths: lengths.to_vec(),
        messages: bytes.clone(),
        attributes,
        is_forwarded,
        address: address.cloned().map(Box::new),
        ..Parcel::default()
    }
}

impl Split {
    /// Adds the messages for other partitions to their outboxes. `local` has the positions of the
    /// messages that were stored here. Returns the positions of all messages in the batch.
    pub(crate) fn send<S: Store>(
        self,
        tx: &mut Tx<'_, S>,
        queue: QueueId,
        local: &[PositionRun],
    ) -> Result<Vec<PositionRun>, StoreError> {
        for (to, parcel) in self.foreign {
            transit::push(
                tx,
                queue.namespace,
                to,
                StoredParcel {
                    parcel,
                    ..StoredParcel::default()
                },
            )?;
        }
        if let Some((row, rotated)) = tx.queue(queue)?.partitioning.as_mut().zip(self.rotated) {
            row.turn = (rotated + 1) % row.count;
        }
        let each = |run: &PositionRun| {
            let PositionRun {
                first_position,
                count,
                duplicate,
            } = *run;
            (0..u64::from(count)).map(move |nth| (first_position + nth, duplicate))
        };
        let mut local = local.iter().flat_map(each);
        let mut all = Vec::new();
        for stays in self.stays {
            let (position, duplicate) = stays.then(|| local.next()).flatten().unwrap_or_default();
            append::push_positions(&mut all, position, 1, duplicate);
        }
        Ok(all)
    }
}

/// A partition that relays messages to partition 0, because it does not store their target queue or
/// the routes for them.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    /// The internal id of the partition, which is stored as a namespace of its own.
    pub(crate) id: u32,
    /// The namespace's name, without the partition.
    pub(crate) namespace: &'a str,
    pub(crate) partition: u32,
}

/// Relays messages to partition 0, which has every queue, route and exchange.
pub(crate) fn relay_to_partition_zero<S: Store>(
    tx: &mut Tx<'_, S>,
    from: Sender<'_>,
    queue: &str,
    messages: Messages<'_>,
) -> Result<(), Stop> {
    let parcel = build_parcel(Messages {
        bytes: &messages.uncompressed_bytes(tx)?,
        ..messages
    });
    let stored = StoredParcel {
        parcel,
        ..StoredParcel::default()
    };
    relay_parcel(tx, from, queue, stored, messages.is_copy).map(drop)
}

/// Relays an already built batch to partition 0, like [`relay_to_partition_zero`]. Returns the id
/// of the reference-counted row that holds its messages.
pub(crate) fn relay_parcel<S: Store>(
    tx: &mut Tx<'_, S>,
    from: Sender<'_>,
    queue: &str,
    stored: StoredParcel,
    is_copy: bool,
) -> Result<u64, Stop> {
    let Sender {
        id,
        namespace,
        partition,
    } = from;
    let to = Transit {
        namespace: namespace.into(),
        source: partition,
        queue: queue.into(),
        cargo: Cargo::Unplaced.into(),
        ..Transit::default()
    };
    transit::check_capacity(tx, id, &to, stored.parcel.address.as_deref())?;
    if !is_copy && stored.shared == 0 {
        let Parcel {
            address, messages, ..
        } = &stored.parcel;
        check_outbound_quota(tx, id, address.as_deref(), messages.len() as u64)?;
    }
    Ok(transit::push(tx, id, to, stored)?)
}

/// Relays the transaction's batch at index `nth` to partition 0, if this is another partition and
/// it lacks the batch's queue.
pub(crate) fn relay_if_queue_missing<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    command: &Transact,
    nth: u32,
    messages: Messages<'_>,
) -> Result<Option<Placed>, Stop> {
    let (_, Some(1..)) = partitions::split(&command.namespace) else {
        return Ok(None);
    };
    let queue = &command.publish[nth as usize].queue;
    if queue == EXCHANGES || queue.is_empty() && !command.routes.is_empty() {
        return Ok(None);
    }
    if let Ok(name) = Name::queue("queue", queue)
        && lookup::find_queue(&tx.rows, id, name)?.is_some()
    {
        return Ok(None);
    }
    let positions = relay_batch(tx, id, command, queue, messages)?;
    Ok(Some(Placed {
        queue: queue.clone(),
        positions,
        nth,
    }))
}

/// Passes a transaction's messages to partition 0.
pub(crate) fn relay_batch<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    command: &Transact,
    queue: &str,
    messages: Messages<'_>,
) -> Result<Vec<PositionRun>, Stop> {
    let (namespace, Some(source @ 1..)) = partitions::split(&command.namespace) else {
        return Err(Refusal::UnknownQueue(queue.into()).into());
    };
    let from = Sender {
        id,
        namespace,
        partition: source,
    };
    relay_to_partition_zero(tx, from, queue, messages)?;
    Ok(vec![PositionRun {
        first_position: 0,
        count: messages.lengths.len() as u32,
        duplicate: false,
    }])
}

/// The queues that a subject is routed to, each with its id if this partition has it.
pub(crate) fn queues_for_subject<S: Store>(
    tx: &Tx<'_, S>,
    id: u32,
    command: &Transact,
    subject: &str,
    owners: &mut Owners,
) -> Result<BTreeMap<String, Option<QueueId>>, Stop> {
    if command.routes.is_empty() {
        let found =
            routes::find(&tx.rows, id, subject, owners)?.unless_stopped(tx.version >= JOINS)?;
        return Ok(found
            .into_iter()
            .map(|(name, queue)| (name, Some(queue)))
            .collect());
    }
    let names = command
        .routes
        .iter()
        .find(|route| route.subject == subject)
        .map_or(&[][..], |it| &it.queues);
    let find = |name: &String| {
        Ok((
            name.clone(),
            lookup::find_queue(&tx.rows, id, Name::queue("routes", name)?)?,
        ))
    };
    names.iter().map(find).collect()
}

/// Refuses a transaction that uses partition-local KV keys together with a lease from an
/// incompatible queue. The queue must be unpartitioned, or have as many partitions as the keys are
/// spread over.
pub(crate) fn check_kv_partition_count<S: Store>(
    tx: &mut Tx<'_, S>,
    id: u32,
    command: &Transact,
) -> Result<(), Stop> {
    if !command.namespace.contains('@') {
        return Ok(());
    }
    let required = command
        .require
        .iter()
        .filter_map(|one| match &one.condition {
            Some(Condition::Version(version)) => Some(&version.key),
            _ => None,
        });
    let is_own = |key: &String| {
        !key.starts_with(partitions::REPLY_PREFIX) && !key.starts_with(IDEMPOTENCY_PREFIX)
    };
    if !required
        .chain(command.put.iter().map(|put| &put.key))
        .any(is_own)
    {
        return Ok(());
    }
    let held = command
        .require
        .iter()
        .filter_map(|one| match &one.condition {
            Some(Condition::Held(leases)) => Some(&leases.queue),
            _ => None,
        });
    let held = held.chain(command.record.iter().map(|record| &record.workflow));
    let keys = tx.namespace(id)?.key_partitions;
    let mut last = None;
    for queue in command.settle.iter().map(|lease| &lease.queue).chain(held) {
        if last.replace(queue) != Some(queue)
            && let (_, partitions @ 2..) = lookup::whole_queue(&tx.rows, &command.namespace, queue)?
            && partitions != keys
        {
            return Err(Refusal::CrossPartition {
                queue: queue.clone(),
                partitions,
                keys,
            }
            .into());
        }
    }
    Ok(())
}
