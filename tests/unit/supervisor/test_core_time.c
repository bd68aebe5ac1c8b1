// Tests the supervisor core's timers: timeouts, deadlines, user lookups and unattended input.
#include "tests/unit/supervisor/machine.h"

// Looking up a task's user may be slow or never finish. Meanwhile the command does not start, and
// the supervisor is not blocked.
static void its_user_is_looked_up(void **state) {
    struct machine *m = *state;
    struct sup_task *t = run(m, "a", 5000);
    EXPECT(m, "spawn(a.1)", .type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true);
    EXPECT(m, "", .type = SUP_EV_LOOKING, .task = t);
    m->now = 7000;  // the task's timeout starts now, after the lookup
    EXPECT(m, "journal-started(a.1)", .type = SUP_EV_SPAWNED, .task = t, .pid = 77, .pid_start = 5);
    EXPECT(m, "report(a.1)", .type = SUP_EV_EXEC_OK, .task = t);
    tick_at(m, 11999, "");
    tick_at(m, 12000, "signal(a.1 TERM)");

    t = run(m, "b", 0);
    EXPECT(m, "spawn(b.1)", .type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true);
    EXPECT(m, "", .type = SUP_EV_LOOKING, .task = t);
    EXPECT(m, "close-output(b.1)", .type = SUP_EV_CANCEL, .id = "b", .attempt = 1);
    assert_int_equal(t->result.kind, SUP_KIND_CANCELLED);
    assert_int_equal(t->result.started_wall_ms, 0);
    assert_false(t->looking);

    t = run(m, "c", 0);
    EXPECT(m, "spawn(c.1)", .type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true);
    EXPECT(m, "", .type = SUP_EV_LOOKING, .task = t);
    m->now = 50000;
    sup_core_step(m->core, m->now, m->now, &(struct sup_event){.type = SUP_EV_TICK});
    assert_int_equal(t->result.kind, SUP_KIND_NOT_STARTED);
    assert_non_null(strstr(t->result.reason, "getent passwd"));
}

// If the user lookup is still pending at the task's deadline, the task ends as not started.
static void its_user_is_looked_up_in_time(void **state) {
    struct machine *m = *state;
    for (int what = 0; what < 2; what++) {
        const char *id = what == 0 ? "a" : "b";
        EXPECT(m, what == 0 ? "journal-intent(a.1)" : "journal-intent(b.1)", .type = SUP_EV_RUN,
               .id = id, .attempt = 1, .digest = DIGEST, .start_within_ms = what == 0 ? 100 : 0,
               .finish_within_ms = what == 0 ? 0 : 100);
        struct sup_task *t = sup_core_find(m->core, id, 1);
        EXPECT(m, what == 0 ? "spawn(a.1)" : "spawn(b.1)", .type = SUP_EV_INTENT_WRITTEN, .task = t,
               .flag = true);
        EXPECT(m, "", .type = SUP_EV_LOOKING, .task = t);
        tick_at(m, m->now + 99, "");
        tick_at(m, m->now + 1, what == 0 ? "close-output(a.1)" : "close-output(b.1)");
        assert_int_equal(t->result.kind, SUP_KIND_NOT_STARTED);
        assert_non_null(strstr(t->result.reason, "not started in time"));
    }
}

// Deadlines count from the request, so a slow journal write can make a task miss its start
// deadline.
static void deadlines_count_from_the_request(void **state) {
    struct machine *m = *state;
    EXPECT(m, "journal-intent(a.1)", .type = SUP_EV_RUN, .id = "a", .attempt = 1, .digest = DIGEST,
           .start_within_ms = 100);
    struct sup_task *t = sup_core_find(m->core, "a", 1);
    m->now += 100;
    EXPECT(m, "close-output(a.1)", .type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true);
    assert_int_equal(t->result.kind, SUP_KIND_NOT_STARTED);
    EXPECT(m, "journal-intent(b.1)", .type = SUP_EV_RUN, .id = "b", .attempt = 1, .digest = DIGEST,
           .start_within_ms = 100, .finish_within_ms = 1000, .timeout_ms = 1000);
    t = sup_core_find(m->core, "b", 1);
    m->now += 99;
    EXPECT(m, "spawn(b.1)", .type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true);
    EXPECT(m, "journal-started(b.1)", .type = SUP_EV_SPAWNED, .task = t, .pid = 77, .pid_start = 5);
    tick_at(m, m->now + 900, "");
    tick_at(m, m->now + 1, "signal(b.1 TERM)");
}

