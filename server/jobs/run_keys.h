// A client derives the id of a rollout from its idempotency key, and teams choose their keys
// independently. If the id belongs to another user's run on other hosts, the rollout gets the id
// ID.2, ID.3 and so on. Loop thread.
#ifndef NODELINK_SERVER_JOBS_RUN_KEYS_H
#define NODELINK_SERVER_JOBS_RUN_KEYS_H

#include "server/auth/rbac.h"

// Writes the id for a run with this plan: that of the user's own run with the key, or of one that
// shares a host with the plan, or else the first unused id. Writes `id` itself if there is no such
// id, or if `id` does not derive from a key. May return NL_ENOMEM.
int nl_run_id_for_key(const struct nl_state *state, const struct nl_who *who, const char *id,
                      const Nodelink__V1__RunPlan *plan, char out[NL_STATE_ID_MAX + 1]);
// Writes the id of the user's own run with the key from which `id` derives, or else `id`.
void nl_run_own_id(const struct nl_state *state, const struct nl_who *who, const char *id,
                   char out[NL_STATE_ID_MAX + 1]);

#endif
