// One selector term about an agent's connection: ".state=lost" or ".offline>1h". Unlike host facts,
// these values come from the cluster.
#ifndef NODELINK_COMMON_SELECTOR_PRESENCE_H
#define NODELINK_COMMON_SELECTOR_PRESENCE_H

#include <nodelink/v1/control.pb-c.h>
#include <stddef.h>
#include <stdint.h>

struct nl_presence {
    Nodelink__V1__AgentConnection connection;  // 0: not known
    bool paused, ephemeral;
    uint64_t created_ms, disconnected_ms;
};

struct nl_presence_term {
    enum { NL_TERM_NONE, NL_TERM_CONNECTION, NL_TERM_PAUSED, NL_TERM_OFFLINE } kind;
    Nodelink__V1__AgentConnection connection;
    bool longer, inclusive;  // for .offline: > or <, and whether = follows
    uint64_t offline_ms;
};

struct nl_presence nl_presence_of(const Nodelink__V1__Agent *agent);
// Returns whether the agent is ephemeral and is either lost or has not connected yet.
bool nl_presence_is_gone(const struct nl_presence *presence);

// Parses a .state or .offline term. Returns NL_ENOTFOUND for any other kind of term, and NL_EINVAL
// with a message in `error` for an invalid one.
int nl_presence_parse(const char *text, size_t len, struct nl_presence_term *ret, char *error,
                      size_t error_size);
// `now_ms` is the wall clock.
bool nl_presence_matches(const struct nl_presence_term *term, const struct nl_presence *presence,
                         uint64_t now_ms);

#endif
