// Starts hosts: decides whether a host may start, and creates its tasks from the plan.
#include "cluster/state/planted.h"
#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/known_good.h"
#include "cluster/state/runs/unfinished.h"
#include "cluster/state/turns.h"

typedef Nodelink__V1__TaskSpec Spec;

enum { VERIFY_DELAY_MS = 1000, VERIFY_DELAY_MAX_MS = 5000 };

// ---- creating tasks ----------------------------------------------------------

// Deadlines count from the creation of the run, not of each task.
static uint64_t start_deadline(const struct nl_run *run) {
    const Spec *spec = run->plan->spec;
    return nl_deadline(run->created_ms, spec->start_by_ms, spec->start_within_ms);
}

uint64_t nl_run_finish_deadline(const struct nl_run *run) {
    const Spec *spec = run->plan->spec;
    return nl_deadline(run->created_ms, spec->finish_by_ms, spec->finish_within_ms);
}

// Copies the fields that differ when a request is repeated (upload id, sealed secrets, deadlines)
// from the first task, so that they do not cause a conflict for the idempotency key.
static void copy_first_task_values(Spec *spec, const Spec *first) {
    if (spec->secrets != NULL && first->secrets != NULL &&
        nl_secrets_alike(spec->secrets, first->secrets)) {
        spec->secrets = first->secrets;
    }
    spec->upload = spec->upload[0] != '\0' ? first->upload : spec->upload;
    spec->start_by_ms = first->start_by_ms;
    spec->start_within_ms = first->start_within_ms;
    spec->finish_by_ms = first->finish_by_ms;
    spec->finish_within_ms = first->finish_within_ms;
}

int nl_run_submit(struct nl_apply *a, const struct nl_run *run, uint32_t place,
                  Nodelink__V1__RunDetail phase, Spec spec, struct nl_outcome *ret) {
    char id[NL_RUN_TASK_ID_SIZE];
    Nodelink__V1__TaskSubmit m = NODELINK__V1__TASK_SUBMIT__INIT;
    nl_run_task_id(run, place, phase, id);
    if (place == 0 || !nl_run_has_key(run)) {
        spec.run = run->id;
        spec.run_place = place;
    } else if (nl_state_task(a->state, id) != NULL) {
        copy_first_task_values(&spec, nl_state_task(a->state, id)->spec);
    }
    m.task_id = id;
    m.spec = &spec;
    a->origin_ms = nl_run_origin_ms(run);
    int rv = nl_task_submit(a, &m, ret);
    a->origin_ms = 0;
    return rv;
}

// ---- whether a host may start ------------------------------------------------

// Returns true if the run skips hosts that are still busy with an earlier run of the same schedule.
// A retry of a schedule's run follows the schedule's current overlap policy.
static bool skips_busy_hosts(const struct nl_state *state, const Nodelink__V1__RunPlan *plan) {
    return plan->skip_busy ||
           (plan->schedule[0] == '\0' &&
            nl_run_overlap(state, plan) == NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST);
}

// A parked host has no task, but its run has not finished with it.
static bool is_parked_elsewhere(const struct nl_state *state, const struct nl_run *run,
                                const char *schedule, const char *agent_id) {
    const struct nl_run *other = NULL;
    while ((other = nl_state_run_open_next(state, other)) != NULL) {
        if (other == run || nl_run_working(other) == other->n[NL_RUN_BEGUN] ||
            strcmp(nl_run_schedule_name(state, other->plan), schedule) != 0) {
            continue;
        }
        for (uint32_t i = other->batch_start; i < other->begun; i++) {
            if (nl_run_is_parked(other, i) && strcmp(other->plan->agents[i], agent_id) == 0) {
                return true;
            }
        }
    }
    return false;
}

static bool is_host_busy(const struct nl_state *state, const struct nl_run *run,
                         const struct nl_agent *agent) {
    const char *schedule = nl_run_schedule_name(state, run->plan);
    const struct nl_task *task = NULL;
    while ((task = nl_state_agent_task_next(state, agent, task)) != NULL) {
        const struct nl_run *other = nl_task_run(state, task);
        if (other != NULL && strcmp(nl_run_schedule_name(state, other->plan), schedule) == 0) {
            return true;
        }
    }
    return run->rules.sees_parked_hosts && is_parked_elsewhere(state, run, schedule, agent->id);
}

