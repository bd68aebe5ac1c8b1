// RunCreate, RunStep, RunChange: runs, which execute the same task on many agents.

#include "cluster/state/internal.h"
#include "cluster/state/orphans.h"
#include "cluster/state/runs/actions.h"
#include "cluster/state/runs/pauses.h"
#include "common/base/text.h"

static bool run_id_ok(const char *id) {
    return nl_text_id_ok(id) && strlen(id) <= NL_STATE_RUN_ID_MAX;
}

int nl_apply_run_create(struct nl_apply *a, const Nodelink__V1__RunCreate *m) {
    enum nl_outcome_code code;
    if (!run_id_ok(m->run_id) || m->plan == NULL || !nl_run_plan_ok(m->plan)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    int rv = nl_run_create(a, m->run_id, m->plan, &code);
    return rv == NL_OK ? nl_apply_done(a, code, 0) : rv;
}

int nl_apply_run_step(struct nl_apply *a, const Nodelink__V1__RunStep *m) {
    const struct nl_run *run = nl_state_run(a->state, m->run_id);
    if (run == NULL || !nl_run_waits(run, a->state->clock_ms)) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    struct nl_run_rec *rec;
    int rv = nl_run_touch(a->state, run, &rec);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
}

// Returns the run's state after the operation `verb`, or 0 if the operation changes nothing.
static enum nl_run_state next_state(const struct nl_run *run, Nodelink__V1__RunChange__Verb verb) {
    bool stopped = run->state == NL_RUN_STOPPED;
    switch (verb) {
        case NODELINK__V1__RUN_CHANGE__VERB__PAUSE:
            return run->state == NL_RUN_GOES ? NL_RUN_PAUSED : 0;
        case NODELINK__V1__RUN_CHANGE__VERB__RESUME:
            return run->state == NL_RUN_PAUSED ? NL_RUN_GOES : run->held ? run->state : 0;
        case NODELINK__V1__RUN_CHANGE__VERB__CANCEL:
            return run->state == NL_RUN_GOES || run->state == NL_RUN_PAUSED || stopped
                       ? NL_RUN_CANCELLED
                       : 0;
        default:
            return 0;
    }
}

// A finished run does not change, but its orphans can still be stopped.
static int change_finished_run(struct nl_apply *a, const struct nl_run *run,
                               const Nodelink__V1__RunChange *m) {
    bool any = false;
    int rv = m->verb == NODELINK__V1__RUN_CHANGE__VERB__CANCEL
                 ? nl_orphans_cancel(a, run, m->reason, &any)
                 : NL_OK;
    return rv == NL_OK ? nl_apply_done(a, any ? NL_OUTCOME_OK : NL_OUTCOME_TOO_LATE, run->state)
                       : rv;
}

int nl_apply_run_change(struct nl_apply *a, const Nodelink__V1__RunChange *m) {
    const struct nl_run *run = nl_state_run(a->state, m->run_id);
    if (run == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NO_TASK, 0);
    }
    bool resumes = m->verb == NODELINK__V1__RUN_CHANGE__VERB__RESUME;
    bool numbered = resumes && run->rules.numbers_pauses;
    if (numbered && m->if_pause != 0 && m->if_pause <= run->last_pause) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, run->state);  // that pause is over
    }
    if (run->finished_ms != 0) {
        return change_finished_run(a, run, m);
    }
    if (numbered && m->if_pause != 0 && m->if_pause != nl_run_pause(a->state, run)) {
        return nl_apply_done(a, NL_OUTCOME_STALE, run->state);
    }
    enum nl_run_state to = next_state(run, m->verb);
    if (to == 0) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, run->state);
    }
    struct nl_run_rec *rec;
    int rv = nl_run_touch(a->state, run, &rec);
    if (rv == NL_OK) {
        rv = nl_run_record_action(a, &rec->run, m->verb);
    }
    if (rv == NL_OK && to == NL_RUN_CANCELLED) {
        rv = nl_run_cancel(a, rec, m->reason);
    } else if (rv == NL_OK && to != rec->run.state) {
        rv = nl_text_replace(a->state, &rec->run.reason, m->reason);
        rec->run.state = to;
    }
    if (rv == NL_OK && numbered) {
        rec->run.last_pause++;
    }
    if (rv == NL_OK && resumes && rec->run.held) {
        rv = nl_hold_release_run(a, rec);
    }
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, to) : rv;
}
