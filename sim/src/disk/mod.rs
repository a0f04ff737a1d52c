//! Simulated disks, which track the data that would survive a power failure.
//!
//! Nodes write to real files, because LMDB needs them for mmap. Those files act as the page cache.
//! The simulator separately keeps each file's last synced contents and all later writes. An
//! `O_DSYNC` write is durable at once but flushes no other write. A file name is durable once its
//! directory is synced.

mod content;
mod crash;
mod image;
mod medium;

mod fault_settings;
pub mod oracle;
pub(crate) mod pages;
mod space;

pub(crate) use content::Bytes;
pub(crate) use fault_settings::{DiskFaults, Failure, Turn};
pub(crate) use image::Image;
pub use image::Loss;
pub(crate) use medium::Medium;
pub(crate) use space::Space;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::c_int;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use crate::interpose::Hook;

/// Counts of a disk's operations, for the trace and the report.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    /// The number of writes.
    pub writes: u64,
    /// The number of syncs.
    pub syncs: u64,
    /// Writes that were cut short because the disk was full.
    pub short_writes: u64,
    /// Bytes written.
    pub bytes: u64,
    /// Syncs that failed.
    pub failed_syncs: u64,
    /// Writes that were lost or misdirected.
    pub lies: u64,
}

/// All disks of the simulation.
#[derive(Default)]
pub(crate) struct Disks {
    by_root: RefCell<BTreeMap<PathBuf, Rc<RefCell<Medium>>>>,
}

impl Disks {
    /// Mounts a disk at `root`, which must be empty or restored from `image`.
    pub(crate) fn mount(
        &self,
        root: &Path,
        image: Option<&Image>,
    ) -> std::io::Result<Rc<RefCell<Medium>>> {
        let medium = Rc::new(RefCell::new(Medium::mount(root, image)?));
        self.by_root
            .borrow_mut()
            .insert(root.to_owned(), Rc::clone(&medium));
        Ok(medium)
    }

    /// Forgets a disk. Later writes below its root are not tracked.
    pub(crate) fn unmount(&self, root: &Path) {
        self.by_root.borrow_mut().remove(root);
    }

    fn medium_of(&self, fd: c_int) -> Option<Rc<RefCell<Medium>>> {
        let path = path_of(fd)?;
        let disks = self.by_root.try_borrow().ok()?;
        path.ancestors().find_map(|above| disks.get(above)).cloned()
    }
}

impl Hook for Disks {
    fn write(&self, fd: c_int, bytes: &[u8], offset: u64) -> Result<usize, c_int> {
        let Some(medium) = self.medium_of(fd) else {
            return Ok(bytes.len());
        };
        medium
            .try_borrow_mut()
            .map_or(Ok(bytes.len()), |mut medium| {
                medium.write(fd, bytes, offset)
            })
    }

    fn allocate(&self, fd: c_int, to: u64) -> Result<bool, c_int> {
        let Some(medium) = self.medium_of(fd) else {
            return Ok(false);
        };
        medium.try_borrow_mut().map_or(Ok(false), |mut medium| {
            medium.allocate(fd, to).map(|()| true)
        })
    }

    fn resize(&self, fd: c_int, len: u64) -> Result<(), c_int> {
        let Some(medium) = self.medium_of(fd) else {
            return Ok(());
        };
        medium
            .try_borrow_mut()
            .map_or(Ok(()), |mut medium| medium.resize(fd, len))
    }

    fn sync(&self, fd: c_int) -> Result<bool, c_int> {
        let Some(medium) = self.medium_of(fd) else {
            return Ok(false);
        };
        medium
            .try_borrow_mut()
            .map_or(Ok(()), |mut medium| medium.sync(fd))?;
        Ok(true)
    }
}

fn path_of(fd: c_int) -> Option<PathBuf> {
    let link = format!("/proc/self/fd/{fd}\0");
    let mut path = vec![0u8; 512];
    // Safety: both pointers refer to valid buffers. `link` is NUL-terminated, and `path` has the
    // given length.
    let len = unsafe { libc::readlink(link.as_ptr().cast(), path.as_mut_ptr().cast(), path.len()) };
    path.truncate(usize::try_from(len).ok()?);
    Some(PathBuf::from(std::ffi::OsString::from_vec(path)))
}
