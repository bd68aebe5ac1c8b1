#include "tools/client/incarnation.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/rpc/reason.h"

struct nl_client_incarnation *nl_client_incarnation_new(const char *context_dir) {
    struct nl_client_incarnation *inc = calloc(1, sizeof *inc);
    if (inc != NULL && context_dir != NULL) {
        inc->dir = context_dir;
        nl_incarnations_load(context_dir, "", &inc->record);
    }
    return inc;
}

void nl_client_incarnation_free(struct nl_client_incarnation *inc) {
    free(inc);
}

const struct nl_rpc_metadata *nl_client_incarnation_metadata(
    struct nl_client_incarnation *inc, const struct nl_rpc_metadata *metadata) {
    if (inc->dir == NULL) {
        return metadata->key != NULL ? metadata : NULL;
    }
    struct nl_rpc_metadata *next = inc->metadata;
    for (; metadata->key != NULL; metadata++, next++) {
        assert(next + 2 < inc->metadata + NL_CLIENT_METADATA_MAX);
        *next = *metadata;
    }
    nl_incarnations_header(&inc->record, inc->header);
    next[0] = (struct nl_rpc_metadata){NL_METADATA_INCARNATION, inc->header};
    next[1] = (struct nl_rpc_metadata){NULL, NULL};
    return inc->metadata;
}

// Another command may have changed the file since it was loaded. A context that cannot be written
// is protected only until this command ends.
static void follow(struct nl_client_incarnation *inc, const struct nl_incarnation_claim *node) {
    struct nl_incarnations saved;
    if (!nl_incarnations_follow(&inc->record, node)) {
        return;
    }
    nl_incarnations_load(inc->dir, "", &saved);
    if (!nl_incarnations_refuse(&saved, node) && nl_incarnations_follow(&saved, node)) {
        (void)nl_incarnations_save(inc->dir, &saved);
    }
}

const struct nl_rpc_status *nl_client_incarnation_check(struct nl_client_incarnation *inc,
                                                        const char *address,
                                                        const struct nl_rpc_call *call,
                                                        const struct nl_rpc_status *status) {
    if (inc->dir == NULL || call == NULL) {
        return status;
    }
    const struct nl_incarnation_claim node = {
        .id = nl_rpc_call_metadata(call, NL_METADATA_INCARNATION),
        .abandoned = nl_rpc_call_metadata(call, NL_METADATA_ABANDONED),
        .address = address};
    if (node.id != NULL && !nl_incarnations_refuse(&inc->record, &node)) {
        follow(inc, &node);
    }
    if (nl_rpc_call_reason(call, status) != NL_RPC_REASON_NODE_ABANDONED) {
        return status;
    }
    nl_text_format(inc->text, sizeof inc->text,
                   "failed: the node at %s " NL_INCARNATION_LEFT_TEXT
                   ". Stop that node, and use a node of the current cluster. If the restore was "
                   "only a rehearsal, or the cluster was rebuilt, delete %s/" NL_INCARNATION_FILE,
                   address, inc->dir);
    inc->status = (struct nl_rpc_status){NL_RPC_UNAVAILABLE, inc->text};
    return &inc->status;
}
