// Decides which changes of schedules, runs, agents and nodes cause a notification.
//
// A single task never causes one, so a notification job that fails cannot start a loop.

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/notify_internal.h"
#include "cluster/state/runs/internal.h"
#include "common/base/text.h"
#include "common/proto/labels.h"
#include "common/proto/messages.h"

typedef Nodelink__V1__Notification Notification;
typedef Nodelink__V1__NotifyTargetRecord Target;

// ---- runs and schedules ------------------------------------------------------

// Queues the event for each target. A target that was removed while the run was active is skipped.
static int queue_for_targets(struct nl_state *state, const Nodelink__V1__Notify *notify,
                             const Notification *event) {
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < notify->n_targets; i++) {
        const Target *old = nl_state_target(state, notify->targets[i]);
        if (old != NULL) {
            Target target = *old;
            rv = nl_notify_add_grouped(state, &target, event);
            rv = rv == NL_OK ? nl_target_put(state, &target) : rv;
        }
    }
    return rv;
}

const Nodelink__V1__Notify *nl_state_job_notify(const struct nl_state *state,
                                                const Nodelink__V1__JobSet *job) {
    const Nodelink__V1__Notify *notify = job->rollout->notify;
    for (size_t i = 0; notify == NULL && i < job->rollout->n_steps; i++) {
        const Nodelink__V1__JobSet *step = nl_state_job(state, job->rollout->steps[i]);
        if (step != NULL && step->rollout != NULL) {
            notify = step->rollout->notify;
        }
    }
    return notify;
}

const Nodelink__V1__Notify *nl_state_schedule_notify(const struct nl_state *state,
                                                     const Nodelink__V1__ScheduleRecord *record) {
    const Nodelink__V1__RunPlan *plan = record->schedule->plan;
    const Nodelink__V1__JobSet *job = nl_state_job(state, plan->spec->job);
    bool of_job =
        plan->notify == NULL && job != NULL && job->rollout != NULL && nl_state_has_plans(state);
    return of_job ? nl_state_job_notify(state, job) : plan->notify;
}

const Nodelink__V1__Notify *nl_run_notify(const struct nl_state *state, const struct nl_run *run) {
    if (run->plan->schedule[0] == '\0') {
        return run->plan->notify;
    }
    const Nodelink__V1__ScheduleRecord *record = nl_run_schedule(state, run);
    if (record != NULL) {
        return nl_state_schedule_notify(state, record);
    }
    // The schedule was removed or renamed, so the run keeps the targets that it started with.
    return nl_state_has(state, NL_FEATURE_NOTIFY_STOPS) ? run->plan->notify : NULL;
}

enum { CAUSE_SIZE = NL_NOTIFY_CAUSE_SIZE };

// Storage for the texts of one event.
struct texts {
    char *names[NL_NOTIFY_NAMES_MAX], *causes[NL_NOTIFY_NAMES_MAX];
    char cause[NL_NOTIFY_NAMES_MAX][CAUSE_SIZE], reason[NL_SCHEDULE_WHY + NL_RIGHTS_WHY];
    const struct nl_task *tasks[NL_NOTIFY_NAMES_MAX];
    struct nl_notify_outputs outputs;
};

static const char *const DETAIL_CAUSES[] = {
    [DETAIL(REBOOTED)] = "rebooting",
    [DETAIL(BOOT_DUE)] = "rebooting",
    [DETAIL(BOOTING)] = "rebooting",
    [DETAIL(VERIFY_DUE)] = "verifying",
    [DETAIL(VERIFYING)] = "verifying",
    [DETAIL(NOT_BACK)] = "not back after the reboot",
    [DETAIL(UNHEALTHY)] = "verification failed",
    [DETAIL(OFFLINE)] = "unreachable",
    [DETAIL(NO_AGENT)] = "no such agent",
    [DETAIL(FULL)] = "too many tasks",
    [DETAIL(ID_TAKEN)] = "task ID in use",
    [DETAIL(NO_BOOT_ID)] = "no boot ID",
    [DETAIL(DENIED)] = "permission denied",
    [DETAIL(BUSY)] = "busy with an earlier run",
    [DETAIL(REPLACED)] = "host replaced",
    [DETAIL(OUT_OF_SCOPE)] = "outside the selector",
    [DETAIL(NOT_VERIFIED)] = "paused before verification",
    [DETAIL(GONE)] = "host gone",
    [DETAIL(CONDITION)] = "checking reboot-if",
    [DETAIL(AWAITS_BEFORE)] = "waiting for the before command",
    [DETAIL(READY)] = "waiting to start",
    [DETAIL(AWAITS_AFTER)] = "waiting for the after command",
    [DETAIL(CONDITION_FAILED)] = "reboot-if failed",
    [DETAIL(AFTER_FAILED)] = "after command failed",
    [DETAIL(BEFORE_FAILED)] = "before command failed",
    [DETAIL(LEFT_OUT)] = "left out of service",
    [DETAIL(PAUSED)] = "paused",
    [DETAIL(OTHER_BOOT)] = "host replaced",
    [DETAIL(RECHECKING)] = "verifying",
    [DETAIL(RECHECK_FAILED)] = "still unhealthy after another deployment",
    [DETAIL(KEPT_OUT)] = "left unfinished by another deployment",
};

