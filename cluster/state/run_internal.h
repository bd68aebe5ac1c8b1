// Private to the run engine: run_steps.c decides what comes next, run_tasks.c creates the tasks and
// records how they end.
#ifndef NODELINK_CLUSTER_STATE_RUN_INTERNAL_H
#define NODELINK_CLUSTER_STATE_RUN_INTERNAL_H

#include "cluster/state/internal.h"

#define DETAIL(name) NODELINK__V1__RUN_DETAIL__RUN_DETAIL_##name

// ---- run_steps.c ----

int nl_run_stop(struct nl_state *state, struct nl_run_rec *rec, enum nl_run_state to,
                const char *reason);
// Sets the mark of host `i`, and applies the batch and stop rules to it.
int nl_run_mark(struct nl_state *state, struct nl_run_rec *rec, uint32_t i, enum nl_run_mark to,
                Nodelink__V1__RunDetail detail);

// ---- run_tasks.c ----

int nl_run_start_host(struct nl_apply *a, struct nl_run_rec *rec);
int nl_run_start_check(struct nl_apply *a, struct nl_run_rec *rec);
// Creates one task that waits for a reboot or verifies a host.
int nl_run_start_follow_up(struct nl_apply *a, struct nl_run_rec *rec);

// ---- schedule_results.c ----

// Stores the record, and adds a due time that started no run to its recent results.
int nl_schedule_put_missed(struct nl_state *state, const Nodelink__V1__ScheduleRecord *record,
                           uint64_t due_ms);

#endif
