// Tests how the supervisor core handles Docker operations, and containers that outlive the process
// that started them.
#include "tests/unit/supervisor/machine.h"

enum { RUN = SUP_DOCKER | SUP_DOCKER_RUN, RUN_RM = RUN | SUP_DOCKER_REMOVE };

static void docker_says_how_it_ended(void **state) {
    static const struct {
        uint8_t docker;
        enum sup_kind kind;
        const char *reason, *noted, *then;
    } ROWS[] = {
        {SUP_DOCKER, SUP_KIND_LOST, "", "slow", "report(t.1)"},
        {RUN, SUP_KIND_EXITED, "", "slow", "report(t.1)"},
        {RUN, SUP_KIND_NOT_STARTED, "no image", "slow; no image", "report(t.1)"},
        {RUN, SUP_KIND_LOST, "no engine", "slow; no engine", "report(t.1) clean-docker(t.1)"},
        {RUN_RM, SUP_KIND_EXITED, "", "slow", "report(t.1) clean-docker(t.1 remove)"},
    };
    struct machine *m = *state;
    for (size_t i = 0; i < ROWS_OF(ROWS); i++) {
        struct sup_docker_outcome said = {
            .kind = ROWS[i].kind, .exit_code = 3, .response = "abc", .response_len = 3};
        snprintf(said.reason, sizeof said.reason, "%s", ROWS[i].reason);
        reopen(m, limits());
        struct sup_task *t = launch(m, (struct sup_event){.docker = ROWS[i].docker});
        EXPECT(m, "", .type = SUP_EV_EXITED, .task = t, .wait_status = SIGKILL, .text = "slow",
               .docker_outcome = &said);
        close_pipes(m, t, "close-output(t.1)");
        const struct sup_result *r = &t->result;
        assert_int_equal(r->kind, ROWS[i].kind);
        // The result has the container's exit status, not the helper process's.
        assert_true(r->exit_code == 3 && r->signal == 0);
        assert_string_equal(r->reason, ROWS[i].noted);
        assert_true(r->docker_said && r->docker_len == 3);
        assert_memory_equal(r->docker, "abc", 3);
        EXPECT(m, ROWS[i].then, .type = SUP_EV_RESULT_WRITTEN, .task = t, .flag = true);
    }
}

static void docker_that_says_nothing(void **state) {
    struct machine *m = *state;
    struct sup_task *t = launch(m, (struct sup_event){.docker = SUP_DOCKER});
    EXPECT(m, "", .type = SUP_EV_EXITED, .task = t, .wait_status = 1 << 8);
    close_pipes(m, t, "close-output(t.1)");  // no container exists, so no process is respawned
    assert_int_equal(t->result.kind, SUP_KIND_LOST);
    assert_true(t->result.exit_code == 0 && !t->result.docker_said);

    reopen(m, limits());
    t = admit(m, (struct sup_event){.docker = RUN});
    EXPECT(m, "close-output(t.1)", .type = SUP_EV_NOT_STARTED, .task = t, .text = "no process");
    assert_int_equal(t->result.kind, SUP_KIND_NOT_STARTED);
}

static void docker_has_more_grace(void **state) {
    struct machine *m = *state;
    struct sup_task *t = launch(m, (struct sup_event){.docker = RUN});
    CANCEL(m, "signal(t.1 TERM)");
    wakes_at(m, 2000 + SUP_DOCKER_GRACE_MS, "signal(t.1 KILL)");
    EXPECT(m, "scan(t.1)", .type = SUP_EV_EXITED, .task = t, .wait_status = SIGKILL);
    close_pipes(m, t, "");
    // A cancelled task's process is not respawned.
    EXPECT(m, "close-output(t.1)", .type = SUP_EV_TREE, .task = t, .bytes = 0);
    assert_int_equal(t->result.kind, SUP_KIND_CANCELLED);
}

static void docker_run_is_followed_so_many_times(void **state) {
    struct machine *m = *state;
    struct sup_task *t = launch(m, (struct sup_event){.docker = RUN});
    for (unsigned starts = 1; starts < SUP_DOCKER_STARTS_MAX; starts++) {
        EXPECT(m, "", .type = SUP_EV_EXITED, .task = t, .wait_status = SIGKILL);
        close_pipes(m, t, "spawn(t.1)");
        EXPECT(m, "", .type = SUP_EV_SPAWNED, .task = t, .pid = 78);
        EXPECT(m, "report(t.1)", .type = SUP_EV_EXEC_OK, .task = t);
        readable(m, t, 0, "read(t.1 out 100)");
        readable(m, t, 1, "read(t.1 err 100)");
        tick_at(m, m->now + 200, "");
    }
    EXPECT(m, "", .type = SUP_EV_EXITED, .task = t, .wait_status = SIGKILL);
    close_pipes(m, t, "close-output(t.1)");
    assert_int_equal(t->result.kind, SUP_KIND_LOST);
    assert_int_equal(t->result.signal, SIGKILL);
}

