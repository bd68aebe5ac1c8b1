// Checks runs and schedules. The model counts tasks as they are created and end, and does not use
// the counters in a run's record. check_rollouts.c adds the checks for steps, hooks and results.

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/schedule_hosts.h"
#include "tests/sim/operator/run_model.h"

typedef Nodelink__V1__Command Command;
typedef Nodelink__V1__RunPlan Plan;

static struct run_model *models;  // newest first

const struct run_model *sim_run_models(void) {
    return models;
}

void sim_check_runs_free(void) {
    while (models != NULL) {
        struct run_model *next = models->next;
        free(models);
        models = next;
    }
}

// ---- the start of a run ----------------------------------------------------------------

static void check_scheduled_start(const struct nl_state *state, const Nodelink__V1__ScheduleFire *m,
                                  struct run_model *model) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(state, m->name);
    bool trigger = nl_schedule_is_trigger(record->schedule);
    bool forbids = !trigger && record->schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__FORBID;
    SIM_CHECK(m->now || !record->paused, "paused schedule %s starts run %s", m->name, model->id);
    memcpy(model->schedule, m->name, strlen(m->name) + 1);
    if (!m->now) {
        model->due = trigger ? m->arrivals_until : m->planned_ms;
        model->of_turns = m->by_host;
        sim.counts[SIM_RUNS_SCHEDULED]++;
    }
    for (const struct run_model *other = models; other != NULL; other = other->next) {
        if (strcmp(other->schedule, m->name) != 0) {
            continue;
        }
        SIM_CHECK(model->due == 0 || other->due != model->due,
                  "schedule %s starts runs %s and %s for the same due time", m->name, other->id,
                  model->id);
        SIM_CHECK(!forbids || other->ended, "schedule %s starts run %s while run %s is open",
                  m->name, model->id, other->id);
    }
}

static struct run_model *find_model(const char *id) {
    struct run_model *model = models;
    while (model != NULL && strcmp(model->id, id) != 0) {
        model = model->next;
    }
    return model;
}

static void take_rules(struct run_model *model, const Plan *plan) {
    for (uint32_t i = 0; i < plan->n_agents; i++) {
        const Plan *part = nl_run_part_at(plan, i).plan;
        assert(part->step <= SIM_STEPS_MAX);
        model->steps[part->step] = (struct step_model){
            .parallel = part->parallel, .pick = part->pick, .has_before = part->before != NULL};
    }
}

static void take_hosts(struct run_model *model, const Plan *plan) {
    model->n_hosts = (uint32_t)plan->n_agents;
    for (uint32_t i = 0; i < model->n_hosts; i++) {
        model->hosts[i].agent = sim_agent_of(plan->agents[i]);
        model->hosts[i].step = nl_run_part_at(plan, i).plan->step;
        model->hosts[i].needs_after = nl_run_part_at(plan, i).plan->after != NULL;
    }
}

static struct run_model *add_model(const struct nl_state *state, const Command *command,
                                   const struct nl_run *run) {
    struct run_model *model = calloc(1, sizeof *model);
    assert(model != NULL && run->plan->n_agents <= SIM_PLACES_MAX);
    memcpy(model->id, run->id, strlen(run->id) + 1);
    model->has_lock = run->plan->lock[0] != '\0';  // the operator uses only one lock
    const struct run_model *retried = find_model(run->plan->retry_of);
    model->root = retried != NULL ? retried->root : model;
    take_hosts(model, run->plan);
    if (command->body_case == SIM_BODY(RUN_CREATE)) {
        take_rules(model, command->run_create->plan);
    } else {
        SIM_CHECK(command->body_case == SIM_BODY(SCHEDULE_FIRE), "no command created run %s",
                  run->id);
        take_rules(model, run->plan);
        check_scheduled_start(state, command->schedule_fire, model);
    }
    for (const struct run_model *other = models; other != NULL; other = other->next) {
        SIM_CHECK(!model->has_lock || !other->has_lock || other->ended,
                  "runs %s and %s hold the same lock", other->id, model->id);
    }
    model->next = models;
    models = model;
    sim.counts[SIM_RUNS_STARTED]++;
    sim.counts[SIM_RUNS_RETRIED] += retried != NULL;
    return model;
}

static struct run_model *get_model(const struct nl_state *state, const Command *command,
                                   const struct nl_run *run) {
    struct run_model *model = find_model(run->id);
    return model != NULL ? model : add_model(state, command, run);
}

// ---- tasks -----------------------------------------------------------------------------

