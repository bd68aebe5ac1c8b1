// Tracks which due times of a schedule have fired, and whether the latest one succeeded.

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/notify_internal.h"
#include "cluster/state/planted.h"
#include "cluster/state/rights.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/kept.h"
#include "cluster/state/runs/unfinished.h"
#include "cluster/state/skipped_hosts.h"
#include "cluster/state/turns.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__ScheduleRecord Record;

// ---- results -----------------------------------------------------------------

void nl_schedule_fail(Record *record, uint64_t firing, const char *why) {
    record->judged = firing;
    record->failures += record->failures < UINT32_MAX;
    record->failure = (char *)(uintptr_t)why;
}

// Stores the record with one more recent result, in place of the oldest if the list is full.
static int store_with_new_result(struct nl_state *state, Record record,
                                 Nodelink__V1__ScheduleResult *result) {
    Nodelink__V1__ScheduleResult *results[NL_SCHEDULE_RESULTS_MAX];
    size_t kept =
        record.n_results < NL_SCHEDULE_RESULTS_MAX ? record.n_results : NL_SCHEDULE_RESULTS_MAX - 1;
    for (size_t i = 0; i < kept; i++) {
        results[i] = record.results[record.n_results - kept + i];
    }
    results[kept] = result;
    record.results = results;
    record.n_results = kept + 1;
    return nl_schedule_put(state, &record);
}

int nl_schedule_put_missed(struct nl_state *state, const Record *record, uint64_t due_ms) {
    Nodelink__V1__ScheduleResult result = NODELINK__V1__SCHEDULE_RESULT__INIT;
    result.time_ms = due_ms;
    return store_with_new_result(state, *record, &result);
}

uint32_t nl_run_dropped(const struct nl_run *run) {
    return run->scope != NULL && !NL_PLANTED_DEFECT("dropped-host-is-ok")
               ? run->scope->dropped_count
               : 0;
}

const Record *nl_run_schedule(const struct nl_state *state, const struct nl_run *run) {
    const Record *record = nl_state_schedule(state, run->plan->schedule);
    return record != NULL && run->format != NL_RUN_FORMAT_MARKS &&
                   run->plan->firing > record->first_firing
               ? record
               : NULL;
}

bool nl_run_problem(const struct nl_run *run, char out[NL_SCHEDULE_WHY]) {
    uint32_t failed = nl_run_failures(run) + run->n[NL_RUN_TAKEN_BACK], busy = run->busy;
    size_t n = nl_run_size(run);
    if (run->state == NL_RUN_CANCELLED) {
        snprintf(out, NL_SCHEDULE_WHY, "run %s was cancelled", run->id);
    } else if (failed > 0) {
        snprintf(out, NL_SCHEDULE_WHY, "run %s failed on %" PRIu32 " of %zu agents", run->id,
                 failed, n);
    } else if (run->state != NL_RUN_ENDED) {
        snprintf(out, NL_SCHEDULE_WHY, "run %s was stopped before it reached all agents", run->id);
    } else if (busy > 0) {
        snprintf(out, NL_SCHEDULE_WHY,
                 "run %s skipped %" PRIu32 " of %zu agents that were busy with an earlier run",
                 run->id, busy, n);
    } else if (nl_run_dropped(run) > 0) {
        snprintf(out, NL_SCHEDULE_WHY,
                 "run %s could not use %" PRIu32 " of the agents that the schedule names", run->id,
                 nl_run_dropped(run));
    } else if (run->n[NL_RUN_SUCCEEDED] == 0) {
        snprintf(out, NL_SCHEDULE_WHY, "run %s ran nowhere: all its agents are paused%s", run->id,
                 nl_run_paused(run) < n ? " or gone" : "");
    } else {
        return false;
    }
    return true;
}

// Takes the result of a run into the record of a schedule whose latest due time decides its health.
// `why` is NULL after a success.
static int judge_due_time(struct nl_state *state, Record *record, const struct nl_run *run,
                          const char *why) {
    uint64_t firing = run->plan->firing;
    // This run determines the schedule's status only if no later due time already has a result, for
    // example because it failed or was skipped.
    bool latest = firing > record->judged;
    if (why == NULL && !latest) {
        return NL_OK;
    }
    if (why == NULL) {
        record->judged = firing;
        record->failures = 0;
        record->failure = (char *)protobuf_c_empty_string;
        return nl_notify_schedule_succeeded(state, record, run);
    }
    if (latest) {
        nl_schedule_fail(record, firing, why);
    } else if (record->failures == 0 && run->scope != NULL) {
        // This run failed after a later run had succeeded, so the schedule is failing again.
        nl_schedule_fail(record, record->judged, why);
    }
    return nl_notify_schedule_failed(state, record, run, why);
}