static void every_step_of_a_kill_wakes(void **state) {
    struct machine *m = *state;
    struct sup_task *t = launch(m, (struct sup_event){.timeout_ms = 500, .grace_ms = 300});
    wakes_at(m, 1500, "signal(t.1 TERM)");
    // One process remains. Its exit will cause an event, so the core does not poll.
    EXPECT(m, "", .type = SUP_EV_TREE, .task = t, .bytes = 1);
    wakes_at(m, 1800, "signal(t.1 KILL)");
    // No processes remain, but the main process has not been reaped yet, so the core sends SIGKILL
    // again.
    EXPECT(m, "", .type = SUP_EV_TREE, .task = t, .bytes = 0);
    wakes_at(m, 1850, "signal(t.1 KILL)");
    wakes_at(m, 61800, "read-last(t.1 out) read-last(t.1 err)");
}

static void every_step_of_an_end_wakes(void **state) {
    struct machine *m = *state;
    struct sup_task *t = start(m, "t", 100);
    // The core ignores a count of the task's processes that it did not request.
    EXPECT(m, "", .type = SUP_EV_TREE, .task = t, .bytes = 0);
    writes(m, t, 1, 1);
    EXPECT(m, "", .type = SUP_EV_EXITED, .task = t);
    wakes_at(m, 1200, "read-last(t.1 out) read-last(t.1 err)");
    assert_int_equal(sup_core_deadline(m->core), 0);
    close_pipes(m, t, "close-output(t.1)");
    EXPECT(m, "report(t.1)", .type = SUP_EV_RESULT_WRITTEN, .task = t, .flag = true);
    EXPECT(m, "journal-forgotten(t.1)", .type = SUP_EV_FORGET, .id = "t", .attempt = 1);
    wakes_at(m, 6200, "delete-spool(t.1)");
    wakes_at(m, 56200, "free(t.1)");
}

static void a_look_up_ends_at_its_first_bound(void **state) {
    static const struct {
        uint64_t start_ms, finish_ms, begins_at, ends_at;
        const char *reason;
    } ROWS[] = {
        {0, 0, 1000, 31000, "within 30 s"},
        {40000, 0, 1000, 31000, "within 30 s"},
        {0, 40000, 1000, 31000, "within 30 s"},
        {500, 900, 1100, 1500, "not started in time"},
        {900, 500, 1100, 1500, "not started in time"},
    };
    struct machine *m = *state;
    for (size_t i = 0; i < ROWS_OF(ROWS); i++) {
        reopen(m, limits());
        struct sup_task *t = admit(m, (struct sup_event){.start_within_ms = ROWS[i].start_ms,
                                                         .finish_within_ms = ROWS[i].finish_ms});
        m->now = ROWS[i].begins_at;
        EXPECT(m, "", .type = SUP_EV_LOOKING, .task = t);
        wakes_at(m, ROWS[i].ends_at, "close-output(t.1)");
        assert_int_equal(t->result.kind, SUP_KIND_NOT_STARTED);
        assert_non_null(strstr(t->result.reason, ROWS[i].reason));
    }
}

static void the_nearer_of_timeout_and_deadline_ends_it(void **state) {
    static const struct {
        uint64_t timeout_ms, finish_ms, ends_at;
    } ROWS[] = {{300, 0, 1400}, {0, 500, 1500}, {300, 500, 1400}, {450, 500, 1500}};
    struct machine *m = *state;
    for (size_t i = 0; i < 2 * ROWS_OF(ROWS); i++) {
        reopen(m, limits());
        struct sup_task *t =
            admit(m, (struct sup_event){.timeout_ms = ROWS[i / 2].timeout_ms,
                                        .finish_within_ms = ROWS[i / 2].finish_ms});
        if (i % 2 == 1) {
            EXPECT(m, "", .type = SUP_EV_LOOKING, .task = t);
        }
        m->now = 1100;
        EXPECT(m, "journal-started(t.1)", .type = SUP_EV_SPAWNED, .task = t, .pid = 77);
        wakes_at(m, ROWS[i / 2].ends_at, "signal(t.1 TERM)");
    }
}

static void too_late_to_finish_is_too_late_to_start(void **state) {
    struct machine *m = *state;
    EXPECT(m, "journal-intent(t.1)", .type = SUP_EV_RUN, .id = "t", .attempt = 1, .digest = DIGEST,
           .finish_within_ms = 100);
    struct sup_task *t = sup_core_find(m->core, "t", 1);
    m->now += 100;
    EXPECT(m, "close-output(t.1)", .type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true);
    assert_int_equal(t->result.kind, SUP_KIND_NOT_STARTED);
    assert_non_null(strstr(t->result.reason, "too slow"));
}

