#include "common/health/overview.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "common/base/crypto.h"
#include "common/base/text.h"
#include "common/health/clocks.h"
#include "common/health/full_agents.h"
#include "common/health/links.h"
#include "common/health/node_files.h"
#include "common/health/refused.h"
#include "common/json/view.h"
#include "common/proto/facts.h"
#include "common/proto/names.h"
#include "common/term/columns.h"
#include "common/term/escape.h"

enum { HEARD_LATELY_MS = 2000 };

typedef Nodelink__V1__GetStatusReply Reply;

struct answers {
    const struct nl_node_answer *items;
    size_t count;
};

const char *nl_health_name(enum nl_health health) {
    static const char *const NAMES[] = {"healthy", "degraded", "no-quorum", "unreachable"};
    return NAMES[health];
}

int nl_health_exit(enum nl_health health) {
    return (int)health;
}

void nl_overview_note(struct nl_overview *overview, const char *fmt, ...) {
    if (overview->n_notes == NL_NOTES_MAX) {
        return;
    }
    char *text = overview->notes[overview->n_notes++];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(text, sizeof overview->notes[0], fmt, args);
    va_end(args);
    nl_text_utf8_mend(text);  // it may have been cut
}

// ---- who leads, whose view counts ------------------------------------------

static bool leads(const Reply *reply) {
    return strcmp(reply->role, "leader") == 0;
}

// The leader: of the nodes that say they lead and have a quorum, the one of the newest term.
static const Reply *find_leader(const struct answers *probes) {
    const Reply *leader = NULL;
    for (size_t i = 0; i < probes->count; i++) {
        const Reply *reply = probes->items[i].reply;
        if (reply != NULL && leads(reply) && reply->quorum &&
            (leader == NULL || reply->term > leader->term)) {
            leader = reply;
        }
    }
    return leader;
}

// Of those that are in touch with a leader, if any is.
static const Reply *find_most_applied(const struct answers *probes) {
    const Reply *best = NULL;
    for (size_t i = 0; i < probes->count; i++) {
        const Reply *reply = probes->items[i].reply;
        if (reply != NULL && (best == NULL || reply->quorum > best->quorum ||
                              (reply->quorum == best->quorum && reply->applied > best->applied))) {
            best = reply;
        }
    }
    return best;
}

// ---- the nodes -------------------------------------------------------------

static struct nl_node_view *node_by_id(struct nl_overview *o, uint64_t id) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        if (o->nodes[i].id == id) {
            return &o->nodes[i];
        }
    }
    if (o->n_nodes == NL_NODES_MAX) {
        return NULL;
    }
    struct nl_node_view *node = &o->nodes[o->n_nodes++];
    *node =
        (struct nl_node_view){.id = id, .name = "?", .address = "", .role = NL_MEMBER_ROLE_VOTER};
    node->http_url = "";
    node->last_seen_ms = UINT64_MAX;
    node->voter = true;
    return node;
}

// What one node says of the members; the view's words come first and stay.
static void add_members(struct nl_overview *o, const Reply *from) {
    for (size_t i = 0; i < from->n_members; i++) {
        const Nodelink__V1__Member *member = from->members[i];
        struct nl_node_view *node = node_by_id(o, member->id);
        if (node == NULL || *node->address != '\0') {
            continue;
        }
        node->name = *member->name != '\0' ? member->name : "?";
        node->address = member->grpc_address;
        node->http_url = member->http_url;
        node->role = *member->role != '\0' ? member->role : NL_MEMBER_ROLE_VOTER;
        node->voter = strcmp(node->role, NL_MEMBER_ROLE_VOTER) == 0;
        node->last_seen_ms = member->last_seen_ms;
        node->match_index = member->match_index;
        node->state =
            member->up && member->last_seen_ms <= HEARD_LATELY_MS ? NL_NODE_OK : NL_NODE_DOWN;
    }
}

const Nodelink__V1__Member *nl_status_member(const Reply *reply, uint64_t id) {
    for (size_t i = 0; reply != NULL && i < reply->n_members; i++) {
        if (reply->members[i]->id == id) {
            return reply->members[i];
        }
    }
    return NULL;
}

