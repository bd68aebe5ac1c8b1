// Rules of the run engine whose situations are too rare in the histories of test_rollout_model.c.
#include <stdio.h>
#include <string.h>

#include "cluster/state/runs/known_good.h"
#include "cluster/state/runs/lock_queue.h"
#include "cluster/state/runs/unfinished.h"
#include "common/proto/messages.h"
#include "tests/unit/state/run_fixture.h"

#define OK(call) fx_expect(call, NL_OUTCOME_OK)

typedef Nodelink__V1__TaskSpec Spec;

enum { HASH = 32 };

static struct fx fx;

static int set_up(void **state) {
    (void)state;
    open_fleet(&fx, 4);
    return 0;
}

static int tear_down(void **state) {
    (void)state;
    fx_close(&fx);
    return 0;
}

static void finish(const char *id, int32_t exit_code) {
    const struct nl_task *task = nl_state_task(fx.state, id);
    assert_non_null(task);
    const struct nl_agent *agent = nl_state_agent(fx.state, task->spec->agent_id);
    char name[8];
    uint64_t epoch = agent->epoch;
    snprintf(name, sizeof name, "%s", agent->id);
    OK(fx_start(&fx, id, name, epoch));
    OK(fx_finish(&fx, id, name, epoch, NODELINK__V1__TASK_RESULT__KIND__EXITED, exit_code));
}

static void start(const char *id, Plan *plan) {
    Nodelink__V1__RunCreate m = NODELINK__V1__RUN_CREATE__INIT;
    m.run_id = (char *)(uintptr_t)id;
    m.plan = plan;
    OK(fx_do(&fx, RUN_CREATE, &m));
}

static Plan make_plan(Spec *spec, char **hosts, size_t n) {
    Plan plan = PLAN;
    *spec = SPEC;
    spec->cmd = (char *)"deploy";
    plan.spec = spec;
    plan.agents = hosts;
    plan.n_agents = n;
    return plan;
}

// Another run fails on a3 while the run "all" is in its first batch.
static void break_a_later_host(void) {
    uint32_t batch = 1;
    Spec spec, hook = SPEC;
    Plan plan = make_plan(&spec, agents, 3);
    hook.cmd = (char *)"balancer";
    hook.agent_id = agents[3];
    plan.before = plan.after = &hook;
    plan.batches = &batch;
    plan.n_batches = 1;
    start("all", &plan);
    plan.agents = &agents[2];
    plan.n_agents = 1;
    start("last", &plan);
    finish("last-before-1", 0);
    finish("last-1", 1);
    assert_int_equal(nl_state_unfinished_count(fx.state), 1);

    finish("all-before-1", 0);
    finish("all-1", 0);
    finish("all-after-1", 0);
}

static void test_a_run_continues_if_a_later_host_becomes_unfinished(void **state) {
    (void)state;
    break_a_later_host();
    assert_non_null(nl_state_task(fx.state, "all-before-2"));
}

static int set_up_version_18(void **state) {
    (void)state;
    open_fleet_at(&fx, 4, NL_FEATURE_UNFINISHED);
    return 0;
}

static void test_a_run_of_version_18_stops_instead(void **state) {
    (void)state;
    break_a_later_host();
    assert_null(nl_state_task(fx.state, "all-before-2"));
    assert_non_null(strstr(nl_state_run(fx.state, "all")->reason, "has left a3 unfinished"));
}

// Starts a run of the schedule `name` on one host, and lets its `before` command succeed.
static void start_with_hooks(const char *id, const char *name, size_t host, Spec *verify) {
    char before[32];
    Spec spec, hook = SPEC;
    Plan plan = make_plan(&spec, &agents[host], 1);
    spec.cmd = nl_message_text(name);
    hook.cmd = (char *)"balancer";
    hook.agent_id = agents[3];
    plan.before = plan.after = &hook;
    plan.service = nl_message_text(name);
    plan.verify = verify;
    plan.verify_ms = 1;
    start(id, &plan);
    snprintf(before, sizeof before, "%s-before-1", id);
    finish(before, 0);
}

