#include "cluster/raft/background.h"

#include <stdint.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <uv.h>

// A third of the weight of a thread that has none. Not the least one: while the work lasts the log
// grows, and on a busy machine it has to end.
#define NICE 5

#define WORK_NS 1000000
#define REST 2

static thread_local struct {
    bool on;
    int64_t since_ns;  // of processor time
} pace;

static int64_t worked_ns(void) {
    struct timespec t;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
    return (int64_t)t.tv_sec * 1000000000 + t.tv_nsec;
}

void nl_background_pause(void *unused) {
    (void)unused;
    if (!pace.on) {
        return;
    }
    int64_t took = worked_ns() - pace.since_ns;
    if (took < WORK_NS) {
        return;
    }
    took *= REST;
    struct timespec rest = {.tv_sec = took / 1000000000, .tv_nsec = took % 1000000000};
    nanosleep(&rest, NULL);
    pace.since_ns = worked_ns();
}

struct job {
    void (*work)(void *arg);
    void *arg;
};

// A thread can be made less important, but only root can take that back; so not a pool's thread.
static void run(void *user) {
    const struct job *job = user;
    id_t thread = (id_t)syscall(SYS_gettid);
    (void)setpriority(PRIO_PROCESS, thread, getpriority(PRIO_PROCESS, thread) + NICE);
    pace.on = true;
    pace.since_ns = worked_ns();
    job->work(job->arg);
}

void nl_background_run(void (*work)(void *arg), void *arg) {
    struct job job = {work, arg};
    uv_thread_t thread;
    if (uv_thread_create(&thread, run, &job) != 0) {
        work(arg);
        return;
    }
    uv_thread_join(&thread);
}
