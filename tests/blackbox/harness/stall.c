// Loaded before libc, this makes a disk hang or slow. Each sync hangs while the file $STALL_FILE exists, and takes
// $STALL_MS milliseconds longer. A write to a file with O_DSYNC counts as a sync, and takes $STALL_MS_PER_MIB
// longer for each MiB. With $NO_DIRECT, O_DIRECT is refused.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <unistd.h>
static void stall(void) {
    const char *file = getenv("STALL_FILE"), *ms = getenv("STALL_MS");
    while (file && access(file, F_OK) == 0) usleep(20000);
    if (ms) usleep(atoi(ms) * 1000);
}
int fdatasync(int fd) { static int (*next)(int); if (!next) next = dlsym(RTLD_NEXT, "fdatasync"); stall(); return next(fd); }
ssize_t pwrite64(int fd, const void *bytes, size_t len, off64_t at) {
    static ssize_t (*next)(int, const void *, size_t, off64_t);
    if (!next) next = dlsym(RTLD_NEXT, "pwrite64");
    if (fcntl(fd, F_GETFL) & O_DSYNC) {
        const char *ms = getenv("STALL_MS_PER_MIB");
        stall();
        if (ms) usleep(atoi(ms) * 1000 * (len >> 20));
    }
    return next(fd, bytes, len, at);
}
int fsync(int fd) { static int (*next)(int); if (!next) next = dlsym(RTLD_NEXT, "fsync"); stall(); return next(fd); }
int open64(const char *path, int flags, ...) {
    static int (*next)(const char *, int, ...);
    if (!next) next = dlsym(RTLD_NEXT, "open64");
    if (flags & O_DIRECT && getenv("NO_DIRECT")) return errno = EINVAL, -1;
    va_list rest;
    va_start(rest, flags);
    int mode = flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(rest, int) : 0;
    va_end(rest);
    return next(path, flags, mode);
}
