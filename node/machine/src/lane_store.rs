//! Reads and writes lanes: the state of each message key in a subscription with order `key`.
//!
//! Since version 4, lanes share pages, which an entry reads and writes once. Each page covers a
//! range of key hashes: from just above the previous page's upper bound to its own upper bound.
//! Earlier versions give each lane its own row; such a lane moves into a page when it next changes.
//! A leader may propose an entry of an older version after a newer one, so every version reads both
//! layouts.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::digest::Digested;
use crate::store::{Read, Store, StoreError};
use crate::tables::{Key, LaneId, SubId, Table, key, lane_page};
use crate::versions::PAGED_LANES;

/// A page of per-key ordering state below this size is merged into the next page, if the result
/// still has space to grow. Changing this changes the storage format.
const PAGE_BYTES_MIN: usize = lane_page::BYTES_MAX / 4;

/// Caches the pages of lanes (per-key ordering state) that a Raft entry has read. Lanes are written
/// only at the end of the entry, so the cache stays valid.
#[derive(Default)]
pub(crate) struct LaneStore {
    /// Whether some lane (per-key state) of the subscription has its own row instead of being in a
    /// page.
    has_singles: BTreeMap<SubId, bool>,
    /// The cached pages, keyed by the highest key hash that each covers.
    pages: BTreeMap<LaneId, Page>,
}

struct Page {
    /// The lowest hash of a message key that this page is known to cover.
    from: u64,
    /// The page as it is encoded in the store. Empty if it is not stored yet.
    stored: Bytes,
    changes: Vec<(u64, Option<Vec<u8>>)>,
}

impl LaneStore {
    /// Reads the encoded state of one message key (a lane), without the current entry's changes.
    pub(crate) fn get(
        &mut self,
        store: &impl Read,
        id: LaneId,
    ) -> Result<Option<Bytes>, StoreError> {
        let page = &self.load_page(store, id)?.stored;
        if let Some(lane) = lane_page::split_at_hash(page, id.lane)?.lane {
            return Ok(Some(page.slice_ref(lane)));
        }
        if self.has_unpaged_lanes(store, id.sub)? {
            store.get(&key::lane(id.sub, id.lane))
        } else {
            Ok(None)
        }
    }

    fn has_unpaged_lanes(&mut self, store: &impl Read, sub: SubId) -> Result<bool, StoreError> {
        if let Some(known) = self.has_singles.get(&sub) {
            return Ok(*known);
        }
        let found = store
            .first(&key::of_sub(Table::Lane, sub), &key::lane_page(sub, 0))?
            .is_some();
        self.has_singles.insert(sub, found);
        Ok(found)
    }

    fn load_page(&mut self, store: &impl Read, id: LaneId) -> Result<&mut Page, StoreError> {
        let (bound, stored) = match self.pages.range(id..).next() {
            Some((bound, page)) if bound.sub == id.sub && page.from <= id.lane => {
                (bound.lane, Bytes::new())
            }
            _ => read_covering_page(store, id)?.unwrap_or_else(|| (u64::MAX, Bytes::new())),
        };
        let from = lane_page::take_record(&mut &stored[..])?
            .map_or(id.lane, |(first, _)| first.min(id.lane));
        let page = self.pages.entry(LaneId { lane: bound, ..id });
        let page = page.or_insert_with(|| Page {
            from,
            stored,
            changes: Vec::new(),
        });
        page.from = page.from.min(from);
        Ok(page)
    }

    /// Drops a subscription's cached pages of per-key state, because its stored rows may be
    /// deleted.
    pub(crate) fn forget(&mut self, sub: SubId) {
        self.has_singles.remove(&sub);
        self.pages.retain(|bound, _| bound.sub != sub);
    }

