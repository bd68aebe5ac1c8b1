// Runs of earlier feature versions. This file turns every run into one form, so that the engine
// does not ask for a version: a list of steps without the options that the version ignored, a
// state for each host, and the rules that the run follows.
#include "cluster/state/planted.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/unfinished.h"
#include "cluster/state/untracked.h"
#include "common/proto/messages.h"

typedef Nodelink__V1__RunPlan Plan;

// ---- plans and rules ---------------------------------------------------------

static struct nl_run_rules find_rules(const struct nl_state *state, const struct nl_run *run) {
    bool verified = run->format >= NL_RUN_FORMAT_DETAILS, scoped = run->scope != NULL;
    bool hooks = nl_state_has(state, NL_FEATURE_HOOKS);
    return (struct nl_run_rules){
        .adapts_batches = verified,
        .counts_cancels = verified,
        .has_deadlines = verified,
        .heeds_pauses = verified,
        .allows_paused = nl_state_has(state, NL_FEATURE_ALLOW_PAUSED),
        .skips_busy_hosts = verified,
        .sees_parked_hosts = run->extended || run->format == NL_RUN_FORMAT_HOSTS,
        .stops_at_busy_hosts = scoped,
        .expires_while_paused = scoped,
        .reports_paused_verify = scoped,
        .is_paced = nl_state_has(state, NL_FEATURE_PACING),
        .numbers_pauses = nl_state_has(state, NL_FEATURE_NUMBERED_PAUSES),
        .repeats_failed_check = verified && hooks,
        .reboots_after_cancel = hooks,
        .probes_without_shell = nl_state_has(state, NL_FEATURE_SHELLS),
        .distrusts_restores = nl_state_has(state, NL_FEATURE_UNTRACKED),
        .ends_steps_as_batches = run->format == NL_RUN_FORMAT_HOSTS,
        .tracks_unfinished = run->format == NL_RUN_FORMAT_HOSTS,
        .confirms_reboots = run->format == NL_RUN_FORMAT_HOSTS,
        .protects_capacity =
            run->format == NL_RUN_FORMAT_HOSTS && nl_state_has(state, NL_FEATURE_CAPACITY),
        .returns_only_good =
            run->format == NL_RUN_FORMAT_HOSTS && nl_state_has(state, NL_FEATURE_KNOWN_GOOD),
    };
}

static void clear_ignored_options(const struct nl_state *state, const struct nl_run *run,
                                  Plan *plan) {
    plan->n_step_plans = 0;
    if (run->format != NL_RUN_FORMAT_HOSTS) {
        plan->unfinished = plan->resumed = 0;
    }
    if (!run->extended) {
        plan->pick = 0;
        plan->before = plan->after = plan->reboot_if = NULL;
    }
    if (!nl_state_has(state, NL_FEATURE_BATCH_GROUPS)) {
        plan->n_groups = plan->n_verify_sealed = 0;
    }
    if (run->format == NL_RUN_FORMAT_MARKS) {
        plan->verify = NULL;
        plan->reboot = plan->no_wait = plan->wait_paused = false;
        plan->task_key = nl_message_text(NULL);
        plan->n_sealed = 0;
    }
}

uint32_t nl_run_count_steps(const Plan *plan, bool extended) {
    return extended && plan->n_step_plans > 0 ? (uint32_t)plan->n_step_plans : 1;
}

void nl_run_normalize(const struct nl_state *state, struct nl_run *run) {
    bool has_steps = run->extended && run->plan->n_step_plans > 0;
    bool hooks = nl_state_has(state, NL_FEATURE_HOOKS);
    uint32_t start = 0;
    run->rules = find_rules(state, run);
    for (uint32_t i = 0; i < run->n_steps; i++) {
        const Plan *plan = has_steps ? run->plan->step_plans[i] : run->plan;
        bool batches = hooks ? nl_plan_has_batches(plan) : plan->n_batches > 0;
        struct nl_run_step *step = &run->steps[i];
        *step = (struct nl_run_step){
            .plan = *plan,
            .start = start,
            .end = start + (uint32_t)plan->n_agents,
            .is_rolling = batches || plan->parallel > 0,
            .tolerates_unreached = hooks && !run->extended && nl_plan_is_upgrade(plan)};
        step->plan.step = has_steps ? plan->step : 0;
        clear_ignored_options(state, run, &step->plan);
        if (NL_PLANTED_DEFECT("batch-spans-groups")) {
            step->plan.n_groups = 0;
        }
        start = step->end;
    }
}

