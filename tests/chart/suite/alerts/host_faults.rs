//! Injects and clears clock and disk faults on a running node.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The C source of an `LD_PRELOAD` library that fakes clock skew and slow syncs. It reads the clock
/// offset in seconds and the sync latency in milliseconds from a file that the test writes. The
/// latency also applies to `O_DSYNC` writes. Sync calls never reach the real disk, so that other
/// programs' disk use cannot affect the timing.
const SOURCE: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>
static volatile int64_t *machine;
__attribute__((constructor)) static void begin(void) {
    machine = mmap(0, 16, PROT_READ, MAP_SHARED, open(getenv("MACHINE"), O_RDONLY), 0);
    if (machine == MAP_FAILED) abort();
}
int clock_gettime(clockid_t id, struct timespec *now) {
    static int (*next)(clockid_t, struct timespec *);
    if (!next) next = dlsym(RTLD_NEXT, "clock_gettime");
    int result = next(id, now);
    if (id == CLOCK_REALTIME && machine) now->tv_sec += machine[0];
    return result;
}
static int stored(void) {
    for (int64_t ms = 0; ms < machine[1]; ms += 10) usleep(10000);
    return 0;
}
int fdatasync(int fd) { return stored(); }
int fsync(int fd) { return stored(); }
ssize_t pwrite64(int fd, const void *bytes, size_t len, off64_t at) {
    static ssize_t (*next)(int, const void *, size_t, off64_t);
    if (!next) next = dlsym(RTLD_NEXT, "pwrite64");
    if (fcntl(fd, F_GETFL) & O_DSYNC) stored();
    return next(fd, bytes, len, at);
}
"#;

/// Compiles `SOURCE` to `machine.so` in this directory. Building this test already requires a C
/// compiler.
pub fn build(dir: &Path) {
    let source = dir.join("machine.c");
    fs::write(&source, SOURCE).expect("a file");
    let mut cc = Command::new("cc");
    let built = cc
        .args(["-shared", "-fPIC", "-o"])
        .arg(dir.join("machine.so"))
        .arg(source)
        .output();
    let built = built.expect("a C compiler");
    assert!(
        built.status.success(),
        "{}",
        String::from_utf8_lossy(&built.stderr)
    );
}

/// The simulated clock and disk of one node's host.
pub struct Machine {
    variables: [(&'static str, PathBuf); 2],
    file: File,
}

impl Machine {
    /// A host without faults. The library must be in `dir`.
    pub fn new(dir: &Path, name: &str) -> Self {
        let path = dir.join(format!("{name}.machine"));
        fs::write(&path, [0; 16]).expect("a file");
        let file = File::options().write(true).open(&path).expect("the file");
        Self {
            variables: [("LD_PRELOAD", dir.join("machine.so")), ("MACHINE", path)],
            file,
        }
    }

    /// The environment variables that subject a process to this host's faults.
    pub fn variables(&self) -> [(&'static str, PathBuf); 2] {
        self.variables.clone()
    }

    /// Sets the clock's offset from real time.
    pub fn set_clock_offset(&self, seconds: i64) {
        self.file
            .write_all_at(&seconds.to_ne_bytes(), 0)
            .expect("the clock is set");
    }

    /// Sets the latency of syncs, including one in progress.
    pub fn set_sync_latency(&self, time: Duration) {
        let ms = i64::try_from(time.as_millis()).expect("a short time");
        self.file
            .write_all_at(&ms.to_ne_bytes(), 8)
            .expect("the disk is set");
    }
}
