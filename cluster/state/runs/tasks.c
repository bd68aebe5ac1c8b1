// Which tasks a run waits for, and what the end of each means for its host.
//
// A host has up to five tasks, one after the other: the plan's `reboot_if`, the command, a probe
// that is sent once the host has rebooted, the plan's `verify` command, which checks the host's
// health, and the recheck, which is the `verify` command of another deployment. start.c creates
// them.

#include "cluster/state/machines.h"
#include "cluster/state/planted.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/known_good.h"
#include "cluster/state/runs/unfinished.h"
#include "cluster/state/untracked.h"
#include "common/base/host_shutdown.h"

#define KIND(name) NODELINK__V1__TASK_RESULT__KIND__##name

// ---- identifying tasks -------------------------------------------------------

bool nl_run_has_key(const struct nl_run *run) {
    return !nl_run_has_steps(run) && run->steps->plan.task_key[0] != '\0';
}

void nl_run_task_id(const struct nl_run *run, uint32_t place, Nodelink__V1__RunDetail phase,
                    char out[NL_RUN_TASK_ID_SIZE]) {
    if (place == 0) {
        nl_run_current_hook_id(run, out);
    } else if (nl_run_has_key(run)) {
        nl_keyed_task_id(run->plan->task_key, run->plan->agents[place - 1], out);
    } else {
        nl_run_host_task_id(run->id, place, phase, out);
    }
}

struct nl_task_rec *nl_run_open_task(const struct nl_state *state, const struct nl_run *run,
                                     uint32_t place) {
    char id[NL_RUN_TASK_ID_SIZE];
    bool open = place == 0 ? run->checking
                           : place <= run->plan->n_agents &&
                                 run->hosts[place - 1].outcome == NL_HOST_RUNNING;
    if (!open) {
        return NULL;
    }
    nl_run_task_id(run, place, place > 0 ? run->details[place - 1] : DETAIL(NONE), id);
    return nl_task_get(state, id);
}

const struct nl_task *nl_run_host_task(const struct nl_state *state, const struct nl_run *run,
                                       uint32_t i) {
    char id[NL_RUN_TASK_ID_SIZE];
    nl_run_task_id(run, i + 1, run->details[i], id);
    return nl_state_task(state, id);
}

// A task can claim any run in its spec; it belongs to the run only if the run waits for it.
const struct nl_run *nl_task_run(const struct nl_state *state, const struct nl_task *task) {
    const struct nl_run *run =
        task->spec->run[0] != '\0' ? nl_state_run(state, task->spec->run) : NULL;
    const struct nl_task_rec *open =
        run != NULL ? nl_run_open_task(state, run, task->spec->run_place) : NULL;
    return open != NULL && strcmp(open->id, task->id) == 0 ? run : NULL;
}

// ---- how a task ended --------------------------------------------------------

bool nl_task_outcome_is_unknown(const struct nl_task *task) {
    const Nodelink__V1__AttemptRecord *earlier = nl_task_earlier(task, task->attempt - 1);
    if (task->dispatched_ms == 0 && task->held) {
        // A task is on hold after a restore. It may have run after the backup was made.
        return true;
    }
    if (task->dispatched_ms == 0 && earlier == NULL) {
        return false;
    }
    const Nodelink__V1__TaskResult *result =
        task->dispatched_ms != 0 ? task->result : earlier->result;
    return result == NULL || result->kind == NODELINK__V1__TASK_RESULT__KIND__LOST;
}

