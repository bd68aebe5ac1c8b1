#include "common/health/links.h"

#include <stdio.h>

#include "common/base/text.h"
#include "common/health/tolerance.h"
#include "common/term/columns.h"

typedef Nodelink__V1__Member Member;

// ---- what the nodes report ---------------------------------------------------

static bool is_working(const struct nl_node_view *node) {
    return node->state == NL_NODE_OK || node->state == NL_NODE_LEAVING;
}

// The other nodes still count the silence from before a node's start, until they have reconnected.
static bool has_just_started(const struct nl_node_view *node) {
    return node->reply != NULL && node->reply->uptime_ms < NL_LINK_BROKEN_MS;
}

static uint64_t get_stall_ms(const struct nl_node_view *node) {
    return node->reply != NULL ? node->reply->loop_lag_us / 1000 : 0;
}

// Silence while one of the two processes stood still says nothing about the network.
static bool is_long(uint64_t silent_ms, const struct nl_node_view *a,
                    const struct nl_node_view *b) {
    return silent_ms >= NL_LINK_BROKEN_MS + get_stall_ms(a) + get_stall_ms(b);
}

static bool is_raft_broken(const struct nl_overview *o, const struct nl_node_view *from,
                           const struct nl_node_view *to) {
    // If the receiver was not asked, use what it last told the node that was.
    const Member *receiver = nl_status_member(to->reply != NULL ? to->reply : o->view, to->id);
    for (size_t i = 0; receiver != NULL && i < receiver->n_unheard; i++) {
        if (receiver->unheard[i] == from->id) {
            return get_stall_ms(from) < NL_LINK_BROKEN_MS / 2;
        }
    }
    return false;
}

static bool is_grpc_broken(const struct nl_node_view *from, const struct nl_node_view *to) {
    const Member *callee = nl_status_member(from->reply, to->id);
    return callee != NULL && is_long(callee->unreached_ms, from, to);
}

static void find_links(struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        for (size_t k = 0; k < o->n_nodes && o->n_links < NL_BROKEN_LINKS_MAX; k++) {
            const struct nl_node_view *from = &o->nodes[i], *to = &o->nodes[k];
            if (i == k || !is_working(from) || !is_working(to) || has_just_started(from) ||
                has_just_started(to)) {
                continue;
            }
            struct nl_broken_link link = {.from = (uint8_t)i,
                                          .to = (uint8_t)k,
                                          .raft = is_raft_broken(o, from, to),
                                          .grpc = is_grpc_broken(from, to)};
            if (link.raft || link.grpc) {
                o->links[o->n_links++] = link;
            }
        }
    }
}

// Only Raft links count, because nodes forward requests over them while gRPC is blocked.
static size_t count_tolerated(const struct nl_overview *o) {
    struct nl_voters voters = {0};
    size_t number[NL_NODES_MAX];
    for (size_t i = 0; i < o->n_nodes; i++) {
        number[i] = voters.n;
        if (o->nodes[i].voter && voters.n == NL_VOTERS_MAX) {
            return 0;
        }
        if (o->nodes[i].voter) {
            voters.working |= (uint32_t)is_working(&o->nodes[i]) << voters.n++;
        }
    }
    for (size_t i = 0; i < o->n_links; i++) {
        const struct nl_broken_link *link = &o->links[i];
        if (link->raft && o->nodes[link->from].voter && o->nodes[link->to].voter) {
            voters.unheard[number[link->to]] |= 1U << number[link->from];
        }
    }
    int tolerance = nl_voters_tolerance(&voters);
    return tolerance > 0 ? (size_t)tolerance : 0;
}

void nl_links_judge(struct nl_overview *o) {
    if (o->leader_id != 0) {
        find_links(o);
        o->tolerated = count_tolerated(o);
    }
}

// ---- text --------------------------------------------------------------------

static struct nl_broken_link get_link(const struct nl_overview *o, const struct nl_node_view *from,
                                      const struct nl_node_view *to) {
    for (size_t i = 0; i < o->n_links; i++) {
        if (&o->nodes[o->links[i].from] == from && &o->nodes[o->links[i].to] == to) {
            return o->links[i];
        }
    }
    return (struct nl_broken_link){0};
}

struct text {
    char symptoms[600], paths[600];
};

static void append_item(char *list, size_t size, const char *separator, const char *item) {
    nl_text_append(list, size, list[0] != '\0' ? separator : "");
    nl_text_append(list, size, item);
}

static void describe_direction(const struct nl_overview *o, const struct nl_node_view *from,
                               const struct nl_node_view *to, struct text *text) {
    const struct nl_broken_link link = get_link(o, from, to);
    const Member *member = nl_status_member(o->view, to->id);
    char item[300], age[32];
    if (link.raft) {
        nl_text_format(item, sizeof item, "%s receives no Raft messages from %s", to->name,
                       from->name);
        append_item(text->symptoms, sizeof text->symptoms, "; ", item);
        nl_text_format(item, sizeof item, "from %s to %s", from->name,
                       member != NULL ? member->raft_address : to->name);
        append_item(text->paths, sizeof text->paths, ", ", item);
    }
    if (link.grpc) {
        nl_text_duration(age, nl_status_member(from->reply, to->id)->unreached_ms);
        nl_text_format(item, sizeof item, "%s has had no gRPC response from %s for %s", from->name,
                       to->name, age);
        append_item(text->symptoms, sizeof text->symptoms, "; ", item);
        nl_text_format(item, sizeof item, "from %s to %s", from->name, to->address);
        append_item(text->paths, sizeof text->paths, ", ", item);
    }
}

bool nl_links_describe(const struct nl_overview *o, const struct nl_node_view *a,
                       const struct nl_node_view *b, char *out, size_t size) {
    struct text text = {"", ""};
    describe_direction(o, a, b, &text);
    describe_direction(o, b, a, &text);
    if (text.symptoms[0] == '\0') {
        return false;
    }
    const struct nl_broken_link there = get_link(o, a, b), back = get_link(o, b, a);
    nl_text_format(out, size, "%s. %s%sNext: check the network and firewalls %s", text.symptoms,
                   there.raft || back.raft ? "They cannot vote for each other. " : "",
                   there.grpc || back.grpc ? "Task output cannot pass over this link. " : "",
                   text.paths);
    return true;
}
