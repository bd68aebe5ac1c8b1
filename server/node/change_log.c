#include "server/node/change_log.h"

#include <stdio.h>

#include "common/base/clock.h"
#include "common/base/log.h"
#include "common/json/view.h"
#include "server/base/parts.h"
#include "server/node/node_life.h"
#include "server/node/sharing.h"

// A line costs some microseconds of the loop: at this rate under one in a hundred.
enum { TASK_LINES = 500, AGENT_LINES = 200, PERIOD_MS = 1000 };

bool nl_is_reporting_node(const struct nl_server *server, const struct nl_agent *agent) {
    struct nl_cluster_status status;
    if (agent != NULL && agent->owner != 0) {
        return agent->owner == nl_cluster_id(server->cluster);
    }
    nl_cluster_status(server->cluster, &status);
    return status.role == NL_ROLE_LEADER;
}

// How it ended: "exit 3", "signal 9"; "" if it has not, or never ran.
static void describe(const Nodelink__V1__TaskResult *result, char *ret, size_t size) {
    ret[0] = '\0';
    if (result != NULL && result->signal != 0) {
        snprintf(ret, size, "signal %d", (int)result->signal);
    } else if (nl_result_has_exit_code(result)) {
        snprintf(ret, size, "exit %d", (int)result->exit_code);
    }
}

static void on_task(struct nl_server *server, const struct nl_effect *effect) {
    static struct nl_log_limit limit;
    const struct nl_task *task = effect->task;
    const struct nl_state *state = nl_cluster_state(server->cluster);
    uint32_t burst = nl_log_enabled(NL_LOG_DEBUG, "task") ? UINT32_MAX : TASK_LINES;
    char result[32];
    if (task->state == effect->old_state || !nl_log_enabled(NL_LOG_INFO, "task") ||
        !nl_is_reporting_node(server, nl_state_agent(state, task->spec->agent_id))) {
        return;
    }
    describe(task->result, result, sizeof result);
    nl_log_limited(&limit, nl_clock_mono_ms(), burst, PERIOD_MS, NL_LOG_INFO, "task",
                   nl_task_state_name(task->state), "task", task->id, "agent", task->spec->agent_id,
                   "attempt", nl_log_u64(task->attempt).s, "from",
                   effect->old_state != 0 ? nl_task_state_name(effect->old_state) : "new", "result",
                   result, "reason", task->reason != NULL ? task->reason : "", "request",
                   task->request_id != NULL ? task->request_id : "", NULL);
}

static void on_agent(struct nl_server *server, const struct nl_effect *effect) {
    static struct nl_log_limit limit;
    const struct nl_agent *agent = effect->agent;
    if (effect->registered && agent->held && nl_is_reporting_node(server, agent)) {
        nl_log_limited(&limit, nl_clock_mono_ms(), AGENT_LINES, PERIOD_MS, NL_LOG_WARN, "agent",
                       "the agent has seen newer cluster data, so its work is on hold. Were the "
                       "nodes reverted? Or did the agent return from abandoned nodes?",
                       "agent", agent->id, "next", "nodelink hold list", NULL);
    }
    if (agent->connection == effect->old_connection || !nl_is_reporting_node(server, agent)) {
        return;
    }
    nl_log_limited(
        &limit, nl_clock_mono_ms(), AGENT_LINES, PERIOD_MS, NL_LOG_INFO, "agent",
        nl_agent_connection_name(agent->connection), "agent", agent->id, "epoch",
        nl_log_u64(agent->epoch).s, "from",
        effect->old_connection != 0 ? nl_agent_connection_name(effect->old_connection) : "new",
        "reason", agent->disconnect_reason != NULL ? agent->disconnect_reason : "", NULL);
}

void nl_change_log_on_effect(struct nl_server *server, const struct nl_effect *effect) {
    if (!nl_node_life_is_ready(server->life) || server->cluster == NULL) {
        return;
    }
    if (effect->kind == NL_EFFECT_TASK) {
        on_task(server, effect);
    } else if (effect->kind == NL_EFFECT_AGENT) {
        on_agent(server, effect);
    }
}

void nl_change_log_shared(struct nl_server *server, const struct nl_agent *agent) {
    static struct nl_log_limit limit;
    Nodelink__V1__AgentHost **hosts;
    uint64_t now_ms = nl_clock_mono_ms();
    if (nl_is_reporting_node(server, agent) &&
        nl_sharing_hosts(server->sharing, now_ms, agent->id, &hosts) == NL_SHARING_HOSTS) {
        nl_log_limited(
            &limit, now_ms, AGENT_LINES, PERIOD_MS, NL_LOG_WARN, "agent",
            "two agents run under this id: run `nodelink-agent join` with a new token on the copy",
            "agent", agent->id, "hostname", hosts[0]->hostname, "address", hosts[0]->address,
            "other_hostname", hosts[1]->hostname, "other_address", hosts[1]->address, NULL);
    }
}
