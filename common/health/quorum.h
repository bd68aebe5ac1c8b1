// Decides what a missing answer means. The quorum counts as lost only if a node reports that. A
// timeout or a broken connection may be a problem of the caller's network or of a proxy, so the
// caller asks again.
#ifndef NODELINK_COMMON_HEALTH_QUORUM_H
#define NODELINK_COMMON_HEALTH_QUORUM_H

#include "common/health/overview.h"

// The result of the linearizable read that confirms the leader.
enum nl_quorum_read {
    NL_READ_CONFIRMED,
    NL_READ_NO_QUORUM,  // a node has reported that
    NL_READ_NO_ANSWER,
    NL_READ_UPGRADING,  // refused after the leader was confirmed, because a node is too old
    NL_READ_REJECTED,   // for example by a rate limit, which proves nothing about the cluster
};

// Classifies a read that failed. `is_transient`: its status code is UNAVAILABLE, DEADLINE_EXCEEDED
// or CANCELLED. `message` may have the prefix "failed: ".
enum nl_quorum_read nl_quorum_read_failure(bool is_transient, const char *message);
// Whether a node gave no answer although it may be working.
bool nl_overview_misses_answers(const struct nl_overview *overview);
// Whether any node reports a quorum, which a read on the node of `view` must then confirm.
bool nl_overview_needs_read(const struct nl_overview *overview);
// Whether the read failed to confirm that the disputed leader is gone. Either a new leader was just
// elected, or only the caller cannot reach the old one. The caller should ask the nodes again. If
// the dispute remains, it sets `vouched` in the leader's answer and repeats nl_overview_judge.
bool nl_overview_is_contradicted(const struct nl_overview *overview, enum nl_quorum_read read);
// `why` is the error of a read that was not confirmed.
void nl_overview_apply_read(struct nl_overview *overview, enum nl_quorum_read read,
                            const char *why);

#endif