// The task's own reason is not used, because it can quote the command.
const char *nl_describe_host_failure(const struct nl_state *state, const struct nl_run *run,
                                     uint32_t i, char out[CAUSE_SIZE]) {
    static const char *const CAUSES[NL_RUN_MARKS] = {
        [NL_RUN_BEGUN] = "still running",  [NL_RUN_FAILED] = "failed",
        [NL_RUN_TIMED_OUT] = "timed out",  [NL_RUN_TAKEN_BACK] = "cancelled",
        [NL_RUN_LOST] = "outcome unknown", [NL_RUN_UNREACHED] = "unreachable"};
    if (run->details[i] != DETAIL(NONE)) {
        return DETAIL_CAUSES[run->details[i]];
    }
    const struct nl_task *task = nl_run_host_task(state, run, i);
    if (task != NULL && run->marks[i] == NL_RUN_BEGUN && task->started_ms == 0) {
        return "waiting to start";
    }
    if (task == NULL || task->result == NULL || run->marks[i] != NL_RUN_FAILED) {
        return CAUSES[run->marks[i]];
    }
    switch (task->result->kind) {
        case NODELINK__V1__TASK_RESULT__KIND__EXITED:
            snprintf(out, CAUSE_SIZE, "exit code %" PRId32, task->result->exit_code);
            return out;
        case NODELINK__V1__TASK_RESULT__KIND__SIGNALLED:
            snprintf(out, CAUSE_SIZE, "killed by signal %" PRId32, task->result->signal);
            return out;
        default:
            return "could not start";
    }
}

// Adds the host of the run's last hook to the event, if that hook failed.
static void add_failed_check(const struct nl_state *state, const struct nl_run *run,
                             Notification *event, struct texts *t) {
    char id[NL_RUN_TASK_ID_SIZE];
    const Nodelink__V1__TaskSpec *hook = nl_run_extra(run, (enum nl_plan_extra)run->hook);
    nl_run_current_hook_id(run, id);
    const struct nl_task *task = nl_state_task(state, id);
    if (hook == NULL || run->state != NL_RUN_STOPPED || task == NULL || !nl_task_has_failed(task) ||
        strcmp(task->spec->run, run->id) != 0) {
        return;
    }
    size_t i = event->n_agents < NL_NOTIFY_NAMES_MAX ? event->n_agents : NL_NOTIFY_NAMES_MAX - 1;
    t->names[i] = hook->agent_id;
    snprintf(t->cause[i], CAUSE_SIZE, "%s failed", NL_PLAN_EXTRA_NAMES[run->hook]);
    t->causes[i] = t->cause[i];
    t->tasks[i] = task;
    event->n_agents = event->n_causes = i + 1;
    event->agent_count++;
}

