// Checks the steps, hooks, `pick` and `reboot_if` of runs, their retries, and their results.

#include <string.h>

#include "tests/sim/operator/run_model.h"

typedef Nodelink__V1__RunPlan Plan;

static bool is_retry(const struct run_model *model) {
    return model->root != model;
}

// ---- what really ran -------------------------------------------------------------------

static const struct sim_task *find_command(const struct run_model *model, uint32_t i) {
    char id[NL_RUN_TASK_ID_SIZE];
    nl_run_host_task_id(model->id, i + 1, SIM_DETAIL(NONE), id);
    return model->hosts[i].created[PHASE_COMMAND] ? sim_task_find(id) : NULL;
}

bool sim_command_has_started(const struct run_model *model, uint32_t i) {
    const struct sim_task *task = find_command(model, i);
    for (uint32_t k = 0; task != NULL && k < task->attempts; k++) {
        if (task->attempt[k].started) {
            return true;
        }
    }
    return false;
}

// Includes a success that came after the cluster had given up on the task.
static bool command_has_succeeded(const struct run_model *model, uint32_t i) {
    const struct sim_task *task = find_command(model, i);
    for (uint32_t k = 0; task != NULL && k < task->attempts; k++) {
        if (task->attempt[k].ended && task->attempt[k].exit_code == 0) {
            return true;
        }
    }
    return model->hosts[i].succeeded[PHASE_COMMAND];
}

// ---- earlier runs ----------------------------------------------------------------------

enum { ANY_AGENT = -1 };

static bool is_done(const struct run_model *model, uint32_t i) {
    return model->hosts[i].not_needed || command_has_succeeded(model, i);
}

static bool has_reported_success(const struct run_model *model, uint32_t i) {
    return model->hosts[i].has_success;
}

// Returns whether the condition holds for this step and agent in the run, or in an earlier run of
// its chain of retries.
static bool holds_in_chain(const struct run_model *model, uint32_t step, int agent,
                           bool (*holds)(const struct run_model *model, uint32_t i)) {
    for (const struct run_model *other = model; other != NULL; other = other->next) {
        for (uint32_t i = 0; other->root == model->root && i < other->n_hosts; i++) {
            const struct host_model *host = &other->hosts[i];
            if (host->step == step && (agent == ANY_AGENT || host->agent == agent) &&
                holds(other, i)) {
                return true;
            }
        }
    }
    return false;
}

// Returns whether another run has drained or changed the agent without a success. The next run must
// then finish that host, whatever its `reboot_if` would answer.
static bool may_be_unfinished(const struct run_model *model, int agent) {
    for (const struct run_model *other = sim_run_models(); other != NULL; other = other->next) {
        for (uint32_t i = 0; other != model && i < other->n_hosts; i++) {
            const struct host_model *host = &other->hosts[i];
            if (host->agent == agent && !host->has_success &&
                (host->before.created || host->created[PHASE_COMMAND] ||
                 host->unknown_after_revert)) {
                return true;
            }
        }
    }
    return false;
}

// ---- steps -----------------------------------------------------------------------------

void sim_check_step_order(struct run_model *model, const struct nl_run *run, uint32_t i) {
    const struct nl_run_part part = nl_run_part_at(run->plan, i);
    uint32_t number = model->hosts[i].step;
    struct step_model *step = &model->steps[number];
    SIM_CHECK(number >= model->step, "run %s returns to step %u", run->id, number);
    model->step = number;
    if (step->started) {
        return;
    }
    for (uint32_t k = 0; k < part.start; k++) {
        SIM_CHECK(run->marks[k] == NL_RUN_SUCCEEDED || run->marks[k] == NL_RUN_SKIPPED,
                  "run %s starts step %u, although %s has not finished step %u", run->id, number,
                  run->plan->agents[k], model->hosts[k].step);
        sim_check_host_result(model, run, k);
    }
    for (uint32_t earlier = 1; earlier < number; earlier++) {
        SIM_CHECK(holds_in_chain(model, earlier, ANY_AGENT, is_done),
                  "run %s starts step %u, although step %u has succeeded nowhere", run->id, number,
                  earlier);
    }
    step->started = true;
    step->first_batch = part.start == 0 ? 1 : run->batch;
    step->checks_earlier = part.start == 0 ? 0 : model->checks_passed;
    sim.counts[SIM_STEPS_LATER] += number > 1;
    sim.counts[SIM_STEPS_RETRIED] += number > 0 && is_retry(model);
}

// ---- the phases of a host --------------------------------------------------------------

// A spare may replace only a host that has certainly not started the command.
static void check_pick(const struct run_model *model, const struct nl_run *run, uint32_t i) {
    const struct nl_run_part part = nl_run_part_at(run->plan, i);
    uint32_t pick = model->steps[model->hosts[i].step].pick, taken = 0;
    if (pick == 0) {
        return;
    }
    for (uint32_t k = part.start; k < part.end; k++) {
        taken += model->hosts[k].active || sim_command_has_started(model, k);
    }
    SIM_CHECK(taken < pick, "run %s starts more than the %u hosts that it picks", run->id, pick);
    sim.counts[SIM_HOSTS_PICKED]++;
}

