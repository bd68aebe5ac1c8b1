// Tests the supervisor core's output limits, when it blocks a task's output, and how it handles
// disk failures.
#include "tests/unit/supervisor/machine.h"

// A task that reaches its spool limit is blocked until its readers have caught up.
static void bound_slows(void **state) {
    struct machine *m = *state;
    struct sup_task *t = start(m, "t", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 60);
    EXPECT(m, "read(t.1 err 40)", .type = SUP_EV_READABLE, .task = t, .stream = 1);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 1, .bytes = 40);
    EXPECT(m, "pause(t.1 out)", .type = SUP_EV_READABLE, .task = t, .stream = 0);
    EXPECT(m, "pause(t.1 err)", .type = SUP_EV_READABLE, .task = t, .stream = 1);
    EXPECT(m, "resume(t.1 out) resume(t.1 err)", .type = SUP_EV_RELEASE, .id = "t", .attempt = 1,
           .offsets = {20, 0});
    EXPECT(m, "drop(t.1 20 0) read(t.1 out 20)", .type = SUP_EV_READABLE, .task = t, .stream = 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 20);
    EXPECT(m, "pause(t.1 out)", .type = SUP_EV_READABLE, .task = t, .stream = 0);
    // After the command exits, the rest of the pipe is read despite the limit, so the task can end.
    EXPECT(m, "resume(t.1 out)", .type = SUP_EV_EXITED, .task = t);
    EXPECT(m, "read(t.1 out 65536)", .type = SUP_EV_READABLE, .task = t, .stream = 0);
}

// With spool-full = wait, only output that a reader has received may be dropped. Otherwise the task
// waits for a reader.
static void nobody_reads(void **state) {
    struct machine *m = *state;
    struct sup_task *t = start(m, "t", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 100);
    EXPECT(m, "", .type = SUP_EV_RELEASE, .id = "t", .attempt = 1, .flag = true);
    EXPECT(m, "pause(t.1 out)", .type = SUP_EV_READABLE, .task = t, .stream = 0);
    EXPECT(m, "resume(t.1 out)", .type = SUP_EV_RELEASE, .id = "t", .attempt = 1, .flag = true,
           .offsets = {30, 0});
    EXPECT(m, "drop(t.1 30 0) read(t.1 out 30)", .type = SUP_EV_READABLE, .task = t, .stream = 0);
}

// Recently sent output is kept, because a reader whose node fails requests it again. It is dropped
// only when the total spool limit is reached.
static void what_is_on_its_way_stays(void **state) {
    struct machine *m = *state;
    struct sup_limits l = limits();
    const uint64_t mib = 1 << 20;
    for (int full = 0; full < 2; full++) {
        sup_core_free(m->core);
        nl_buf_close(&m->said);
        l.task_bytes_max = 128 * mib;
        l.total_bytes_max = full ? 128 * mib : 1024 * mib;
        open_with(m, &l);
        struct sup_task *t = start(m, "t", 0);
        EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 128 * mib);
        EXPECT(m, "", .type = SUP_EV_RELEASE, .id = "t", .attempt = 1, .offsets = {18 * mib, 0});
        EXPECT(m,
               full ? "drop(t.1 16777216 0) read(t.1 out 65536)"
                    : "drop(t.1 2097152 0) read(t.1 out 65536)",
               .type = SUP_EV_READABLE, .task = t, .stream = 0);
    }
}

static void unread_may_be_dropped(void **state) {
    struct machine *m = *state;
    struct sup_limits l = limits();
    l.drop_unread = true;
    sup_core_free(m->core);
    nl_buf_close(&m->said);
    open_with(m, &l);
    struct sup_task *t = start(m, "t", 0);
    EXPECT(m, "", .type = SUP_EV_RELEASE, .id = "t", .attempt = 1, .flag = true);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 100);
    EXPECT(m, "drop(t.1 100 0) read(t.1 out 100)", .type = SUP_EV_READABLE, .task = t, .stream = 0);
    assert_int_equal(t->out[0].base, 100);
    assert_int_equal(t->out[0].end, 100);
}

