// Tests how much memory task specs use, and how the specs of finished tasks are trimmed.

#include <stdlib.h>
#include <string.h>

#include "cluster/state/frame.h"
#include "common/base/err.h"
#include "tests/unit/state/fixture.h"

enum { LARGE = 5000 };

static struct fx fx;
static char large[LARGE + 1];

static void open_state(void) {
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    memset(large, 'x', LARGE);
}

static struct nl_state_counts counts(void) {
    struct nl_state_counts now;
    nl_state_counts(fx.state, &now);
    return now;
}

static void run_task(const char *id, const char *cmd) {
    fx_expect(fx_submit(&fx, id, "a", cmd, 0), NL_OUTCOME_OK);
    fx_expect(fx_finish(&fx, id, "a", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0),
              NL_OUTCOME_OK);
}

static uint64_t trim(uint64_t bytes_max, uint32_t limit) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__TaskPrune m = NODELINK__V1__TASK_PRUNE__INIT;
    m.specs_bytes_max = bytes_max;
    m.limit = limit;
    command.body_case = NODELINK__V1__COMMAND__BODY_TASK_PRUNE;
    command.task_prune = &m;
    return fx_apply(&fx, &command).value;
}

static bool is_trimmed(const char *id) {
    return nl_task_spec_trimmed(nl_state_task(fx.state, id));
}

static void reload(void) {
    size_t len;
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    fx_check(fx.state);
    free(data);
}

static void test_specs_are_counted_from_submit_to_prune(void **unused) {
    (void)unused;
    open_state();
    fx_submit(&fx, "t1", "a", large, 0);
    fx_submit(&fx, "t2", "a", "true", 0);
    uint64_t both = counts().specs_bytes;
    assert_in_range(both, LARGE, LARGE + 100);
    assert_int_equal(counts().specs_active_bytes, both);
    fx_submit(&fx, "t1", "a", large, 0);  // a repeated submit uses no more memory
    assert_int_equal(counts().specs_bytes, both);
    fx_finish(&fx, "t1", "a", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0);
    assert_in_range(counts().specs_active_bytes, 1, 50);
    assert_int_equal(counts().specs_large, 1);
    const struct nl_state_counts before = counts();
    reload();
    const struct nl_state_counts after = counts();
    assert_memory_equal(&before, &after, sizeof before);
    fx_cancel(&fx, "t2", "");
    fx_finish(&fx, "t2", "a", 1, NODELINK__V1__TASK_RESULT__KIND__CANCELLED, 0);
    assert_int_equal(counts().specs_active_bytes, 0);
    fx_prune(&fx, UINT64_MAX, 0, 10);
    assert_int_equal(counts().specs_bytes, 0);
    assert_int_equal(counts().specs_large, 0);
    fx_close(&fx);
}

static void test_the_large_specs_that_ended_first_are_trimmed(void **unused) {
    (void)unused;
    open_state();
    fx_submit(&fx, "active", "a", large, 0);
    run_task("t1", large);
    run_task("small", "true");
    run_task("t2", large);
    run_task("t3", large);
    assert_int_equal(trim(4 * (LARGE + 100), 10), 0);
    assert_int_equal(trim(3 * (LARGE + 100), 10), 1);
    assert_true(is_trimmed("t1"));
    assert_false(is_trimmed("t2"));
    reload();
    assert_int_equal(trim(1, 1), 1);  // one command trims no more tasks than its limit
    assert_true(is_trimmed("t2"));
    assert_false(is_trimmed("t3"));
    assert_int_equal(trim(1, 10), 1);
    assert_int_equal(trim(1, 10), 0);
    assert_false(is_trimmed("active"));
    assert_string_equal(nl_state_task(fx.state, "small")->spec->cmd, "true");
    assert_in_range(counts().specs_bytes, LARGE, LARGE + 200);
    fx_prune(&fx, UINT64_MAX, 0, 10);
    fx_close(&fx);
}