static bool is_resume_of(const Command *command, const struct nl_run *run) {
    return command->body_case == SIM_BODY(RUN_CHANGE) &&
           command->run_change->verb == NODELINK__V1__RUN_CHANGE__VERB__RESUME &&
           strcmp(command->run_change->run_id, run->id) == 0;
}

// Returns the largest number of hosts that a batch of this plan can have.
static uint32_t largest_batch(const Plan *plan) {
    uint32_t largest = plan->n_batches == 0 ? (uint32_t)plan->n_agents : 0;
    for (size_t i = 0; i < plan->n_batches; i++) {
        uint32_t size = nl_run_agents_in(plan->batches[i], plan->n_agents);
        if (size > largest) {
            largest = size;
        }
    }
    return largest;
}

static void check_limits(const struct run_model *model, const struct nl_run *run, uint32_t index) {
    const Plan *plan = nl_run_part_at(run->plan, index).plan;
    const struct step_model *step = &model->steps[plan->step];
    uint32_t active = 0, in_batch = 0;
    for (uint32_t i = 0; i < model->n_hosts; i++) {
        const struct host_model *host = &model->hosts[i];
        // A host that is skipped after its task was created does not count towards its batch.
        bool replaced = run->marks[i] == NL_RUN_SKIPPED || run->marks[i] == NL_RUN_UNREACHED;
        active += host->active;
        in_batch += host->created[PHASE_COMMAND] && host->batch == run->batch && !replaced;
        SIM_CHECK(!host->active || host->batch == run->batch,
                  "run %s starts batch %u while %s is active", run->id, run->batch,
                  run->plan->agents[i]);
    }
    SIM_CHECK(step->parallel == 0 || active < step->parallel,
              "run %s exceeds its parallel limit of %u", run->id, step->parallel);
    SIM_CHECK(in_batch < largest_batch(plan), "batch %u of run %s has too many hosts", run->batch,
              run->id);
    size_t meant = plan->pick != 0 ? plan->pick : plan->n_agents;
    SIM_CHECK(
        plan->failures_max == 0 || model->failures < nl_run_agents_in(plan->failures_max, meant),
        "run %s starts a host after %u failures", run->id, model->failures);
    SIM_CHECK(plan->check == NULL ||
                  model->checks_passed - step->checks_earlier + step->first_batch >= run->batch,
              "run %s starts batch %u before its check has succeeded", run->id, run->batch);
}

static void on_command_created(const struct run_model *model, const Command *command,
                               const struct nl_run *run, uint32_t i) {
    const char *name = run->plan->agents[i];
    SIM_CHECK(!model->hosts[i].created[PHASE_COMMAND], "run %s starts %s a second time", run->id,
              name);
    SIM_CHECK(!model->paused || is_resume_of(command, run), "paused run %s starts %s", run->id,
              name);
    SIM_CHECK(!run->held, "run %s starts %s while it is on hold", run->id, name);
    check_limits(model, run, i);
    sim.counts[SIM_RUN_HOSTS]++;
    sim.counts[SIM_RUN_HOSTS_LATER] += run->batch > 1;
}

// The boot id of a simulated host is "boot-" and the number of its reboots.
static unsigned count_known_boots(const struct nl_state *state, const char *agent_id) {
    const char *boot_id = nl_state_agent(state, agent_id)->host_boot_id;
    return boot_id != NULL ? (unsigned)strtoul(boot_id + strlen("boot-"), NULL, 10) : 0;
}

// A host's turn never waits in a run, and each join or boot gets at most one.
static void check_turn(const struct nl_state *state, struct run_model *model,
                       struct host_model *host, const struct nl_task *task) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(state, model->schedule);
    SIM_CHECK(task->state == NL_TASK_DISPATCHED, "task %s waits for its host", task->id);
    if (record == NULL) {
        return;
    }
    host->arrival = nl_schedule_arrival_of(record, nl_state_agent(state, task->spec->agent_id));
    for (const struct run_model *other = models; other != NULL; other = other->next) {
        bool related =
            other != model && other->of_turns && strcmp(other->schedule, model->schedule) == 0;
        for (size_t i = 0; related && i < other->n_hosts; i++) {
            SIM_CHECK(other->hosts[i].arrival != host->arrival,
                      "runs %s and %s start %s for the same arrival", other->id, model->id,
                      task->spec->agent_id);
        }
    }
}