// A host that has missed a step must not get the next one, even if it is back.
static bool was_gone_earlier(const struct nl_run *run, uint32_t i) {
    if (!run->rules.ends_steps_as_batches || run->skipped_earlier == 0 ||
        NL_PLANTED_DEFECT("returning-host-skips-step")) {
        return false;
    }
    const char *agent = run->plan->agents[i];
    uint32_t at = nl_run_find_host(run, agent, 0);
    while (at < i && run->hosts[at].cause != NL_CAUSE_GONE) {
        at = nl_run_find_host(run, agent, at + 1);
    }
    return at < i;
}

// Why a host does not get its command. With NL_HOST_DUE, it does.
struct obstacle {
    enum nl_run_outcome outcome;
    enum nl_run_cause cause;
};
static const struct obstacle NO_OBSTACLE = {NL_HOST_DUE, NL_CAUSE_NONE};

static struct obstacle find_agent_obstacle(const struct nl_state *state, const struct nl_run *run,
                                           uint32_t i, const struct nl_agent *agent) {
    const Nodelink__V1__RunPlan *plan = &nl_run_step(run)->plan;
    if (run->rules.skips_busy_hosts && skips_busy_hosts(state, run->plan) &&
        is_host_busy(state, run, agent)) {
        return (struct obstacle){NL_HOST_SKIPPED, NL_CAUSE_BUSY};
    }
    bool offline = agent->connection != NL_AGENT_CONNECTED;
    bool has_spare = nl_run_has_better_spare(state, run, i);
    bool blind = plan->reboot && agent->host_boot_id == NULL;
    if (offline && (blind || plan->no_wait || has_spare)) {
        return (struct obstacle){NL_HOST_NOT_STARTED, NL_CAUSE_OFFLINE};
    }
    if (has_spare || blind) {
        return (struct obstacle){NL_HOST_NOT_STARTED,
                                 has_spare ? NL_CAUSE_FULL : NL_CAUSE_NO_BOOT_ID};
    }
    return NO_OBSTACLE;
}

static struct obstacle find_obstacle(const struct nl_state *state, const struct nl_run *run,
                                     uint32_t i, const Spec *spec) {
    const struct nl_agent *agent = nl_state_agent(state, run->plan->agents[i]);
    char id[NL_RUN_TASK_ID_SIZE];
    if (nl_run_may_have_picked(state, run, i)) {
        return (struct obstacle){NL_HOST_UNKNOWN, NL_CAUSE_NONE};
    }
    if (nl_turn_is_withdrawn(state, run, i)) {
        return (struct obstacle){NL_HOST_SKIPPED, NL_CAUSE_OTHER_BOOT};
    }
    if (was_gone_earlier(run, i)) {
        return (struct obstacle){NL_HOST_SKIPPED, NL_CAUSE_GONE};
    }
    if (nl_run_has_key(run)) {
        nl_run_task_id(run, i + 1, DETAIL(NONE), id);
        // If a task with this idempotency key exists, skip the agent checks and use that task's
        // result.
        agent = nl_state_task(state, id) != NULL ? NULL : agent;
    }
    if (agent == NULL) {
        return NO_OBSTACLE;  // the submission tells why, if it fails
    }
    enum nl_run_cause problem = nl_host_problem(state, run, i + 1, spec, agent->id);
    if (problem != NL_CAUSE_NONE) {
        return (struct obstacle){NL_HOST_NOT_STARTED, problem};
    }
    if (nl_pause_blocks(state, agent, spec) &&
        (!nl_run_step(run)->plan.wait_paused || nl_run_has_better_spare(state, run, i))) {
        return (struct obstacle){NL_HOST_SKIPPED, NL_CAUSE_PAUSED};
    }
    return agent->connection == NL_AGENT_DELETED ? NO_OBSTACLE
                                                 : find_agent_obstacle(state, run, i, agent);
}