static void add_answer(struct nl_overview *o, const Reply *reply) {
    if (o->leader != NULL && nl_status_member(o->leader, reply->node_id) == NULL) {
        return;  // it was removed
    }
    struct nl_node_view *node = node_by_id(o, reply->node_id);
    if (node == NULL) {
        return;
    }
    node->name = *reply->name != '\0' ? reply->name : node->name;
    node->address = *reply->grpc_address != '\0' ? reply->grpc_address : node->address;
    node->role = *reply->role != '\0' ? reply->role : node->role;
    const Nodelink__V1__Member *self = nl_status_member(reply, reply->node_id);
    node->http_url = self != NULL ? self->http_url : node->http_url;
    node->reply = reply;
    node->state = NL_NODE_OK;
}

// By a node that is in touch with the leader, or leads.
static bool is_heard(const struct nl_overview *o, uint64_t id) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *reply = o->nodes[i].reply;
        const Nodelink__V1__Member *member = nl_status_member(reply, id);
        if (member != NULL && reply->quorum && member->last_seen_ms <= HEARD_LATELY_MS) {
            return true;
        }
    }
    return false;
}

static bool is_quorum_there(const struct nl_overview *o) {
    bool there = false;
    for (size_t i = 0; i < o->n_nodes; i++) {
        there = there || (o->nodes[i].reply != NULL && o->nodes[i].reply->quorum);
    }
    return there;
}

// No answer. A refused connection says that nothing runs there; silence alone may be our own
// network, so the others' word counts, if there are any who would know. Where TLS fails, something
// runs.
static void add_silence(struct nl_overview *o, const struct nl_node_answer *probe) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        struct nl_node_view *node = &o->nodes[i];
        if (node->reply != NULL || strcmp(node->address, probe->address) != 0) {
            continue;
        }
        node->heard = probe->vouched || is_heard(o, node->id);
        node->error = probe->error;
        node->proxy_failed = probe->proxy_next != NULL;
        node->next = node->proxy_failed ? probe->proxy_next : probe->tls_next;
        node->dns_failed = probe->dns_next != NULL;
        // If a majority has lost the node too, its name was probably deleted with its host.
        if (node->dns_failed && (node->heard || !is_quorum_there(o))) {
            node->next = probe->dns_next;
        }
        node->token_rejected = probe->token_rejected;
        node->silent = !probe->refused || probe->vouched;
        bool unclear = node->silent && (node->heard || !is_quorum_there(o));
        node->state = unclear || node->next != NULL ? NL_NODE_UNREACHABLE : NL_NODE_DOWN;
    }
}

static int by_id(const void *a, const void *b) {
    const struct nl_node_view *x = a, *y = b;
    return (x->id > y->id) - (x->id < y->id);
}

static void gather_nodes(struct nl_overview *o, const struct answers *probes) {
    add_members(o, o->view);
    // A leader knows all; others may still name one that was removed.
    for (size_t i = 0; i < probes->count && o->leader == NULL; i++) {
        if (probes->items[i].reply != NULL) {
            add_members(o, probes->items[i].reply);
        }
    }
    for (size_t i = 0; i < probes->count; i++) {
        if (probes->items[i].reply != NULL) {
            add_answer(o, probes->items[i].reply);
        }
    }
    for (size_t i = 0; i < probes->count; i++) {
        if (probes->items[i].reply == NULL) {
            add_silence(o, &probes->items[i]);
        }
    }
    qsort(o->nodes, o->n_nodes, sizeof o->nodes[0], by_id);
}

// ---- health ----------------------------------------------------------------

// A follower's word that there is a leader counts while that leader itself was not heard to
// deny it.
static void settle_leader(struct nl_overview *o) {
    if (o->leader != NULL) {
        o->leader_id = o->leader->node_id;
    } else {
        for (size_t i = 0; i < o->n_nodes; i++) {
            const Reply *reply = o->nodes[i].reply;
            if (reply != NULL && reply->quorum && reply->leader_id != reply->node_id) {
                o->leader_id = reply->leader_id;
            }
        }
    }
    for (size_t i = 0; i < o->n_nodes; i++) {
        struct nl_node_view *node = &o->nodes[i];
        if (node->id != o->leader_id) {
            continue;
        }
        bool denied = o->leader == NULL && (node->reply != NULL || node->state == NL_NODE_DOWN);
        if (denied) {
            o->disputed_leader = node->error != NULL ? node->address : NULL;
            o->leader_id = 0;
        } else {
            o->leader_name = node->name;
        }
        return;
    }
    o->leader_id = 0;
}

