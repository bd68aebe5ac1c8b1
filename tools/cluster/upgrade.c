#include "tools/cluster/upgrade.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/feature_version.h"

typedef Nodelink__V1__GetStatusReply Reply;

void nl_upgrade_wait(struct nl_upgrade *u, const char *fmt, ...) {
    char *text = u->texts[u->n_texts++];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(text, sizeof u->texts[0], fmt, args);
    va_end(args);
    u->reasons[u->n_reasons++] = text;
    u->next = NULL;
}

// ---- whether to restart --------------------------------------------------------

static void check_quorum_margin(const struct nl_overview *o, struct nl_upgrade *u) {
    size_t needed = o->voters / 2 + 1;
    if (o->health != NL_NO_QUORUM && o->voters_ok <= needed) {
        nl_upgrade_wait(
            u,
            "%zu of %zu voters are healthy and %zu are needed: restarting one would block "
            "writes until it is back",
            o->voters_ok, o->voters, needed);
    } else if (o->health != NL_NO_QUORUM && nl_overview_tolerated(o) == 0) {
        nl_upgrade_wait(u,
                        "links between the voters are broken: restarting one could block "
                        "writes until it is back");
    }
}

static void check_node_lag(const struct nl_overview *o, uint64_t committed, struct nl_upgrade *u) {
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *reply = o->nodes[i].reply;
        if (reply != NULL && reply->applied < committed) {
            nl_upgrade_wait(
                u, "%s lags behind by %" PRIu64 " entries. Next: wait until it has caught up",
                o->nodes[i].name, committed - reply->applied);
        }
    }
}

// ---- which node ----------------------------------------------------------------

// Compares the feature versions first, because two different builds may have the same version
// string.
static int compare_versions(const Reply *a, const Reply *b) {
    return a->rules != b->rules ? (a->rules > b->rules) - (a->rules < b->rules)
                                : strverscmp(a->version, b->version);
}

static const Reply *find_newest_version(const struct nl_overview *o, bool *ret_mixed) {
    const Reply *best = NULL;
    *ret_mixed = false;
    for (size_t i = 0; i < o->n_nodes; i++) {
        const Reply *reply = o->nodes[i].reply;
        int order = reply != NULL && best != NULL ? compare_versions(reply, best) : 0;
        *ret_mixed = *ret_mixed || order != 0;
        best = reply != NULL && (best == NULL || order > 0) ? reply : best;
    }
    return best;
}

// Chooses the next node to restart: one with an outdated version or, if all versions are equal, one
// that has not restarted recently. The leader comes last, because each transfer of leadership
// pauses writes.
static const struct nl_node_view *choose_next_node(const struct nl_overview *o, bool *ret_mixed) {
    const Reply *best = find_newest_version(o, ret_mixed);
    const struct nl_node_view *leader = NULL, *follower = NULL;
    for (size_t i = 0; i < o->n_nodes; i++) {
        const struct nl_node_view *node = &o->nodes[i];
        if (node->reply == NULL || (*ret_mixed && compare_versions(node->reply, best) == 0)) {
            continue;
        }
        if (node->id == o->leader_id) {
            leader = node;
        } else if (follower == NULL || node->reply->uptime_ms > follower->reply->uptime_ms) {
            follower = node;
        }
    }
    bool all_done = !*ret_mixed && follower != NULL && leader != NULL &&
                    follower->reply->uptime_ms < leader->reply->uptime_ms / 2;
    return follower == NULL || all_done ? leader : follower;
}

void nl_upgrade_judge(const struct nl_overview *o, uint64_t committed, struct nl_upgrade *ret) {
    *ret = (struct nl_upgrade){0};
    check_quorum_margin(o, ret);
    check_node_lag(o, committed, ret);
    for (size_t i = 0; i < o->n_node_notes; i++) {
        ret->reasons[ret->n_reasons++] = o->notes[i];
    }
    if (!o->linearizable && ret->n_reasons == 0) {
        nl_upgrade_wait(ret,
                        "the leader could not confirm its leadership. Next: try again in a moment");
    }
    // Once a node has been upgraded, finishing the upgrade is the quickest repair.
    const Reply *newest = find_newest_version(o, &ret->mixed);
    if (newest != NULL && newest->rules < NL_FEATURE_VERSION_OLDEST) {
        nl_upgrade_wait(ret,
                        "nodes older than 0.5.0 cannot be upgraded one at a time. Next: stop all "
                        "nodes, upgrade them and start them (docs/guides/upgrades.md)");
    }
    const struct nl_node_view *next = choose_next_node(o, &ret->mixed);
    ret->next = ret->n_reasons == 0 ? next : NULL;
}