static enum nl_run_outcome outcome_of_task(const struct nl_apply *a, const struct nl_task *task,
                                           bool of_run) {
    if (nl_task_counts_as_unknown(a, task, of_run)) {
        return NL_HOST_UNKNOWN;
    }
    if (task->state == NL_TASK_COMPLETED) {
        return NL_HOST_SUCCEEDED;
    }
    if (task->state == NL_TASK_TIMED_OUT) {
        return NL_HOST_TIMED_OUT;
    }
    if (task->state == NL_TASK_CANCELLED) {
        // If a task was cancelled before it was sent and nobody requested that, its agent was
        // paused. The host then counts as skipped.
        return task->dispatched_ms == 0 && !task->cancel_requested ? NL_HOST_SKIPPED
                                                                   : NL_HOST_CANCELLED;
    }
    if (task->result != NULL || task->earlier != NULL) {
        return NL_HOST_FAILED;
    }
    return task->dispatched_ms == 0 ? NL_HOST_NOT_STARTED : NL_HOST_UNKNOWN;
}

bool nl_task_never_ran(const struct nl_apply *a, const struct nl_task *task) {
    const Nodelink__V1__TaskResult *result = task->result;
    if (task->earlier != NULL || task->started_ms != 0 || task->held ||
        nl_task_may_have_run_untracked(a->state, task)) {
        return false;
    }
    if (result == NULL) {
        return task->dispatched_ms == 0;
    }
    return result->kind == KIND(NOT_STARTED) ||
           (result->kind == KIND(CANCELLED) && result->started_ms == 0);
}

// Whether the task failed because the cluster or the agent refused to start it.
static bool was_refused(const struct nl_task *task, enum nl_run_outcome outcome) {
    return task->state == NL_TASK_FAILED && outcome != NL_HOST_UNKNOWN && task->earlier == NULL &&
           (task->result == NULL || task->result->kind == KIND(NOT_STARTED));
}

// Whether the result lets a new boot id count as the reboot that the command should cause: the
// command succeeded, or an orderly shutdown ended it. A command that chose its own error code or
// crashed has failed, also during a shutdown. If the agent cannot tell whether the host shut down,
// the signal of a shutdown is the evidence, because a crash of the host sends none.
static bool confirms_reboot(const Nodelink__V1__TaskResult *result) {
    enum { KILL = 9 };
    if (result == NULL) {
        return false;
    }
    bool shut_down = result->host_event == NL_HOST_EVENT(SHUTDOWN);
    if (!shut_down && result->host_event != NL_HOST_EVENT(UNKNOWN)) {
        return false;
    }
    switch (result->kind) {
        case KIND(EXITED):
            return result->exit_code == 0 || nl_shutdown_signal(result->exit_code, 0) != 0;
        case KIND(SIGNALLED):
            return nl_shutdown_signal(0, result->signal) != 0 ||
                   (shut_down && result->signal == KILL);
        case KIND(LOST):
            return shut_down;
        default:
            return false;
    }
}

// The test that runs without the rule confirms_reboots use instead. It also accepts a crash.
static bool may_have_shut_down(const struct nl_task *task, enum nl_run_outcome outcome) {
    enum { SHELL_HUP = 129, SHELL_KILL = 137, SHELL_TERM = 143 };
    const Nodelink__V1__TaskResult *result = task->result;
    if (task->cancel_requested || task->dispatched_ms == 0) {
        return false;
    }
    if (outcome == NL_HOST_SUCCEEDED || outcome == NL_HOST_UNKNOWN ||
        outcome == NL_HOST_CANCELLED) {
        return true;
    }
    return result != NULL && (result->kind == KIND(SIGNALLED) ||
                              (result->kind == KIND(EXITED) &&
                               (result->exit_code == SHELL_HUP || result->exit_code == SHELL_KILL ||
                                result->exit_code == SHELL_TERM)));
}

// Whether another machine has taken the agent's name since the task was sent.
static bool ran_on_previous_machine(const struct nl_state *state, const struct nl_task *task) {
    const struct nl_agent *agent = nl_state_agent(state, task->spec->agent_id);
    return agent != NULL && agent->machines != NULL && agent->machines->replaced != NULL &&
           task->dispatched_ms != 0 && task->dispatched_ms < agent->machines->replaced->seen_ms;
}

// ---- from one phase to the next ----------------------------------------------

