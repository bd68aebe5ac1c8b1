// Tests host suspend, during which the supervisor's monotonic clock stops. The suspended time
// counts toward deadlines, but not toward timeouts.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
// cmocka.h needs the four headers above to be included first.
#include <cmocka.h>

#include "agent/supervisor/core/core.h"
#include "common/base/err.h"

static struct sup_core *core;

static int setup(void **state) {
    (void)state;
    const struct sup_limits limits = {.kill_grace_ms = 10000, .drain_ms = 200, .tasks_max = 3};
    return sup_core_new(&limits, &core) == NL_OK ? 0 : -1;
}

static int teardown(void **state) {
    (void)state;
    sup_core_free(core);
    return 0;
}

// Sends an event to the core and returns the number of signals that it asks to send.
static unsigned step(uint64_t now_ms, const struct sup_event *e) {
    struct sup_action action;
    unsigned signals = 0;
    sup_core_step(core, now_ms, now_ms, e);
    while (sup_core_next(core, &action)) {
        signals += action.type == SUP_DO_SIGNAL;
    }
    return signals;
}

static unsigned tick(uint64_t now_ms) {
    return step(now_ms, &(struct sup_event){.type = SUP_EV_TICK});
}

// Creates a task that is requested and written to the journal at 1000 ms.
static struct sup_task *task(const char *id, uint64_t start_ms, uint64_t finish_ms,
                             uint64_t timeout_ms) {
    static const uint8_t digest[NL_SHA256_LEN] = {0};
    struct sup_event run = {.type = SUP_EV_RUN,
                            .id = id,
                            .attempt = 1,
                            .start_within_ms = start_ms,
                            .finish_within_ms = finish_ms,
                            .timeout_ms = timeout_ms};
    run.digest = digest;
    step(1000, &run);
    struct sup_task *t = sup_core_find(core, id, 1);
    step(1000, &(struct sup_event){.type = SUP_EV_INTENT_WRITTEN, .task = t, .flag = true});
    return t;
}

static void spawned(struct sup_task *t, int32_t pid) {
    step(1000, &(struct sup_event){.type = SUP_EV_SPAWNED, .task = t, .pid = pid, .pid_start = 5});
}

static void deadline_to_finish(void **state) {
    (void)state;
    spawned(task("by", 0, 10000, 10000), 77);
    sup_core_slept(core, 4000);
    assert_int_equal(tick(6999), 0);
    assert_int_equal(sup_core_deadline(core), 7000);
    assert_int_equal(tick(7000), 1);
    assert_int_equal(sup_core_find(core, "by", 1)->why, SUP_WHY_TIMEOUT);
}

static void deadline_that_passed_in_the_sleep(void **state) {
    (void)state;
    spawned(task("by", 0, 10000, 0), 77);
    sup_core_slept(core, 3600000);
    assert_int_equal(tick(1001), 1);
    struct sup_task *t = task("next", 0, 10000, 0);  // a task after the suspend gets its full time
    spawned(t, 78);
    assert_int_equal(t->finish_by_ms, 11000);
}

static void deadline_to_start(void **state) {
    (void)state;
    struct sup_task *t = task("by", 5000, 0, 0);
    step(1000, &(struct sup_event){.type = SUP_EV_LOOKING, .task = t});
    sup_core_slept(core, 4000);
    tick(1999);
    assert_int_equal(t->result.kind, SUP_KIND_NONE);
    tick(2000);
    assert_int_equal(t->result.kind, SUP_KIND_NOT_STARTED);
}

static void timeout_is_time_to_run(void **state) {
    (void)state;
    spawned(task("long", 0, 0, 20000), 77);
    sup_core_slept(core, 3600000);
    assert_int_equal(tick(20999), 0);
    assert_int_equal(tick(21000), 1);
}

static void sleep_that_ends_at_the_deadline(void **state) {
    (void)state;
    spawned(task("by", 0, 10000, 0), 77);
    // The suspended time, 11000 ms, is exactly the task's deadline on the monotonic clock.
    sup_core_slept(core, 11000);
    assert_int_equal(tick(1001), 1);
}

static void timeout_that_is_still_nearer(void **state) {
    (void)state;
    spawned(task("by", 0, 10000, 2000), 77);
    sup_core_slept(core, 4000);
    assert_int_equal(tick(2999), 0);
    assert_int_equal(tick(3000), 1);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(deadline_to_finish, setup, teardown),
        cmocka_unit_test_setup_teardown(deadline_that_passed_in_the_sleep, setup, teardown),
        cmocka_unit_test_setup_teardown(deadline_to_start, setup, teardown),
        cmocka_unit_test_setup_teardown(timeout_is_time_to_run, setup, teardown),
        cmocka_unit_test_setup_teardown(sleep_that_ends_at_the_deadline, setup, teardown),
        cmocka_unit_test_setup_teardown(timeout_that_is_still_nearer, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
