// Fixes 4, 5, 9 and 10 of scripts/raft/README.md: a write to the log fails once, the end of a
// segment doesn't hold up the loop, a segment is written before its first entry, and a snapshot
// can't be written at first. The linker puts the failures in, and tells which thread gives back the
// kernel's context (--wrap=UvWriterSubmit, --wrap=UvFsCreateTempFile, --wrap=UvFsAllocateFile,
// --wrap=io_destroy).

#include <fcntl.h>
#include <linux/aio_abi.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>
#include <raft.h>
#include <raft/uv.h>
#include <uv.h>

#include "tests/raft/child.h"

struct UvWriter;
struct UvWriterReq;
typedef void (*writer_cb)(struct UvWriterReq *req, int status);

int __real_UvWriterSubmit(struct UvWriter *w, struct UvWriterReq *req, const uv_buf_t bufs[],
                          unsigned n, size_t offset, writer_cb cb);
int __wrap_UvWriterSubmit(struct UvWriter *w, struct UvWriterReq *req, const uv_buf_t bufs[],
                          unsigned n, size_t offset, writer_cb cb);

int __real_io_destroy(aio_context_t ctx);
int __wrap_io_destroy(aio_context_t ctx);

static pthread_t loop_thread;
static atomic_uint destroyed, destroyed_on_loop;

int __wrap_io_destroy(aio_context_t ctx) {
    atomic_fetch_add(pthread_equal(pthread_self(), loop_thread) ? &destroyed_on_loop : &destroyed,
                     1);
    return __real_io_destroy(ctx);
}

static unsigned submits;
static struct UvWriterReq *failing_req;
static writer_cb failing_cb;
static uv_timer_t failing_timer;

static void fail_now(uv_timer_t *timer) {
    (void)timer;
    failing_cb(failing_req, RAFT_IOERR);
}

int __wrap_UvWriterSubmit(struct UvWriter *w, struct UvWriterReq *req, const uv_buf_t bufs[],
                          unsigned n, size_t offset, writer_cb cb) {
    submits += 1;
    if (submits > 1) {
        return __real_UvWriterSubmit(w, req, bufs, n, offset, cb);
    }
    failing_req = req;
    failing_cb = cb;
    return uv_timer_start(&failing_timer, fail_now, 1, 0);
}

// ---- a snapshot ----

int __real_UvFsCreateTempFile(const char *dir, struct raft_buffer *bufs, unsigned n_bufs,
                              uv_file *fd, char *errmsg);
int __wrap_UvFsCreateTempFile(const char *dir, struct raft_buffer *bufs, unsigned n_bufs,
                              uv_file *fd, char *errmsg);

static atomic_uint files_due_to_fail;

int __wrap_UvFsCreateTempFile(const char *dir, struct raft_buffer *bufs, unsigned n_bufs,
                              uv_file *fd, char *errmsg) {
    if (atomic_load(&files_due_to_fail) > 0) {
        atomic_fetch_sub(&files_due_to_fail, 1);
        snprintf(errmsg, RAFT_ERRMSG_BUF_SIZE, "no room");
        return RAFT_NOSPACE;
    }
    return __real_UvFsCreateTempFile(dir, bufs, n_bufs, fd, errmsg);
}

// ---- a segment ----

int __real_UvFsAllocateFile(const char *dir, const char *name, size_t size, uv_file *fd,
                            char *errmsg);
int __wrap_UvFsAllocateFile(const char *dir, const char *name, size_t size, uv_file *fd,
                            char *errmsg);

int __wrap_UvFsAllocateFile(const char *dir, const char *name, size_t size, uv_file *fd,
                            char *errmsg) {
    if (atomic_load(&files_due_to_fail) > 0) {
        atomic_fetch_sub(&files_due_to_fail, 1);
        snprintf(errmsg, RAFT_ERRMSG_BUF_SIZE, "no room");
        return RAFT_NOSPACE;
    }
    return __real_UvFsAllocateFile(dir, name, size, fd, errmsg);
}

// ---- steps ----

struct appended {
    struct raft_io_append req;
    bool done;
    int status;
};

static void append_done(struct raft_io_append *req, int status) {
    struct appended *a = req->data;
    a->status = status;
    a->done = true;
}

static void no_close_cb(struct raft_io *io) {
    (void)io;
}

