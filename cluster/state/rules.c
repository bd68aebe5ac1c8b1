// Which rules a node knows, and which all nodes know. A node says it as a part of its version,
// "0.2.0+rules.5", because that is a text which nodes of every version keep as it is: a field of
// its own would be skipped by those that this is about.

#include <stdio.h>

#include "cluster/state/internal.h"
#include "common/proto/feature_version.h"

static const char SIGN[] = "+rules.";
enum { RULES_LIMIT = 1000000 };

void nl_state_version_text(const char *version, uint32_t rules, char *out, size_t size) {
    snprintf(out, size, "%s%s%u", version, SIGN, (unsigned)rules);
}

uint32_t nl_node_rules(const struct nl_node *node) {
    const char *at = node != NULL && node->version != NULL ? strstr(node->version, SIGN) : NULL;
    if (at == NULL) {
        return NL_STATE_RULES_UNSAID;
    }
    uint32_t rules = 0;
    for (at += sizeof SIGN - 1; *at >= '0' && *at <= '9' && rules < RULES_LIMIT; at++) {
        rules = 10 * rules + (uint32_t)(*at - '0');
    }
    return rules;
}

bool nl_state_is_supported(const struct nl_state *state) {
    return state->globals.rules >= NL_FEATURE_VERSION_OLDEST;
}

uint32_t nl_state_common_rules(const struct nl_state *state, const uint64_t *nodes, size_t n,
                               uint32_t unseen, uint64_t *ret_node) {
    uint32_t common = NL_STATE_RULES;
    for (size_t i = 0; i < n; i++) {
        const struct nl_node *node = nl_state_node(state, nodes[i]);
        uint32_t rules = node != nullptr ? nl_node_rules(node) : unseen;
        // Whatever a node reported earlier, it can follow this log only with the state's version.
        rules = rules > state->globals.rules ? rules : state->globals.rules;
        if (rules < common) {
            common = rules;
            *ret_node = nodes[i];
        }
    }
    return common;
}