Nodelink__V1__TaskSpec nl_run_own(const struct nl_run *run, const Nodelink__V1__TaskSpec *spec) {
    const Nodelink__V1__TaskSpec *owner = run->plan->spec;
    Nodelink__V1__TaskSpec owned = *spec;
    if (run->extended) {  // the node has signed each command of the other runs
        owned.submitted_by = owner->submitted_by;
        owned.submitted_as = owner->submitted_as;
        owned.submitter_id = owner->submitter_id;
        owned.traceparent = owner->traceparent;
        owned.tracestate = owner->tracestate;
    }
    return owned;
}

enum nl_run_cause nl_run_cause_of_end(const struct nl_run *run) {
    bool known = run->extended || run->format == NL_RUN_FORMAT_HOSTS;
    return known ? NL_CAUSE_RUN_ENDED : NL_CAUSE_PAUSED;
}

bool nl_task_counts_as_unknown(const struct nl_apply *a, const struct nl_task *task, bool of_run) {
    bool checks = !of_run || a->command->rules >= NL_STATE_RULES_HOSTS;
    return (checks && nl_task_outcome_is_unknown(task)) ||
           (nl_state_has(a->state, NL_FEATURE_UNTRACKED) && task->dispatched_ms == 0 &&
            nl_task_may_have_run_untracked(a->state, task));
}

// ---- stops that protected a service before its capacity was counted ----------

bool nl_run_fails_paused_host(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    if (!run->rules.tracks_unfinished || run->rules.protects_capacity) {
        return false;
    }
    const Nodelink__V1__UnfinishedHost *record = nl_run_unfinished(state, run, i);
    return record != NULL && record->hook_host[0] != '\0';
}

const Nodelink__V1__UnfinishedHost *nl_run_find_overtaken(const struct nl_state *state,
                                                          const struct nl_run *run) {
    const struct nl_run_step *step = nl_run_step(run);
    char service[NL_SERVICE_SIZE];
    const Nodelink__V1__UnfinishedHost *record = NULL;
    if (!run->rules.tracks_unfinished || run->rules.protects_capacity ||
        run->batch_start - step->start < step->plan.unfinished) {
        return NULL;
    }
    nl_service_of(state, run->plan, &step->plan, service);
    while ((record = nl_state_unfinished_of(state, service, record)) != NULL) {
        uint32_t i = nl_run_find_host(run, record->agent, run->begun);
        if (i < step->end && nl_run_host_agent(state, run, i) != NULL) {
            break;
        }
    }
    return record;
}

// ---- new runs ----------------------------------------------------------------

struct nl_run_admission nl_run_admission(const struct nl_apply *a) {
    const struct nl_state *state = a->state;
    struct nl_run_admission checks = {
        .format = NL_RUN_FORMAT_MARKS,
        .checks_task_ids = a->command->rules >= NL_STATE_RULES_RUN_IDS,
        .checks_run_ids = nl_state_has(state, NL_FEATURE_VERIFIED_RUNS),
        .checks_obstacles = nl_state_has(state, NL_FEATURE_LOCKS),
        .has_scope = nl_state_has(state, NL_FEATURE_HOST_CHECKS),
        .has_hooks = nl_state_has(state, NL_FEATURE_HOOKS)};
    if (nl_state_has(state, NL_FEATURE_HOST_PHASES)) {
        checks.format = NL_RUN_FORMAT_HOSTS;
    } else if (nl_state_has(state, NL_FEATURE_VERIFIED_RUNS)) {
        checks.format = NL_RUN_FORMAT_DETAILS;
    }
    return checks;
}

// ---- marks and details -------------------------------------------------------

static enum nl_run_cause cause_of_detail(uint8_t detail) {
    if (detail == DETAIL(NOT_STARTED)) {
        return NL_CAUSE_RUN_ENDED;
    }
    for (enum nl_run_cause cause = NL_CAUSE_NONE; cause < NL_CAUSES; cause++) {
        if (nl_run_cause_detail(cause) == detail) {
            return cause;
        }
    }
    return NL_CAUSE_NONE;
}