static void start_io(struct raft_io *io, uv_loop_t *loop, struct raft_uv_transport *transport) {
    memset(transport, 0, sizeof *transport);
    memset(io, 0, sizeof *io);
    transport->version = 1;
    REACH(raft_uv_tcp_init(transport, loop) == 0);
    REACH(raft_uv_init(io, loop, child_dir, transport) == 0);
    raft_uv_set_disk_retry(io, 10);
    REACH(io->init(io, 1, "127.0.0.1:9000") == 0);
}

// Number of entries that the directory holds.
static size_t load(struct raft_io *io) {
    raft_term term;
    raft_id voted_for;
    struct raft_snapshot *snapshot;
    raft_index start_index;
    struct raft_entry *entries = NULL;
    size_t n = 0;
    REACH(io->load(io, &term, &voted_for, &snapshot, &start_index, &entries, &n) == 0);
    if (n > 0) {
        raft_free(entries[0].batch);
        raft_free(entries);
    }
    return n;
}

static void write_one(uv_loop_t *loop, struct raft_io *io) {
    uint64_t payload = 42;
    struct raft_entry entry = {.term = 1, .type = RAFT_COMMAND};
    entry.buf = (struct raft_buffer){.base = &payload, .len = sizeof payload};
    struct appended a = {.req.data = &a};
    REACH(io->append(io, &a.req, &entry, 1, append_done) == 0);
    while (!a.done) {
        uv_run(loop, UV_RUN_ONCE);
    }
    REQUIRE(a.status == 0);
}

// In every scenario, the loop and the backend are static: libraft's worker threads can still use
// them after the scenario returns, until its process has exited.
static void failed_write(void) {
    static uv_loop_t loop;
    static struct raft_uv_transport transport;
    static struct raft_io io;
    REACH(uv_loop_init(&loop) == 0 && uv_timer_init(&loop, &failing_timer) == 0);
    start_io(&io, &loop, &transport);
    REACH(load(&io) == 0);

    write_one(&loop, &io);
    REQUIRE(submits == 2);

    uv_close((uv_handle_t *)&failing_timer, NULL);
    io.close(&io, no_close_cb);
    uv_run(&loop, UV_RUN_DEFAULT);
    raft_uv_close(&io);
    raft_uv_tcp_close(&transport);
    REQUIRE(uv_loop_close(&loop) == 0);

    REACH(uv_loop_init(&loop) == 0);
    start_io(&io, &loop, &transport);
    REQUIRE(load(&io) == 1);
}

// The segments that are open when the backend closes end there.
static void end_of_segment(void) {
    static uv_loop_t loop;
    static struct raft_uv_transport transport;
    static struct raft_io io;
    submits = 1;  // none fails
    loop_thread = pthread_self();
    REACH(uv_loop_init(&loop) == 0);
    start_io(&io, &loop, &transport);
    REACH(load(&io) == 0);
    atomic_store(&destroyed_on_loop, 0);  // the start may take its time
    write_one(&loop, &io);
    io.close(&io, no_close_cb);
    uv_run(&loop, UV_RUN_DEFAULT);
    for (int tries = 0; atomic_load(&destroyed) + atomic_load(&destroyed_on_loop) == 0; tries++) {
        REACH(tries < 5000);
        nanosleep(&(struct timespec){.tv_nsec = 1000000}, NULL);
    }
    REQUIRE(atomic_load(&destroyed_on_loop) == 0);
    raft_uv_close(&io);
    raft_uv_tcp_close(&transport);
    REQUIRE(uv_loop_close(&loop) == 0);
}

enum { LATER_BLOCK = 64 * 1024 };

// Behind the first entry, too, there is data and not only room.
static void new_blocks(void) {
    static uv_loop_t loop;
    static struct raft_uv_transport transport;
    static struct raft_io io;
    char path[64];
    submits = 1;  // none fails
    REACH(uv_loop_init(&loop) == 0);
    start_io(&io, &loop, &transport);
    REACH(load(&io) == 0);
    write_one(&loop, &io);
    snprintf(path, sizeof path, "%s/open-1", child_dir);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    REACH(fd >= 0);
    REQUIRE(lseek(fd, LATER_BLOCK, SEEK_DATA) == LATER_BLOCK);
}

static bool snapshot_stored;

