#include "server/jobs/mistakes/outdated_key.h"

#include <glib.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdio.h>
#include <string.h>

#include "cluster/state/runs/unfinished.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "server/jobs/work_access.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;

// The latest known change of a host on which the repeated work has succeeded.
struct change {
    uint64_t time_ms;
    // What made it, if that was other work. Otherwise, both are NULL.
    const struct nl_run *run;
    const struct nl_task *task;
};

// The search for one command: that of a task, a run or a step.
struct search {
    const struct nl_state *state;
    const Spec *spec;
    const char *job;
    const Plan *plan, *step;  // NULL if tasks are repeated, and not a rollout
    uint64_t since_ms;        // work that was created earlier does not count
    GHashTable *hosts;        // agent -> struct change
};

// Input and secrets cannot be compared. With secrets, the command does not contain the parameters.
static bool is_same_work(const Spec *a, const Spec *b) {
    return nl_spec_same_command(a, b) && (a->upload[0] == '\0' || strcmp(a->cmd, b->cmd) == 0) &&
           nl_message_same_field(&a->base, &b->base, "docker") &&
           (a->secrets == NULL || nl_message_same_field(&a->base, &b->base, "job_parameters"));
}

static const char *job_at(const Plan *plan, uint32_t host) {
    return plan->n_step_plans > 0 ? nl_run_step_name(plan, host) : plan->spec->job;
}

static void add_host(struct search *s, char *agent, uint64_t time_ms) {
    struct change *change = g_new0(struct change, 1);
    change->time_ms = time_ms;
    g_hash_table_insert(s->hosts, agent, change);
}

// The same work restores a host only if it succeeds.
static void note_change(const struct search *s, const char *agent, bool same, bool succeeded,
                        struct change change) {
    struct change *latest = g_hash_table_lookup(s->hosts, agent);
    if (latest != NULL && change.time_ms > latest->time_ms && (!same || succeeded)) {
        *latest = same ? (struct change){.time_ms = change.time_ms} : change;
    }
}

// ---- later work ----------------------------------------------------------------

static bool is_same_deployment(const struct search *s, const Plan *plan,
                               const struct nl_run_part *part) {
    if (s->job[0] != '\0' && strcmp(s->job, job_at(plan, part->start)) == 0) {
        return true;
    }
    // Another job or schedule under the same lock, such as a nightly restart, leaves the version.
    if (s->plan == NULL || job_at(plan, part->start)[0] != '\0' || plan->schedule[0] != '\0') {
        return false;
    }
    if (plan->lock[0] != '\0' && strcmp(plan->lock, s->plan->lock) == 0) {
        return true;
    }
    if (!nl_plan_tracks_hosts(s->step) || !nl_plan_tracks_hosts(part->plan)) {
        return false;
    }
    char own[NL_SERVICE_SIZE], other[NL_SERVICE_SIZE];
    nl_service_of(s->state, s->plan, s->step, own);
    nl_service_of(s->state, plan, part->plan, other);
    return strcmp(own, other) == 0;
}

// The steps of a job share its lock, but do not undo each other.
static bool is_another_step(const struct search *s, const Spec *spec) {
    for (size_t i = 0; s->plan != NULL && i < s->plan->n_step_plans; i++) {
        if (is_same_work(s->plan->step_plans[i]->spec, spec)) {
            return true;
        }
    }
    return false;
}

static bool has_got_command(struct nl_run_host host) {
    bool started = host.outcome != NL_HOST_DUE && host.outcome != NL_HOST_NOT_STARTED &&
                   host.outcome != NL_HOST_SKIPPED;
    return host.phase > NL_PHASE_COMMAND || (host.phase == NL_PHASE_COMMAND && started);
}

static void note_run(const struct search *s, const struct nl_run *run) {
    const struct change change = {run->finished_ms != 0 ? run->finished_ms : UINT64_MAX, run, NULL};
    for (uint32_t start = 0; start < run->plan->n_agents;) {
        const struct nl_run_part part = nl_run_part_at(run->plan, start);
        start = part.end;
        if (!is_same_deployment(s, run->plan, &part)) {
            continue;
        }
        bool same = is_same_work(s->spec, part.plan->spec);
        if (!same && is_another_step(s, part.plan->spec)) {
            continue;
        }
        for (uint32_t i = part.start; i < part.end; i++) {
            if (has_got_command(run->hosts[i])) {
                note_change(s, run->plan->agents[i], same, run->marks[i] == NL_RUN_SUCCEEDED,
                            change);
            }
        }
    }
}

static void note_task(const struct search *s, const struct nl_task *task) {
    const Spec *spec = task->spec;
    if (strcmp(spec->job, s->job) != 0 || task->dispatched_ms == 0 ||
        (spec->run[0] != '\0' && !nl_is_keyed_task_id(task->id)) || nl_task_spec_trimmed(task) ||
        (task->result != NULL &&
         task->result->kind == NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED)) {
        return;
    }
    const struct nl_run *run = nl_state_run(s->state, spec->run);
    if (run == NULL || run->plan->task_key[0] != '\0') {
        uint64_t time_ms = task->finished_ms != 0 ? task->finished_ms : UINT64_MAX;
        note_change(s, spec->agent_id, is_same_work(s->spec, spec),
                    task->state == NL_TASK_COMPLETED, (struct change){time_ms, NULL, task});
    }
}