static enum host_phase phase_of(const struct nl_task *task) {
    static const Nodelink__V1__RunDetail DETAILS[PHASES] = {
        SIM_DETAIL(CONDITION), SIM_DETAIL(NONE), SIM_DETAIL(BOOTING), SIM_DETAIL(VERIFYING)};
    for (enum host_phase phase = 0; phase < PHASES; phase++) {
        char id[NL_RUN_TASK_ID_SIZE];
        nl_run_host_task_id(task->spec->run, task->spec->run_place, DETAILS[phase], id);
        if (strcmp(task->id, id) == 0) {
            return phase;
        }
    }
    sim_violation("task %s belongs to no phase of its host", task->id);
}

static void on_host_task_created(const struct nl_state *state, const Command *command,
                                 struct run_model *model, const struct nl_run *run,
                                 const struct nl_task *task) {
    uint32_t i = task->spec->run_place - 1;
    struct host_model *host = &model->hosts[i];
    enum host_phase phase = phase_of(task);
    SIM_CHECK(strcmp(task->spec->agent_id, run->plan->agents[i]) == 0,
              "task %s is for the wrong host", task->id);
    SIM_CHECK(!host->active, "task %s overlaps another task of its host and run", task->id);
    sim_check_step_order(model, run, i);
    if (phase == PHASE_COMMAND) {
        on_command_created(model, command, run, i);
        host->boots = count_known_boots(state, task->spec->agent_id);
    }
    if (phase == PHASE_COMMAND && model->of_turns) {
        check_turn(state, model, host, task);
    }
    sim_check_phase(model, run, i, phase);
    host->created[phase] = host->active = true;
    host->batch = run->batch;
}

static void on_host_task_ended(struct run_model *model, const struct nl_run *run,
                               const struct nl_task *task) {
    uint32_t i = task->spec->run_place - 1;
    const Plan *plan = nl_run_part_at(run->plan, i).plan;
    struct host_model *host = &model->hosts[i];
    enum host_phase phase = phase_of(task);
    // A reboot may end its own command. Then the host's new boot id decides about the result.
    bool may_reboot = phase == PHASE_COMMAND && plan->reboot;
    host->active = false;
    host->rebooted = sim_host_boots((unsigned)host->agent) > host->boots;
    host->succeeded[phase] = task->state == NL_TASK_COMPLETED || (may_reboot && host->rebooted);
    host->failed = !host->succeeded[phase];
    if (phase == PHASE_BOOT && host->created[PHASE_COMMAND] && !host->failed) {
        host->succeeded[PHASE_COMMAND] = true;
    } else if (phase == PHASE_CONDITION) {
        host->not_needed = task->result != NULL && task->result->exit_code == 1 &&
                           task->result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED;
        host->failed = host->failed && !host->not_needed;
    }
    bool has_spare = plan->pick != 0 && !sim_command_has_started(model, i);
    model->failures += (task->state == NL_TASK_FAILED || task->state == NL_TASK_TIMED_OUT) &&
                       host->failed && !may_reboot && !has_spare;
}

static bool is_recheck(const struct nl_task *task) {
    char id[NL_RUN_TASK_ID_SIZE];
    nl_run_host_task_id(task->spec->run, task->spec->run_place, SIM_DETAIL(RECHECKING), id);
    return task->spec->run_place > 0 && strcmp(task->id, id) == 0;
}

// The check that the host failed in another service. Its failure does not count for the stop rule.
static void on_recheck(struct run_model *model, const struct nl_task *task, bool created,
                       bool ends) {
    struct host_model *host = &model->hosts[task->spec->run_place - 1];
    if (created) {
        SIM_CHECK(!host->active, "task %s overlaps another task of its host and run", task->id);
        SIM_CHECK(!host->failed && !host->after.created,
                  "task %s checks a host that has failed or is back in service", task->id);
        host->active = true;
    }
    if (ends) {
        host->active = false;
        host->failed = task->state != NL_TASK_COMPLETED;
    }
}

static void on_task(const struct nl_state *state, const Command *command, const struct nl_run *run,
                    const struct nl_effect *effect) {
    struct run_model *model = get_model(state, command, run);
    const struct nl_task *task = effect->task;
    bool is_hook = task->spec->run_place == 0, created = effect->old_state == 0;
    bool ends = nl_task_is_terminal(task->state) && !nl_task_is_terminal(effect->old_state);
    SIM_CHECK(!created || (!model->cancelled && !model->ended),
              "run %s creates task %s after it was cancelled or ended", run->id, task->id);
    if (is_recheck(task)) {
        on_recheck(model, task, created, ends);
        return;
    }
    if (created && is_hook) {
        sim_check_hook_created(model, run, task);
    } else if (created) {
        on_host_task_created(state, command, model, run, task);
    }
    if (ends && is_hook) {
        sim_check_hook_ended(model, task);
    } else if (ends) {
        on_host_task_ended(model, run, task);
    }
}

