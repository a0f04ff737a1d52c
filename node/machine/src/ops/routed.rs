//! Publishes a transaction's batch through exchanges.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message as _;

use super::append::{self, Messages};
use super::bounds::Bounds;
use crate::command::{Publish, PublishTo, Tolerance, Transact};
use crate::error::Stop;
use crate::exchanges::options::Adapter;
use crate::exchanges::walk::{Targets, Walk};
use crate::limits::LONG_ROW_BYTES;
use crate::message::{Message, attributes};
use crate::reply::{Placed, PositionRun, Refusal, Transacted};
use crate::store::Store;
use crate::tables::QueueId;
use crate::tx::Tx;

struct Batch<'a> {
    encoded: Messages<'a>,
    decoded: Vec<Message>,
    /// Where each message begins, and where the last one ends.
    offsets: Vec<usize>,
}

pub(super) fn publish<S: Store>(
    tx: &mut Tx<'_, S>,
    namespace: u32,
    (command, nth): (&Transact, u32),
    bounds: &mut Bounds,
    done: &mut Transacted,
) -> Result<(), Stop> {
    let PublishTo { lengths, messages: bytes, attributes, .. } = &command.publish[nth as usize];
    let encoded =
        Messages { lengths, bytes, attributes: *attributes, producer: command.producer, forwarded: false };
    let mut batch = Batch { encoded, decoded: encoded.each().collect(), offsets: encoded.offsets() };
    batch.offsets.push(bytes.len());
    let before: usize = command.publish[..nth as usize].iter().map(|earlier| earlier.lengths.len()).sum();

    let mut walk = Walk::new(tx, namespace);
    let targets = batch.decoded.iter().map(|message| walk.targets(tx, message, false));
    let targets: Vec<Targets> = targets.collect::<Result<_, _>>()?;
    tx.rows.work(targets.iter().map(|queues| queues.len() as u64).sum::<u64>() / 8);
    bounds.check(tx)?;
    let mut queues: BTreeMap<&(String, QueueId), Vec<usize>> = BTreeMap::new();
    for (at, targets) in targets.iter().enumerate() {
        if targets.is_empty() && command.tolerance() == Tolerance::None {
            return Err(Refusal::Unroutable(batch.decoded[at].routing_keys()[0].to_string()).into());
        }
        done.unroutable.extend(targets.is_empty().then_some((before + at) as u32));
        targets.iter().for_each(|target| queues.entry(target).or_default().push(at));
    }

    let mut rejected = BTreeSet::new();
    for ((queue, id), some) in queues {
        bounds.reach(tx, *id)?;
        let (adapter, mut positions) = (Adapter::of(tx, *id)?, Vec::new());
        match batch.append(tx, *id, &adapter, &some) {
            // The queue may still have room for some of them.
            Err(Stop::Refused(_)) if command.tolerance() == Tolerance::Rejected => {
                for at in some {
                    match batch.append(tx, *id, &adapter, &[at]) {
                        Err(Stop::Refused(_)) => drop(rejected.insert((before + at) as u32)),
                        appended => positions.extend(appended?),
                    }
                    tx.rows.work(1);
                    bounds.check(tx)?;
                }
            }
            appended => positions = appended?,
        }
        bounds.check(tx)?;
        done.published.push(Placed { queue: queue.clone(), positions, nth });
    }
    done.rejected.extend(rejected);
    Ok(())
}

impl Batch<'_> {
    /// Appends the messages with these ascending indexes, all or none.
    fn append<S: Store>(
        &self,
        tx: &mut Tx<'_, S>,
        id: QueueId,
        adapter: &Adapter,
        some: &[usize],
    ) -> Result<Vec<PositionRun>, Stop> {
        let adapted: BTreeMap<usize, Message> =
            some.iter().filter_map(|at| Some((*at, adapter.adapt(&self.decoded[*at])?))).collect();
        let slice = |from: usize, to: usize| self.encoded.bytes.slice(self.offsets[from]..self.offsets[to]);
        let (first, end) = (some[0], some[some.len() - 1] + 1);
        // A slice of the entry stays in the log, however many queues get it.
        let (lengths, bytes) = if adapted.is_empty() && end - first == some.len() {
            (self.encoded.lengths[first..end].to_vec(), slice(first, end))
        } else {
            let each = some.iter().map(|at| {
                adapted.get(at).map_or_else(|| slice(*at, at + 1), |own| own.encode_to_vec().into())
            });
            let copied = Publish::pack(&each.collect::<Vec<Bytes>>());
            tx.rows.work((copied.1.len() / LONG_ROW_BYTES) as u64);
            copied
        };
        let attributes = some
            .iter()
            .fold(0, |all, at| all | attributes(adapted.get(at).unwrap_or_else(|| &self.decoded[*at])));
        let messages = Messages { lengths: &lengths, bytes: &bytes, attributes, ..self.encoded };
        messages.check_attributes(tx, id)?;
        Ok(append::plan(tx, id, messages)?.carry_out(tx)?)
    }
}
