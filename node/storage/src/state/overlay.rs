//! Recent writes and deletes of the state, held in memory until they are flushed to disk.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::key::Key;
use super::row::Value;

/// Values below this size are copied out of their log entry. A long-lived row would otherwise keep
/// the whole entry in memory, and an entry can be hundreds of times larger than the value.
const COPY_BELOW: usize = 16 << 10;
/// The approximate memory overhead of one row, for the tree and the value's buffer.
const ROW_COST: u64 = 128;

/// Writes and deletes that are not on disk yet, in key order.
#[derive(Default)]
pub(crate) struct Overlay {
    rows: BTreeMap<Key, Option<Value>>,
    cost: u64,
    in_log: u64,
}

impl Overlay {
    /// The overlay's approximate memory use, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        self.cost
    }

    /// The total size of the message bodies in the log that this overlay's rows reference.
    pub fn in_log(&self) -> u64 {
        self.in_log
    }

    /// The change at `key`, if any: a value, or `None` for a tombstone.
    pub fn get(&self, key: &Key) -> Option<&Option<Value>> {
        self.rows.get(key)
    }

    /// Records a write, or a delete if `value` is `None`. A small value is copied, so that it does
    /// not keep its whole log entry in memory.
    pub fn set(&mut self, key: &[u8], value: Option<Value>) {
        let value = value.map(detach_from_entry);
        self.add_row_size(key.len(), value.as_ref());
        if let Some(old) = self.rows.insert(Key::new(key), value) {
            self.subtract_row_size(key.len(), old.as_ref());
        }
    }

    /// Applies the changes of `newer`. `needless` has one flag per change, set for deletes that
    /// need no tombstone because no older level has the key.
    pub fn merge_newer(&mut self, newer: Overlay, needless: &[bool]) {
        for ((key, value), needless) in newer.rows.into_iter().zip(needless) {
            let key_bytes = key.len();
            let old = if *needless {
                self.rows.remove(&key)
            } else {
                self.add_row_size(key_bytes, value.as_ref());
                self.rows.insert(key, value)
            };
            if let Some(old) = old {
                self.subtract_row_size(key_bytes, old.as_ref());
            }
        }
    }

    /// The changes from `key` on, ascending. The caller checks the upper bound itself, because a
    /// bounded range would cost a second search of the tree.
    pub fn from(&self, key: &Key) -> impl Iterator<Item = (&Key, &Option<Value>)> {
        self.rows.range(key..)
    }

    /// The changes below `key`, descending.
    pub fn below(&self, key: &Key) -> impl Iterator<Item = (&Key, &Option<Value>)> {
        self.rows.range(..key).rev()
    }

    /// All changes in order.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, &Option<Value>)> {
        self.rows.iter()
    }

    fn add_row_size(&mut self, key_bytes: usize, value: Option<&Value>) {
        let (cost, in_log) = row_sizes(key_bytes, value);
        self.cost += cost;
        self.in_log += in_log;
    }

    fn subtract_row_size(&mut self, key_bytes: usize, value: Option<&Value>) {
        let (cost, in_log) = row_sizes(key_bytes, value);
        self.cost -= cost;
        self.in_log -= in_log;
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

/// A row's memory cost and the size of its body in the log, in bytes.
fn row_sizes(key_bytes: usize, value: Option<&Value>) -> (u64, u64) {
    let (inline, in_log) = match value {
        None => (0, 0),
        Some(Value::Inline(bytes)) => (bytes.len() as u64, 0),
        Some(Value::InLog(place)) => (0, u64::from(place.len)),
    };
    (ROW_COST + key_bytes as u64 + inline, in_log)
}

fn detach_from_entry(value: Value) -> Value {
    match value {
        Value::Inline(v) if v.len() < COPY_BELOW && !v.is_unique() => {
            Value::Inline(Bytes::copy_from_slice(&v))
        }
        value => value,
    }
}
