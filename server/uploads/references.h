// Tracks which uploads are still needed by an open run, a schedule or an unfinished task. Each node
// derives this from its own copy of the replicated state. Runs on the event loop thread.
#ifndef NODELINK_SERVER_UPLOADS_REFERENCES_H
#define NODELINK_SERVER_UPLOADS_REFERENCES_H

#include <stdint.h>

#include "cluster/state/state.h"

struct nl_upload_references;

struct nl_upload_references *nl_upload_references_new(void);         // NULL: no memory
void nl_upload_references_free(struct nl_upload_references *needs);  // NULL is allowed

void nl_upload_references_on_task(struct nl_upload_references *needs, const struct nl_task *task);
// Call this after the replicated state was replaced. The next update then reads all unfinished
// tasks again.
void nl_upload_references_reset(struct nl_upload_references *needs);
// Brings the table of needed uploads up to date with the replicated state.
void nl_upload_references_update(struct nl_upload_references *needs, const struct nl_state *state);

// Returns whether the upload must be kept. Returns true for every ID before the first update, and
// after a reset or a failed allocation, because the references are then unknown.
bool nl_upload_references_has(const struct nl_upload_references *needs, const char *id);

// Called for each upload that is needed by a task that has not started yet. Returns true if this
// node had no copy and has started to fetch one.
typedef bool (*nl_upload_replicate)(void *user, const char *id);
// Calls `replicate` for each upload that is still needed to start tasks. After a fetch, the upload
// is skipped for a period that doubles with each fetch.
void nl_upload_references_replicate(struct nl_upload_references *needs, uint64_t now_ms,
                                    nl_upload_replicate replicate, void *user);

// Whether a finished run that used this upload did not succeed on every agent. Only the first call
// after each update reads the runs. Returns true if the references are unknown.
bool nl_upload_has_failed_run(struct nl_upload_references *needs, const struct nl_state *state,
                              const char *id);

#endif