// It answers here, but the leader's own word is that it hasn't heard from it.
static bool is_unheard(const struct nl_overview *o, const struct nl_node_view *node) {
    return o->leader != NULL && node->id != o->leader_id && node->last_seen_ms > HEARD_LATELY_MS;
}

static void mark_isolated(struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes && o->leader_id != 0; i++) {
        struct nl_node_view *node = &o->nodes[i];
        const Reply *reply = node->reply;
        if (reply != NULL &&
            (!reply->quorum || *reply->not_serving != '\0' || is_unheard(o, node))) {
            node->state = NL_NODE_ISOLATED;
        }
    }
}

// It got a part of the log, and then stopped.
static bool is_stranded(const struct nl_node_view *node) {
    return node->reply == NULL && node->last_seen_ms > HEARD_LATELY_MS;
}

// Who joins doesn't count yet, started or not; who is to leave counts until then.
static void mark_changes(struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        struct nl_node_view *node = &o->nodes[i];
        const Nodelink__V1__Member *member = nl_status_member(o->view, node->id);
        if (member == NULL) {
            continue;
        }
        if (strcmp(member->role, NL_MEMBER_ROLE_SPARE) == 0) {
            node->state = NL_NODE_JOINING;
        } else if (strcmp(member->role, NL_MEMBER_ROLE_LEARNER) == 0 && !is_stranded(node)) {
            node->state = NL_NODE_CATCHING_UP;
        }
        for (size_t k = 0; k < o->n_nodes && member->replaces != 0; k++) {
            if (o->nodes[k].id == member->replaces && o->nodes[k].state == NL_NODE_OK) {
                o->nodes[k].state = NL_NODE_LEAVING;
            }
        }
    }
}

static void settle_health(struct nl_overview *o) {
    size_t bad = 0;
    for (size_t i = 0; i < o->n_nodes; i++) {
        enum nl_node_state state = o->nodes[i].state;
        bool joins = state == NL_NODE_JOINING || state == NL_NODE_CATCHING_UP;
        bool ok = state == NL_NODE_OK || state == NL_NODE_LEAVING;
        o->voters += o->nodes[i].voter;
        o->voters_ok += o->nodes[i].voter && ok;
        bad += !ok && !joins;
    }
    if (o->leader_id == 0) {
        o->health = NL_NO_QUORUM;
    } else if (bad > 0 || o->n_notes > 0) {
        o->health = NL_DEGRADED;
    }
}

// ---- notes -----------------------------------------------------------------

static void note_disagreement(struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *a = o->nodes[i].reply;
        for (size_t j = i + 1; a != NULL && j < o->n_nodes; j++) {
            const Reply *b = o->nodes[j].reply;
            if (b == NULL) {
                continue;
            }
            if (leads(a) && leads(b)) {
                nl_overview_note(
                    o,
                    "%s (term %" PRIu64 ") and %s (term %" PRIu64
                    ") both claim to be the leader. Next: check the network between them; the "
                    "older term has no quorum",
                    a->name, a->term, b->name, b->term);
            }
            if (a->applied == b->applied && a->state_hash.len == b->state_hash.len &&
                a->state_hash.len > 0 &&
                memcmp(a->state_hash.data, b->state_hash.data, a->state_hash.len) != 0) {
                nl_overview_note(
                    o,
                    "%s and %s hold different states at index %" PRIu64
                    ". Next: nodelink cluster verify; stop the one that differs from the rest",
                    a->name, b->name, a->applied);
            }
        }
    }
}

static void note_terms(struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes && o->leader != NULL; i++) {
        const Reply *reply = o->nodes[i].reply;
        if (reply != NULL && reply->term != o->leader->term && reply != o->leader) {
            nl_overview_note(
                o,
                "%s is in term %" PRIu64 ", but the leader %s is in term %" PRIu64
                ". Next: try again; if this persists, check its network connection to the other "
                "nodes",
                reply->name, reply->term, o->leader->name, o->leader->term);
        }
    }
}