    /// Writes the lanes (per-key states) that have changed, given in ascending order with their old
    /// and new values.
    pub(crate) fn write<'a, S: Store>(
        mut self,
        rows: &mut Digested<'_, S>,
        version: u32,
        changes: impl Iterator<Item = (LaneId, Option<&'a [u8]>, Option<Vec<u8>>)>,
    ) -> Result<(), StoreError> {
        for (id, old, new) in changes {
            let has_singles =
                old.is_some() && self.has_unpaged_lanes(rows.uncharged_store(), id.sub)?;
            let page = self.load_page(rows.uncharged_store(), id)?;
            let is_single = has_singles
                && lane_page::split_at_hash(&page.stored, id.lane)?
                    .lane
                    .is_none();
            if version < PAGED_LANES && (is_single || old.is_none()) {
                rows.change(&key::lane(id.sub, id.lane), old, new)?;
                continue;
            }
            if is_single {
                rows.change(&key::lane(id.sub, id.lane), old, None)?;
            }
            if !is_single || new.is_some() {
                page.changes.push((id.lane, new));
            }
        }
        // A small page may be merged into the next page. Write the pages in reverse order, so that
        // the next page is already final by then.
        let mut changed = self
            .pages
            .into_iter()
            .rev()
            .filter(|(_, page)| !page.changes.is_empty());
        changed.try_for_each(|(bound, page)| write_page(rows, bound, &page))
    }
}

fn write_page<S: Store>(
    rows: &mut Digested<'_, S>,
    bound: LaneId,
    page: &Page,
) -> Result<(), StoreError> {
    let mut records = lane_page::apply_changes(&page.stored, &page.changes)?;
    let mut rest = &records[..];
    while let Some((last, front)) = lane_page::split_off(&mut rest)? {
        rows.insert(
            &key::lane_page(bound.sub, last),
            Bytes::copy_from_slice(front),
        )?;
    }
    if rest.len() < records.len() {
        records = rest.to_vec();
    }
    if (1..PAGE_BYTES_MIN).contains(&records.len())
        && let Some(lane) = bound.lane.checked_add(1)
        && let Some((next_bound, next)) = read_covering_page(rows, LaneId { lane, ..bound })?
        && records.len() + next.len() <= lane_page::BYTES_MAX - PAGE_BYTES_MIN
    {
        let merged = [&std::mem::take(&mut records)[..], &next].concat();
        rows.replace(
            &key::lane_page(bound.sub, next_bound),
            Some(&next),
            merged.into(),
        )?;
    }
    let old = Some(&page.stored[..]).filter(|old| !old.is_empty());
    rows.change(
        &key::lane_page(bound.sub, bound.lane),
        old,
        Some(records).filter(|new| !new.is_empty()),
    )
}

/// Reads the page of lanes that covers a key hash. Also returns the highest hash that it covers.
fn read_covering_page(store: &impl Read, id: LaneId) -> Result<Option<(u64, Bytes)>, StoreError> {
    let found = store.first(
        &key::lane_page(id.sub, id.lane),
        &key::of_sub(Table::Lane, id.sub).end(),
    )?;
    found
        .map(|(key, page)| Ok((key::last_u64(&key)?, page)))
        .transpose()
}

