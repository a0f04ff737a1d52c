//! The files that a simulated disk holds after a crash, from which its node restarts.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::Hasher as _;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use twox_hash::XxHash3_64;

use super::content::{Bytes, Content};
use super::pages;

/// What a crash loses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// Only the process dies, so all writes survive.
    Nothing,
    /// The power fails, and all unsynced writes are lost.
    Unsynced,
    /// The power fails, and each unsynced write is lost, kept, or kept in only some sectors.
    Torn,
}

/// A file of an [`Image`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Saved {
    /// What a program would read.
    pub(crate) visible: Bytes,
    /// The file's durable contents. They may lag `visible` after a process crash, because the page
    /// cache survives such a crash.
    pub(super) content: Content,
}

/// Files by their path below the root.
#[derive(Debug, Clone, Default)]
pub(crate) struct Image {
    pub(crate) files: BTreeMap<PathBuf, Saved>,
    pub(super) dirs: Vec<PathBuf>,
}

impl Image {
    /// Writes the files below `root`.
    pub(crate) fn restore(&self, root: &Path) -> io::Result<()> {
        fs::create_dir_all(root)?;
        for dir in &self.dirs {
            fs::create_dir_all(root.join(dir))?;
        }
        for (path, saved) in &self.files {
            let mut file = File::create(root.join(path))?;
            file.write_all(&saved.visible.bytes)?;
            file.set_len(saved.visible.len)?;
        }
        Ok(())
    }

    /// Deletes a directory and its contents.
    pub(crate) fn remove_dir(&mut self, dir: &Path) {
        self.files.retain(|path, _| !path.starts_with(dir));
        self.dirs.retain(|path| !path.starts_with(dir));
    }

    /// Corrupts a file by applying `how`. Returns `false` if the file does not exist.
    pub(crate) fn damage(&mut self, path: &Path, how: impl FnOnce(&mut Bytes)) -> bool {
        let Some(saved) = self.files.get_mut(path) else {
            return false;
        };
        how(&mut saved.visible);
        saved.content = Content::from_durable(saved.visible.clone());
        true
    }

    /// Hashes the contents. In an LMDB file, only the stored values are hashed. The rest of a page
    /// may hold nondeterministic leftovers from memory.
    pub(crate) fn hash(&self) -> u64 {
        let mut hash = XxHash3_64::new();
        for (path, saved) in &self.files {
            hash.write(path.as_os_str().as_encoded_bytes());
            hash.write(&saved.visible.len.to_le_bytes());
            let bytes = &saved.visible.bytes;
            if path.extension().is_some_and(|e| e == "mdb") {
                pages::value_ranges(bytes)
                    .into_iter()
                    .for_each(|value| hash.write(&bytes[value]));
            } else {
                hash.write(bytes);
            }
        }
        hash.finish()
    }
}

/// Reads the first `extent` bytes of a file, and its length. The rest of the file must be zeros.
pub(super) fn read(path: &Path, extent: u64) -> io::Result<Bytes> {
    let file = File::open(path)?;
    let len = file.metadata()?.len();
    let mut bytes = Vec::new();
    file.take(extent).read_to_end(&mut bytes)?;
    Ok(Bytes { bytes, len })
}
