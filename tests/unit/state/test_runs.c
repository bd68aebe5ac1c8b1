// Tests runs on many agents: batches start in order, each agent runs once, and runs stop when they
// should.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "tests/unit/state/run_fixture.h"

static void test_batches_follow_each_other(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 6);
    uint32_t sizes[] = {1, 2};
    Plan plan = PLAN;
    plan.batches = sizes;
    plan.n_batches = 2;
    fx_expect(create(&fx, "r", &plan, 6), NL_OUTCOME_OK);
    expect(&fx, "r", "r.....", NL_RUN_GOES, false);
    fx_expect(step(&fx, "r"), NL_OUTCOME_NOTHING);
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "+rr...", NL_RUN_GOES, false);
    end(&fx, "r", 3, 0);
    expect(&fx, "r", "+r+...", NL_RUN_GOES, false);
    end(&fx, "r", 2, 7);  // the plan has no failure limit, so the run continues
    expect(&fx, "r", "+x+rr.", NL_RUN_GOES, false);
    end(&fx, "r", 4, 0);
    end(&fx, "r", 5, 0);
    end(&fx, "r", 6, 0);
    expect(&fx, "r", "+x++++", NL_RUN_ENDED, true);
    assert_int_equal(nl_run_failures(nl_state_run(fx.state, "r")), 1);
    // Repeating the request finds the existing run. A different request with that ID is a conflict.
    fx_expect(create(&fx, "r", &plan, 6), NL_OUTCOME_EXISTED);
    fx_expect(create(&fx, "r", &plan, 5), NL_OUTCOME_CONFLICT);
    fx_close(&fx);
}

static void test_percent_is_of_all_and_at_least_one(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 5);
    uint32_t sizes[] = {NL_STATE_PERCENT | 10, NL_STATE_PERCENT | 59, NL_STATE_PERCENT | 100};
    Plan plan = PLAN;
    plan.batches = sizes;
    plan.n_batches = 3;
    fx_expect(create(&fx, "r", &plan, 5), NL_OUTCOME_OK);
    expect(&fx, "r", "r....", NL_RUN_GOES, false);
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "+rr..", NL_RUN_GOES, false);
    end(&fx, "r", 2, 0);
    end(&fx, "r", 3, 0);
    expect(&fx, "r", "+++rr", NL_RUN_GOES, false);
    sizes[0] = NL_STATE_PERCENT | 101;
    fx_expect(create(&fx, "s", &plan, 5), NL_OUTCOME_INVALID);
    sizes[0] = 0;
    fx_expect(create(&fx, "s", &plan, 5), NL_OUTCOME_INVALID);
    fx_close(&fx);
}

static void test_no_more_at_a_time(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 5);
    Plan plan = PLAN;
    plan.parallel = 2;
    fx_expect(create(&fx, "r", &plan, 5), NL_OUTCOME_OK);
    expect(&fx, "r", "rr...", NL_RUN_GOES, false);
    end(&fx, "r", 2, 0);
    expect(&fx, "r", "r+r..", NL_RUN_GOES, false);
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "++rr.", NL_RUN_GOES, false);
    fx_close(&fx);
}

static void test_the_last_allowed_failure_stops_it(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 6);
    uint32_t sizes[] = {3};
    Plan plan = PLAN;
    plan.batches = sizes;
    plan.n_batches = 1;
    plan.failures_max = 2;
    fx_expect(create(&fx, "r", &plan, 6), NL_OUTCOME_OK);
    end(&fx, "r", 1, 1);
    end(&fx, "r", 2, 1);
    // The stopped run does not end until its running task has finished.
    expect(&fx, "r", "xxr...", NL_RUN_STOPPED, false);
    end(&fx, "r", 3, 0);
    expect(&fx, "r", "xx+...", NL_RUN_STOPPED, true);
    assert_string_equal(nl_state_run(fx.state, "r")->reason, "it did not succeed on 2 of 6 agents");
    fx_expect(change(&fx, "r", NODELINK__V1__RUN_CHANGE__VERB__RESUME), NL_OUTCOME_TOO_LATE);
    fx_close(&fx);
}

static void test_who_is_not_reached_counts_as_a_failure(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 4);
    fx_expect(fx_disconnect(&fx, "a2", 1), NL_OUTCOME_OK);
    fx_expect(fx_unreachable(&fx, "a2", 1), NL_OUTCOME_OK);
    fx_expect(fx_lost(&fx, "a2", 1), NL_OUTCOME_OK);
    uint32_t sizes[] = {1};
    Plan plan = PLAN;
    plan.batches = sizes;
    plan.n_batches = 1;
    plan.failures_max = 1;
    fx_expect(create(&fx, "r", &plan, 4), NL_OUTCOME_OK);
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "+0..", NL_RUN_STOPPED, true);
    plan.failures_max = 0;
    fx_expect(create(&fx, "s", &plan, 4), NL_OUTCOME_OK);
    end(&fx, "s", 1, 0);
    expect(&fx, "s", "+0r.", NL_RUN_GOES, false);
    // If an agent is lost after its task was sent, the result is unknown ('?'), not unreached
    // ('0').
    fx_expect(fx_disconnect(&fx, "a3", 1), NL_OUTCOME_OK);
    fx_expect(fx_unreachable(&fx, "a3", 1), NL_OUTCOME_OK);
    expect(&fx, "s", "+0r.", NL_RUN_GOES, false);
    fx_expect(fx_lost(&fx, "a3", 1), NL_OUTCOME_OK);
    expect(&fx, "s", "+0?r", NL_RUN_GOES, false);
    end(&fx, "s", 4, 0);
    expect(&fx, "s", "+0?+", NL_RUN_ENDED, true);
    fx_close(&fx);
}

