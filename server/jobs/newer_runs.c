#include "server/jobs/newer_runs.h"

#include <glib.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/orphans.h"
#include "cluster/state/planted.h"
#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/service.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "server/jobs/retry.h"
#include "server/jobs/work_access.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;

// ---- deployments and their work ----------------------------------------------

// A run without a job, schedule, hook or health check has only its lock to tell what it deploys.
// Returns false if it has none.
static bool find_deployment(const struct nl_state *state, const Plan *plan, const Plan *part,
                            struct nl_service *ret) {
    nl_service_describe(state, plan, part, ret);
    if (!nl_text_starts_with(ret->name, "run:") || nl_plan_tracks_hosts(part) ||
        plan->service[0] != '\0') {
        return true;
    }
    snprintf(ret->name, sizeof ret->name, "lock:%s", plan->lock);
    return plan->lock[0] != '\0';
}

static bool belongs_to(const struct nl_state *state, const Plan *plan, const Plan *part,
                       const struct nl_service *deployment) {
    struct nl_service own;
    return find_deployment(state, plan, part, &own) &&
           nl_service_is(deployment, own.name, own.pool);
}

// What a step or a task deploys.
struct release {
    const Spec *spec;
    Nodelink__V1__Label **parameters;  // those of a task or an older run lack the defaults
    size_t n_parameters;
};

static struct release release_of(const Plan *part) {
    struct release release = {.spec = part->spec};
    release.parameters = nl_run_parameters(part, &release.n_parameters);
    return release;
}

static bool has_same_parameters(struct release a, struct release b) {
    for (size_t i = 0; i < a.n_parameters; i++) {
        const char *value = nl_parameter_value(b.parameters, b.n_parameters, a.parameters[i]->key);
        if (value == NULL || strcmp(value, a.parameters[i]->value) != 0) {
            return false;
        }
    }
    return a.n_parameters == b.n_parameters;
}

// Encrypted values can be compared only if one is a copy of the other, as in a schedule's runs.
static bool has_same_secrets(const Spec *a, const Spec *b) {
    if (a->secrets == NULL || b->secrets == NULL) {
        return a->secrets == b->secrets;
    }
    return a->secrets->sealed.len > 0 &&
           nl_message_same_field(&a->secrets->base, &b->secrets->base, "sealed");
}

// The retry of a job gets the job's current command, so only its parameters can be out of date.
// Without secrets, the command shows the defaults that a list of parameters lacks.
static bool is_same_release(struct release a, struct release b) {
    if (a.spec->job[0] != '\0' && b.spec->job[0] != '\0' &&
        (a.n_parameters == b.n_parameters || a.spec->secrets != NULL)) {
        return has_same_parameters(a, b);
    }
    return nl_spec_same_command(a.spec, b.spec) && strcmp(a.spec->upload, b.spec->upload) == 0 &&
           nl_message_same_field(&a.spec->base, &b.spec->base, "docker") &&
           has_same_secrets(a.spec, b.spec);
}

// Iterates over the steps of a plan, or else returns the plan once. `*at` starts at 0.
static bool next_part(const Plan *plan, uint32_t *at, struct nl_run_part *ret) {
    if (*at >= plan->n_agents) {
        return false;
    }
    *ret = nl_run_part_at(plan, *at);
    *at = ret->end;
    return true;
}

// A retry is as old as the run that it continues. A root is "ID@TIME".
static uint64_t chain_start_ms(const struct nl_state *state, const struct nl_run *run) {
    char root[NL_RUN_ROOT_SIZE];
    nl_run_root(state, run, root);
    const char *time = strrchr(root, '@');
    return time != NULL ? strtoull(time + 1, NULL, 10) : run->created_ms;
}

// ---- the latest success on each host -----------------------------------------

struct host {
    bool in_retry, has_other_release;
    uint64_t latest_ms;
    const struct nl_run *run;  // with the latest success; NULL for a single task
};

