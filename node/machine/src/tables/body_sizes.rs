//! Reads and encodes the rows of [`Table::BodySizes`], which record the sizes of message bodies.
//! They hold running totals, so computing the size of any range reads at most two rows.

use bytes::{Buf as _, BufMut as _, Bytes};

use super::{QueueId, Table, key};
use crate::store::{Read, StoreError};

const HEAD_BYTES: usize = 8;
const TOTAL_BYTES: usize = 4;

/// Encodes the row for a chunk whose message bodies have these sizes. `before` is the total of the
/// queue's earlier rows.
pub(crate) fn encode(before: u64, sizes: &[u32]) -> Bytes {
    let mut row = before.to_be_bytes().to_vec();
    let mut total = 0u32;
    for size in sizes {
        total = total.saturating_add(*size);
        row.put_u32(total);
    }
    row.into()
}

struct Sizes {
    first: u64,
    row: Bytes,
}

impl Sizes {
    fn of(found: Option<(Bytes, Bytes)>) -> Result<Option<Self>, StoreError> {
        let Some((key, row)) = found else {
            return Ok(None);
        };
        if row.len() < HEAD_BYTES {
            return Err(StoreError("a record of body sizes is too short".into()));
        }
        Ok(Some(Self {
            first: key::last_u64(&key)?,
            row,
        }))
    }

    fn end(&self) -> u64 {
        self.first + ((self.row.len() - HEAD_BYTES) / TOTAL_BYTES) as u64
    }

    /// The total size of the queue's message bodies before a position.
    fn total_before(&self, position: u64) -> u64 {
        let own = match (position.clamp(self.first, self.end()) - self.first) as usize {
            0 => 0,
            count => (&self.row[HEAD_BYTES + (count - 1) * TOTAL_BYTES..]).get_u32(),
        };
        (&self.row[..]).get_u64() + u64::from(own)
    }
}

/// Size of the bodies of the stored messages `from..to`. Messages published before the queue had a
/// limit on ready messages count as 0.
pub(crate) fn sum_range(
    rows: &impl Read,
    queue: QueueId,
    from: u64,
    to: u64,
) -> Result<u64, StoreError> {
    let all = key::of_queue(Table::BodySizes, queue);
    let last = Sizes::of(rows.last(&all, &key::body_sizes(queue, to))?)?;
    let Some(last) = last.filter(|last| from < to && last.end() > from) else {
        return Ok(0);
    };
    if last.first <= from {
        return Ok(last.total_before(to) - last.total_before(from));
    }
    let start = key::body_sizes(queue, from);
    let first = match Sizes::of(rows.last(&all, &start)?)?.filter(|row| row.end() > from) {
        None => Sizes::of(rows.first(&start, &all.end())?)?,
        holding => holding,
    };
    Ok(last
        .total_before(to)
        .saturating_sub(first.map_or(0, |first| first.total_before(from))))
}