// Gives host `i` its result if it may not get the command now. *ret tells whether it may.
static int admit_host(struct nl_state *state, struct nl_run_rec *rec, uint32_t i, bool *ret) {
    const struct nl_run *run = &rec->run;
    const Spec spec = nl_run_own(run, nl_run_step(run)->plan.spec);
    struct obstacle obstacle = {NL_HOST_NOT_STARTED, NL_CAUSE_DENIED};
    bool denied;
    int rv = nl_run_stop_if_denied(state, rec, &spec, run->plan->agents[i], &denied);
    if (!denied) {
        obstacle = find_obstacle(state, run, i, &spec);
    }
    *ret = rv == NL_OK && obstacle.outcome == NL_HOST_DUE;
    if (rv != NL_OK || *ret) {
        return rv;
    }
    if (obstacle.outcome == NL_HOST_UNKNOWN) {
        return nl_run_set_host(state, rec, i,
                               HOST(NL_PHASE_COMMAND, NL_HOST_UNKNOWN, NL_CAUSE_NONE));
    }
    return nl_run_leave_out(state, rec, i,
                            HOST(nl_run_phase_reached(run, i), obstacle.outcome, obstacle.cause));
}

// Returns why the host's agent would refuse a task that waits this long, or NONE.
static enum nl_run_cause predict_refusal(const struct nl_state *state, const struct nl_run *run,
                                         uint32_t i, uint64_t wait_ms) {
    const struct nl_agent_rec *rec = nl_agent_present(state, run->plan->agents[i]);
    if (rec == NULL) {
        return NL_CAUSE_NO_AGENT;
    }
    bool offline =
        rec->agent.connection == NL_AGENT_LOST || rec->agent.connection == NL_AGENT_NEVER_CONNECTED;
    return offline && wait_ms == 0 ? NL_CAUSE_OFFLINE : NL_CAUSE_NONE;
}

static enum nl_run_cause cause_of_refusal(enum nl_outcome_code code) {
    switch (code) {
        case NL_OUTCOME_AGENT_OFFLINE:
            return NL_CAUSE_OFFLINE;
        case NL_OUTCOME_NO_AGENT:
            return NL_CAUSE_NO_AGENT;
        case NL_OUTCOME_LIMIT:
            return NL_CAUSE_FULL;
        case NL_OUTCOME_EXISTED:
        case NL_OUTCOME_CONFLICT:
            return NL_CAUSE_ID_TAKEN;
        default:
            return NL_CAUSE_NONE;
    }
}

// ---- the condition and the command -------------------------------------------

// Gives the spec the encrypted copy of its secrets that host `i` can decrypt.
static void use_sealed_group(Spec *spec, const Nodelink__V1__RunPlan *plan, uint32_t i,
                             const ProtobufCBinaryData *sealed, size_t n_sealed,
                             Nodelink__V1__Secrets *secrets) {
    if (spec->secrets != NULL && i < plan->n_sealed_group && plan->sealed_group[i] < n_sealed) {
        *secrets = *spec->secrets;
        secrets->sealed = sealed[plan->sealed_group[i]];
        spec->secrets = secrets;
    }
}

static Spec make_command_spec(const struct nl_run *run, uint32_t i,
                              Nodelink__V1__Secrets *secrets) {
    const struct nl_run_step *step = nl_run_step(run);
    const Nodelink__V1__RunPlan *plan = &step->plan;
    Spec spec = nl_run_own(run, plan->spec);
    spec.agent_id = run->plan->agents[i];
    if (run->rules.has_deadlines) {
        spec.start_by_ms = start_deadline(run);
        spec.finish_by_ms = nl_run_finish_deadline(run);
    }
    // The time limits of a step count from the creation of its task.
    if (run->rules.has_deadlines && !nl_run_has_steps(run)) {
        spec.start_within_ms = spec.finish_within_ms = 0;
    }
    use_sealed_group(&spec, plan, i - step->start, plan->sealed, plan->n_sealed, secrets);
    return spec;
}

bool nl_run_is_late(const struct nl_run *run, uint64_t now_ms) {
    uint64_t start = start_deadline(run), finish = nl_run_finish_deadline(run);
    return run->rules.has_deadlines &&
           ((start != 0 && start <= now_ms) || (finish != 0 && finish <= now_ms));
}

int nl_run_stop_late(struct nl_state *state, struct nl_run_rec *rec) {
    return nl_run_stop(state, rec, NL_RUN_STOPPED,
                       "its deadline passed before the command had started on all agents");
}

