//! Publishes a transaction's batch through exchanges.

use std::collections::{BTreeMap, BTreeSet};

use quorate_terms::partitions;
use quorate_terms::routing::EXCHANGES;

use super::copies::Copies;
use super::fan_out;
use crate::command::{ExchangeRoute, Parcel, PublishTo, Tolerance, Transact};
use crate::error::Stop;
use crate::exchanges::options::Adapter;
use crate::exchanges::stopped::Missed;
use crate::exchanges::walk::{Targets, Walk};
use crate::limits::{FAN_OUT_PENDING_MAX, ROUTED_COPIES_MAX};
use crate::names::Name;
use crate::ops::bounds::Bounds;
use crate::ops::partitioned::split;
use crate::ops::produce::messages::Messages;
use crate::reply::{Placed, PositionRun, Refusal, Transacted};
use crate::store::Store;
use crate::tables::QueueId;
use crate::tables::row::{StoredParcel, Target};
use crate::tx::Tx;
use crate::versions::OUTBOXES;
use crate::{lookup, outbox, quotas, rules};

/// A target queue, and the indexes of the messages that are routed to it.
type Routed<'t> = (&'t (String, QueueId), Vec<u32>);

struct Batch {
    namespace: u32,
    copies: Copies,
    /// Indexes of the messages that some queue has refused. `None` if any refusal fails the whole
    /// transaction.
    rejected: Option<BTreeSet<u32>>,
}

pub(crate) fn publish<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    command: &Transact,
    nth: u32,
    bounds: &mut Bounds,
    done: &mut Transacted,
) -> Result<(), Stop> {
    if let (name, Some(source @ 1..)) = partitions::split(&command.namespace) {
        let from = split::Sender {
            id: namespace,
            namespace: name,
            partition: source,
        };
        return relay_copies(tx, from, command, nth, bounds, done);
    }
    let PublishTo {
        lengths,
        messages,
        attributes,
        ..
    } = &command.publish[nth as usize];
    let copies = Copies::of_batch(
        namespace,
        Messages::new(lengths, messages, *attributes, command.producer),
    );
    let rejected = (command.tolerance() == Tolerance::Rejected).then(BTreeSet::new);
    let mut batch = Batch {
        namespace,
        copies,
        rejected,
    };
    let before = message_count(&command.publish[..nth as usize]);

    let targets = batch.route(tx, bounds, command.tolerance())?;
    let mut queues: BTreeMap<&(String, QueueId), Vec<u32>> = BTreeMap::new();
    for (at, targets) in (0..).zip(&targets) {
        let is_rejected = batch
            .rejected
            .as_ref()
            .is_some_and(|rejected| rejected.contains(&at));
        done.unroutable
            .extend((targets.is_empty() && !is_rejected).then_some(before + at));
        for target in targets.iter() {
            match &mut batch.rejected {
                Some(rejected) if rules::is_invalid(command, &target.0, before + at) => {
                    rejected.insert(at);
                }
                _ => queues.entry(target).or_default().push(at),
            }
        }
    }
    for ((name, id), some) in &queues {
        rules::check_routed_schema(tx, command, *id, name, some.iter().map(|at| before + at))?;
    }
    // Partitioned queues go first and are never left to later Raft entries, because the reply has
    // to name the messages that are relayed to other partitions.
    let mut queues = Vec::from_iter(queues);
    let mut later = Vec::new();
    let mut partitioned = BTreeSet::new();
    if tx.namespace(namespace)?.partitioned_queues > 0 {
        for ((name, id), _) in &queues {
            let found = lookup::find_partitioned(
                tx.rows.uncharged_store(),
                namespace,
                Name::stored(name)?,
            )?;
            partitioned.extend(found.filter(|(_, count)| *count > 0).map(|_| *id));
        }
        queues.sort_by_key(|((_, id), _)| !partitioned.contains(id));
    }
    for (at, (target @ (queue, id), some)) in queues.into_iter().enumerate() {
        let has_capacity = |tx: &mut Tx<'_, S>| {
            Ok::<_, Stop>(at < tx.copies_per_entry_max() && bounds.has_capacity(tx, *id)?)
        };
        if tx.version >= OUTBOXES
            && !partitioned.contains(id)
            && !(later.is_empty() && has_capacity(tx)?)
        {
            later.push((target, some));
            continue;
        }
        bounds.charge_queue_subs(tx, *id)?;
        let positions = batch.append(tx, *id, &some, bounds)?;
        bounds.check_rows(tx)?;
        done.published.push(Placed {
            queue: queue.clone(),
            positions,
            nth,
        });
    }
    if !later.is_empty() {
        batch.defer(tx, later, bounds)?;
        done.fan_out = done.fan_out.max(batch.copies.staged);
    }
    done.rejected
        .extend(batch.rejected.into_iter().flatten().map(|at| before + at));
    Ok(batch.copies.release(tx)?)
}

