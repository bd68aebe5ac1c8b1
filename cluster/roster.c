// Tracks the members. They come from the configuration file until the first membership change, and
// from the log after that. A configuration takes effect as soon as it is in the log, committed or
// not (Raft, 4.1).
//
// A node that was offline may know no current member, and a node without a log knows only those in
// its configuration file. Pings therefore carry the member list to nodes that have an older one.
// Such a list only determines which nodes to contact.

#include <stdlib.h>
#include <string.h>

#include "cluster/internal.h"
#include "common/base/err.h"
#include "common/base/text.h"

// ---- the list --------------------------------------------------------------------

static void free_member_strings(struct nl_cluster_member *members, size_t n) {
    for (size_t i = 0; i < n; i++) {
        free((char *)(uintptr_t)members[i].name);
        free((char *)(uintptr_t)members[i].raft_address);
        free((char *)(uintptr_t)members[i].grpc_address);
    }
}

const struct nl_cluster_member *nl_cluster_member_of(const struct nl_cluster *cluster,
                                                     uint64_t id) {
    for (size_t i = 0; i < cluster->n_members; i++) {
        if (cluster->members[i].id == id) {
            return &cluster->members[i];
        }
    }
    return NULL;
}

static bool copy_member(const struct nl_cluster_member *from, struct nl_cluster_member *to) {
    *to = (struct nl_cluster_member){from->id, strdup(from->name), strdup(from->raft_address),
                                     strdup(from->grpc_address)};
    return to->name != NULL && to->raft_address != NULL && to->grpc_address != NULL;
}

static bool is_same_member_list(const struct nl_cluster *cluster,
                                const struct nl_cluster_member *members, size_t n) {
    bool same = n == cluster->n_members;
    for (size_t i = 0; same && i < n; i++) {
        const struct nl_cluster_member *a = &members[i], *b = &cluster->members[i];
        same = a->id == b->id && strcmp(a->name, b->name) == 0 &&
               strcmp(a->raft_address, b->raft_address) == 0 &&
               strcmp(a->grpc_address, b->grpc_address) == 0;
    }
    return same;
}

struct nl_cluster_member *nl_cluster_member_copy(const struct nl_cluster_member *member) {
    struct nl_cluster_member *copy = malloc(sizeof *copy);
    if (copy != NULL && !copy_member(member, copy)) {
        free_member_strings(copy, 1);
        free(copy);
        return NULL;
    }
    return copy;
}

void nl_cluster_member_free(struct nl_cluster_member *member) {
    free_member_strings(member, 1);
    free(member);
}

static int replace_member_list(struct nl_cluster_member *list, size_t *ret_n,
                               const struct nl_cluster_member *members, size_t n) {
    struct nl_cluster_member copies[NL_CLUSTER_MEMBERS_MAX];
    for (size_t i = 0; i < n; i++) {
        if (!copy_member(&members[i], &copies[i])) {
            free_member_strings(copies, i + 1);
            return NL_ENOMEM;
        }
    }
    free_member_strings(list, *ret_n);
    memcpy(list, copies, n * sizeof *copies);
    *ret_n = n;
    return NL_OK;
}

static int set_members(struct nl_cluster *cluster, const struct nl_cluster_member *members,
                       size_t n) {
    return replace_member_list(cluster->members, &cluster->n_members, members, n);
}

int nl_roster_open(struct nl_cluster *cluster, const struct nl_cluster_member *members, size_t n,
                   uint64_t called) {
    int rv = set_members(cluster, members, n);
    for (size_t i = 0; i < cluster->n_members; i++) {
        if (cluster->members[i].id == called) {
            cluster->members[i].id = cluster->id;
        }
    }
    return rv == NL_OK ? replace_member_list(cluster->first_members, &cluster->n_first_members,
                                             cluster->members, cluster->n_members)
                       : rv;
}

void nl_roster_close(struct nl_cluster *cluster) {
    free_member_strings(cluster->members, cluster->n_members);
    free_member_strings(cluster->first_members, cluster->n_first_members);
    cluster->n_members = cluster->n_first_members = 0;
    for (size_t i = 0; i < NL_CLUSTER_MEMBERS_MAX; i++) {
        free(cluster->places[i].raft_address);
        cluster->places[i] = (struct nl_roster_place){0};
    }
}

// ---- members at another address -----------------------------------------------------

