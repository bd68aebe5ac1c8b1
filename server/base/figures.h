// The node's metric counters, which http/monitoring/metrics.h exports. They are plain numbers,
// incremented on the loop thread where each event happens. No metric label takes its value from
// client input.
#ifndef NODELINK_SERVER_BASE_FIGURES_H
#define NODELINK_SERVER_BASE_FIGURES_H

#include <stdint.h>

#include "cluster/state/state.h"
#include "common/metrics/metrics.h"
#include "server/base/refusals.h"

#define NL_FIGURES_ROUTES 128  // at least the rows of the route table; http/api.c asserts it

struct nl_figures {
    uint64_t messages_received, messages_sent;  // frames on agent streams
    uint64_t agent_connections;                 // agent streams opened
    uint64_t connection_failures;               // agent streams that never registered
    uint64_t stream_errors;                     // registered streams that ended with an error
    uint32_t connected_agents;                  // registered streams that are open
    uint32_t standbys;                          // standby connections that are open
    uint64_t standby_takeovers, standbys_shed;
    uint64_t output_received, output_delivered;  // bytes: from agents, to readers
    uint64_t rejections[NL_REJECTIONS];
    uint64_t finished[9];     // finished tasks, by enum nl_task_state
    uint64_t transitions[7];  // agent state changes, by the new enum nl_agent_connection
    // Counts HTTP responses by route and by the first digit of the status. The last element counts
    // requests that matched no route.
    struct {
        const char *pattern;  // a constant from the route table; NULL: unused slot
        uint64_t answers[6];
    } http[NL_FIGURES_ROUTES + 1];
    struct nl_metrics_histogram dispatch;  // time from DISPATCHED until the task is sent
    // For `status`: why the last reload rejected the configuration file, and why the issuer's files
    // are unusable. Empty if there is no problem.
    char config_error[512], issuer_error[512];
};

static inline void nl_figures_reject(struct nl_figures *figures, enum nl_rejection why) {
    figures->rejections[why]++;
}
// Counts an HTTP response. `pattern` is NULL if no route matched, and must otherwise live as long
// as the program.
void nl_figures_http(struct nl_figures *figures, const char *pattern, unsigned status);
// Counts finished tasks and changes of agent state. Do not call it for entries that the node only
// replays.
void nl_figures_on_effect(struct nl_figures *figures, const struct nl_effect *effect);

#endif