static void check_command(const struct run_model *model, const struct nl_run *run, uint32_t i) {
    const Plan *plan = nl_run_part_at(run->plan, i).plan;
    const struct host_model *host = &model->hosts[i];
    const char *name = run->plan->agents[i];
    SIM_CHECK(!model->hook_active, "run %s starts %s while a hook is active", run->id, name);
    SIM_CHECK(!model->steps[host->step].has_before ||
                  (host->before.succeeded && host->before.batch == run->batch),
              "run %s starts %s, although the before command of its batch has not drained it",
              run->id, name);
    SIM_CHECK(plan->reboot_if == NULL || host->succeeded[PHASE_CONDITION] ||
                  may_be_unfinished(model, host->agent),
              "run %s starts %s, although reboot_if has not succeeded there", run->id, name);
    SIM_CHECK(!holds_in_chain(model, host->step, host->agent, has_reported_success),
              "retry %s repeats the command on %s, where it has succeeded", run->id, name);
    for (uint32_t k = 0; k < model->n_hosts; k++) {
        const struct host_model *other = &model->hosts[k];
        bool awaits_after = nl_run_part_at(run->plan, k).plan->after != NULL &&
                            other->created[PHASE_COMMAND] && !other->failed &&
                            run->marks[k] == NL_RUN_BEGUN;
        SIM_CHECK(!awaits_after || other->batch == run->batch,
                  "run %s starts batch %u before %s is back in service", run->id, run->batch,
                  run->plan->agents[k]);
    }
    check_pick(model, run, i);
    sim.counts[SIM_HOSTS_DRAINED] += host->before.succeeded;
    sim.counts[SIM_REBOOTS_NEEDED] += host->succeeded[PHASE_CONDITION];
    sim.counts[SIM_HOOKS_RETRIED] += host->before.succeeded && is_retry(model);
}

void sim_check_phase(const struct run_model *model, const struct nl_run *run, uint32_t i,
                     enum host_phase phase) {
    const struct host_model *host = &model->hosts[i];
    const char *name = run->plan->agents[i];
    for (enum host_phase later = phase; later < PHASES; later++) {
        SIM_CHECK(!host->created[later], "run %s repeats a phase on %s", run->id, name);
    }
    SIM_CHECK(!host->after.created, "run %s creates a task for %s after putting it back", run->id,
              name);
    if (phase == PHASE_COMMAND) {
        check_command(model, run, i);
    }
}

// ---- hooks -----------------------------------------------------------------------------

static bool hook_names(const struct nl_task *task, const char *name) {
    static const char VARIABLE[] = "NODELINK_BATCH_HOSTS=";
    for (size_t i = 0; i < task->spec->n_env; i++) {
        // No name of a simulated host is a part of another one.
        if (strncmp(task->spec->env[i], VARIABLE, strlen(VARIABLE)) == 0) {
            return strstr(task->spec->env[i], name) != NULL;
        }
    }
    sim_violation("task %s is not told its hosts", task->id);
}

// Returns whether the host has passed every phase that follows its command in this run.
static bool is_healthy(const struct host_model *host, const Plan *plan) {
    return host->succeeded[PHASE_COMMAND] && !host->failed && (!plan->reboot || host->rebooted) &&
           (plan->verify == NULL || host->succeeded[PHASE_VERIFY]);
}

static void on_host_named(struct run_model *model, const struct nl_run *run, uint32_t i,
                          enum nl_plan_extra hook, const char *task_id) {
    struct host_model *host = &model->hosts[i];
    struct hook_model *named = hook == NL_PLAN_BEFORE ? &host->before : &host->after;
    const char *name = run->plan->agents[i];
    sim_check_step_order(model, run, i);
    SIM_CHECK(!host->active, "task %s names %s, which is active", task_id, name);
    SIM_CHECK(!named->created, "task %s names %s a second time", task_id, name);
    if (hook == NL_PLAN_BEFORE) {
        SIM_CHECK(!host->created[PHASE_COMMAND], "task %s drains %s after its command", task_id,
                  name);
    } else if (host->created[PHASE_COMMAND]) {
        SIM_CHECK(is_healthy(host, nl_run_part_at(run->plan, i).plan),
                  "task %s puts back %s, which has failed", task_id, name);
    } else {
        SIM_CHECK(!host->created[PHASE_VERIFY] || host->succeeded[PHASE_VERIFY],
                  "task %s puts back %s, which is not healthy", task_id, name);
    }
    *named = (struct hook_model){.created = true, .batch = run->batch};
}