// A task that must never block drops its oldest output, even if unread, to make room.
static void one_that_never_waits(void **state) {
    struct machine *m = *state;
    EXPECT(m, "journal-intent(t.1)", .type = SUP_EV_RUN, .id = "t", .attempt = 1, .digest = DIGEST,
           .flag = true);
    struct sup_task *t = sup_core_find(m->core, "t", 1);
    EXPECT(m, "spawn(t.1)", .type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 100);
    EXPECT(m, "", .type = SUP_EV_RELEASE, .id = "t", .attempt = 1, .offsets = {10, 0});
    EXPECT(m, "drop(t.1 100 0) read(t.1 out 100)", .type = SUP_EV_READABLE, .task = t, .stream = 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 100);
    // After a failed write, all earlier output is dropped too, so that the spool has no gap.
    EXPECT(m, "drop(t.1 209 0)", .type = SUP_EV_OUTPUT_LOST, .task = t, .stream = 0, .bytes = 9);
    assert_int_equal(sup_core_held_bytes(m->core), 0);
}

static void one_that_never_waits_for_others(void **state) {
    struct machine *m = *state;
    struct sup_task *a = start(m, "a", 0), *b = start(m, "b", 0), *t = start(m, "t", 0);
    t->never_waits = true;
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = a, .stream = 0, .bytes = 100);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = b, .stream = 0, .bytes = 150);
    EXPECT(m, "read(t.1 err 65536)", .type = SUP_EV_READABLE, .task = t, .stream = 1);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 1, .bytes = 50);
    EXPECT(m, "drop(t.1 0 50) read(t.1 err 65536)", .type = SUP_EV_READABLE, .task = t,
           .stream = 1);
}

// At the total spool limit, the core first deletes old spools kept for late readers, and then
// output that other tasks have already delivered.
static void total_bound(void **state) {
    struct machine *m = *state;
    struct sup_task *a = start(m, "a", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = a, .stream = 0, .bytes = 90);
    finish(m, a);
    EXPECT(m, "journal-forgotten(a.1)", .type = SUP_EV_FORGET, .id = "a", .attempt = 1);
    struct sup_task *b = start(m, "b", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = b, .stream = 0, .bytes = 90);
    struct sup_task *c = start(m, "c", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = c, .stream = 0, .bytes = 70);
    EXPECT(m, "delete-spool(a.1) read(c.1 out 30)", .type = SUP_EV_READABLE, .task = c,
           .stream = 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = c, .stream = 0, .bytes = 30);
    struct sup_task *d = start(m, "d", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = d, .stream = 0, .bytes = 60);
    EXPECT(m, "pause(d.1 out)", .type = SUP_EV_READABLE, .task = d, .stream = 0);
    EXPECT(m, "resume(d.1 out)", .type = SUP_EV_RELEASE, .id = "b", .attempt = 1,
           .offsets = {50, 0});
    EXPECT(m, "drop(b.1 50 0) read(d.1 out 40)", .type = SUP_EV_READABLE, .task = d, .stream = 0);
}

// Acknowledged output can be deleted, so the core must resume tasks that wait for that space.
static void acknowledged_output_makes_room(void **state) {
    struct machine *m = *state;
    struct sup_task *a = start(m, "a", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = a, .stream = 0, .bytes = 100);
    finish(m, a);
    struct sup_task *b = start(m, "b", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = b, .stream = 0, .bytes = 100);
    finish(m, b);
    struct sup_task *t = start(m, "t", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 50);
    EXPECT(m, "pause(t.1 out)", .type = SUP_EV_READABLE, .task = t, .stream = 0);
    EXPECT(m, "journal-forgotten(a.1) resume(t.1 out)", .type = SUP_EV_FORGET, .id = "a",
           .attempt = 1);
    EXPECT(m, "delete-spool(a.1) read(t.1 out 50)", .type = SUP_EV_READABLE, .task = t,
           .stream = 0);
    EXPECT(m, "journal-forgotten(b.1)", .type = SUP_EV_FORGET, .id = "b", .attempt = 1);
}

