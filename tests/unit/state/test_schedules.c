// Tests that each due time of a schedule fires once, no matter which leader reports it or how
// often.

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/frame.h"
#include "common/proto/runs.h"
#include "tests/unit/state/fixture.h"

enum { MINUTE = 60000, FIRST = 10 * MINUTE };

static struct nl_outcome set_this(struct fx *fx, Nodelink__V1__Schedule *schedule) {
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m.schedule = schedule;
    m.next_ms = FIRST;
    command.body_case = NODELINK__V1__COMMAND__BODY_SCHEDULE_SET;
    command.schedule_set = &m;
    return fx_apply(fx, &command);
}

// Sets a schedule that fires once at `at_ms`, or every minute if `at_ms` is 0.
static struct nl_outcome set_at(struct fx *fx, uint64_t at_ms,
                                Nodelink__V1__Schedule__Overlap overlap) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    spec.cmd = (char *)"backup";
    plan.spec = &spec;
    schedule.name = (char *)"nightly";
    schedule.every_ms = at_ms != 0 ? 0 : MINUTE;
    schedule.at_ms = at_ms;
    schedule.selection = (char *)"*";
    schedule.plan = &plan;
    schedule.overlap = overlap;
    return set_this(fx, &schedule);
}

static struct nl_outcome set(struct fx *fx, Nodelink__V1__Schedule__Overlap overlap) {
    return set_at(fx, 0, overlap);
}

static struct nl_outcome change(struct fx *fx, Nodelink__V1__ScheduleChange__Verb verb,
                                uint64_t next_ms) {
    Nodelink__V1__ScheduleChange m = NODELINK__V1__SCHEDULE_CHANGE__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m.name = (char *)"nightly";
    m.verb = verb;
    m.next_ms = next_ms;
    command.body_case = NODELINK__V1__COMMAND__BODY_SCHEDULE_CHANGE;
    command.schedule_change = &m;
    return fx_apply(fx, &command);
}

static Nodelink__V1__ScheduleFire fire_at(const struct fx *fx, uint64_t planned_ms) {
    static char id[64], *agents[] = {(char *)"a1"};
    Nodelink__V1__ScheduleFire m = NODELINK__V1__SCHEDULE_FIRE__INIT;
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(fx->state, "nightly");
    snprintf(id, sizeof id, "nightly-%u", (unsigned)(planned_ms / MINUTE));
    m.name = (char *)"nightly";
    m.version = record != NULL ? record->version : 1;
    m.planned_ms = planned_ms;
    m.next_ms = planned_ms + MINUTE;
    m.run_id = id;
    m.agents = agents;
    m.n_agents = 1;
    return m;
}

static struct nl_outcome fire(struct fx *fx, Nodelink__V1__ScheduleFire m) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_SCHEDULE_FIRE;
    command.schedule_fire = &m;
    return fx_apply(fx, &command);
}

static const Nodelink__V1__ScheduleRecord *record_of(const struct fx *fx) {
    return nl_state_schedule(fx->state, "nightly");
}

static void end(struct fx *fx, const char *task) {
    fx_expect(fx_start(fx, task, "a1", 1), NL_OUTCOME_OK);
    fx_expect(fx_finish(fx, task, "a1", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0),
              NL_OUTCOME_OK);
}