static void docker_run_keeps_its_timeout_over_a_restart(void **state) {
    // In the last row, the start lies in the future because the clock was set back.
    static const struct {
        uint64_t started_at, ends_at;
    } ROWS[] = {{800, 1300}, {500, 1001}, {100, 1001}, {5000, 1500}};
    struct machine *m = *state;
    for (size_t i = 0; i < ROWS_OF(ROWS); i++) {
        reopen(m, limits());
        struct sup_task *t = restored(m, "t", SUP_RUNNING, 44);
        t->docker = RUN;
        t->timeout_ms = 500;
        t->started_wall_ms = WALL_MS + ROWS[i].started_at;
        EXPECT(m, "spawn(t.1)", .type = SUP_EV_RECOVER);
        EXPECT(m, "", .type = SUP_EV_SPAWNED, .task = t, .pid = 77);
        assert_int_equal(sup_core_deadline(m->core), ROWS[i].ends_at);
        tick_at(m, ROWS[i].ends_at, "signal(t.1 TERM)");
    }
}

// The supervisor may have stopped after it recorded a result but before it removed the container,
// so the next supervisor cleans up.
static void containers_are_cleaned_up_after_a_restart(void **state) {
    static const struct {
        enum sup_phase phase;
        uint64_t age_ms;
        const char *want;
    } ROWS[] = {
        {SUP_FINISHED, 3600000, "clean-docker(t.1 remove)"},
        {SUP_FORGOTTEN, 3600000, "clean-docker(t.1 remove)"},
        {SUP_SPENT, 3599999, "clean-docker(t.1 remove)"},
        {SUP_SPENT, 3600000, ""},
    };
    struct machine *m = *state;
    for (size_t i = 0; i < ROWS_OF(ROWS); i++) {
        reopen(m, limits());
        struct sup_task *t = restored(m, "t", ROWS[i].phase, 44);
        t->docker = RUN_RM;
        t->result.finished_wall_ms = WALL_MS + m->now - ROWS[i].age_ms;
        EXPECT(m, ROWS[i].want, .type = SUP_EV_RECOVER);
    }
}

// A helper process runs each Docker operation. If the helper dies without a result and no new one
// can start, the task is reported as lost, because its container may still be running.
static void docker_run_that_nobody_follows(void **state) {
    struct machine *m = *state;
    EXPECT(m, "journal-intent(a.1)", .type = SUP_EV_RUN, .id = "a", .attempt = 1, .digest = DIGEST,
           .docker = SUP_DOCKER | SUP_DOCKER_RUN);
    struct sup_task *t = sup_core_find(m->core, "a", 1);
    EXPECT(m, "spawn(a.1)", .type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true);
    EXPECT(m, "journal-started(a.1)", .type = SUP_EV_SPAWNED, .task = t, .pid = 77, .pid_start = 5);
    EXPECT(m, "report(a.1)", .type = SUP_EV_EXEC_OK, .task = t);
    EXPECT(m, "", .type = SUP_EV_EXITED, .task = t, .wait_status = SIGKILL);
    EXPECT(m, "", .type = SUP_EV_EOF, .task = t, .stream = 0);
    EXPECT(m, "spawn(a.1)", .type = SUP_EV_EOF, .task = t, .stream = 1);
    EXPECT(m, "close-output(a.1)", .type = SUP_EV_NOT_STARTED, .task = t, .text = "no descriptors");
    EXPECT(m, "journal-result(a.1)", .type = SUP_EV_OUTPUT_CLOSED, .task = t);
    assert_int_equal(t->result.kind, SUP_KIND_LOST);
    assert_int_equal(t->result.signal, 0);  // the first process's SIGKILL is not reported
    EXPECT(m, "report(a.1) clean-docker(a.1)", .type = SUP_EV_RESULT_WRITTEN, .task = t,
           .flag = true);
}

// If the journal has no start record for the task, its timeout counts from now, not from 1970.
static void docker_run_found_without_its_start(void **state) {
    struct machine *m = *state;
    struct sup_task *t;
    assert_int_equal(sup_core_restore(m->core, "a", 1, &t), NL_OK);
    t->phase = SUP_STARTING;
    t->docker = SUP_DOCKER | SUP_DOCKER_RUN;
    t->timeout_ms = 60000;
    EXPECT(m, "spawn(a.1)", .type = SUP_EV_RECOVER);
    EXPECT(m, "", .type = SUP_EV_SPAWNED, .task = t, .pid = 77, .pid_start = 5);
    EXPECT(m, "report(a.1)", .type = SUP_EV_EXEC_OK, .task = t);
    tick_at(m, m->now + 30000, "");
    tick_at(m, m->now + 31000, "signal(a.1 TERM)");
}

int test_core_docker(void) {
    const struct CMUnitTest tests[] = {
        TEST(docker_says_how_it_ended),
        TEST(docker_that_says_nothing),
        TEST(docker_has_more_grace),
        TEST(docker_run_is_followed_so_many_times),
        TEST(docker_run_keeps_its_timeout_over_a_restart),
        TEST(containers_are_cleaned_up_after_a_restart),
        TEST(docker_run_that_nobody_follows),
        TEST(docker_run_found_without_its_start),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
