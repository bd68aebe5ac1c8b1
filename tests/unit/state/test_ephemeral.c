// Tests how ephemeral agents are named, deleted and treated in runs.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "tests/unit/state/run_fixture.h"

#define OK(call) fx_expect(call, NL_OUTCOME_OK)

enum { HASH = 32, HOUR_MS = 3600000 };

static struct fx fx;
static uint8_t secret[HASH] = {7};

static struct nl_outcome make_token(const char *id, uint64_t ephemeral_ms) {
    Nodelink__V1__JoinTokenCreate m = NODELINK__V1__JOIN_TOKEN_CREATE__INIT;
    m.id = (char *)id;
    m.secret_sha256 = (ProtobufCBinaryData){HASH, secret};
    m.uses = 100;
    m.valid_ms = HOUR_MS;
    m.ephemeral_ms = ephemeral_ms;
    return fx_do(&fx, JOIN_TOKEN_CREATE, &m);
}

static struct nl_outcome join(const char *token_id, const char *name, uint8_t token, bool exact) {
    uint8_t hash[HASH];
    Nodelink__V1__AgentJoin m = NODELINK__V1__AGENT_JOIN__INIT;
    memset(hash, token, HASH);
    m.token_id = (char *)token_id;
    m.secret_sha256 = (ProtobufCBinaryData){HASH, secret};
    m.agent_id = (char *)name;
    m.exact = exact;
    m.token_sha256 = (ProtobufCBinaryData){HASH, hash};
    return fx_do(&fx, AGENT_JOIN, &m);
}

static void arrive(const char *token_id, const char *name, uint8_t token) {
    OK(join(token_id, name, token, true));
    OK(fx_register(&fx, (struct fx_hello){.agent = name, .token = token}));
}

static void vanish(const char *name) {
    uint64_t epoch = nl_state_agent(fx.state, name)->epoch;
    OK(fx_disconnect(&fx, name, epoch));
    OK(fx_lost(&fx, name, epoch));
}

static struct nl_outcome expire(const char *name, uint64_t serial, uint64_t epoch) {
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    m.agent_id = (char *)name;
    m.busy = true;
    m.expired_serial = serial;
    m.expired_epoch = epoch;
    return fx_do(&fx, AGENT_DELETE, &m);
}

static void reload(void) {
    size_t len;
    uint8_t *data = fx_snapshot(fx.state, &len);
    assert_int_equal(nl_state_restore(fx.state, data, len), NL_OK);
    free(data);
}

static int set_up(void **state) {
    (void)state;
    open_fleet(&fx, 1);
    OK(make_token("pool", HOUR_MS));
    OK(make_token("other", HOUR_MS));
    OK(make_token("lasting", 0));
    return 0;
}

static int tear_down(void **state) {
    (void)state;
    fx_close(&fx);
    return 0;
}

static void test_only_a_lost_agent_of_the_same_token_is_replaced(void **state) {
    (void)state;
    fx_expect(make_token("long", NL_STATE_EPHEMERAL_MAX_MS + 1), NL_OUTCOME_INVALID);
    arrive("lasting", "db", 2);
    vanish("db");
    fx_expect(join("lasting", "db", 3, true), NL_OUTCOME_CONFLICT);
    arrive("pool", "web", 2);
    fx_expect(join("pool", "web", 3, true), NL_OUTCOME_CONFLICT);
    vanish("web");
    reload();
    fx_expect(join("other", "web", 3, true), NL_OUTCOME_CONFLICT);
    fx_expect(join("pool", "web", 2, true), NL_OUTCOME_EXISTED);
    OK(fx_pause(&fx, "web", "disk"));
    fx_expect(join("pool", "web", 3, true), NL_OUTCOME_CONFLICT);
    OK(fx_pause(&fx, "web", ""));
    OK(fx_submit(&fx, "waits", "web", "true", HOUR_MS));

    assert_int_equal(join("pool", "web", 3, false).value, 1);
    assert_int_equal(fx_task_state(&fx, "waits"), NL_TASK_FAILED);
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "web", .token = 2}),
              NL_OUTCOME_BAD_TOKEN);
    // The new agent "web" has not connected yet but keeps its name, so the next host becomes
    // "web-2".
    assert_int_equal(join("pool", "web", 4, false).value, 2);
    OK(fx_register(&fx, (struct fx_hello){.agent = "web", .token = 3}));
    vanish("web");
    struct nl_outcome repeated = join("pool", "web", 4, false);
    fx_expect(repeated, NL_OUTCOME_EXISTED);
    assert_int_equal(repeated.value, 2);
}

