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

static void free_texts(struct nl_cluster_member *members, size_t n) {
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

static bool copy_one(const struct nl_cluster_member *from, struct nl_cluster_member *to) {
    *to = (struct nl_cluster_member){from->id, strdup(from->name), strdup(from->raft_address),
                                     strdup(from->grpc_address)};
    return to->name != NULL && to->raft_address != NULL && to->grpc_address != NULL;
}

static bool is_same(const struct nl_cluster *cluster, const struct nl_cluster_member *members,
                    size_t n) {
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
    if (copy != NULL && !copy_one(member, copy)) {
        free_texts(copy, 1);
        free(copy);
        return NULL;
    }
    return copy;
}

void nl_cluster_member_free(struct nl_cluster_member *member) {
    free_texts(member, 1);
    free(member);
}

static int replace(struct nl_cluster_member *list, size_t *ret_n,
                   const struct nl_cluster_member *members, size_t n) {
    struct nl_cluster_member copies[NL_CLUSTER_MEMBERS_MAX];
    for (size_t i = 0; i < n; i++) {
        if (!copy_one(&members[i], &copies[i])) {
            free_texts(copies, i + 1);
            return NL_ENOMEM;
        }
    }
    free_texts(list, *ret_n);
    memcpy(list, copies, n * sizeof *copies);
    *ret_n = n;
    return NL_OK;
}

static int set_members(struct nl_cluster *cluster, const struct nl_cluster_member *members,
                       size_t n) {
    return replace(cluster->members, &cluster->n_members, members, n);
}

int nl_roster_open(struct nl_cluster *cluster, const struct nl_cluster_member *members, size_t n,
                   uint64_t called) {
    int rv = set_members(cluster, members, n);
    for (size_t i = 0; i < cluster->n_members; i++) {
        if (cluster->members[i].id == called) {
            cluster->members[i].id = cluster->id;
        }
    }
    return rv == NL_OK ? replace(cluster->first_members, &cluster->n_first_members,
                                 cluster->members, cluster->n_members)
                       : rv;
}

void nl_roster_close(struct nl_cluster *cluster) {
    free_texts(cluster->members, cluster->n_members);
    free_texts(cluster->first_members, cluster->n_first_members);
    cluster->n_members = cluster->n_first_members = 0;
    for (size_t i = 0; i < NL_CLUSTER_MEMBERS_MAX; i++) {
        free(cluster->places[i].raft_address);
        cluster->places[i] = (struct nl_roster_place){0};
    }
}

// ---- members at another address -----------------------------------------------------

static const char *place_of(const struct nl_cluster *cluster, const struct nl_cluster_member *m) {
    size_t i = 0;
    while (i < NL_CLUSTER_MEMBERS_MAX && cluster->places[i].id != m->id) {
        i++;
    }
    bool elsewhere =
        i < NL_CLUSTER_MEMBERS_MAX && strcmp(cluster->places[i].raft_address, m->raft_address) != 0;
    return elsewhere ? cluster->places[i].raft_address : NULL;
}

// Uses the member's own slot, or else the slot of a former member.
static int set_place(struct nl_cluster *cluster, uint64_t id, const char *address) {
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

static int tell_raft(struct nl_cluster *cluster) {
    struct nl_raft_member members[NL_CLUSTER_MEMBERS_MAX];
    for (size_t i = 0; i < cluster->n_members; i++) {
        const struct nl_cluster_member *m = &cluster->members[i];
        members[i] = (struct nl_raft_member){.id = m->id,
                                             .name = m->name,
                                             .address = m->raft_address,
                                             .other = place_of(cluster, m)};
    }
    return nl_raft_set_peers(cluster->raft, members, cluster->n_members, cluster->members_named,
                             cluster->members_settled);
}

static int tell_parts(struct nl_cluster *cluster) {
    int rv = tell_raft(cluster);
    rv = rv == NL_OK ? nl_links_follow(cluster) : rv;
    if (cluster->opened && !cluster->closing && cluster->events.on_members != NULL) {
        cluster->events.on_members(cluster->user);
    }
    return rv;
}

static bool is_there(const struct nl_cluster *cluster, const struct nl_cluster_member *self) {
    return strcmp(self->raft_address, cluster->own_address) == 0 ||
           strcmp(self->raft_address, cluster->raft_address) == 0;
}

// Nobody connects to a moved node's old address, which looks as if the other nodes were down.
static void say_moved(const struct nl_cluster *cluster) {
    const struct nl_cluster_member *self = nl_cluster_member_of(cluster, cluster->id);
    if (self != NULL && !is_there(cluster, self)) {
        nl_log(NL_LOG_WARN, "cluster",
               "this node was moved: the other nodes expect it at another address", "address",
               self->raft_address, "here", cluster->own_address, "next",
               "start it there: `nodelinkd setup` with the file of `nodelink node move`", NULL);
    }
}

// A failure is fatal, because a partial update would leave a member permanently unconnected.
static void change(struct nl_cluster *cluster, const struct nl_cluster_member *members, size_t n,
                   uint64_t index) {
    bool same = cluster->members_named && is_same(cluster, members, n);
    int rv = same ? NL_OK : set_members(cluster, members, n);
    cluster->members_index = index;
    cluster->members_named = true;
    if (rv == NL_OK) {
        rv = same ? tell_raft(cluster) : tell_parts(cluster);
    }
    if (rv != NL_OK) {
        nl_cluster_fatal(cluster, NL_ENOMEM, "no memory for the list of members");
    }
    if (!same) {
        say_moved(cluster);
    }
}

// A new leader has removed the first membership change from this node's log, so the members from
// the configuration file apply again.
static void take_first(struct nl_cluster *cluster, bool committed) {
    int rv = set_members(cluster, cluster->first_members, cluster->n_first_members);
    cluster->members_index = 0;
    cluster->members_named = false;
    cluster->members_settled = committed;
    rv = rv == NL_OK ? tell_parts(cluster) : rv;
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
    // A list received from a peer is committed, so the local log will catch up with it.
    if (servers.named && servers.n <= NL_CLUSTER_MEMBERS_MAX &&
        (!cluster->members_heard || servers.index >= cluster->members_index)) {
        for (size_t i = 0; i < servers.n; i++) {
            const struct nl_members_one *m = &servers.list[i];
            list[i] = (struct nl_cluster_member){m->id, m->name, m->raft_address, m->grpc_address};
        }
        cluster->members_heard = false;
        cluster->members_settled = servers.committed;
        change(cluster, list, servers.n, servers.index);
    } else if (servers.n > 0 && !servers.named && cluster->members_index > 0 &&
               !cluster->members_heard) {
        take_first(cluster, servers.committed);
    }
    nl_raft_servers_free(&servers);
}

// Returns the highest id assigned up to the log entry of the current member list.
static uint64_t last_id(const struct nl_cluster *cluster) {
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

static void put(struct nl_roster_message *ret, const struct nl_cluster_member *m) {
    Nodelink__V1__PeerMember *member = &ret->list[ret->members.n_list];
    nodelink__v1__peer_member__init(member);
    member->id = m->id;
    member->name = (char *)(uintptr_t)m->name;
    member->raft_address = (char *)(uintptr_t)m->raft_address;
    member->grpc_address = (char *)(uintptr_t)m->grpc_address;
    ret->pointers[ret->members.n_list++] = member;
}

// After a restart, it is unknown whether the last change is committed until there is a leader. An
// election may first require a node that missed the change to find a moved or added member, or the
// others to find one that has not moved yet. So, without a leader, each node announces its own
// address as a list of one with index 0.
static void put_own_place(const struct nl_cluster *cluster, struct nl_roster_message *ret) {
    const struct nl_cluster_member *self = nl_cluster_member_of(cluster, cluster->id);
    if (self != NULL && cluster->info.leader == 0) {
        struct nl_cluster_member m = *self;
        m.raft_address = is_there(cluster, self) ? m.raft_address : cluster->own_address;
        put(ret, &m);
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
        put_own_place(cluster, ret);
        return ret->members.n_list > 0 ? &ret->members : NULL;
    }
    for (size_t i = 0; i < cluster->n_members; i++) {
        put(ret, &cluster->members[i]);
    }
    ret->members.index = cluster->members_index;
    return &ret->members;
}

// The member list has a different address. From now on, try both.
static int hear_other_place(struct nl_cluster *cluster, const struct nl_cluster_member *known,
                            const char *address) {
    const char *before = place_of(cluster, known);
    bool same = strcmp(before != NULL ? before : known->raft_address, address) == 0;
    int rv = same ? NL_OK : set_place(cluster, known->id, address);
    return same || rv != NL_OK ? rv : tell_raft(cluster);
}

// An unknown node is either new or removed. A new one is listed until the log has a newer list.
static int hear_new_one(struct nl_cluster *cluster, const Nodelink__V1__PeerMember *m) {
    struct nl_cluster_member list[NL_CLUSTER_MEMBERS_MAX];
    size_t n = cluster->n_members;
    if (cluster->info.leader != 0 || n == NL_CLUSTER_MEMBERS_MAX || m->id <= last_id(cluster)) {
        return NL_OK;
    }
    memcpy(list, cluster->members, n * sizeof *list);
    list[n] = (struct nl_cluster_member){m->id, m->name, m->raft_address, m->grpc_address};
    int rv = set_members(cluster, list, n + 1);
    return rv == NL_OK ? tell_parts(cluster) : rv;
}

static void hear_place(struct nl_cluster *cluster, const Nodelink__V1__PeerMember *m) {
    const struct nl_cluster_member *known = nl_cluster_member_of(cluster, m->id);
    int rv = NL_OK;
    if (m->id != cluster->id) {
        rv = known != NULL ? hear_other_place(cluster, known, m->raft_address)
                           : hear_new_one(cluster, m);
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
        hear_place(cluster, members->list[0]);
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
    change(cluster, list, members->n_list, members->index);
}

// Ids are never reused, and an id is not lower than the index of the entry that added it. Comparing
// list indexes is not enough: a joining node may know only a list from before it was added.
bool nl_roster_removed(const struct nl_cluster *cluster, uint64_t id, uint64_t known_index) {
    return cluster->members_named && cluster->members_settled &&
           nl_cluster_member_of(cluster, id) == NULL && cluster->members_index >= known_index &&
           last_id(cluster) >= id;
}