static void on_snapshot(struct raft_io_snapshot_put *req, int status) {
    (void)req;
    REQUIRE(status == 0);
    snapshot_stored = true;
}

static void on_deadline(uv_timer_t *timer) {
    *(bool *)timer->data = true;
}

// As a node has it: a write to the log is never tried again.
static void snapshot_without_room(void) {
    static uv_loop_t loop;
    static struct raft_uv_transport transport;
    static struct raft_io io;
    char state[] = "state";
    struct raft_buffer buf = {.base = state, .len = sizeof state};
    struct raft_snapshot snapshot = {
        .index = 1, .term = 1, .configuration_index = 1, .bufs = &buf, .n_bufs = 1};
    struct raft_io_snapshot_put put;
    uv_timer_t deadline;
    bool late = false;
    submits = 1;  // none fails
    REACH(uv_loop_init(&loop) == 0 && uv_timer_init(&loop, &deadline) == 0);
    start_io(&io, &loop, &transport);
    raft_uv_set_disk_retry(&io, 3600 * 1000);
    REACH(load(&io) == 0);
    raft_configuration_init(&snapshot.configuration);
    REACH(raft_configuration_add(&snapshot.configuration, 1, "127.0.0.1:9000", RAFT_VOTER) == 0);
    deadline.data = &late;
    REACH(uv_timer_start(&deadline, on_deadline, 10000, 0) == 0);
    atomic_store(&files_due_to_fail, 1);
    REACH(io.snapshot_put(&io, 1, &put, &snapshot, on_snapshot) == 0);
    while (!snapshot_stored && !late) {
        uv_run(&loop, UV_RUN_ONCE);
    }
    REQUIRE(snapshot_stored);
}

static void on_appended(struct raft_io_append *req, int status) {
    REQUIRE(status == 0);
    *(bool *)req->data = true;
}

// The first segments can't be made when the backend starts, nor when the first entry comes.
static void segment_without_room(void) {
    static uv_loop_t loop;
    static struct raft_uv_transport transport;
    static struct raft_io io;
    uint64_t payload = 42;
    struct raft_entry entry = {.term = 1, .type = RAFT_COMMAND};
    uv_timer_t deadline;
    bool late = false, appended = false;
    struct raft_io_append req = {.data = &appended};
    submits = 1;  // none fails
    REACH(uv_loop_init(&loop) == 0 && uv_timer_init(&loop, &deadline) == 0);
    start_io(&io, &loop, &transport);
    raft_uv_set_disk_retry(&io, 3600 * 1000);
    atomic_store(&files_due_to_fail, 2);
    REACH(load(&io) == 0);
    deadline.data = &late;
    REACH(uv_timer_start(&deadline, on_deadline, 10000, 0) == 0);
    entry.buf = (struct raft_buffer){.base = &payload, .len = sizeof payload};
    REACH(io.append(&io, &req, &entry, 1, on_appended) == 0);
    while (!appended && !late) {
        uv_run(&loop, UV_RUN_ONCE);
    }
    REQUIRE(appended);
    REQUIRE(io.errmsg[0] == '\0');
}

// Whether files that bypass the page cache are possible here, and blocks without data are told.
static bool tells_blocks(void) {
    char path[] = "/tmp/nl-raft-blocks-XXXXXX";
    int fd = mkostemp(path, O_DIRECT | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    unlink(path);
    bool tells = posix_fallocate(fd, 0, LATER_BLOCK) == 0 && lseek(fd, 0, SEEK_DATA) < 0;
    close(fd);
    return tells;
}

static void test_new_blocks(void **state) {
    (void)state;
    if (!tells_blocks()) {
        skip();
    }
    child_check_in_dir(new_blocks);
}

static void test_failed_write(void **state) {
    (void)state;
    child_check_in_dir(failed_write);
}

static void test_end_of_segment(void **state) {
    (void)state;
    child_check_in_dir(end_of_segment);
}

static void test_snapshot_without_room(void **state) {
    (void)state;
    child_check_in_dir(snapshot_without_room);
}

static void test_segment_without_room(void **state) {
    (void)state;
    child_check_in_dir(segment_without_room);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_failed_write), cmocka_unit_test(test_snapshot_without_room),
        cmocka_unit_test(test_segment_without_room), cmocka_unit_test(test_end_of_segment),
        cmocka_unit_test(test_new_blocks)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
