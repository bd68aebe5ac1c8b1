// Hooks: the commands that run once for each batch, on a host that the plan names.
//
// `before` takes the hosts of a batch out of service, `after` puts them back, and `check` decides
// whether the next batch may start. A host that waits for `before` or `after` is parked: it has
// started, but has no task. A host therefore succeeds only once it is back in service.

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/planted.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/known_good.h"
#include "cluster/state/runs/unfinished.h"
#include "common/base/buf.h"

typedef Nodelink__V1__TaskSpec Spec;

enum { REASON_SIZE = 256, LONG_REASON_SIZE = 512 };

void nl_run_current_hook_id(const struct nl_run *run, char out[NL_RUN_TASK_ID_SIZE]) {
    nl_run_hook_id(run->id, (enum nl_plan_extra)run->hook, run->begun > 0 ? run->batch : 0, out);
}

// ---- parked hosts ------------------------------------------------------------

// Gives the state `to` to all hosts that wait for this phase.
static int set_parked(struct nl_state *state, struct nl_run_rec *rec, enum nl_run_phase phase,
                      struct nl_run_host to) {
    bool unstarted = to.phase < NL_PHASE_COMMAND;
    int rv = NL_OK;
    for (uint32_t i = rec->run.batch_start; rv == NL_OK && i < rec->run.begun; i++) {
        if (nl_run_host_is(rec->run.hosts[i], phase, NL_HOST_DUE)) {
            rv = unstarted ? nl_run_leave_out(state, rec, i, to)
                           : nl_run_set_host(state, rec, i, to);
        }
    }
    return rv;
}

static const struct nl_run_host UNTOUCHED = {NL_PHASE_START, NL_HOST_SKIPPED, NL_CAUSE_RUN_ENDED};
static const struct nl_run_host LEFT_OUT = {NL_PHASE_BEFORE, NL_HOST_NOT_STARTED,
                                            NL_CAUSE_RUN_ENDED};

static bool is_out_of_service(const struct nl_run *run) {
    return run->prepared && nl_run_extra(run, NL_PLAN_AFTER) != NULL;
}

// A stopped run puts back the hosts that it has not changed. Without records of unfinished hosts, a
// retry does not, because they may have failed in the earlier run.
static bool returns_unchanged_hosts(const struct nl_run *run) {
    return run->state == NL_RUN_STOPPED && is_out_of_service(run) &&
           (run->rules.tracks_unfinished || run->plan->retry_of[0] == '\0');
}

// Keeps the hosts out of `after` that may be broken from another run.
static int leave_out_unrepaired(struct nl_state *state, struct nl_run_rec *rec) {
    const struct nl_run *run = &rec->run;
    int rv = NL_OK;
    if (!run->rules.tracks_unfinished || NL_PLANTED_DEFECT("unfinished-host-returns")) {
        return NL_OK;
    }
    for (uint32_t i = run->batch_start; rv == NL_OK && i < run->begun; i++) {
        if (nl_run_host_is(run->hosts[i], NL_PHASE_COMMAND, NL_HOST_DUE) &&
            (nl_unfinished_needs_repair(state, run, i) || nl_run_may_have_run(state, run, i))) {
            rv = nl_run_leave_out(state, rec, i, LEFT_OUT);
        } else if (nl_run_host_is(run->hosts[i], NL_PHASE_AFTER, NL_HOST_DUE)) {
            // Another run may have failed there while the host waited for the rest of its batch.
            rv = nl_run_judge_host(state, run, i).verdict != NL_KNOWN_GOOD
                     ? nl_run_complete_host(state, rec, i, false)
                     : NL_OK;
        }
    }
    return rv;
}

bool nl_run_must_release(const struct nl_run *run) {
    if (!nl_run_is_ending(run) || run->checking) {
        return false;
    }
    return run->due[NL_PHASE_BEFORE] > 0 ||
           (run->due[NL_PHASE_COMMAND] > 0 && !returns_unchanged_hosts(run)) ||
           (run->due[NL_PHASE_AFTER] > 0 && run->state == NL_RUN_CANCELLED);
}

int nl_run_release_parked(struct nl_state *state, struct nl_run_rec *rec) {
    const struct nl_run *run = &rec->run;
    if (run->due[NL_PHASE_BEFORE] > 0) {
        return set_parked(state, rec, NL_PHASE_BEFORE, UNTOUCHED);
    }
    if (run->due[NL_PHASE_COMMAND] == 0) {
        return set_parked(state, rec, NL_PHASE_AFTER,
                          HOST(NL_PHASE_AFTER, NL_HOST_NOT_STARTED, NL_CAUSE_NONE));
    }
    if (is_out_of_service(run)) {
        return set_parked(state, rec, NL_PHASE_COMMAND, LEFT_OUT);
    }
    enum nl_run_phase reached = run->prepared ? NL_PHASE_BEFORE : NL_PHASE_START;
    return set_parked(state, rec, NL_PHASE_COMMAND,
                      HOST(reached, NL_HOST_SKIPPED, NL_CAUSE_RUN_ENDED));
}