static void test_a_trimmed_task_is_known_by_its_id(void **unused) {
    (void)unused;
    open_state();
    run_task("t", large);
    assert_int_equal(trim(1, 10), 1);
    for (int i = 0; i < 2; i++) {
        fx_expect(fx_submit(&fx, "t", "a", large, 0), NL_OUTCOME_EXISTED);
        fx_expect(fx_submit(&fx, "t", "a", "true", 0), NL_OUTCOME_CONFLICT);
        assert_string_equal(nl_state_task(fx.state, "t")->spec->agent_id, "a");
        reload();
    }
    fx_close(&fx);
}

static void test_few_labels_stay(void **unused) {
    (void)unused;
    open_state();
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[20];
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    label.key = (char *)(uintptr_t) "team";
    label.value = (char *)(uintptr_t) "one whose name is so long that twenty of them are not small";
    for (size_t i = 0; i < 20; i++) {
        labels[i] = &label;
    }
    spec.agent_id = (char *)(uintptr_t) "a";
    spec.cmd = large;
    spec.timeout_ms = 77;
    spec.labels = labels;
    spec.n_labels = 1;
    fx_submit_spec(&fx, "few", &spec);
    spec.n_labels = 20;
    fx_submit_spec(&fx, "many", &spec);
    fx_finish(&fx, "few", "a", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0);
    fx_finish(&fx, "many", "a", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0);
    assert_int_equal(trim(1, 10), 2);
    assert_int_equal(nl_state_task(fx.state, "few")->spec->n_labels, 1);
    assert_int_equal(nl_state_task(fx.state, "few")->spec->timeout_ms, 77);
    assert_int_equal(nl_state_task(fx.state, "many")->spec->n_labels, 0);
    fx_close(&fx);
}

// With an older feature version, the prune command trims no task specs. An older node skips the
// command's trim field and cannot read a snapshot with a trimmed task.
static void test_earlier_versions_come_to_the_same_state(void **unused) {
    (void)unused;
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_SAFE - 1;
    fx_agent(&fx, "a");
    run_task("t", large);
    fx.rules = NL_STATE_RULES_TRIM - 1;
    assert_int_equal(trim(1, 10), 0);
    assert_false(is_trimmed("t"));
    fx.rules = NL_STATE_RULES_SAFE - 1;
    assert_int_equal(trim(1, 10), 1);
    fx_close(&fx);
}

// A spec can still be large after trimming. It must be trimmed only once, and its task must still
// be pruned.
static void test_a_task_of_a_job_is_trimmed_and_pruned(void **unused) {
    (void)unused;
    open_state();
    Nodelink__V1__Label parameter = NODELINK__V1__LABEL__INIT, *parameters[] = {&parameter};
    Nodelink__V1__Bounds bounds = NODELINK__V1__BOUNDS__INIT;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    parameter.key = (char *)(uintptr_t) "version";
    parameter.value = large;
    spec.agent_id = (char *)(uintptr_t) "a";
    spec.cmd = (char *)(uintptr_t) "true";
    spec.as_user = spec.job = large;
    spec.bounds = &bounds;
    spec.job_parameters = parameters;
    spec.n_job_parameters = 1;
    for (uint32_t rules = NL_STATE_RULES_HOSTS - 1; rules <= NL_STATE_RULES_HOSTS; rules++) {
        fx.rules = rules;
        fx_expect(fx_submit_spec(&fx, "t", &spec), NL_OUTCOME_OK);
        run_task("other", large);
        fx_finish(&fx, "t", "a", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0);
        assert_int_equal(trim(1, 10), 2);
        assert_int_equal(trim(1, 10), 0);
        const Nodelink__V1__TaskSpec *rest = nl_state_task(fx.state, "t")->spec;
        assert_int_equal(rest->n_job_parameters, 0);
        // Older feature versions treat `job` and `bounds` as unknown fields, which trimming drops.
        assert_int_equal(rest->job[0] != '\0', rules == NL_STATE_RULES_HOSTS);
        assert_int_equal(rest->bounds != NULL, rules == NL_STATE_RULES_HOSTS);
        reload();
        fx_prune(&fx, UINT64_MAX, 0, 10);
        assert_int_equal(counts().specs_large, 0);
        assert_int_equal(counts().specs_bytes, 0);
    }
    fx_close(&fx);
}

