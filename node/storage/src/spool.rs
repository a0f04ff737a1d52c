//! A temporary file that holds many growing byte strings, such as messages that are still arriving.
//!
//! All strings share one file, so their number is not limited by file descriptors. The file has no
//! name and is never synced, so a crash leaves nothing behind.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

/// Disk space is freed in aligned groups of this many blocks. Freeing single blocks could take
/// minutes, and would delay all other reads and writes.
const HOLE_BLOCKS: u32 = 1024;

/// A temporary file that stores many growing byte strings in fixed-size blocks. All methods do
/// blocking I/O.
pub struct SpoolFile {
    directory: PathBuf,
    block_bytes: usize,
    /// `None` while nothing is stored.
    file: Option<File>,
    entries: BTreeMap<u64, Vec<u32>>,
    /// The unused blocks before `end`.
    free: BTreeSet<u32>,
    end: u32,
}

impl SpoolFile {
    /// Creates an empty spool. Its file is created in `directory` at the first append.
    pub fn new(directory: PathBuf, block_bytes: usize) -> Self {
        Self {
            directory,
            block_bytes,
            file: None,
            entries: BTreeMap::new(),
            free: BTreeSet::new(),
            end: 0,
        }
    }

    /// Appends whole blocks to the byte string `id`, which is created if necessary.
    ///
    /// # Errors
    /// The file cannot be created or written. The caller must then remove the byte string.
    pub fn append(&mut self, id: u64, mut data: &[u8]) -> io::Result<()> {
        let file = match self.file.take() {
            Some(file) => file,
            None => tempfile::tempfile_in(&self.directory)?,
        };
        let file = self.file.insert(file);
        let blocks = self.entries.entry(id).or_default();
        let first_new = blocks.len();
        // The lowest blocks are used first, so that the file can shrink.
        for _ in 0..data.len() / self.block_bytes {
            let block = self.free.pop_first().unwrap_or(self.end);
            self.end = self.end.max(block + 1);
            blocks.push(block);
        }
        for (offset, bytes) in extents(&blocks[first_new..], self.block_bytes) {
            let (part, rest) = data.split_at(bytes);
            file.write_all_at(part, offset)?;
            data = rest;
        }
        Ok(())
    }

    /// Appends the byte string `id` to `buffer`.
    ///
    /// # Errors
    /// There is no such byte string, or the file cannot be read.
    pub fn read(&self, id: u64, buffer: &mut Vec<u8>) -> io::Result<()> {
        let (Some(file), Some(blocks)) = (&self.file, self.entries.get(&id)) else {
            return Err(io::ErrorKind::NotFound.into());
        };
        for (offset, bytes) in extents(blocks, self.block_bytes) {
            let at = buffer.len();
            buffer.resize(at + bytes, 0);
            file.read_exact_at(&mut buffer[at..], offset)?;
        }
        Ok(())
    }

    /// Removes the byte string `id`, and shortens the file as far as possible.
    ///
    /// # Errors
    /// The file cannot be shortened. The byte string is removed anyway.
    pub fn remove(&mut self, id: u64) -> io::Result<()> {
        let blocks = self.entries.remove(&id).unwrap_or_default();
        self.free.extend(&blocks);
        let old_end = self.end;
        while self.end > 0 && self.free.remove(&(self.end - 1)) {
            self.end -= 1;
        }
        if self.entries.is_empty() {
            self.file = None;
        }
        let Some(file) = &self.file else {
            return Ok(());
        };
        let touched = BTreeSet::from_iter(blocks.iter().map(|block| block / HOLE_BLOCKS));
        let is_free = |hole: &u32| {
            let blocks = hole * HOLE_BLOCKS..(hole + 1) * HOLE_BLOCKS;
            self.free.range(blocks).count() == HOLE_BLOCKS as usize
        };
        let holes = Vec::from_iter(touched.into_iter().filter(is_free));
        for (offset, bytes) in extents(&holes, HOLE_BLOCKS as usize * self.block_bytes) {
            punch_hole(file, offset, bytes as u64);
        }
        if self.end < old_end {
            file.set_len(u64::from(self.end) * self.block_bytes as u64)?;
        }
        Ok(())
    }
}

/// Frees a range's disk space. Where that fails, the space is freed when the file shrinks.
fn punch_hole(file: &File, offset: u64, bytes: u64) {
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{FallocateFlags as Flags, fallocate};
        let _ = fallocate(file, Flags::PUNCH_HOLE | Flags::KEEP_SIZE, offset, bytes);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = (file, offset, bytes);
}

/// The offset and length of each run of consecutive blocks.
fn extents(blocks: &[u32], block_bytes: usize) -> impl Iterator<Item = (u64, usize)> {
    blocks
        .chunk_by(|block, next| block + 1 == *next)
        .map(move |run| {
            let offset = u64::from(run[0]) * block_bytes as u64;
            (offset, run.len() * block_bytes)
        })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BLOCK: usize = 4;

    #[test]
    #[cfg(target_os = "linux")]
    fn an_entry_at_the_end_of_the_file_does_not_pin_the_disk_space_before_it() {
        use std::os::unix::fs::MetadataExt as _;
        let directory = tempfile::tempdir().unwrap();
        let mut spool = SpoolFile::new(directory.path().into(), 4096);
        spool.append(1, &vec![1; 32 << 20]).unwrap();
        spool.append(2, &[2; 4096]).unwrap();
        spool.remove(1).unwrap();
        let sectors = spool.file.unwrap().metadata().unwrap().blocks();
        assert!(sectors * 512 < 4 << 20, "{sectors}");
    }

    proptest! {
        /// Each step is an id and a number of blocks to append to it. 0 blocks means remove the id.
        #[test]
        fn entries_keep_their_bytes_and_the_file_reuses_its_space(
            steps in prop::collection::vec((0..5u64, 0..4usize), 1..60),
        ) {
            let directory = tempfile::tempdir().unwrap();
            let mut spool = SpoolFile::new(directory.path().into(), BLOCK);
            let mut model = BTreeMap::<u64, Vec<u8>>::new();
            let mut peak = 0;
            for (nth, (id, blocks)) in steps.into_iter().enumerate() {
                if blocks == 0 {
                    model.remove(&id);
                    spool.remove(id).unwrap();
                } else {
                    let data = Vec::from_iter((0..blocks * BLOCK).map(|at| (nth * 7 + at) as u8));
                    spool.append(id, &data).unwrap();
                    model.entry(id).or_default().extend(data);
                }
                for (id, expected) in &model {
                    let mut found = Vec::new();
                    spool.read(*id, &mut found).unwrap();
                    prop_assert_eq!(&found, expected);
                }
                peak = peak.max(model.values().map(Vec::len).sum::<usize>() as u64);
                let size = spool.file.as_ref().map(|file| file.metadata().unwrap().len());
                let last = spool.entries.values().flatten().max();
                prop_assert_eq!(size, last.map(|last| u64::from(last + 1) * BLOCK as u64));
                prop_assert!(size <= Some(peak));
            }
            prop_assert_eq!(directory.path().read_dir().unwrap().count(), 0);
        }
    }
}