static void test_a_time_fires_once(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a1");
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    Nodelink__V1__ScheduleFire first = fire_at(&fx, FIRST);
    fx_expect(fire(&fx, first), NL_OUTCOME_OK);
    assert_int_equal(fx.outcome.value, 1);
    // A repeated firing, from the same or another leader, is ignored.
    fx_expect(fire(&fx, first), NL_OUTCOME_NOTHING);
    assert_string_equal(record_of(&fx)->last_run, "nightly-10");
    assert_int_equal(record_of(&fx)->next_ms, FIRST + MINUTE);
    assert_string_equal(nl_state_run(fx.state, "nightly-10")->plan->schedule, "nightly");
    end(&fx, "nightly-10-1");
    // A firing is ignored if the schedule's times were changed after it was prepared.
    Nodelink__V1__ScheduleFire second = fire_at(&fx, FIRST + MINUTE);
    fx_expect(set_at(&fx, FIRST, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    fx_expect(fire(&fx, second), NL_OUTCOME_NOTHING);
    fx_expect(fire(&fx, fire_at(&fx, FIRST + MINUTE)), NL_OUTCOME_NOTHING);
    fx_close(&fx);
}

static void test_the_latest_results_are_kept(void **state) {
    (void)state;
    enum { TIMES = NL_SCHEDULE_RESULTS_MAX + 3 };
    struct fx fx;
    char task[80];
    fx_open(&fx, NULL);
    fx_agent(&fx, "a1");
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    // Cycle through a success, a failure, and a due time that starts no run.
    for (uint64_t i = 0; i < TIMES; i++) {
        Nodelink__V1__ScheduleFire m = fire_at(&fx, FIRST + i * MINUTE);
        snprintf(task, sizeof task, "%s-1", m.run_id);
        if (i % 3 == 2) {
            m.run_id = (char *)"";
            m.reason = (char *)"no agent matches";
        }
        fx_expect(fire(&fx, m), NL_OUTCOME_OK);
        if (i % 3 != 2) {
            fx_expect(fx_start(&fx, task, "a1", 1), NL_OUTCOME_OK);
            fx_expect(fx_finish(&fx, task, "a1", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED,
                                (int32_t)(i % 3)),
                      NL_OUTCOME_OK);
        }
    }
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__ALLOW), NL_OUTCOME_OK);
    assert_int_equal(record_of(&fx)->n_results, NL_SCHEDULE_RESULTS_MAX);
    for (uint64_t i = TIMES - NL_SCHEDULE_RESULTS_MAX, k = 0; i < TIMES; i++, k++) {
        const Nodelink__V1__ScheduleResult *result = record_of(&fx)->results[k];
        assert_int_equal(result->time_ms, FIRST + i * MINUTE);
        assert_int_equal(result->succeeded, i % 3 == 0);
        assert_int_equal(result->agents_failed, i % 3 == 1);
        assert_string_equal(result->run_id, i % 3 == 2 ? "" : fire_at(&fx, result->time_ms).run_id);
    }
    fx_close(&fx);
}

static void test_what_a_run_that_goes_on_means(void **state) {
    (void)state;
    const struct {
        Nodelink__V1__Schedule__Overlap overlap;
        bool second, cancelled;
    } cases[] = {
        {NODELINK__V1__SCHEDULE__OVERLAP__FORBID, false, false},
        {NODELINK__V1__SCHEDULE__OVERLAP__ALLOW, true, false},
        {NODELINK__V1__SCHEDULE__OVERLAP__REPLACE, true, true},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct fx fx;
        fx_open(&fx, NULL);
        fx_agent(&fx, "a1");
        fx_expect(set(&fx, cases[i].overlap), NL_OUTCOME_OK);
        fx_expect(fire(&fx, fire_at(&fx, FIRST)), NL_OUTCOME_OK);
        fx_expect(fire(&fx, fire_at(&fx, FIRST + MINUTE)), NL_OUTCOME_OK);
        assert_int_equal(nl_state_run(fx.state, "nightly-11") != NULL, cases[i].second);
        assert_int_equal(nl_state_task(fx.state, "nightly-10-1")->cancel_requested,
                         cases[i].cancelled);
        assert_int_equal(record_of(&fx)->left_out, !cases[i].second);
        assert_int_equal(record_of(&fx)->next_ms, FIRST + 2 * MINUTE);
        fx_close(&fx);
    }
}

static struct nl_outcome retry(struct fx *fx, const char *id, const char *of) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    Nodelink__V1__RunCreate m = NODELINK__V1__RUN_CREATE__INIT;
    spec.cmd = (char *)"backup";
    plan.spec = &spec;
    plan.agents = (char *[]){(char *)"a1"};
    plan.n_agents = 1;
    plan.retry_of = (char *)(uintptr_t)of;
    m.run_id = (char *)(uintptr_t)id;
    m.plan = &plan;
    return fx_do(fx, RUN_CREATE, &m);
}

static void fail_task(struct fx *fx, const char *task) {
    fx_expect(fx_finish(fx, task, "a1", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 1),
              NL_OUTCOME_OK);
}

