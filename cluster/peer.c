// Who the other nodes are: credentials, channels, status.

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/internal.h"
#include "common/base/clock.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/config/config.h"
#include "common/proto/names.h"
#include "common/rpc/reason.h"

enum { CHANNEL_CALLS_MAX = 256, UNREACHED_MS = 1000, TICK_MS_MAX = 100 };

// ---- credentials -------------------------------------------------------------

// Each node's credential differs: one that leaks can be told, and doesn't give the secret away.
void nl_cluster_credential(const char *cluster_name, uint64_t id, const uint8_t *secret,
                           size_t secret_len, char ret[2 * NL_SHA256_LEN + 1]) {
    char text[512];
    uint8_t auth[NL_SHA256_LEN];
    // Neither part can hold the separator: names are identifiers (nl_text_id_ok).
    int n = snprintf(text, sizeof text, "peer|%s|%" PRIu64, cluster_name, id);
    nl_hmac_sha256(secret, secret_len, text, (size_t)n, auth);
    nl_hex_encode(auth, sizeof auth, ret);
}

void nl_peer_credential_init(struct nl_cluster *cluster) {
    struct nl_peer_credential *c = &cluster->credential;
    nl_cluster_credential(cluster->cluster_name, cluster->id, cluster->secret, cluster->secret_len,
                          c->auth);
    snprintf(c->id, sizeof c->id, "%" PRIu64, cluster->id);
    c->metadata[0] = (struct nl_rpc_metadata){NL_METADATA_PEER, c->id};
    c->metadata[1] = (struct nl_rpc_metadata){NL_METADATA_PEER_AUTH, c->auth};
    c->metadata[2] = (struct nl_rpc_metadata){NULL, NULL};
}

uint64_t nl_peer_id_of(const struct nl_rpc_call *call) {
    const char *text = nl_rpc_call_metadata(call, NL_METADATA_PEER);
    uint64_t id = 0;
    return text != NULL && nl_parse_u64(text, &id) == NL_OK ? id : 0;
}

static bool fits(const struct nl_cluster *cluster, uint64_t id, const char *given,
                 const uint8_t *secret, size_t secret_len) {
    char want[2 * NL_SHA256_LEN + 1];
    nl_cluster_credential(cluster->cluster_name, id, secret, secret_len, want);
    return strlen(given) == strlen(want) && nl_equal_const_time(given, want, strlen(want));
}

static const char *why_not(const struct nl_cluster *cluster, const struct nl_rpc_call *call) {
    const char *given = nl_rpc_call_metadata(call, NL_METADATA_PEER_AUTH);
    uint64_t id = nl_peer_id_of(call);
    // A node that lost its disk has lost the incarnation, too, and may be known under a later id.
    const char *method = basename(nl_rpc_call_method(call));
    bool returns = strcmp(method, "ChangeMember") == 0;
    if (cluster->secret_len == 0) {
        return "this node has no peer secret";
    }
    if (id == 0 || given == NULL) {
        return "no peer credential";
    }
    if (!fits(cluster, id, given, cluster->secret, cluster->secret_len) &&
        !(returns && cluster->plain_secret != NULL &&
          fits(cluster, id, given, cluster->plain_secret, cluster->plain_secret_len))) {
        return "wrong peer credential";
    }
    // Who was removed meanwhile hears so on its Link, and who was added and isn't known here yet
    // may know newer members: serve.c answers their pings, and nothing else.
    if (id == cluster->id ||
        (nl_cluster_member_of(cluster, id) == NULL && !returns && strcmp(method, "Link") != 0)) {
        return "not a member of this cluster";
    }
    if (nl_rpc_call_peer_is_client_only(call)) {
        return "its certificate is an agent's or a client's, not a node's";
    }
    return NULL;
}

bool nl_cluster_authorize_peer(struct nl_cluster *cluster, struct nl_rpc_call *call) {
    const char *why = why_not(cluster, call);
    uint32_t suppressed = 0;
    if (why == NULL) {
        nl_rpc_call_known(call);
        return true;
    }
    if (nl_log_allow(&cluster->credential.log_limit, nl_clock_mono_ms(), 5, 10000, &suppressed)) {
        nl_log(NL_LOG_WARN, "cluster", "peer call refused", "why", why, "address",
               nl_rpc_call_peer(call), "suppressed", nl_log_u64(suppressed).s, NULL);
    }
    nl_rpc_call_set_reason(call, NL_RPC_REASON_PEER_REFUSED);
    nl_rpc_call_finish(call, NL_RPC_UNAUTHENTICATED, "peer credential required");
    return false;
}

