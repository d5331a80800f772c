/* An LD_PRELOAD wrapper that delays, holds and counts the calls of fsync and fdatasync. It does not see writes to files
 * that are opened with O_SYNC or O_DSYNC, nor flushes through io_uring.
 *
 * FLUSH_DELAY_US adds that many microseconds to each call, plus the kernel's timer slack.
 *
 * FLUSH_CONTROL is a directory. For a flushed file in a directory called NAME, the call appends the file's name to
 * $FLUSH_CONTROL/NAME.log, if that exists. It then blocks while $FLUSH_CONTROL/NAME.hold exists. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { HOLD_POLL_US = 1000 };

static int (*real_fsync)(int), (*real_fdatasync)(int);
static long delay_us;
static char *control;

/* The variables are copied, because Redis overwrites its environment with the process title. */
__attribute__((constructor)) static void initialize(void) {
    const char *delay = getenv("FLUSH_DELAY_US"), *directory = getenv("FLUSH_CONTROL");
    real_fsync = dlsym(RTLD_NEXT, "fsync");
    real_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
    delay_us = delay ? atol(delay) : 0;
    control = directory ? strdup(directory) : NULL;
}

static void sleep_us(long us) {
    struct timespec left = {.tv_sec = us / 1000000, .tv_nsec = us % 1000000 * 1000};
    while (nanosleep(&left, &left) && errno == EINTR) {}
}

/* Removes the last component from a path, and returns it. */
static const char *pop(char *path) {
    char *slash = strrchr(path, '/');
    if (!slash) return "";
    *slash = 0;
    return slash + 1;
}

static void log_and_hold(int fd) {
    char path[PATH_MAX], flushed[PATH_MAX] = {0};
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    if (readlink(path, flushed, sizeof flushed - 1) < 0) return;
    const char *file = pop(flushed);
    const char *name = pop(flushed);
    snprintf(path, sizeof path, "%s/%s.log", control, name);
    int log = open(path, O_WRONLY | O_APPEND | O_CLOEXEC);
    if (log >= 0) {
        dprintf(log, "%s\n", file);
        close(log);
    }
    snprintf(path, sizeof path, "%s/%s.hold", control, name);
    while (!access(path, F_OK)) sleep_us(HOLD_POLL_US);
}

static int flush(int (*real)(int), int fd) {
    if (control) log_and_hold(fd);
    if (delay_us > 0) sleep_us(delay_us);
    return real(fd);
}

int fsync(int fd) { return flush(real_fsync, fd); }

int fdatasync(int fd) { return flush(real_fdatasync, fd); }