// Sets up a schedule with a failed run and a failed retry of that run, named "first".
static void open_with_failures(struct fx *fx, Nodelink__V1__Schedule__Overlap overlap) {
    fx_open(fx, NULL);
    fx_agent(fx, "a1");
    fx_expect(set(fx, overlap), NL_OUTCOME_OK);
    fx_expect(fire(fx, fire_at(fx, FIRST)), NL_OUTCOME_OK);
    fail_task(fx, "nightly-10-1");
    fx_expect(retry(fx, "first", "nightly-10"), NL_OUTCOME_OK);
    fail_task(fx, "first-1");
}

// The lock comes from the schedule's job, which gained it after the schedule was saved.
static void test_replace_cancels_nothing_if_the_new_run_cannot_start(void **state) {
    (void)state;
    for (uint32_t rules = NL_STATE_RULES_PLANS; rules <= NL_STATE_RULES; rules++) {
        struct fx fx;
        fx_open(&fx, NULL);
        fx.rules = rules;
        fx_agent(&fx, "a1");
        fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__REPLACE), NL_OUTCOME_OK);
        for (uint64_t i = 0; i < 2; i++) {
            Nodelink__V1__ScheduleFire m = fire_at(&fx, FIRST + i * MINUTE);
            Nodelink__V1__RunPlan plan = *record_of(&fx)->schedule->plan;
            plan.lock = (char *)"db";
            m.plan = &plan;
            fx_expect(fire(&fx, m), NL_OUTCOME_OK);
        }
        assert_non_null(strstr(record_of(&fx)->failure, "lock db is held by run nightly-10"));
        assert_int_equal(nl_state_run(fx.state, "nightly-10")->state,
                         rules == NL_STATE_RULES_PLANS ? NL_RUN_CANCELLED : NL_RUN_GOES);
        fx_close(&fx);
    }
}

static void test_retries_follow_the_overlap_policy(void **state) {
    (void)state;
    const struct {
        Nodelink__V1__Schedule__Overlap overlap;
        bool refused, both_start, cancelled;
    } cases[] = {
        {NODELINK__V1__SCHEDULE__OVERLAP__FORBID, true, false, false},
        {NODELINK__V1__SCHEDULE__OVERLAP__ALLOW, false, true, false},
        {NODELINK__V1__SCHEDULE__OVERLAP__REPLACE, true, false, true},
        {NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST, false, false, false},
    };
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct fx fx;
        open_with_failures(&fx, cases[i].overlap);
        fx_expect(fire(&fx, fire_at(&fx, FIRST + MINUTE)), NL_OUTCOME_OK);
        fx_expect(retry(&fx, "second", "first"),
                  cases[i].refused ? NL_OUTCOME_RETRIED : NL_OUTCOME_OK);
        assert_int_equal(nl_state_task(fx.state, "second-1") != NULL, cases[i].both_start);
        fx_close(&fx);

        open_with_failures(&fx, cases[i].overlap);
        fx_expect(retry(&fx, "second", "first"), NL_OUTCOME_OK);
        fx_expect(fire(&fx, fire_at(&fx, FIRST + MINUTE)), NL_OUTCOME_OK);
        assert_int_equal(nl_state_task(fx.state, "nightly-11-1") != NULL,
                         cases[i].both_start || cases[i].cancelled);
        assert_int_equal(nl_state_task(fx.state, "second-1")->cancel_requested, cases[i].cancelled);
        fx_close(&fx);
    }
}

// Sets up a schedule with two unfinished runs and a later run that has ended.
static void open_with_earlier_runs(struct fx *fx) {
    fx_open(fx, NULL);
    fx_agent(fx, "a1");
    fx_expect(set(fx, NODELINK__V1__SCHEDULE__OVERLAP__ALLOW), NL_OUTCOME_OK);
    for (uint64_t i = 0; i < 3; i++) {
        fx_expect(fire(fx, fire_at(fx, FIRST + i * MINUTE)), NL_OUTCOME_OK);
    }
    end(fx, "nightly-12-1");
}