// Runs attempt `attempt` of the task on agent number `place`, and ends it with `kind`.
static void end_attempt(struct fx *fx, unsigned place, uint32_t attempt,
                        Nodelink__V1__TaskResult__Kind kind) {
    char task[16], agent[8];
    snprintf(task, sizeof task, "r-%u", place);
    snprintf(agent, sizeof agent, "a%u", place);
    fx->attempt = attempt;
    fx_expect(fx_start(fx, task, agent, 1), NL_OUTCOME_OK);
    fx_expect(fx_finish(fx, task, agent, 1, kind, 7), NL_OUTCOME_OK);
}

static void give_up(struct fx *fx, const char *task) {
    fx_expect(fx_expire(fx, task, nl_state_task(fx->state, task)->version), NL_OUTCOME_OK);
}

// A host on which the command may have run is reported as unknown, not as failed, because retrying
// the failed hosts would run the command there again. The last attempt that was sent determines the
// result.
static void test_what_nobody_knows(void **state) {
    (void)state;
    const Nodelink__V1__TaskResult__Kind exited = NODELINK__V1__TASK_RESULT__KIND__EXITED,
                                         lost = NODELINK__V1__TASK_RESULT__KIND__LOST;
    for (uint32_t rules = NL_STATE_RULES_HOSTS - 1; rules <= NL_STATE_RULES_HOSTS; rules++) {
        struct fx fx;
        open_fleet_at(&fx, 8, rules);
        Nodelink__V1__TaskSpec spec = SPEC;
        Plan plan = PLAN;
        spec.attempts = 2;
        spec.wait_for_agent_ms = 1000;
        plan.spec = &spec;
        fx_expect(create(&fx, "r", &plan, 8), NL_OUTCOME_OK);
        for (unsigned place = 1; place <= 2; place++) {
            end_attempt(&fx, place, 1, exited);
            end_attempt(&fx, place, 2, place == 1 ? exited : lost);
        }
        end_attempt(&fx, 3, 1, exited);
        give_up(&fx, "r-3");  // attempt 2 was sent and has no result
        give_up(&fx, "r-4");  // attempt 1 was sent and has no result
        // On these paused agents, attempt 2 stays pending and is never sent.
        for (unsigned place = 5; place <= 8; place++) {
            char agent[8], task[16];
            snprintf(agent, sizeof agent, "a%u", place);
            snprintf(task, sizeof task, "r-%u", place);
            fx_expect(fx_pause(&fx, agent, "disk"), NL_OUTCOME_OK);
            end_attempt(&fx, place, 1, place % 2 == 1 ? exited : lost);
            assert_int_equal(fx_task_state(&fx, task), NL_TASK_PENDING);
            if (place <= 6) {
                give_up(&fx, task);
            } else {
                fx_expect(fx_cancel(&fx, task, "by hand"), NL_OUTCOME_OK);
            }
        }
        expect(&fx, "r", rules < NL_STATE_RULES_HOSTS ? "xxx?xxcc" : "x???x?c?", NL_RUN_ENDED,
               true);
        fx_close(&fx);
    }
}

static void test_a_pause_between_batches(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 3);
    uint32_t sizes[] = {1};
    Plan plan = PLAN;
    plan.batches = sizes;
    plan.n_batches = 1;
    plan.pause_ms = 5000;
    fx_expect(create(&fx, "r", &plan, 3), NL_OUTCOME_OK);
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "+..", NL_RUN_GOES, false);
    fx_expect(step(&fx, "r"), NL_OUTCOME_NOTHING);
    uint64_t until = nl_state_run(fx.state, "r")->resume_ms;
    assert_false(nl_run_waits(nl_state_run(fx.state, "r"), until - 1));
    assert_true(nl_run_waits(nl_state_run(fx.state, "r"), until));
    fx.time_ms = until;
    fx_expect(step(&fx, "r"), NL_OUTCOME_OK);
    expect(&fx, "r", "+r.", NL_RUN_GOES, false);
    fx_close(&fx);
}

static void test_it_waits_for_a_word(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 3);
    uint32_t sizes[] = {1, 2};
    Plan plan = PLAN;
    plan.batches = sizes;
    plan.n_batches = 2;
    plan.ask = true;
    fx_expect(create(&fx, "r", &plan, 3), NL_OUTCOME_OK);
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "+..", NL_RUN_PAUSED, false);
    fx_expect(change(&fx, "r", NODELINK__V1__RUN_CHANGE__VERB__PAUSE), NL_OUTCOME_NOTHING);
    fx_expect(change(&fx, "r", NODELINK__V1__RUN_CHANGE__VERB__RESUME), NL_OUTCOME_OK);
    expect(&fx, "r", "+rr", NL_RUN_GOES, false);
    // The run does not ask for confirmation after the last batch.
    end(&fx, "r", 2, 0);
    end(&fx, "r", 3, 0);
    expect(&fx, "r", "+++", NL_RUN_ENDED, true);
    fx_close(&fx);
}

