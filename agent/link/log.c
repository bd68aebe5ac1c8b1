#include "agent/link/log.h"

#include "common/base/clock.h"
#include "common/base/log.h"

enum { TASK_LINES = 200, TASK_LINES_PERIOD_MS = 1000 };

void nl_link_log_action(const struct nl_link_action *action) {
    const char *pairs[7] = {NULL};
    size_t n = 0;
    struct nl_log_num epoch = nl_log_u64(action->log.epoch);
    if (action->log.server != NULL) {
        pairs[n++] = "server";
        pairs[n++] = action->log.server;
    }
    if (action->log.epoch != 0) {
        pairs[n++] = "epoch";
        pairs[n++] = epoch.s;
    }
    if (action->log.reason != NULL) {
        pairs[n++] = "reason";
        pairs[n++] = action->log.reason;
    }
    nl_log(action->log.level, "link", action->log.event, pairs[0], pairs[1], pairs[2], pairs[3],
           pairs[4], pairs[5], NULL);
}

// The line has the ID that the client gave its request.
static void log_task(const char *event, const char *task_id, uint32_t attempt,
                     const char *request_id) {
    static struct nl_log_limit limit;
    nl_log_limited(&limit, nl_clock_mono_ms(), TASK_LINES, TASK_LINES_PERIOD_MS, NL_LOG_INFO,
                   "task", event, "task", task_id, "attempt", nl_log_u64(attempt).s, "request",
                   request_id, NULL);
}

void nl_link_log_response(const Nodelink__V1__TaskResponse *response) {
    if (response->control_case == NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED) {
        log_task("started", response->task_id, response->attempt, response->request_id);
    } else if (response->is_final) {
        log_task("result sent", response->task_id, response->attempt, response->request_id);
    }
}

void nl_link_log_request(const Nodelink__V1__TaskRequest *request) {
    if (request->task_case == NODELINK__V1__TASK_REQUEST__TASK_SHELL_EXECUTE ||
        request->task_case == NODELINK__V1__TASK_REQUEST__TASK_DOCKER_OPERATION) {
        log_task("received", request->task_id, request->attempt, request->request_id);
    } else if (request->task_case == NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL) {
        log_task("to be cancelled", request->task_id, request->attempt, request->request_id);
    }
}
