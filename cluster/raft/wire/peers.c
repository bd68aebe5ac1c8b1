#include "cluster/raft/wire/peers.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/net/dns.h"

struct nl_peer *nl_peers_find(struct nl_peer *peers, uint64_t id) {
    for (struct nl_peer *p = peers; p != NULL; p = p->next) {
        if (p->member.id == id) {
            return p->gone ? NULL : p;
        }
    }
    return NULL;
}

struct nl_peer *nl_peers_release(struct nl_peer *peers, const void *stream) {
    for (struct nl_peer *p = peers; p != NULL; p = p->next) {
        if (p->known.reader == stream) {
            p->known.reader = NULL;
            return p;
        }
    }
    return NULL;
}

static void free_member_strings(struct nl_raft_member *member) {
    free((char *)(uintptr_t)member->name);
    free((char *)(uintptr_t)member->address);
    free((char *)(uintptr_t)member->other);
}

static bool optional_strings_equal(const char *a, const char *b) {
    return a == b || (a != NULL && b != NULL && strcmp(a, b) == 0);
}

static bool copy_member(const struct nl_raft_member *from, struct nl_raft_member *to) {
    *to = (struct nl_raft_member){from->id, strdup(from->name), strdup(from->address),
                                  from->other != NULL ? strdup(from->other) : NULL};
    if (to->name == NULL || to->address == NULL || (to->other == NULL) != (from->other == NULL)) {
        free_member_strings(to);
        return false;
    }
    return true;
}

// Replaces only the name, because handshakes in progress have borrowed the address strings.
static int set_peer_name(struct nl_peer *p, const char *name) {
    char *copy = strdup(name);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    free((char *)(uintptr_t)p->member.name);
    p->member.name = copy;
    return NL_OK;
}

static int add_or_update_peer(struct nl_peer **peers, const struct nl_raft_member *member,
                              nl_peer_changed *changed, void *user) {
    struct nl_peer *p = nl_peers_find(*peers, member->id);
    if (p != NULL && optional_strings_equal(p->member.address, member->address) &&
        optional_strings_equal(p->member.other, member->other)) {
        return optional_strings_equal(p->member.name, member->name)
                   ? NL_OK
                   : set_peer_name(p, member->name);
    }
    struct nl_raft_member texts;
    struct nl_peer *new = p == NULL ? calloc(1, sizeof *new) : NULL;
    if ((p == NULL && new == NULL) || !copy_member(member, &texts)) {
        free(new);
        return NL_ENOMEM;
    }
    if (p != NULL) {
        changed(user, p, !optional_strings_equal(p->member.address, member->address));
        free_member_strings(&p->member);
    } else {
        p = new;
        p->next = *peers;
        *peers = p;
    }
    p->member = texts;
    // Resolve the name now, because followers first connect to each other during an election.
    nl_dns_prefetch(texts.address, true);
    return NL_OK;
}

static bool contains_member_id(const struct nl_raft_member *members, size_t n, uint64_t id) {
    size_t i = 0;
    while (i < n && members[i].id != id) {
        i++;
    }
    return i < n;
}

int nl_peers_set(struct nl_peer **peers, const struct nl_raft_member *members, size_t n,
                 nl_peer_changed *changed, void *user) {
    int rv = NL_OK;
    for (struct nl_peer *p = *peers; p != NULL; p = p->next) {
        if (!p->gone && !contains_member_id(members, n, p->member.id)) {
            changed(user, p, true);
            p->gone = true;
        }
    }
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        rv = add_or_update_peer(peers, &members[i], changed, user);
    }
    return rv;
}

void nl_peers_free(struct nl_peer **peers) {
    while (*peers != NULL) {
        struct nl_peer *p = *peers;
        *peers = p->next;
        free_member_strings(&p->member);
        free(p);
    }
}