static void test_the_upgrade_finds_out_how_far_each_host_got(void **state) {
    Nodelink__V1__Noop noop = NODELINK__V1__NOOP__INIT;
    Spec verify = SPEC;
    (void)state;
    verify.cmd = (char *)"healthy";
    start_with_hooks("unhealthy", "schedule:deploy", 0, &verify);
    finish("unhealthy-1", 0);
    finish("unhealthy-1-verify", 1);
    start_with_hooks("half", "schedule:deploy", 1, NULL);
    finish("half-1", 1);
    start_with_hooks("good", "schedule:deploy", 2, NULL);
    finish("good-1", 0);
    finish("good-after-1", 1);
    fx.rules = NL_STATE_RULES;
    fx_do(&fx, NOOP, &noop);

    start_with_hooks("r1", "schedule:restart", 0, NULL);
    finish("r1-1", 0);
    assert_string_equal(nl_state_task(fx.state, "r1-1-recheck")->spec->cmd, "healthy");
    start_with_hooks("r2", "schedule:restart", 1, NULL);
    finish("r2-1", 0);
    expect(&fx, "r2", "x", NL_RUN_ENDED, true);
    start_with_hooks("r3", "schedule:restart", 2, NULL);
    finish("r3-1", 0);
    finish("r3-after-1", 0);
    assert_false(nl_agent_is_unfinished(fx.state, "a3"));
}

static void test_a_check_that_is_too_large_to_keep_leaves_the_host_out(void **state) {
    char text[NL_KEPT_CHECK_MAX] = "";
    Spec verify = SPEC;
    (void)state;
    memset(text, 'x', sizeof text - 1);
    verify.cmd = text;
    start_with_hooks("bad", "schedule:deploy", 0, &verify);
    finish("bad-1", 0);
    finish("bad-1-verify", 1);
    start_with_hooks("restart", "schedule:restart", 0, NULL);
    finish("restart-1", 0);
    expect(&fx, "restart", "x", NL_RUN_ENDED, true);

    start_with_hooks("rollback", "schedule:rollback", 0, &verify);
    finish("rollback-1", 0);
    finish("rollback-1-verify", 0);
    finish("rollback-after-1", 0);
    assert_int_equal(nl_state_unfinished_count(fx.state), 0);
}

static void test_pick_passes_over_a_host_that_became_unfinished(void **state) {
    Spec spec;
    Plan plan = make_plan(&spec, agents, 2);
    (void)state;
    start_with_hooks("bad", "schedule:deploy", 0, NULL);
    finish("bad-1", 1);
    plan.pick = 1;
    start("migrate", &plan);
    expect(&fx, "migrate", "pr", NL_RUN_GOES, false);
}

static enum nl_outcome_code wait_for_lock(int number, Nodelink__V1__LockWait__Verb verb) {
    Nodelink__V1__LockWait m = NODELINK__V1__LOCK_WAIT__INIT;
    char key[16];
    snprintf(key, sizeof key, "w%d/", number);
    m.verb = verb;
    m.key = key;
    m.lock = (char *)"web";
    return fx_do(&fx, LOCK_WAIT, &m).code;
}

static void test_an_outage_costs_a_waiter_only_one_miss(void **state) {
    Nodelink__V1__LockWait m = NODELINK__V1__LOCK_WAIT__INIT;
    int misses = 0;
    (void)state;
    wait_for_lock(1, NODELINK__V1__LOCK_WAIT__VERB__JOIN);
    m.verb = NODELINK__V1__LOCK_WAIT__VERB__MISS;
    m.key = (char *)"w1/";
    m.if_seen_ms = nl_state_lock_waiter(fx.state, m.key)->seen_ms;
    fx.time_ms += 60000;
    for (; nl_lock_waiters_ahead(fx.state, "web", "") > 0 && misses < 10; misses++) {
        assert_true(nl_lock_waiter_is_late(nl_state_lock_waiter(fx.state, m.key), fx.time_ms));
        OK(fx_do(&fx, LOCK_WAIT, &m));
        assert_false(nl_lock_waiter_is_late(nl_state_lock_waiter(fx.state, m.key), fx.time_ms));
        fx.time_ms += 1100;
    }
    assert_int_equal(misses, 5);
    wait_for_lock(1, NODELINK__V1__LOCK_WAIT__VERB__RENEW);
    fx_expect(fx_do(&fx, LOCK_WAIT, &m), NL_OUTCOME_NOTHING);
    assert_int_equal(nl_lock_waiters_ahead(fx.state, "web", ""), 1);
}