static void test_paused_by_hand(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 4);
    Plan plan = PLAN;
    plan.parallel = 1;
    fx_expect(create(&fx, "r", &plan, 4), NL_OUTCOME_OK);
    fx_expect(change(&fx, "r", NODELINK__V1__RUN_CHANGE__VERB__PAUSE), NL_OUTCOME_OK);
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "+...", NL_RUN_PAUSED, false);
    fx_expect(change(&fx, "r", NODELINK__V1__RUN_CHANGE__VERB__RESUME), NL_OUTCOME_OK);
    expect(&fx, "r", "+r..", NL_RUN_GOES, false);
    fx_expect(change(&fx, "none", NODELINK__V1__RUN_CHANGE__VERB__RESUME), NL_OUTCOME_NO_TASK);
    fx_close(&fx);
}

static void test_a_check_between_batches(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 3);
    uint32_t sizes[] = {1};
    Nodelink__V1__TaskSpec check = SPEC;
    Plan plan = PLAN;
    check.cmd = (char *)"curl";
    check.agent_id = (char *)"a3";
    plan.batches = sizes;
    plan.n_batches = 1;
    plan.check = &check;
    fx_expect(create(&fx, "r", &plan, 3), NL_OUTCOME_OK);
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "+..", NL_RUN_GOES, false);
    fx_expect(fx_start(&fx, "r-check-1", "a3", 1), NL_OUTCOME_OK);
    fx_expect(fx_finish(&fx, "r-check-1", "a3", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0),
              NL_OUTCOME_OK);
    expect(&fx, "r", "+r.", NL_RUN_GOES, false);
    end(&fx, "r", 2, 0);
    fx_expect(fx_start(&fx, "r-check-2", "a3", 1), NL_OUTCOME_OK);
    fx_expect(fx_finish(&fx, "r-check-2", "a3", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 1),
              NL_OUTCOME_OK);
    expect(&fx, "r", "++.", NL_RUN_STOPPED, true);
    fx_close(&fx);
}

static void test_cancelled_with_its_tasks(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 4);
    Plan plan = PLAN;
    plan.parallel = 2;
    fx_expect(create(&fx, "r", &plan, 4), NL_OUTCOME_OK);
    fx_expect(change(&fx, "r", NODELINK__V1__RUN_CHANGE__VERB__CANCEL), NL_OUTCOME_OK);
    expect(&fx, "r", "rr..", NL_RUN_CANCELLED, false);
    assert_true(nl_state_task(fx.state, "r-1")->cancel_requested);
    assert_string_equal(nl_state_task(fx.state, "r-2")->cancel_reason, "by hand");
    // After a cancel, the agent's report decides the result: r-1 was cancelled, but r-2 exited
    // first.
    fx_expect(fx_finish(&fx, "r-1", "a1", 1, NODELINK__V1__TASK_RESULT__KIND__CANCELLED, 0),
              NL_OUTCOME_OK);
    end(&fx, "r", 2, 0);
    expect(&fx, "r", "c+..", NL_RUN_CANCELLED, true);
    fx_close(&fx);
}

// One Raft command starts only a limited number of tasks, so the leader starts the rest in further
// steps.
static void test_a_large_one_in_pieces(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, AGENTS_MAX);
    fx_expect(create(&fx, "r", &PLAN, AGENTS_MAX), NL_OUTCOME_OK);
    const struct nl_run *run = nl_state_run(fx.state, "r");
    int steps = 1;
    for (; nl_run_waits(run, fx.time_ms); steps++) {
        fx_expect(step(&fx, "r"), NL_OUTCOME_OK);
        run = nl_state_run(fx.state, "r");
    }
    assert_int_equal(run->n[NL_RUN_BEGUN], AGENTS_MAX);
    assert_in_range(steps, 2, 6);
    fx_close(&fx);
}

// A task that falsely claims to belong to a run does not count as that run's task.
static void test_a_false_task_changes_nothing(void **state) {
    (void)state;
    struct fx fx;
    // Use an older feature version, because newer ones reserve the task ID "r-2" for the run.
    open_fleet_at(&fx, 2, NL_STATE_RULES_SAFE - 1);
    Nodelink__V1__TaskSpec spec = SPEC;
    Plan plan = PLAN;
    plan.parallel = 1;
    spec.cmd = (char *)"true";
    spec.agent_id = (char *)"a2";
    spec.run = (char *)"r";
    spec.run_place = 2;
    fx_expect(create(&fx, "r", &plan, 2), NL_OUTCOME_OK);
    fx_expect(fx_submit_spec(&fx, "r-2", &spec), NL_OUTCOME_OK);
    end(&fx, "r", 2, 0);
    expect(&fx, "r", "r.", NL_RUN_GOES, false);
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "+0", NL_RUN_ENDED, true);
    fx_close(&fx);
}

