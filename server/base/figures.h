// What a node counts; http/metrics.h makes a page of it. Loop thread: plain numbers, raised where
// the thing happens. No label takes its value from what somebody sends.
#ifndef NODELINK_SERVER_BASE_FIGURES_H
#define NODELINK_SERVER_BASE_FIGURES_H

#include <stdint.h>

#include "cluster/state/state.h"
#include "common/metrics/metrics.h"
#include "server/base/refusals.h"

#define NL_FIGURES_ROUTES 32

struct nl_figures {
    uint64_t messages_received, messages_sent;  // frames of agents' streams
    uint64_t agent_connections;                 // streams that came
    uint64_t connection_failures;               // of them: never registered
    uint64_t stream_errors;                     // of them: registered, ended badly
    uint32_t connected_agents;                  // registered streams that are open
    uint32_t standbys;                          // standby connections that are open
    uint64_t standby_takeovers, standbys_shed;
    uint64_t output_received, output_delivered;  // bytes: from agents, to readers
    uint64_t rejections[NL_REJECTIONS];
    uint64_t finished[9];     // tasks that came to a terminal state, by enum nl_task_state
    uint64_t transitions[7];  // of agents, by the enum nl_agent_connection they went to
    // Answers over HTTP, by route and the first digit of the status. The last one: no such route.
    struct {
        const char *pattern;  // a constant of the table; NULL: free
        uint64_t answers[6];
    } http[NL_FIGURES_ROUTES + 1];
    struct nl_metrics_histogram dispatch;  // from DISPATCHED until sent
};

static inline void nl_figures_reject(struct nl_figures *figures, enum nl_rejection why) {
    figures->rejections[why]++;
}
// An answer over HTTP; pattern NULL: no route matched. Patterns live as long as the program.
void nl_figures_http(struct nl_figures *figures, const char *pattern, unsigned status);
// Ends of tasks and changes of agents; not for what a node only replays.
void nl_figures_on_effect(struct nl_figures *figures, const struct nl_effect *effect);

#endif