static void spool_fails_and_recovers(void **state) {
    struct machine *m = *state;
    struct sup_task *t = start(m, "t", 0);
    EXPECT(m, "pause(t.1 out)", .type = SUP_EV_SPOOL_FAILED, .task = t, .stream = 0, .text = "x");
    tick_at(m, 1250, "retry(t.1 out)");
    EXPECT(m, "", .type = SUP_EV_SPOOL_FAILED, .task = t, .stream = 0, .text = "x");
    tick_at(m, 1500, "retry(t.1 out)");
    EXPECT(m, "resume(t.1 out)", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 9,
           .flag = true);
    finish(m, t);
    assert_string_equal(t->result.reason, "");
}

// If a full disk accepts only part of the pending output, the core must not treat the disk as
// recovered.
static void spool_takes_a_part(void **state) {
    struct machine *m = *state;
    struct sup_task *t = start(m, "t", 0);
    EXPECT(m, "", .type = SUP_EV_EXITED, .task = t);
    EXPECT(m, "", .type = SUP_EV_EOF, .task = t, .stream = 1);
    tick_at(m, 1200, "read-last(t.1 out)");
    EXPECT(m, "pause(t.1 out)", .type = SUP_EV_SPOOL_FAILED, .task = t, .stream = 0, .text = "x");
    EXPECT(m, "", .type = SUP_EV_EOF, .task = t, .stream = 0);
    tick_at(m, 1450, "retry(t.1 out)");
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 9);
    EXPECT(m, "", .type = SUP_EV_SPOOL_FAILED, .task = t, .stream = 0, .text = "x");
    tick_at(m, 1700, "retry(t.1 out)");
    EXPECT(m, "close-output(t.1)", .type = SUP_EV_OUTPUT, .task = t, .stream = 0, .bytes = 1,
           .flag = true);
    tick_at(m, 1950, "");
    EXPECT(m, "journal-result(t.1)", .type = SUP_EV_OUTPUT_CLOSED, .task = t);
    EXPECT(m, "report(t.1)", .type = SUP_EV_RESULT_WRITTEN, .task = t, .flag = true);
    assert_int_equal(sup_core_running(m->core), 0);
    assert_int_equal(t->out[0].end, 10);
    assert_string_equal(t->result.reason, "");
}

static void spool_fails_at_the_clocks_begin(void **state) {
    struct machine *m = *state;
    m->now = 0;
    struct sup_task *t = start(m, "t", 0);
    EXPECT(m, "pause(t.1 out)", .type = SUP_EV_SPOOL_FAILED, .task = t, .stream = 0, .text = "x");
    tick_at(m, 250, "retry(t.1 out)");
}

static void spool_fails_for_good(void **state) {
    struct machine *m = *state;
    struct sup_task *t = start(m, "t", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .stream = 1, .bytes = 12);
    EXPECT(m, "pause(t.1 err)", .type = SUP_EV_SPOOL_FAILED, .task = t, .stream = 1,
           .text = "No space");
    tick_at(m, 3900, "retry(t.1 err)");
    m->now = 4000;
    EXPECT(m, "cut(t.1 err) resume(t.1 err)", .type = SUP_EV_SPOOL_FAILED, .task = t, .stream = 1,
           .text = "No space");
    EXPECT(m, "read(t.1 err 65536)", .type = SUP_EV_READABLE, .task = t, .stream = 1);
    finish(m, t);
    assert_int_equal(t->result.kind, SUP_KIND_EXITED);  // the task was not killed
    assert_string_equal(t->result.reason, "stderr cut at byte 12: No space");
}