// A run is refused if a task ID that it needs is in use. The test occupies the ID of the last
// agent's task, and then the ID of the run's last possible health check task.
static void test_its_tasks_ids_are_taken(void **state) {
    (void)state;
    static const char *const ids[] = {"r-2", "r-check-2"};
    Nodelink__V1__TaskSpec spec = SPEC;
    Plan plan = PLAN;
    spec.cmd = (char *)"true";
    spec.agent_id = (char *)"a2";
    plan.check = &spec;
    for (size_t i = 0; i < 2; i++) {
        struct fx fx;
        open_fleet(&fx, 2);
        fx_expect(fx_submit_spec(&fx, ids[i], &spec), NL_OUTCOME_OK);
        fx_expect(create(&fx, "r", &plan, 2), NL_OUTCOME_CONFLICT);
        assert_null(nl_state_run(fx.state, "r"));
        assert_null(nl_state_task(fx.state, "r-1"));
        fx.rules = NL_STATE_RULES_RUN_IDS - 1;
        fx_expect(create(&fx, "r", &plan, 2), NL_OUTCOME_OK);
        fx_close(&fx);
    }
}

// A frozen view of the state does not change, and a state restored in the middle of a run continues
// like the original.
static void test_a_snapshot_in_the_middle(void **state) {
    (void)state;
    struct fx fx, other;
    uint8_t hash[2][NL_STATE_HASH_LEN];
    size_t len;
    open_fleet(&fx, 5);
    Plan plan = PLAN;
    plan.parallel = 2;
    fx_expect(create(&fx, "r", &plan, 5), NL_OUTCOME_OK);
    end(&fx, "r", 1, 3);
    nl_state_hash(fx.state, hash[0]);
    struct nl_state_snapshot *snapshot;
    uint8_t *data;
    assert_int_equal(nl_state_snapshot_begin(fx.state, &snapshot), NL_OK);
    end(&fx, "r", 2, 0);
    end(&fx, "r", 3, 0);
    assert_int_equal(nl_state_snapshot_write(snapshot, &data, &len), NL_OK);
    nl_state_snapshot_end(fx.state, snapshot);
    fx_open(&other, NULL);
    assert_int_equal(nl_state_restore(other.state, data, len), NL_OK);
    free(data);
    fx_check(other.state);
    nl_state_hash(other.state, hash[1]);
    assert_memory_equal(hash[0], hash[1], NL_STATE_HASH_LEN);
    expect(&other, "r", "xrr..", NL_RUN_GOES, false);
    other.index = fx.index;
    other.time_ms = fx.time_ms;
    other.sequence = fx.sequence;
    end(&other, "r", 2, 0);
    end(&other, "r", 3, 0);
    expect(&other, "r", "x++rr", NL_RUN_GOES, false);
    expect(&fx, "r", "x++rr", NL_RUN_GOES, false);
    fx_close(&other);
    fx_close(&fx);
}

static void test_old_ones_go(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 1);
    fx_expect(create(&fx, "old", &PLAN, 1), NL_OUTCOME_OK);
    end(&fx, "old", 1, 0);
    fx.time_ms += 1000;
    uint64_t since = fx.time_ms;
    fx_expect(create(&fx, "new", &PLAN, 1), NL_OUTCOME_OK);
    end(&fx, "new", 1, 0);
    fx_expect(create(&fx, "open", &PLAN, 1), NL_OUTCOME_OK);
    fx_expect(fx_prune(&fx, since, 0, 0), NL_OUTCOME_OK);
    assert_null(nl_state_run(fx.state, "old"));
    assert_non_null(nl_state_run(fx.state, "new"));
    fx_expect(fx_prune(&fx, fx.time_ms + 1000000, 0, 0), NL_OUTCOME_OK);
    assert_null(nl_state_run(fx.state, "new"));
    assert_non_null(nl_state_run(fx.state, "open"));
    fx_close(&fx);
}

static void test_a_paused_agent_gets_nothing_new(void **state) {
    (void)state;
    struct fx fx, other;
    size_t len;
    open_fleet(&fx, 3);
    fx_expect(fx_submit(&fx, "before", "a2", "sleep", 0), NL_OUTCOME_OK);
    fx_expect(fx_start(&fx, "before", "a2", 1), NL_OUTCOME_OK);
    fx_expect(fx_pause(&fx, "nobody", "disk"), NL_OUTCOME_NO_AGENT);
    fx_expect(fx_pause(&fx, "a2", "disk"), NL_OUTCOME_OK);
    fx_expect(fx_submit(&fx, "after", "a2", "true", 0), NL_OUTCOME_OK);
    assert_int_equal(fx_task_state(&fx, "after"), NL_TASK_PENDING);
    assert_int_equal(fx_task_state(&fx, "before"), NL_TASK_RUNNING);
    // A run skips the paused agent and does not count it as a failure.
    Plan plan = PLAN;
    plan.failures_max = 1;
    fx_expect(create(&fx, "r", &plan, 3), NL_OUTCOME_OK);
    expect(&fx, "r", "rpr", NL_RUN_GOES, false);
    // The agent stays paused when it reconnects.
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "a2",
                                                 .listed = "before",
                                                 .phase = NODELINK__V1__TASK_REF__PHASE__RUNNING}),
              NL_OUTCOME_OK);
    assert_int_equal(fx_task_state(&fx, "after"), NL_TASK_PENDING);
    uint8_t *data = fx_snapshot(fx.state, &len);
    fx_open(&other, NULL);
    assert_int_equal(nl_state_restore(other.state, data, len), NL_OK);
    free(data);
    assert_string_equal(nl_state_agent(other.state, "a2")->paused, "disk");
    fx_close(&other);
    fx_expect(fx_pause(&fx, "a2", ""), NL_OUTCOME_OK);
    assert_int_equal(fx_task_state(&fx, "after"), NL_TASK_DISPATCHED);
    fx_close(&fx);
}