static void test_a_changed_policy_covers_all_open_runs(void **state) {
    (void)state;
    for (int replaces = 0; replaces <= 1; replaces++) {
        struct fx fx;
        open_with_earlier_runs(&fx);
        fx_expect(set(&fx, replaces ? NODELINK__V1__SCHEDULE__OVERLAP__REPLACE
                                    : NODELINK__V1__SCHEDULE__OVERLAP__FORBID),
                  NL_OUTCOME_OK);
        fx_expect(fire(&fx, fire_at(&fx, FIRST + 3 * MINUTE)), NL_OUTCOME_OK);
        assert_int_equal(nl_state_run(fx.state, "nightly-13") != NULL, replaces);
        assert_int_equal(nl_state_task(fx.state, "nightly-10-1")->cancel_requested, replaces);
        assert_int_equal(nl_state_task(fx.state, "nightly-11-1")->cancel_requested, replaces);
        fx_close(&fx);
    }
}

static void test_a_new_schedule_waits_for_the_runs_of_a_removed_one(void **state) {
    (void)state;
    const Nodelink__V1__Schedule__Overlap policies[] = {NODELINK__V1__SCHEDULE__OVERLAP__FORBID,
                                                        NODELINK__V1__SCHEDULE__OVERLAP__REPLACE};
    for (size_t i = 0; i < sizeof policies / sizeof *policies; i++) {
        struct fx fx;
        open_with_earlier_runs(&fx);
        end(&fx, "nightly-10-1");
        fx.time_ms += 1;
        fx_expect(change(&fx, NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE, 0), NL_OUTCOME_OK);
        fx_expect(set(&fx, policies[i]), NL_OUTCOME_OK);
        Nodelink__V1__ScheduleFire m = fire_at(&fx, FIRST);
        m.run_id = (char *)"refused";
        fx_expect(fire(&fx, m), NL_OUTCOME_OK);
        assert_null(nl_state_run(fx.state, "refused"));
        assert_string_equal(record_of(&fx)->last_reason,
                            "the earlier run nightly-11 was still active");
        assert_false(nl_state_task(fx.state, "nightly-11-1")->cancel_requested);
        end(&fx, "nightly-11-1");
        m = fire_at(&fx, FIRST + MINUTE);
        m.run_id = (char *)"started";
        fx_expect(fire(&fx, m), NL_OUTCOME_OK);
        assert_non_null(nl_state_run(fx.state, "started"));
        fx_close(&fx);
    }
}

static void test_paused_it_fires_not(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a1");
    fx_expect(change(&fx, NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE, 0), NL_OUTCOME_NO_TASK);
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    fx_expect(change(&fx, NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE, 0), NL_OUTCOME_OK);
    fx_expect(change(&fx, NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE, 0), NL_OUTCOME_NOTHING);
    fx_expect(fire(&fx, fire_at(&fx, FIRST)), NL_OUTCOME_NOTHING);
    // A user can still fire a paused schedule manually.
    Nodelink__V1__ScheduleFire now = fire_at(&fx, FIRST);
    now.now = true;
    fx_expect(fire(&fx, now), NL_OUTCOME_OK);
    fx_expect(fire(&fx, now), NL_OUTCOME_EXISTED);
    assert_int_equal(record_of(&fx)->next_ms, FIRST);
    end(&fx, "nightly-10-1");
    fx_expect(change(&fx, NODELINK__V1__SCHEDULE_CHANGE__VERB__RESUME, FIRST + 5 * MINUTE),
              NL_OUTCOME_OK);
    fx_expect(fire(&fx, fire_at(&fx, FIRST + 5 * MINUTE)), NL_OUTCOME_OK);
    fx_expect(change(&fx, NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE, 0), NL_OUTCOME_OK);
    assert_null(record_of(&fx));
    assert_null(nl_state_schedule_next(fx.state, NULL));
    fx_close(&fx);
}

static void test_nobody_to_run_on_is_said(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    Nodelink__V1__ScheduleFire m = fire_at(&fx, FIRST);
    m.run_id = (char *)"";
    m.n_agents = 0;
    m.reason = (char *)"no agent matches";
    fx_expect(fire(&fx, m), NL_OUTCOME_OK);
    assert_int_equal(fx.outcome.value, 0);
    assert_string_equal(record_of(&fx)->last_reason, "no agent matches");
    assert_int_equal(record_of(&fx)->left_out, 1);
    fx_close(&fx);
}