void sim_check_hook_created(struct run_model *model, const struct nl_run *run,
                            const struct nl_task *task) {
    uint32_t batch;
    enum nl_plan_extra hook = nl_run_hook_of(run->id, task->id, &batch);
    unsigned named = 0;
    SIM_CHECK(hook != NL_PLAN_HOOKS, "task %s has neither a host nor a hook", task->id);
    SIM_CHECK(!model->hook_active, "task %s overlaps another hook of its run", task->id);
    model->hook_active = true;
    // An agent has a place in each step, and only that of the current step is in progress.
    for (uint32_t i = 0; hook != NL_PLAN_CHECK && i < model->n_hosts; i++) {
        if (run->marks[i] == NL_RUN_BEGUN && hook_names(task, run->plan->agents[i])) {
            on_host_named(model, run, i, hook, task->id);
            named |= 1u << model->hosts[i].agent;
        }
    }
    for (uint32_t i = 0; i < model->n_hosts; i++) {
        const char *name = run->plan->agents[i];
        if (hook == NL_PLAN_CHECK) {
            SIM_CHECK(!model->hosts[i].active, "task %s starts while %s is active", task->id, name);
        } else {
            SIM_CHECK(!hook_names(task, name) || (named & 1u << model->hosts[i].agent) != 0,
                      "task %s names %s, which is not in progress", task->id, name);
        }
    }
}

void sim_check_hook_ended(struct run_model *model, const struct nl_task *task) {
    uint32_t batch;
    enum nl_plan_extra hook = nl_run_hook_of(model->id, task->id, &batch);
    bool succeeded = task->state == NL_TASK_COMPLETED;
    model->hook_active = false;
    sim.counts[SIM_HOOKS_FAILED] += !succeeded && hook != NL_PLAN_CHECK;
    if (hook == NL_PLAN_CHECK) {
        model->checks_passed += succeeded;
        sim.counts[SIM_CHECKS_PASSED] += succeeded;
        return;
    }
    for (uint32_t i = 0; i < model->n_hosts; i++) {
        struct host_model *host = &model->hosts[i];
        struct hook_model *named = hook == NL_PLAN_BEFORE ? &host->before : &host->after;
        if (named->created && named->batch == batch) {
            named->succeeded = succeeded;
            sim.counts[SIM_HOSTS_PUT_BACK] += succeeded && hook == NL_PLAN_AFTER;
        }
    }
}

// ---- results ---------------------------------------------------------------------------

// Returns why the host cannot have succeeded, or NULL if it has.
static const char *refute_success(const struct run_model *model, const struct nl_run *run,
                                  uint32_t i) {
    const Plan *plan = nl_run_part_at(run->plan, i).plan;
    const struct host_model *host = &model->hosts[i];
    if (run->details[i] == SIM_DETAIL(NOT_NEEDED)) {
        return host->not_needed && !host->created[PHASE_COMMAND] && !host->before.created
                   ? NULL
                   : "reboot_if has not left it unchanged";
    }
    if (plan->after != NULL && !host->after.succeeded) {
        return "it is not back in service";
    }
    if (host->created[PHASE_COMMAND]) {
        return is_healthy(host, plan) ? NULL : "one of its phases has not succeeded";
    }
    // A retry may continue after a command that an earlier run has completed.
    return !host->failed && holds_in_chain(model, host->step, host->agent, command_has_succeeded)
               ? NULL
               : "its command has not succeeded";
}

// A run without `after` cannot put back a host that another run has left out of service.
static bool may_lack_after(const struct run_model *model, const Plan *plan, int agent) {
    if (plan->after != NULL) {
        return false;
    }
    for (const struct run_model *other = sim_run_models(); other != NULL; other = other->next) {
        for (uint32_t i = 0; other != model && i < other->n_hosts; i++) {
            const struct host_model *host = &other->hosts[i];
            if (host->agent == agent && host->needs_after && !host->has_success) {
                return true;
            }
        }
    }
    return false;
}

void sim_check_host_result(const struct run_model *model, const struct nl_run *run, uint32_t i) {
    const Plan *plan = nl_run_part_at(run->plan, i).plan;
    const struct host_model *host = &model->hosts[i];
    const char *name = run->plan->agents[i];
    uint8_t mark = run->marks[i];
    SIM_CHECK(!host->active && mark != NL_RUN_BEGUN, "run %s leaves %s active", run->id, name);
    if (mark == NL_RUN_SUCCEEDED) {
        const char *why = refute_success(model, run, i);
        SIM_CHECK(why == NULL, "run %s reports a success for %s, but %s", run->id, name, why);
        return;
    }
    bool unchanged = mark == NL_RUN_WAITING || mark == NL_RUN_SKIPPED || mark == NL_RUN_UNREACHED;
    SIM_CHECK(!unchanged || !sim_command_has_started(model, i),
              "run %s reports that %s has not started, but it has", run->id, name);
    // A host that has rebooted may still fail to report that in time.
    SIM_CHECK(!is_healthy(host, plan) || plan->reboot ||
                  (plan->after != NULL && !host->after.succeeded) ||
                  may_lack_after(model, plan, host->agent),
              "run %s does not report the success of %s", run->id, name);
}