static void test_plans_at_their_bounds(void **state) {
    (void)state;
    static uint32_t sizes[NL_STATE_RUN_BATCHES_MAX + 1];
    static const struct {
        size_t batches;
        uint32_t last_size, failures_max;
        enum nl_outcome_code outcome;
    } rows[] = {
        {NL_STATE_RUN_BATCHES_MAX, 1, 0, NL_OUTCOME_OK},
        {NL_STATE_RUN_BATCHES_MAX + 1, 1, 0, NL_OUTCOME_INVALID},
        {2, 0, 0, NL_OUTCOME_INVALID},
        {2, NL_STATE_PERCENT | 0, 0, NL_OUTCOME_INVALID},
        {2, NL_STATE_PERCENT | 1, NL_STATE_PERCENT | 100, NL_OUTCOME_OK},
        {2, NL_STATE_PERCENT | 101, 0, NL_OUTCOME_INVALID},
        {2, 101, 101, NL_OUTCOME_OK},
        {2, 1, NL_STATE_PERCENT | 0, NL_OUTCOME_INVALID},
        {2, 1, NL_STATE_PERCENT | 101, NL_OUTCOME_INVALID},
    };
    char id[NL_STATE_RUN_ID_MAX + 2] = "";
    struct fx fx;
    open_fleet(&fx, 2);
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        Plan plan = PLAN;
        for (size_t k = 0; k < rows[i].batches; k++) {
            sizes[k] = k + 1 < rows[i].batches ? 1 : rows[i].last_size;
        }
        plan.batches = sizes;
        plan.n_batches = rows[i].batches;
        plan.failures_max = rows[i].failures_max;
        snprintf(id, sizeof id, "r%zu", i);
        fx_expect(create(&fx, id, &plan, 2), rows[i].outcome);
    }
    memset(id, 'r', NL_STATE_RUN_ID_MAX);
    fx_expect(create(&fx, id, &PLAN, 2), NL_OUTCOME_OK);
    id[NL_STATE_RUN_ID_MAX] = 'r';
    fx_expect(create(&fx, id, &PLAN, 2), NL_OUTCOME_INVALID);
    fx_expect(create(&fx, "two words", &PLAN, 2), NL_OUTCOME_INVALID);
    fx_expect(create(&fx, "nobody", &PLAN, 0), NL_OUTCOME_INVALID);
    agents[1] = (char *)"two words";
    fx_expect(create(&fx, "odd", &PLAN, 2), NL_OUTCOME_INVALID);
    fx_close(&fx);
}

// Creates a run that ends immediately, because its only agent does not exist.
static struct nl_outcome create_void(struct fx *fx, unsigned number, const Plan *plan) {
    char id[16];
    snprintf(id, sizeof id, "v%u", number);
    agents[0] = (char *)"unknown";
    return create(fx, id, plan, 1);
}

static void test_ended_ones_make_room_and_open_ones_stay(void **state) {
    (void)state;
    enum { FIT = 64 };
    static uint8_t filling[NL_STATE_RUNS_BYTES_MAX / FIT - 100];
    ProtobufCMessageUnknownField field = {
        .tag = 2000, .wire_type = PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED, .data = filling};
    // The first 3 bytes of `filling` hold the length of the rest as a varint.
    size_t len = sizeof filling - 3;
    filling[0] = (uint8_t)(len | 0x80);
    filling[1] = (uint8_t)(len >> 7 | 0x80);
    filling[2] = (uint8_t)(len >> 14);
    field.len = sizeof filling;
    struct fx fx;
    Plan large = PLAN;
    large.base.unknown_fields = &field;
    large.base.n_unknown_fields = 1;
    open_fleet(&fx, 1);
    fx_expect(create(&fx, "open", &large, 1), NL_OUTCOME_OK);
    for (unsigned i = 1; i < FIT; i++) {
        fx_expect(create_void(&fx, i, &large), NL_OUTCOME_OK);
    }
    assert_non_null(nl_state_run(fx.state, "v1"));
    fx_expect(create_void(&fx, FIT, &large), NL_OUTCOME_OK);
    assert_null(nl_state_run(fx.state, "v1"));
    assert_non_null(nl_state_run(fx.state, "v2"));
    assert_non_null(nl_state_run(fx.state, "open"));
    fx_close(&fx);
}