// Adds the names of the run's failed hosts to the event, and their output if the run asks for it.
// With `stuck`, adds the hosts that the run waits for instead.
static int describe_run(const struct nl_state *state, const struct nl_run *run, bool stuck,
                        Notification *event, struct texts *t) {
    bool explains = nl_state_has_plans(state);
    bool with_output = !stuck && nl_run_notifies_output(state, run);
    size_t n = 0;
    for (uint32_t i = 0; i < run->plan->n_agents; i++) {
        bool named = stuck ? run->marks[i] == NL_RUN_BEGUN : nl_run_host_failed(run, i);
        event->agent_count += named;
        if (named && n < NL_NOTIFY_NAMES_MAX) {
            t->causes[n] = nl_message_text(nl_describe_host_failure(state, run, i, t->cause[n]));
            t->tasks[n] = with_output ? nl_run_host_task(state, run, i) : NULL;
            t->names[n++] = run->plan->agents[i];
        }
    }
    uint32_t dropped = stuck ? 0 : nl_run_dropped(run);
    for (size_t i = 0; dropped > 0 && i < run->scope->n_dropped && n < NL_NOTIFY_NAMES_MAX; i++) {
        char *name = run->scope->dropped[i];
        t->causes[n] = nl_message_text(DETAIL_CAUSES[nl_dropped_detail(state, run->plan, name)]);
        t->tasks[n] = NULL;
        t->names[n++] = name;
    }
    if (nl_state_has(state, NL_FEATURE_NOTIFY_STOPS) &&
        (run->state == NL_RUN_STOPPED || run->state == NL_RUN_CANCELLED)) {
        event->not_started = run->n[NL_RUN_WAITING];
    }
    event->run = run->id;
    event->agent_count += dropped;
    event->agents = t->names;
    event->n_agents = n;
    event->causes = t->causes;
    event->n_causes = explains ? n : 0;
    // If no host is to blame, as after a failed check or a missed deadline, add the run's own
    // reason.
    if (explains && n == 0 && run->state == NL_RUN_STOPPED && run->reason != NULL) {
        snprintf(t->reason, sizeof t->reason, "%s: %s", event->reason, run->reason);
        nl_text_utf8_mend(t->reason);
        event->reason = t->reason;
    }
    if (!with_output) {
        return NL_OK;
    }
    add_failed_check(state, run, event, t);
    return nl_notify_set_outputs(state, run, t->tasks, event, &t->outputs);
}

static const char *describe_run_activity(const struct nl_run *run) {
    if (run->held || run->state == NL_RUN_PAUSED) {
        return "waits to be resumed";
    }
    return run->state == NL_RUN_GOES ? "is still active" : "waits for its last tasks to end";
}

int nl_notify_run_open(struct nl_state *state, const struct nl_run *run, bool stuck) {
    const Nodelink__V1__ScheduleRecord *old = nl_run_schedule(state, run);
    const Nodelink__V1__Notify *notify = nl_run_notify(state, run);
    Notification event = NODELINK__V1__NOTIFICATION__INIT;
    char why[NL_SCHEDULE_WHY];
    struct texts texts;
    if (notify == NULL) {
        return NL_OK;
    }
    snprintf(why, sizeof why, "run %s %s and %s", run->id,
             stuck ? "makes no progress" : "has failures", describe_run_activity(run));
    event.type = nl_message_text(stuck ? NL_NOTIFY_RUN_STUCK : NL_NOTIFY_RUN_FAILING);
    event.retry_of = run->plan->retry_of;
    event.reason = why;
    int rv = describe_run(state, run, stuck, &event, &texts);
    if (rv != NL_OK || old == NULL) {
        return rv == NL_OK ? queue_for_targets(state, notify, &event) : rv;
    }
    event.type = nl_message_text(stuck ? NL_NOTIFY_SCHEDULE_STUCK : NL_NOTIFY_SCHEDULE_FAILING);
    event.schedule = old->name;
    event.failures = old->failures + old->runs_failing;
    if ((!stuck && event.failures < notify->after) ||
        (notify->once && (old->failure_reported || old->warned))) {
        return NL_OK;
    }
    Nodelink__V1__ScheduleRecord record = *old;
    record.warned = true;
    rv = queue_for_targets(state, notify, &event);
    return rv == NL_OK ? nl_schedule_put(state, &record) : rv;
}

int nl_notify_schedule_failed(struct nl_state *state, Nodelink__V1__ScheduleRecord *record,
                              const struct nl_run *run, const char *why) {
    const Nodelink__V1__Notify *notify = nl_state_schedule_notify(state, record);
    Notification event = NODELINK__V1__NOTIFICATION__INIT;
    struct texts texts;
    // Count at least this failure. The schedule's own count is 0 if a later run succeeded before
    // this run ended.
    event.failures = record->failures > 0 ? record->failures : 1;
    if (notify == NULL || event.failures < notify->after ||
        (notify->once && record->failure_reported)) {
        return NL_OK;
    }
    record->failure_reported = true;
    event.type = nl_message_text(NL_NOTIFY_SCHEDULE_FAILED);
    event.schedule = record->name;
    event.reason = nl_message_text(why);
    int rv = run != NULL ? describe_run(state, run, false, &event, &texts) : NL_OK;
    return rv == NL_OK ? queue_for_targets(state, notify, &event) : rv;
}

