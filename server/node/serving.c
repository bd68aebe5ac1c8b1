#include "server/node/serving.h"

#include <inttypes.h>
#include <stdio.h>

uint64_t nl_serving_cut_off_ms(const struct nl_cluster_status *status) {
    return status->leader == 0 ? status->leaderless_ms : status->unreached_ms;
}

const char *nl_serving_problem(const struct nl_serving *s, char text[NL_SERVING_TEXT]) {
    const struct nl_cluster_status *status = s->status;
    if (s->stopping) {
        return "this node is stopping";
    }
    if (status->leader == 0) {
        return "no leader is known";
    }
    if (!status->quorum) {
        return "the leader can't reach a majority";
    }
    if (status->unreached_ms > 0) {
        snprintf(text, NL_SERVING_TEXT,
                 "can't reach the leader %.64s: no answer from %.90s for %" PRIu64 " s", s->leader,
                 s->leader_address, status->unreached_ms / 1000);
        return text;
    }
    if (!s->up) {
        return s->was_up ? "the cluster considers this node down"
                         : "this node has not joined the cluster yet";
    }
    return NULL;
}
