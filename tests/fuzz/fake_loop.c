#include "tests/fuzz/fake_loop.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
#include <utlist.h>
#include <uv.h>

#include "common/base/clock.h"
#include "tests/fuzz/fake_call.h"

enum { START_MS = 1000000 };
#define BOOT_TIME_MS UINT64_C(1700000000000)

struct job {
    uint64_t due_ms;
    void (*run)(void *user);
    void *user;
    struct job *prev, *next;
};

static uint64_t now_ms = START_MS;
static struct job *jobs;

void fake_loop_reset(void) {
    fuzz_require(jobs == NULL, "no job outlives the node");
    now_ms = START_MS;
}

void fake_loop_advance(uint64_t ms) {
    now_ms += ms;
}

void fake_loop_post(uint64_t delay_ms, void (*run)(void *user), void *user) {
    struct job *job = fuzz_alloc(sizeof *job);
    *job = (struct job){.due_ms = now_ms + delay_ms, .run = run, .user = user};
    DL_APPEND(jobs, job);
}

bool fake_loop_run_job(void) {
    struct job *job = jobs;
    if (job == NULL || job->due_ms > now_ms) {
        return false;
    }
    DL_DELETE(jobs, job);
    job->run(job->user);
    free(job);
    return true;
}

// ---- clocks ----

// libuv's timers use the monotonic clock. libFuzzer needs the real wall clock for its time limits.
int clock_gettime(clockid_t id, struct timespec *tp) {
    if (id != CLOCK_MONOTONIC && id != CLOCK_MONOTONIC_COARSE) {
        return (int)syscall(SYS_clock_gettime, id, tp);
    }
    *tp = (struct timespec){(time_t)(now_ms / 1000), (long)(now_ms % 1000) * 1000000};
    return 0;
}

uint64_t nl_clock_mono_ms(void) {
    return now_ms;
}

uint64_t nl_clock_mono_us(void) {
    return now_ms * 1000;
}

uint64_t nl_clock_mono_ns(void) {
    return now_ms * 1000000;
}

uint64_t nl_clock_wall_ms(void) {
    return BOOT_TIME_MS + now_ms;
}

uint64_t nl_clock_wall_ns(void) {
    return nl_clock_wall_ms() * 1000000;
}

// ---- thread pool ----

static void run_work(void *user) {
    uv_work_t *req = user;
    req->work_cb(req);
    req->after_work_cb(req, 0);
}

int uv_queue_work(uv_loop_t *loop, uv_work_t *req, uv_work_cb work_cb,
                  uv_after_work_cb after_work_cb) {
    req->loop = loop;
    req->work_cb = work_cb;
    req->after_work_cb = after_work_cb;
    fake_loop_post(0, run_work, req);
    return 0;
}

static void run_read(void *user) {
    uv_fs_t *req = user;
    ssize_t n = pread(req->file, req->bufsml[0].base, req->bufsml[0].len, req->off);
    req->result = n >= 0 ? n : -errno;
    req->cb(req);
}

int uv_fs_read(uv_loop_t *loop, uv_fs_t *req, uv_file file, const uv_buf_t bufs[], unsigned nbufs,
               int64_t offset, uv_fs_cb cb) {
    fuzz_require(nbufs == 1 && cb != NULL, "a read is asynchronous and has one buffer");
    *req = (uv_fs_t){.data = req->data,
                     .loop = loop,
                     .cb = cb,
                     .file = file,
                     .off = offset,
                     .bufsml = {bufs[0]}};
    fake_loop_post(0, run_read, req);
    return 0;
}