// Finds the phase that the detail stands for together with this mark.
static bool find_phase(uint8_t mark, uint8_t detail, struct nl_run_host *ret) {
    for (unsigned phase = NL_PHASE_CONDITION; phase < NL_PHASE_DONE; phase++) {
        for (unsigned outcome = NL_HOST_DUE; outcome <= NL_HOST_FAILED; outcome++) {
            *ret = HOST(phase, outcome, NL_CAUSE_NONE);
            if (nl_run_host_detail_of(*ret, false) == detail && nl_run_host_mark(*ret) == mark) {
                return true;
            }
        }
    }
    return false;
}

// Where the two do not tell the phase, this assumes that the host needs its command again.
static struct nl_run_host host_of_mark(uint8_t mark, uint8_t detail) {
    enum nl_run_cause cause = cause_of_detail(detail);
    bool drained = detail == DETAIL(LEFT_OUT) || detail == DETAIL(BEFORE_FAILED);
    struct nl_run_host host;
    if (detail != DETAIL(NONE) && find_phase(mark, detail, &host)) {
        return host;
    }
    switch (mark) {
        case NL_RUN_WAITING:
            return HOST(NL_PHASE_START, NL_HOST_DUE, NL_CAUSE_NONE);
        case NL_RUN_BEGUN:
            return HOST(NL_PHASE_COMMAND, NL_HOST_RUNNING, cause);
        case NL_RUN_SUCCEEDED:
            return HOST(NL_PHASE_DONE, NL_HOST_SUCCEEDED, NL_CAUSE_NONE);
        case NL_RUN_FAILED:
            return detail == DETAIL(NOT_VERIFIED)
                       ? HOST(NL_PHASE_VERIFY, NL_HOST_NOT_STARTED, NL_CAUSE_PAUSED)
                       : HOST(NL_PHASE_COMMAND, NL_HOST_FAILED, cause);
        case NL_RUN_TIMED_OUT:
            return HOST(NL_PHASE_COMMAND, NL_HOST_TIMED_OUT, NL_CAUSE_NONE);
        case NL_RUN_TAKEN_BACK:
            return HOST(NL_PHASE_COMMAND, NL_HOST_CANCELLED, NL_CAUSE_NONE);
        case NL_RUN_LOST:
            return HOST(NL_PHASE_COMMAND, NL_HOST_UNKNOWN, cause);
        case NL_RUN_UNREACHED:
            return HOST(drained ? NL_PHASE_BEFORE : NL_PHASE_START, NL_HOST_NOT_STARTED, cause);
        default:
            return HOST(NL_PHASE_START, NL_HOST_SKIPPED,
                        cause != NL_CAUSE_NONE ? cause : NL_CAUSE_PAUSED);
    }
}

void nl_run_store_host(struct nl_run *run, uint32_t i, struct nl_run_host host) {
    bool has_after = nl_run_step_of(run, i)->plan.after != NULL;
    run->marks[i] = nl_run_host_mark(host);
    run->details[i] =
        run->format == NL_RUN_FORMAT_MARKS ? DETAIL(NONE) : nl_run_host_detail_of(host, has_after);
    // A replica must not know more than one that loads the run from a snapshot.
    run->hosts[i] =
        run->format == NL_RUN_FORMAT_HOSTS ? host : host_of_mark(run->marks[i], run->details[i]);
}

// ---- snapshots ---------------------------------------------------------------

enum nl_run_format nl_run_format_of(const Nodelink__V1__RunProgress *progress) {
    if (progress->hosts.len > 0) {
        return NL_RUN_FORMAT_HOSTS;
    }
    return progress->details.len > 0 ? NL_RUN_FORMAT_DETAILS : NL_RUN_FORMAT_MARKS;
}

static bool detail_ok(const struct nl_run *run, uint8_t mark, uint8_t detail) {
    bool of_hooks = detail >= DETAIL(CONDITION) && detail <= DETAIL(PASSED_OVER);
    bool active = (detail >= DETAIL(REBOOTED) && detail <= DETAIL(VERIFYING)) ||
                  (detail >= DETAIL(CONDITION) && detail <= DETAIL(AWAITS_AFTER));
    return (detail <= DETAIL(NOT_VERIFIED) || detail == DETAIL(GONE) ||
            (of_hooks && run->extended)) &&
           (!active || mark == NL_RUN_BEGUN);
}

