// Reports the status of a Raft node and its members.
#include "cluster/raft/libraft.h"
#include "cluster/raft/node_own.h"
#include "cluster/raft/servers.h"
#include "common/base/err.h"
#include "common/proto/names.h"

static enum nl_raft_role get_raft_role(struct nl_raft_node *node) {
    switch (raft_state(&node->raft)) {
        case RAFT_LEADER:
            return NL_RAFT_LEADER;
        case RAFT_CANDIDATE:
            return NL_RAFT_CANDIDATE;
        case RAFT_FOLLOWER:
            return raft_role(&node->raft) == RAFT_VOTER ? NL_RAFT_FOLLOWER : NL_RAFT_LEARNER;
        case RAFT_UNAVAILABLE:
            break;
    }
    return NL_RAFT_UNAVAILABLE;
}

void nl_raft_info(struct nl_raft_node *node, struct nl_raft_info *ret) {
    raft_id leader = 0;
    const char *address;
    raft_leader(&node->raft, &leader, &address);
    ret->role = get_raft_role(node);
    ret->term = raft_current_term(&node->raft);
    ret->commit = raft_commit_index(&node->raft);
    ret->applied = raft_last_applied(&node->raft);
    ret->last = raft_last_index(&node->raft);
    ret->leader = ret->role == NL_RAFT_LEADER ? node->options.id : leader;
    ret->snapshots_taken = node->guard.snapshots_taken;
}

uint64_t nl_raft_append_p99_us(const struct nl_raft_node *node) {
    return nl_histogram_recent_percentile(&node->guard.append_us, 99);
}

void nl_raft_figures(const struct nl_raft_node *node, struct nl_raft_figures *ret) {
    *ret = (struct nl_raft_figures){.append = &node->guard.append_times,
                                    .commit = &node->commit_times,
                                    .log_bytes = node->guard.log_bytes,
                                    .log_entries = node->guard.log_entries};
}

uint64_t nl_raft_seen_ms(const struct nl_raft_node *node, uint64_t id) {
    for (unsigned i = 0; i < node->guard.n_peers; i++) {
        if (node->guard.peers[i].id == id) {
            return node->guard.peers[i].seen_ms;
        }
    }
    return 0;
}

const char *nl_raft_member_role(const struct nl_raft_node *node, uint64_t id) {
    const struct raft_server *server = nl_servers_find(&node->raft, id);
    if (server == NULL) {
        return NULL;
    }
    switch (server->role) {
        case RAFT_VOTER:
            return NL_MEMBER_ROLE_VOTER;
        case RAFT_STANDBY:
            return NL_MEMBER_ROLE_LEARNER;
        default:
            return NL_MEMBER_ROLE_SPARE;
    }
}

int nl_raft_servers(const struct nl_raft_node *node, struct nl_raft_servers *ret) {
    return nl_servers_read(&node->raft, ret);
}

bool nl_raft_leads_firmly(const struct nl_raft_node *node) {
    const struct raft *raft = &node->raft;
    return raft->state == RAFT_LEADER &&
           TrailTermOf(&raft->trail, raft_commit_index(raft)) == raft_current_term(raft);
}

uint64_t nl_raft_match(const struct nl_raft_node *node, uint64_t id) {
    raft_index match = 0;
    return raft_match_index(&node->raft, id, &match) == 0 ? match : 0;
}

int nl_raft_reload_tls(struct nl_raft_node *node, char *error_text, size_t error_size) {
    return nl_transport_reload_tls(node->transport, error_text, error_size);
}

bool nl_raft_host_acknowledges(const struct nl_raft_node *node, uint64_t id) {
    return nl_transport_host_acknowledges(node->transport, id);
}

const char *nl_raft_tls_error(const struct nl_raft_node *node, uint64_t id) {
    return nl_transport_tls_error(node->transport, id);
}

uint32_t nl_raft_behind_ms(const struct nl_raft_node *node, uint64_t id) {
    return nl_transport_behind_ms(node->transport, id);
}