pub(crate) fn message_count<'a>(batches: impl IntoIterator<Item = &'a PublishTo>) -> u32 {
    batches
        .into_iter()
        .map(|batch| batch.lengths.len() as u32)
        .sum()
}

/// Relays a batch to partition 0, after an exchange has routed it. The command carries the routes.
/// Each target queue has its own outbox, so that a full queue delays no other.
fn relay_copies<S: Store>(
    tx: &mut Tx<'_, S>,
    from: split::Sender<'_>,
    command: &Transact,
    nth: u32,
    bounds: &Bounds,
    done: &mut Transacted,
) -> Result<(), Stop> {
    let earlier = &command.publish[..nth as usize];
    let own = &command.publish[nth as usize];
    let all = Messages::new(&own.lengths, &own.messages, own.attributes, 0);
    let first = message_count(earlier.iter().filter(|batch| batch.queue == EXCHANGES));
    let offsets = all.offsets();
    let mut is_routed = vec![false; own.lengths.len()];
    let plain = all.uncompressed_bytes(tx)?;
    // Queues that get the same messages share their bytes.
    let mut parcels = BTreeMap::<Vec<usize>, StoredParcel>::new();
    for ExchangeRoute { queue, numbers, id } in &command.exchange_routes {
        let later = numbers[numbers.partition_point(|at| *at < first)..].iter();
        let some = Vec::from_iter(
            later
                .map(|at| (at - first) as usize)
                .take_while(|at| *at < is_routed.len()),
        );
        if some.is_empty() {
            continue;
        }
        some.iter().for_each(|at| is_routed[*at] = true);
        let stored = parcels.entry(some.clone()).or_insert_with(|| {
            let (lengths, messages, attributes) = all.select(&plain, &some, &offsets);
            let parcel = Parcel {
                lengths,
                messages,
                attributes,
                is_routed: true,
                ..Parcel::default()
            };
            StoredParcel {
                parcel,
                ..StoredParcel::default()
            }
        });
        stored.parcel.origin = *id;
        stored.shared = split::relay_parcel(tx, from, queue, stored.clone(), false)?;
        tx.rows.charge_rows(some.len() as u64 / 8);
        bounds.check_rows(tx)?;
        let positions = vec![PositionRun {
            first_position: 0,
            count: some.len() as u32,
            duplicate: false,
        }];
        done.published.push(Placed {
            queue: queue.clone(),
            positions,
            nth,
        });
    }
    for ((at, message), _) in (message_count(earlier)..)
        .zip(all.heads())
        .zip(is_routed)
        .filter(|(_, is)| !is)
    {
        if command.tolerance() == Tolerance::None {
            return Err(Refusal::Unroutable(message.routing_keys()[0].to_string()).into());
        }
        done.unroutable.push(at);
    }
    Ok(())
}

