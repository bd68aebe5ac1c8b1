// What one caller may see: the record of a task, and the entries of a list. Every reply that
// contains a task is built here.
//
// Loop thread. The record borrows from the state, so it must be sent before the loop turns.
#ifndef NODELINK_SERVER_CONTROL_RECORDS_H
#define NODELINK_SERVER_CONTROL_RECORDS_H

#include <nodelink/v1/control.pb-c.h>

#include "server/auth/rbac.h"
#include "server/jobs/waits.h"
#include "server/jobs/work_access.h"

// `record` may point to the other fields, so the struct must not be moved.
struct nl_shown_task {
    Nodelink__V1__Task record;
    Nodelink__V1__TaskSpec spec;
    Nodelink__V1__TaskResult result, late_result;
    struct nl_wait wait;
    Nodelink__V1__AttemptRecords *earlier;  // owned; or NULL
};

// A digest lets its reader confirm a guess of the output. If `who` may not read the output, the
// digests are therefore zeros, as for a private task.
void nl_shown_task_open(const struct nl_state *state, const struct nl_who *who,
                        const struct nl_task *task, struct nl_shown_task *ret);
void nl_shown_task_close(struct nl_shown_task *shown);

// What a list keeps between its passes.
struct nl_listing {
    struct nl_viewer *viewer;
    // For a list that first searches for its records, a slice in each pass.
    struct nl_buf found;           // the keys of the visible records
    char at[NL_STATE_ID_MAX + 1];  // the key of the record that was looked at last, or `sequence`
    uint64_t sequence;
    bool has_all;  // the search is over
};
enum { NL_LISTING_SLICE = 2000 };  // records that one pass of a search looks at

struct nl_control_op;
// Starts a pass of a list. If memory runs out, ends the call and returns NULL.
struct nl_listing *nl_listing_begin(struct nl_control_op *op);
// Ends a pass of a search that has not finished.
void nl_listing_pause(struct nl_control_op *op);
// Returns whether the list is complete. If not, the operation's read_done is called again later, or
// the call has been ended.
bool nl_listing_end(struct nl_control_op *op);

#endif
