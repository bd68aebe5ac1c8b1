// Registrations that nobody waits for any more. What sessions.c stands on is made up here: a state
// with one agent, streams that are where a test puts them.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "server/agents/leaving.h"
#include "server/agents/sessions.h"
#include "server/auth/auth.h"
#include "server/auth/rate_limit.h"
#include "server/node/node_life.h"

enum { NODE = 1, BOOT = 7 };

struct nl_session_core {
    enum nl_session_state state;
    uint64_t epoch;
};

static struct nl_agent agent;
static uint64_t disconnected;  // this epoch was
static unsigned lookups;       // of agents
static int thing;              // where only a pointer is wanted

// ---- made up ---------------------------------------------------------------

bool nl_rate_limits_agent(struct nl_server *server, enum nl_limit kind, const char *agent_id,
                          struct nl_limited *ret) {
    (void)server, (void)kind, (void)agent_id, (void)ret;
    return true;
}

struct nl_leaving *nl_leaving_new(struct nl_server *server) {
    (void)server;
    return (void *)&thing;
}

void nl_leaving_stop(struct nl_leaving *leaving) {
    (void)leaving;
}

void nl_leaving_close(struct nl_leaving *leaving) {
    (void)leaving;
}

size_t nl_leaving_count(const struct nl_leaving *leaving) {
    (void)leaving;
    return 0;
}

void nl_leaving_add(struct nl_leaving *leaving, const char *agent_id, uint64_t epoch,
                    const char *reason) {
    (void)leaving, (void)reason;
    assert_string_equal(agent_id, agent.id);
    disconnected = epoch;
}

const struct nl_state *nl_cluster_state(const struct nl_cluster *cluster) {
    return (const void *)cluster;
}

uint64_t nl_cluster_id(const struct nl_cluster *cluster) {
    (void)cluster;
    return NODE;
}

uint64_t nl_cluster_boot(const struct nl_cluster *cluster) {
    (void)cluster;
    return BOOT;
}

const struct nl_agent *nl_state_agent(const struct nl_state *state, const char *agent_id) {
    (void)state, (void)agent_id;
    lookups++;
    return &agent;
}

const struct nl_agent *nl_state_agent_next(const struct nl_state *state, const char *after_id) {
    (void)state;
    return after_id == NULL ? &agent : NULL;
}

void nl_session_start(struct nl_server *server, struct nl_rpc_call *call, const char *agent_id,
                      const uint8_t token_sha256[32], bool extended) {
    (void)server, (void)call, (void)agent_id, (void)token_sha256, (void)extended;
}

void nl_session_post(struct nl_session *session, const struct nl_session_event *event) {
    (void)session, (void)event;
}

uint64_t nl_session_epoch(const struct nl_session *session) {
    return session->core->epoch;
}

bool nl_session_is_active(const struct nl_session *session) {
    return session->core->state == NL_SESSION_ACTIVE;
}

enum nl_session_state nl_session_core_state(const struct nl_session_core *core) {
    return core->state;
}

uint32_t nl_session_core_untracked(const struct nl_session_core *core, nl_untracked_cb each,
                                   void *user) {
    (void)core, (void)each, (void)user;
    return 0;
}

bool nl_state_was_restored(const struct nl_state *state) {
    (void)state;
    return false;
}

uint64_t nl_state_held(const struct nl_state *state, nl_held_cb each, void *user) {
    (void)state, (void)each, (void)user;
    return 0;
}

const char *nl_session_core_why(const struct nl_session_core *core) {
    (void)core;
    return "";
}

bool nl_auth_agent_token_ok(const struct nl_state *state, const char *agent_id,
                            const uint8_t token_sha256[32]) {
    (void)state, (void)agent_id, (void)token_sha256;
    return false;
}

void nl_auth_agent_failed(struct nl_auth *auth, struct nl_rpc_call *call, const char *agent_id,
                          const char *why) {
    (void)auth, (void)call, (void)agent_id, (void)why;
}

void nl_auth_note_refusal(struct nl_server *server, struct nl_rpc_call *call, const char *cause) {
    (void)server, (void)call, (void)cause;
}