static int set_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                    enum nl_run_phase phase, enum nl_run_outcome outcome) {
    return nl_run_set_host(state, rec, i, HOST(phase, outcome, NL_CAUSE_NONE));
}

static int make_follow_up_due(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                              enum nl_run_phase phase, enum nl_run_cause cause) {
    if (nl_run_follow_ups(&rec->run) == 0 || i >= rec->follow_ups_below) {
        rec->follow_ups_below = i + 1;
    }
    if (rec->run.state == NL_RUN_CANCELLED) {
        return nl_run_set_host(state, rec, i, HOST(phase, NL_HOST_CANCELLED, NL_CAUSE_RUN_ENDED));
    }
    return nl_run_set_host(state, rec, i, HOST(phase, NL_HOST_DUE, cause));
}

static int return_if_good(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                          bool may_recheck) {
    const struct nl_judgement judgement = nl_run_judge_host(state, &rec->run, i);
    if (judgement.verdict == NL_KNOWN_GOOD) {
        return set_host(state, rec, i, NL_PHASE_AFTER, NL_HOST_DUE);
    }
    if (judgement.verdict == NL_LEFT_TO_LATER_STEP) {
        return set_host(state, rec, i, NL_PHASE_DONE, NL_HOST_SUCCEEDED);
    }
    if (judgement.verdict == NL_NEEDS_RECHECK && may_recheck) {
        return make_follow_up_due(state, rec, i, NL_PHASE_VERIFY, NL_CAUSE_RECHECK);
    }
    return nl_run_set_host(state, rec, i,
                           HOST(NL_PHASE_AFTER, NL_HOST_NOT_STARTED, NL_CAUSE_KEPT_OUT));
}

int nl_run_complete_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                         bool may_recheck) {
    if (nl_run_extra(&rec->run, NL_PLAN_AFTER) != NULL) {
        return return_if_good(state, rec, i, may_recheck);
    }
    // An earlier run has drained the host, and this one has no command to put it back.
    if (nl_unfinished_awaits_after(state, &rec->run, i)) {
        return set_host(state, rec, i, NL_PHASE_AFTER, NL_HOST_NOT_STARTED);
    }
    return set_host(state, rec, i, NL_PHASE_DONE, NL_HOST_SUCCEEDED);
}

int nl_run_park_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i) {
    bool before = nl_run_extra(&rec->run, NL_PLAN_BEFORE) != NULL;
    return set_host(state, rec, i, before ? NL_PHASE_BEFORE : NL_PHASE_COMMAND, NL_HOST_DUE);
}

int nl_run_advance_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                        enum nl_run_phase phase) {
    if (phase == NL_PHASE_VERIFY && nl_run_extra(&rec->run, NL_PLAN_VERIFY) == NULL) {
        return nl_run_complete_host(state, rec, i, true);
    }
    return make_follow_up_due(state, rec, i, phase, NL_CAUSE_NONE);
}

int nl_run_stop_if_denied(struct nl_state *state, struct nl_run_rec *rec,
                          const Nodelink__V1__TaskSpec *spec, const char *agent, bool *ret) {
    char why[NL_RIGHTS_WHY];
    *ret = !nl_owner_still_may(state, spec, agent, why);
    return *ret && nl_run_continues(&rec->run) ? nl_run_stop(state, rec, NL_RUN_STOPPED, why)
                                               : NL_OK;
}

// For a condition or command that was never sent to its agent.
static int leave_out_unsent(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                            enum nl_run_outcome outcome) {
    enum nl_run_cause cause = outcome == NL_HOST_SKIPPED ? NL_CAUSE_PAUSED : NL_CAUSE_NONE;
    return nl_run_leave_out(state, rec, i,
                            HOST(nl_run_phase_reached(&rec->run, i), outcome, cause));
}

