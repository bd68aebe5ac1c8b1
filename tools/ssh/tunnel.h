// The client's end of a task that carries forwarded connections to one target. On the client's
// loop.
#ifndef NODELINK_TOOLS_SSH_TUNNEL_H
#define NODELINK_TOOLS_SSH_TUNNEL_H

#include "tools/run/run.h"

enum nl_tunnel_state {
    NL_TUNNEL_STARTING,
    NL_TUNNEL_OPEN,
    NL_TUNNEL_FULL,
    NL_TUNNEL_RETIRED,      // it takes no new connections, and ends after its last one
    NL_TUNNEL_FAILED,       // it did not start; the reason was printed
    NL_TUNNEL_UNSUPPORTED,  // it did not start, perhaps because a node or the agent is older
};

struct nl_tunnel;

// `plan` is prepared (nl_stream_prepare) and names the agent. With `fd` -1 the task is for many
// connections. Otherwise it carries only that socket, which it takes, and older agents support it.
// NULL: no memory.
struct nl_tunnel *nl_tunnel_start(const struct nl_cli *cli, const struct nl_run_plan *plan,
                                  const char *target, int fd);
enum nl_tunnel_state nl_tunnel_state(const struct nl_tunnel *t);
// Takes the socket. The state must be NL_TUNNEL_OPEN.
void nl_tunnel_add(struct nl_tunnel *t, int fd);
size_t nl_tunnel_connections(const struct nl_tunnel *t);
// Call it before the loop waits. Returns false once the tunnel has ended and can be freed.
bool nl_tunnel_step(struct nl_tunnel *t);
// Resets its connections and cancels its task, at the next step.
void nl_tunnel_stop(struct nl_tunnel *t);
void nl_tunnel_free(struct nl_tunnel *t);

#endif
