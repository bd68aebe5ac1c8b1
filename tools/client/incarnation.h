// Keeps a client away from incarnations that its context has left (common/proto/incarnation.h).
//
// Every call carries the record, and an abandoned node refuses it before it does anything.
#ifndef NODELINK_TOOLS_CLIENT_INCARNATION_H
#define NODELINK_TOOLS_CLIENT_INCARNATION_H

#include "common/proto/incarnation.h"
#include "common/rpc/rpc.h"

enum { NL_CLIENT_METADATA_MAX = 12 };

struct nl_client_incarnation {
    const char *dir;  // borrowed; the context's folder; NULL: no context, so nothing is checked
    struct nl_incarnations record;
    char header[NL_INCARNATIONS_HEADER_SIZE];
    struct nl_rpc_metadata metadata[NL_CLIENT_METADATA_MAX];
    char text[768];
    struct nl_rpc_status status;
};

// NULL: no memory. `context_dir` may be NULL.
struct nl_client_incarnation *nl_client_incarnation_new(const char *context_dir);
void nl_client_incarnation_free(struct nl_client_incarnation *incarnation);  // NULL is allowed

// Returns `metadata` with the record added. Valid until the next call.
const struct nl_rpc_metadata *nl_client_incarnation_metadata(
    struct nl_client_incarnation *incarnation, const struct nl_rpc_metadata *metadata);
// Call this when a unary call has ended. Follows the incarnation of a node that replied. Returns
// `status`, or for an abandoned node a status that explains it and lets the client try the next.
const struct nl_rpc_status *nl_client_incarnation_check(struct nl_client_incarnation *incarnation,
                                                        const char *address,
                                                        const struct nl_rpc_call *call,
                                                        const struct nl_rpc_status *status);

#endif