// Not the Link's: a node takes 512 calls on a connection and lets the others wait without a word.
// Readers of output can be more, and a Link that has to be made anew would wait behind them.
struct nl_rpc_channel *nl_cluster_peer_channel(struct nl_cluster *cluster, uint64_t node_id) {
    struct nl_link *link = cluster->closing ? NULL : nl_link_of(cluster, node_id);
    for (size_t i = 0; link != NULL && i < NL_LINK_OTHERS_MAX; i++) {
        struct nl_rpc_channel **channel = &link->others[i];
        if (*channel == NULL && nl_link_channel_new(link, channel) != NL_OK) {
            return NULL;
        }
        if (nl_rpc_channel_calls(*channel) < CHANNEL_CALLS_MAX) {
            nl_rpc_channel_reset_backoff(*channel);
            return *channel;
        }
    }
    return NULL;
}

const struct nl_rpc_metadata *nl_cluster_peer_metadata(struct nl_cluster *cluster) {
    return cluster->credential.metadata;
}

bool nl_peer_send_side(struct nl_cluster *cluster, uint64_t node_id,
                       const Nodelink__V1__PeerRequest *message) {
    uint8_t small[2048];
    size_t len = nodelink__v1__peer_request__get_packed_size(message);
    uint8_t *data = len <= sizeof small ? small : malloc(len);
    bool sent = false;
    if (data != NULL) {
        nodelink__v1__peer_request__pack(message, data);
        sent = nl_raft_send_side(cluster->raft, node_id, data, len);
    }
    if (data != small) {
        free(data);
    }
    return sent;
}

// ---- status ------------------------------------------------------------------

static const struct nl_cluster_member *member_after(const struct nl_cluster *cluster,
                                                    uint64_t after_id) {
    const struct nl_cluster_member *best = NULL;
    for (size_t i = 0; i < cluster->n_members; i++) {
        const struct nl_cluster_member *m = &cluster->members[i];
        if (m->id > after_id && (best == NULL || m->id < best->id)) {
            best = m;
        }
    }
    return best;
}

static uint64_t seen_ago_ms(struct nl_cluster *cluster, uint64_t id) {
    const struct nl_link *link = nl_link_of(cluster, id);
    uint64_t now = nl_clock_mono_ms();
    uint64_t seen = nl_raft_seen_ms(cluster->raft, id);
    if (link == NULL) {
        return 0;  // this node
    }
    seen = link->seen_ms > seen ? link->seen_ms : seen;
    return seen == 0 ? UINT64_MAX : now - seen;
}

const struct nl_cluster_peer_status *nl_cluster_peer_next(struct nl_cluster *cluster,
                                                          uint64_t after_id) {
    const struct nl_cluster_member *m = member_after(cluster, after_id);
    struct nl_cluster_peer_status *status = &cluster->peer_status;
    if (m == NULL) {
        return NULL;
    }
    const struct nl_link *link = nl_link_of(cluster, m->id);
    uint64_t silent_ms = link != NULL ? nl_clock_mono_ms() - link->reached_ms : 0;
    const char *role = nl_raft_member_role(cluster->raft, m->id);
    const struct nl_unheard *unheard = link != NULL ? &link->raft.unheard : &cluster->unheard;
    *status = (struct nl_cluster_peer_status){
        .id = m->id,
        .name = m->name,
        .raft_address = m->raft_address,
        .grpc_address = m->grpc_address,
        .role = role != NULL ? role : NL_MEMBER_ROLE_SPARE,
        .replaces = nl_change_replaces(cluster, m->id),
        .last_seen_ms = seen_ago_ms(cluster, m->id),
        .unreached_ms = silent_ms >= UNREACHED_MS ? silent_ms : 0,
        .cut_off = link != NULL ? link->cut_off : nl_cluster_is_cut_off(cluster),
        .backlog = link != NULL ? link->backlog : cluster->backlog,
        .retires = link != NULL ? link->retires : cluster->retires,
        .rejects = link != NULL && link->rejected && !link->ready,
        .lost_data = link != NULL && link->lost_data,
        .boot = link != NULL ? link->boot : cluster->boot,
        .match_index = nl_raft_match(cluster->raft, m->id),
        .http_url = link != NULL ? link->http_url : cluster->http_url,
        .applied = link != NULL ? link->applied : cluster->info.applied,
        .gone = link != NULL && link->liveness.gone,
        .unheard = unheard->ids,
        .n_unheard = unheard->n,
        .tls_error = nl_raft_tls_error(cluster->raft, m->id),
    };
    return status;
}

