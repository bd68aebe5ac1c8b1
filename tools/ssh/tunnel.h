// The client's end of a task that carries forwarded connections to one target. Runs on the client's
// event loop.
#ifndef NODELINK_TOOLS_SSH_TUNNEL_H
#define NODELINK_TOOLS_SSH_TUNNEL_H

#include "tools/run/run.h"

enum nl_tunnel_state {
    NL_TUNNEL_STARTING,
    NL_TUNNEL_OPEN,
    NL_TUNNEL_FULL,
    NL_TUNNEL_RETIRED,  // accepts no new connections, and ends after the last one
    NL_TUNNEL_FAILED,   // the task did not start; the reason was printed
};

struct nl_tunnel;

// Starts a tunnel. `plan` must come from nl_stream_prepare and name the agent. Returns NULL if
// out of memory.
struct nl_tunnel *nl_tunnel_start(const struct nl_cli *cli, const struct nl_run_plan *plan,
                                  const char *target);
enum nl_tunnel_state nl_tunnel_state(const struct nl_tunnel *t);
// Adds a connection and takes ownership of its socket. The state must be NL_TUNNEL_OPEN.
void nl_tunnel_add(struct nl_tunnel *t, int fd);
size_t nl_tunnel_connections(const struct nl_tunnel *t);
// Advances the tunnel; call it each time before the event loop waits. Returns false once the tunnel
// has ended and can be freed.
bool nl_tunnel_step(struct nl_tunnel *t);
// Makes the next nl_tunnel_step reset the tunnel's connections and cancel its task.
void nl_tunnel_stop(struct nl_tunnel *t);
void nl_tunnel_free(struct nl_tunnel *t);

#endif