impl Batch {
    /// Finds the queues that each message is routed to.
    fn route<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        bounds: &mut Bounds,
        tolerance: Tolerance,
    ) -> Result<Vec<Targets>, Stop> {
        let mut walk = Walk::new(tx, self.namespace);
        let mut targets = Vec::new();
        let mut delays = Vec::new();
        for message in self.copies.messages() {
            targets.push(walk.find_targets(tx, message)?);
            delays.push(walk.delay_ms(message));
        }
        if let Some(mut missed) = Missed::after_walk(tx, self.namespace, &walk) {
            for ((at, message), reached) in (0..).zip(self.copies.messages()).zip(&targets) {
                match (
                    missed.first_missed_queue(tx, message, reached)?,
                    &mut self.rejected,
                ) {
                    (Some(_), Some(rejected)) => drop(rejected.insert(at)),
                    (Some(queue), None) => return Err(Refusal::Stopped(queue).into()),
                    (None, _) => {}
                }
            }
        }
        let count: u64 = targets.iter().map(|queues| queues.len() as u64).sum();
        if tx.version >= OUTBOXES {
            bounds.allow_routing();
            if count > ROUTED_COPIES_MAX {
                let what = "copies of the messages in one batch (publish fewer at a time)";
                return Err(Refusal::LimitReached {
                    what,
                    limit: ROUTED_COPIES_MAX,
                }
                .into());
            }
        }
        tx.rows.charge_rows(count / 8);
        bounds.check_rows(tx)?;
        let unroutable = self
            .copies
            .messages()
            .zip(&targets)
            .find(|(_, queues)| queues.is_empty());
        if let (Some((message, _)), Tolerance::None) = (unroutable, tolerance) {
            return Err(Refusal::Unroutable(message.routing_keys()[0].to_string()).into());
        }
        if tx.version >= OUTBOXES {
            for (at, (queues, delay_ms)) in targets.iter().zip(delays).enumerate() {
                self.copies.prepare(tx, at, queues.len(), delay_ms)?;
            }
        }
        Ok(targets)
    }

    fn append<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        id: QueueId,
        some: &[u32],
        bounds: &Bounds,
    ) -> Result<Vec<PositionRun>, Stop> {
        let adapter = Adapter::of(tx, id)?;
        let mut positions = Vec::new();
        if self.copies.can_share_chunk(some) {
            match self.copies.append(tx, id, &adapter, some) {
                // The queue may still accept some of the messages, so try them one at a time.
                Err(Stop::Refused(_)) if self.rejected.is_some() => {}
                appended => return appended,
            }
        }
        for at in some {
            match (
                self.copies.append(tx, id, &adapter, &[*at]),
                &mut self.rejected,
            ) {
                (Err(Stop::Refused(_)), Some(rejected)) => drop(rejected.insert(*at)),
                (appended, _) => positions.extend(appended?),
            }
            tx.rows.charge_rows(1);
            bounds.check_rows(tx)?;
        }
        Ok(positions)
    }

    /// Postpones storing the routed messages in the queues listed in `later`. Later Raft entries
    /// store them. A queue refuses the new messages if earlier copies for it are still blocked.
    fn defer<S: Store>(
        &mut self,
        tx: &mut Tx<'_, S>,
        later: Vec<Routed<'_>>,
        bounds: &mut Bounds,
    ) -> Result<(), Stop> {
        let counts = *tx.namespace(self.namespace)?;
        let for_all = match fan_out::read_backlog(&tx.rows, self.namespace)? {
            Some((messages @ FAN_OUT_PENDING_MAX.., _)) => Err(Refusal::CopiesPending {
                messages,
                bytes: counts.pinned_bytes,
            }),
            _ => quotas::check_bytes(&counts, self.copies.unshared_bytes()),
        };
        let mut targets = Vec::new();
        for ((queue, id), numbers) in later {
            let admitted = match counts.inbound > 0 && tx.queue(*id)?.inbound > 0 {
                true => outbox::check_backpressure(tx.queue(*id)?),
                false => for_all.clone(),
            };
            match (admitted, &mut self.rejected) {
                (Ok(()), _) => targets.push(Target {
                    queue: queue.clone(),
                    numbers,
                }),
                (Err(_), Some(rejected)) => rejected.extend(numbers),
                (Err(refusal), None) => return Err(refusal.into()),
            }
            bounds.deferred.insert(*id);
        }
        Ok(fan_out::defer(
            tx,
            &mut self.copies,
            &fan_out::publish_template(self.namespace),
            &targets,
        )?)
    }
}