static void note_isolated(struct nl_overview *o, const struct nl_node_view *node) {
    char age[32];
    static const char next[] =
        "search the nodes' logs for \"refused\", then check its network connection to the other "
        "nodes";
    if (*node->reply->not_serving != '\0') {
        nl_overview_note(o, "%s responds but accepts neither agents nor writes: %s. Next: %s",
                         node->name, node->reply->not_serving, next);
    } else if (!node->reply->quorum) {
        nl_overview_note(o, "%s responds but cannot reach a quorum. Next: %s", node->name, next);
    } else {
        nl_format_age(age, node->last_seen_ms);
        nl_overview_note(o, "%s responds here, but the leader %s last heard from it %s%s. Next: %s",
                         node->name, o->leader_name,
                         node->last_seen_ms != UINT64_MAX ? age : "never",
                         node->last_seen_ms != UINT64_MAX ? " ago" : "", next);
    }
}

static void note_links(struct nl_overview *o) {
    char text[sizeof o->notes[0]];
    for (size_t i = 0; i < o->n_nodes; i++) {
        for (size_t k = i + 1; k < o->n_nodes; k++) {
            if (nl_links_describe(o, &o->nodes[i], &o->nodes[k], text, sizeof text)) {
                nl_overview_note(o, "%s", text);
            }
        }
    }
}

static void note_disks(struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *reply = o->nodes[i].reply;
        if (reply != NULL && reply->disk_free_bytes < reply->disk_free_min) {
            nl_overview_note(
                o,
                "%s is low on disk space: %" PRIu64 " MiB free, and a leader needs %" PRIu64
                "; if no node has enough, writes are refused. Next: free up space in its data-dir",
                o->nodes[i].name, reply->disk_free_bytes >> 20, reply->disk_free_min >> 20);
        }
    }
}

static void note_certificates(struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *reply = o->nodes[i].reply;
        if (reply == NULL || reply->first_certificate[0] == '\0') {
            continue;
        }
        time_t end = (time_t)reply->certificate_end_s;
        struct tm tm;
        char when[32] = "";
        strftime(when, sizeof when, "%Y-%m-%d %H:%M UTC", gmtime_r(&end, &tm));
        bool is_ca = strcmp(reply->first_certificate, "ca") == 0;
        const char *next = is_ca ? "nodelink cert rotate-ca" : "nodelink cert renew";
        if (strcmp(reply->first_certificate, "browser") == 0) {
            next = "replace its http-tls-cert-file";
        }
        nl_overview_note(o, "%s: its %s certificate expires on %s. Next: %s", o->nodes[i].name,
                         is_ca ? "CA's" : reply->first_certificate, when, next);
    }
}

static void note_node(struct nl_overview *o, const struct nl_node_view *node) {
    char age[32];
    nl_format_age(age, node->last_seen_ms);
    bool aged = node->last_seen_ms != UINT64_MAX && node->last_seen_ms > 0;
    switch (node->state) {
        case NL_NODE_DOWN:
            nl_overview_note(
                o,
                "%s down%s%s%s%s%s. Next: start nodelinkd there (%s); its log shows why it stopped",
                node->name, aged ? ", last seen " : "", aged ? age : "", aged ? " ago" : "",
                node->error != NULL ? ": " : "", node->error != NULL ? node->error : "",
                node->address);
            break;
        case NL_NODE_UNREACHABLE:
            if (node->dns_failed) {
                nl_overview_note(o, "%s cannot be reached from here: %s. Next: %s", node->name,
                                 node->error, node->next);
                break;
            }
            if (node->proxy_failed) {
                nl_overview_note(o, "%s cannot be reached through the proxy: %s. Next: %s",
                                 node->name, node->error, node->next);
                break;
            }
            if (node->next != NULL) {
                nl_overview_note(o, "%s answers, but this client can't verify it: %s. Next: %s",
                                 node->name, node->error, node->next);
                break;
            }
            if (node->token_rejected) {
                nl_overview_note(
                    o,
                    "%s rejects this token (%s), although another node accepts it. It may still "
                    "accept a retired one. Next: compare admin-token-sha256 and the jwt settings "
                    "in their nodelinkd.conf",
                    node->name, node->error);
                break;
            }
            if (!node->heard) {
                nl_overview_note(
                    o,
                    "%s is down, or this host is cut off: %s, and no node that can reach a leader "
                    "responds. Next: try from another host; if the node is down, start nodelinkd "
                    "there",
                    node->name, node->error != NULL ? node->error : "no answer");
                break;
            }
            nl_overview_note(
                o,
                "%s can't be reached from here (%s), but other nodes can reach it. Next: check "
                "the network from this host to %s",
                node->name, node->error != NULL ? node->error : "no answer", node->address);
            break;
        case NL_NODE_ISOLATED:
            note_isolated(o, node);
            break;
        case NL_NODE_OK:
        case NL_NODE_JOINING:
        case NL_NODE_CATCHING_UP:
        case NL_NODE_LEAVING:
            break;
    }
}