static void a_stuck_stream_holds_up_the_end(void **state) {
    static const char *const SAID[2][4] = {
        {"pause(t.1 out)", "read-last(t.1 err)", "retry(t.1 out)", "read-last(t.1 out)"},
        {"pause(t.1 err)", "read-last(t.1 out)", "retry(t.1 err)", "read-last(t.1 err)"}};
    struct machine *m = *state;
    for (unsigned i = 0; i < 2; i++) {
        reopen(m, limits());
        struct sup_task *t = start(m, "t", 0);
        EXPECT(m, SAID[i][0], .type = SUP_EV_SPOOL_FAILED, .task = t, .stream = i, .text = "x");
        EXPECT(m, "", .type = SUP_EV_EXITED, .task = t);
        wakes_at(m, 1200, SAID[i][1]);
        EXPECT(m, "", .type = SUP_EV_EOF, .task = t, .stream = 1 - i);
        wakes_at(m, 1250, SAID[i][2]);
        EXPECT(m, i == 0 ? "resume(t.1 out)" : "resume(t.1 err)", .type = SUP_EV_OUTPUT, .task = t,
               .stream = i, .bytes = 1, .flag = true);
        wakes_at(m, 1450, SAID[i][3]);
    }
}

static void a_cut_ends_the_wait_for_the_last_bytes(void **state) {
    struct machine *m = *state;
    for (unsigned i = 0; i < 2; i++) {
        reopen(m, limits());
        struct sup_task *t = start(m, "t", 0);
        close_pipes(m, t, "");
        readable(m, t, i, "");
        EXPECT(m, "", .type = SUP_EV_SPOOL_FAILED, .task = t, .stream = i, .text = "x");
        EXPECT(m, "", .type = SUP_EV_EXITED, .task = t);
        m->now = 4000;
        EXPECT(m, i == 0 ? "cut(t.1 out) close-output(t.1)" : "cut(t.1 err) close-output(t.1)",
               .type = SUP_EV_SPOOL_FAILED, .task = t, .stream = i, .text = "x");
    }
}

static void what_is_beside_the_output_counts(void **state) {
    struct machine *m = *state;
    struct sup_task *t = start(m, "t", 0);
    EXPECT(m, "", .type = SUP_EV_OUTPUT, .task = t, .bytes = 10, .beside = 20, .flag = true);
    readable(m, t, 0, "read(t.1 out 70)");
    assert_int_equal(sup_core_held_bytes(m->core), 30);
    finish(m, t);
    EXPECT(m, "journal-forgotten(t.1)", .type = SUP_EV_FORGET, .id = "t", .attempt = 1);
    tick_at(m, 6000, "delete-spool(t.1)");
    assert_int_equal(sup_core_held_bytes(m->core), 0);
}

// Checks which output may be dropped from a task that wrote 100 bytes, of which its reader has
// received 10.
static void who_may_lose_what(void **state) {
    static const char ALL[] = "drop(t.1 60 40) read(t.1 out 100)",
                      READ[] = "drop(t.1 10 0) read(t.1 out 10)";
    static const struct {
        bool never_waits, drop_unread, no_reader;
        const char *want;
    } ROWS[] = {
        {false, true, false, READ}, {false, true, true, ALL},  {false, false, true, READ},
        {true, false, true, ALL},   {true, false, false, ALL},
    };
    struct machine *m = *state;
    for (size_t i = 0; i < ROWS_OF(ROWS); i++) {
        struct sup_limits l = limits();
        l.drop_unread = ROWS[i].drop_unread;
        reopen(m, l);
        struct sup_task *t = launch(m, (struct sup_event){.flag = ROWS[i].never_waits});
        writes(m, t, 0, 60);
        writes(m, t, 1, 40);
        EXPECT(m, "", .type = SUP_EV_RELEASE, .id = "t", .attempt = 1, .offsets = {10, 0},
               .flag = ROWS[i].no_reader);
        readable(m, t, 0, ROWS[i].want);
    }
}

static void the_smallest_bound_that_keeps_what_is_on_its_way(void **state) {
    struct machine *m = *state;
    const uint64_t mib = 1 << 20;
    for (unsigned less = 0; less < 2; less++) {
        struct sup_limits l = limits();
        l.task_bytes_max = 64 * mib - less;
        l.total_bytes_max = 1024 * mib;
        reopen(m, l);
        struct sup_task *t = start(m, "t", 0);
        writes(m, t, 0, 64 * mib);
        EXPECT(m, "", .type = SUP_EV_RELEASE, .id = "t", .attempt = 1, .offsets = {mib, 0});
        readable(m, t, 0, less ? "drop(t.1 1048576 0) read(t.1 out 65536)" : "pause(t.1 out)");
    }
}