struct search {
    const struct nl_state *state;
    struct nl_service deployment;
    struct release work;
    uint64_t since_ms;
    GHashTable *hosts;  // owns a struct host for each name
    GPtrArray *names;   // of those hosts, in the order in which they were added
    // Hosts outside the retried run count too. Any other job may be a tool for unrelated hosts.
    bool is_rollout;
    const Plan *retry;
    const struct nl_run *related;  // see struct nl_newer_runs
};

static struct host *add_host(const struct search *s, char *name, bool in_retry) {
    struct host *host = g_hash_table_lookup(s->hosts, name);
    if (host == NULL) {
        host = g_new0(struct host, 1);
        host->in_retry = in_retry;
        g_hash_table_insert(s->hosts, name, host);
        g_ptr_array_add(s->names, name);
    }
    return host;
}

static void note_success(const struct search *s, char *agent, struct release work, uint64_t time_ms,
                         const struct nl_run *run) {
    struct host *host =
        s->is_rollout ? add_host(s, agent, false) : g_hash_table_lookup(s->hosts, agent);
    if (host != NULL && time_ms > host->latest_ms) {
        host->latest_ms = time_ms;
        host->has_other_release = !is_same_release(s->work, work);
        host->run = run;
    }
}

// A command that is running counts too, because it may succeed before the retry starts.
static bool has_deployed(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    return run->marks[i] == NL_RUN_SUCCEEDED || run->marks[i] == NL_RUN_BEGUN ||
           nl_run_late_mark(state, run, i) == NL_RUN_SUCCEEDED;
}

static bool has_job(const Plan *plan, const char *service) {
    for (size_t i = 0; nl_text_starts_with(service, "job:") && i < plan->n_steps; i++) {
        if (strcmp(plan->steps[i], service + strlen("job:")) == 0) {
            return true;
        }
    }
    return false;
}

// Another job with the same `after` command may be a rollback. What a schedule runs, and the other
// steps of the retry's own job, are not.
static void note_related(struct search *s, const struct nl_run *run, struct nl_run_part part) {
    struct nl_service theirs;
    if (s->related != NULL || s->deployment.after_digest == 0 || part.plan->after == NULL ||
        nl_run_schedule_name(s->state, run->plan)[0] != '\0') {
        return;
    }
    nl_service_describe(s->state, run->plan, part.plan, &theirs);
    if (theirs.after_digest != s->deployment.after_digest || theirs.pool != s->deployment.pool ||
        has_job(s->retry, theirs.name)) {
        return;
    }
    for (uint32_t i = part.start; i < part.end && i < run->begun; i++) {
        const struct host *host = g_hash_table_lookup(s->hosts, run->plan->agents[i]);
        if (host != NULL && host->in_retry && run->marks[i] == NL_RUN_SUCCEEDED) {
            s->related = run;
        }
    }
}

static void search_run(struct search *s, const struct nl_run *run) {
    struct nl_run_part part;
    if (chain_start_ms(s->state, run) <= s->since_ms) {
        return;
    }
    for (uint32_t at = 0; next_part(run->plan, &at, &part);) {
        if (!belongs_to(s->state, run->plan, part.plan, &s->deployment)) {
            note_related(s, run, part);
            continue;
        }
        for (uint32_t i = part.start; i < part.end && i < run->begun; i++) {
            if (has_deployed(s->state, run, i)) {
                note_success(s, run->plan->agents[i], release_of(part.plan), run->created_ms, run);
            }
        }
    }
}

// A job without rollout rules runs on a single host as a task.
static void search_tasks(const struct search *s) {
    const struct nl_task *task = NULL;
    if (!nl_text_starts_with(s->deployment.name, "job:")) {
        return;
    }
    const char *job = s->deployment.name + strlen("job:");
    while ((task = nl_state_task_next_older(s->state, task)) != NULL &&
           task->created_ms > s->since_ms) {
        if (task->state == NL_TASK_COMPLETED && task->spec->run[0] == '\0' &&
            strcmp(task->spec->job, job) == 0) {
            const struct release work = {task->spec, task->spec->job_parameters,
                                         task->spec->n_job_parameters};
            note_success(s, task->spec->agent_id, work, task->created_ms, NULL);
        }
    }
}

