// Tests how the guard, nodelink's wrapper around libraft's I/O, handles disk errors, hung writes
// and shutdown. The tests control a fake backend and the clock (--wrap=nl_clock_mono_ms).

#include <raft.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "cluster/raft/guard.h"
#include "common/base/err.h"

uint64_t __wrap_nl_clock_mono_ms(void);

static struct nl_guard guard;
static struct raft raft;
static uint64_t now_ms;
static int result;    // returned by the backend's next calls
static int encoding;  // result of encoding the state
static unsigned steps, fatals, calls, loaded;
static char why[600];
static struct raft_io_append *append_req;
static raft_io_append_cb append_cb;
static struct raft_io_snapshot_put *put_req;
static raft_io_snapshot_put_cb put_cb;
static raft_io_close_cb close_cb;
static int status_heard;
static unsigned ends, closed;
static struct raft_buffer buf;  // the snapshot's data

uint64_t __wrap_nl_clock_mono_ms(void) {
    return now_ms;
}

// ---- the backend -----------------------------------------------------------

static int answer(struct raft_io *io) {
    calls++;
    snprintf(io->errmsg, sizeof io->errmsg, "%s", result != 0 ? "boom" : "");
    return result;
}

static int io_init(struct raft_io *io, raft_id id, const char *address) {
    (void)id, (void)address;
    return answer(io);
}

static int io_conf(struct raft_io *io, const struct raft_configuration *conf) {
    (void)conf;
    return answer(io);
}

static int io_set(struct raft_io *io, unsigned long long value) {
    (void)value;
    return answer(io);
}

static int io_load(struct raft_io *io, raft_term *term, raft_id *voted_for,
                   struct raft_snapshot **snapshot, raft_index *start_index,
                   struct raft_entry *entries[], size_t *n_entries) {
    static struct raft_entry stored[3];
    (void)term, (void)voted_for;
    *snapshot = NULL;
    *entries = stored;
    *start_index = 5;
    *n_entries = 3;
    int rv = answer(io);
    snprintf(io->errmsg, sizeof io->errmsg, "zeros behind the last entry");
    return rv;
}

static int io_append(struct raft_io *io, struct raft_io_append *req,
                     const struct raft_entry entries[], unsigned n, raft_io_append_cb cb) {
    (void)entries, (void)n;
    append_req = req;
    append_cb = cb;
    return answer(io);
}

static int io_put(struct raft_io *io, unsigned trailing, struct raft_io_snapshot_put *req,
                  const struct raft_snapshot *snapshot, raft_io_snapshot_put_cb cb) {
    (void)trailing, (void)snapshot;
    put_req = req;
    put_cb = cb;
    return answer(io);
}

static int io_get(struct raft_io *io, struct raft_io_snapshot_get *req,
                  raft_io_snapshot_get_cb cb) {
    static struct raft_io_snapshot_get *volatile under_way;  // never completes; stays reachable
    (void)cb;
    under_way = result == 0 ? req : under_way;
    return answer(io);
}

static void io_close(struct raft_io *io, raft_io_close_cb cb) {
    (void)io;
    close_cb = cb;
}

static raft_time io_time(struct raft_io *io) {
    (void)io;
    return 0;
}

// ---- the node --------------------------------------------------------------

static void on_stepped(void *user) {
    (void)user;
    steps++;
}

// Records fatal errors. Unlike the production callback, this one returns.
static void on_fatal(void *user, int cause, const char *text) {
    (void)user;
    assert_int_not_equal(cause, NL_ECORRUPT);  // not corruption: a restart may help
    fatals++;
    snprintf(why, sizeof why, "%s", text);
}

static int encode(void *user, uint8_t **ret, size_t *ret_len) {
    (void)user;
    *ret = encoding == NL_OK ? calloc(1, 8) : NULL;
    *ret_len = 8;
    return encoding;
}

static void load_state(void *user, const uint8_t *data, size_t len) {
    (void)user, (void)data, (void)len;
    loaded++;
}

