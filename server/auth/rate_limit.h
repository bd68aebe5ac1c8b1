// This node's rate limits for each caller and each agent (the limit-* settings). Requests that end
// work or report its end are never refused.
//
// Loop thread.
#ifndef NODELINK_SERVER_AUTH_RATE_LIMIT_H
#define NODELINK_SERVER_AUTH_RATE_LIMIT_H

#include "server/auth/rbac.h"
#include "server/base/parts.h"

// A refusal. The message names the limit and when to try again.
struct nl_limited {
    uint64_t retry_ms;  // at least 1
    char text[400];
};

struct nl_rate_limits *nl_rate_limits_new(void);  // NULL: no memory
void nl_rate_limits_free(struct nl_rate_limits *limits);

// Counts a request against the caller and the agent that it concerns (NULL: none). `peer` is the
// address of an unauthenticated caller, and may otherwise be NULL. False: the request is refused,
// and the refusal is counted in the metrics.
bool nl_rate_limits_allow(struct nl_server *server, enum nl_limit kind, const struct nl_who *who,
                          const char *peer, const char *agent_id, struct nl_limited *ret);
// Checks only the agent's limit.
bool nl_rate_limits_agent(struct nl_server *server, enum nl_limit kind, const char *agent_id,
                          struct nl_limited *ret);
// Counts a task that was submitted on a stream. Instead of refusing the task, returns how many ms
// the caller should pause reading from that stream.
uint64_t nl_rate_limits_slow_ms(struct nl_server *server, const struct nl_who *who);

#endif