// ---- a retry -----------------------------------------------------------------

static const Plan *find_step(const Plan *plan, uint32_t step) {
    for (size_t i = 0; i < plan->n_step_plans; i++) {
        if (plan->step_plans[i]->step == step) {
            return plan->step_plans[i];
        }
    }
    return plan->n_step_plans == 0 ? plan : NULL;
}

static void add_hosts(const struct search *s, const Plan *part, bool in_retry) {
    for (size_t i = 0; part != NULL && i < part->n_agents; i++) {
        add_host(s, part->agents[i], in_retry);
    }
}

struct findings {
    const struct nl_who *who;
    GHashTable *named[2];  // by struct host.in_retry, because several steps may have one host
    struct nl_newer_runs *newer;
};

static void name_run(const struct nl_state *state, const struct nl_who *who,
                     const struct nl_run *run, char out[NL_NEWER_RUN_NAME_SIZE]) {
    if (run != NULL && nl_run_allows(state, who, "view", run)) {
        snprintf(out, NL_NEWER_RUN_NAME_SIZE, "the later run %s", run->id);
    } else {
        snprintf(out, NL_NEWER_RUN_NAME_SIZE, "a later run");
    }
}

static void add_name(struct nl_newer_hosts *to, const char *name) {
    enum { NAMED_MAX = 8 };
    size_t len = strlen(to->list);
    to->count++;
    if (to->named < NAMED_MAX && len + strlen(name) + 3 <= sizeof to->list) {
        snprintf(to->list + len, sizeof to->list - len, "%s%s", len > 0 ? ", " : "", name);
        to->named++;
    }
    if (to->named == to->count) {
        snprintf(to->text, sizeof to->text, "%s", to->list);
    } else {
        snprintf(to->text, sizeof to->text, "%s and %zu more", to->list, to->count - to->named);
    }
}

static void report_host(const struct search *s, char *name, struct findings *f) {
    const struct host *host = g_hash_table_lookup(s->hosts, name);
    struct nl_newer_hosts *to = host->in_retry ? &f->newer->replaced : &f->newer->left;
    if (!host->has_other_release || !nl_access_shows(s->state, f->who, name, NULL) ||
        !g_hash_table_add(f->named[host->in_retry], name)) {
        return;
    }
    if (to->count == 0) {
        name_run(s->state, f->who, host->run, to->source);
    }
    add_name(to, name);
}

// Such a job runs on a single host as a task, and tasks expire sooner than a failed run.
static bool may_have_expired_tasks(const struct search *s) {
    const Nodelink__V1__JobSet *job = nl_state_job(s->state, s->retry->spec->job);
    uint64_t now_ms = nl_state_clock_ms(s->state);
    return job != NULL && job->rollout == NULL && job->n_parameters > 0 &&
           now_ms > s->since_ms + nl_state_history(s->state, now_ms).tasks_ms;
}

// `old` is a step of the earlier run, and `now` is the same step in the retry, or NULL.
static void compare_step(struct search *s, const Plan *old, const Plan *now, struct findings *f) {
    g_autoptr(GHashTable) hosts = g_hash_table_new_full(g_str_hash, g_str_equal, NULL, g_free);
    g_autoptr(GPtrArray) order = g_ptr_array_new();
    const struct nl_run *run = NULL;
    s->hosts = hosts;
    s->names = order;
    s->is_rollout = nl_plan_tracks_hosts(old) || nl_plan_has_batches(old);
    s->work = release_of(now != NULL ? now : old);
    add_hosts(s, now, true);
    add_hosts(s, old, false);
    while ((run = nl_state_run_next_older(s->state, run)) != NULL &&
           run->created_ms > s->since_ms) {
        search_run(s, run);
    }
    search_tasks(s);
    for (guint i = 0; i < order->len; i++) {
        report_host(s, g_ptr_array_index(order, i), f);
    }
    s->hosts = NULL;
    s->names = NULL;
}

