// Checks runs and schedules. The model counts tasks as they are created and end, and does not use
// the counters in a run's record.

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/schedule_hosts.h"
#include "common/proto/runs.h"
#include "tests/sim/operator/operator.h"

typedef Nodelink__V1__Command Command;
typedef Nodelink__V1__RunPlan Plan;

struct host_model {
    bool started, active;
    bool succeeded;  // the host's latest task succeeded
    uint32_t batch;
    unsigned boots;    // the host's reboots that the cluster knew of when the command was created
    uint64_t arrival;  // the join or boot for which the command was sent; or 0
};

struct run_model {
    char id[NL_STATE_ID_MAX + 1];
    char schedule[NL_STATE_ACCESS_NAME_MAX + 1];
    uint64_t due;  // the due time, or for a trigger the last arrival; 0: none that could repeat
    uint32_t parallel, failures, checks_passed;
    bool paused, cancelled, ended, has_lock;
    bool of_turns;  // its hosts were due after a join or boot
    struct host_model hosts[SIM_AGENTS_MAX];
    struct run_model *next;
};

static struct run_model *models;  // newest first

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

static struct run_model *add_model(const struct nl_state *state, const Command *command,
                                   const struct nl_run *run) {
    struct run_model *model = calloc(1, sizeof *model);
    assert(model != NULL && run->plan->n_agents <= SIM_AGENTS_MAX);
    memcpy(model->id, run->id, strlen(run->id) + 1);
    model->has_lock = run->plan->lock[0] != '\0';  // the operator uses only one lock
    if (command->body_case == SIM_BODY(RUN_CREATE)) {
        model->parallel = command->run_create->plan->parallel;
    } else {
        SIM_CHECK(command->body_case == SIM_BODY(SCHEDULE_FIRE), "no command created run %s",
                  run->id);
        model->parallel = run->plan->parallel;
        check_scheduled_start(state, command->schedule_fire, model);
    }
    for (const struct run_model *other = models; other != NULL; other = other->next) {
        SIM_CHECK(!model->has_lock || !other->has_lock || other->ended,
                  "runs %s and %s hold the same lock", other->id, model->id);
    }
    model->next = models;
    models = model;
    sim.counts[SIM_RUNS_STARTED]++;
    return model;
}

static struct run_model *get_model(const struct nl_state *state, const Command *command,
                                   const struct nl_run *run) {
    for (struct run_model *model = models; model != NULL; model = model->next) {
        if (strcmp(model->id, run->id) == 0) {
            return model;
        }
    }
    return add_model(state, command, run);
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

static void check_limits(const struct run_model *model, const struct nl_run *run) {
    const Plan *plan = run->plan;
    uint32_t active = 0, in_batch = 0;
    for (size_t i = 0; i < plan->n_agents; i++) {
        const struct host_model *host = &model->hosts[i];
        active += host->active;
        in_batch += host->started && host->batch == run->batch;
        SIM_CHECK(!host->active || host->batch == run->batch,
                  "run %s starts batch %u while %s is active", run->id, run->batch,
                  plan->agents[i]);
    }
    SIM_CHECK(model->parallel == 0 || active < model->parallel,
              "run %s exceeds its parallel limit of %u", run->id, model->parallel);
    // A host that is skipped after its task was created does not count towards its batch.
    uint32_t replaced = run->n[NL_RUN_SKIPPED] + run->n[NL_RUN_UNREACHED];
    SIM_CHECK(in_batch < largest_batch(plan) + replaced, "batch %u of run %s has too many hosts",
              run->batch, run->id);
    SIM_CHECK(plan->failures_max == 0 ||
                  model->failures < nl_run_agents_in(plan->failures_max, plan->n_agents),
              "run %s starts a host after %u failures", run->id, model->failures);
    SIM_CHECK(plan->check == NULL || model->checks_passed + 1 >= run->batch,
              "run %s starts batch %u before its check has succeeded", run->id, run->batch);
}

static void on_command_created(struct run_model *model, const Command *command,
                               const struct nl_run *run, uint32_t place) {
    struct host_model *host = &model->hosts[place - 1];
    const char *name = run->plan->agents[place - 1];
    SIM_CHECK(!host->started, "run %s starts %s a second time", run->id, name);
    SIM_CHECK(!model->paused || is_resume_of(command, run), "paused run %s starts %s", run->id,
              name);
    SIM_CHECK(!run->held, "run %s starts %s while it is on hold", run->id, name);
    check_limits(model, run);
    host->started = true;
    host->batch = run->batch;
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
        for (size_t i = 0; related && i < SIM_AGENTS_MAX; i++) {
            SIM_CHECK(other->hosts[i].arrival != host->arrival,
                      "runs %s and %s start %s for the same arrival", other->id, model->id,
                      task->spec->agent_id);
        }
    }
}

static void on_task(const struct nl_state *state, const Command *command, const struct nl_run *run,
                    const struct nl_effect *effect) {
    struct run_model *model = get_model(state, command, run);
    const struct nl_task *task = effect->task;
    uint32_t place = task->spec->run_place;
    bool created = effect->old_state == 0;
    bool ends = nl_task_is_terminal(task->state) && !nl_task_is_terminal(effect->old_state);
    char command_id[NL_RUN_TASK_ID_SIZE];
    SIM_CHECK(!created || (!model->cancelled && !model->ended),
              "run %s creates task %s after it was cancelled or ended", run->id, task->id);
    if (place == 0) {
        model->checks_passed += ends && task->state == NL_TASK_COMPLETED;
        return;
    }
    struct host_model *host = &model->hosts[place - 1];
    nl_run_host_task_id(run->id, place, NODELINK__V1__RUN_DETAIL__RUN_DETAIL_NONE, command_id);
    bool is_command = strcmp(task->id, command_id) == 0;
    if (created) {
        SIM_CHECK(strcmp(task->spec->agent_id, run->plan->agents[place - 1]) == 0,
                  "task %s is for the wrong host", task->id);
        SIM_CHECK(!host->active, "task %s overlaps another task of its host and run", task->id);
        if (is_command) {
            on_command_created(model, command, run, place);
            host->boots = count_known_boots(state, task->spec->agent_id);
        }
        if (is_command && model->of_turns) {
            check_turn(state, model, host, task);
        }
        host->active = true;
    }
    if (ends) {
        host->active = false;
        // A reboot may end its own command. Then the host's new boot id decides about the result.
        bool may_reboot = is_command && run->plan->reboot;
        bool rebooted = sim_host_boots((unsigned)sim_agent_of(task->spec->agent_id)) > host->boots;
        host->succeeded = task->state == NL_TASK_COMPLETED || (may_reboot && rebooted);
        model->failures +=
            (task->state == NL_TASK_FAILED || task->state == NL_TASK_TIMED_OUT) && !may_reboot;
    }
}

// ---- the end of a run ------------------------------------------------------------------

static void on_run_ended(struct run_model *model, const struct nl_run *run) {
    for (size_t i = 0; i < run->plan->n_agents; i++) {
        const struct host_model *host = &model->hosts[i];
        const char *name = run->plan->agents[i];
        SIM_CHECK(!host->active, "run %s ends while %s is active", run->id, name);
        SIM_CHECK(run->marks[i] != NL_RUN_SUCCEEDED || host->succeeded,
                  "run %s reports a success that %s did not have", run->id, name);
        SIM_CHECK(run->marks[i] != NL_RUN_WAITING || (!host->started && run->state != NL_RUN_ENDED),
                  "run %s ends without a result for %s", run->id, name);
    }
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