// A run with `task_key` may only have adopted earlier tasks, so its tasks count instead.
static void find_changes(const struct search *s) {
    const struct nl_run *run = NULL;
    const struct nl_task *task = NULL;
    while ((run = nl_state_run_next_older(s->state, run)) != NULL &&
           run->created_ms > s->since_ms) {
        if (run->plan->task_key[0] == '\0') {
            note_run(s, run);
        }
    }
    while (s->job[0] != '\0' && (task = nl_state_task_next_older(s->state, task)) != NULL &&
           task->created_ms > s->since_ms) {
        note_task(s, task);
    }
}

// ---- the warning -----------------------------------------------------------------

static void name_change(const struct search *s, const struct nl_who *who, const char *agent,
                        const struct change *change, char *out, size_t size) {
    if (change->run != NULL && nl_run_allows(s->state, who, "view", change->run)) {
        snprintf(out, size, "the later run %s", change->run->id);
    } else if (change->task != NULL && nl_access_shows(s->state, who, agent, change->task)) {
        snprintf(out, size, "the later task %s", change->task->id);
    } else {
        snprintf(out, size, "another user");
    }
}

static void warn_of_changes(const struct search *s, const struct nl_who *who,
                            struct nl_mistakes *found) {
    const char *first = NULL;
    size_t count = 0;
    GHashTableIter hosts;
    void *agent, *value;
    if (g_hash_table_size(s->hosts) == 0) {
        return;
    }
    find_changes(s);
    g_hash_table_iter_init(&hosts, s->hosts);
    while (g_hash_table_iter_next(&hosts, &agent, &value)) {
        const struct change *change = value;
        if (change->run != NULL || change->task != NULL) {
            first = count++ == 0 || strcmp(agent, first) < 0 ? agent : first;
        }
    }
    if (first == NULL) {
        return;
    }
    char by[NL_STATE_ID_MAX + 32], more[48] = "", text[2 * NL_MISTAKE_TEXT_SIZE];
    name_change(s, who, first, g_hash_table_lookup(s->hosts, first), by, sizeof by);
    if (count > 1) {
        snprintf(more, sizeof more, " (changed hosts: %zu)", count);
    }
    snprintf(text, sizeof text,
             "this request only replays its earlier result, but %s has since run another command "
             "or version on %s%s",
             by, first, more);
    nl_mistakes_add(found, NL_RULE_OUTDATED_KEY, NL_MISTAKE_HARMFUL, "id", text,
                    "to run the command again, as for a rollback, use a new idempotency key or ID");
}

// ---- the repeated work -----------------------------------------------------------

static struct search begin_search(const struct nl_state *state, const Spec *spec, const char *job) {
    return (struct search){.state = state,
                           .spec = spec,
                           .job = job,
                           .since_ms = UINT64_MAX,
                           .hosts = g_hash_table_new_full(g_str_hash, g_str_equal, NULL, g_free)};
}

static void add_task(struct search *s, const char *id) {
    const struct nl_task *task = nl_state_task(s->state, id);
    if (task != NULL && task->state == NL_TASK_COMPLETED && strcmp(task->spec->job, s->job) == 0 &&
        (nl_task_spec_trimmed(task) || is_same_work(s->spec, task->spec))) {
        add_host(s, task->spec->agent_id, task->finished_ms);
        s->since_ms = MIN(s->since_ms, task->created_ms);
    }
}

static void check_rollout(const struct nl_state *state, const struct nl_who *who,
                          const struct nl_run *run, const Plan *asked, struct nl_mistakes *found) {
    if (run->finished_ms == 0 || asked->n_agents != run->plan->n_agents) {
        return;
    }
    for (uint32_t start = 0; start < run->plan->n_agents;) {
        const struct nl_run_part part = nl_run_part_at(run->plan, start);
        if (!is_same_work(part.plan->spec, nl_run_part_at(asked, start).plan->spec)) {
            return;  // it is no repeat, and is refused as a conflict
        }
        struct search s = begin_search(state, part.plan->spec, job_at(run->plan, start));
        s.plan = run->plan;
        s.step = part.plan;
        s.since_ms = run->created_ms;
        for (; start < part.end; start++) {
            if (run->marks[start] == NL_RUN_SUCCEEDED && has_got_command(run->hosts[start])) {
                add_host(&s, run->plan->agents[start], run->finished_ms);
            }
        }
        warn_of_changes(&s, who, found);
        g_hash_table_destroy(s.hosts);
    }
}

void nl_find_outdated_key(const struct nl_state *state, const struct nl_who *who,
                          const ProtobufCMessage *request, struct nl_mistakes *found) {
    bool is_task = request->descriptor == &nodelink__v1__submit_task_request__descriptor;
    const Nodelink__V1__SubmitTaskRequest *submit = (const void *)request;
    const Nodelink__V1__CreateRunRequest *create = (const void *)request;
    if (!is_task && create->plan->task_key[0] == '\0') {
        const struct nl_run *run = nl_state_run(state, create->run_id);
        if (run != NULL && nl_run_allows(state, who, "view", run)) {
            check_rollout(state, who, run, create->plan, found);
        }
        return;
    }
    const Spec *spec = is_task ? submit->spec : create->plan->spec;
    if (spec->job[0] == '\0') {  // nothing tells which later tasks belong to the same deployment
        return;
    }
    struct search s = begin_search(state, spec, spec->job);
    if (is_task) {
        add_task(&s, submit->task_id);
    }
    for (size_t i = 0; !is_task && i < create->plan->n_agents; i++) {
        char id[NL_KEYED_TASK_ID_SIZE];
        nl_keyed_task_id(create->plan->task_key, create->plan->agents[i], id);
        add_task(&s, id);
    }
    warn_of_changes(&s, who, found);
    g_hash_table_destroy(s.hosts);
}
