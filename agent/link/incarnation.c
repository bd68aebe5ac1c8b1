#include "agent/link/incarnation.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"

enum { OWNER_BYTES = 8, LOG_LINES = 5, LOG_PERIOD_MS = 60000 };

void nl_link_incarnation_owner(const char *token, char ret[NL_INCARNATION_ID_SIZE]) {
    static const char PURPOSE[] = "incarnation record";
    uint8_t digest[NL_SHA256_LEN];
    nl_hmac_sha256(token, strlen(token), PURPOSE, sizeof PURPOSE - 1, digest);
    nl_hex_encode(digest, OWNER_BYTES, ret);
}

static void log_refusal(struct nl_link_incarnation *inc, const struct nl_incarnation_claim *node) {
    char next[PATH_MAX + 200];
    snprintf(next, sizeof next,
             "stop that node. If it is the right cluster and the restore was only a rehearsal, "
             "stop the rehearsal and delete %s/" NL_INCARNATION_FILE,
             inc->state_dir);
    nl_log_limited(&inc->log_limit, nl_clock_mono_ms(), LOG_LINES, LOG_PERIOD_MS, NL_LOG_ERROR,
                   "link", "refused a node that a restore or recovery has abandoned", "server",
                   node->address, "current_incarnation", inc->record.current, "next", next, NULL);
}

bool nl_link_incarnation_accept(struct nl_link_incarnation *inc, const char *owner,
                                const struct nl_incarnation_claim *node) {
    char before[NL_INCARNATION_ID_SIZE];
    if (!inc->unsaved || strcmp(inc->record.owner, owner) != 0) {
        nl_incarnations_load(inc->state_dir, owner, &inc->record);
        inc->unsaved = false;
    }
    if (nl_incarnations_refuse(&inc->record, node)) {
        log_refusal(inc, node);
        return false;
    }
    memcpy(before, inc->record.current, sizeof before);
    inc->unsaved |= nl_incarnations_follow(&inc->record, node);
    inc->moved = strcmp(before, inc->record.current) != 0;
    if (inc->moved) {
        nl_log(NL_LOG_WARN, "link",
               "the cluster was restored or recovered; its earlier nodes are refused from now on",
               "server", node->address, "incarnation", inc->record.current, NULL);
    }
    return true;
}

void nl_link_incarnation_save(struct nl_link_incarnation *inc) {
    // A full disk must not keep the agent out, because a command may be needed to free space.
    int rv = inc->unsaved ? nl_incarnations_save(inc->state_dir, &inc->record) : NL_OK;
    inc->unsaved = rv != NL_OK;
    if (inc->unsaved) {
        nl_log(NL_LOG_WARN, "link", "can't save the cluster's incarnation; will retry", "state-dir",
               inc->state_dir, "reason", nl_strerror(rv), NULL);
    }
}