static const char *get_announced_address(const struct nl_cluster *cluster,
                                         const struct nl_cluster_member *m) {
    size_t i = 0;
    while (i < NL_CLUSTER_MEMBERS_MAX && cluster->places[i].id != m->id) {
        i++;
    }
    bool elsewhere =
        i < NL_CLUSTER_MEMBERS_MAX && strcmp(cluster->places[i].raft_address, m->raft_address) != 0;
    return elsewhere ? cluster->places[i].raft_address : NULL;
}

// Returns the member's position in the configuration file, or n_first_members. A node that has
// rejoined keeps its old id there, so the name is compared too.
static size_t find_configured(const struct nl_cluster *cluster, const struct nl_cluster_member *m) {
    size_t by_name = cluster->n_first_members;
    for (size_t i = 0; i < cluster->n_first_members; i++) {
        if (cluster->first_members[i].id == m->id) {
            return i;
        }
        by_name = strcmp(cluster->first_members[i].name, m->name) == 0 ? i : by_name;
    }
    return by_name;
}

// Returns the Raft address to try in addition to the listed one, or NULL.
static const char *get_alternative_address(const struct nl_cluster *cluster,
                                           const struct nl_cluster_member *m) {
    const char *announced = get_announced_address(cluster, m);
    size_t i = find_configured(cluster, m);
    if (announced != NULL || i == cluster->n_first_members || cluster->first_superseded[i]) {
        return announced;
    }
    const char *configured = cluster->first_members[i].raft_address;
    return strcmp(configured, m->raft_address) != 0 ? configured : NULL;
}

// Stores a member's alternative address in its own slot, or else in the slot of a former member.
static int set_alternative_address(struct nl_cluster *cluster, uint64_t id, const char *address) {
    struct nl_roster_place *at = NULL;
    for (size_t i = 0; i < NL_CLUSTER_MEMBERS_MAX; i++) {
        struct nl_roster_place *p = &cluster->places[i];
        if (p->id == id) {
            at = p;
            break;
        }
        at = nl_cluster_member_of(cluster, p->id) == NULL ? p : at;
    }
    char *copy = at != NULL ? strdup(address) : NULL;
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    free(at->raft_address);
    *at = (struct nl_roster_place){id, copy};
    return NL_OK;
}

// ---- notifying Raft and the peer links ---------------------------------------------

static int update_raft_members(struct nl_cluster *cluster) {
    struct nl_raft_member members[NL_CLUSTER_MEMBERS_MAX];
    for (size_t i = 0; i < cluster->n_members; i++) {
        const struct nl_cluster_member *m = &cluster->members[i];
        members[i] = (struct nl_raft_member){.id = m->id,
                                             .name = m->name,
                                             .address = m->raft_address,
                                             .other = get_alternative_address(cluster, m)};
    }
    return nl_raft_set_peers(cluster->raft, members, cluster->n_members, cluster->members_named,
                             cluster->members_settled);
}

static int propagate_member_list(struct nl_cluster *cluster) {
    int rv = update_raft_members(cluster);
    rv = rv == NL_OK ? nl_links_follow(cluster) : rv;
    if (cluster->opened && !cluster->closing && cluster->events.on_members != NULL) {
        cluster->events.on_members(cluster->user);
    }
    return rv;
}

void nl_roster_confirm_address(struct nl_cluster *cluster, uint64_t id) {
    const struct nl_cluster_member *m = nl_cluster_member_of(cluster, id);
    size_t i = m != NULL ? find_configured(cluster, m) : cluster->n_first_members;
    if (i == cluster->n_first_members || cluster->first_superseded[i] || cluster->closing) {
        return;
    }
    bool was_tried = get_alternative_address(cluster, m) != NULL;
    cluster->first_superseded[i] = true;
    if (was_tried && update_raft_members(cluster) != NL_OK) {
        nl_cluster_fatal(cluster, NL_ENOMEM, "no memory for the list of members");
    }
}

bool nl_roster_is_at_listed_address(const struct nl_cluster *cluster,
                                    const struct nl_cluster_member *self) {
    return strcmp(self->raft_address, cluster->own_address) == 0 ||
           strcmp(self->raft_address, cluster->raft_address) == 0;
}

// Warns if this node still uses its old address after a move. No node connects to that address, so
// it would look as if the other nodes were down.
static void warn_if_moved(const struct nl_cluster *cluster) {
    const struct nl_cluster_member *self = nl_cluster_member_of(cluster, cluster->id);
    if (self != NULL && nl_readdress_is_due(cluster)) {
        nl_log(NL_LOG_INFO, "cluster",
               "this node was moved in its configuration file; it will update the member list",
               "from", self->raft_address, "to", cluster->own_address, NULL);
    } else if (self != NULL && !nl_roster_is_at_listed_address(cluster, self)) {
        nl_log(NL_LOG_WARN, "cluster",
               "this node was moved: the other nodes expect it at another address", "address",
               self->raft_address, "here", cluster->own_address, "next",
               "start it there: `nodelinkd setup` with the file of `nodelink node move`", NULL);
    }
}