void nl_newer_runs_find(const struct nl_state *state, const struct nl_who *who, const Plan *plan,
                        struct nl_newer_runs *ret) {
    const struct nl_run *retried = nl_state_run(state, plan->retry_of);
    *ret = (struct nl_newer_runs){0};
    if (retried == NULL || NL_PLANTED_DEFECT("retry-replaces-newer")) {
        return;
    }
    // The first run has the hosts that earlier retries have finished.
    const struct nl_run *first = nl_run_first_of_chain(state, retried);
    const Plan *old = first != NULL ? first->plan : retried->plan;
    g_autoptr(GHashTable) left = g_hash_table_new(g_str_hash, g_str_equal);
    g_autoptr(GHashTable) replaced = g_hash_table_new(g_str_hash, g_str_equal);
    struct findings f = {who, {left, replaced}, ret};
    struct search s = {.state = state, .retry = plan, .since_ms = chain_start_ms(state, retried)};
    struct nl_run_part part;
    for (uint32_t at = 0; next_part(old, &at, &part);) {
        if (find_deployment(state, old, part.plan, &s.deployment)) {
            compare_step(&s, part.plan, find_step(plan, part.plan->step), &f);
        }
    }
    if (s.related != NULL) {
        name_run(state, who, s.related, ret->related);
    }
    ret->is_incomplete = may_have_expired_tasks(&s);
}

// ---- a new run ---------------------------------------------------------------

static bool may_be_retried(const struct nl_run *run) {
    return run->finished_ms == 0 || nl_run_is_unsuccessful(run) || run->n[NL_RUN_SKIPPED] > 0;
}

// A cheap test that spares most runs the description of their service.
static bool may_belong_to(const Plan *plan, const struct nl_service *deployment) {
    const char *name = strchr(deployment->name, ':');
    if (plan->n_steps > 0 || plan->retry_of[0] != '\0' || name == NULL) {
        return true;
    }
    const char *own = plan->spec->job[0] != '\0' ? plan->spec->job : plan->schedule;
    if (own[0] != '\0') {
        return strcmp(own, name + 1) == 0;
    }
    return plan->lock[0] != '\0' || nl_plan_tracks_hosts(plan);
}

// Searches from `run` back.
static bool follows_other_release(const struct nl_state *state, struct release work,
                                  const struct nl_service *deployment, const struct nl_run *run) {
    struct nl_run_part part;
    for (; run != NULL; run = nl_state_run_next_older(state, run)) {
        if (!may_belong_to(run->plan, deployment)) {
            continue;
        }
        for (uint32_t at = 0; next_part(run->plan, &at, &part);) {
            if (!belongs_to(state, run->plan, part.plan, deployment)) {
                continue;
            }
            // An earlier run with the same work has already had this search.
            if (is_same_release(work, release_of(part.plan)) && run->plan->retry_of[0] == '\0' &&
                !run->plan->follows_failure) {
                return false;
            }
            if (!is_same_release(work, release_of(part.plan)) && may_be_retried(run)) {
                return true;
            }
        }
    }
    return false;
}

bool nl_newer_run_must_be_kept(const struct nl_state *state, const Plan *plan) {
    const Nodelink__V1__ScheduleRecord *schedule = nl_state_schedule(state, plan->schedule);
    const struct nl_run *newest = nl_state_run_next_older(state, NULL);
    struct nl_service deployment;
    // Thousands of schedules must not each search the runs of all the others.
    if (schedule != NULL && plan->spec->job[0] == '\0') {
        newest = nl_state_run(state, schedule->last_run);
    }
    struct nl_run_part part;
    for (uint32_t at = 0; next_part(plan, &at, &part);) {
        if (find_deployment(state, plan, part.plan, &deployment) &&
            follows_other_release(state, release_of(part.plan), &deployment, newest)) {
            return true;
        }
    }
    return false;
}
