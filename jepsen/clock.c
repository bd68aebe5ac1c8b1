// An LD_PRELOAD library that shifts a program's wall clock. The offset in seconds is an int64 in
// the file CLOCK_FILE, and may change at any time. Monotonic time is unaffected. Wall clock
// deadlines of waits are shifted back, because the kernel's clock is not shifted.
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

enum { CALL_ARGS = 6, EPOCH_LIKE = 1000000000 };

typedef int clock_fn(clockid_t, struct timespec *);
typedef long syscall_fn(long, ...);
typedef int wait_fn(pthread_cond_t *, pthread_mutex_t *, const struct timespec *);

static const int64_t none;
static const volatile int64_t *offset = &none;

__attribute__((constructor)) static void start(void) {
    const char *path = getenv("CLOCK_FILE");
    int fd = path != NULL ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd >= 0) {
        void *p = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, fd, 0);
        offset = p != MAP_FAILED ? p : &none;
        close(fd);
    }
}

// Points `hidden` at the libc function that the wrapper overrides. The cast through void ** is
// needed because ISO C cannot convert the result of dlsym() to a function pointer.
#define HIDDEN(type, found)          \
    static type *hidden;             \
    if (hidden == NULL) {            \
        *(void **)&hidden = (found); \
    }

int clock_gettime(clockid_t id, struct timespec *ts) {
    HIDDEN(clock_fn, dlsym(RTLD_NEXT, "clock_gettime"))
    int rv = hidden(id, ts);
    if (rv == 0 && (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE)) {
        ts->tv_sec += *offset;
    }
    return rv;
}

int gettimeofday(struct timeval *restrict tv, void *restrict tz) {
    struct timespec ts = {0};
    (void)tz;
    int rv = clock_gettime(CLOCK_REALTIME, &ts);
    *tv = (struct timeval){.tv_sec = ts.tv_sec, .tv_usec = ts.tv_nsec / 1000};
    return rv;
}

time_t time(time_t *out) {
    struct timespec ts = {0};
    clock_gettime(CLOCK_REALTIME, &ts);
    if (out != NULL) {
        *out = ts.tv_sec;
    }
    return ts.tv_sec;
}

// Converts a shifted wall time back to the kernel's clock. A value too small to be a wall time is
// monotonic and stays unchanged.
static struct timespec to_kernel_time(const struct timespec *ts) {
    struct timespec t = *ts;
    t.tv_sec -= t.tv_sec > EPOCH_LIKE ? *offset : 0;
    return t;
}

long syscall(long number, ...) {
    HIDDEN(syscall_fn, dlsym(RTLD_NEXT, "syscall"))
    long a[CALL_ARGS];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < CALL_ARGS; i++) {
        a[i] = va_arg(list, long);
    }
    va_end(list);
    struct timespec t;
    if (number == SYS_futex && (a[1] & FUTEX_CLOCK_REALTIME) != 0 && a[3] != 0) {
        t = to_kernel_time((const struct timespec *)a[3]);
        a[3] = (long)&t;
    }
    return hidden(number, a[0], a[1], a[2], a[3], a[4], a[5]);
}

static void *find_timed_wait(void) {
    // ThreadSanitizer must see that the wait releases the mutex, or it reports false races.
    void *interceptor = dlsym(RTLD_NEXT, "__interceptor_pthread_cond_timedwait");
    if (interceptor != NULL) {
        return interceptor;
    }
    // Ask for the symbol version explicitly, because dlsym() would find an older version than the
    // one that programs are linked with.
    return dlvsym(RTLD_NEXT, "pthread_cond_timedwait", "GLIBC_2.3.2");
}

int pthread_cond_timedwait(pthread_cond_t *restrict cond, pthread_mutex_t *restrict mutex,
                           const struct timespec *restrict until) {
    HIDDEN(wait_fn, find_timed_wait())
    struct timespec t = to_kernel_time(until);
    return hidden(cond, mutex, &t);
}
