#include "server/agents/wait_reports.h"

#include "common/base/err.h"
#include "server/agents/attention.h"
#include "server/agents/session_waits.h"

// A round starts only after the previous one was applied, so a busy cluster gets fewer reports.
// Tasks beyond these limits are reported in a later round.
enum { ROUND_MS = 1000, ROUND_AGENTS_MAX = 256, ROUND_TASKS_MAX = 2048, AGENT_TASKS_MAX = 256 };

static void on_proposed(void *user, int result, struct nl_outcome outcome, uint64_t index,
                        uint64_t term) {
    // The result does not matter, because the next round compares the waits with the state again.
    (void)result, (void)outcome, (void)index, (void)term;
    ((struct nl_wait_reports *)user)->in_flight--;
}

// Returns the number of tasks that have changed their wait.
static size_t report_agent(struct nl_wait_reports *reports, struct nl_session *session,
                           uint64_t now_ms) {
    struct nl_cluster *cluster = session->server->cluster;
    Nodelink__V1__TaskWait waits[AGENT_TASKS_MAX], *pointers[AGENT_TASKS_MAX];
    size_t n = nl_session_core_new_waits(session->core, now_ms, nl_cluster_state(cluster), waits,
                                         AGENT_TASKS_MAX);
    if (n == 0) {
        return 0;
    }
    for (size_t i = 0; i < n; i++) {
        pointers[i] = &waits[i];
    }
    Nodelink__V1__TaskWaits m = NODELINK__V1__TASK_WAITS__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    m.agent_id = session->agent_id;
    m.epoch = nl_session_epoch(session);
    m.tasks = pointers;
    m.n_tasks = n;
    command.body_case = NODELINK__V1__COMMAND__BODY_TASK_WAITS;
    command.task_waits = &m;
    reports->in_flight += nl_cluster_propose(cluster, &command, 0, on_proposed, reports) == NL_OK;
    return n;
}

void nl_wait_reports_tick(struct nl_wait_reports *reports, struct nl_server *server,
                          uint64_t now_ms) {
    if (reports->in_flight > 0 || now_ms < reports->next_ms ||
        !nl_state_is_supported(nl_cluster_state(server->cluster))) {
        return;
    }
    reports->next_ms = now_ms + ROUND_MS;
    size_t tasks = 0;
    for (struct nl_session *session = nl_attention_first(server, now_ms);
         session != NULL && reports->in_flight < ROUND_AGENTS_MAX && tasks < ROUND_TASKS_MAX;
         session = session->attention_next) {
        tasks += report_agent(reports, session, now_ms);
    }
}