static bool load_marks(struct nl_run *run, const Nodelink__V1__RunProgress *p) {
    size_t n = run->plan->n_agents;
    if (p->marks.len != n || (p->details.len != 0 && p->details.len != n)) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        run->marks[i] = p->marks.data[i];
        run->details[i] = p->details.len != 0 ? p->details.data[i] : DETAIL(NONE);
        if (run->marks[i] >= NL_RUN_MARKS || !detail_ok(run, run->marks[i], run->details[i])) {
            return false;
        }
        run->hosts[i] = host_of_mark(run->marks[i], run->details[i]);
    }
    return true;
}

bool nl_run_load_hosts(struct nl_run *run, const Nodelink__V1__RunProgress *p) {
    size_t n = run->plan->n_agents;
    if (run->format != NL_RUN_FORMAT_HOSTS) {
        return load_marks(run, p);
    }
    if (p->hosts.len != n * sizeof *run->hosts || p->marks.len != 0 || p->details.len != 0) {
        return false;
    }
    memcpy(run->hosts, p->hosts.data, p->hosts.len);
    for (uint32_t i = 0; i < n; i++) {
        struct nl_run_host host = run->hosts[i];
        if (host.phase >= NL_PHASES || host.outcome >= NL_HOST_OUTCOMES ||
            host.cause >= NL_CAUSES) {
            return false;
        }
        nl_run_store_host(run, i, host);
    }
    return true;
}

void nl_run_save_hosts(const struct nl_run *run, Nodelink__V1__RunProgress *progress) {
    size_t n = run->plan->n_agents;
    if (run->format == NL_RUN_FORMAT_HOSTS) {
        progress->hosts = (ProtobufCBinaryData){n * sizeof *run->hosts, (uint8_t *)run->hosts};
        return;
    }
    progress->marks = (ProtobufCBinaryData){n, run->marks};
    if (run->format == NL_RUN_FORMAT_DETAILS) {
        progress->details = (ProtobufCBinaryData){n, run->details};
    }
}

// ---- upgrades ----------------------------------------------------------------

// This changes frozen records in place, which is safe because no snapshot reads these fields.
void nl_runs_normalize_all(struct nl_state *state) {
    for (uint32_t slot = 1; slot < state->runs.next_slot; slot++) {
        if (nl_table_get(&state->runs, slot) != NULL) {
            nl_run_normalize(state, &nl_run_at(state, slot)->run);
        }
    }
}

// A detail that names a refusal does not tell whether `before` had run for the host. It may have if
// the host is in the latest batch.
static struct nl_run_host assume_drained(const struct nl_run *run, uint32_t i) {
    struct nl_run_host host = run->hosts[i];
    bool refused = host.cause == NL_CAUSE_DENIED || host.cause == NL_CAUSE_OUT_OF_SCOPE;
    if (refused && host.phase == NL_PHASE_START && run->prepared && i >= run->batch_start) {
        host.phase = NL_PHASE_BEFORE;
    }
    return host;
}

static int import_unfinished_hosts(struct nl_state *state, const struct nl_run *run) {
    int rv = NL_OK;
    for (uint32_t i = 0; rv == NL_OK && i < run->begun; i++) {
        rv = nl_unfinished_note(state, run, i, assume_drained(run, i));
    }
    return rv;
}

static int convert_open_run(struct nl_state *state, const struct nl_run *old) {
    struct nl_run_rec *rec;
    int rv = nl_run_touch(state, old, &rec);
    if (rv != NL_OK) {
        return rv;
    }
    rec->run.format = NL_RUN_FORMAT_HOSTS;
    nl_run_normalize(state, &rec->run);
    for (uint32_t i = 0; i < rec->run.plan->n_agents; i++) {
        nl_run_store_host(&rec->run, i, rec->run.hosts[i]);
    }
    return NL_OK;
}

int nl_runs_upgrade(struct nl_apply *a) {
    struct nl_state *state = a->state;
    const struct nl_table *runs = &state->runs;
    int rv = NL_OK;
    // Oldest first, so that a later success clears what an earlier run left unfinished.
    for (uint32_t slot = nl_order_first(runs, NL_ORDER_ALL, runs->root);
         rv == NL_OK && slot != NL_SLOT_NONE; slot = nl_order_next(runs, NL_ORDER_ALL, slot)) {
        const struct nl_run *run = &nl_run_at(state, slot)->run;
        rv = import_unfinished_hosts(state, run);
        if (rv == NL_OK && run->finished_ms == 0 && run->format == NL_RUN_FORMAT_DETAILS) {
            rv = convert_open_run(state, run);
        }
    }
    return rv == NL_OK ? nl_runs_go_on(a) : rv;
}