// A client's retry may carry a different trace ID, and must still match the existing task.
static void test_a_trace_makes_no_other_task(void **unused) {
    (void)unused;
    size_t len;
    open_state();
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    char first[] = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    char second[] = "00-0af7651916cd43dd8448eb211c80319c-00f067aa0ba902b7-01";
    spec.agent_id = (char *)(uintptr_t) "a";
    spec.cmd = (char *)(uintptr_t) "true";
    spec.traceparent = first;
    fx_expect(fx_submit_spec(&fx, "t", &spec), NL_OUTCOME_OK);
    spec.traceparent = second;
    for (int i = 0; i < 2; i++) {
        fx_expect(fx_submit_spec(&fx, "t", &spec), NL_OUTCOME_EXISTED);
        fx_expect(fx_submit(&fx, "t", "a", "true", 0), NL_OUTCOME_EXISTED);
        fx_expect(fx_submit(&fx, "t", "a", "false", 0), NL_OUTCOME_CONFLICT);
        assert_string_equal(nl_state_task(fx.state, "t")->spec->traceparent, first);
        uint8_t *data = fx_snapshot(fx.state, &len);
        assert_int_equal(data[NL_FRAME_HEAD + 1], NL_SNAPSHOT_VERSION);
        free(data);
        reload();
    }
    fx.rules = NL_STATE_RULES_SHELLS;
    spec.tracestate = (char *)(uintptr_t) "a=1";
    fx_expect(fx_submit_spec(&fx, "t", &spec), NL_OUTCOME_EXISTED);
    fx_expect(fx_submit_spec(&fx, "with", &spec), NL_OUTCOME_OK);
    reload();
    fx_expect(fx_submit(&fx, "with", "a", "true", 0), NL_OUTCOME_EXISTED);
    assert_string_equal(nl_state_task(fx.state, "with")->spec->tracestate, "a=1");
    // An older node can propose a tracestate as an unknown field, and then compares it.
    fx.rules = NL_STATE_RULES_SHELLS - 1;
    fx_expect(fx_submit_spec(&fx, "unknown", &spec), NL_OUTCOME_OK);
    reload();
    fx_expect(fx_submit(&fx, "unknown", "a", "true", 0), NL_OUTCOME_CONFLICT);
    spec.tracestate = (char *)(uintptr_t) "";
    // Older feature versions compare the trace ID like any other field.
    fx.rules = NL_STATE_RULES_HOSTS - 1;
    fx_expect(fx_submit_spec(&fx, "old", &spec), NL_OUTCOME_OK);
    spec.traceparent = first;
    fx_expect(fx_submit_spec(&fx, "old", &spec), NL_OUTCOME_CONFLICT);
    reload();
    fx_close(&fx);
}

// Runs four tasks that end at times 2010, 2020 and so on. "a" and "c" fail, and "b" and "d"
// succeed.
static void end_four(const char *cmd, uint32_t rules) {
    static const char *const ids[] = {"a", "b", "c", "d"};
    fx_open(&fx, NULL);
    fx.rules = rules;
    fx_agent(&fx, "host");
    for (size_t i = 0; i < 4; i++) {
        fx_expect(fx_submit(&fx, ids[i], "host", cmd, 0), NL_OUTCOME_OK);
    }
    fx.time_ms = 2000;
    for (size_t i = 0; i < 4; i++) {
        fx_finish(&fx, ids[i], "host", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, i % 2 == 0);
    }
}

static void test_failed_ones_stay_longer(void **unused) {
    (void)unused;
    static const struct {
        uint64_t before_ms, keep_max, failed_keep_max, failed_before_ms;
        const char *left;
    } rows[] = {
        {2020, 0, 0, 0, "bcd"}, {2021, 0, 0, 0, "cd"},    {9999, 0, 1, 0, "c"},
        {9999, 0, 2, 0, "ac"},  {9999, 0, 2, 2010, "ac"}, {9999, 0, 2, 2011, "c"},
        {0, 2, 0, 0, "cd"},     {0, 2, 2, 0, "abcd"},     {0, 1, 2, 0, "acd"},
        {0, 1, 9, 0, "acd"},    {0, 1, 1, 0, "cd"},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        Nodelink__V1__TaskPrune m = NODELINK__V1__TASK_PRUNE__INIT;
        char left[5] = "";
        m.finished_before_ms = rows[i].before_ms;
        m.keep_max = rows[i].keep_max;
        m.failed_keep_max = rows[i].failed_keep_max;
        m.failed_before_ms = rows[i].failed_before_ms;
        end_four("true", NL_STATE_RULES);
        fx_expect(fx_do(&fx, TASK_PRUNE, &m), NL_OUTCOME_OK);
        for (char id[] = "a"; id[0] <= 'd'; id[0]++) {
            if (nl_state_task(fx.state, id) != NULL) {
                left[strlen(left)] = id[0];
            }
        }
        assert_string_equal(left, rows[i].left);
        fx_close(&fx);
    }
}