// Exit code 1 means that the host needs no reboot, as with `test`. Any other failure is one of the
// condition itself, and must not pass for that answer.
static int on_condition_ended(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                              const struct nl_task *task, enum nl_run_outcome outcome) {
    const Nodelink__V1__TaskResult *result = task->result;
    if (outcome == NL_HOST_SUCCEEDED) {
        return nl_run_park_host(state, rec, i);
    }
    if (outcome == NL_HOST_NOT_STARTED || outcome == NL_HOST_SKIPPED) {
        return leave_out_unsent(state, rec, i, outcome);
    }
    if (result != NULL && result->kind == KIND(EXITED) && result->exit_code == 1) {
        return set_host(state, rec, i, NL_PHASE_CONDITION, NL_HOST_SUCCEEDED);
    }
    if (rec->run.state == NL_RUN_CANCELLED) {
        return nl_run_leave_out(state, rec, i,
                                HOST(NL_PHASE_START, NL_HOST_SKIPPED, NL_CAUSE_RUN_ENDED));
    }
    return set_host(state, rec, i, NL_PHASE_CONDITION, NL_HOST_FAILED);
}

static int on_command_failed(struct nl_apply *a, struct nl_run_rec *rec, uint32_t i,
                             const struct nl_task *task, enum nl_run_outcome outcome) {
    if (outcome == NL_HOST_NOT_STARTED || outcome == NL_HOST_SKIPPED) {
        return leave_out_unsent(a->state, rec, i, outcome);
    }
    enum nl_run_phase phase =
        nl_task_never_ran(a, task) ? nl_run_phase_reached(&rec->run, i) : NL_PHASE_COMMAND;
    return set_host(a->state, rec, i, phase, outcome);
}

static bool expects_reboot(const struct nl_run *run, const struct nl_task *task,
                           enum nl_run_outcome outcome) {
    if (outcome == NL_HOST_SUCCEEDED && run->rules.reboots_after_cancel) {
        return true;
    }
    if (!run->rules.confirms_reboots) {
        return may_have_shut_down(task, outcome);
    }
    return !task->cancel_requested && confirms_reboot(task->result);
}

// A boot can take longer than the cluster waits for the agent. The command's result then arrives
// late, but before that of the reboot probe.
static bool may_confirm_late(const struct nl_run *run, const struct nl_task *task,
                             enum nl_run_outcome outcome) {
    return run->rules.confirms_reboots && run->state != NL_RUN_CANCELLED &&
           outcome == NL_HOST_UNKNOWN && task->result == NULL && task->dispatched_ms != 0 &&
           !task->cancel_requested;
}

static bool is_reboot_unconfirmed(const struct nl_state *state, const struct nl_run *run,
                                  uint32_t i) {
    if (run->hosts[i].cause != NL_CAUSE_NO_RESULT) {
        return false;
    }
    char id[NL_RUN_TASK_ID_SIZE];
    nl_run_task_id(run, i + 1, DETAIL(NONE), id);
    const struct nl_task *command = nl_state_task(state, id);
    return command == NULL || !confirms_reboot(command->late_result);
}