// The most voters that one of the nodes has heard from lately, itself included.
static size_t most_heard(const struct nl_overview *o) {
    size_t most = 0;
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *reply = o->nodes[i].reply;
        size_t heard = 0;
        for (size_t k = 0; reply != NULL && k < reply->n_members; k++) {
            const Nodelink__V1__Member *member = reply->members[k];
            heard += strcmp(member->role, NL_MEMBER_ROLE_VOTER) == 0 &&
                     member->last_seen_ms <= HEARD_LATELY_MS;
        }
        most = heard > most ? heard : most;
    }
    return most;
}

static bool are_unverified(const struct nl_overview *o) {
    bool unverified = false;
    for (size_t i = 0; i < o->n_nodes; i++) {
        unverified = unverified || o->nodes[i].next != NULL;
    }
    return unverified;
}

static const char *connection_problem(const struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        if (o->nodes[i].proxy_failed || o->nodes[i].dns_failed) {
            return o->nodes[i].proxy_failed ? "proxy" : "DNS";
        }
    }
    return "TLS";
}

// Silence may be this host's own network; a refused connection isn't.
static bool are_silent(const struct nl_overview *o) {
    bool silent = false;
    for (size_t i = 0; i < o->n_nodes; i++) {
        silent = silent || (o->nodes[i].reply == NULL && o->nodes[i].silent);
    }
    return silent;
}

static void note_quorum(struct nl_overview *o) {
    size_t needed = o->voters / 2 + 1;
    if (o->health != NL_NO_QUORUM) {
        return;
    }
    if (o->voters_ok >= needed && most_heard(o) < needed) {
        nl_overview_note(
            o,
            "no quorum: %zu of %zu voters answer here, but none can reach %zu of them; writes are "
            "refused, and running tasks continue. Next: check the network between the nodes",
            o->voters_ok, o->voters, needed);
    } else if (o->voters_ok < needed && are_unverified(o)) {
        nl_overview_note(
            o,
            "no leader is known, and nodes can't be verified from here: %zu of %zu voters answer, "
            "%zu are needed. Next: fix the %s problem, then try again",
            o->voters_ok, o->voters, needed, connection_problem(o));
    } else if (o->voters_ok >= needed) {
        nl_overview_note(
            o,
            "no leader, though %zu of %zu voters answer: an election is in progress. Next: try "
            "again in a moment (nodelink status --wait healthy)",
            o->voters_ok, o->voters);
    } else {
        nl_overview_note(
            o,
            "no quorum: %zu of %zu voters answer, %zu are needed; writes are refused, and running "
            "tasks continue. Next: %sstart %zu of the nodes that are down",
            o->voters_ok, o->voters, needed,
            are_silent(o) ? "try from another host, as this one may be cut off; then " : "",
            needed - o->voters_ok);
    }
}

static void note_backups(struct nl_overview *o) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *reply = o->nodes[i].reply;
        if (reply != NULL && *reply->backup_error != '\0') {
            nl_overview_note(
                o,
                "Automatic backups of %s are failing: %s. Next: check its backup-dir and its log",
                o->nodes[i].name, reply->backup_error);
        }
    }
}