bool nl_run_after_is_due(const struct nl_run *run) {
    uint32_t ready = run->due[NL_PHASE_COMMAND], verified = run->due[NL_PHASE_AFTER];
    if (run->checking || nl_run_working(run) > 0) {
        return false;
    }
    if (run->state == NL_RUN_STOPPED) {
        return verified > 0 || (ready > 0 && returns_unchanged_hosts(run));
    }
    return verified > 0 && ready == 0 && run->begun == run->batch_end;
}

// ---- the end of a hook -------------------------------------------------------

static int on_hook_succeeded(struct nl_state *state, struct nl_run_rec *rec,
                             enum nl_plan_extra hook) {
    struct nl_run *run = &rec->run;
    if (hook == NL_PLAN_CHECK) {
        // Batches of earlier steps may have had no check.
        run->checks = run->begun > 0 ? run->batch : 0;
        run->unchecked = false;
        return NL_OK;
    }
    if (hook == NL_PLAN_BEFORE) {
        return set_parked(state, rec, NL_PHASE_BEFORE,
                          HOST(NL_PHASE_COMMAND, NL_HOST_DUE, NL_CAUSE_NONE));
    }
    int rv = set_parked(state, rec, NL_PHASE_AFTER,
                        HOST(NL_PHASE_DONE, NL_HOST_SUCCEEDED, NL_CAUSE_NONE));
    return rv == NL_OK ? set_parked(state, rec, NL_PHASE_COMMAND, UNTOUCHED) : rv;
}

// `ran` is false if the hook has certainly not started.
static int on_hook_failed(struct nl_state *state, struct nl_run_rec *rec, bool ran,
                          const char *why) {
    enum nl_plan_extra hook = (enum nl_plan_extra)rec->run.hook;
    int rv = nl_run_is_ending(&rec->run) ? NL_OK : nl_run_stop(state, rec, NL_RUN_STOPPED, why);
    if (rv != NL_OK || hook == NL_PLAN_CHECK) {
        return rv;
    }
    if (hook == NL_PLAN_BEFORE) {
        enum nl_run_phase reached = ran ? NL_PHASE_BEFORE : NL_PHASE_START;
        return set_parked(state, rec, NL_PHASE_BEFORE,
                          HOST(reached, NL_HOST_NOT_STARTED, NL_CAUSE_HOOK_FAILED));
    }
    enum nl_run_outcome outcome = ran ? NL_HOST_FAILED : NL_HOST_NOT_STARTED;
    rv = set_parked(state, rec, NL_PHASE_AFTER, HOST(NL_PHASE_AFTER, outcome, NL_CAUSE_NONE));
    return rv == NL_OK ? set_parked(state, rec, NL_PHASE_COMMAND, LEFT_OUT) : rv;
}

int nl_run_hook_ended(struct nl_apply *a, struct nl_run_rec *rec, const struct nl_task *task) {
    struct nl_run *run = &rec->run;
    enum nl_plan_extra hook = (enum nl_plan_extra)run->hook;
    char why[REASON_SIZE];
    bool ran = !nl_task_never_ran(a, task);
    run->checking = false;
    if (task->state == NL_TASK_COMPLETED) {
        return on_hook_succeeded(a->state, rec, hook);
    }
    if (hook != NL_PLAN_CHECK) {
        snprintf(why, sizeof why, "the %s command of batch %" PRIu32 " did not succeed (task %s)",
                 NL_PLAN_EXTRA_NAMES[hook], run->batch, task->id);
    } else if (run->begun == 0) {
        snprintf(why, sizeof why, "the check of the earlier run still does not succeed (task %s)",
                 task->id);
    } else {
        snprintf(why, sizeof why, "the check after batch %" PRIu32 " did not succeed (task %s)",
                 run->batch, task->id);
    }
    return on_hook_failed(a->state, rec, ran, why);
}

// ---- starting a hook ---------------------------------------------------------

static int refuse_hook(struct nl_state *state, struct nl_run_rec *rec, const char *start,
                       const char *end) {
    enum nl_plan_extra hook = (enum nl_plan_extra)rec->run.hook;
    char why[REASON_SIZE];
    snprintf(why, sizeof why, "%s its %s%s%s", start, NL_PLAN_EXTRA_NAMES[hook],
             hook != NL_PLAN_CHECK ? " command" : "", end);
    return on_hook_failed(state, rec, false, why);
}

