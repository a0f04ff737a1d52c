//! Intercepts file writes and syncs, and reports them to the simulated disks before executing them.

use std::cell::{Cell, RefCell};
use std::ffi::{c_int, c_void};
use std::rc::Rc;

use super::{is_armed, raw};

/// Observes the simulation thread's file operations. An error is the errno that the caller
/// receives.
pub(crate) trait Hook {
    /// Called before a write. Returns how many of the bytes to write.
    fn write(&self, fd: c_int, bytes: &[u8], offset: u64) -> Result<usize, c_int>;

    /// Called before preallocating up to offset `to`. Returns `true` if it is enough to extend the
    /// real file, without allocating space for it.
    fn allocate(&self, fd: c_int, to: u64) -> Result<bool, c_int>;

    /// Called before a resize.
    fn resize(&self, fd: c_int, len: u64) -> Result<(), c_int>;

    /// Called before a sync. Returns `true` if the real sync can be skipped.
    fn sync(&self, fd: c_int) -> Result<bool, c_int>;
}

thread_local! {
    static HOOK: RefCell<Option<Rc<dyn Hook>>> = const { RefCell::new(None) };
    static IS_BYPASSED: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` with its file operations hidden from the simulated disks.
pub(crate) fn bypass_hook<T>(work: impl FnOnce() -> T) -> T {
    let before = IS_BYPASSED.replace(true);
    let result = work();
    IS_BYPASSED.set(before);
    result
}

pub(crate) fn set_hook(hook: Option<Rc<dyn Hook>>) {
    HOOK.with_borrow_mut(|slot| *slot = hook);
}

fn hook() -> Option<Rc<dyn Hook>> {
    if !is_armed() || IS_BYPASSED.try_with(Cell::get).unwrap_or(true) {
        return None;
    }
    HOOK.try_with(|slot| slot.try_borrow().ok()?.clone())
        .ok()
        .flatten()
}

fn current_offset(fd: c_int) -> u64 {
    // Safety: takes no pointer.
    unsafe { libc::lseek(fd, 0, libc::SEEK_CUR) }.max(0) as u64
}

/// Asks the hook how many bytes to write. Returns `None` if the write fails.
unsafe fn accepted_len(fd: c_int, bytes: *const c_void, len: usize, offset: u64) -> Option<usize> {
    let Some(hook) = hook() else { return Some(len) };
    // Safety: the caller upholds this function's contract.
    let bytes = unsafe { std::slice::from_raw_parts(bytes.cast::<u8>(), len) };
    hook.write(fd, bytes, offset).map_err(raw::set_errno).ok()
}

/// # Safety
/// As write(2).
pub unsafe fn write(fd: c_int, bytes: *const c_void, len: usize) -> isize {
    // Safety: the caller upholds this function's contract, which covers both calls.
    unsafe {
        let asked = if fd > 2 && is_armed() {
            accepted_len(fd, bytes, len, current_offset(fd))
        } else {
            Some(len)
        };
        asked.map_or(-1, |len| raw::write(fd, bytes, len))
    }
}

/// # Safety
/// As pwrite(2).
pub unsafe fn pwrite64(fd: c_int, bytes: *const c_void, len: usize, offset: i64) -> isize {
    // Safety: the caller upholds this function's contract, which covers both calls.
    unsafe {
        accepted_len(fd, bytes, len, offset.max(0) as u64)
            .map_or(-1, |len| raw::pwrite(fd, bytes, len, offset))
    }
}

/// # Safety
/// As writev(2).
pub unsafe fn writev(fd: c_int, parts: *const c_void, count: c_int) -> isize {
    // Safety: the caller upholds this function's contract, which covers the whole block.
    unsafe {
        if fd <= 2 || !is_armed() || hook().is_none() {
            return raw::writev(fd, parts, count);
        }
        let each = std::slice::from_raw_parts(parts.cast::<libc::iovec>(), count.max(0) as usize);
        let start = current_offset(fd);
        let mut done = 0;
        let mut written = Vec::with_capacity(each.len());
        for part in each {
            match accepted_len(fd, part.iov_base, part.iov_len, start + done) {
                None if done == 0 => return -1,
                None => break,
                Some(len) => {
                    written.push(libc::iovec {
                        iov_base: part.iov_base,
                        iov_len: len,
                    });
                    done += len as u64;
                    if len < part.iov_len {
                        break;
                    }
                }
            }
        }
        raw::writev(fd, written.as_ptr().cast(), written.len() as c_int)
    }
}

/// # Safety
/// As ftruncate(2).
pub unsafe fn ftruncate64(fd: c_int, len: i64) -> c_int {
    if let Some(hook) = hook()
        && let Err(errno) = hook.resize(fd, len.max(0) as u64)
    {
        raw::set_errno(errno);
        return -1;
    }
    raw::ftruncate(fd, len)
}

/// # Safety
/// As fallocate(2).
pub unsafe fn fallocate64(fd: c_int, mode: c_int, offset: i64, len: i64) -> c_int {
    let to = offset.max(0) as u64 + len.max(0) as u64;
    match hook()
        .filter(|_| mode == 0)
        .map(|hook| hook.allocate(fd, to))
    {
        None | Some(Ok(false)) => raw::fallocate(fd, mode, offset, len),
        Some(Ok(true)) => extend_sparse(fd, to),
        Some(Err(errno)) => {
            raw::set_errno(errno);
            -1
        }
    }
}

/// Extends a file without allocating space. The simulation's real files then take up only the space
/// that was written.
fn extend_sparse(fd: c_int, to: u64) -> c_int {
    let mut stat = std::mem::MaybeUninit::<libc::stat>::uninit();
    // Safety: the pointer is to a `stat`, which is initialized if the call succeeded.
    let size = unsafe {
        if libc::fstat(fd, stat.as_mut_ptr()) == 0 {
            stat.assume_init().st_size
        } else {
            return -1;
        }
    };
    if size as u64 >= to {
        0
    } else {
        raw::ftruncate(fd, to as i64)
    }
}

fn sync(fd: c_int, system: fn(c_int) -> c_int) -> c_int {
    match hook().map(|hook| hook.sync(fd)) {
        None | Some(Ok(false)) => system(fd),
        Some(Ok(true)) => 0,
        Some(Err(errno)) => {
            raw::set_errno(errno);
            -1
        }
    }
}

/// # Safety
/// As fsync(2).
pub unsafe fn fsync(fd: c_int) -> c_int {
    sync(fd, raw::fsync)
}

/// # Safety
/// As fdatasync(2).
pub unsafe fn fdatasync(fd: c_int) -> c_int {
    sync(fd, raw::fdatasync)
}