static void expect_trimmed_in_order(uint32_t rules, const char *order) {
    static char cmd[2000];
    struct nl_state_counts counts;
    Nodelink__V1__TaskPrune m = NODELINK__V1__TASK_PRUNE__INIT;
    memset(cmd, 'x', sizeof cmd - 1);
    end_four(cmd, rules);
    for (; *order != '\0'; order++) {
        const char id[] = {*order, '\0'};
        nl_state_counts(fx.state, &counts);
        m.specs_bytes_max = counts.specs_bytes;
        assert_int_equal(fx_do(&fx, TASK_PRUNE, &m).value, 0);
        m.specs_bytes_max--;
        assert_int_equal(fx_do(&fx, TASK_PRUNE, &m).value, 1);
        assert_true(nl_task_spec_trimmed(nl_state_task(fx.state, id)));
    }
    fx_close(&fx);
}

static void test_successes_are_trimmed_first_from_version_15(void **unused) {
    (void)unused;
    expect_trimmed_in_order(NL_STATE_RULES_TRIM, "abcd");
    expect_trimmed_in_order(NL_STATE_RULES_SAFE, "bdac");
}

// Submits a task for agent "a" whose encoded spec is `size` bytes long.
static struct nl_outcome submit_of_size(const char *id, size_t size) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    char *cmd = calloc(1, size + 1);
    assert_non_null(cmd);
    memset(cmd, 'x', size);
    spec.agent_id = "a";
    spec.cmd = cmd;
    while (nodelink__v1__task_spec__get_packed_size(&spec) > size) {
        spec.cmd++;
    }
    struct nl_outcome outcome = fx_submit_spec(&fx, id, &spec);
    free(cmd);
    return outcome;
}

static void test_sizes_to_the_byte(void **unused) {
    (void)unused;
    Nodelink__V1__TaskPrune m = NODELINK__V1__TASK_PRUNE__INIT;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a");
    fx_expect(submit_of_size("largest", (256 << 10) + 1), NL_OUTCOME_INVALID);
    fx_expect(submit_of_size("largest", 256 << 10), NL_OUTCOME_OK);
    fx_expect(submit_of_size("small", 1024), NL_OUTCOME_OK);
    fx_expect(submit_of_size("large", 1025), NL_OUTCOME_OK);
    fx_finish(&fx, "small", "a", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0);
    fx_finish(&fx, "large", "a", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0);
    m.specs_bytes_max = 1;
    assert_int_equal(fx_do(&fx, TASK_PRUNE, &m).value, 1);
    assert_false(nl_task_spec_trimmed(nl_state_task(fx.state, "small")));
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_specs_are_counted_from_submit_to_prune),
        cmocka_unit_test(test_the_large_specs_that_ended_first_are_trimmed),
        cmocka_unit_test(test_a_trimmed_task_is_known_by_its_id),
        cmocka_unit_test(test_few_labels_stay),
        cmocka_unit_test(test_a_task_of_a_job_is_trimmed_and_pruned),
        cmocka_unit_test(test_a_trace_makes_no_other_task),
        cmocka_unit_test(test_earlier_versions_come_to_the_same_state),
        cmocka_unit_test(test_failed_ones_stay_longer),
        cmocka_unit_test(test_successes_are_trimmed_first_from_version_15),
        cmocka_unit_test(test_sizes_to_the_byte),
    };
    return cmocka_run_group_tests_name("specs", tests, NULL, NULL);
}
