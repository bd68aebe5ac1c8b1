// Lets another process of the agent's user ask whether the agent is connected. `join` uses this to
// report what happened to the agent that it started.
//
// The link process listens on the abstract socket of its lock file (agent/supervisor/disk/lock.h),
// and answers each connection with one message.
#ifndef NODELINK_AGENT_LINK_PROBE_H
#define NODELINK_AGENT_LINK_PROBE_H

#include <uv.h>

#include "agent/link/core/core.h"

// These values are sent between processes, which may be of different versions.
enum nl_link_probe_state {
    NL_LINK_PROBE_NO_ANSWER = 0,  // no agent runs, or it is too old to answer
    NL_LINK_PROBE_CONNECTING = 'w',
    NL_LINK_PROBE_FAILING = 'f',
    NL_LINK_PROBE_REFUSED = 'r',
    NL_LINK_PROBE_CONNECTED = 'c',
};

struct nl_link_probe_answer {
    enum nl_link_probe_state state;
    char reason[600];  // for FAILING and REFUSED
};

// Initialize with {0}. Loop thread.
struct nl_link_probe {
    const struct nl_link_core *core;  // NULL: not listening
    uv_poll_t poll;
    int fd;
    struct nl_link_probe_answer failure;  // since the agent was last connected
};

// Starts to listen. The agent also works without the socket, so a failure is only logged.
void nl_link_probe_open(struct nl_link_probe *probe, uv_loop_t *loop, int lock_fd,
                        const struct nl_link_core *core);
// Call with each event, before the core handles it.
void nl_link_probe_note(struct nl_link_probe *probe, const struct nl_link_event *event);
void nl_link_probe_close(struct nl_link_probe *probe);

// Asks the agent that uses this state directory. Blocks for up to a second.
void nl_link_probe_ask(const char *state_dir, struct nl_link_probe_answer *ret);

#endif