// Creates run "r" on three agents, with the first two started, and puts it in state `to`.
static void bring_to(struct fx *fx, enum nl_run_state to) {
    Plan plan = PLAN;
    plan.parallel = 2;
    plan.failures_max = 1;
    open_fleet(fx, 3);
    fx_expect(create(fx, "r", &plan, 3), NL_OUTCOME_OK);
    if (to == NL_RUN_STOPPED) {
        end(fx, "r", 1, 1);
    } else if (to != NL_RUN_GOES) {
        change(fx, "r",
               to == NL_RUN_PAUSED ? NODELINK__V1__RUN_CHANGE__VERB__PAUSE
                                   : NODELINK__V1__RUN_CHANGE__VERB__CANCEL);
    }
    assert_int_equal(nl_state_run(fx->state, "r")->state, to);
}

static bool is_told(const struct fx *fx) {
    bool told = false;
    for (size_t i = 0; i < fx->n_effects; i++) {
        told = told || fx->effects[i].kind == NL_EFFECT_RUN;
    }
    return told;
}

static void test_each_word_and_a_failure_in_each_state(void **state) {
    (void)state;
    static const Nodelink__V1__RunChange__Verb verbs[] = {NODELINK__V1__RUN_CHANGE__VERB__PAUSE,
                                                          NODELINK__V1__RUN_CHANGE__VERB__RESUME,
                                                          NODELINK__V1__RUN_CHANGE__VERB__CANCEL};
    // Each row has a run's initial state, its state after a pause, a resume or a cancel, and its
    // state after a host fails.
    static const enum nl_run_state rows[][5] = {
        {NL_RUN_GOES, NL_RUN_PAUSED, NL_RUN_GOES, NL_RUN_CANCELLED, NL_RUN_STOPPED},
        {NL_RUN_PAUSED, NL_RUN_PAUSED, NL_RUN_GOES, NL_RUN_CANCELLED, NL_RUN_STOPPED},
        {NL_RUN_STOPPED, NL_RUN_STOPPED, NL_RUN_STOPPED, NL_RUN_CANCELLED, NL_RUN_STOPPED},
        {NL_RUN_CANCELLED, NL_RUN_CANCELLED, NL_RUN_CANCELLED, NL_RUN_CANCELLED, NL_RUN_CANCELLED},
    };
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        for (size_t k = 0; k < 4; k++) {
            struct fx fx;
            bool changes = rows[i][k + 1] != rows[i][0];
            bring_to(&fx, rows[i][0]);
            if (k < 3) {
                fx_expect(change(&fx, "r", verbs[k]), changes ? NL_OUTCOME_OK : NL_OUTCOME_NOTHING);
            } else {
                end(&fx, "r", 2, 1);
            }
            assert_int_equal(nl_state_run(fx.state, "r")->state, rows[i][k + 1]);
            assert_int_equal(is_told(&fx), changes || k == 3);
            fx_close(&fx);
        }
    }
}

static void test_cancelled_during_its_check(void **state) {
    (void)state;
    struct fx fx;
    uint32_t sizes[] = {1};
    Nodelink__V1__TaskSpec check = SPEC;
    Plan plan = PLAN;
    check.cmd = (char *)"curl";
    check.agent_id = (char *)"a2";
    plan.batches = sizes;
    plan.n_batches = 1;
    plan.check = &check;
    open_fleet(&fx, 2);
    fx_expect(create(&fx, "r", &plan, 2), NL_OUTCOME_OK);
    end(&fx, "r", 1, 0);
    fx_expect(change(&fx, "r", NODELINK__V1__RUN_CHANGE__VERB__CANCEL), NL_OUTCOME_OK);
    assert_true(nl_state_task(fx.state, "r-check-1")->cancel_requested);
    expect(&fx, "r", "+.", NL_RUN_CANCELLED, false);
    fx_finish(&fx, "r-check-1", "a2", 1, NODELINK__V1__TASK_RESULT__KIND__CANCELLED, 0);
    expect(&fx, "r", "+.", NL_RUN_CANCELLED, true);
    fx_close(&fx);
}

static void test_listed_also_after_a_snapshot(void **state) {
    (void)state;
    static const char *const ids[] = {"a", "b", "c"};
    struct fx fx;
    size_t len;
    open_fleet(&fx, 1);
    for (size_t i = 0; i < 3; i++) {
        fx_expect(create(&fx, ids[i], &PLAN, 1), NL_OUTCOME_OK);
    }
    assert_int_equal(fx_oldest_run_ms(fx.state), 0);
    end(&fx, "b", 1, 0);
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    free(data);
    const struct nl_run *b = nl_state_run(fx.state, "b"), *run = NULL;
    expect(&fx, "b", "+", NL_RUN_ENDED, true);
    assert_int_equal(fx_oldest_run_ms(fx.state), b->finished_ms);
    assert_string_equal(nl_state_run_older(fx.state, b->created_ms, "b")->id, "a");
    for (size_t i = 3; i > 0; i--) {
        run = nl_state_run_next_older(fx.state, run);
        assert_string_equal(run->id, ids[i - 1]);
    }
    assert_null(nl_state_run_next_older(fx.state, run));
    run = nl_state_run_open_next(fx.state, NULL);
    assert_string_equal(run->id, "a");
    run = nl_state_run_open_next(fx.state, run);
    assert_string_equal(run->id, "c");
    assert_null(nl_state_run_open_next(fx.state, run));
    fx_close(&fx);
}