size_t nl_cluster_voters_heard(struct nl_cluster *cluster, size_t *ret_voters) {
    uint64_t now = nl_clock_mono_ms();
    size_t voters = 0, heard = 0;
    for (size_t i = 0; i < cluster->n_members; i++) {
        uint64_t id = cluster->members[i].id;
        const char *role = nl_raft_member_role(cluster->raft, id);
        if (role == NULL || strcmp(role, NL_MEMBER_ROLE_VOTER) != 0) {
            continue;
        }
        uint64_t seen = nl_raft_seen_ms(cluster->raft, id);
        voters++;
        heard += id == cluster->id ||
                 (seen != 0 && now - seen <= 2 * (uint64_t)cluster->election_timeout_ms);
    }
    if (ret_voters != NULL) {
        *ret_voters = voters;
    }
    return heard;
}

static bool leader_hears_majority(struct nl_cluster *cluster) {
    size_t voters = 0;
    size_t heard = nl_cluster_voters_heard(cluster, &voters);
    return heard > voters / 2;
}

// Adds up ticks: a node that stood still has not tried all the time.
void nl_peer_tick(struct nl_cluster *cluster, uint64_t now_ms) {
    const struct nl_link *link = nl_link_of(cluster, cluster->info.leader);
    uint64_t since_ms = now_ms - cluster->peer_tick_ms;
    cluster->peer_tick_ms = now_ms;
    if (link == NULL || nl_link_usable(link, now_ms)) {
        cluster->unreached_ms = 0;
    } else {
        cluster->unreached_ms += since_ms < TICK_MS_MAX ? since_ms : TICK_MS_MAX;
    }
}

static uint64_t unreached_ms(const struct nl_cluster *cluster) {
    return cluster->unreached_ms >= UNREACHED_MS ? cluster->unreached_ms : 0;
}

static bool has_quorum(struct nl_cluster *cluster) {
    return cluster->info.role == NL_RAFT_LEADER ? leader_hears_majority(cluster)
                                                : cluster->info.leader != 0;
}

bool nl_cluster_is_cut_off(struct nl_cluster *cluster) {
    return !has_quorum(cluster) || unreached_ms(cluster) > 0;
}

static enum nl_cluster_role role_of(enum nl_raft_role role) {
    switch (role) {
        case NL_RAFT_FOLLOWER:
            return NL_ROLE_FOLLOWER;
        case NL_RAFT_CANDIDATE:
            return NL_ROLE_CANDIDATE;
        case NL_RAFT_LEADER:
            return NL_ROLE_LEADER;
        case NL_RAFT_LEARNER:
            return NL_ROLE_LEARNER;
        case NL_RAFT_UNAVAILABLE:
            break;
    }
    return NL_ROLE_UNAVAILABLE;
}

const char *nl_cluster_role_name(enum nl_cluster_role role) {
    switch (role) {
        case NL_ROLE_FOLLOWER:
            return "follower";
        case NL_ROLE_CANDIDATE:
            return "candidate";
        case NL_ROLE_LEADER:
            return "leader";
        case NL_ROLE_LEARNER:
            return "learner";
        case NL_ROLE_UNAVAILABLE:
            break;
    }
    return "unavailable";
}

void nl_cluster_status(struct nl_cluster *cluster, struct nl_cluster_status *ret) {
    // As of the last step: so the numbers fit what on_role has told.
    const struct nl_raft_info *info = &cluster->info;
    uint64_t since = nl_clock_mono_ms() - cluster->leader_since_ms;
    *ret = (struct nl_cluster_status){
        .role = role_of(info->role),
        .term = info->term,
        .commit = info->commit,
        .applied = info->applied,
        .leader = info->leader,
        .leader_known_ms = info->leader != 0 ? since : 0,
        .leaderless_ms = info->leader != 0 ? 0 : since,
        .unreached_ms = unreached_ms(cluster),
        .quorum = has_quorum(cluster),
        .disk_full = cluster->disk_full,
        .fsync_p99_us = cluster->append_p99_us,
        .snapshots_taken = info->snapshots_taken,
        .loop_lag_us = nl_loop_lag_recent(&cluster->lag.second),
        .loop_lag_minute_us = nl_loop_lag_recent(&cluster->lag.minute),
        .loop_lag_max_us = cluster->lag.max_us,
        .disk_free_bytes = cluster->disk_free_bytes,
        .disk_free_min = cluster->disk_free_min,
    };
}

void nl_cluster_set_backlog(struct nl_cluster *cluster, bool backlog) {
    cluster->backlog = backlog;
}
