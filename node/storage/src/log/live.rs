//! The set of segments that hold live records.

use std::collections::VecDeque;
use std::sync::Arc;

use super::index::Place;
use super::segment::{BLOCK, Segment};

/// The segments that hold unpurged records. Their numbers are consecutive and never reused.
#[derive(Debug, Default)]
pub(crate) struct Live {
    /// The first segment's number.
    first: u32,
    segments: VecDeque<(Arc<Segment>, u64)>,
    /// The offset of the next batch in the last segment.
    at: u64,
}

impl Live {
    /// Adds `segment` as the last one, so that the next batch goes to its start. Returns its
    /// number.
    pub fn push(&mut self, segment: Arc<Segment>) -> u32 {
        let before = self
            .segments
            .back()
            .map_or(0, |(last, base)| base + last.len);
        self.segments.push_back((segment, before));
        self.at = 0;
        self.last_number()
    }

    /// Removes the last segment if no batch was written to it. A segment's number is stored only in
    /// its batches, so recovery would see an empty segment as a gap in the numbering.
    pub fn pop_empty(&mut self) -> Option<Arc<Segment>> {
        if self.at == 0 {
            self.segments.pop_back().map(|(segment, _)| segment)
        } else {
            None
        }
    }

    /// An empty set whose first segment will get this number.
    pub fn begin(number: u32) -> Live {
        Live {
            first: number,
            ..Live::default()
        }
    }

    /// Sets the offset of the next batch in the last segment.
    pub fn set_write_offset(&mut self, at: u64) {
        self.at = at;
    }

    /// The offset of the next batch in the last segment.
    pub fn write_offset(&self) -> u64 {
        self.at
    }

    /// The last segment's number.
    pub fn last_number(&self) -> u32 {
        self.first + self.segments.len().saturating_sub(1) as u32
    }

    /// The last segment, to which batches are written.
    pub fn last(&self) -> Option<&Arc<Segment>> {
        self.segments.back().map(|(segment, _)| segment)
    }

    /// The segment with this number; `None` if it was released.
    pub fn get(&self, number: u32) -> Option<&Arc<Segment>> {
        self.segments
            .get(number.checked_sub(self.first)? as usize)
            .map(|(segment, _)| segment)
    }

    /// Removes and returns the segments before `number`.
    pub fn release(&mut self, number: u32) -> Vec<Arc<Segment>> {
        let gone = number
            .saturating_sub(self.first)
            .min(self.segments.len() as u32);
        self.first += gone;
        self.segments
            .drain(..gone as usize)
            .map(|(segment, _)| segment)
            .collect()
    }

    /// The total size of the live segments.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|(segment, _)| segment.len).sum()
    }

    /// The disk space used from this record's block to the end of the log.
    pub fn bytes_from(&self, place: &Place) -> u64 {
        let base = |number: u32| {
            let found = number
                .checked_sub(self.first)
                .and_then(|at| self.segments.get(at as usize));
            found.map_or(0, |(_, base)| *base)
        };
        let end = base(self.last_number()) + self.at;
        end.saturating_sub(base(place.segment) + u64::from(place.at) / BLOCK * BLOCK)
    }
}