int nl_notify_schedule_stopped(struct nl_state *state, Nodelink__V1__ScheduleRecord *record,
                               const char *why) {
    const Nodelink__V1__Notify *notify = nl_state_schedule_notify(state, record);
    Notification event = NODELINK__V1__NOTIFICATION__INIT;
    if (notify == NULL) {
        return NL_OK;
    }
    record->failure_reported = true;
    event.type = nl_message_text(NL_NOTIFY_SCHEDULE_FAILED);
    event.schedule = record->name;
    event.failures = record->failures + 1;
    event.reason = nl_message_text(why);
    return queue_for_targets(state, notify, &event);
}

int nl_notify_schedule_succeeded(struct nl_state *state, Nodelink__V1__ScheduleRecord *record,
                                 const struct nl_run *run) {
    const Nodelink__V1__Notify *notify = nl_state_schedule_notify(state, record);
    Notification event = NODELINK__V1__NOTIFICATION__INIT;
    if (record->blocked[0] != '\0') {
        return NL_OK;  // this run started before the schedule was blocked
    }
    bool recovered = record->failure_reported;
    record->failure_reported = record->warned = false;
    event.type = nl_message_text(NL_NOTIFY_SCHEDULE_RECOVERED);
    event.schedule = record->name;
    event.run = run != NULL ? run->id : event.run;
    return recovered && notify != NULL && !notify->no_recovery
               ? queue_for_targets(state, notify, &event)
               : NL_OK;
}

int nl_notify_run_ended(struct nl_state *state, const struct nl_run *run) {
    const Nodelink__V1__Notify *notify = run->plan->notify;
    Notification event = NODELINK__V1__NOTIFICATION__INIT;
    struct texts texts;
    char why[NL_SCHEDULE_WHY] = "";
    if (notify == NULL) {
        return NL_OK;
    }
    bool failed = nl_run_problem(run, why);
    // A retry that skipped paused hosts counts as failed, because those hosts have still not
    // succeeded.
    if (!failed && run->plan->retry_of[0] != '\0' && nl_run_paused(run) > 0) {
        snprintf(why, sizeof why, "run %s skipped %" PRIu32 " of %zu agents that are paused",
                 run->id, nl_run_paused(run), run->plan->n_agents);
        failed = true;
    }
    event.type = nl_message_text(failed ? NL_NOTIFY_RUN_FAILED : NL_NOTIFY_RUN_RECOVERED);
    event.retry_of = run->plan->retry_of;
    event.reason = why;
    int rv = describe_run(state, run, false, &event, &texts);
    bool wanted = failed ? run->state != NL_RUN_CANCELLED || event.agent_count > 0
                         : event.retry_of[0] != '\0' && !notify->no_recovery;
    return rv == NL_OK && wanted ? queue_for_targets(state, notify, &event) : rv;
}

// ---- agents and nodes --------------------------------------------------------

// Returns the notification target in `slot`, or NULL for a free slot. Callers may iterate in slot
// order, because targets do not affect each other.
static const Target *target_at(const struct nl_state *state, uint32_t slot) {
    const struct nl_table *table = &state->notify_targets;
    return nl_table_get(table, slot) != NULL ? (const Target *)nl_note_at(table, slot)->message
                                             : NULL;
}

// Returns the queued notification about lost (or recovered) agents to which this agent can be
// added, or NULL. A notification is unsuitable if it would report this change before the agent's
// previous change.
static const Notification *find_open_agent_group(const struct nl_state *state, const Target *target,
                                                 const struct nl_agent *agent, bool lost) {
    uint64_t sequence = lost ? target->lost_sequence : target->recovered_sequence;
    uint64_t opposite = lost ? target->recovered_sequence : target->lost_sequence;
    const Notification *n = nl_notify_queued(state, target->name, sequence);
    if (n == NULL || !nl_notification_collects(n, state->clock_ms)) {
        return NULL;
    }
    return sequence > opposite || (lost && agent->connected_ms < n->created_ms) ? n : NULL;
}

static int queue_agent_event(struct nl_state *state, Target *target, const struct nl_agent *agent,
                             bool lost) {
    const Notification *group = find_open_agent_group(state, target, agent, lost);
    Notification n = NODELINK__V1__NOTIFICATION__INIT;
    char *names[NL_NOTIFY_NAMES_MAX];
    if (group != NULL) {
        n = *group;
        memcpy(names, group->agents, group->n_agents * sizeof *names);
    }
    n.agents = names;
    n.agent_count++;
    if (n.n_agents < NL_NOTIFY_NAMES_MAX) {
        names[n.n_agents++] = agent->id;
    }
    if (group != NULL) {
        return nl_notify_store(state, target, &n);
    }
    n.type = nl_message_text(lost ? NL_NOTIFY_AGENT_LOST : NL_NOTIFY_AGENT_RECOVERED);
    n.due_ms = nl_notify_due_ms(state, target);
    int rv = nl_notify_add(state, target, &n);
    *(lost ? &target->lost_sequence : &target->recovered_sequence) = target->sequence;
    return rv == NL_OK ? nl_target_put(state, target) : rv;
}