/// The first `limit` encoded lanes (per-key states) of a subscription, in order of their hashes.
pub(crate) fn list(
    store: &impl Read,
    sub: SubId,
    limit: usize,
) -> Result<Vec<(u64, Bytes)>, StoreError> {
    let mut singles = Vec::new();
    let mut from = key::of_sub(Table::Lane, sub);
    while singles.len() < limit
        && let Some((row, lane)) = store.first(&from, &key::lane_page(sub, 0))?
    {
        singles.push((key::last_u64(&row)?, lane));
        from = Key::read(&row)?.next();
    }
    let mut lanes = Vec::new();
    let mut next = Some(0);
    while let Some(lane) = next.filter(|_| lanes.len() < limit)
        && let Some((bound, page)) = read_covering_page(store, LaneId { sub, lane })?
    {
        let mut rest = &page[..];
        let mut lowest = lane;
        while let Some((hash, lane)) = lane_page::take_record(&mut rest)? {
            if !(lowest..=bound).contains(&hash) {
                return Err(StoreError(format!(
                    "{sub:?}: ordering group {hash:x} is out of order"
                )));
            }
            lowest = hash;
            lanes.push((hash, page.slice_ref(lane)));
        }
        next = bound.checked_add(1);
    }
    lanes.append(&mut singles);
    lanes.sort_by_key(|(hash, _)| *hash);
    lanes.truncate(limit);
    Ok(lanes)
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::memory::MemoryStore;
    use crate::tables::QueueId;

    const SUB: SubId = SubId {
        queue: QueueId {
            namespace: 1,
            queue: 1,
        },
        sub: 1,
    };

    fn apply(store: &mut MemoryStore, version: u32, changes: &BTreeMap<u64, Option<Vec<u8>>>) {
        let mut lanes = LaneStore::default();
        let id = |lane: &u64| LaneId {
            sub: SUB,
            lane: *lane,
        };
        let old: Vec<_> = changes
            .keys()
            .map(|lane| lanes.get(store, id(lane)).unwrap())
            .collect();
        let changes = changes
            .iter()
            .zip(&old)
            .map(|((lane, new), old)| (id(lane), old.as_deref(), new.clone()));
        lanes
            .write(&mut Digested::open(store).unwrap(), version, changes)
            .unwrap();
    }

    fn changes() -> impl Strategy<Value = BTreeMap<u64, Option<Vec<u8>>>> {
        let length = prop_oneof![40 => 1..120_usize, 1 => 900..2600_usize];
        let lane = (length, any::<u8>()).prop_map(|(length, byte)| vec![byte; length]);
        let hash = (0..150_u64).prop_map(|hash| hash.wrapping_sub(20));
        (0.01..0.99).prop_flat_map(move |set| {
            btree_map(
                hash.clone(),
                proptest::option::weighted(set, lane.clone()),
                0..80,
            )
        })
    }

    proptest! {
        #[test]
        fn per_key_state_reads_back_correctly_when_written_in_mixed_storage_formats(entries in vec((3..=5_u32, changes()), 1..12)) {
            let mut store = MemoryStore::default();
            let mut model = BTreeMap::new();
            for (version, changes) in entries {
                apply(&mut store, version, &changes);
                model.extend(changes.into_iter().map(|(hash, lane)| (hash, lane.map(Bytes::from))));
                let mut lanes = LaneStore::default();
                for (lane, expected) in model.iter().rev() {
                    prop_assert_eq!(&lanes.get(&store, LaneId { sub: SUB, lane: *lane }).unwrap(), expected);
                }
                let all: Vec<_> = model.iter().filter_map(|(hash, lane)| Some((*hash, lane.clone()?))).collect();
                prop_assert_eq!(&list(&store, SUB, 7).unwrap()[..], &all[..all.len().min(7)]);
                prop_assert_eq!(list(&store, SUB, usize::MAX).unwrap(), all);
            }
        }
    }

    #[test]
    fn pages_of_per_key_state_split_as_keys_are_added_and_merge_as_they_are_removed() {
        let mut store = MemoryStore::default();
        apply(
            &mut store,
            PAGED_LANES,
            &(1..=6400).map(|hash| (hash, Some(vec![7; 5]))).collect(),
        );
        assert!(
            store
                .rows()
                .all(|(_, page)| page.len() <= lane_page::BYTES_MAX)
        );
        assert_eq!(store.rows().count(), 99);
        apply(
            &mut store,
            PAGED_LANES,
            &(1..=6400)
                .filter(|hash| hash % 50 != 0)
                .map(|hash| (hash, None))
                .collect(),
        );
        assert_eq!(store.rows().count(), 2);
        apply(
            &mut store,
            PAGED_LANES,
            &(1..=6400).map(|hash| (hash, None)).collect(),
        );
        assert_eq!(store.rows().count(), 0);
    }
}