static void on_append(struct raft_io_append *req, int status) {
    (void)req;
    ends++;
    status_heard = status;
}

static void on_put(struct raft_io_snapshot_put *req, int status) {
    (void)req;
    ends++;
    status_heard = status;
}

static void on_closed(struct raft_io *io) {
    (void)io;
    closed++;
}

static int setup(void **state) {
    static const struct nl_guard_hooks hooks = {.stepped = on_stepped,
                                                .fatal = on_fatal,
                                                .snapshot_write = encode,
                                                .snapshot_load = load_state};
    (void)state;
    // A real node exits after a failed write without freeing its pending requests. Keep such
    // allocations in `held`, so that they are not reported as leaks.
    static void *held[128];
    static size_t n_held;
    assert_true(n_held + 2 <= sizeof held / sizeof *held);
    held[n_held++] = guard.snapshot;
    held[n_held++] = guard.appends;
    memset(&guard, 0, sizeof guard);
    memset(&raft, 0, sizeof raft);
    memset(&buf, 0, sizeof buf);
    now_ms = 1000000;
    result = encoding = status_heard = 0;
    steps = fatals = calls = ends = closed = loaded = 0;
    why[0] = '\0';
    guard.inner = (struct raft_io){.init = io_init,
                                   .close = io_close,
                                   .load = io_load,
                                   .bootstrap = io_conf,
                                   .recover = io_conf,
                                   .set_term = io_set,
                                   .set_vote = io_set,
                                   .truncate = io_set,
                                   .append = io_append,
                                   .snapshot_put = io_put,
                                   .snapshot_get = io_get,
                                   .time = io_time};
    guard.mark.fd = -1;
    nl_guard_init(&guard, uv_default_loop(), &hooks);
    guard.io.data = &raft;
    return 0;
}

static struct raft_entry entries[2] = {{.buf = {.len = 100}}, {.buf = {.len = 20}}};
static struct raft_io_append appends[2];

static int append(unsigned i) {
    return guard.io.append(&guard.io, &appends[i], entries, 2, on_append);
}

static struct raft_snapshot snapshot = {.index = 9, .term = 2, .bufs = &buf, .n_bufs = 1};
static struct raft_io_snapshot_put put;

static int put_snapshot(unsigned trailing) {
    return guard.io.snapshot_put(&guard.io, trailing, &put, &snapshot, on_put);
}

static void run_workers(void) {
    uv_run(uv_default_loop(), UV_RUN_DEFAULT);
}

static void close_guard(void) {
    guard.io.close(&guard.io, on_closed);
}

// ---- errors ----------------------------------------------------------------

static int call(int what) {
    static struct raft_io_snapshot_get get;
    struct raft_io *io = &guard.io;
    return what == 0   ? io->set_term(io, 3)
           : what == 1 ? io->set_vote(io, 3)
           : what == 2 ? io->truncate(io, 3)
           : what == 3 ? append(0)
           : what == 4 ? io->snapshot_get(io, &get, NULL)
                       : put_snapshot(0);
}

// The node must stop, because libraft would continue with state that is not on the disk.
static void a_failed_write_stops_the_node(void **state) {
    static const char *const WHAT[] = {"writing the term",   "writing the vote",
                                       "truncating the log", "appending to the log",
                                       "reading a snapshot", "writing a snapshot"};
    for (int i = 0; i < 6; i++) {
        char want[200];
        setup(state);
        assert_int_equal(call(i), 0);
        run_workers();
        assert_int_equal(fatals, 0);
        setup(state);
        result = RAFT_IOERR;
        assert_int_equal(call(i), RAFT_IOERR);
        run_workers();
        assert_int_equal(fatals, 1);
        snprintf(want, sizeof want, "%s failed: %s: boom", WHAT[i], raft_strerror(RAFT_IOERR));
        assert_string_equal(why, want);
        assert_string_equal(guard.io.errmsg, "boom");
    }
}

