//! Invariant checks for message traces: the byte count matches the queue's counter, and rows have
//! no gaps.

use super::view::{View, ensure, failed, scan};
use crate::store::Read;
use crate::tables::row::{self, Traced};
use crate::tables::{Table, key};

pub(super) fn check(store: &impl Read, view: &View) -> Result<(), String> {
    for (id, queue) in &view.queues {
        let rows = scan(store, &key::of_queue(Table::Trace, *id))?;
        let mut bytes = 0;
        let count = rows.len() as u64;
        for (at, (key, value)) in (0..).zip(rows) {
            let number = key::last_u64(&key).map_err(failed)?;
            let expected = queue.traced_last.wrapping_add(1 + at).wrapping_sub(count);
            ensure(number == expected, || {
                format!("trace record {expected} of {id:?} has number {number}")
            })?;
            bytes += value.len() as u64;
            let _: Traced = row::decode(&key, value).map_err(failed)?;
        }
        let counted = queue.traced_bytes;
        ensure(bytes == counted, || {
            format!("the trace of {id:?} has {bytes} bytes, but its counter is {counted}")
        })?;
    }
    Ok(())
}