static void note_abandoned(struct nl_overview *o) {
    char list[600] = "";
    for (size_t i = 0, len = 0; nl_overview_abandoned(o, i) != NULL && len < sizeof list; i++) {
        len += (size_t)snprintf(list + len, sizeof list - len, "%s%s", i > 0 ? ", " : "",
                                nl_overview_abandoned(o, i));
    }
    if (list[0] != '\0') {
        nl_overview_note(
            o,
            "Nodes from before the last restore or recovery are still running: %s. They can take "
            "agents and clients that have not reached this cluster yet. Next: on each, run "
            "`systemctl disable --now nodelinkd` and empty its data directory. If this cluster "
            "is only a rehearsal, isolate it from them instead",
            list);
    }
}

// Appends the key of each "KEY = HASH" line whose start, up to `end`, begins no line of `others`.
static void add_missing_keys(const char *lines, const char *others, const char *end, char *keys,
                             size_t size) {
    for (const char *line = lines; *line != '\0'; line = nl_text_next_line(line)) {
        const char *other = others;
        while (*other != '\0' && strncmp(line, other, strcspn(line, end) + 1) != 0) {
            other = nl_text_next_line(other);
        }
        size_t len = strlen(keys);
        if (*other == '\0') {
            snprintf(keys + len, size - len, "%s%.*s", len > 0 ? ", " : "", (int)strcspn(line, " "),
                     line);
        }
    }
}

static void note_settings(struct nl_overview *o) {
    const Reply *first = NULL;
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *reply = o->nodes[i].reply;
        char keys[1000] = "";
        if (reply == NULL || *reply->setting_digests == '\0') {
            continue;
        }
        first = first != NULL ? first : reply;
        add_missing_keys(first->setting_digests, reply->setting_digests, "\n", keys, sizeof keys);
        add_missing_keys(reply->setting_digests, first->setting_digests, " ", keys, sizeof keys);
        if (keys[0] != '\0') {
            nl_overview_note(
                o, "Settings that differ between %s and %s: %s. Next: compare their nodelinkd.conf",
                first->name, reply->name, keys);
        }
    }
}

static void note_shared(struct nl_overview *o) {
    for (size_t i = 0; i < o->view->n_shared_agents; i++) {
        char text[NL_SHARED_TEXT];
        nl_agent_shared_text(o->view->shared_agents[i], text);
        char *shown = nl_text_escaped(text);
        if (shown != NULL && *shown != '\0') {
            nl_overview_note(o, "agent %s: %s", o->view->shared_agents[i]->id, shown);
        }
        free(shown);
    }
    if (o->view->agents_shared > o->view->n_shared_agents) {
        nl_overview_note(o,
                         "%zu more agent ids are each used by two hosts. Next: nodelink agent list",
                         o->view->agents_shared - o->view->n_shared_agents);
    }
}

// `ids` are the first `n` of `total` hosts.
static void note_hosts(struct nl_overview *o, const char *what, uint32_t total, char *const *ids,
                       size_t n, const char *next) {
    char names[200] = "";
    for (size_t i = 0; i < n; i++) {
        nl_text_append(names, sizeof names, i == 0 ? " (" : ", ");
        nl_text_append(names, sizeof names, ids[i]);
    }
    if (n > 0) {
        nl_text_append(names, sizeof names, n < total ? ", ...)" : ")");
    }
    if (total > 0) {
        nl_overview_note(o, "Hosts that %s: %u%s. Next: %s", what, total, names, next);
    }
}

enum { CONFIG_NAMED_MAX = 5 };

// Returns the first few hosts with this kind of problem.
static size_t find_config_errors(const struct nl_overview *o, enum nl_config_problem problem,
                                 char *ids[CONFIG_NAMED_MAX]) {
    size_t n = 0;
    for (size_t i = 0; i < o->view->n_config_errors && n < CONFIG_NAMED_MAX; i++) {
        if (nl_facts_config_problem(o->view->config_errors[i]->value) == problem) {
            ids[n++] = o->view->config_errors[i]->key;
        }
    }
    return n;
}

static void note_failing_settings(struct nl_overview *o, uint32_t total) {
    uint32_t named = 0;
    for (size_t i = 0; i < o->view->n_config_errors; i++) {
        const Nodelink__V1__Label *entry = o->view->config_errors[i];
        if (nl_facts_config_problem(entry->value) == NL_CONFIG_FAILING) {
            char *cause = nl_text_escaped(entry->value);
            nl_overview_note(o, "agent %s: %s. Next: correct its files, and reload the agent",
                             entry->key, cause != NULL ? cause : "");
            free(cause);
            named++;
        }
    }
    if (total > named) {
        nl_overview_note(o, "Hosts whose " NL_FACT_SETTINGS_FAIL ": %u. Next: nodelink agent list",
                         total);
    }
}