// A write that fails during shutdown is not fatal, because no acknowledged data can be lost.
static void a_failed_write_of_a_closing_node(void **state) {
    for (int i = 0; i < 5; i++) {
        setup(state);
        close_guard();
        result = RAFT_IOERR;
        assert_int_equal(call(i), RAFT_IOERR);
        assert_int_equal(fatals, 0);
    }
    assert_int_equal(put_snapshot(0), RAFT_CANCELED);
}

// Errors during startup are returned instead of being fatal, because the startup code reports them.
static void errors_of_the_start_are_passed_on(void **state) {
    struct raft_io *io = &guard.io;
    raft_term term;
    raft_id vote;
    struct raft_snapshot *found;
    raft_index first;
    struct raft_entry *list;
    size_t n;
    (void)state;
    result = RAFT_IOERR;
    assert_int_equal(io->init(io, 1, "1"), RAFT_IOERR);
    assert_int_equal(io->bootstrap(io, NULL), RAFT_IOERR);
    assert_int_equal(io->recover(io, NULL), RAFT_IOERR);
    assert_string_equal(io->errmsg, "boom");
    assert_int_equal(io->load(io, &term, &vote, &found, &first, &list, &n), RAFT_IOERR);
    assert_string_equal(io->errmsg, "zeros behind the last entry");
    assert_int_equal(guard.next_index, 0);
    result = 0;
    assert_int_equal(io->load(io, &term, &vote, &found, &first, &list, &n), 0);
    assert_int_equal(guard.next_index, 8);
    assert_string_equal(guard.inner.errmsg, "");  // stale text would appear in a later error
    assert_int_equal(fatals, 0);
}

static void a_write_that_ends_badly(void **state) {
    (void)state;
    assert_int_equal(append(0), 0);
    append_cb(append_req, 0);
    assert_int_equal(status_heard, 0);
    assert_int_equal(steps, 1);
    assert_int_equal(append(0), 0);
    append_cb(append_req, RAFT_NOSPACE);
    assert_int_equal(fatals, 1);
    assert_non_null(strstr(why, "appending to the log failed"));
    assert_int_equal(status_heard, RAFT_CANCELED);  // the only error that libraft handles
    assert_int_equal(append(0), 0);
    close_guard();
    append_cb(append_req, RAFT_NOSPACE);
    assert_int_equal(fatals, 1);
    assert_int_equal(ends, 3);
    assert_int_equal(steps, 2);  // no step callback while the node closes
}

// A log truncation is known to be complete only when a write that started after it finishes. The
// end of an earlier write does not count.
static void a_cut_ends_with_the_next_write(void **state) {
    char dir[] = "/tmp/nl-guard-XXXXXX", path[64];
    (void)state;
    assert_non_null(mkdtemp(dir));
    assert_int_equal(nl_mark_open(&guard.mark, dir), NL_OK);
    nl_mark_raise(&guard.mark, 7);
    guard.next_index = 8;
    assert_int_equal(append(0), 0);
    struct raft_io_append *before = append_req;
    assert_int_equal(guard.io.truncate(&guard.io, 3), 0);
    assert_int_equal(guard.cuts, 1);
    assert_int_equal(guard.mark.index, 2);
    assert_int_equal(guard.mark.cut_index, 3);
    append_cb(before, 0);
    assert_int_equal(guard.mark.cut_index, 3);
    assert_int_equal(append(1), 0);
    append_cb(append_req, 0);
    assert_int_equal(guard.mark.cut_index, 0);
    assert_int_equal(fatals, 0);
    raft.last_stored = 12;  // a clean shutdown records the last stored index
    close_guard();
    assert_int_equal(guard.mark.index, 12);
    nl_mark_close(&guard.mark);
    snprintf(path, sizeof path, "%s/stored", dir);
    assert_int_equal(remove(path), 0);
    assert_int_equal(remove(dir), 0);
}

