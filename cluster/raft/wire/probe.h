// Finds out whether a member's process is gone, by opening a TCP connection to its Raft port and
// sending nothing. The kernel of a host without that process refuses the connection. A proxy in
// front of it accepts the connection and closes it. A running node keeps it open, and so does a
// suspended one. Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_PROBE_H
#define NODELINK_CLUSTER_RAFT_WIRE_PROBE_H

#include <stdint.h>
#include <sys/socket.h>
#include <uv.h>

struct nl_probe;

struct nl_probes {
    uv_loop_t *loop;
    // Called if the connection was refused, reset or closed. No other outcome is reported.
    void (*on_refused)(void *user, uint64_t id);
    void (*on_empty)(void *user);  // called when the last probe is freed
    void *user;
    struct nl_probe *list;
};

// Starts a probe of member `id`, replacing any previous one. A probe that cannot be started reports
// nothing.
void nl_probes_start(struct nl_probes *probes, uint64_t id, const struct sockaddr_storage *address);
// Ends the probes that have waited for a second. Call it regularly.
void nl_probes_sweep(struct nl_probes *probes, uint64_t now_ms);
// Ends all probes without a report.
void nl_probes_abort(struct nl_probes *probes);

#endif
