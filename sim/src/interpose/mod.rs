//! Intercepts libc calls for time, randomness and file writes, to make the simulation
//! deterministic.
//!
//! Dependencies such as `HashMap`, `rand`, h2 and LMDB call libc directly. A binary overrides those
//! functions, for both Rust and C code, by invoking the [`interpose!`](crate::interpose!) macro;
//! linking this library is not enough. Only the thread that called [`arm`] gets simulated results.

mod clock;
mod files;
mod heap;
mod random;
mod raw;

pub use clock::clock_gettime;
pub use files::{fallocate64, fdatasync, fsync, ftruncate64, pwrite64, write, writev};
pub use random::{getentropy, getrandom};

pub(crate) use random::draw_count as drawn;

pub(crate) use clock::{EPOCH_S, elapsed, real_now, set_elapsed};
pub(crate) use files::{Hook, bypass_hook, set_hook};
pub(crate) use heap::heap_bytes;

use std::cell::Cell;

thread_local! {
    static ARMED: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn is_armed() -> bool {
    ARMED.get()
}

/// The binary does not invoke [`interpose!`](crate::interpose!).
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "this program uses the system's clock and randomness: add `quorate_sim::interpose!();` to its \
     main file"
)]
pub struct NotInterposed;

/// Switches this thread to simulated time and to randomness derived from `seed`. Call it once,
/// before the thread uses any randomness.
///
/// # Errors
/// [`NotInterposed`] if the binary does not invoke [`interpose!`](crate::interpose!).
pub fn arm(seed: u64) -> Result<(), NotInterposed> {
    random::seed(seed);
    ARMED.set(true);
    let mut probe = [0u8; 8];
    let asked = random::draw_count();
    // Safety: the length is that of the buffer.
    unsafe { libc::getrandom(probe.as_mut_ptr().cast(), probe.len(), 0) };
    if random::draw_count() == asked {
        ARMED.set(false);
        return Err(NotInterposed);
    }
    random::seed(seed);
    Ok(())
}

/// Runs `work` on a new thread. Hash map keys and random generators are seeded once per thread, so
/// a run on a reused thread would not be reproducible.
///
/// # Panics
/// If `work` panics or the thread cannot be spawned.
#[allow(clippy::disallowed_methods)] // the one thread of a simulation
pub(crate) fn on_a_fresh_thread<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| match scope.spawn(work).join() {
        Ok(done) => done,
        Err(panic) => std::panic::resume_unwind(panic),
    })
}

/// Overrides the libc functions for time, randomness and file writes so that the simulator controls
/// them. Invoke it once, in the binary's main file.
#[macro_export]
macro_rules! interpose {
    () => {
        #[doc(hidden)]
        mod __quorate_interposed {
            use ::std::ffi::{c_int, c_void};

            #[unsafe(no_mangle)]
            unsafe extern "C" fn getrandom(buffer: *mut c_void, len: usize, flags: u32) -> isize {
                unsafe { $crate::interpose::getrandom(buffer, len, flags) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn getentropy(buffer: *mut c_void, len: usize) -> c_int {
                unsafe { $crate::interpose::getentropy(buffer, len) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut c_void) -> c_int {
                unsafe { $crate::interpose::clock_gettime(clock, time) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn write(fd: c_int, bytes: *const c_void, len: usize) -> isize {
                unsafe { $crate::interpose::write(fd, bytes, len) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn pwrite(
                fd: c_int,
                bytes: *const c_void,
                len: usize,
                offset: i64,
            ) -> isize {
                unsafe { $crate::interpose::pwrite64(fd, bytes, len, offset) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn pwrite64(
                fd: c_int,
                bytes: *const c_void,
                len: usize,
                offset: i64,
            ) -> isize {
                unsafe { $crate::interpose::pwrite64(fd, bytes, len, offset) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn writev(fd: c_int, parts: *const c_void, count: c_int) -> isize {
                unsafe { $crate::interpose::writev(fd, parts, count) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn ftruncate(fd: c_int, len: i64) -> c_int {
                unsafe { $crate::interpose::ftruncate64(fd, len) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn ftruncate64(fd: c_int, len: i64) -> c_int {
                unsafe { $crate::interpose::ftruncate64(fd, len) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn fallocate(fd: c_int, mode: c_int, offset: i64, len: i64) -> c_int {
                unsafe { $crate::interpose::fallocate64(fd, mode, offset, len) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn fallocate64(
                fd: c_int,
                mode: c_int,
                offset: i64,
                len: i64,
            ) -> c_int {
                unsafe { $crate::interpose::fallocate64(fd, mode, offset, len) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn fsync(fd: c_int) -> c_int {
                unsafe { $crate::interpose::fsync(fd) }
            }
            #[unsafe(no_mangle)]
            unsafe extern "C" fn fdatasync(fd: c_int) -> c_int {
                unsafe { $crate::interpose::fdatasync(fd) }
            }
        }
    };
}
