// Tracks the agent ids that two hosts have used recently, for `status` and the metrics. This
// happens when a machine is cloned with its agent's id, token and state directory. Does no I/O; the
// caller supplies monotonic time.
//
// Normally the state machine refuses the copy, and this module only notes that. It can't do so if
// either agent reports no machine, like a stock agent. The two then keep taking over each other's
// stream, which each node detects for itself, in memory.
//
// An instance is one run of an agent on one host: a restart creates a new instance, but a move to
// another node does not. An id is shared if an instance registers again after another one did.
#ifndef NODELINK_SERVER_NODE_SHARING_H
#define NODELINK_SERVER_NODE_SHARING_H

#include <stddef.h>
#include <stdint.h>

#include <nodelink/v1/control.pb-c.h>

#include "cluster/state/state.h"

// How long an id is remembered after its last change of instance. Agents wait up to a minute to
// retry (backoff-cap).
#define NL_SHARING_FORGET_MS 300000u
#define NL_SHARING_HOSTS 2

struct nl_sharing;

struct nl_sharing *nl_sharing_new(void);
void nl_sharing_free(struct nl_sharing *sharing);

// Call this for an agent effect that has `other_instance` set. Returns true if this registration
// reveals that the id is shared.
bool nl_sharing_on_register(struct nl_sharing *sharing, uint64_t now_ms,
                            const struct nl_agent *agent);
// Call this for every agent effect, with the state machine's clock. Returns true if the effect is
// the first report of a refused machine.
bool nl_sharing_on_agent(struct nl_sharing *sharing, uint64_t now_ms, const struct nl_agent *agent,
                         uint64_t state_ms);
// Gets the last two hosts that registered with a shared id, the current one first. They are valid
// until the next registration. Returns NL_SHARING_HOSTS, or 0 if the id is not shared.
size_t nl_sharing_hosts(const struct nl_sharing *sharing, uint64_t now_ms, const char *agent_id,
                        Nodelink__V1__AgentHost ***ret);
// Returns the number of shared ids, and writes up to `max` of them to ret_ids. They are valid until
// the next registration.
size_t nl_sharing_list(const struct nl_sharing *sharing, uint64_t now_ms, const char **ret_ids,
                       size_t max);

#endif