static void test_one_time_needs_its_feature_version(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_SAFE - 1;
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    fx.rules = NL_STATE_RULES_HOSTS - 1;
    fx_expect(set_at(&fx, FIRST, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_INVALID);
    fx.rules = NL_STATE_RULES_SAFE - 1;
    fx_expect(set_at(&fx, FIRST, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    fx_close(&fx);
}

static void test_one_with_any_fault_is_refused(void **state) {
    (void)state;
    enum { FAULTS = 8 };
    char name[NL_STATE_ACCESS_NAME_MAX + 2] = "", *agents[] = {(char *)"a1"};
    struct fx fx;
    fx_open(&fx, NULL);
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    memset(name, 'n', sizeof name - 1);
    const Nodelink__V1__Schedule *good = record_of(&fx)->schedule;
    Nodelink__V1__Schedule s[FAULTS + 1];
    Nodelink__V1__RunPlan with_agents = *good->plan, empty = NODELINK__V1__RUN_PLAN__INIT;
    with_agents.agents = agents;
    with_agents.n_agents = 1;
    for (size_t i = 0; i <= FAULTS; i++) {
        s[i] = *good;
    }
    s[0].name = name;
    s[1].name = (char *)"two words";
    s[2].selection = (char *)"";
    s[3].every_ms = 0;
    s[4].cron = (char *)"* * * * *";
    s[5].plan = NULL;
    s[6].plan = &with_agents;
    s[7].plan = &empty;
    s[FAULTS].name = name + 1;
    fx_expect(set_this(&fx, NULL), NL_OUTCOME_INVALID);
    for (size_t i = 0; i <= FAULTS; i++) {
        fx_expect(set_this(&fx, &s[i]), i < FAULTS ? NL_OUTCOME_INVALID : NL_OUTCOME_OK);
    }
    fx_close(&fx);
}

static void expect_order(const struct fx *fx, const char *expected) {
    char seen[8] = "";
    const Nodelink__V1__ScheduleRecord *record = NULL;
    for (size_t n = 0; n < 7 && (record = nl_state_schedule_next(fx->state, record)) != NULL; n++) {
        seen[n] = record->name[0];
    }
    assert_string_equal(seen, expected);
}

// Schedules are sorted by their next due time, because the leader checks only the first one.
static void test_listed_by_their_next_time(void **state) {
    (void)state;
    static const struct {
        char *name;
        uint64_t next_ms;
    } rows[] = {{"a", 0}, {"b", FIRST + 1}, {"z", FIRST - 1}};
    struct fx fx;
    size_t len;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    fx_open(&fx, NULL);
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    Nodelink__V1__Schedule schedule = *record_of(&fx)->schedule;
    m.schedule = &schedule;
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        schedule.name = rows[i].name;
        m.next_ms = rows[i].next_ms;
        fx_expect(fx_do(&fx, SCHEDULE_SET, &m), NL_OUTCOME_OK);
    }
    expect_order(&fx, "znba");
    fx_expect(change(&fx, NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE, 0), NL_OUTCOME_OK);
    expect_order(&fx, "zban");
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(nl_state_restore(fx.state, data, len), 0);
    free(data);
    expect_order(&fx, "zban");
    fx_expect(change(&fx, NODELINK__V1__SCHEDULE_CHANGE__VERB__RESUME, 1), NL_OUTCOME_OK);
    expect_order(&fx, "nzba");
    fx_close(&fx);
}

static void test_set_again_it_keeps_its_past(void **state) {
    (void)state;
    struct fx fx;
    fx_open(&fx, NULL);
    fx_agent(&fx, "a1");
    fx_expect(fire(&fx, fire_at(&fx, FIRST)), NL_OUTCOME_NO_TASK);
    fx.rules = NL_STATE_RULES_RUNS;
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    assert_int_equal(fx.outcome.value, 0);
    uint64_t created_ms = fx.time_ms;
    Nodelink__V1__ScheduleFire first = fire_at(&fx, FIRST);
    fx_expect(fire(&fx, first), NL_OUTCOME_OK);
    fx_expect(change(&fx, (Nodelink__V1__ScheduleChange__Verb)99, 0), NL_OUTCOME_INVALID);
    fx_expect(change(&fx, NODELINK__V1__SCHEDULE_CHANGE__VERB__RESUME, 0), NL_OUTCOME_NOTHING);
    fx_expect(change(&fx, NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE, 0), NL_OUTCOME_OK);
    fx.rules = NL_STATE_RULES_HOSTS;
    fx_expect(set_at(&fx, FIRST, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    assert_int_equal(fx.outcome.value, 1);
    assert_false(record_of(&fx)->paused);
    assert_int_equal(record_of(&fx)->created_ms, created_ms);
    assert_string_equal(record_of(&fx)->last_run, "nightly-10");
    // This firing is ignored: it has the same due time, but an older version of the schedule.
    fx_expect(fire(&fx, first), NL_OUTCOME_NOTHING);
    fx_close(&fx);
}

static void test_why_a_time_was_left_out(void **state) {
    (void)state;
    static const struct {
        char *run_id;
        size_t agents;
        const char *reason, *last_run;
    } rows[] = {
        {"two words", 1, "invalid", ""}, {"r", 0, "invalid", ""}, {"r", 1, "", "r"},
        {"r", 1, "conflict", "r"},       {"s", 1, "", "s"},
    };
    struct fx fx;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.cmd = "of its job";
    fx_open(&fx, NULL);  // no agent exists, so each run ends immediately
    // Use an older feature version, because newer ones add a suffix to a run ID that is in use.
    fx.rules = NL_STATE_RULES_SAFE - 1;
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    for (size_t i = 0; i < sizeof rows / sizeof *rows; i++) {
        Nodelink__V1__ScheduleFire m = fire_at(&fx, FIRST + i * MINUTE);
        m.run_id = rows[i].run_id;
        m.n_agents = rows[i].agents;
        m.spec = i == 4 ? &spec : NULL;
        fx_expect(fire(&fx, m), NL_OUTCOME_OK);
        assert_int_equal(fx.outcome.value, rows[i].reason[0] == '\0');
        assert_string_equal(record_of(&fx)->last_reason, rows[i].reason);
        assert_string_equal(record_of(&fx)->last_run, rows[i].last_run);
    }
    assert_string_equal(nl_state_run(fx.state, "r")->plan->spec->cmd, "backup");
    assert_string_equal(nl_state_run(fx.state, "s")->plan->spec->cmd, "of its job");
    fx_close(&fx);
}

static void test_there_are_so_many(void **state) {
    (void)state;
    struct fx fx;
    char name[16];
    fx_open(&fx, NULL);
    fx.unchecked = true;
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__FORBID), NL_OUTCOME_OK);
    Nodelink__V1__Schedule schedule = *record_of(&fx)->schedule;
    schedule.name = name;
    for (unsigned n = 2; n <= NL_STATE_SCHEDULES_MAX + 1; n++) {
        snprintf(name, sizeof name, "s%u", n);
        fx_expect(set_this(&fx, &schedule),
                  n <= NL_STATE_SCHEDULES_MAX ? NL_OUTCOME_OK : NL_OUTCOME_LIMIT);
    }
    fx_expect(set(&fx, NODELINK__V1__SCHEDULE__OVERLAP__ALLOW), NL_OUTCOME_OK);
    fx_close(&fx);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_time_fires_once),
        cmocka_unit_test(test_the_latest_results_are_kept),
        cmocka_unit_test(test_what_a_run_that_goes_on_means),
        cmocka_unit_test(test_replace_cancels_nothing_if_the_new_run_cannot_start),
        cmocka_unit_test(test_retries_follow_the_overlap_policy),
        cmocka_unit_test(test_a_changed_policy_covers_all_open_runs),
        cmocka_unit_test(test_a_new_schedule_waits_for_the_runs_of_a_removed_one),
        cmocka_unit_test(test_paused_it_fires_not),
        cmocka_unit_test(test_nobody_to_run_on_is_said),
        cmocka_unit_test(test_one_time_needs_its_feature_version),
        cmocka_unit_test(test_one_with_any_fault_is_refused),
        cmocka_unit_test(test_listed_by_their_next_time),
        cmocka_unit_test(test_set_again_it_keeps_its_past),
        cmocka_unit_test(test_why_a_time_was_left_out),
        cmocka_unit_test(test_there_are_so_many),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
