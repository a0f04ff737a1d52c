//! The in-memory index of record locations: a few bytes for each record on disk.

use std::collections::VecDeque;

use super::head::Head;
use super::types::LogId;

/// A record's location and checksum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place {
    /// The segment's number.
    pub segment: u32,
    /// The offset in the segment.
    pub at: u32,
    /// The length, including the header.
    pub bytes: u32,
    /// The checksum in the record's header.
    pub checksum: u64,
}

/// Consecutive records from one leader, starting at index `from`.
#[derive(Debug, Clone, Copy)]
struct LeaderRun {
    from: u64,
    term: u64,
    node: u64,
}

/// The locations of the records on disk, which have consecutive indexes.
#[derive(Debug, Default)]
pub(crate) struct Index {
    start: u64,
    places: VecDeque<Place>,
    leader_runs: VecDeque<LeaderRun>,
}

impl Index {
    fn end(&self) -> u64 {
        self.start + self.places.len() as u64
    }

    /// Where the record at `index` is.
    pub fn get(&self, index: u64) -> Option<Place> {
        self.places
            .get(usize::try_from(index.checked_sub(self.start)?).ok()?)
            .copied()
    }

    /// The log id of the record at `index`.
    pub fn id(&self, index: u64) -> Option<LogId> {
        self.get(index)?;
        let after = self.leader_runs.partition_point(|run| run.from <= index);
        let LeaderRun { term, node, .. } = *self.leader_runs.get(after.checked_sub(1)?)?;
        Some(LogId { term, node, index })
    }

    /// The index and location of the first record.
    pub fn first(&self) -> Option<(u64, Place)> {
        self.places.front().map(|place| (self.start, *place))
    }

    /// The log id of the last record.
    pub fn last(&self) -> Option<LogId> {
        self.id(self.end().checked_sub(1)?)
    }

    /// The records in this segment, in order.
    pub fn records_in_segment(&self, segment: u32) -> impl Iterator<Item = (LogId, Place)> {
        let from = self.count_before_segment(segment);
        let to = self.count_before_segment(segment + 1);
        (from..to).filter_map(|nth| {
            let index = self.start + nth as u64;
            Some((self.id(index)?, self.get(index)?))
        })
    }

    /// How many records are in this segment.
    pub fn count_within(&self, segment: u32) -> u64 {
        (self.count_before_segment(segment + 1) - self.count_before_segment(segment)) as u64
    }

    fn count_before_segment(&self, segment: u32) -> usize {
        self.places.partition_point(|place| place.segment < segment)
    }

    /// The number of leading records that satisfy the predicate, which must hold only for a prefix.
    pub fn count_while(&self, predicate: impl Fn(&Place) -> bool) -> u64 {
        self.places.partition_point(predicate) as u64
    }

    /// Adds the location of a written record. Indexed records with the same or a later log index
    /// were truncated, so they are dropped. If the new record leaves a gap, all earlier records
    /// were purged, so they are dropped too.
    pub fn push(&mut self, id: LogId, place: Place) {
        if id.index > self.end() || id.index < self.start {
            self.clear();
        }
        self.truncate_from(id.index);
        if self.places.is_empty() {
            self.start = id.index;
        }
        if self
            .leader_runs
            .back()
            .is_none_or(|last| (last.term, last.node) != (id.term, id.node))
        {
            self.leader_runs.push_back(LeaderRun {
                from: id.index,
                term: id.term,
                node: id.node,
            });
        }
        self.places.push_back(place);
    }

    /// Drops the records that `head` shows as truncated or purged.
    pub fn trim_to_head(&mut self, head: &Head) {
        if !head.has_records() {
            return self.clear();
        }
        self.truncate_from(head.last.map_or(0, |last| last.index + 1));
        let purged = head
            .start
            .saturating_sub(self.start)
            .min(self.places.len() as u64);
        self.places.drain(..purged as usize);
        self.start += purged;
        while self
            .leader_runs
            .get(1)
            .is_some_and(|next| next.from <= self.start)
        {
            self.leader_runs.pop_front();
        }
    }

    /// Drops the records from `index` on.
    fn truncate_from(&mut self, index: u64) {
        self.places
            .truncate(index.saturating_sub(self.start) as usize);
        while self
            .leader_runs
            .back()
            .is_some_and(|last| last.from >= index)
        {
            self.leader_runs.pop_back();
        }
    }

    fn clear(&mut self) {
        self.places.clear();
        self.leader_runs.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(at: u32) -> Place {
        Place {
            segment: 1,
            at,
            bytes: 1,
            checksum: u64::from(at),
        }
    }

    fn id(term: u64, index: u64) -> LogId {
        LogId {
            term,
            node: term * 10,
            index,
        }
    }

    fn head(start: u64, last: Option<LogId>, purged: Option<LogId>) -> Head {
        Head {
            start,
            last,
            purged,
            ..Head::default()
        }
    }

    #[test]
    fn records_keep_their_leader_id_across_truncation_and_purge() {
        let mut index = Index::default();
        for at in 5..10 {
            index.push(id(1 + at / 8, at), place(at as u32));
        }
        assert_eq!(
            (index.id(7), index.id(8), index.id(10)),
            (Some(id(1, 7)), Some(id(2, 8)), None)
        );
        index.push(id(3, 7), place(70));
        assert_eq!(
            (index.last(), index.get(7), index.get(8)),
            (Some(id(3, 7)), Some(place(70)), None)
        );
        index.trim_to_head(&head(7, Some(id(3, 7)), Some(id(1, 6))));
        assert_eq!(
            (index.first(), index.id(6), index.id(7)),
            (Some((7, place(70))), None, Some(id(3, 7)))
        );
        index.push(id(3, 20), place(20));
        assert_eq!(
            (index.first(), index.last()),
            (Some((20, place(20))), Some(id(3, 20)))
        );
        index.trim_to_head(&head(21, Some(id(3, 20)), Some(id(3, 20))));
        assert_eq!((index.first(), index.last()), (None, None));
        index.push(id(4, 2), place(2));
        assert_eq!(
            (index.first(), index.last()),
            (Some((2, place(2))), Some(id(4, 2)))
        );
    }
}
