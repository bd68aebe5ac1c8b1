// Collects unfinished hosts as one user may see them. Only reads the state. Loop thread.
#ifndef NODELINK_SERVER_JOBS_UNFINISHED_LIST_H
#define NODELINK_SERVER_JOBS_UNFINISHED_LIST_H

#include <glib.h>
#include <jansson.h>
#include <nodelink/v1/runs.pb-c.h>

#include "cluster/state/runs/unfinished_index.h"
#include "server/auth/rbac.h"

// Returns the records of several agents, sorted by key. The cost depends on the number of agents
// and of records taken, but not on the number of records left. The state must not change meanwhile.
// Initialize it with {.state = STATE}.
struct nl_unfinished_merge {
    const struct nl_state *state;
    // Private.
    GArray *heap;
    const Nodelink__V1__UnfinishedHost *last;
};

// Add all cursors before taking the first record.
void nl_unfinished_merge_add(struct nl_unfinished_merge *merge, struct nl_unfinished_cursor cursor);
// Returns each record once, even if several cursors have it, and then NULL.
const Nodelink__V1__UnfinishedHost *nl_unfinished_merge_next(struct nl_unfinished_merge *merge);
void nl_unfinished_merge_close(struct nl_unfinished_merge *merge);

// The hosts borrow from the records that were added.
struct nl_unfinished_list {
    Nodelink__V1__UnfinishedHost **hosts;
    size_t n;
    uint64_t count;  // includes the hosts that did not fit
    // Private.
    const struct nl_state *state;
    const struct nl_who *who;
    Nodelink__V1__UnfinishedHost *copies;
    size_t max;
    bool sees_all;
    json_t *decided;  // whether the user sees a run, a schedule or a job
};

// Close *ret even after an error (NL_ENOMEM).
int nl_unfinished_list_open(const struct nl_state *state, const struct nl_who *who, size_t max,
                            struct nl_unfinished_list *ret);
void nl_unfinished_list_close(struct nl_unfinished_list *list);
// Adds the record if the user may view its host, without the names that are hidden from the user.
void nl_unfinished_list_add(struct nl_unfinished_list *list,
                            const Nodelink__V1__UnfinishedHost *record);
// Fills an empty list with the first records that the user may view, and counts all of them.
void nl_unfinished_list_add_all(struct nl_unfinished_list *list);
// Whether the user may know the job or schedule of the record.
bool nl_unfinished_list_shows_service(struct nl_unfinished_list *list,
                                      const Nodelink__V1__UnfinishedHost *record);
// Opens *ret, and sets reply->unfinished to the hosts that count against the plan's batches.
int nl_unfinished_list_for_plan(const struct nl_state *state, const struct nl_who *who,
                                const Nodelink__V1__RunPlan *plan, struct nl_unfinished_list *ret,
                                Nodelink__V1__CreateRunReply *reply);

// Whether the record belongs to a saved job that `who` may run on its host. `ret_role` may be NULL.
bool nl_unfinished_may_run(const struct nl_state *state, const struct nl_who *who,
                           const Nodelink__V1__UnfinishedHost *record, const char **ret_role);

#endif