static int set_running(struct nl_state *state, struct nl_run_rec *rec, uint32_t i,
                       enum nl_run_phase phase) {
    return nl_run_set_host(state, rec, i, HOST(phase, NL_HOST_RUNNING, NL_CAUSE_NONE));
}

static int submit_command(struct nl_apply *a, struct nl_run_rec *rec, uint32_t i) {
    struct nl_run *run = &rec->run;
    Nodelink__V1__Secrets secrets;
    struct nl_outcome outcome;
    int rv =
        nl_run_submit(a, run, i + 1, DETAIL(NONE), make_command_spec(run, i, &secrets), &outcome);
    if (rv != NL_OK) {
        return rv;
    }
    bool known = outcome.code == NL_OUTCOME_EXISTED && nl_run_has_key(run);
    if (outcome.code != NL_OUTCOME_OK && !known) {
        return nl_run_refuse_host(a->state, rec, i, cause_of_refusal(outcome.code));
    }
    rv = set_running(a->state, rec, i, NL_PHASE_COMMAND);
    return rv == NL_OK && known && nl_task_is_terminal((enum nl_task_state)outcome.value)
               ? nl_run_host_task_ended(a, rec, i, &nl_run_open_task(a->state, run, i + 1)->task)
               : rv;
}

// Creates the host's command, or continues after it if an earlier run has completed it.
static int start_command(struct nl_apply *a, struct nl_run_rec *rec, uint32_t i) {
    if (!nl_unfinished_resumes(a->state, &rec->run, i)) {
        return submit_command(a, rec, i);
    }
    // Without a task, nothing else would keep `after` from putting a dead host into service.
    enum nl_run_cause refusal = predict_refusal(a->state, &rec->run, i, 0);
    return refusal != NL_CAUSE_NONE ? nl_run_refuse_host(a->state, rec, i, refusal)
                                    : nl_run_advance_host(a->state, rec, i, NL_PHASE_VERIFY);
}

static int submit_condition(struct nl_apply *a, struct nl_run_rec *rec, uint32_t i) {
    const struct nl_run *run = &rec->run;
    Spec spec = nl_run_own(run, nl_run_extra(run, NL_PLAN_REBOOT_IF));
    struct nl_outcome outcome;
    spec.agent_id = run->plan->agents[i];
    spec.wait_for_agent_ms = nl_run_step(run)->plan.spec->wait_for_agent_ms;
    spec.timeout_ms = spec.timeout_ms != 0 ? spec.timeout_ms : NL_RUN_CHECK_MS;
    spec.start_by_ms = start_deadline(run);
    spec.finish_by_ms = nl_run_finish_deadline(run);
    bool denied;
    int rv = nl_run_stop_if_denied(a->state, rec, &spec, spec.agent_id, &denied);
    if (rv != NL_OK || denied) {
        return rv == NL_OK ? nl_run_refuse_host(a->state, rec, i, NL_CAUSE_DENIED) : rv;
    }
    rv = nl_run_submit(a, run, i + 1, DETAIL(CONDITION), spec, &outcome);
    if (rv != NL_OK) {
        return rv;
    }
    return outcome.code == NL_OUTCOME_OK
               ? set_running(a->state, rec, i, NL_PHASE_CONDITION)
               : nl_run_refuse_host(a->state, rec, i, cause_of_refusal(outcome.code));
}

// A host that an earlier run has rebooted needs no reboot any more, but it may still be unhealthy
// or out of service. It therefore repeats all its phases.
static bool asks_condition(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const Nodelink__V1__RunPlan *plan = &nl_run_step(run)->plan;
    if (plan->reboot_if == NULL || nl_unfinished_resumes(state, run, i)) {
        return false;
    }
    if (run->rules.tracks_unfinished) {
        return nl_run_unfinished(state, run, i) == NULL ||
               NL_PLANTED_DEFECT("condition-skips-unfinished");
    }
    return (plan->verify == NULL && plan->after == NULL) ||
           !nl_retry_must_finish_host(state, run, i);
}