static void test_a_full_queue_gives_up_only_silent_waiters(void **state) {
    const Nodelink__V1__LockWait__Verb join = NODELINK__V1__LOCK_WAIT__VERB__JOIN;
    (void)state;
    fx.unchecked = true;
    for (int i = 0; i < NL_LOCK_WAITERS_MAX; i++) {
        assert_int_equal(wait_for_lock(i, join), NL_OUTCOME_OK);
    }
    assert_int_equal(wait_for_lock(NL_LOCK_WAITERS_MAX, join), NL_OUTCOME_LIMIT);
    wait_for_lock(7, NODELINK__V1__LOCK_WAIT__VERB__SUSPEND);
    assert_int_equal(wait_for_lock(NL_LOCK_WAITERS_MAX, join), NL_OUTCOME_OK);
    assert_null(nl_state_lock_waiter(fx.state, "w7/"));
    assert_int_equal(nl_lock_waiters_ahead(fx.state, "web", "w9/"), 8);
    assert_int_equal(nl_lock_waiters_ahead(fx.state, "db", "w9/"), 0);
}

static void join_ephemeral(char *name) {
    static uint8_t secret[HASH] = {7};
    Nodelink__V1__JoinTokenCreate create = NODELINK__V1__JOIN_TOKEN_CREATE__INIT;
    Nodelink__V1__AgentJoin join = NODELINK__V1__AGENT_JOIN__INIT;
    uint8_t token[HASH];
    memset(token, 1, HASH);
    create.id = join.token_id = (char *)"pool";
    create.secret_sha256 = join.secret_sha256 = (ProtobufCBinaryData){HASH, secret};
    create.uses = 1;
    create.valid_ms = create.ephemeral_ms = NL_STATE_EPHEMERAL_MAX_MS;
    OK(fx_do(&fx, JOIN_TOKEN_CREATE, &create));
    join.agent_id = name;
    join.exact = true;
    join.token_sha256 = (ProtobufCBinaryData){HASH, token};
    OK(fx_do(&fx, AGENT_JOIN, &join));
}

static void test_a_host_that_has_missed_a_step_skips_the_next_one(void **state) {
    char *hosts[] = {(char *)"e1", agents[0], (char *)"e1", agents[0]};
    char *names[] = {(char *)"migrate", (char *)"deploy"};
    Spec specs[3];
    Plan first = make_plan(&specs[0], hosts, 2), second = make_plan(&specs[1], hosts + 2, 2);
    Plan plan = make_plan(&specs[2], hosts, 4), *steps[] = {&first, &second};
    (void)state;
    first.step = 1;
    second.step = 2;
    plan.steps = names;
    plan.step_plans = steps;
    plan.n_steps = plan.n_step_plans = 2;
    join_ephemeral(hosts[0]);
    start("r", &plan);
    OK(fx_register(&fx, (struct fx_hello){.agent = hosts[0]}));
    finish("r-2", 0);
    assert_null(nl_state_task(fx.state, "r-3"));
    finish("r-4", 0);
    expect(&fx, "r", "p+p+", NL_RUN_ENDED, true);
}

static bool version_changes_service(const char *hook) {
    char *versions[] = {(char *)"VER=1", (char *)"VER=2"}, services[2][NL_SERVICE_SIZE];
    Nodelink__V1__TaskSpec command = NODELINK__V1__TASK_SPEC__INIT, after = command;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    plan.spec = &command;
    plan.after = &after;
    after.cmd = nl_message_text(hook);
    after.n_env = 1;
    for (size_t i = 0; i < 2; i++) {
        after.env = &versions[i];
        nl_service_of(fx.state, &plan, &plan, services[i]);
    }
    return strcmp(services[0], services[1]) != 0;
}

static void only_whole_variable_names_identify_a_service(void **state) {
    (void)state;
    assert_false(version_changes_service("lb ready $SERVER"));
    assert_false(version_changes_service("lb ready $VERB $VER_2 $VERVER"));
    assert_true(version_changes_service("lb ready $SERVER $VER"));
    assert_true(version_changes_service("lb ready ${VER:-1}/a"));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(only_whole_variable_names_identify_a_service, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_a_run_continues_if_a_later_host_becomes_unfinished,
                                        set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_a_run_of_version_18_stops_instead, set_up_version_18,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_the_upgrade_finds_out_how_far_each_host_got,
                                        set_up_version_18, tear_down),
        cmocka_unit_test_setup_teardown(test_a_check_that_is_too_large_to_keep_leaves_the_host_out,
                                        set_up, tear_down),
        cmocka_unit_test_setup_teardown(test_pick_passes_over_a_host_that_became_unfinished, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_an_outage_costs_a_waiter_only_one_miss, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_a_full_queue_gives_up_only_silent_waiters, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_a_host_that_has_missed_a_step_skips_the_next_one,
                                        set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
