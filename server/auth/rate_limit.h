// How often users and others may ask this node, and how much may be asked of an agent: the settings
// limit-*. Who ends something, or reports it, is never refused.
//
// Loop thread.
#ifndef NODELINK_SERVER_AUTH_RATE_LIMIT_H
#define NODELINK_SERVER_AUTH_RATE_LIMIT_H

#include "server/auth/rbac.h"
#include "server/base/parts.h"

// For people: which limit it is, and when to try again; nothing was done.
struct nl_limited {
    uint64_t retry_ms;  // at least 1
    char text[400];
};

struct nl_rate_limits *nl_rate_limits_new(void);  // NULL: no memory
void nl_rate_limits_free(struct nl_rate_limits *limits);

// Counts it, for the caller and for the agent that it is about (NULL: none). `peer`: the address of
// who has no credential; else not looked at, and may be NULL. false: it is refused, and counted as
// such in the figures.
bool nl_rate_limits_allow(struct nl_server *server, enum nl_limit kind, const struct nl_who *who,
                          const char *peer, const char *agent_id, struct nl_limited *ret);
// Only the agent's part.
bool nl_rate_limits_agent(struct nl_server *server, enum nl_limit kind, const char *agent_id,
                          struct nl_limited *ret);
// Of a stream of submits: what has come is taken, then the caller isn't read for so many ms.
uint64_t nl_rate_limits_slow_ms(struct nl_server *server, const struct nl_who *who);

#endif