int nl_run_start_host(struct nl_apply *a, struct nl_run_rec *rec) {
    struct nl_state *state = a->state;
    struct nl_run *run = &rec->run;
    const Nodelink__V1__RunPlan *plan = &nl_run_step(run)->plan;
    bool admitted;
    if (nl_run_is_late(run, state->clock_ms)) {
        return nl_run_stop_late(state, rec);
    }
    assert(run->begun < run->batch_end);
    assert(plan->parallel == 0 || nl_run_working(run) < plan->parallel);
    int rv = run->begun == run->batch_start ? nl_run_limit_batch(state, run) : NL_OK;
    if (rv != NL_OK) {
        return rv;
    }
    uint32_t i = run->begun++;
    rv = admit_host(state, rec, i, &admitted);
    if (!admitted) {
        return rv;
    }
    if (asks_condition(state, run, i)) {
        return submit_condition(a, rec, i);
    }
    // Without `after`, only the command could undo `before`.
    if (plan->before == NULL || (plan->after == NULL && nl_unfinished_resumes(state, run, i))) {
        return start_command(a, rec, i);
    }
    // A host whose task would be refused is left out before `before` takes it out of service.
    enum nl_run_cause refusal = predict_refusal(state, run, i, plan->spec->wait_for_agent_ms);
    return refusal != NL_CAUSE_NONE ? nl_run_refuse_host(state, rec, i, refusal)
                                    : nl_run_park_host(state, rec, i);
}

int nl_run_start_ready_host(struct nl_apply *a, struct nl_run_rec *rec) {
    const struct nl_run *run = &rec->run;
    bool admitted;
    if (nl_run_is_late(run, a->state->clock_ms)) {
        return nl_run_stop_late(a->state, rec);
    }
    uint32_t i = run->batch_start;
    while (!nl_run_host_is(run->hosts[i], NL_PHASE_COMMAND, NL_HOST_DUE)) {
        i++;
        assert(i < run->begun);
    }
    int rv = admit_host(a->state, rec, i, &admitted);
    return admitted ? start_command(a, rec, i) : rv;
}

// ---- reboot probes and health checks -----------------------------------------

// Builds a no-op task, owned by the run's user, that runs once the host has a new boot id.
static Spec make_reboot_probe_spec(const struct nl_run *run, const Spec *command,
                                   const struct nl_agent *agent) {
    char *none = (char *)protobuf_c_empty_string;
    Spec spec = *command;
    spec.cmd = (char *)"true";
    spec.n_argv = spec.n_env = spec.n_job_parameters = 0;
    spec.working_dir = spec.builtin = spec.upload = spec.job = none;
    if (run->rules.probes_without_shell) {
        spec.shell = none;
        spec.login = false;
    }
    spec.input = false;
    spec.timeout_ms = spec.start_by_ms = spec.start_within_ms = 0;
    spec.docker = NULL;
    spec.secrets = NULL;
    spec.bounds = NULL;
    spec.after_boot_id = agent != NULL && agent->host_boot_id != NULL ? agent->host_boot_id : none;
    return spec;
}

// Makes the task retry until it succeeds or `limit_ms` has passed.
static void set_retries_until_limit(Spec *spec, uint64_t limit_ms) {
    uint64_t spread_ms = limit_ms / (NL_STATE_ATTEMPTS_MAX * 3 / 4);
    spec->attempts = NL_STATE_ATTEMPTS_MAX;
    spec->n_retry_on = 0;
    spec->retry_delay_ms = VERIFY_DELAY_MS;
    spec->retry_delay_max_ms = spread_ms > VERIFY_DELAY_MAX_MS ? spread_ms : VERIFY_DELAY_MAX_MS;
    spec->wait_for_agent_ms = spec->finish_within_ms = limit_ms;
}