// ---- the end of a run ------------------------------------------------------------------

static void on_run_ended(struct run_model *model, const struct nl_run *run) {
    SIM_CHECK(!model->hook_active, "run %s ends while a hook is active", run->id);
    for (uint32_t i = 0; i < model->n_hosts; i++) {
        struct host_model *host = &model->hosts[i];
        sim_check_host_result(model, run, i);
        SIM_CHECK(run->marks[i] != NL_RUN_WAITING ||
                      (!host->created[PHASE_COMMAND] && run->state != NL_RUN_ENDED),
                  "run %s ends without a result for %s", run->id, run->plan->agents[i]);
        host->has_success = run->marks[i] == NL_RUN_SUCCEEDED;
        host->unknown_after_revert = run->marks[i] == NL_RUN_LOST && sim_revert_was_reported();
        sim.counts[SIM_REBOOTS_NOT_NEEDED] += run->details[i] == SIM_DETAIL(NOT_NEEDED);
    }
    sim.counts[SIM_RELEASES_COMPLETED] += run->plan->n_steps > 0 && run->state == NL_RUN_ENDED;
    model->ended = true;
    sim.counts[SIM_RUNS_COMPLETED] += run->state == NL_RUN_ENDED;
    sim.counts[SIM_RUNS_STOPPED] += run->state == NL_RUN_STOPPED;
    sim.counts[SIM_RUNS_CANCELLED] += run->state == NL_RUN_CANCELLED;
}

// ---- commands --------------------------------------------------------------------------

static void on_run_changed(struct run_model *model, Nodelink__V1__RunChange__Verb verb) {
    model->paused = verb == NODELINK__V1__RUN_CHANGE__VERB__PAUSE;
    model->cancelled |= verb == NODELINK__V1__RUN_CHANGE__VERB__CANCEL;
    sim.counts[SIM_RUNS_PAUSED] += model->paused;
    sim.counts[SIM_RUNS_RESUMED] += verb == NODELINK__V1__RUN_CHANGE__VERB__RESUME;
}

// A new definition may reuse a due time of the old one.
static void forget_due_times(const Nodelink__V1__ScheduleSet *m) {
    for (struct run_model *model = models; model != NULL; model = model->next) {
        if (strcmp(model->schedule, m->schedule->name) == 0) {
            model->due = 0;
            model->of_turns = false;
        }
    }
}

static void on_accepted(const struct nl_state *state, const Command *command) {
    if (command->body_case == SIM_BODY(RUN_CHANGE)) {
        const struct nl_run *run = nl_state_run(state, command->run_change->run_id);
        on_run_changed(get_model(state, command, run), command->run_change->verb);
    } else if (command->body_case == SIM_BODY(SCHEDULE_SET)) {
        forget_due_times(command->schedule_set);
    } else if (command->body_case == SIM_BODY(CONFIG_BATCH)) {
        for (size_t i = 0; i < command->config_batch->n_steps; i++) {
            const Nodelink__V1__ConfigStep *step = command->config_batch->steps[i];
            if (step->body_case == NODELINK__V1__CONFIG_STEP__BODY_SCHEDULE_SET) {
                forget_due_times(step->schedule_set);
            }
        }
    }
}

void sim_check_run_effect(const struct nl_state *state, const Command *command,
                          const struct nl_effect *effect) {
    if (effect->kind == NL_EFFECT_TASK && effect->task->spec->run[0] != '\0') {
        const struct nl_run *run = nl_state_run(state, effect->task->spec->run);
        SIM_CHECK(run != NULL, "task %s belongs to an unknown run", effect->task->id);
        on_task(state, command, run, effect);
    } else if (effect->kind == NL_EFFECT_RUN) {
        struct run_model *model = get_model(state, command, effect->run);
        SIM_CHECK(!model->ended, "run %s changes after it ended", model->id);
        if (effect->run->finished_ms != 0) {
            on_run_ended(model, effect->run);
        }
    } else if (effect->kind == NL_EFFECT_OUTCOME && !effect->duplicate &&
               effect->outcome.code == NL_OUTCOME_OK) {
        on_accepted(state, command);
    }
}
