// Records the state of a host, and applies the rules that depend on it: batches, and when to stop.
#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/planted.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/unfinished.h"
#include "cluster/state/turns.h"
#include "cluster/state/untracked.h"
#include "common/base/text.h"

static_assert(NL_STATE_PERCENT == NL_RUN_PERCENT, "one flag for percentages");

// ---- the stop rules ----------------------------------------------------------

// Returns the number of hosts on which the step is meant to run.
static uint32_t count_wanted(const struct nl_run_step *step) {
    return step->plan.pick != 0 ? step->plan.pick : step->end - step->start;
}

// Earlier steps had no failures, so all failures of the run belong to the current step.
static uint32_t count_failures(const struct nl_run *run) {
    bool cancels_count = run->rules.counts_cancels && !NL_PLANTED_DEFECT("cancel-is-no-failure");
    return nl_run_failures(run) + (cancels_count ? run->n[NL_RUN_TAKEN_BACK] : 0);
}

// Returns true if a rollout must not continue because some of its hosts are busy with an earlier
// run of the same schedule. Those hosts may still fail in that run. If the rollout continued past
// them, each due time would try a bad change on one more host.
static bool is_blocked_by_busy_hosts(const struct nl_run *run, uint32_t failures, uint32_t max) {
    const struct nl_run_step *step = nl_run_step(run);
    if (!run->rules.stops_at_busy_hosts || run->busy == 0 || !step->is_rolling ||
        run->begun == run->plan->n_agents || NL_PLANTED_DEFECT("busy-canary-is-skipped")) {
        return false;
    }
    return max > 0 ? failures + run->busy >= max : step->plan.ask || step->plan.check != NULL;
}

int nl_run_stop_for_failures(struct nl_state *state, struct nl_run_rec *rec) {
    const struct nl_run *run = &rec->run;
    const char *name = nl_run_has_steps(run) ? nl_run_step_name(run->plan, run->batch_start) : "";
    uint32_t wanted = count_wanted(nl_run_step(run));
    char why[256];
    if (count_failures(run) == 0 && run->busy > 0) {
        snprintf(why, sizeof why,
                 "step %.64s was skipped on hosts that are busy with an earlier run", name);
    } else if (count_failures(run) == 0) {
        snprintf(why, sizeof why, "step %.64s was skipped on %" PRIu32 " of %" PRIu32 " agents",
                 name, run->n[NL_RUN_SKIPPED] - run->skipped_earlier, wanted);
    } else {
        snprintf(why, sizeof why, "%s%.64s did not succeed on %" PRIu32 " of %" PRIu32 " agents",
                 name[0] != '\0' ? "step " : "it", name, count_failures(run), wanted);
    }
    nl_text_utf8_mend(why);
    return nl_run_stop(state, rec, NL_RUN_STOPPED, why);
}

static int apply_stop_rules(struct nl_state *state, struct nl_run_rec *rec) {
    const struct nl_run *run = &rec->run;
    const struct nl_run_step *step = nl_run_step(run);
    uint32_t tolerated = step->tolerates_unreached ? run->n[NL_RUN_UNREACHED] : 0;
    // A host that another deployment has broken says nothing about this run's command.
    uint32_t failures = count_failures(run) - tolerated - run->kept_out;
    uint32_t max = nl_run_agents_in(step->plan.failures_max, count_wanted(step));
    if (max != 0 && failures >= max) {
        return nl_run_stop_for_failures(state, rec);
    }
    if (is_blocked_by_busy_hosts(run, failures, max)) {
        return nl_run_stop(state, rec, NL_RUN_STOPPED,
                           "an earlier run has not yet succeeded on the hosts that are busy");
    }
    return NL_OK;
}

bool nl_run_step_succeeded(const struct nl_run *run) {
    const struct nl_run_step *step = nl_run_step(run);
    return (count_failures(run) == 0 && run->busy == 0 &&
            memchr(run->marks + step->start, NL_RUN_SUCCEEDED, step->end - step->start) != NULL) ||
           NL_PLANTED_DEFECT("step-follows-failure");
}

// A later step may depend on this one on any host, so only spares and hosts that are gone may be
// missing.
bool nl_run_step_is_complete(const struct nl_run *run) {
    const struct nl_run_step *step = nl_run_step(run);
    uint32_t missing = step->plan.pick != 0 ? 0 : run->n[NL_RUN_SKIPPED] - run->skipped_earlier;
    for (uint32_t i = step->start; run->rules.ends_steps_as_batches && missing > 0 && i < step->end;
         i++) {
        missing -= run->hosts[i].cause == NL_CAUSE_GONE;
    }
    return missing == 0 && nl_run_step_succeeded(run);
}