static Plan with_check(Nodelink__V1__TaskSpec *check, char *agent) {
    static uint32_t one = 1;
    Plan plan = PLAN;
    *check = SPEC;
    check->cmd = "curl";
    check->agent_id = agent;
    plan.batches = &one;
    plan.n_batches = 1;
    plan.check = check;
    return plan;
}

static void test_a_check_that_cannot_succeed_stops_it(void **state) {
    (void)state;
    struct fx fx;
    Nodelink__V1__TaskSpec check;
    open_fleet(&fx, 2);
    Plan plan = with_check(&check, "nobody");
    fx_expect(create(&fx, "r", &plan, 2), NL_OUTCOME_OK);
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "+.", NL_RUN_STOPPED, true);
    assert_string_equal(nl_state_run(fx.state, "r")->reason,
                        "the agent of its check can't be reached");
    // A failed check also stops a paused run.
    check.agent_id = "a2";
    fx_expect(create(&fx, "s", &plan, 2), NL_OUTCOME_OK);
    end(&fx, "s", 1, 0);
    fx_expect(change(&fx, "s", (Nodelink__V1__RunChange__Verb)99), NL_OUTCOME_NOTHING);
    fx_expect(change(&fx, "s", NODELINK__V1__RUN_CHANGE__VERB__PAUSE), NL_OUTCOME_OK);
    fx_finish(&fx, "s-check-1", "a2", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 1);
    expect(&fx, "s", "+.", NL_RUN_STOPPED, true);
    check.cmd = "";
    fx_expect(create(&fx, "t", &plan, 2), NL_OUTCOME_INVALID);
    fx_close(&fx);
}

static void test_timed_out_and_never_sent(void **state) {
    (void)state;
    struct fx fx;
    open_fleet(&fx, 3);
    fx_disconnect(&fx, "a2", 1);
    fx_disconnect(&fx, "a3", 1);
    fx_expect(create(&fx, "r", &PLAN, 3), NL_OUTCOME_OK);
    end_attempt(&fx, 1, 1, NODELINK__V1__TASK_RESULT__KIND__TIMED_OUT);
    give_up(&fx, "r-2");
    fx_cancel(&fx, "r-3", "by hand");
    expect(&fx, "r", "t0c", NL_RUN_ENDED, true);
    assert_int_equal(nl_run_failures(nl_state_run(fx.state, "r")), 2);
    fx_expect(step(&fx, "none"), NL_OUTCOME_NOTHING);
    fx_close(&fx);
}

// A repeated request has a new trace ID but is still the same run. Older feature versions compared
// the trace ID as part of the plan.
static void test_a_trace_makes_no_other_run(void **state) {
    (void)state;
    struct fx fx;
    Nodelink__V1__TaskSpec spec = SPEC, check;
    Plan plan = with_check(&check, "a1");
    plan.spec = &spec;
    open_fleet(&fx, 1);
    fx_expect(create(&fx, "r", &plan, 1), NL_OUTCOME_OK);
    fx.rules = NL_STATE_RULES_HOSTS - 1;
    fx_expect(create(&fx, "r", &plan, 1), NL_OUTCOME_EXISTED);
    spec.traceparent = check.traceparent = "00-trace";
    fx_expect(create(&fx, "r", &plan, 1), NL_OUTCOME_CONFLICT);
    fx.rules = NL_STATE_RULES_HOSTS;
    fx_expect(create(&fx, "r", &plan, 1), NL_OUTCOME_EXISTED);
    check.cmd = "wget";
    fx_expect(create(&fx, "r", &plan, 1), NL_OUTCOME_CONFLICT);
    fx_close(&fx);
}

static void test_the_largest_plans(void **state) {
    (void)state;
    static char *many[NL_STATE_RUN_AGENTS_MAX + 1], what[NL_STATE_RUN_BYTES_MAX];
    struct fx fx;
    Nodelink__V1__TaskSpec spec = SPEC;
    Nodelink__V1__RunCreate m = NODELINK__V1__RUN_CREATE__INIT;
    Plan plan = PLAN;
    for (size_t i = 0; i <= NL_STATE_RUN_AGENTS_MAX; i++) {
        many[i] = "a";
    }
    fx_open(&fx, NULL);
    m.run_id = "r";
    fx_expect(fx_do(&fx, RUN_CREATE, &m), NL_OUTCOME_INVALID);
    m.plan = &plan;
    plan.agents = many;
    plan.n_agents = 1;
    fx_expect(fx_do(&fx, RUN_CREATE, &m), NL_OUTCOME_INVALID);
    plan.spec = &spec;
    fx_expect(fx_do(&fx, RUN_CREATE, &m), NL_OUTCOME_INVALID);
    spec.cmd = spec.run = "other";
    fx_expect(fx_do(&fx, RUN_CREATE, &m), NL_OUTCOME_INVALID);
    spec.run = "";
    plan.n_agents = NL_STATE_RUN_AGENTS_MAX + 1;
    fx_expect(fx_do(&fx, RUN_CREATE, &m), NL_OUTCOME_INVALID);
    plan.n_agents--;
    // With the 4 bytes for the tag and length of `what`, the plan is one byte over the limit.
    memset(what, 'x', sizeof what - nodelink__v1__run_plan__get_packed_size(&plan) - 3);
    plan.what = what;
    fx_expect(fx_do(&fx, RUN_CREATE, &m), NL_OUTCOME_INVALID);
    plan.what++;
    fx_expect(fx_do(&fx, RUN_CREATE, &m), NL_OUTCOME_OK);
    fx_close(&fx);
}