static void note_config_errors(struct nl_overview *o, const Nodelink__V1__FleetStatus *fleet) {
    char *ids[CONFIG_NAMED_MAX];
    uint32_t total = fleet->agents_config_error;
    uint32_t others = fleet->agents_settings_failing + fleet->agents_restart_needed;
    note_failing_settings(o, fleet->agents_settings_failing);
    size_t n = find_config_errors(o, NL_CONFIG_REJECTED, ids);
    note_hosts(o, "rejected their configuration file", others < total ? total - others : 0, ids, n,
               "nodelink agent show HOST gives the cause");
    n = find_config_errors(o, NL_CONFIG_AWAITS_RESTART, ids);
    note_hosts(o, "need a restart of the agent to apply a setting", fleet->agents_restart_needed,
               ids, n, "systemctl restart nodelink-agent on each host");
}

static void note_disk_errors(struct nl_overview *o, uint32_t total) {
    size_t named = o->view->n_disk_errors;
    for (size_t i = 0; i < named; i++) {
        const Nodelink__V1__Label *entry = o->view->disk_errors[i];
        char *cause = nl_text_escaped(entry->value);
        nl_overview_note(
            o,
            "agent %s can't write its journal: %s. Only administrators can run commands there. "
            "Next: nodelink shell %s",
            entry->key, cause != NULL ? cause : "", entry->key);
        free(cause);
    }
    if (total > named) {
        nl_overview_note(o, "Hosts that can't write their journal: %u. Next: nodelink agent list",
                         total);
    }
}

// Only an agent's own node knows these.
static void note_fork_errors(struct nl_overview *o) {
    enum { NAMED_MAX = 3 };
    size_t total = 0;
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *reply = o->nodes[i].reply;
        for (size_t k = 0; reply != NULL && k < reply->n_fork_errors; k++) {
            const Nodelink__V1__Label *entry = reply->fork_errors[k];
            if (!nl_text_id_ok(entry->key) || total++ >= NAMED_MAX) {
                continue;
            }
            char *cause = nl_text_escaped(entry->value);
            nl_overview_note(
                o,
                "agent %s could not start its last task: %s. Next: free memory or processes "
                "there; `nodelink task list --agent %s --state running` shows what you can cancel",
                entry->key, cause != NULL ? cause : "", entry->key);
            free(cause);
        }
    }
    if (total > NAMED_MAX) {
        nl_overview_note(
            o, "More hosts can't create processes. Next: nodelink task list --state failed");
    }
}

static void note_fleet(struct nl_overview *o) {
    const Nodelink__V1__FleetStatus *fleet = o->view->fleet;
    if (fleet == NULL) {
        return;
    }
    if (fleet->agents_unreachable + fleet->agents_lost > 0) {
        nl_overview_note(
            o, "%u agents unreachable, %u lost. Next: nodelink agent list shows which, and why",
            fleet->agents_unreachable, fleet->agents_lost);
    }
    note_disk_errors(o, fleet->agents_disk_error);
    note_hosts(o, "are low on disk space", fleet->agents_disk_low, o->view->disk_low_agents,
               o->view->n_disk_low_agents, "free space with nodelink shell HOST");
    note_config_errors(o, fleet);
    note_hosts(o, "have an outdated agent, which runs only plain commands", fleet->agents_outdated,
               o->view->outdated_agents, o->view->n_outdated_agents,
               "nodelink agent upgrade FILE '.version<0.5'");
    if (fleet->schedules_failing > 0) {
        nl_overview_note(o, "Schedules that are failing or late: %u. Next: nodelink schedule list",
                         fleet->schedules_failing);
    }
    if (fleet->schedules_skipping > 0) {
        nl_overview_note(o, "Schedules that are skipping hosts: %u. Next: nodelink schedule list",
                         fleet->schedules_skipping);
    }
    if (fleet->notify_targets_failing > 0 || fleet->notifications_failed > 0) {
        nl_overview_note(
            o,
            "Notification targets that are failing: %u; messages that were not delivered: %u. "
            "Next: nodelink notify list",
            fleet->notify_targets_failing, fleet->notifications_failed);
    }
    uint64_t untracked = 0;
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Nodelink__V1__GetStatusReply *reply = o->nodes[i].reply;
        untracked += reply != NULL && reply->fleet != NULL ? reply->fleet->tasks_untracked : 0;
    }
    if (fleet->held == 0 && untracked > 0) {
        nl_overview_note(
            o,
            "%" PRIu64
            " running tasks are untracked: their records were pruned, or are newer than a "
            "restore. Next: nodelink hold list",
            untracked);
    } else if (fleet->held > 0) {
        nl_overview_note(o,
                         "After a restore or a revert of the nodes, %" PRIu64
                         " items are on hold and %" PRIu64
                         " running tasks are untracked. Next: nodelink hold list",
                         fleet->held, untracked);
    }
    if (fleet->tasks_unknown > 0) {
        nl_overview_note(
            o,
            "%" PRIu64
            " tasks have an unknown outcome until their agents reconnect. Next: nodelink task "
            "list --state unknown",
            fleet->tasks_unknown);
    }
}