// The high-water mark file records the last stored index and any unfinished log truncation. The
// next start depends on it, so a failure to write it is fatal.
static void a_mark_that_can_not_be_written_stops_the_node(void **state) {
    for (int what = 0; what < 4; what++) {
        int ends_of_pipe[2];
        setup(state);
        assert_int_equal(pipe(ends_of_pipe), 0);
        guard.next_index = 8;
        if (what == 0) {
            guard.mark.fd = ends_of_pipe[0];
            assert_int_equal(guard.io.truncate(&guard.io, 3), RAFT_IOERR);
            assert_int_equal(calls, 0);
        } else if (what == 1) {
            guard.mark.fd = ends_of_pipe[0];
            assert_int_equal(put_snapshot(0), RAFT_IOERR);
            assert_int_equal(calls, 0);
        } else if (what == 2) {
            assert_int_equal(append(0), 0);
            guard.mark.fd = ends_of_pipe[0];
            guard.mark.cut_index = 3;
            append_cb(append_req, 0);
        } else {
            assert_int_equal(put_snapshot(0), 0);
            guard.mark.fd = ends_of_pipe[0];
            guard.mark.install_index = 9;
            run_workers();
            put_cb(put_req, 0);
            assert_int_equal(status_heard, RAFT_CANCELED);
        }
        assert_int_equal(fatals, 1);
        close(ends_of_pipe[0]);
        close(ends_of_pipe[1]);
    }
}

// ---- snapshots -------------------------------------------------------------

static void what_a_snapshot_leaves(void **state) {
    (void)state;
    assert_int_equal(append(0), 0);
    append_cb(append_req, 0);
    assert_int_equal(guard.log_bytes, 120);
    assert_int_equal(guard.log_entries, 2);
    assert_int_equal(put_snapshot(10), 0);
    assert_int_equal(guard.log_bytes + guard.log_entries, 0);
    run_workers();
    assert_true(buf.base != NULL && buf.len == 8);
    put_cb(put_req, 0);
    free(buf.base);
    assert_int_equal(guard.snapshots_taken, 1);
    assert_int_equal(guard.snapshot_index, 9);
    assert_int_equal(put_snapshot(0), 0);  // a snapshot received from the leader
    assert_int_equal(guard.next_index, 10);
    put_cb(put_req, 0);
    // The write is not reported as finished until a worker has restored the state.
    assert_int_equal(ends, 2);
    run_workers();
    assert_int_equal(ends, 3);
    assert_int_equal(loaded, 1);
    assert_int_equal(guard.snapshots_taken, 1);
    assert_int_equal(fatals, 0);
}

static void a_snapshot_that_ends_badly(void **state) {
    (void)state;
    assert_int_equal(put_snapshot(10), 0);
    run_workers();
    put_cb(put_req, RAFT_IOERR);
    free(buf.base);
    assert_int_equal(fatals, 1);
    assert_int_equal(status_heard, RAFT_CANCELED);
    assert_int_equal(guard.snapshots_taken + guard.snapshot_index, 0);
    encoding = NL_ENOMEM;
    assert_int_equal(put_snapshot(10), 0);
    run_workers();
    assert_int_equal(fatals, 2);
    assert_string_equal(why, "the state can't be encoded for a snapshot");
    put_cb(put_req, 0);
}

// ---- the end ---------------------------------------------------------------

static void closing_waits_for_the_encoder(void **state) {
    (void)state;
    assert_int_equal(put_snapshot(10), 0);
    close_guard();
    close_cb(&guard.inner);
    assert_int_equal(closed, 0);
    run_workers();
    free(buf.base);
    assert_int_equal(closed, 1);
    assert_int_equal(status_heard, RAFT_CANCELED);
    assert_int_equal(calls, 0);  // nothing is written after the close
}

static void closing_cancels_an_installation(void **state) {
    (void)state;
    assert_int_equal(put_snapshot(0), 0);
    run_workers();
    close_guard();
    put_cb(put_req, 0);
    assert_int_equal(status_heard, RAFT_CANCELED);
    close_cb(&guard.inner);
    assert_int_equal(ends, 1);
    assert_int_equal(closed, 1);
    assert_int_equal(fatals, 0);
}