// Writes NODELINK_BATCH_HOSTS with the parked hosts, which are those that the hook is for.
static int format_hosts_variable(const struct nl_run *run, struct nl_buf *out) {
    const char *separator = "NODELINK_BATCH_HOSTS=";
    int rv = NL_OK;
    for (uint32_t i = run->batch_start; rv == NL_OK && i < run->begun; i++) {
        bool failed = run->marks[i] == NL_RUN_FAILED && NL_PLANTED_DEFECT("failed-host-returns");
        if (nl_run_is_parked(run, i) || failed) {
            rv = nl_buf_printf(out, "%s%s", separator, run->plan->agents[i]);
            separator = " ";
        }
    }
    return rv;
}

static int submit_with_hosts(struct nl_apply *a, const struct nl_run *run, Spec spec,
                             struct nl_outcome *ret) {
    struct nl_buf hosts = {0};
    char **env = calloc(spec.n_env + 1, sizeof *env);
    int rv = env != NULL ? format_hosts_variable(run, &hosts) : NL_ENOMEM;
    if (rv == NL_OK) {
        assert(hosts.len > 0);
        for (size_t i = 0; i < spec.n_env; i++) {
            env[i] = spec.env[i];
        }
        env[spec.n_env++] = (char *)hosts.data;
        spec.env = env;
        rv = nl_run_submit(a, run, 0, DETAIL(NONE), spec, ret);
    }
    nl_buf_close(&hosts);
    free((void *)env);
    return rv;
}

static int submit_hook(struct nl_apply *a, struct nl_run_rec *rec, Spec spec) {
    struct nl_run *run = &rec->run;
    struct nl_outcome outcome;
    if (run->rules.has_deadlines) {
        // Use a deadline rather than a timeout, because a deadline also covers the wait for a free
        // slot on the agent.
        spec.finish_within_ms = spec.timeout_ms != 0 ? spec.timeout_ms : NL_RUN_CHECK_MS;
        spec.finish_by_ms = run->hook != NL_PLAN_AFTER ? nl_run_finish_deadline(run) : 0;
    }
    int rv = run->hook == NL_PLAN_CHECK ? nl_run_submit(a, run, 0, DETAIL(NONE), spec, &outcome)
                                        : submit_with_hosts(a, run, spec, &outcome);
    run->checking = rv == NL_OK && outcome.code == NL_OUTCOME_OK;
    return rv == NL_OK && !run->checking
               ? refuse_hook(a->state, rec, "the agent of", " can't be reached")
               : rv;
}

static int start_hook(struct nl_apply *a, struct nl_run_rec *rec, enum nl_plan_extra hook) {
    struct nl_state *state = a->state;
    struct nl_run *run = &rec->run;
    if (hook == NL_PLAN_CHECK) {
        run->unchecked = run->rules.repeats_failed_check;
    }
    // Hosts are put back into service even after the run's deadline.
    if (hook != NL_PLAN_AFTER && nl_run_is_late(run, state->clock_ms)) {
        return nl_run_stop_late(state, rec);
    }
    const Spec spec = nl_run_own(run, nl_run_extra(run, hook));
    const struct nl_agent *agent = nl_state_agent(state, spec.agent_id);
    bool denied;
    run->hook = hook;
    run->prepared = run->prepared || hook == NL_PLAN_BEFORE;
    int rv = nl_run_stop_if_denied(state, rec, &spec, spec.agent_id, &denied);
    if (denied) {
        return rv == NL_OK ? on_hook_failed(state, rec, false, "") : rv;
    }
    if (nl_host_problem(state, run, 0, &spec, spec.agent_id) != NL_CAUSE_NONE) {
        return refuse_hook(state, rec, "another host took the name of the agent of", "");
    }
    if (run->rules.heeds_pauses && agent != NULL && nl_pause_blocks(state, agent, &spec)) {
        return refuse_hook(state, rec, "the agent of", " is paused");
    }
    return submit_hook(a, rec, spec);
}

int nl_run_start_hook(struct nl_apply *a, struct nl_run_rec *rec, enum nl_plan_extra hook) {
    const struct nl_run *run = &rec->run;
    const Nodelink__V1__UnfinishedHost *overtaken =
        hook == NL_PLAN_BEFORE ? nl_run_find_overtaken(a->state, run) : NULL;
    if (overtaken != NULL) {
        char why[LONG_REASON_SIZE];
        snprintf(why, sizeof why,
                 "run %s has left %s unfinished in the meantime; a retry repairs that host before "
                 "it drains others",
                 overtaken->run, overtaken->agent);
        return nl_run_stop(a->state, rec, NL_RUN_STOPPED, why);
    }
    if (hook == NL_PLAN_AFTER) {
        int rv = leave_out_unrepaired(a->state, rec);
        if (rv != NL_OK || !nl_run_after_is_due(run)) {
            return rv;
        }
    }
    return start_hook(a, rec, hook);
}