void nl_overview_read_failed(struct nl_overview *o, const char *why) {
    if (o->health == NL_NO_QUORUM) {
        return;
    }
    o->health = NL_NO_QUORUM;
    if (o->voters_ok < o->voters / 2 + 1) {
        note_quorum(o);
        return;
    }
    nl_overview_note(
        o,
        "%s is the leader, but a linearizable read failed: %s. Next: try again; an election may "
        "be in progress",
        o->leader_name != NULL ? o->leader_name : o->view->name, why);
}

size_t nl_overview_tolerated(const struct nl_overview *o) {
    return o->health != NL_NO_QUORUM ? o->tolerated : 0;
}

uint64_t nl_overview_lag(const struct nl_overview *o, const Reply *reply) {
    uint64_t commit = o->leader != NULL ? o->leader->commit : reply->commit;
    return commit > reply->applied ? commit - reply->applied : 0;
}

const char *nl_overview_web_url(const struct nl_overview *o) {
    const char *fallback = NULL;
    if (o->view != NULL && o->view->public_url[0] != '\0') {
        return o->view->public_url;
    }
    for (size_t i = 0; i < o->n_nodes; i++) {
        const struct nl_node_view *node = &o->nodes[i];
        if (node->reply == NULL || node->http_url[0] == '\0') {
            continue;
        }
        if (node->state == NL_NODE_OK) {
            return node->http_url;
        }
        fallback = fallback != NULL ? fallback : node->http_url;
    }
    return fallback;
}

void nl_overview_judge(const struct nl_node_answer *answers, size_t n, bool one_node,
                       struct nl_overview *ret) {
    const struct answers *probes = &(struct answers){answers, n};
    struct nl_overview *o = ret;
    *o = (struct nl_overview){.health = NL_UNREACHABLE, .cluster = ""};
    o->leader = find_leader(probes);
    o->view = o->leader != NULL ? o->leader : find_most_applied(probes);
    if (o->view == NULL) {
        return;
    }
    o->health = NL_HEALTHY;
    o->cluster = o->view->cluster;
    gather_nodes(o, probes);
    settle_leader(o);
    mark_isolated(o);
    mark_changes(o);
    nl_links_judge(o);
    note_disagreement(o);
    if (!one_node) {
        note_terms(o);
    }
    note_links(o);
    note_disks(o);
    nl_overview_note_rejected_tls(o);
    settle_health(o);
    for (size_t i = 0; i < o->n_nodes; i++) {
        note_node(o, &o->nodes[i]);
    }
    note_quorum(o);
    o->n_node_notes = o->n_notes;
    note_certificates(o);  // nothing has to wait for that
    nl_overview_note_node_files(o);
    note_abandoned(o);
    note_backups(o);
    note_settings(o);
    o->fleet_notes_begin = o->n_notes;
    note_fleet(o);
    o->fleet_notes_end = o->n_notes;
    note_fork_errors(o);
    nl_overview_note_full_agents(o);
    note_shared(o);
    nl_overview_note_refused(o);
    nl_overview_note_clocks(o);
}
