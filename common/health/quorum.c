#include "common/health/quorum.h"

#include <string.h>

#include "common/proto/feature_version.h"

static const char *without_failed(const char *message) {
    static const char FAILED[] = "failed: ";
    return strncmp(message, FAILED, strlen(FAILED)) == 0 ? message + strlen(FAILED) : message;
}

static bool reports(const char *message, const char *cause) {
    return strncmp(without_failed(message), cause, strlen(cause)) == 0;
}

enum nl_quorum_read nl_quorum_read_failure(bool is_transient, const char *message) {
    if (!is_transient) {
        return reports(message, NL_UPGRADE_INCOMPLETE) ? NL_READ_UPGRADING : NL_READ_REJECTED;
    }
    return reports(message, "no quorum") ? NL_READ_NO_QUORUM : NL_READ_NO_ANSWER;
}

bool nl_overview_misses_answers(const struct nl_overview *overview) {
    for (size_t i = 0; i < overview->n_nodes; i++) {
        const struct nl_node_view *node = &overview->nodes[i];
        if (node->state == NL_NODE_UNREACHABLE && node->next == NULL && !node->token_rejected) {
            return true;
        }
    }
    return false;
}

bool nl_overview_needs_read(const struct nl_overview *overview) {
    return overview->health == NL_HEALTHY || overview->health == NL_DEGRADED ||
           overview->disputed_leader != NULL;
}

bool nl_overview_is_contradicted(const struct nl_overview *overview, enum nl_quorum_read read) {
    return overview->disputed_leader != NULL && read != NL_READ_NO_QUORUM;
}

// Returns a node that makes the upgraded ones refuse requests, although it answers them itself.
static const struct nl_node_view *find_outdated_node(const struct nl_overview *o) {
    const struct nl_node_view *outdated = nullptr;
    bool upgraded = false;
    for (size_t i = 0; i < o->n_nodes; i++) {
        const struct nl_node_view *node = &o->nodes[i];
        if (node->reply != nullptr && node->reply->rules >= NL_FEATURE_VERSION_OLDEST) {
            upgraded = true;
        } else if (node->reply != nullptr) {
            outdated = node;
        }
    }
    return upgraded ? outdated : nullptr;
}

static void degrade(struct nl_overview *o) {
    if (o->health == NL_HEALTHY) {
        o->health = NL_DEGRADED;
    }
}

void nl_overview_apply_read(struct nl_overview *overview, enum nl_quorum_read read,
                            const char *why) {
    const struct nl_node_view *outdated = find_outdated_node(overview);
    overview->linearizable = read == NL_READ_CONFIRMED || read == NL_READ_UPGRADING;
    if (overview->linearizable && outdated != nullptr) {
        degrade(overview);
        nl_overview_note(overview,
                         "The upgraded nodes refuse requests and start no runs, because %s runs "
                         "nodelink %s, which is too old. Next: upgrade that node",
                         outdated->name, outdated->reply->version);
    } else if (read == NL_READ_UPGRADING) {
        degrade(overview);
        nl_overview_note(overview, "Requests are refused and no runs start: %s",
                         without_failed(why));
    } else if (read == NL_READ_NO_QUORUM) {
        nl_overview_read_failed(overview, why);
    } else if (read == NL_READ_NO_ANSWER) {
        degrade(overview);
        nl_overview_note(overview,
                         "%s reports a quorum, but the read that confirms it got no answer: %s. "
                         "Next: try again; if this persists, check the network and any proxy "
                         "between here and that node",
                         overview->view->name, why);
    }
}