// Installs a new member list. A failure is fatal, because a partial update would leave a member
// permanently unconnected.
static void install_member_list(struct nl_cluster *cluster, const struct nl_cluster_member *members,
                                size_t n, uint64_t index) {
    bool same = cluster->members_named && is_same_member_list(cluster, members, n);
    int rv = same ? NL_OK : set_members(cluster, members, n);
    cluster->members_index = index;
    cluster->members_named = true;
    if (rv == NL_OK) {
        rv = same ? update_raft_members(cluster) : propagate_member_list(cluster);
    }
    if (rv != NL_OK) {
        nl_cluster_fatal(cluster, NL_ENOMEM, "no memory for the list of members");
    }
    if (!same) {
        warn_if_moved(cluster);
    }
}

// A new leader has removed the first membership change from this node's log, so the members from
// the configuration file apply again.
static void restore_initial_members(struct nl_cluster *cluster, bool committed) {
    int rv = set_members(cluster, cluster->first_members, cluster->n_first_members);
    cluster->members_index = 0;
    cluster->members_named = false;
    cluster->members_settled = committed;
    rv = rv == NL_OK ? propagate_member_list(cluster) : rv;
    if (rv != NL_OK) {
        nl_cluster_fatal(cluster, NL_ENOMEM, "no memory for the list of members");
    }
}

void nl_roster_follow(struct nl_cluster *cluster) {
    struct nl_raft_servers servers;
    struct nl_cluster_member list[NL_CLUSTER_MEMBERS_MAX];
    if (nl_raft_servers(cluster->raft, &servers) != NL_OK) {
        nl_cluster_fatal(cluster, NL_ENOMEM, "no memory for the list of members");
    }
    cluster->joins = cluster->joins && servers.n == 0;
    // Do not replace a list received from a peer with an older one from the local log. The peer's
    // list is committed, so the local log will catch up with it.
    if (servers.named && servers.n <= NL_CLUSTER_MEMBERS_MAX &&
        (!cluster->members_heard || servers.index >= cluster->members_index)) {
        for (size_t i = 0; i < servers.n; i++) {
            const struct nl_members_one *m = &servers.list[i];
            list[i] = (struct nl_cluster_member){m->id, m->name, m->raft_address, m->grpc_address};
        }
        cluster->members_heard = false;
        cluster->members_settled = servers.committed;
        install_member_list(cluster, list, servers.n, servers.index);
    } else if (servers.n > 0 && !servers.named && cluster->members_index > 0 &&
               !cluster->members_heard) {
        restore_initial_members(cluster, servers.committed);
    }
    nl_raft_servers_free(&servers);
}

// Returns the highest id assigned up to the log entry of the current member list.
static uint64_t get_highest_member_id(const struct nl_cluster *cluster) {
    struct nl_raft_servers servers;
    uint64_t id = cluster->members_index;
    if (cluster->members_heard || nl_raft_servers(cluster->raft, &servers) != NL_OK) {
        return id;
    }
    for (size_t i = 0; i < servers.n; i++) {
        const struct nl_members_one *m = &servers.list[i];
        id = m->id > id ? m->id : id;
        id = m->last_id > id ? m->last_id : id;
    }
    nl_raft_servers_free(&servers);
    return id;
}

// ---- lists received from peers -------------------------------------------------------

static void append_member_to_message(struct nl_roster_message *ret,
                                     const struct nl_cluster_member *m) {
    Nodelink__V1__PeerMember *member = &ret->list[ret->members.n_list];
    nodelink__v1__peer_member__init(member);
    member->id = m->id;
    member->name = (char *)(uintptr_t)m->name;
    member->raft_address = (char *)(uintptr_t)m->raft_address;
    member->grpc_address = (char *)(uintptr_t)m->grpc_address;
    ret->pointers[ret->members.n_list++] = member;
}

// While there is no leader, each node announces its own address, as a list of one member with index
// 0. This helps the nodes find each other for an election: after a restart, none of them knows
// whether the last membership change is committed. A node that missed the change may have to find a
// moved or added member, and the others may have to find a member that has not moved yet.
static void announce_own_address(const struct nl_cluster *cluster, struct nl_roster_message *ret) {
    const struct nl_cluster_member *self = nl_cluster_member_of(cluster, cluster->id);
    if (self != NULL && cluster->info.leader == 0) {
        struct nl_cluster_member m = *self;
        m.raft_address =
            nl_roster_is_at_listed_address(cluster, self) ? m.raft_address : cluster->own_address;
        append_member_to_message(ret, &m);
    }
}

