//! Tracks the durable bytes and the unsynced writes of one simulated file.

use crate::seed::Rng;

/// The unit that a disk writes atomically.
pub(super) const SECTOR: usize = 512;

/// A change that no sync has covered yet.
#[derive(Debug, Clone)]
pub(super) enum Change {
    /// Writes bytes at an offset.
    Put(u64, Vec<u8>),
    /// Sets the file's length.
    Resize(u64),
}

/// A file's contents: `bytes`, padded with zeros up to `len`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Bytes {
    /// The data, up to the last byte that was ever written.
    pub(crate) bytes: Vec<u8>,
    /// Length of the file.
    pub(crate) len: u64,
}

impl Bytes {
    pub(super) fn put(&mut self, offset: u64, bytes: &[u8]) {
        let from = offset as usize;
        let to = offset as usize + bytes.len();
        if self.bytes.len() < to {
            self.bytes.resize(to, 0);
        }
        self.bytes[from..to].copy_from_slice(bytes);
        self.len = self.len.max(to as u64);
    }

    pub(crate) fn resize(&mut self, len: u64) {
        self.bytes.truncate(len as usize);
        self.len = len;
    }

    fn apply_change(&mut self, change: &Change) {
        match change {
            Change::Put(offset, bytes) => self.put(*offset, bytes),
            Change::Resize(len) => self.resize(*len),
        }
    }
}

/// A file's durable bytes and unsynced writes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Content {
    pub(super) durable: Bytes,
    pub(super) pending: Vec<Change>,
    /// The end of the highest write so far. Copying the file can stop there.
    pub(super) extent: u64,
}

impl Content {
    /// Creates a file whose contents are all durable.
    pub(super) fn from_durable(durable: Bytes) -> Self {
        Content {
            extent: durable.bytes.len() as u64,
            durable,
            pending: Vec::new(),
        }
    }

    /// Makes the pending changes durable, as a successful sync does.
    pub(super) fn sync(&mut self) {
        for change in std::mem::take(&mut self.pending) {
            self.durable.apply_change(&change);
        }
    }

    /// The file's contents after a power loss that keeps, loses or tears each pending write. A
    /// resize is either kept or lost.
    pub(super) fn after_power_loss(&self, rng: &mut Rng) -> Bytes {
        let mut file = self.durable.clone();
        for change in &self.pending {
            match (rng.below(4), change) {
                (0, _) => {}
                (1, Change::Put(offset, bytes)) => {
                    for (i, sector) in bytes.chunks(SECTOR).enumerate() {
                        if rng.percent(50) {
                            file.put(offset + (i * SECTOR) as u64, sector);
                        }
                    }
                }
                (_, change) => file.apply_change(change),
            }
        }
        file
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sector_of_a_torn_file_is_either_old_or_new() {
        let mut content = Content::default();
        content.pending.push(Change::Put(0, vec![1; 4 * SECTOR]));
        content.sync();
        content.pending.push(Change::Put(0, vec![2; 4 * SECTOR]));
        let mut mixed = 0;
        let mut old = 0;
        let mut new = 0;
        for seed in 0..100 {
            let file = content.after_power_loss(&mut Rng::new(seed, "torn"));
            let sectors: Vec<u8> = file.bytes.chunks(SECTOR).map(|s| s[0]).collect();
            assert!(
                file.bytes
                    .chunks(SECTOR)
                    .all(|s| s.iter().all(|b| *b == s[0])),
                "within a sector: {sectors:?}"
            );
            match (sectors.contains(&1), sectors.contains(&2)) {
                (true, true) => mixed += 1,
                (true, false) => old += 1,
                _ => new += 1,
            }
        }
        assert!(mixed > 0 && old > 0 && new > 0, "{mixed} {old} {new}");
    }

    #[test]
    fn file_is_zero_padded_to_its_length() {
        let mut file = Bytes::default();
        file.resize(1 << 40);
        assert_eq!((file.bytes.len(), file.len), (0, 1 << 40));
        file.put(10, b"abc");
        assert_eq!((file.bytes.len(), file.len), (13, 1 << 40));
        file.resize(11);
        assert_eq!(
            (file.bytes.as_slice(), file.len),
            (&b"\0\0\0\0\0\0\0\0\0\0a"[..], 11)
        );
    }
}