static void test_a_late_expiry_changes_nothing(void **state) {
    (void)state;
    arrive("pool", "web", 2);
    uint64_t serial = nl_state_agent(fx.state, "web")->serial;
    vanish("web");
    OK(fx_register(&fx, (struct fx_hello){.agent = "web", .token = 2}));
    vanish("web");
    fx_expect(expire("web", serial, 1), NL_OUTCOME_NOTHING);
    OK(join("pool", "web", 3, true));
    fx_expect(expire("web", serial, 2), NL_OUTCOME_NOTHING);
    const struct nl_agent *agent = nl_state_agent(fx.state, "web");
    uint64_t epoch = agent->epoch;
    serial = agent->serial;
    OK(fx_pause(&fx, "web", "disk"));
    fx_expect(expire("web", serial, epoch), NL_OUTCOME_NOTHING);
    OK(fx_pause(&fx, "web", ""));
    OK(expire("web", serial, epoch));
    // A permanent agent that reuses the name does not become ephemeral.
    OK(fx_token(&fx, "web", 5));
    assert_int_equal(nl_state_agent(fx.state, "web")->ephemeral_ms, 0);
}

static void test_a_rollout_passes_hosts_that_are_gone(void **state) {
    static char *const NAMES[] = {"a1", "lost", "deleted", "replaced", "leaving", "last"};
    uint32_t one = 1;
    Plan plan = PLAN;
    (void)state;
    for (size_t i = 1; i < 6; i++) {
        arrive(i < 5 ? "pool" : "lasting", agents[i] = NAMES[i], 1);
    }
    plan.batches = &one;
    plan.n_batches = plan.failures_max = 1;
    OK(create(&fx, "r", &plan, 6));
    vanish("lost");
    vanish("deleted");
    OK(expire("deleted", nl_state_agent(fx.state, "deleted")->serial, 1));
    vanish("replaced");
    arrive("pool", "replaced", 2);
    OK(fx_disconnect(&fx, "leaving", 1));
    vanish("last");
    reload();
    end(&fx, "r", 1, 0);
    expect(&fx, "r", "+pppr.", NL_RUN_GOES, false);
    OK(fx_lost(&fx, "leaving", 1));
    assert_memory_equal(nl_state_run(fx.state, "r")->marks + 4,
                        ((uint8_t[]){NL_RUN_SKIPPED, NL_RUN_UNREACHED}), 2);
    reload();
    assert_int_equal(nl_run_failures(nl_state_run(fx.state, "r")), 1);
    assert_int_equal(nl_run_paused(nl_state_run(fx.state, "r")), 0);
    plan.retry_of = "r";
    agents[0] = "deleted";
    agents[1] = "a1";
    OK(create(&fx, "retry", &plan, 2));
    expect(&fx, "retry", "pr", NL_RUN_GOES, false);
}

static void test_a_host_that_disappears_with_its_command_is_a_failure(void **state) {
    uint32_t one = 1;
    Plan plan = PLAN;
    (void)state;
    arrive("pool", agents[0] = "canary", 1);
    agents[1] = "a1";
    plan.batches = &one;
    plan.n_batches = plan.failures_max = 1;
    OK(create(&fx, "r", &plan, 2));
    vanish("canary");
    expect(&fx, "r", "?.", NL_RUN_STOPPED, true);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(test_only_a_lost_agent_of_the_same_token_is_replaced),
        TEST(test_a_late_expiry_changes_nothing),
        TEST(test_a_rollout_passes_hosts_that_are_gone),
        TEST(test_a_host_that_disappears_with_its_command_is_a_failure),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
