//! Invariant checks for partitioned queues, and for the outboxes between partitions.

use std::collections::BTreeMap;

use super::view::{View, ensure, failed, scan};
use crate::names::Name;
use crate::store::Read;
use crate::tables::key::Fields;
use crate::tables::row::{self, Namespace, StoredParcel, Transit};
use crate::tables::{Key, QueueId, Table, key};
use crate::{lookup, shared};

pub(super) fn check(store: &impl Read, view: &View) -> Result<(), String> {
    let mut partitioned = BTreeMap::<u32, u64>::new();
    for (id, row) in view
        .queues
        .iter()
        .filter_map(|(id, queue)| Some((*id, queue.partitioning.as_ref()?)))
    {
        let name = Name::stored(&row.name).map_err(failed)?;
        let named = lookup::find_partitioned(store, id.namespace, name).map_err(failed)?;
        ensure(
            named == Some((id, row.count)) && row.own < row.count,
            || format!("{row:?} is named {named:?}"),
        )?;
        *partitioned.entry(id.namespace).or_default() += 1;
    }
    for (place, value) in scan(store, &key::all(Table::Namespace))? {
        let row: Namespace = row::decode(&place, value).map_err(failed)?;
        let counted = partitioned
            .remove(&Fields::of(&place).u32().map_err(failed)?)
            .unwrap_or(0);
        ensure(row.partitioned_queues == counted, || {
            format!("{row:?} has {counted} partitioned queues")
        })?;
    }
    Ok(())
}

/// Checks the outboxes to other partitions. Adds their batches' references to shared message bodies
/// to the expected reference counts in `pins`.
pub(super) fn check_outboxes(
    store: &impl Read,
    pins: &mut BTreeMap<(QueueId, u64), u64>,
) -> Result<(), String> {
    let mut counted = BTreeMap::<_, (u64, u64)>::new();
    let parcels = scan(store, &key::all(Table::Parcel))?;
    let orders = scan(store, &key::all(Table::TransitOrder))?.len();
    ensure(orders == parcels.len(), || {
        format!("outboxes list {orders} of {} parcels", parcels.len())
    })?;
    let mut indexed = Vec::new();
    for (place, value) in parcels {
        let StoredParcel {
            parcel,
            shared: id,
            outbox,
            via,
            tags,
            ..
        } = row::decode(&place, value).map_err(failed)?;
        let namespace = key::namespace_of_transit(&outbox).map_err(failed)?;
        let outbox = Key::read(&outbox).map_err(failed)?;
        indexed.extend(
            tags.into_iter()
                .map(|tag| key::tagged(&outbox, tag, parcel.number).to_vec()),
        );
        indexed.extend(via.map(|via| key::onward(namespace, via, parcel.number).to_vec()));
        let bytes = shared::read(store, namespace, id).map_err(failed)?.len() as u64;
        let order = key::transit_order(&outbox, parcel.number);
        let is_whole = bytes == parcel.lengths.iter().copied().map(u64::from).sum::<u64>();
        ensure(
            is_whole && store.get(&order).map_err(failed)?.is_some(),
            || format!("{parcel:?} lacks its messages, or its place in its outbox"),
        )?;
        *pins.entry((QueueId::shared(namespace), id)).or_default() += 1;
        let sum = counted.entry(outbox.to_vec()).or_default();
        *sum = (sum.0 + parcel.lengths.len() as u64, sum.1 + bytes);
    }
    indexed.sort();
    let listed = [
        scan(store, &key::all(Table::Onward))?,
        scan(store, &key::all(Table::Tagged))?,
    ]
    .concat();
    ensure(listed.iter().map(|(place, _)| place).eq(&indexed), || {
        "the indexes list the wrong parcels".into()
    })?;
    for (place, value) in scan(store, &key::all(Table::Transit))? {
        let row: Transit = row::decode(&place, value).map_err(failed)?;
        let sum = counted.remove(&place[..]);
        ensure(sum == Some((row.messages, row.bytes)), || {
            format!("{row:?} holds {sum:?}")
        })?;
    }
    ensure(counted.is_empty(), || "parcels have no outbox".into())
}
