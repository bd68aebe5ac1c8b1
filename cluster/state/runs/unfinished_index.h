// Finds the records of unfinished hosts by agent. The index is derived from the records.
#ifndef NODELINK_CLUSTER_STATE_RUNS_UNFINISHED_INDEX_H
#define NODELINK_CLUSTER_STATE_RUNS_UNFINISHED_INDEX_H

#include "cluster/state/runs/service.h"

// Hashes of the fields that relate a record to a service. 0: the field is empty or not wanted.
struct nl_unfinished_traits {
    uint32_t service, hook_host, lock, after;
};

// Iterates over the records of one agent, sorted by key. Initialize it with {.agent = NAME} for all
// of them. The caller may change or delete each record, but must not add one.
struct nl_unfinished_cursor {
    const char *agent;
    // Private.
    struct nl_unfinished_traits wanted;
    uint32_t agent_slot;  // 0: the iteration has not started
    uint32_t left;        // counted from the end, so that deleting a record does not change it
};

// These cursors skip most records without reading them. They return every record that meets the
// condition, but also a few others, so the caller must still test each record.
// nl_service_owns, or every record if the name of the service is empty:
struct nl_unfinished_cursor nl_unfinished_owned(const struct nl_service *service,
                                                const char *agent);
// nl_service_owns or nl_service_returns:
struct nl_unfinished_cursor nl_unfinished_returned(const struct nl_service *service,
                                                   const char *agent);
// nl_service_owns, or the record has the service's hook host or lock:
struct nl_unfinished_cursor nl_unfinished_related(const struct nl_service *service,
                                                  const char *agent);

const Nodelink__V1__UnfinishedHost *nl_unfinished_next_of_agent(
    const struct nl_state *state, struct nl_unfinished_cursor *cursor);
// Moves a cursor that was made without an agent to the next agent that has records. Returns false
// after the last one. The order differs between nodes, so no result may depend on it.
bool nl_unfinished_next_agent(const struct nl_state *state, struct nl_unfinished_cursor *cursor);
// Returns the number of the agent's records in all services.
uint32_t nl_unfinished_count_of_agent(const struct nl_state *state, const char *agent);

// ---- for cluster/state, which changes the records only through these functions ----

// Returns NL_OK, NL_ENOMEM, or NL_ECORRUPT if the agent does not exist.
int nl_unfinished_put(struct nl_state *state, const Nodelink__V1__UnfinishedHost *record);
// Returns NL_OK or NL_ENOMEM.
int nl_unfinished_delete(struct nl_state *state, const Nodelink__V1__UnfinishedHost *record);
void nl_unfinished_index_close(struct nl_state *state);

#endif
