//! One simulated disk: tracks writes and syncs to its files and injects I/O faults.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ffi::{OsString, c_int};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::content::{Change, Content, SECTOR};
use super::crash::{self, Inode, Synced, list_entries};
use super::fault_settings::{BATCH, BLOCK, DiskFaults, Failure};
use super::{Image, Loss, Space, Work, image, pages, path_of};
use crate::seed::Rng;

/// One disk, from mount to crash.
pub(crate) struct Medium {
    pub(crate) root: PathBuf,
    pub(super) files: BTreeMap<Inode, Content>,
    /// How many deleted files were given a new inode number because a new file reused their old
    /// one.
    renumbered: u64,
    /// Each directory's entries as of its last sync.
    pub(super) names: BTreeMap<Inode, BTreeMap<OsString, Inode>>,
    pub(crate) trouble: DiskFaults,
    pub(crate) work: Work,
    /// Set once the power is off. Later writes are discarded, and the host may send nothing.
    pub(crate) dead: Arc<AtomicBool>,
    /// The disk's free space.
    pub(crate) space: Arc<Space>,
    /// What the power failure lost, if there was one.
    lost: Option<Loss>,
    /// The last log batch, if the drive acknowledged it without writing it.
    withheld: Option<(Inode, Change)>,
    image: Option<Image>,
    rng: Rng,
}

impl Medium {
    pub(super) fn mount(root: &Path, image: Option<&Image>) -> io::Result<Self> {
        let mut medium = Medium {
            root: root.to_owned(),
            files: BTreeMap::new(),
            renumbered: 0,
            names: BTreeMap::new(),
            trouble: DiskFaults::default(),
            work: Work::default(),
            dead: Arc::default(),
            space: Arc::default(),
            lost: None,
            withheld: None,
            image: None,
            rng: Rng::new(0, "medium"),
        };
        for (path, saved) in image.iter().flat_map(|image| &image.files) {
            medium
                .files
                .insert(fs::metadata(root.join(path))?.ino(), saved.content.clone());
        }
        medium.register_existing(root)?;
        Ok(medium)
    }

    /// Sets the generator that drives this disk's faults.
    pub(crate) fn reseed(&mut self, rng: Rng) {
        self.rng = rng;
    }

    /// Registers a directory's contents as durable, except for files that are already tracked.
    fn register_existing(&mut self, dir: &Path) -> io::Result<()> {
        let names = list_entries(dir)?;
        for name in names.keys() {
            let path = dir.join(name);
            let meta = fs::symlink_metadata(&path)?;
            if meta.is_dir() {
                self.register_existing(&path)?;
            } else if let Entry::Vacant(file) = self.files.entry(meta.ino()) {
                file.insert(Content::from_durable(image::read(&path, meta.len())?));
            }
        }
        self.names.insert(fs::metadata(dir)?.ino(), names);
        Ok(())
    }

    fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }

    /// The number of writes and syncs so far.
    pub(crate) fn ops(&self) -> u64 {
        self.work.writes + self.work.syncs
    }

    /// Call before a disk operation. Returns an error if the power is off or is due to fail now.
    /// Without the error, the dead process would spend its last tick acting as if the write had
    /// succeeded.
    fn before_op(&mut self) -> Result<(), c_int> {
        self.before_write(false)
    }

    fn before_write(&mut self, is_batch: bool) -> Result<(), c_int> {
        if let Some(failure) = self.trouble.failure
            && failure.is_due_at(self.ops(), is_batch)
        {
            self.lose_power(failure.loss);
        }
        if self.is_dead() {
            Err(libc::EIO)
        } else {
            Ok(())
        }
    }

    /// Call after a disk operation has been counted, to cut the power if a failure is due now. The
    /// crash image is taken later, because the write reaches the real file only after this returns.
    /// No other write is accepted in between.
    fn after_op(&mut self) {
        if let Some(Failure {
            op,
            after: true,
            loss,
        }) = self.trouble.failure
            && self.ops() > op
            && !self.is_dead()
        {
            self.lost = Some(loss);
            self.dead.store(true, Ordering::Relaxed);
        }
    }

    /// Cuts the power: takes the crash image and rejects all later operations.
    pub(crate) fn lose_power(&mut self, loss: Loss) {
        if !self.is_dead() {
            self.lost = Some(loss);
            self.dead.store(true, Ordering::Relaxed);
            self.capture_crash_image(loss);
        }
    }

    fn capture_crash_image(&mut self, loss: Loss) {
        if let Some((inode, Change::Put(offset, bytes))) = self.withheld.take() {
            self.files
                .entry(inode)
                .or_default()
                .durable
                .put(offset, &bytes);
        }
        let mut rng = self.rng.fork();
        let synced = Synced {
            files: &self.files,
            names: &self.names,
        };
        self.image = crash::take_image(&self.root, synced, loss, &mut rng).ok();
    }

    /// What the power failure lost, or `None` if the power is on.
    pub(crate) fn power_loss(&self) -> Option<Loss> {
        self.lost
    }

    /// Takes the files that survived the power failure.
    pub(crate) fn take_image(&mut self) -> Option<Image> {
        if let (Some(loss), None) = (self.lost, &self.image) {
            self.capture_crash_image(loss);
        }
        self.image.take()
    }

    fn content(&mut self, fd: c_int, stat: &libc::stat) -> &mut Content {
        // Detect a file that was truncated when opened, or a new file that reuses a freed inode
        // number.
        let is_new = stat.st_size == 0
            && self
                .files
                .get(&stat.st_ino)
                .is_some_and(|file| file.extent > 0);
        if is_new || self.names.contains_key(&stat.st_ino) {
            self.preserve_deleted(fd, stat.st_ino);
        }
        self.files.entry(stat.st_ino).or_default()
    }

    /// Keeps the record of a deleted file whose inode number the new file `fd` has reused. If the
    /// deletion is not durable yet, the deleted file must reappear after a power failure. A real
    /// file system would not reuse the number so early, so the deleted file gets a new one.
    fn preserve_deleted(&mut self, fd: c_int, inode: Inode) {
        self.renumber(
            path_of(fd)
                .and_then(|path| path.file_name().map(OsString::from))
                .as_ref(),
            inode,
        );
    }

    /// Gives a fresh inode number to the file or directory that had `inode`. `now` is the name of
    /// the file that has reused `inode`; directory entries with that name keep the number.
    fn renumber(&mut self, now: Option<&OsString>, inode: Inode) {
        let number = Inode::MAX - self.renumbered;
        self.renumbered += 1;
        let file = self.files.remove(&inode);
        let names = self.names.remove(&inode);
        for (_, one) in self
            .names
            .values_mut()
            .flatten()
            .filter(|(name, _)| Some(*name) != now)
        {
            if *one == inode {
                *one = number;
            }
        }
        self.files.extend(file.map(|file| (number, file)));
        self.names.extend(names.map(|names| (number, names)));
    }

    /// Makes a directory's entries durable. Also records which entries are subdirectories, so that
    /// a removed subdirectory reappears as a directory after a power failure.
    fn sync_directory_entries(&mut self, dir: &Path, number: Inode) {
        let Ok(names) = list_entries(dir) else { return };
        for (name, &inode) in names.iter().filter(|(name, _)| dir.join(name).is_dir()) {
            if self.files.contains_key(&inode) {
                self.renumber(Some(name), inode);
            }
            self.names.entry(inode).or_default();
        }
        self.names.insert(number, names);
    }

    /// Records a write, and returns how many bytes were accepted.
    pub(super) fn write(&mut self, fd: c_int, bytes: &[u8], offset: u64) -> Result<usize, c_int> {
        // Safety: takes no pointer.
        let through = unsafe { libc::fcntl(fd, libc::F_GETFL) } & libc::O_DSYNC != 0;
        let is_batch = through && bytes.starts_with(BATCH);
        // Assert that log batches are aligned. A real disk would reject an unaligned `O_DIRECT`
        // write, and the log would then silently fall back to the page cache.
        let is_aligned =
            (bytes.as_ptr().addr() | bytes.len() | offset as usize).is_multiple_of(4096);
        assert!(
            !is_batch || is_aligned,
            "a batch of {} bytes at {offset} is not aligned",
            bytes.len()
        );
        if through && self.will_tear_next_write(is_batch) {
            self.tear_write(fd, bytes, offset);
        }
        self.before_write(is_batch)?;
        self.work.writes += 1;
        let Some(stat) = stat(fd) else {
            return Ok(bytes.len());
        };
        if through && std::mem::take(&mut self.trouble.fail_sync) {
            self.work.failed_syncs += 1;
            return Err(libc::EIO);
        }
        let held = if self.space.is_thin() {
            self.content(fd, &stat).extent
        } else {
            stat.st_size as u64
        };
        let len = self.space.charge_write(offset, bytes.len() as u64, held) as usize;
        if len == 0 && !bytes.is_empty() {
            return Err(libc::ENOSPC);
        }
        self.work.short_writes += u64::from(len < bytes.len());
        let bytes = &bytes[..len];
        self.work.bytes += len as u64;
        let changes = match (self.trouble.has_write_faults(), through) {
            (_, true) if self.trouble.take_lost_write(bytes, offset) => Vec::new(),
            (false, true) if bytes.starts_with(BATCH) => {
                self.withheld = None;
                vec![Change::Put(offset, bytes.to_vec())]
            }
            (true, true) if bytes.starts_with(BATCH) => {
                self.withhold_log_batch(&stat, bytes, offset)
            }
            (true, false) => self.corrupt_write(&stat, bytes, offset),
            _ => vec![Change::Put(offset, bytes.to_vec())],
        };
        let content = self.content(fd, &stat);
        content.extent = content.extent.max(offset + bytes.len() as u64);
        for change in changes {
            match change {
                Change::Put(offset, bytes) if through => content.durable.put(offset, &bytes),
                change => content.pending.push(change),
            }
        }
        self.after_op();
        Ok(len)
    }

    /// Whether the power fails in the middle of this write.
    fn will_tear_next_write(&self, is_batch: bool) -> bool {
        let fails = |failure: Failure| {
            failure.loss == Loss::Torn && failure.is_due_at(self.ops(), is_batch)
        };
        !self.is_dead() && self.trouble.failure.is_some_and(fails)
    }

    /// Tears a synchronous write during a power failure. Any of its sectors within the file's
    /// durable length may survive.
    fn tear_write(&mut self, fd: c_int, bytes: &[u8], offset: u64) {
        let Some(stat) = stat(fd) else { return };
        let content = self.content(fd, &stat);
        let whole = content
            .durable
            .len
            .saturating_sub(offset)
            .min(bytes.len() as u64) as usize;
        content.extent = content.extent.max(offset + whole as u64);
        let sectors = bytes[..whole]
            .chunks(SECTOR)
            .zip((offset..).step_by(SECTOR));
        content
            .pending
            .extend(sectors.map(|(sector, at)| Change::Put(at, sector.to_vec())));
    }

    /// Returns what actually reaches the disk when a write is lost or misdirected. In an LMDB page,
    /// everything but the values is written correctly.
    fn corrupt_write(&mut self, stat: &libc::stat, bytes: &[u8], offset: u64) -> Vec<Change> {
        let whole = || Change::Put(offset, bytes.to_vec());
        let is_lmdb = stat.st_size as usize > 2 * 4096;
        let lost = match is_lmdb {
            true => pages::values_in_write(bytes),
            false => std::iter::once(0..bytes.len()).collect(),
        };
        if lost.is_empty() {
            return vec![whole()];
        }
        let file = &self.files.entry(stat.st_ino).or_default().durable;
        let mut changes = Vec::new();
        if is_lmdb {
            let mut page = bytes.to_vec();
            for value in &lost {
                for at in value.clone() {
                    page[at] = file.bytes.get(offset as usize + at).copied().unwrap_or(0);
                }
            }
            changes.push(Change::Put(offset, page));
        }
        if self.trouble.lose_writes > 0 {
            self.trouble.lose_writes -= 1;
            self.work.lies += 1;
            return changes;
        }
        let elsewhere = pages::value_ranges(&file.bytes);
        if elsewhere.is_empty() {
            return vec![whole()];
        }
        self.trouble.misdirect_writes -= 1;
        self.work.lies += 1;
        let from = &lost[0];
        let to = elsewhere[self.rng.below(elsewhere.len() as u64) as usize].clone();
        let len = from.len().min(to.len());
        changes.push(Change::Put(
            to.start as u64,
            bytes[from.start..from.start + len].to_vec(),
        ));
        changes
    }

    /// Returns what actually reaches the disk when a log batch is lost or misdirected. Also
    /// remembers the batch, and writes it after all if the power fails before another batch
    /// follows. A node cannot detect the loss of its last batch, so the simulator must not inject
    /// that fault.
    fn withhold_log_batch(&mut self, stat: &libc::stat, bytes: &[u8], offset: u64) -> Vec<Change> {
        self.work.lies += 1;
        self.withheld = Some((stat.st_ino, Change::Put(offset, bytes.to_vec())));
        if self.trouble.lose_writes > 0 {
            self.trouble.lose_writes -= 1;
            return Vec::new();
        }
        self.trouble.misdirect_writes -= 1;
        let elsewhere = self.rng.below(offset / BLOCK + 1) * BLOCK;
        vec![Change::Put(elsewhere, bytes.to_vec())]
    }

    pub(super) fn resize(&mut self, fd: c_int, len: u64) -> Result<(), c_int> {
        self.before_op()?;
        self.work.writes += 1;
        let Some(stat) = stat(fd) else { return Ok(()) };
        if self.space.left_bytes() == 0 && len > stat.st_size as u64 {
            return Err(libc::ENOSPC);
        }
        let content = self.content(fd, &stat);
        content.extent = content.extent.min(len);
        content.pending.push(Change::Resize(len));
        self.after_op();
        Ok(())
    }

    /// Preallocates the file up to offset `to`. Does nothing if it is already that long.
    pub(super) fn allocate(&mut self, fd: c_int, to: u64) -> Result<(), c_int> {
        let Some(stat) = stat(fd).filter(|stat| to > stat.st_size as u64) else {
            return Ok(());
        };
        self.before_op()?;
        self.work.writes += 1;
        if !self.space.is_thin() && !self.space.take(to - stat.st_size as u64) {
            return Err(libc::ENOSPC);
        }
        self.content(fd, &stat).pending.push(Change::Resize(to));
        self.after_op();
        Ok(())
    }

    pub(super) fn sync(&mut self, fd: c_int) -> Result<(), c_int> {
        self.before_op()?;
        self.work.syncs += 1;
        let Some(stat) = stat(fd) else { return Ok(()) };
        let fails = std::mem::take(&mut self.trouble.fail_sync);
        self.work.failed_syncs += u64::from(fails);
        if stat.st_mode & libc::S_IFMT == libc::S_IFDIR {
            if self.files.contains_key(&stat.st_ino) {
                self.preserve_deleted(fd, stat.st_ino);
            }
            if fails {
                return Err(libc::EIO);
            }
            if let Some(dir) = path_of(fd) {
                self.sync_directory_entries(&dir, stat.st_ino);
            }
        } else {
            let content = self.content(fd, &stat);
            if fails {
                // After a failed sync, dirty pages are marked clean and never written. Only changes
                // of the file's length survive, because the file system journals them.
                content
                    .pending
                    .retain(|change| matches!(change, Change::Resize(_)));
                return Err(libc::EIO);
            }
            content.sync();
        }
        self.after_op();
        Ok(())
    }

    /// Simulates bit rot: overwrites bytes both on the disk and in the page cache. Returns `false`
    /// if the file does not exist.
    pub(crate) fn inject_bit_rot(&mut self, path: &Path, at: u64, bytes: &[u8]) -> bool {
        use std::os::unix::fs::FileExt;
        let done = crate::interpose::bypass_hook(|| {
            let file = fs::File::options().write(true).open(self.root.join(path))?;
            file.write_all_at(bytes, at)?;
            Ok::<Inode, io::Error>(file.metadata()?.ino())
        });
        let Ok(inode) = done else { return false };
        let content = self.files.entry(inode).or_default();
        content.extent = content.extent.max(at + bytes.len() as u64);
        if content.durable.bytes.len() as u64 >= at + bytes.len() as u64 {
            content.durable.put(at, bytes);
        }
        true
    }

    /// Reads a file as a program would see it.
    pub(crate) fn read_file(&self, path: &Path) -> Option<Vec<u8>> {
        let path = self.root.join(path);
        let content = self.files.get(&fs::metadata(&path).ok()?.ino())?;
        Some(image::read(&path, content.extent).ok()?.bytes)
    }
}

fn stat(fd: c_int) -> Option<libc::stat> {
    let mut stat = std::mem::MaybeUninit::<libc::stat>::uninit();
    // Safety: the pointer is to a `stat`, which is initialized if the call succeeded.
    unsafe { (libc::fstat(fd, stat.as_mut_ptr()) == 0).then(|| stat.assume_init()) }
}