Nodelink__V1__PeerMembers *nl_roster_tell(struct nl_cluster *cluster, uint64_t known_index,
                                          struct nl_roster_message *ret) {
    nodelink__v1__peer_members__init(&ret->members);
    ret->members.list = ret->pointers;
    if (!cluster->members_named) {
        return NULL;
    }
    if (!cluster->members_settled || cluster->members_index <= known_index) {
        announce_own_address(cluster, ret);
        return ret->members.n_list > 0 ? &ret->members : NULL;
    }
    for (size_t i = 0; i < cluster->n_members; i++) {
        append_member_to_message(ret, &cluster->members[i]);
    }
    ret->members.index = cluster->members_index;
    return &ret->members;
}

// Handles a member that announces an address other than the one in the member list. Both addresses
// are tried from now on.
static int on_other_address_announced(struct nl_cluster *cluster,
                                      const struct nl_cluster_member *known, const char *address) {
    const char *before = get_announced_address(cluster, known);
    bool same = strcmp(before != NULL ? before : known->raft_address, address) == 0;
    int rv = same ? NL_OK : set_alternative_address(cluster, known->id, address);
    return same || rv != NL_OK ? rv : update_raft_members(cluster);
}

// Handles an announcement from an unknown node, which is either new or removed. A new node is added
// to the member list until the log provides a newer list.
static int on_unknown_node_announced(struct nl_cluster *cluster,
                                     const Nodelink__V1__PeerMember *m) {
    struct nl_cluster_member list[NL_CLUSTER_MEMBERS_MAX];
    size_t n = cluster->n_members;
    if (cluster->info.leader != 0 || n == NL_CLUSTER_MEMBERS_MAX ||
        m->id <= get_highest_member_id(cluster)) {
        return NL_OK;
    }
    memcpy(list, cluster->members, n * sizeof *list);
    list[n] = (struct nl_cluster_member){m->id, m->name, m->raft_address, m->grpc_address};
    int rv = set_members(cluster, list, n + 1);
    return rv == NL_OK ? propagate_member_list(cluster) : rv;
}

static void on_address_announced(struct nl_cluster *cluster, const Nodelink__V1__PeerMember *m) {
    const struct nl_cluster_member *known = nl_cluster_member_of(cluster, m->id);
    int rv = NL_OK;
    if (m->id != cluster->id) {
        rv = known != NULL ? on_other_address_announced(cluster, known, m->raft_address)
                           : on_unknown_node_announced(cluster, m);
    }
    if (rv != NL_OK) {
        nl_cluster_fatal(cluster, NL_ENOMEM, "no memory for the list of members");
    }
}

void nl_roster_hear(struct nl_cluster *cluster, const Nodelink__V1__PeerMembers *members) {
    struct nl_cluster_member list[NL_CLUSTER_MEMBERS_MAX];
    if (members != NULL && members->index == 0 && members->n_list == 1 &&
        members->list[0]->id != 0 && members->list[0]->raft_address[0] != '\0' &&
        nl_text_id_ok(members->list[0]->name)) {
        on_address_announced(cluster, members->list[0]);
        return;
    }
    if (members == NULL || members->index <= cluster->members_index || members->n_list == 0 ||
        members->n_list > NL_CLUSTER_MEMBERS_MAX) {
        return;
    }
    for (size_t i = 0; i < members->n_list; i++) {
        const Nodelink__V1__PeerMember *m = members->list[i];
        if (m->id == 0 || !nl_text_id_ok(m->name)) {
            return;
        }
        list[i] = (struct nl_cluster_member){m->id, m->name, m->raft_address, m->grpc_address};
    }
    cluster->members_heard = cluster->members_settled = true;
    install_member_list(cluster, list, members->n_list, members->index);
}

// Returns true if member `id` was removed: the committed member list lacks it, although the id had
// already been assigned. Ids are never reused, and an id is not lower than the index of the entry
// that added it. Comparing list indexes alone is not enough, because a joining node may know only a
// list from before it was added.
bool nl_roster_removed(const struct nl_cluster *cluster, uint64_t id, uint64_t known_index) {
    return cluster->members_named && cluster->members_settled &&
           nl_cluster_member_of(cluster, id) == NULL && cluster->members_index >= known_index &&
           get_highest_member_id(cluster) >= id;
}