static void old_outputs_go_until_there_is_room(void **state) {
    struct machine *m = *state;
    restored(m, "empty", SUP_FORGOTTEN, 0);
    restored(m, "a", SUP_FORGOTTEN, 0)->out[0].end = 10;
    restored(m, "b", SUP_FORGOTTEN, 0)->out[1].end = 20;
    restored(m, "c", SUP_FORGOTTEN, 0)->out[0].end = 230;
    EXPECT(m, "", .type = SUP_EV_RECOVER);
    struct sup_task *t = start(m, "t", 0);
    readable(m, t, 0, "delete-spool(a.1) delete-spool(b.1) read(t.1 out 20)");
    writes(m, t, 0, 20);
    readable(m, t, 0, "delete-spool(c.1) read(t.1 out 80)");
}

static void its_own_output_goes_before_that_of_others(void **state) {
    struct machine *m = *state;
    struct sup_task *a = start(m, "a", 0), *t = start(m, "t", 0);
    writes(m, a, 0, 200);
    writes(m, t, 0, 50);
    EXPECT(m, "", .type = SUP_EV_RELEASE, .id = "a", .attempt = 1, .offsets = {30, 0});
    EXPECT(m, "", .type = SUP_EV_RELEASE, .id = "t", .attempt = 1, .offsets = {20, 0});
    readable(m, t, 0, "drop(t.1 20 0) read(t.1 out 20)");
}

static void both_streams_wait_for_the_room_of_all(void **state) {
    struct machine *m = *state;
    struct sup_task *a = start(m, "a", 0), *t = start(m, "t", 0);
    writes(m, a, 0, 250);
    readable(m, t, 0, "pause(t.1 out)");
    readable(m, t, 1, "pause(t.1 err)");
    readable(m, t, 1, "");
    EXPECT(m, "resume(t.1 out) resume(t.1 err)", .type = SUP_EV_RELEASE, .id = "a", .attempt = 1,
           .offsets = {30, 0});
}

// Space freed by lost output resumes a task that waits at the total limit, but not one that waits
// at its own limit.
static void an_output_that_is_lost_wakes_who_has_room(void **state) {
    struct machine *m = *state;
    struct sup_task *full = start(m, "full", 0), *a = start(m, "a", 0), *t = start(m, "t", 0);
    writes(m, full, 0, 100);
    readable(m, full, 0, "pause(full.1 out)");
    writes(m, a, 0, 150);
    readable(m, t, 1, "pause(t.1 err)");
    EXPECT(m, "drop(a.1 151 0) resume(t.1 err)", .type = SUP_EV_OUTPUT_LOST, .task = a, .bytes = 1);
}

static void a_recording_outlasts_many_failures(void **state) {
    struct machine *m = *state;
    struct sup_limits l = limits();
    l.total_bytes_max = 10 * SUP_FORGOTTEN_MAX;
    reopen(m, l);
    for (unsigned i = 0; i < SUP_FORGOTTEN_MAX; i++) {
        char id[20];
        snprintf(id, sizeof id, "f%u", i);
        struct sup_task *t = restored(m, id, SUP_FORGOTTEN, 0);
        t->out[0].end = 1;
        t->policy.recorded = i == 0;
        t->result.keep_failed_ms = 1;
    }
    EXPECT(m, "", .type = SUP_EV_RECOVER);
    struct sup_task *a = start(m, "a", 0);
    writes(m, a, 0, 1);
    finish(m, a);
    EXPECT(m, "journal-forgotten(a.1) delete-spool(f1.1)", .type = SUP_EV_FORGET, .id = "a",
           .attempt = 1);
}

