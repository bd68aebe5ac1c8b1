#include "server/base/feature_version.h"

#include <assert.h>
#include <nodelink/version.h>
#include <string.h>

#include "common/base/text.h"
#include "common/proto/feature_version.h"
#include "common/proto/messages.h"

bool nl_feature_version_is_due(const struct nl_cluster *cluster) {
    uint32_t rules = nl_cluster_rules(cluster, nullptr);
    return rules >= NL_FEATURE_VERSION_OLDEST &&
           !nl_state_has(nl_cluster_state(cluster), (enum nl_feature)rules);
}

int nl_feature_version_adopt(struct nl_cluster *cluster, uint64_t timeout_ms, nl_propose_cb done,
                             void *user) {
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    Nodelink__V1__Noop noop = NODELINK__V1__NOOP__INIT;
    command.body_case = NODELINK__V1__COMMAND__BODY_NOOP;
    command.noop = &noop;
    return nl_cluster_propose(cluster, &command, timeout_ms, done, user);
}

const char *nl_feature_version_refusal(struct nl_cluster *cluster,
                                       char text[NL_UPGRADE_REFUSAL_SIZE]) {
    uint64_t id = 0;
    uint32_t rules = nl_cluster_rules(cluster, &id);
    assert(id != 0);
    const struct nl_cluster_peer_status *peer = nl_cluster_peer_next(cluster, id - 1);
    const char *name = peer != nullptr && peer->id == id ? nl_message_text(peer->name) : "?";
    nl_text_format(text, NL_UPGRADE_REFUSAL_SIZE,
                   "failed: " NL_UPGRADE_INCOMPLETE
                   ": node %s has not started with nodelink " NL_VERSION
                   " yet (its feature version is %u); nothing was done. Upgrade and start that "
                   "node, or remove it with nodelink node remove %s",
                   name, (unsigned)rules, name);
    return text;
}