int nl_schedule_run_ended(struct nl_state *state, const struct nl_run *run) {
    const Record *old = nl_run_schedule(state, run);
    char text[NL_SCHEDULE_WHY];
    if (old == NULL) {
        nl_kept_update(state, run->plan->schedule);  // the run may predate feature version 15
        return nl_state_has(state, NL_FEATURE_NOTIFY_STOPS) ? nl_notify_run_ended(state, run)
                                                            : NL_OK;
    }
    Record record = *old;
    bool failed = nl_run_problem(run, text);
    const char *why = failed ? text : NULL;
    record.last_success_ms = failed ? old->last_success_ms : state->clock_ms;
    record.runs_failing -= run->failing;
    if (!failed && run->scope != NULL) {
        record.last_duration_ms = state->clock_ms - run->created_ms;
    }
    if (nl_run_was_postponed(state, run)) {  // its hosts get their results in later runs
        int rv = nl_turns_run_ended(state, &record, run, NULL);
        return rv == NL_OK ? nl_schedule_put(state, &record) : rv;
    }
    int rv = nl_schedule_has_turns(state, old) ? nl_turns_run_ended(state, &record, run, why)
                                               : judge_due_time(state, &record, run, why);
    struct nl_skipped_hosts skipped;
    rv = rv == NL_OK ? nl_skipped_run_ended(state, &record, run, &skipped) : rv;
    Nodelink__V1__ScheduleResult result = NODELINK__V1__SCHEDULE_RESULT__INIT;
    result.time_ms = run->plan->planned_ms;
    result.run_id = run->id;
    result.succeeded = !failed;
    result.agents = nl_run_size(run);
    result.agents_failed = nl_run_failures(run) + run->n[NL_RUN_TAKEN_BACK];
    return rv == NL_OK ? store_with_new_result(state, record, &result) : rv;
}

static void view_results(const struct nl_state *state, const Record *record,
                         struct nl_schedule_view *ret) {
    Record *view = &ret->record;
    *view = *record;
    view->owner_removed = nl_owner_was_removed(state, record->schedule->plan->spec);
    if (nl_schedule_has_turns(state, record)) {
        nl_turns_view(state, ret);
        return;
    }
    if (record->firings > record->first_firing || record->last_ms == 0) {
        return;
    }
    // The schedule last fired under an earlier feature version, which stored no results. Derive the
    // result from its last run.
    const struct nl_run *run = nl_state_run(state, record->last_run);
    view->firings++;
    if (record->last_reason[0] != '\0') {
        nl_schedule_fail(view, view->firings, record->last_reason);
    } else if (run == NULL) {
        view->firings--;
    } else if (run->finished_ms != 0 && nl_run_problem(run, ret->why)) {
        nl_schedule_fail(view, view->firings, ret->why);
    } else if (run->finished_ms != 0) {
        view->judged = view->firings;
        view->last_success_ms = run->finished_ms;
    }
}

void nl_state_schedule_view(const struct nl_state *state, const Record *record,
                            struct nl_schedule_view *ret) {
    view_results(state, record, ret);
    nl_unfinished_view(state, ret);
}

// ---- times that have fired ---------------------------------------------------

uint64_t nl_schedule_fired_until(const Record *record, uint64_t time_ms) {
    for (size_t i = 0; i + 1 < record->n_fired_ms; i += 2) {
        if (record->fired_ms[i] <= time_ms && time_ms < record->fired_ms[i + 1]) {
            return record->fired_ms[i + 1];
        }
    }
    return 0;
}

// Appends a range that starts no earlier than the last one.
static void add_range(uint64_t *list, size_t *n, uint64_t from, uint64_t until) {
    if (*n > 0 && from <= list[*n - 1]) {
        list[*n - 1] = until > list[*n - 1] ? until : list[*n - 1];
        return;
    }
    list[(*n)++] = from;
    list[(*n)++] = until;
}

void nl_schedule_add_fired(Record *record, uint64_t from, uint64_t until,
                           uint64_t out[NL_SCHEDULE_FIRED_MAX + 2]) {
    size_t n = 0, i = 0, count = record->n_fired_ms;
    for (; i < count && record->fired_ms[i] < from; i += 2) {
        add_range(out, &n, record->fired_ms[i], record->fired_ms[i + 1]);
    }
    add_range(out, &n, from, until);
    for (; i < count; i += 2) {
        add_range(out, &n, record->fired_ms[i], record->fired_ms[i + 1]);
    }
    if (n > NL_SCHEDULE_FIRED_MAX) {
        // The list of fired time ranges is full, so merge the two closest ranges. That can keep a
        // time from firing, but never makes one fire twice.
        size_t gap = 1;
        for (i = 3; i + 1 < n; i += 2) {
            gap = out[i + 1] - out[i] < out[gap + 1] - out[gap] ? i : gap;
        }
        n -= 2;
        memmove(out + gap, out + gap + 2, (n - gap) * sizeof *out);
    }
    record->fired_ms = out;
    record->n_fired_ms = n;
}
