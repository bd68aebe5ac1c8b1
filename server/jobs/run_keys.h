// A client derives the id of a rollout from its idempotency key, and teams choose their keys
// independently. If the id belongs to another user's run on other hosts, the rollout gets the id
// ID.2, ID.3 and so on. For a key in an HTTP request, the node derives the id. Loop thread.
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

enum { NL_HTTP_KEY_ID_SIZE = 38 };
// Writes the id of the task or run for this user's Idempotency-Key header.
void nl_http_key_id(const char *user, const char *key, char out[NL_HTTP_KEY_ID_SIZE]);
// Tasks and runs have separate ids, so the state machine would accept one of each for such an id.
// Whoever creates one must first catch up with the leader, and then look for the other.
bool nl_is_http_key_id(const char *id);

#endif