// ---- hosts -------------------------------------------------------------------

// If the command did not run on the host, the batch takes one more host, unless `before` has
// already been told which hosts the batch has.
static void refill_batch(const struct nl_state *state, struct nl_run *run, uint32_t i) {
    const struct nl_run_step *step = nl_run_step(run);
    bool unchanged = run->marks[i] == NL_RUN_SKIPPED || run->marks[i] == NL_RUN_UNREACHED ||
                     nl_run_host_is(run->hosts[i], NL_PHASE_CONDITION, NL_HOST_SUCCEEDED);
    if (!unchanged || run->prepared || !run->rules.adapts_batches ||
        NL_PLANTED_DEFECT("skipped-fills-batch")) {
        return;
    }
    uint32_t end = step->start + nl_run_group_end(&step->plan, run->batch_start - step->start);
    run->batch_end += run->batch_end < end && nl_run_may_replace_host(state, run, i);
}

int nl_run_set_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                    struct nl_run_host host) {
    struct nl_run *run = &rec->run;
    assert(i < run->plan->n_agents && !nl_run_host_has_ended(run->hosts[i]));
    nl_run_count_host(run, i, -1);
    nl_run_store_host(run, i, host);
    nl_run_count_host(run, i, 1);
    nl_slot_set_put(&state->lost_runs, rec->head.slot, run->n[NL_RUN_LOST] > 0);
    refill_batch(state, run, i);
    int rv = nl_record_host(state, run, i);
    if (rv == NL_OK && run->rules.tracks_unfinished) {
        rv = nl_unfinished_note(state, run, i, host);
    }
    return rv == NL_OK && nl_run_continues(run) ? apply_stop_rules(state, rec) : rv;
}

bool nl_run_may_have_run(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    return run->rules.distrusts_restores &&
           nl_may_have_run_untracked(state, run->plan->agents[i], run->created_ms);
}

enum nl_run_phase nl_run_phase_reached(const struct nl_run *run, uint32_t i) {
    return run->prepared && run->marks[i] == NL_RUN_BEGUN ? NL_PHASE_BEFORE : NL_PHASE_START;
}

static struct nl_run_host judge_unstarted_host(const struct nl_state *state,
                                               const struct nl_run *run, uint32_t i,
                                               struct nl_run_host host) {
    bool refused = host.outcome == NL_HOST_NOT_STARTED;
    bool awaits_return =
        nl_run_phase_reached(run, i) == NL_PHASE_BEFORE && nl_run_step(run)->plan.after != NULL;
    bool offline = host.cause == NL_CAUSE_OFFLINE || host.cause == NL_CAUSE_NONE;
    if (refused && host.cause != NL_CAUSE_DENIED && !awaits_return &&
        nl_host_is_gone(state, run, i)) {
        return HOST(host.phase, NL_HOST_SKIPPED, NL_CAUSE_GONE);
    }
    if (nl_run_may_have_run(state, run, i)) {
        return HOST(NL_PHASE_COMMAND, NL_HOST_UNKNOWN, refused ? host.cause : NL_CAUSE_NONE);
    }
    if (refused && offline && !run->prepared && nl_turn_is_postponed(state, run, i)) {
        return HOST(host.phase, NL_HOST_SKIPPED, NL_CAUSE_OFFLINE);
    }
    // Skipping a host that this run has taken out of service would hide that.
    if ((awaits_return && host.phase == NL_PHASE_BEFORE) ||
        (host.cause == NL_CAUSE_PAUSED && nl_run_fails_paused_host(state, run, i))) {
        host.outcome = NL_HOST_NOT_STARTED;
    }
    return host;
}

int nl_run_leave_out(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                     struct nl_run_host host) {
    assert(host.outcome == NL_HOST_NOT_STARTED || host.outcome == NL_HOST_SKIPPED);
    host = judge_unstarted_host(state, &rec->run, i, host);
    if (host.outcome != NL_HOST_UNKNOWN && host.cause != NL_CAUSE_RUN_ENDED) {
        host = nl_run_pass_over(&rec->run, i, host);
    }
    return nl_run_set_host(state, rec, i, host);
}

int nl_run_refuse_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                       enum nl_run_cause cause) {
    return nl_run_leave_out(state, rec, i,
                            HOST(nl_run_phase_reached(&rec->run, i), NL_HOST_NOT_STARTED, cause));
}