int nl_notify_agent(struct nl_state *state, struct nl_agent *agent) {
    // A paused agent is under maintenance. It is reported if it is still lost when it is resumed.
    // Ephemeral agents are expected to disappear.
    bool lost =
        agent->connection == NL_AGENT_LOST && agent->paused == NULL && agent->ephemeral_ms == 0;
    bool back = agent->connection == NL_AGENT_CONNECTED;
    agent->loss_reported = agent->loss_reported && agent->connection != NL_AGENT_DELETED;
    if (agent->loss_reported ? !back : !lost) {
        return NL_OK;
    }
    size_t n_labels;
    Nodelink__V1__Label **labels = nl_agent_labels(agent, &n_labels);
    int rv = NL_OK;
    agent->loss_reported = false;
    for (uint32_t slot = 1; rv == NL_OK && slot < state->notify_targets.next_slot; slot++) {
        const Target *old = target_at(state, slot);
        if (old != NULL && old->target->watch_agents &&
            nl_labels_match(labels, n_labels, old->target->agent_labels,
                            old->target->n_agent_labels)) {
            Target target = *old;
            agent->loss_reported = lost;
            rv = queue_agent_event(state, &target, agent, lost);
        }
    }
    return rv;
}

// Returns the queued report of this node's loss if it is still held back in case the node returns.
static const Notification *find_unsent_node_loss(const struct nl_state *state, const Target *target,
                                                 const char *node) {
    const Notification *n = NULL;
    while ((n = nl_state_notify_next(state, target->name, NL_NOTIFY_QUEUE, n)) != NULL) {
        if (strcmp(n->node, node) == 0 && nl_notification_collects(n, state->clock_ms)) {
            break;
        }
    }
    return n;
}

static int queue_node_event(struct nl_state *state, Target *target, char *node,
                            enum nl_node_change change) {
    const Notification *loss =
        change != NL_NODE_LOST ? find_unsent_node_loss(state, target, node) : NULL;
    Notification event = NODELINK__V1__NOTIFICATION__INIT;
    bool lost = change == NL_NODE_LOST;
    event.type = nl_message_text(lost ? NL_NOTIFY_NODE_LOST : NL_NOTIFY_NODE_RECOVERED);
    event.node = node;
    event.due_ms = lost ? nl_notify_due_ms(state, target) : 0;
    int rv = loss != NULL                ? nl_notify_delete(state, target, loss)
             : change != NL_NODE_REMOVED ? nl_notify_add(state, target, &event)
                                         : NL_OK;
    return rv == NL_OK ? nl_target_put(state, target) : rv;
}

int nl_notify_node(struct nl_state *state, const struct nl_node *node, enum nl_node_change change) {
    int rv = NL_OK;
    for (uint32_t slot = 1; rv == NL_OK && slot < state->notify_targets.next_slot; slot++) {
        const Target *old = target_at(state, slot);
        if (old != NULL && old->target->watch_nodes && node->name != NULL) {
            Target target = *old;
            rv = queue_node_event(state, &target, node->name, change);
        }
    }
    return rv;
}

int nl_notify_node_watchers(struct nl_state *state, const Notification *event) {
    int rv = NL_OK;
    for (uint32_t slot = 1; rv == NL_OK && slot < state->notify_targets.next_slot; slot++) {
        const Target *old = target_at(state, slot);
        if (old != NULL && old->target->watch_nodes) {
            Target target = *old;
            rv = nl_notify_add(state, &target, event);
            rv = rv == NL_OK ? nl_target_put(state, &target) : rv;
        }
    }
    return rv;
}

int nl_notify_node_health(struct nl_state *state, const struct nl_node *node, const char *type,
                          const char *reason) {
    Notification event = NODELINK__V1__NOTIFICATION__INIT;
    event.type = nl_message_text(type);
    event.node = nl_message_text(node->name);
    event.reason = nl_message_text(reason);
    return nl_notify_node_watchers(state, &event);
}
