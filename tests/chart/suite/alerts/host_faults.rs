//! Injects and clears clock and disk faults on a running node.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Loaded before libc. A file that the test writes to says by how many seconds the clock is ahead, and how
/// many milliseconds a sync takes, or a write that is one. Nothing else is really synced: the time must not
/// depend on who else uses this disk.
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

/// Compiles that to `machine.so` in this directory. Whoever could build this test has a C compiler.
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

/// One of them.
pub struct Machine {
    variables: [(&'static str, PathBuf); 2],
    file: File,
}

impl Machine {
    /// A good one. The library is in `dir`.
    pub fn new(dir: &Path, name: &str) -> Self {
        let path = dir.join(format!("{name}.machine"));
        fs::write(&path, [0; 16]).expect("a file");
        let file = File::options().write(true).open(&path).expect("the file");
        Self {
            variables: [("LD_PRELOAD", dir.join("machine.so")), ("MACHINE", path)],
            file,
        }
    }

    /// The variables of a process that runs on it.
    pub fn variables(&self) -> [(&'static str, PathBuf); 2] {
        self.variables.clone()
    }

    /// From now on the clock is ahead by so much.
    pub fn clock_is_ahead(&self, seconds: i64) {
        self.file
            .write_all_at(&seconds.to_ne_bytes(), 0)
            .expect("the clock is set");
    }

    /// From now on a sync takes so long, also the one that is under way.
    pub fn sync_takes(&self, time: Duration) {
        let ms = i64::try_from(time.as_millis()).expect("a short time");
        self.file
            .write_all_at(&ms.to_ne_bytes(), 8)
            .expect("the disk is set");
    }
}
