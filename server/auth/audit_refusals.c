// Counts the refused requests of each caller, so that a flood of them produces only a few audit
// lines a minute.
#include <stdlib.h>
#include <string.h>

#include "server/auth/audit_internal.h"
#include "server/auth/auth_limit.h"

// Refusals are counted for CALLERS callers separately. All further callers share one extra slot.
enum { CALLERS = 64, HOST_SIZE = 128 };

struct caller {
    uint64_t until_ms;  // the end of this caller's counting window
    uint64_t lines, counted, index;
    char user[NL_STATE_USER_NAME_MAX + 1], host[HOST_SIZE];
    bool anonymous;
    char last[256];  // the reason of the last counted refusal
};

struct nl_audit_refusals {
    nl_audit_summary_cb summary;
    void *user;
    struct caller callers[CALLERS + 1];
};

struct nl_audit_refusals *nl_audit_refusals_new(nl_audit_summary_cb summary, void *user) {
    struct nl_audit_refusals *refusals = calloc(1, sizeof *refusals);
    if (refusals != NULL) {
        refusals->summary = summary;
        refusals->user = user;
    }
    return refusals;
}

static void report_counted_refusals(struct nl_audit_refusals *refusals, struct caller *c) {
    bool shared = c == &refusals->callers[CALLERS];
    if (c->counted > 0) {
        refusals->summary(refusals->user, &(struct nl_audit_entry){
                                              .user = shared ? "" : c->user,
                                              .actor = shared || c->anonymous ? "unknown" : NULL,
                                              .peer = shared ? NULL : c->host,
                                              .event = "refusals",
                                              .verb = "various",
                                              .why = c->last,
                                              .count = c->counted,
                                              .index = c->index});
        c->counted = 0;
    }
}

void nl_audit_refusals_flush(struct nl_audit_refusals *refusals, uint64_t now_ms, bool all) {
    for (size_t i = 0; i <= CALLERS; i++) {
        if (all || refusals->callers[i].until_ms <= now_ms) {
            report_counted_refusals(refusals, &refusals->callers[i]);
        }
    }
}

static struct caller *find_caller_slot(struct nl_audit_refusals *refusals, const struct caller *key,
                                       uint64_t now_ms) {
    struct caller *place = &refusals->callers[CALLERS];
    for (size_t i = 0; i < CALLERS; i++) {
        struct caller *c = &refusals->callers[i];
        if (c->until_ms <= now_ms) {
            place = c;
        } else if (c->anonymous == key->anonymous && strcmp(c->user, key->user) == 0 &&
                   strcmp(c->host, key->host) == 0) {
            return c;
        }
    }
    if (place->until_ms <= now_ms) {
        report_counted_refusals(refusals, place);
        *place = *key;
    }
    return place;
}

bool nl_audit_refusals_admit(struct nl_audit_refusals *refusals, const struct nl_audit_entry *entry,
                             uint64_t now_ms) {
    struct caller key = {.until_ms = now_ms + NL_AUDIT_REFUSAL_WINDOW_MS,
                         .anonymous = entry->actor != NULL};
    const char *user = entry->who != NULL ? entry->who->user : entry->user;
    const char *why = entry->why != NULL ? entry->why : entry->error;
    snprintf(key.user, sizeof key.user, "%s", user != NULL ? user : "");
    nl_auth_peer_host(entry->peer != NULL ? entry->peer : "", key.host, sizeof key.host);
    struct caller *c = find_caller_slot(refusals, &key, now_ms);
    if (c->lines < NL_AUDIT_REFUSAL_LINES) {
        c->lines++;
        return true;
    }
    c->counted++;
    c->index = entry->index;
    snprintf(c->last, sizeof c->last, "counted together; the last one: %s",
             why != NULL ? why : "failed");
    return false;
}
