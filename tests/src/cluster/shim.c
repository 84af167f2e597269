/* Loaded before the C library of a node under test: it injects disk faults, and moves the wall clock.
 *
 * The test changes `struct control` in a mapped file while the node runs. The monotonic clocks are left alone, as a
 * machine's are when an administrator or a bad NTP server sets the time. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <limits.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* In the order of `DiskOp` in shim.rs. */
enum op { TABLE_READ, TABLE_WRITE, TABLE_SYNC, LOG_READ, LOG_WRITE, LOG_SYNC, BODY_READ, OPS };
enum { HANG = -1, FAIL = -2 };

static volatile struct control {
    int64_t sync_delay_us, clock_offset_s, pwrite_delay_us;
    /* HANG, FAIL, or a delay in microseconds. */
    int64_t fault[OPS];
    /* Number of calls that met a fault. */
    int64_t hits[OPS];
} calm, *control = &calm;

/* A first part of the life of the process goes by before it is there; it is short, and calm. */
__attribute__((constructor)) static void begin(void)
{
    const char *path = getenv("MAILROOK_TEST_SHIM");
    int fd = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (fd < 0)
        return;
    void *at = mmap(NULL, sizeof calm, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (at != MAP_FAILED)
        control = at;
    close(fd);
}

static int applies_to(enum op op, int fd)
{
    char link[32], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0)
        return 0;
    if (op == BODY_READ)
        return !fnmatch("*.blob", path, 0) || !fnmatch("*/storage/m.*", path, 0);
    if (op >= LOG_READ)
        return !fnmatch("*.raftlog", path, 0) || !fnmatch("*.rewrite", path, 0);
    return !fnmatch("*.sst", path, 0) || !fnmatch("*.blob", path, 0);
}

/* Injects the fault of `op`, if there is one. Returns true, with errno set, if the call must fail. */
static int inject(enum op op, int fd)
{
    if (!control->fault[op] || !applies_to(op, fd))
        return 0;
    __atomic_fetch_add(&control->hits[op], 1, __ATOMIC_RELAXED);
    int64_t fault;
    while ((fault = control->fault[op]) == HANG)
        usleep(20000);
    if (fault > 0)
        usleep((useconds_t)fault);
    if (fault == FAIL)
        errno = EIO;
    return fault == FAIL;
}

static int inject_sync(int fd)
{
    if (control->sync_delay_us > 0)
        usleep((useconds_t)control->sync_delay_us);
    return inject(TABLE_SYNC, fd) || inject(LOG_SYNC, fd);
}

int fsync(int fd)
{
    return inject_sync(fd) ? -1 : (int)syscall(SYS_fsync, fd);
}

int fdatasync(int fd)
{
    return inject_sync(fd) ? -1 : (int)syscall(SYS_fdatasync, fd);
}

int sync_file_range(int fd, off64_t offset, off64_t count, unsigned int flags)
{
    return inject_sync(fd) ? -1 : (int)syscall(SYS_sync_file_range, fd, offset, count, flags);
}

ssize_t write(int fd, const void *bytes, size_t count)
{
    return inject(TABLE_WRITE, fd) ? -1 : syscall(SYS_write, fd, bytes, count);
}

ssize_t pwrite(int fd, const void *bytes, size_t count, off_t offset)
{
    if (control->pwrite_delay_us > 0)
        usleep((useconds_t)control->pwrite_delay_us);
    return inject(LOG_WRITE, fd) ? -1 : syscall(SYS_pwrite64, fd, bytes, count, offset);
}

ssize_t pread64(int fd, void *bytes, size_t count, off64_t offset)
{
    if (inject(TABLE_READ, fd) || inject(BODY_READ, fd) || inject(LOG_READ, fd))
        return -1;
    return syscall(SYS_pread64, fd, bytes, count, offset);
}

ssize_t pread(int fd, void *bytes, size_t count, off_t offset)
{
    return pread64(fd, bytes, count, offset);
}

int clock_gettime(clockid_t clock, struct timespec *at)
{
    static int (*real)(clockid_t, struct timespec *);
    if (!real)
        real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(clock, at);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        at->tv_sec += control->clock_offset_s;
    return result;
}

time_t time(time_t *at)
{
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (at)
        *at = now.tv_sec;
    return now.tv_sec;
}

int gettimeofday(struct timeval *restrict at, void *restrict zone)
{
    struct timespec now;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &now);
    at->tv_sec = now.tv_sec;
    at->tv_usec = now.tv_nsec / 1000;
    return 0;
}