static int on_command_ended(struct nl_apply *a, struct nl_run_rec *rec, uint32_t i,
                            const struct nl_task *task, enum nl_run_outcome outcome) {
    struct nl_state *state = a->state;
    const struct nl_run *run = &rec->run;
    const Nodelink__V1__RunPlan *plan = &nl_run_step(run)->plan;
    bool succeeded = outcome == NL_HOST_SUCCEEDED;
    if (outcome == NL_HOST_FAILED &&
        (was_refused(task, outcome) || NL_PLANTED_DEFECT("pick-repeats-failure")) &&
        !nl_task_may_have_run_untracked(state, task)) {
        struct nl_run_host host =
            nl_run_pass_over(run, i, HOST(NL_PHASE_START, outcome, NL_CAUSE_NONE));
        if (nl_run_host_is_spare(host)) {
            return nl_run_set_host(state, rec, i, host);
        }
    }
    if ((plan->reboot || plan->verify != NULL) && ran_on_previous_machine(state, task)) {
        enum nl_run_phase next = plan->reboot ? NL_PHASE_REBOOT : NL_PHASE_VERIFY;
        return succeeded ? set_host(state, rec, i, next, NL_HOST_FAILED)
                         : on_command_failed(a, rec, i, task, outcome);
    }
    bool rebooted = run->hosts[i].cause == NL_CAUSE_REBOOTED;
    if (plan->reboot && expects_reboot(run, task, outcome)) {
        return nl_run_advance_host(state, rec, i, rebooted ? NL_PHASE_VERIFY : NL_PHASE_REBOOT);
    }
    if (plan->reboot && !rebooted && may_confirm_late(run, task, outcome)) {
        int rv = nl_run_advance_host(state, rec, i, NL_PHASE_REBOOT);
        rec->run.hosts[i].cause = NL_CAUSE_NO_RESULT;  // changes neither the mark nor the detail
        return rv;
    }
    return succeeded ? nl_run_advance_host(state, rec, i, NL_PHASE_VERIFY)
                     : on_command_failed(a, rec, i, task, outcome);
}

static int on_follow_up_ended(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                              const struct nl_task *task, enum nl_run_outcome outcome) {
    enum nl_run_phase phase = rec->run.hosts[i].phase;
    if (is_reboot_unconfirmed(state, &rec->run, i) &&
        (outcome == NL_HOST_SUCCEEDED || !task->cancel_requested)) {
        return set_host(state, rec, i, NL_PHASE_COMMAND, NL_HOST_UNKNOWN);
    }
    if (outcome == NL_HOST_SUCCEEDED) {
        return phase == NL_PHASE_REBOOT ? nl_run_advance_host(state, rec, i, NL_PHASE_VERIFY)
                                        : nl_run_complete_host(state, rec, i, true);
    }
    if (task->cancel_requested) {
        return set_host(state, rec, i, phase, NL_HOST_CANCELLED);
    }
    if (phase == NL_PHASE_VERIFY && was_refused(task, outcome) &&
        rec->run.rules.reports_paused_verify &&
        nl_pause_blocks(state, nl_state_agent(state, task->spec->agent_id), task->spec)) {
        return nl_run_set_host(state, rec, i, HOST(phase, NL_HOST_NOT_STARTED, NL_CAUSE_PAUSED));
    }
    return set_host(state, rec, i, phase, NL_HOST_FAILED);
}

// A recheck belongs to another user, whose lack of rights must not stop this run.
static int on_recheck_ended(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                            const struct nl_task *task, enum nl_run_outcome outcome) {
    if (outcome == NL_HOST_SUCCEEDED) {
        int rv = nl_records_pass_check(state, task->spec);
        return rv == NL_OK ? nl_run_complete_host(state, rec, i, false) : rv;
    }
    if (rec->run.state == NL_RUN_CANCELLED) {
        return set_host(state, rec, i, NL_PHASE_VERIFY, NL_HOST_CANCELLED);
    }
    return nl_run_set_host(state, rec, i,
                           HOST(NL_PHASE_AFTER, NL_HOST_NOT_STARTED, NL_CAUSE_RECHECK));
}

static int on_task_refused(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                           enum nl_run_cause cause) {
    const struct nl_run_host host = rec->run.hosts[i];
    if (host.phase > NL_PHASE_COMMAND) {
        return nl_run_set_host(state, rec, i, HOST(host.phase, NL_HOST_NOT_STARTED, cause));
    }
    if (host.cause == NL_CAUSE_REBOOTED) {
        return nl_run_set_host(state, rec, i, HOST(host.phase, NL_HOST_FAILED, cause));
    }
    return nl_run_refuse_host(state, rec, i, cause);
}