static void the_longest_timeout_does_not_wrap(void **state) {
    struct machine *m = *state;
    start(m, "t", UINT64_MAX);
    tick_at(m, UINT64_MAX / 4, "");
}

static void a_timeout_after_a_cancel_changes_nothing(void **state) {
    struct machine *m = *state;
    struct sup_task *t = start(m, "t", 500);
    EXPECT(m, "signal(t.1 TERM)", .type = SUP_EV_CANCEL, .id = "t", .attempt = 1, .text = "");
    tick_at(m, 1500, "");
    EXPECT(m, "scan(t.1)", .type = SUP_EV_EXITED, .task = t, .wait_status = SIGTERM);
    close_pipes(m, t, "");
    EXPECT(m, "close-output(t.1)", .type = SUP_EV_TREE, .task = t, .bytes = 0);
    assert_int_equal(t->result.kind, SUP_KIND_CANCELLED);
    assert_string_equal(t->result.reason, "cancelled");
}

// ---- somebody at its standard input ----------------------------------------

static void nobody_comes_to_its_input(void **state) {
    struct machine *m = *state;
    struct sup_task *t = launch(m, (struct sup_event){.unattended_ms = 2000});
    wakes_at(m, 3000, "signal(t.1 TERM)");
    assert_string_equal(t->result.reason, "no client was attached to its standard input for 2s");
}

static void an_ssh_task_waits_for_writers_until_its_client_is_gone(void **state) {
    struct machine *m = *state;
    struct sup_task *t = launch(m, (struct sup_event){.unattended_ms = 2000, .hangs_up = true});
    EXPECT(m, "", .type = SUP_EV_ATTENDED, .task = t, .flag = true);
    EXPECT(m, "", .type = SUP_EV_EXITED, .task = t);
    tick_at(m, 9000, "");
    EXPECT(m, "", .type = SUP_EV_ATTENDED, .task = t, .flag = false);
    wakes_at(m, 11000, "hang-up(t.1)");
    close_pipes(m, t, "close-output(t.1)");
    // The command exited with code 0, but the task counts as cancelled because output is missing.
    assert_int_equal(t->result.kind, SUP_KIND_CANCELLED);
}

static void its_time_alone_begins_anew(void **state) {
    struct machine *m = *state;
    struct sup_task *t = launch(m, (struct sup_event){.unattended_ms = 2000});
    EXPECT(m, "", .type = SUP_EV_ATTENDED, .task = t, .flag = true);
    tick_at(m, 9000, "");
    EXPECT(m, "", .type = SUP_EV_ATTENDED, .task = t, .flag = false);
    wakes_at(m, 11000, "signal(t.1 TERM)");
}

static void attended_from_before_its_start_to_its_end(void **state) {
    struct machine *m = *state;
    struct sup_task *t = admit(m, (struct sup_event){.unattended_ms = 100});
    EXPECT(m, "", .type = SUP_EV_ATTENDED, .task = t, .flag = true);
    EXPECT(m, "journal-started(t.1)", .type = SUP_EV_SPAWNED, .task = t, .pid = 77);
    tick_at(m, 9000, "");
    EXPECT(m, "", .type = SUP_EV_EXITED, .task = t);
    EXPECT(m, "", .type = SUP_EV_ATTENDED, .task = t, .flag = false);
    wakes_at(m, 9200, "read-last(t.1 out) read-last(t.1 err)");
}

int test_core_time(void) {
    const struct CMUnitTest tests[] = {
        TEST(its_user_is_looked_up),
        TEST(its_user_is_looked_up_in_time),
        TEST(deadlines_count_from_the_request),
        TEST(every_step_of_a_kill_wakes),
        TEST(every_step_of_an_end_wakes),
        TEST(a_look_up_ends_at_its_first_bound),
        TEST(the_nearer_of_timeout_and_deadline_ends_it),
        TEST(too_late_to_finish_is_too_late_to_start),
        TEST(the_longest_timeout_does_not_wrap),
        TEST(a_timeout_after_a_cancel_changes_nothing),
        TEST(nobody_comes_to_its_input),
        TEST(an_ssh_task_waits_for_writers_until_its_client_is_gone),
        TEST(its_time_alone_begins_anew),
        TEST(attended_from_before_its_start_to_its_end),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
