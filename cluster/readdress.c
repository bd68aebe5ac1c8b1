// A node whose addresses were changed in its configuration file asks the leader to change them in
// the member list too. See "Changed addresses" in design.md.

#include <stdio.h>
#include <string.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"

enum { RETRY_MS = 1000, WARN_MS = 60000 };

static const struct nl_cluster_member *get_configured_self(const struct nl_cluster *cluster) {
    size_t i = 0;
    while (i + 1 < cluster->n_first_members && cluster->first_members[i].id != cluster->id) {
        i++;
    }
    return &cluster->first_members[i];
}

void nl_readdress_open(struct nl_cluster *cluster) {
    const struct nl_cluster_member *self = get_configured_self(cluster);
    char text[1024];
    uint8_t digest[NL_SHA256_LEN];
    snprintf(text, sizeof text, "%s %s", self->raft_address, self->grpc_address);
    nl_sha256_of(text, strlen(text), digest);
    for (size_t i = 0; i < sizeof cluster->readdress.digest; i++) {
        cluster->readdress.digest = cluster->readdress.digest << 8 | digest[i];
    }
}

bool nl_readdress_is_configured(const struct nl_cluster *cluster,
                                const struct nl_cluster_member *member) {
    const struct nl_cluster_member *self = get_configured_self(cluster);
    return member->id == self->id && strcmp(member->raft_address, self->raft_address) == 0 &&
           strcmp(member->grpc_address, self->grpc_address) == 0;
}

// If the configured addresses are the same as before, the list has changed instead: the node was
// moved with `nodelink node move`, and must not undo that.
bool nl_readdress_is_due(const struct nl_cluster *cluster) {
    const struct nl_cluster_member *listed = nl_cluster_member_of(cluster, cluster->id);
    uint64_t before = cluster->lost_data.known.addresses;
    if (listed == NULL || nl_readdress_is_configured(cluster, listed)) {
        return false;
    }
    return before != 0 ? before != cluster->readdress.digest
                       : !nl_roster_is_at_listed_address(cluster, listed);
}

static void on_changed(void *user, int result, const struct nl_cluster_changed *changed) {
    struct nl_cluster *cluster = user;
    uint64_t now_ms = nl_clock_mono_ms();
    uint32_t suppressed = 0;
    cluster->readdress.asking = false;
    cluster->readdress.ask_at_ms = now_ms + RETRY_MS;
    if (result != NL_OK && result != NL_ECANCELED &&
        nl_log_allow(&cluster->readdress.log_limit, now_ms, 1, WARN_MS, &suppressed)) {
        nl_log(NL_LOG_WARN, "cluster", "can't store this node's new addresses in the member list",
               "why", changed->why, "next", "compare `members` with `nodelink node list`", NULL);
    }
}

void nl_readdress_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    struct nl_readdress *r = &cluster->readdress;
    struct nl_lost_data *file = &cluster->lost_data;
    if (!cluster->boot_counted || file->known.addresses == r->digest || r->asking) {
        return;
    }
    if (!nl_readdress_is_due(cluster)) {
        if (!cluster->members_named || cluster->members_settled) {
            file->known.addresses = r->digest;
            file->changed = true;
        }
    } else if (now_ms >= r->ask_at_ms) {
        const struct nl_cluster_change change = {.verb = NL_CLUSTER_MOVE,
                                                 .member = *get_configured_self(cluster)};
        r->asking = nl_cluster_change(cluster, &change, 0, on_changed, cluster) == NL_OK;
    }
}
