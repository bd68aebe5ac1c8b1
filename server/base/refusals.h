// A table of the reasons for which a node refuses a request, with their metric labels and messages.
#ifndef NODELINK_SERVER_BASE_REFUSALS_H
#define NODELINK_SERVER_BASE_REFUSALS_H

#include "cluster/state/state.h"
#include "common/rpc/rpc.h"

// Each row starts with a name and the `reason` label of the nodelink_rejections_total metric.
// An OUTCOME row is a submission that the state machine refuses. It adds the outcome, the gRPC code
// and the message in two halves. The agent's name is inserted between the halves or, if the first
// half is empty, the task's. For a PLAIN row, the code that refuses supplies the message.
// clang-format off
#define NL_REFUSALS(PLAIN, OUTCOME) \
    PLAIN(UNAUTHENTICATED, "unauthenticated")        /* a client has no valid token */ \
    PLAIN(DENIED, "denied")                          /* the user's roles do not allow it */ \
    PLAIN(AGENT_TOKEN, "agent_token")                /* an agent has no valid token */ \
    PLAIN(AGENT_LOCKED_OUT, "agent_locked_out") \
    PLAIN(QUEUE_FULL, "queue_full")                  /* this node's queue or disk is full */ \
    PLAIN(SPECS_MAX, "specs_max")                    /* unfinished tasks use too many bytes */ \
    PLAIN(NO_QUORUM, "no_quorum") \
    PLAIN(AGENTS_MAX, "agents_max") \
    PLAIN(WATCHES_MAX, "watches_max") \
    PLAIN(LIMIT_SUBMITS, "limit_submits")            /* rate limited, see rate_limit.h  */ \
    PLAIN(LIMIT_READS, "limit_reads") \
    PLAIN(LIMIT_CONNECTIONS, "limit_connections") \
    PLAIN(NOT_READY, "not_ready")                    /* the node is stopping or still joining */ \
    OUTCOME(INVALID, "invalid", INVALID, INVALID_ARGUMENT, \
            "", " is not valid") \
    OUTCOME(CONFLICT, "conflict", CONFLICT, ALREADY_EXISTS, \
            "", ": this id was used for another request; choose a different id") \
    OUTCOME(NO_AGENT, "no_agent", NO_AGENT, NOT_FOUND, \
            "agent ", " is not known; check the name with `nodelink agent list`, or " \
            "create a token for it first") \
    OUTCOME(AGENT_OFFLINE, "agent_offline", AGENT_OFFLINE, FAILED_PRECONDITION, \
            "agent ", " is offline; nothing was stored. To queue the task until the agent " \
            "reconnects, set a time to wait (wait_for_agent_ms)") \
    OUTCOME(AGENT_TASKS, "agent_tasks", LIMIT, RESOURCE_EXHAUSTED, \
            "failed: agent ", " has reached the limit of 10000 unfinished tasks; nothing was " \
            "stored, try again later") \
    OUTCOME(TOO_LATE, "too_late", TOO_LATE, INVALID_ARGUMENT, \
            "", ": its deadline (start_by_ms, finish_by_ms) has passed; nothing was stored")

#define NL_REFUSAL_NAME(name, ...) NL_REJECT_##name,
enum nl_rejection { NL_REFUSALS(NL_REFUSAL_NAME, NL_REFUSAL_NAME) NL_REJECTIONS };
// clang-format on

struct nl_refusal {
    const char *label;
    enum nl_outcome_code outcome;  // 0 if no outcome maps to this row
    enum nl_rpc_code code;
    const char *before, *after;
};
extern const struct nl_refusal nl_refusals[NL_REJECTIONS];

// Returns the table row for a state machine outcome, or NL_REJECT_INVALID if it has none.
enum nl_rejection nl_rejection_of(enum nl_outcome_code outcome);

#endif