// *ret is false if the check's owner may no longer run it, or the agent takes no task.
static int submit_recheck(struct nl_apply *a, const struct nl_run *run, uint32_t i,
                          const Nodelink__V1__UnfinishedHost *record, bool *ret) {
    Spec *check = nodelink__v1__task_spec__unpack(NULL, record->check.len, record->check.data);
    struct nl_outcome outcome = {NL_OUTCOME_NOTHING, 0};
    int rv = NL_OK;
    if (check == NULL) {
        return NL_ENOMEM;
    }
    Spec spec = *check;
    spec.agent_id = run->plan->agents[i];
    spec.allow_paused = nl_run_step(run)->plan.spec->allow_paused;
    spec.finish_by_ms = nl_run_finish_deadline(run);
    set_retries_until_limit(&spec, record->check_ms);
    if (nl_owner_still_may(a->state, &spec, spec.agent_id, NULL) &&
        nl_host_problem(a->state, run, i + 1, &spec, spec.agent_id) == NL_CAUSE_NONE) {
        rv = nl_run_submit(a, run, i + 1, DETAIL(RECHECKING), spec, &outcome);
    }
    nodelink__v1__task_spec__free_unpacked(check, NULL);
    *ret = outcome.code == NL_OUTCOME_OK;
    return rv;
}

static int start_recheck(struct nl_apply *a, struct nl_run_rec *rec, uint32_t i) {
    const struct nl_run *run = &rec->run;
    const Spec own = nl_run_own(run, nl_run_step(run)->plan.spec);
    const struct nl_judgement judgement = nl_run_judge_host(a->state, run, i);
    bool started = false;
    int rv = NL_OK;
    if (judgement.verdict == NL_NEEDS_RECHECK &&
        nl_owner_still_may(a->state, &own, run->plan->agents[i], NULL)) {
        rv = submit_recheck(a, run, i, judgement.record, &started);
    }
    if (rv != NL_OK) {
        return rv;
    }
    if (!started) {
        return nl_run_complete_host(a->state, rec, i, false);
    }
    return nl_run_set_host(a->state, rec, i,
                           HOST(NL_PHASE_VERIFY, NL_HOST_RUNNING, NL_CAUSE_RECHECK));
}

int nl_run_start_follow_up(struct nl_apply *a, struct nl_run_rec *rec) {
    struct nl_state *state = a->state;
    const struct nl_run *run = &rec->run;
    const struct nl_run_step *step = nl_run_step(run);
    const Nodelink__V1__RunPlan *plan = &step->plan;
    struct nl_outcome outcome = {NL_OUTCOME_NOTHING, 0};
    assert(nl_run_follow_ups(run) > 0);
    uint32_t i = rec->follow_ups_below - 1;
    while (!nl_run_follow_up_due(run, i) || (run->held && run->hosts[i].phase != NL_PHASE_REBOOT)) {
        i--;
    }
    if (run->hosts[i].cause == NL_CAUSE_RECHECK) {
        return start_recheck(a, rec, i);
    }
    enum nl_run_phase phase = run->hosts[i].phase;
    bool boot = phase == NL_PHASE_REBOOT;
    const struct nl_agent *agent = nl_state_agent(state, run->plan->agents[i]);
    Spec spec = boot ? make_reboot_probe_spec(run, plan->spec, agent) : *plan->verify;
    spec = nl_run_own(run, &spec);
    Nodelink__V1__Secrets secrets;
    use_sealed_group(&spec, plan, i - step->start, plan->verify_sealed, plan->n_verify_sealed,
                     &secrets);
    spec.agent_id = run->plan->agents[i];
    spec.finish_by_ms = nl_run_finish_deadline(run);
    set_retries_until_limit(&spec, boot ? nl_run_reboot_ms(plan) : nl_run_verify_ms(plan));
    bool denied;
    int rv = nl_run_stop_if_denied(state, rec, &spec, spec.agent_id, &denied);
    if (rv != NL_OK) {
        return rv;
    }
    enum nl_run_cause refusal =
        denied ? NL_CAUSE_DENIED : nl_host_problem(state, run, i + 1, &spec, spec.agent_id);
    if (refusal != NL_CAUSE_NONE) {
        return nl_run_set_host(state, rec, i, HOST(phase, NL_HOST_NOT_STARTED, refusal));
    }
    rv = nl_run_submit(a, run, i + 1, boot ? DETAIL(BOOTING) : DETAIL(VERIFYING), spec, &outcome);
    if (rv != NL_OK) {
        return rv;
    }
    return outcome.code == NL_OUTCOME_OK
               ? nl_run_set_host(state, rec, i, HOST(phase, NL_HOST_RUNNING, run->hosts[i].cause))
               : nl_run_set_host(state, rec, i, HOST(phase, NL_HOST_FAILED, NL_CAUSE_NONE));
}
