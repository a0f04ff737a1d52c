//! Caches the key ranges that were found empty while applying entries, so that they are not scanned
//! again.
//!
//! A queue's rows are added at one end and removed at the other, and a removed row remains as a
//! tombstone until the next flush. Each search for the first row would have to skip all these
//! tombstones, at quadratic total cost. A read therefore records the range that it skipped, and the
//! next read starts after it. Inserting a row into a range splits the range. The cache affects only
//! performance.

use std::collections::BTreeMap;

use super::key::Key;

/// The minimum number of tombstones in a cached range. A range with fewer is as quick to scan as to
/// cache. Tests cache every range.
const TOMBSTONES_MIN: usize = if cfg!(test) { 1 } else { 16 };
/// The cache is cleared when it would exceed this many ranges.
const GAPS_MAX: usize = 1024;

/// Disjoint, non-adjacent key ranges `from <= key < to` that contain no rows.
#[derive(Default)]
pub(crate) struct Gaps(BTreeMap<Key, Key>);

impl Gaps {
    /// The end of the empty range that contains `from`, if any.
    pub fn after(&self, from: &[u8]) -> Option<Key> {
        let (_, to) = self.0.range(..=Key::new(from)).next_back()?;
        (*from < **to).then(|| to.clone())
    }

    /// The start of the empty range that contains the keys just below `to`, if any.
    pub fn before(&self, to: &[u8]) -> Option<Key> {
        let (from, end) = self.0.range(..Key::new(to)).next_back()?;
        (*to <= **end).then(|| from.clone())
    }

    /// Caches that `from..to` has no rows, if a scan skipped enough tombstones (`dead`) in it.
    pub fn record_empty_range(&mut self, dead: usize, from: &[u8], to: &[u8]) {
        if dead < TOMBSTONES_MIN || from >= to {
            return;
        }
        let mut from = Key::new(from);
        let mut to = Key::new(to);
        // Merge overlapping and adjacent ranges.
        while let Some((other, end)) = self.0.range(..=&to).next_back()
            && *end >= from
        {
            let other = other.clone();
            if let Some(end) = self.0.remove(&other) {
                from = from.min(other);
                to = to.max(end);
            }
        }
        if self.0.len() >= GAPS_MAX {
            self.0.clear();
        }
        self.0.insert(from, to);
    }

    /// Splits the cached empty range that contains `key`, because a row is inserted there.
    pub fn split_at_key(&mut self, key: &[u8]) {
        let key = Key::new(key);
        let Some((from, to)) = self
            .0
            .range(..=&key)
            .next_back()
            .filter(|(_, to)| key < **to)
        else {
            return;
        };
        let from = from.clone();
        let to = to.clone();
        self.0.remove(&from);
        let next = successor_key(&key);
        if from < key {
            self.0.insert(from, key);
        }
        if next < to {
            self.0.insert(next, to);
        }
    }

    /// Clears the cache, after the state was replaced.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

/// The smallest key greater than `key`.
pub(crate) fn successor_key(key: &[u8]) -> Key {
    Key::new(&[key, &[0]].concat())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[derive(Debug, Clone)]
    enum Op {
        Put(u8),
        Remove(u8),
        First(u8, u8),
        Last(u8, u8),
    }

    fn ops() -> impl Strategy<Value = Vec<Op>> {
        let key = 0u8..40;
        let op = prop_oneof![
            3 => key.clone().prop_map(Op::Put),
            4 => key.clone().prop_map(Op::Remove),
            3 => (key.clone(), key.clone()).prop_map(|(a, b)| Op::First(a, b)),
            3 => (key.clone(), key).prop_map(|(a, b)| Op::Last(a, b)),
        ];
        prop::collection::vec(op, 1..120)
    }

    /// The invariant: no cached range contains a row, and the ranges are non-empty and never touch.
    fn invariant_holds(gaps: &Gaps, rows: &BTreeSet<u8>) -> bool {
        let covered = |row: &u8| gaps.after(&[*row]).is_some();
        let apart = gaps
            .0
            .iter()
            .zip(gaps.0.iter().skip(1))
            .all(|((_, end), (next, _))| end < next);
        !rows.iter().any(covered) && apart && gaps.0.iter().all(|(from, to)| from < to)
    }

    proptest! {
        #[test]
        fn cache_of_empty_key_ranges_never_hides_an_existing_row(ops in ops()) {
            let mut gaps = Gaps::default();
            let mut rows = BTreeSet::new();
            let mut gone = BTreeSet::new();
            for op in ops {
                match op {
                    Op::Put(key) => {
                        rows.insert(key);
                        gone.remove(&key);
                        gaps.split_at_key(&[key]);
                    }
                    Op::Remove(key) => {
                        rows.remove(&key);
                        gone.insert(key);
                    }
                    Op::First(from, to) if from < to => {
                        let begin = gaps.after(&[from]).map_or(from, |key| key[0].min(to));
                        let expected = rows.range(from..to).next().copied();
                        prop_assert_eq!(rows.range(begin..to).next().copied(), expected);
                        let end = expected.unwrap_or(to);
                        gaps.record_empty_range(gone.range(begin..end.max(begin)).count(), &[begin], &[end]);
                    }
                    Op::Last(from, to) if from < to => {
                        let end = gaps.before(&[to]).map_or(to, |key| (key[0] + u8::from(key.len() > 1)).max(from));
                        let expected = rows.range(from..to).next_back().copied();
                        prop_assert_eq!(rows.range(from..end).next_back().copied(), expected);
                        let begin = expected.map_or(from, |key| key + 1);
                        gaps.record_empty_range(gone.range(begin.min(end)..end).count(), &[begin], &[end]);
                    }
                    Op::First(..) | Op::Last(..) => {}
                }
                prop_assert!(invariant_holds(&gaps, &rows), "{:?} {:?}", gaps.0, rows);
            }
        }
    }

    #[test]
    fn cached_empty_key_ranges_merge_when_adjacent_and_split_on_insert() {
        let mut gaps = Gaps::default();
        gaps.record_empty_range(9, b"b", b"f");
        assert_eq!(
            (gaps.after(b"a"), gaps.after(b"b"), gaps.after(b"f")),
            (None, Some(Key::new(b"f")), None)
        );
        assert_eq!(
            (gaps.before(b"g"), gaps.before(b"f"), gaps.before(b"b")),
            (None, Some(Key::new(b"b")), None)
        );
        gaps.record_empty_range(9, b"f", b"h");
        assert_eq!(gaps.after(b"c"), Some(Key::new(b"h")));
        gaps.record_empty_range(0, b"m", b"n");
        assert_eq!(gaps.after(b"m"), None, "there was nothing to step over");
        gaps.split_at_key(b"d");
        assert_eq!(
            (gaps.after(b"c"), gaps.after(b"d"), gaps.after(b"e")),
            (Some(Key::new(b"d")), None, Some(Key::new(b"h")))
        );
        gaps.clear();
        assert_eq!(gaps.after(b"c"), None);
    }
}
