// Rules of the run engine whose situations are too rare in the histories of test_rollout_model.c.
#include <stdio.h>
#include <string.h>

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

static void test_a_run_stops_if_a_later_host_becomes_unfinished(void **state) {
    uint32_t batch = 1;
    Spec spec, hook = SPEC;
    Plan plan = make_plan(&spec, agents, 3);
    (void)state;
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
    assert_null(nl_state_task(fx.state, "all-before-2"));
    assert_non_null(strstr(nl_state_run(fx.state, "all")->reason, "has left a3 unfinished"));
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
        cmocka_unit_test_setup_teardown(test_a_run_stops_if_a_later_host_becomes_unfinished, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(test_a_host_that_has_missed_a_step_skips_the_next_one,
                                        set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