int nl_run_host_task_ended(struct nl_apply *a, struct nl_run_rec *rec, uint32_t i,
                           const struct nl_task *task) {
    struct nl_state *state = a->state;
    enum nl_run_outcome outcome = outcome_of_task(a, task, true);
    if (rec->run.hosts[i].cause == NL_CAUSE_RECHECK) {
        return on_recheck_ended(state, rec, i, task, outcome);
    }
    if (was_refused(task, outcome)) {
        const char *agent = task->spec->agent_id;
        bool denied;
        int rv = nl_run_stop_if_denied(state, rec, task->spec, agent, &denied);
        enum nl_run_cause cause =
            denied ? NL_CAUSE_DENIED : nl_host_problem(state, &rec->run, i + 1, task->spec, agent);
        if (cause != NL_CAUSE_NONE) {
            return rv == NL_OK ? on_task_refused(state, rec, i, cause) : rv;
        }
    }
    switch (rec->run.hosts[i].phase) {
        case NL_PHASE_CONDITION:
            return on_condition_ended(state, rec, i, task, outcome);
        case NL_PHASE_COMMAND:
            return on_command_ended(a, rec, i, task, outcome);
        default:
            return on_follow_up_ended(state, rec, i, task, outcome);
    }
}

// ---- events of tasks and agents ----------------------------------------------

static int on_run_task_ended(struct nl_apply *a, const struct nl_run *run, uint32_t place,
                             const struct nl_task *task) {
    struct nl_run_rec *rec;
    int rv = nl_run_touch(a->state, run, &rec);
    if (rv != NL_OK) {
        return rv;
    }
    return place == 0 ? nl_run_hook_ended(a, rec, task)
                      : nl_run_host_task_ended(a, rec, place - 1, task);
}

uint32_t nl_run_keyed_place(const struct nl_state *state, const struct nl_run *run,
                            const struct nl_task *task) {
    if (!nl_run_has_key(run)) {
        return 0;
    }
    uint32_t i = nl_run_find_host(run, task->spec->agent_id, 0);
    while (i < run->begun && run->marks[i] != NL_RUN_BEGUN) {
        i = nl_run_find_host(run, task->spec->agent_id, i + 1);
    }
    const struct nl_task_rec *open = i < run->begun ? nl_run_open_task(state, run, i + 1) : NULL;
    return open != NULL && strcmp(open->id, task->id) == 0 ? i + 1 : 0;
}

uint64_t nl_run_origin_ms(const struct nl_run *run) {
    return run->plan->schedule[0] != '\0' && run->plan->planned_ms != 0 ? run->plan->planned_ms
                                                                        : run->created_ms;
}

uint64_t nl_task_origin_ms(const struct nl_state *state, const struct nl_task *task) {
    const struct nl_run *run = nl_task_run(state, task);
    if (run == NULL && nl_is_keyed_task_id(task->id)) {
        do {
            run = nl_state_run_open_next(state, run);
        } while (run != NULL && nl_run_keyed_place(state, run, task) == 0);
    } else if (task->spec->run_place == 0) {
        // A check between batches (run_place 0) counts from its own creation and not from the start
        // of the run, because it must use the current state.
        run = NULL;
    }
    return run != NULL ? nl_run_origin_ms(run) : task->created_ms;
}

int nl_runs_task_ended(struct nl_apply *a, const struct nl_task *task) {
    const struct nl_run *run = nl_task_run(a->state, task);
    if (run != NULL) {
        return on_run_task_ended(a, run, task->spec->run_place, task);
    }
    // A task with an idempotency key does not name a run, because any number of runs may wait for
    // it. So look at every open run.
    int rv = NL_OK;
    bool single = true;
    run = nl_is_keyed_task_id(task->id) ? nl_state_run_open_next(a->state, NULL) : NULL;
    while (rv == NL_OK && run != NULL) {
        const struct nl_run *next = nl_state_run_open_next(a->state, run);
        uint32_t place = nl_run_keyed_place(a->state, run, task);
        rv = place != 0 ? on_run_task_ended(a, run, place, task) : NL_OK;
        single = single && place == 0;
        run = next;
    }
    if (rv != NL_OK || !single) {
        return rv;
    }
    const struct nl_run_host host =
        HOST(NL_PHASE_COMMAND, outcome_of_task(a, task, false), NL_CAUSE_NONE);
    return nl_record_task(a->state, task, nl_run_host_mark(host));
}