static void closing_ends_what_hangs(void **state) {
    (void)state;
    assert_int_equal(append(0), 0);
    assert_int_equal(append(1), 0);
    assert_int_equal(put_snapshot(10), 0);  // waits for both appends
    run_workers();
    assert_int_equal(calls, 2);
    close_guard();
    assert_int_equal(ends, 0);
    close_cb(&guard.inner);
    free(buf.base);
    assert_int_equal(ends, 3);
    assert_int_equal(status_heard, RAFT_CANCELED);
    assert_int_equal(closed, 1);
    assert_int_equal(fatals, 0);
}

// ---- the watchdog ----------------------------------------------------------

static void watch(unsigned times, uint64_t step_ms) {
    for (unsigned i = 0; i < times; i++) {
        now_ms += step_ms;
        nl_guard_watch(&guard);
    }
}

static void a_disk_that_hangs_stops_the_node(void **state) {
    (void)state;
    watch(1000, 250);
    assert_int_equal(append(0), 0);
    struct raft_io_append *first = append_req;
    assert_int_equal(append(1), 0);
    watch(100, 100);
    assert_int_equal(fatals, 0);
    // Complete the first append. The second started at the same time, so it still times out.
    append_cb(first, 0);
    watch(1, 1);
    assert_int_equal(fatals, 1);
    assert_string_equal(why, "a write to the log takes longer than 10000 ms: the disk hangs");
}

// Time during which the process was suspended must not count toward the disk timeout.
static void only_time_that_it_ran_counts(void **state) {
    (void)state;
    assert_int_equal(append(0), 0);
    watch(40, 100000);
    assert_int_equal(fatals, 0);
    watch(1, 100000);
    assert_int_equal(fatals, 1);
}

static void a_write_that_is_not_tried_again_stops_the_node(void **state) {
    (void)state;
    assert_int_equal(append(0), 0);
    snprintf(guard.inner.errmsg, sizeof guard.inner.errmsg, "no space");
    watch(10, 100);
    assert_int_equal(fatals, 0);
    watch(1, 1);
    assert_int_equal(fatals, 1);
    assert_string_equal(why, "a write to the log failed: no space");
}

static void a_snapshot_may_take_two_minutes(void **state) {
    (void)state;
    assert_int_equal(put_snapshot(10), 0);
    watch(1000, 250);  // encoding time does not count toward the disk timeout
    assert_int_equal(fatals, 0);
    run_workers();
    watch(480, 250);
    assert_int_equal(fatals, 0);
    watch(1, 1);
    assert_string_equal(why, "writing a snapshot takes longer than 120000 ms");
    snprintf(guard.inner.errmsg, sizeof guard.inner.errmsg, "slow");
    watch(1, 1);
    assert_string_equal(why, "writing a snapshot takes longer than 120000 ms: slow");
    put_cb(put_req, 0);
    free(buf.base);
    watch(1, 1);
    assert_int_equal(fatals, 2);
}

#define TEST(test) cmocka_unit_test_setup(test, setup)

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(a_failed_write_stops_the_node),
        TEST(a_failed_write_of_a_closing_node),
        TEST(errors_of_the_start_are_passed_on),
        TEST(a_write_that_ends_badly),
        TEST(a_cut_ends_with_the_next_write),
        TEST(a_mark_that_can_not_be_written_stops_the_node),
        TEST(what_a_snapshot_leaves),
        TEST(a_snapshot_that_ends_badly),
        TEST(closing_waits_for_the_encoder),
        TEST(closing_cancels_an_installation),
        TEST(closing_ends_what_hangs),
        TEST(a_disk_that_hangs_stops_the_node),
        TEST(only_time_that_it_ran_counts),
        TEST(a_write_that_is_not_tried_again_stops_the_node),
        TEST(a_snapshot_may_take_two_minutes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
