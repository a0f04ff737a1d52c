//! Keeps only the most recently used segment files open, so that the number of descriptors does not
//! grow with the backlog.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

/// The limit on open segments, each of which uses up to two descriptors.
pub(super) const OPEN_SEGMENTS_MAX: usize = 16;

/// Device and inode.
pub(super) type FileId = (u64, u64);

/// The file descriptors of a segment. They can be closed at any time without losing data or a write
/// error, because all writes are synchronous.
#[derive(Debug)]
pub(super) struct Handles {
    pub id: FileId,
    pub file: File,
    /// A descriptor that bypasses the page cache, if the file system supports that.
    pub direct: Option<File>,
}

/// The open files of a log, the most recently used last. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct OpenFiles(Arc<Mutex<Vec<Arc<Handles>>>>);

impl OpenFiles {
    pub(super) fn open(&self, path: &Path) -> io::Result<Arc<Handles>> {
        let file = open_synchronous(path, 0)?;
        let metadata = file.metadata()?;
        let handles = Arc::new(Handles {
            id: (metadata.dev(), metadata.ino()),
            file,
            direct: open_direct(path),
        });
        let mut open = self.0.lock();
        if open.len() == OPEN_SEGMENTS_MAX {
            open.remove(0);
        }
        open.push(Arc::clone(&handles));
        Ok(handles)
    }

    /// Returns a file's descriptors, reopening the file if it was closed. Fails with `NotFound` if
    /// another file has replaced it.
    pub(super) fn get(&self, path: &Path, id: FileId) -> io::Result<Arc<Handles>> {
        {
            let mut open = self.0.lock();
            if let Some(at) = open.iter().rposition(|handles| handles.id == id) {
                open[at..].rotate_left(1);
                return Ok(Arc::clone(&open[open.len() - 1]));
            }
        }
        let handles = self.open(path)?;
        if handles.id != id {
            self.close(handles.id);
            return Err(io::Error::new(io::ErrorKind::NotFound, "it was replaced"));
        }
        Ok(handles)
    }

    /// Closes a file. Needed on deletion, because a deleted file keeps its disk space while it is
    /// open.
    pub(super) fn close(&self, id: FileId) {
        self.0.lock().retain(|handles| handles.id != id);
    }
}

pub(super) fn open_synchronous(path: &Path, flags: i32) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .custom_flags(libc::O_DSYNC | flags)
        .open(path)
}

/// Opens the file for direct I/O; `None` if that is unsupported.
fn open_direct(path: &Path) -> Option<File> {
    #[cfg(target_os = "linux")]
    return open_synchronous(path, libc::O_DIRECT).ok();
    #[cfg(not(target_os = "linux"))]
    return None;
}