// Deleted spools no longer count toward the maximum number of spools kept (SUP_FORGOTTEN_MAX).
static void what_expired_makes_room_for_more(void **state) {
    struct machine *m = *state;
    struct sup_limits l = limits();
    l.total_bytes_max = 10 * SUP_FORGOTTEN_MAX;
    reopen(m, l);
    for (unsigned i = 0; i < SUP_FORGOTTEN_MAX; i++) {
        char id[20];
        snprintf(id, sizeof id, "f%u", i);
        restored(m, id, SUP_FORGOTTEN, 0)->out[0].end = 1;
    }
    EXPECT(m, "", .type = SUP_EV_RECOVER);
    EXPECT(m, "delete-spool(f0.1) free(f0.1) journal-intent(f0.1)", .type = SUP_EV_RUN, .id = "f0",
           .attempt = 1, .digest = OTHER_DIGEST);
    struct sup_task *a = start(m, "a", 0), *b = start(m, "b", 0);
    writes(m, a, 0, 1);
    writes(m, b, 0, 1);
    finish(m, a);
    finish(m, b);
    EXPECT(m, "journal-forgotten(a.1)", .type = SUP_EV_FORGET, .id = "a", .attempt = 1);
    EXPECT(m, "journal-forgotten(b.1) delete-spool(f1.1)", .type = SUP_EV_FORGET, .id = "b",
           .attempt = 1);
}

static void a_closed_output_is_reported_while_the_command_runs(void **state) {
    struct machine *m = *state;
    struct sup_task *t = launch(m, (struct sup_event){.unattended_ms = 60000});
    EXPECT(m, "", .type = SUP_EV_EOF, .task = t, .stream = 1);
    tick_at(m, 2000, "");
    EXPECT(m, "", .type = SUP_EV_EOF, .task = t, .stream = 0);
    assert_false(t->stdout_closed);
    wakes_at(m, 2000 + SUP_CLOSE_MS, "report(t.1)");
    assert_true(t->stdout_closed);
}

static void the_close_before_an_exit_is_not_reported(void **state) {
    struct machine *m = *state;
    struct sup_task *t = launch(m, (struct sup_event){.unattended_ms = 60000});
    EXPECT(m, "", .type = SUP_EV_EOF, .task = t, .stream = 0);
    EXPECT(m, "", .type = SUP_EV_EXITED, .task = t);
    tick_at(m, 1000 + SUP_CLOSE_MS, "");
    assert_false(t->stdout_closed);
}

static void no_close_is_reported_without_input_or_for_a_terminal(void **state) {
    static const struct sup_event requests[] = {{.unattended_ms = 0},
                                                {.unattended_ms = 60000, .flag = true}};
    struct machine *m = *state;
    for (size_t i = 0; i < ROWS_OF(requests); i++) {
        reopen(m, limits());
        struct sup_task *t = launch(m, requests[i]);
        EXPECT(m, "", .type = SUP_EV_EOF, .task = t, .stream = 0);
        tick_at(m, m->now + SUP_CLOSE_MS, "");
        assert_false(t->stdout_closed);
    }
}

int test_core_spool(void) {
    const struct CMUnitTest tests[] = {
        TEST(bound_slows),
        TEST(nobody_reads),
        TEST(what_is_on_its_way_stays),
        TEST(unread_may_be_dropped),
        TEST(one_that_never_waits),
        TEST(one_that_never_waits_for_others),
        TEST(total_bound),
        TEST(acknowledged_output_makes_room),
        TEST(spool_fails_and_recovers),
        TEST(spool_takes_a_part),
        TEST(spool_fails_at_the_clocks_begin),
        TEST(spool_fails_for_good),
        TEST(a_stuck_stream_holds_up_the_end),
        TEST(a_cut_ends_the_wait_for_the_last_bytes),
        TEST(what_is_beside_the_output_counts),
        TEST(who_may_lose_what),
        TEST(the_smallest_bound_that_keeps_what_is_on_its_way),
        TEST(old_outputs_go_until_there_is_room),
        TEST(its_own_output_goes_before_that_of_others),
        TEST(both_streams_wait_for_the_room_of_all),
        TEST(an_output_that_is_lost_wakes_who_has_room),
        TEST(a_recording_outlasts_many_failures),
        TEST(what_expired_makes_room_for_more),
        TEST(a_closed_output_is_reported_while_the_command_runs),
        TEST(the_close_before_an_exit_is_not_reported),
        TEST(no_close_is_reported_without_input_or_for_a_terminal),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
