// Measures each iteration of a node's event loop. The node calls uv_metrics_idle_time once in each
// iteration (cluster/loop_lag.c). loop_probe.py preloads this library, so it also works with
// released programs.
//
// The unit is nanoseconds of processor time. With COUNT_CALLS, it is calls of strcmp, strlen and
// memcmp instead. Every lookup, sort, and encoding of a record makes such calls, and their number
// does not depend on the machine or its load.
#ifndef _GNU_SOURCE
#define _GNU_SOURCE
#endif
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>
#include <uv.h>

// The content of the file NL_LOOP_PROBE/PID.
struct results {
    _Atomic uint64_t longest;  // the reader sets it back to 0
    _Atomic uint64_t total;
};

#define THREAD_LOCAL static __thread __attribute__((tls_model("initial-exec")))
#define NEXT(function)                                \
    static typeof(function) *next;                    \
    if (next == NULL) {                               \
        *(void **)&next = dlsym(RTLD_NEXT, __func__); \
    }

THREAD_LOCAL struct results *results;  // only set in the main thread of a node
static uint64_t iteration_began;

#ifdef COUNT_CALLS
THREAD_LOCAL uint64_t calls;

static uint64_t read_meter(void) {
    return calls;
}

int strcmp(const char *a, const char *b) {
    NEXT(strcmp)
    calls++;
    return next(a, b);
}

size_t strlen(const char *text) {
    NEXT(strlen)
    calls++;
    return next(text);
}

int memcmp(const void *a, const void *b, size_t size) {
    NEXT(memcmp)
    calls++;
    return next(a, b, size);
}
#else
static uint64_t read_meter(void) {
    struct timespec now;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
}
#endif

__attribute__((constructor)) static void open_results(void) {
    const char *directory = getenv("NL_LOOP_PROBE");
    char path[PATH_MAX];
    if (directory == NULL || strcmp(program_invocation_short_name, "nodelinkd") != 0) {
        return;
    }
    snprintf(path, sizeof path, "%s/%d", directory, getpid());
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || ftruncate(fd, sizeof *results) != 0) {
        abort();
    }
    results = mmap(NULL, sizeof *results, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (results == MAP_FAILED) {
        abort();
    }
    close(fd);
}

static void end_iteration(void) {
    if (results == NULL) {
        return;
    }
    uint64_t now = read_meter();
    uint64_t used = now - iteration_began;
    iteration_began = now;
    results->total += used;
    if (used > results->longest) {
        results->longest = used;
    }
}

uint64_t uv_metrics_idle_time(uv_loop_t *loop) {
    NEXT(uv_metrics_idle_time)
    end_iteration();
    return next(loop);
}