static void test_so_many_may_be_open(void **state) {
    (void)state;
    struct fx fx;
    char id[16];
    open_fleet(&fx, 1);
    fx.unchecked = true;
    for (unsigned i = 0; i < NL_STATE_RUNS_MAX; i++) {
        snprintf(id, sizeof id, "r%u", i);
        fx_expect(create(&fx, id, &PLAN, 1), NL_OUTCOME_OK);
    }
    fx_expect(create(&fx, "more", &PLAN, 1), NL_OUTCOME_LIMIT);
    assert_null(nl_state_run(fx.state, "more"));
    end(&fx, "r7", 1, 0);
    fx_expect(create(&fx, "more", &PLAN, 1), NL_OUTCOME_OK);
    assert_null(nl_state_run(fx.state, "r7"));
    fx_close(&fx);
}

static void test_pruned_by_time_rules_and_limit(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    for (unsigned i = 0; i < 3; i++) {
        fx_expect(create_void(&fx, i, &PLAN), NL_OUTCOME_OK);
    }
    uint64_t last_ms = fx.time_ms;
    fx.rules = NL_STATE_RULES_RUNS - 1;
    assert_int_equal(fx_prune(&fx, last_ms, 0, 0).value, 0);
    fx.rules = NL_STATE_RULES_RUNS;
    assert_int_equal(fx_prune(&fx, last_ms, 0, 1).value, 1);
    assert_int_equal(fx_prune(&fx, last_ms, 0, 0).value, 1);
    assert_int_equal(fx_oldest_run_ms(fx.state), last_ms);
    fx_close(&fx);
}

// These tasks falsely claim to belong to a run: they have the wrong ID, an agent position out of
// range, or name a check that the run does not have.
static void test_more_false_tasks(void **state) {
    (void)state;
    static const struct {
        const char *id;
        uint32_t place;
    } rows[] = {{"other", 1}, {"r-2", 2}, {"r-check-1", 0}};
    struct fx fx;
    Nodelink__V1__TaskSpec spec = SPEC;
    spec.cmd = "true";
    spec.agent_id = "a1";
    spec.run = "r";
    // Use an older feature version, because newer ones reserve some of these IDs.
    open_fleet_at(&fx, 1, NL_STATE_RULES_SAFE - 1);
    fx_expect(create(&fx, "r", &PLAN, 1), NL_OUTCOME_OK);
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        spec.run_place = rows[i].place;
        fx_expect(fx_submit_spec(&fx, rows[i].id, &spec), NL_OUTCOME_OK);
        fx_finish(&fx, rows[i].id, "a1", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 1);
        assert_false(is_told(&fx));
        expect(&fx, "r", "r", NL_RUN_GOES, false);
    }
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_batches_follow_each_other),
        cmocka_unit_test(test_percent_is_of_all_and_at_least_one),
        cmocka_unit_test(test_no_more_at_a_time),
        cmocka_unit_test(test_the_last_allowed_failure_stops_it),
        cmocka_unit_test(test_who_is_not_reached_counts_as_a_failure),
        cmocka_unit_test(test_what_nobody_knows),
        cmocka_unit_test(test_a_pause_between_batches),
        cmocka_unit_test(test_it_waits_for_a_word),
        cmocka_unit_test(test_paused_by_hand),
        cmocka_unit_test(test_a_check_between_batches),
        cmocka_unit_test(test_cancelled_with_its_tasks),
        cmocka_unit_test(test_a_large_one_in_pieces),
        cmocka_unit_test(test_a_false_task_changes_nothing),
        cmocka_unit_test(test_its_tasks_ids_are_taken),
        cmocka_unit_test(test_a_snapshot_in_the_middle),
        cmocka_unit_test(test_old_ones_go),
        cmocka_unit_test(test_a_paused_agent_gets_nothing_new),
        cmocka_unit_test(test_plans_at_their_bounds),
        cmocka_unit_test(test_ended_ones_make_room_and_open_ones_stay),
        cmocka_unit_test(test_each_word_and_a_failure_in_each_state),
        cmocka_unit_test(test_cancelled_during_its_check),
        cmocka_unit_test(test_listed_also_after_a_snapshot),
        cmocka_unit_test(test_a_check_that_cannot_succeed_stops_it),
        cmocka_unit_test(test_timed_out_and_never_sent),
        cmocka_unit_test(test_a_trace_makes_no_other_run),
        cmocka_unit_test(test_the_largest_plans),
        cmocka_unit_test(test_so_many_may_be_open),
        cmocka_unit_test(test_pruned_by_time_rules_and_limit),
        cmocka_unit_test(test_more_false_tasks),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