int nl_runs_host_rebooted(struct nl_apply *a, const struct nl_task *task) {
    const struct nl_run *run = nl_task_run(a->state, task);
    uint32_t place = task->spec->run_place;
    struct nl_run_rec *rec;
    if (run == NULL || !nl_run_step(run)->plan.reboot || place == 0 ||
        run->hosts[place - 1].phase != NL_PHASE_COMMAND ||
        run->hosts[place - 1].cause == NL_CAUSE_REBOOTED) {
        return NL_OK;
    }
    const struct nl_run_host host = HOST(NL_PHASE_COMMAND, NL_HOST_RUNNING, NL_CAUSE_REBOOTED);
    int rv = nl_run_touch(a->state, run, &rec);
    return rv == NL_OK ? nl_run_set_host(a->state, rec, place - 1, host) : rv;
}

static int fail_follow_up(struct nl_apply *a, const struct nl_run *run, uint32_t i) {
    enum nl_run_phase phase = run->hosts[i].phase;
    if (nl_run_follow_up_due(run, i)) {
        struct nl_run_rec *rec;
        int rv = nl_run_touch(a->state, run, &rec);
        return rv == NL_OK ? set_host(a->state, rec, i, phase, NL_HOST_FAILED) : rv;
    }
    bool follows = phase == NL_PHASE_REBOOT || phase == NL_PHASE_VERIFY;
    const struct nl_task_rec *open = follows ? nl_run_open_task(a->state, run, i + 1) : NULL;
    if (open == NULL) {
        return NL_OK;
    }
    return nl_task_move(a, open->head.slot, NL_TASK_FAILED,
                        "another machine than the one that ran the command now has this name");
}

// Returns the place of the agent if the run has begun it and has no result for it, or 0.
static uint32_t find_open_host(const struct nl_run *run, const char *agent_id) {
    for (uint32_t i = 0; i < run->begun; i++) {
        if (run->marks[i] == NL_RUN_BEGUN && strcmp(run->plan->agents[i], agent_id) == 0) {
            return i + 1;
        }
    }
    return 0;
}

int nl_runs_machine_changed(struct nl_apply *a, const char *agent_id) {
    int rv = NL_OK;
    const struct nl_run *run = nl_state_run_open_next(a->state, NULL);
    while (rv == NL_OK && run != NULL) {
        const struct nl_run *next = nl_state_run_open_next(a->state, run);
        uint32_t place = find_open_host(run, agent_id);
        rv = place != 0 ? fail_follow_up(a, run, place - 1) : NL_OK;
        run = next;
    }
    return rv;
}

// ---- paused agents -----------------------------------------------------------

bool nl_task_is_probe(const struct nl_state *state, const struct nl_task *task) {
    const struct nl_run *run = nl_task_run(state, task);
    uint32_t place = task->spec->run_place;
    return run != NULL && place > 0 && run->hosts[place - 1].phase == NL_PHASE_REBOOT;
}

bool nl_run_skips_paused(const struct nl_state *state, const struct nl_task *task) {
    const struct nl_run *run = nl_task_run(state, task);
    uint32_t place = task->spec->run_place;
    // Reboot probes and the plan's `verify` command are not skipped on a paused agent, because the
    // run's command has already run on that host. They wait for the agent until their time limit.
    return run != NULL && run->rules.heeds_pauses && !nl_run_step(run)->plan.wait_paused &&
           !(task->spec->allow_paused && run->rules.allows_paused) &&
           (place == 0 || run->hosts[place - 1].phase <= NL_PHASE_COMMAND);
}