bool nl_node_life_takes_agents(struct nl_node_life *life, const char **ret_why) {
    (void)life, (void)ret_why;
    return false;
}

// ---- tests -----------------------------------------------------------------

// The registration of a stream that is gone commits while another one registers: it may be that
// one's. Whether it was is known when that one is through: then somebody is there, or nobody.
static void late_registration_beside_another(void **state) {
    static const struct {
        uint64_t epoch;  // that the other one got; 0: none
        uint64_t disconnected;
    } CASES[] = {{0, 5}, {4, 5}, {5, 5}};
    (void)state;
    for (size_t i = 0; i < sizeof CASES / sizeof CASES[0]; i++) {
        struct nl_server server = {.cluster = (void *)&thing};
        struct nl_session_core core = {.state = NL_SESSION_REGISTERING};
        struct nl_session other = {.server = &server, .core = &core, .agent_id = (char[]){"a"}};
        struct nl_sessions *sessions = nl_sessions_new(&server);
        agent = (struct nl_agent){.id = other.agent_id,
                                  .epoch = 5,
                                  .connection = NL_AGENT_CONNECTED,
                                  .owner = NODE,
                                  .owner_boot = BOOT};
        disconnected = 0;
        assert_int_equal(nl_sessions_add(sessions, &other), NL_OK);
        nl_sessions_on_effect(sessions,
                              &(struct nl_effect){.kind = NL_EFFECT_AGENT, .agent = &agent});
        assert_int_equal(disconnected, 0);
        core = (struct nl_session_core){.state = NL_SESSION_CLOSING, .epoch = CASES[i].epoch};
        nl_sessions_left(sessions, &other);
        assert_int_equal(disconnected, CASES[i].disconnected);
        nl_sessions_ended(sessions, &other);
        nl_sessions_close(sessions);
    }
}

static void counting_tasks_looks_up_only_agents_that_changed(void **state) {
    struct nl_server server = {.cluster = (void *)&thing};
    struct nl_session_core core = {.state = NL_SESSION_ACTIVE, .epoch = 5};
    struct nl_session session = {.server = &server, .core = &core, .agent_id = (char[]){"a"}};
    struct nl_sessions *sessions = nl_sessions_new(&server);
    (void)state;
    Nodelink__V1__TaskSpec spec = {.agent_id = session.agent_id};
    const struct nl_task task = {.spec = &spec};
    agent = (struct nl_agent){.id = session.agent_id,
                              .epoch = 5,
                              .connection = NL_AGENT_CONNECTED,
                              .owner = NODE,
                              .owner_boot = BOOT,
                              .tasks_active = 3};
    assert_int_equal(nl_sessions_add(sessions, &session), NL_OK);
    assert_int_equal(nl_sessions_tasks_active(sessions), 3);
    lookups = 0;
    assert_int_equal(nl_sessions_tasks_active(sessions), 3);
    assert_int_equal(lookups, 0);
    agent.tasks_active = 2;
    nl_sessions_on_effect(sessions, &(struct nl_effect){.kind = NL_EFFECT_TASK, .task = &task});
    assert_int_equal(nl_sessions_tasks_active(sessions), 2);
    agent.owner = NODE + 1;
    nl_sessions_on_effect(sessions, &(struct nl_effect){.kind = NL_EFFECT_AGENT, .agent = &agent});
    assert_int_equal(nl_sessions_tasks_active(sessions), 0);
    agent.owner = NODE;
    nl_sessions_on_restored(sessions);
    assert_int_equal(nl_sessions_tasks_active(sessions), 2);
    nl_sessions_on_restored(sessions);
    core.state = NL_SESSION_CLOSING;
    nl_sessions_left(sessions, &session);
    nl_sessions_ended(sessions, &session);
    assert_int_equal(nl_sessions_tasks_active(sessions), 0);
    nl_sessions_close(sessions);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(late_registration_beside_another),
        cmocka_unit_test(counting_tasks_looks_up_only_agents_that_changed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
