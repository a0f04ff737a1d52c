//! The set of segments that hold live records.

use std::collections::VecDeque;
use std::sync::Arc;

use super::index::Place;
use super::segment::{BLOCK, Segment};

/// See the module. Their numbers follow each other; each number is used once.
#[derive(Debug, Default)]
pub(crate) struct Live {
    /// Number of the first.
    first: u32,
    segments: VecDeque<(Arc<Segment>, u64)>,
    /// Where the next batch goes in the last one.
    at: u64,
}

impl Live {
    /// The log goes on in this segment, at its beginning. Returns its number.
    pub fn push(&mut self, segment: Arc<Segment>) -> u32 {
        let before = self
            .segments
            .back()
            .map_or(0, |(last, base)| base + last.len);
        self.segments.push_back((segment, before));
        self.at = 0;
        self.last_number()
    }

    /// Takes out the last one if no batch could be written to it: its number would be missing on disk.
    pub fn pop_empty(&mut self) -> Option<Arc<Segment>> {
        if self.at == 0 {
            self.segments.pop_back().map(|(segment, _)| segment)
        } else {
            None
        }
    }

    /// The first one gets this number, where there is none yet.
    pub fn begin(number: u32) -> Live {
        Live {
            first: number,
            ..Live::default()
        }
    }

    /// So much of the last one is written.
    pub fn set_at(&mut self, at: u64) {
        self.at = at;
    }

    /// Where the next batch goes in the last one.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// Number of the last one.
    pub fn last_number(&self) -> u32 {
        self.first + self.segments.len().saturating_sub(1) as u32
    }

    /// The last one, to which batches are written.
    pub fn last(&self) -> Option<&Arc<Segment>> {
        self.segments.back().map(|(segment, _)| segment)
    }

    /// The one with this number; `None` if it was let go.
    pub fn get(&self, number: u32) -> Option<&Arc<Segment>> {
        self.segments
            .get(number.checked_sub(self.first)? as usize)
            .map(|(segment, _)| segment)
    }

    /// Takes out those before this number.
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

    /// Bytes of all of them.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|(segment, _)| segment.len).sum()
    }

    /// Bytes from the block of this place to the end of what is written: what they take on disk.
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
