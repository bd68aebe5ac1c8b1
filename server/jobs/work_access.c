#include "server/jobs/work_access.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/failures.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "server/jobs/rollout.h"
#include "server/jobs/schedule_times.h"
#include "server/jobs/work_hosts.h"

typedef Nodelink__V1__Failure Failure;
typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__Schedule Schedule;
typedef Nodelink__V1__TaskSpec Spec;

// ---- permissions on a set of hosts -------------------------------------------

// Checks one permission of one user, host by host.
struct coverage {
    const struct nl_state *state;
    const Nodelink__V1__User *user;  // NULL: the user's roles allow it on no host
    struct nl_wish wish;
    const struct nl_run *run;  // or NULL
    size_t examined;
    bool has_host;  // a host of the main command still exists
    // The role that covered the previous host. It mostly covers the next one too.
    const Nodelink__V1__Role *role;
};

// Returns true if `who` owns the work or has the permission on all agents.
static bool open_coverage(const struct nl_state *state, const struct nl_who *who, const char *verb,
                          const Spec *about, struct coverage *ret) {
    *ret = (struct coverage){.state = state, .wish = {.verb = verb, .agent = "", .about = about}};
    if (nl_access_allows(state, who, &ret->wish, NULL, NULL)) {
        return true;
    }
    ret->wish.agent = NULL;
    if (nl_access_allows(state, who, &ret->wish, NULL, NULL)) {
        ret->user = nl_state_access(state, NL_ACCESS_USER, who->user)->user;
    }
    return false;
}

static bool covers_agent(struct coverage *c, const char *agent) {
    c->wish.agent = agent;
    if (c->role == NULL || nl_role_lacks(c->state, c->role, &c->wish) != NL_LACK_NOTHING) {
        c->role = nl_user_role_for(c->state, c->user, &c->wish);
    }
    return c->role != NULL;
}

static bool covers_plan_host(void *user, const struct nl_plan_host *host) {
    struct coverage *c = user;
    const struct nl_agent *agent = c->run != NULL
                                       ? nl_run_agent(c->state, c->run, host->agent)
                                       : nl_work_agent(c->state, host->agent, UINT64_MAX);
    c->examined++;
    if (agent == NULL || host->is_batch_hook) {
        return true;
    }
    c->has_host = c->has_host || host->is_main;
    return covers_agent(c, agent->id);
}

static bool covers_run(struct coverage *c, const struct nl_run *run) {
    c->run = run;
    return nl_plan_each_host(run->plan, covers_plan_host, c) && c->has_host;
}

static bool covers_job_rules(struct coverage *c, const Job *job) {
    return job == NULL || job->rollout == NULL ||
           nl_plan_each_host(job->rollout, covers_plan_host, c);
}

// Checks the hosts that a schedule uses apart from those of its selector, such as for its check.
static bool covers_fixed_hosts(struct coverage *c, const Schedule *schedule) {
    const Job *job = nl_state_job(c->state, schedule->plan->spec->job);
    bool covered =
        nl_plan_each_host(schedule->plan, covers_plan_host, c) && covers_job_rules(c, job);
    for (size_t i = 0; covered && nl_job_has_steps(job) && i < job->rollout->n_steps; i++) {
        covered = covers_job_rules(c, nl_state_job(c->state, job->rollout->steps[i]));
    }
    return covered;
}

// Returns true if the set has hosts, and the user's roles cover all of them.
static bool covers_hosts(struct coverage *c, const struct nl_work_hosts *hosts) {
    for (size_t i = 0; i < hosts->n; i++) {
        if (!covers_agent(c, hosts->ids[i])) {
            return false;
        }
    }
    return hosts->n > 0;
}

// Removes the hosts that the user's roles do not cover. Returns true if the set had hosts, and all
// of them remain.
static bool keep_covered_hosts(struct coverage *c, struct nl_work_hosts *hosts) {
    size_t before = hosts->n;
    hosts->n = 0;
    for (size_t i = 0; i < before; i++) {
        if (covers_agent(c, hosts->ids[i])) {
            hosts->ids[hosts->n++] = hosts->ids[i];
        }
    }
    return before > 0 && hosts->n == before;
}

bool nl_run_allows(const struct nl_state *state, const struct nl_who *who, const char *verb,
                   const struct nl_run *run) {
    struct coverage c;
    return open_coverage(state, who, verb, run->plan->spec, &c) ||
           (c.user != NULL && covers_run(&c, run));
}

bool nl_schedule_allows(const struct nl_state *state, const struct nl_who *who, const char *verb,
                        const Schedule *schedule, const struct nl_host_index *index) {
    struct coverage c;
    struct nl_work_hosts hosts;
    if (open_coverage(state, who, verb, schedule->plan->spec, &c)) {
        return true;
    }
    if (c.user == NULL || !covers_fixed_hosts(&c, schedule)) {
        return false;
    }
    bool allowed = nl_work_of_schedule(state, index, schedule, &hosts) == NL_OK && covers_hosts(&c, &hosts);
    free((void *)hosts.ids);
    return allowed;
}

// ---- resuming and starting ---------------------------------------------------

struct starter {
    const struct nl_state *state;
    const struct nl_who *who;
    const struct nl_run *run;  // or NULL
    struct nl_start_check *ret;
};

static bool may_run_on_host(void *user, const struct nl_plan_host *host) {
    const struct starter *s = user;
    struct nl_start_check *ret = s->ret;
    struct nl_wish wish = {
        .verb = nl_access_verb(host->spec), .agent = host->agent, .spec = host->spec};
    if (s->run != NULL && nl_run_agent(s->state, s->run, host->agent) == NULL) {
        wish.agent = NULL;  // the host is gone, so only the command matters
    }
    if (nl_access_allows(s->state, s->who, &wish, &ret->role, ret->why)) {
        return true;
    }
    ret->verb = wish.verb;
    snprintf(ret->agent, sizeof ret->agent, "%s", host->agent);
    snprintf(ret->host_user, sizeof ret->host_user, "%s", nl_wish_host_user(&wish));
    return false;
}

static bool may_run_on(struct starter *s, Plan plan, char **agents, size_t n_agents) {
    plan.agents = agents;
    plan.n_agents = n_agents;
    return nl_plan_each_host(&plan, may_run_on_host, s);
}

static bool is_owner(const struct starter *s, const Plan *plan) {
    return nl_access_owns(s->state, s->who, &(struct nl_wish){.about = plan->spec});
}

static int check_owner(const struct starter *s, const Plan *plan, const char *next_step) {
    char why[NL_RIGHTS_WHY];
    if (nl_owner_may_start(s->state, plan->spec, NULL, why) &&
        (plan->verify == NULL || nl_owner_may_start(s->state, plan->verify, NULL, why))) {
        return NL_OK;
    }
    *s->ret = (struct nl_start_check){.verb = nl_access_verb(plan->spec)};
    snprintf(s->ret->why, sizeof s->ret->why, "not allowed: %s; %s", why, next_step);
    return NL_EPERM;
}

int nl_run_check_starter(const struct nl_state *state, const struct nl_who *who,
                         const struct nl_run *run, struct nl_start_check *ret) {
    struct starter s = {state, who, run, ret};
    *ret = (struct nl_start_check){0};
    if (!is_owner(&s, run->plan) && !nl_plan_each_host(run->plan, may_run_on_host, &s)) {
        return NL_EPERM;
    }
    return check_owner(&s, run->plan, "a user who has the permission can submit it again");
}

// Plans a run as if the schedule belonged to the caller. That applies the job's current command and
// rules, which a job-only user may not loosen by way of someone else's schedule.
static int check_as_own(struct starter *s, const Schedule *of, const struct nl_work_hosts *hosts) {
    Schedule schedule = *of;
    Plan plan = *of->plan;
    Spec spec = *plan.spec;
    struct nl_rollout rollout = {0};
    char **agents;
    size_t n;
    spec.submitted_by = nl_message_text(s->who->user);
    plan.spec = &spec;
    schedule.plan = &plan;
    int rv = nl_schedule_agents(s->state, of, &agents, &n, rollout.why, sizeof rollout.why);
    if (rv == NL_OK) {
        rv = nl_rollout_of_schedule(s->state, &schedule, agents, n, &rollout);
    }
    if (rv != NL_OK) {
        nl_text_format(s->ret->why, sizeof s->ret->why, "%s", rollout.why);
    } else if (!may_run_on(s, rollout.made.plan, hosts->ids, hosts->n)) {
        rv = NL_EPERM;
    }
    nl_rollout_close(&rollout);
    free((void *)agents);
    return rv;
}

static bool may_run_everywhere(struct starter *s, const Plan *plan) {
    char *all_agents[] = {nl_message_text(NULL)};
    return may_run_on(s, *plan, all_agents, 1);
}

// Checks the commands of `job`, which may be NULL, as a part of the job `name`.
static bool may_run_job_everywhere(struct starter *s, const Job *job, char *name) {
    static const Plan NONE = NODELINK__V1__RUN_PLAN__INIT;
    struct nl_plan_copy copy;
    if (job == NULL) {
        return true;
    }
    Plan plan = job->rollout != NULL ? *job->rollout : NONE;
    plan.spec = job->spec;
    nl_plan_copy(&plan, &copy);
    copy.spec.job = name;
    for (size_t i = 0; i < NL_PLAN_EXTRAS; i++) {
        copy.extras[i].job = name;
    }
    return may_run_everywhere(s, &copy.plan);
}

// The stored plan lacks the hooks and steps of its job, which may run as other users on the host.
static bool may_run_schedule_everywhere(struct starter *s, const Plan *plan) {
    char *name = plan->spec->job;
    const Job *job = nl_state_job(s->state, name);
    bool allowed = may_run_everywhere(s, plan) && may_run_job_everywhere(s, job, name);
    for (size_t i = 0; allowed && nl_job_has_steps(job) && i < job->rollout->n_steps; i++) {
        allowed = may_run_job_everywhere(s, nl_state_job(s->state, job->rollout->steps[i]), name);
    }
    return allowed;
}

static int check_colleague(struct starter *s, const Schedule *schedule) {
    struct nl_work_hosts hosts;
    if (may_run_schedule_everywhere(s, schedule->plan)) {
        return NL_OK;
    }
    int rv = nl_work_of_schedule(s->state, NULL, schedule, &hosts);
    if (rv != NL_ENOMEM) {  // without hosts, the refusal for all agents stands
        rv = hosts.n > 0 ? check_as_own(s, schedule, &hosts) : NL_EPERM;
    }
    free((void *)hosts.ids);
    return rv;
}

int nl_schedule_check_starter(const struct nl_state *state, const struct nl_who *who,
                              const Schedule *schedule, struct nl_start_check *ret) {
    struct starter s = {state, who, NULL, ret};
    *ret = (struct nl_start_check){0};
    int rv = is_owner(&s, schedule->plan) ? NL_OK : check_colleague(&s, schedule);
    return rv == NL_OK ? check_owner(&s, schedule->plan, "give the schedule another owner") : rv;
}

// ---- the viewer --------------------------------------------------------------

// The work of a pass is counted in hosts examined.
enum {
    PASS_COST_MAX = 20000,
    SEARCH_COST = 20,       // parsing a selector
    INDEX_STEP_COST = 256,  // one call of nl_host_index_fill
    SEARCHES_WITHOUT_INDEX = 2,
    SCAN_AGENTS_MAX = 10000,  // a larger fleet always gets the index
    CACHE_BYTES_MAX = 16 << 20,
    DECISION_BYTES = 100,  // apart from its texts
};

struct nl_view_cache {
    size_t references;
    struct nl_scope_version version;
    // The keys start with the user. The values are true (all hosts are visible), false (none is), or
    // a string of those that are.
    json_t *decisions;
    size_t bytes;                 // of `decisions`, roughly
    struct nl_host_index *index;  // NULL until it is worth building
    bool indexed;
    size_t searches;
};

struct nl_viewer {
    const struct nl_state *state;
    const struct nl_who *who;
    struct nl_view_cache *cache;  // a reference
    size_t cost;
    int status;
};

void nl_view_cache_unref(struct nl_view_cache *cache) {
    if (cache != NULL && --cache->references == 0) {
        json_decref(cache->decisions);
        nl_host_index_free(cache->index);
        free(cache);
    }
}

// A viewer keeps its cache while the state changes, because it would otherwise never finish.
static bool renew_cache(const struct nl_state *state, struct nl_view_cache **cache) {
    struct nl_scope_version now = nl_state_scope_version(state);
    const struct nl_view_cache *old = *cache;
    if (old != NULL && old->version.swaps == now.swaps && old->version.changes == now.changes &&
        old->bytes < CACHE_BYTES_MAX) {
        return true;
    }
    nl_view_cache_unref(*cache);
    *cache = calloc(1, sizeof **cache);
    if (*cache == NULL || ((*cache)->decisions = json_object()) == NULL) {
        free(*cache);
        *cache = NULL;
        return false;
    }
    (*cache)->references = 1;
    (*cache)->version = now;
    return true;
}

struct nl_viewer *nl_viewer_new(const struct nl_state *state, struct nl_view_cache **cache) {
    struct nl_viewer *viewer = renew_cache(state, cache) ? calloc(1, sizeof *viewer) : NULL;
    if (viewer != NULL) {
        viewer->cache = *cache;
        viewer->cache->references++;
    }
    return viewer;
}

void nl_viewer_free(struct nl_viewer *viewer) {
    if (viewer != NULL) {
        nl_view_cache_unref(viewer->cache);
        free(viewer);
    }
}

void nl_viewer_begin(struct nl_viewer *viewer, const struct nl_state *state,
                     const struct nl_who *who) {
    viewer->state = state;
    viewer->who = who;
    viewer->cost = 0;
    viewer->status = NL_OK;
}

int nl_viewer_status(const struct nl_viewer *viewer) {
    return viewer->status;
}

static bool may_work(struct nl_viewer *v) {
    if (v->status == NL_OK && v->cost >= PASS_COST_MAX) {
        v->status = NL_EAGAIN;
    }
    return v->status == NL_OK;
}

// Returns whether a selector may be evaluated in this pass, with the cache's index.
static bool prepare_search(struct nl_viewer *v) {
    struct nl_view_cache *cache = v->cache;
    struct nl_state_counts counts;
    nl_state_counts(v->state, &counts);
    bool wants_index =
        cache->searches >= SEARCHES_WITHOUT_INDEX || counts.agents_total > SCAN_AGENTS_MAX;
    if (wants_index && cache->index == NULL && (cache->index = nl_host_index_new()) == NULL) {
        v->status = NL_ENOMEM;
    }
    while (cache->index != NULL && !cache->indexed && may_work(v)) {
        int rv = nl_host_index_fill(cache->index, v->state, NULL);
        if (rv < 0) {  // the index lacks an agent now
            nl_host_index_free(cache->index);
            cache->index = NULL;
            v->status = rv;
        }
        cache->indexed = rv == 0;
        v->cost += INDEX_STEP_COST;
    }
    return may_work(v);
}

// Takes `decision`, which is NULL if memory ran out.
static const json_t *remember(struct nl_viewer *v, const char *key, json_t *decision) {
    v->cache->bytes += DECISION_BYTES + strlen(key) + json_string_length(decision);
    if (json_object_set_new_nocheck(v->cache->decisions, key, decision) != 0) {
        v->status = NL_ENOMEM;
        return NULL;
    }
    return decision;
}

static json_t *fold_hosts(const struct nl_work_hosts *hosts) {
    struct nl_buf text = {0};
    json_t *folded = NULL;
    if (nl_selector_fold((const char *const *)hosts->ids, hosts->n, &text) == NL_OK) {
        bool cut = text.len >= NL_FAILURE_TEXT_SIZE;
        folded = json_sprintf("%.*s%s", cut ? NL_FAILURE_TEXT_SIZE - 4 : (int)text.len,
                              (const char *)text.data, cut ? "..." : "");
    }
    nl_buf_close(&text);
    return folded;
}

// Decides about the result of a search, and frees it. Unless `in_part` is set, the user must see
// all of the hosts.
static json_t *decide_hosts(struct nl_viewer *v, struct coverage *c, int rv,
                            struct nl_work_hosts *hosts, bool in_part) {
    json_t *decision = json_false();
    v->cache->searches++;
    v->cost += SEARCH_COST + hosts->examined;
    if (rv == NL_ENOMEM) {
        decision = NULL;
    } else if (rv == NL_OK && (in_part ? keep_covered_hosts(c, hosts) : covers_hosts(c, hosts))) {
        decision = json_true();
    } else if (rv == NL_OK && in_part && hosts->n > 0) {
        decision = fold_hosts(hosts);
    }
    free((void *)hosts->ids);
    return decision;
}

// ---- runs and schedules in a list --------------------------------------------

bool nl_viewer_sees_run(struct nl_viewer *viewer, const struct nl_run *run) {
    struct coverage c;
    char key[NL_STATE_USER_NAME_MAX + NL_STATE_ID_MAX + 32];
    if (open_coverage(viewer->state, viewer->who, "view", run->plan->spec, &c)) {
        return true;
    }
    if (c.user == NULL) {
        return false;
    }
    snprintf(key, sizeof key, "%s\nrun %" PRIu64 " %s", c.user->name, run->created_ms, run->id);
    const json_t *decision = json_object_get(viewer->cache->decisions, key);
    if (decision == NULL && may_work(viewer)) {
        decision = remember(viewer, key, json_boolean(covers_run(&c, run)));
        viewer->cost += c.examined;
    }
    return json_is_true(decision);
}

// Decides about the hosts of the schedule's selector. Many schedules share one decision. Returns
// NULL if there is none yet. `in_part` is as for decide_hosts.
static const json_t *decide_schedule(struct nl_viewer *v, struct coverage *c,
                                     const Schedule *schedule, bool in_part) {
    const Spec *spec = schedule->plan->spec;
    struct nl_work_hosts hosts;
    char *key;
    // Apart from its steps, a job matters only by its selector.
    const Job *job = nl_state_job(v->state, spec->job);
    const char *of_job = job != NULL ? job->selection : "";
    if (asprintf(&key, "%s\nschedule %d %s %s %" PRIu64 " %s\n%zu %s%s", c->user->name, in_part,
                 nl_access_verb(spec), nl_job_has_steps(job) ? spec->job : "", spec->submitter_id,
                 spec->submitted_by, strlen(of_job), of_job, schedule->selection) < 0) {
        v->status = NL_ENOMEM;
        return NULL;
    }
    const json_t *decision = json_object_get(v->cache->decisions, key);
    if (decision == NULL && prepare_search(v)) {
        int rv = nl_work_of_schedule(v->state, v->cache->index, schedule, &hosts);
        // The selector of a stopped schedule may match hosts that it never ran on.
        decision = remember(v, key, decide_hosts(v, c, rv, &hosts, in_part && !hosts.is_stopped));
    }
    free(key);
    return decision;
}

bool nl_viewer_sees_schedule(struct nl_viewer *viewer, const Schedule *schedule) {
    struct coverage c;
    if (open_coverage(viewer->state, viewer->who, "view", schedule->plan->spec, &c)) {
        return true;
    }
    if (c.user == NULL || !covers_fixed_hosts(&c, schedule)) {
        return false;
    }
    const json_t *decision = decide_schedule(viewer, &c, schedule, false);
    return json_is_true(decision);
}

// ---- failures in a list ------------------------------------------------------

// Returns the length of a failure's text without the dots that mark it as truncated.
static size_t kept_length(const char *text) {
    size_t len = strlen(text);
    bool cut = len + 4 >= NL_FAILURE_TEXT_SIZE && strcmp(text + len - 3, "...") == 0;
    return cut ? len - 3 : len;
}

static bool was_recorded_from(const char *recorded, const char *original) {
    size_t len = kept_length(recorded);
    return strncmp(recorded, original, recorded[len] == '\0' ? len + 1 : len) == 0;
}

// Names are reused and schedules are edited, so the id alone does not identify a failure's work.
static bool is_failure_of(const Failure *failure, const Spec *spec, uint64_t created_ms) {
    return created_ms <= failure->time_ms && failure->submitter_id == spec->submitter_id &&
           strcmp(failure->submitted_by, spec->submitted_by) == 0 &&
           was_recorded_from(failure->cmd, spec->cmd);
}

static const struct nl_run *find_failed_run(const struct nl_state *state, const Failure *failure) {
    const struct nl_run *run =
        strcmp(failure->kind, "run") == 0 ? nl_state_run(state, failure->id) : NULL;
    return run != NULL && is_failure_of(failure, run->plan->spec, run->created_ms) ? run : NULL;
}

static const Schedule *find_failed_schedule(const struct nl_state *state, const Failure *failure) {
    const Nodelink__V1__ScheduleRecord *record =
        strcmp(failure->kind, "schedule") == 0 ? nl_state_schedule(state, failure->id) : NULL;
    if (record == NULL ||
        !is_failure_of(failure, record->schedule->plan->spec, record->created_ms) ||
        !(failure->one_host || was_recorded_from(failure->agents, record->schedule->selection))) {
        return NULL;
    }
    return record->schedule;
}

// Copies the complete terms of a list of names, which may be truncated.
static void copy_whole_terms(const char *names, char out[NL_FAILURE_TEXT_SIZE]) {
    size_t len = kept_length(names), end = names[len] == '\0' ? len : 0;
    bool in_range = false;
    for (size_t i = 0; i < len; i++) {
        in_range = names[i] == '[' || (in_range && names[i] != ']');
        if (names[i] == ',' && !in_range && i > end) {
            end = i;
        }
    }
    snprintf(out, NL_FAILURE_TEXT_SIZE, "%.*s", (int)end, names);
}

static void drop_later_hosts(const struct nl_state *state, uint64_t last_serial,
                             struct nl_work_hosts *hosts) {
    size_t kept = 0;
    for (size_t i = 0; i < hosts->n; i++) {
        if (nl_work_agent(state, hosts->ids[i], last_serial) != NULL) {
            hosts->ids[kept++] = hosts->ids[i];
        }
    }
    hosts->n = kept;
}

// Decides by the record alone. A run's record lists its hosts. A schedule's record has only the
// selector, which may match more hosts than the schedule used, so the user must see all of them.
static const json_t *decide_recorded_hosts(struct nl_viewer *v, struct coverage *c,
                                           const Failure *failure) {
    char key[NL_STATE_USER_NAME_MAX + NL_FAILURE_TEXT_SIZE + 48], selector[NL_FAILURE_TEXT_SIZE];
    bool of_run = strcmp(failure->kind, "run") == 0;
    bool whole = failure->agents[kept_length(failure->agents)] == '\0';
    struct nl_work_hosts hosts;
    if (!of_run && !whole) {
        return json_false();
    }
    snprintf(key, sizeof key, "%s\nfailure %d %" PRIu64 " %s", c->user->name, of_run, failure->last_serial,
             failure->agents);
    const json_t *decision = json_object_get(v->cache->decisions, key);
    if (decision != NULL || !prepare_search(v)) {
        return decision;
    }
    copy_whole_terms(failure->agents, selector);
    int rv = nl_work_select(v->state, v->cache->index, selector, "", &hosts);
    drop_later_hosts(v->state, failure->last_serial, &hosts);
    return remember(v, key, decide_hosts(v, c, rv, &hosts, of_run));
}

const char *nl_viewer_failure_agents(struct nl_viewer *viewer, const Failure *failure) {
    Spec work = NODELINK__V1__TASK_SPEC__INIT;
    struct coverage c;
    work.submitted_by = failure->submitted_by;
    work.submitter_id = failure->submitter_id;
    if (open_coverage(viewer->state, viewer->who, "view", &work, &c)) {
        return failure->agents;
    }
    if (c.user == NULL) {
        return NULL;
    }
    if (failure->one_host &&
        nl_work_agent(viewer->state, failure->agents, failure->serial) != NULL) {
        return covers_agent(&c, failure->agents) ? failure->agents : NULL;
    }
    const struct nl_run *run = find_failed_run(viewer->state, failure);
    const Schedule *schedule = find_failed_schedule(viewer->state, failure);
    if ((run != NULL && nl_viewer_sees_run(viewer, run)) ||
        (schedule != NULL && nl_viewer_sees_schedule(viewer, schedule))) {
        return failure->agents;
    }
    if (failure->one_host) {
        return NULL;
    }
    const json_t *decision = schedule != NULL ? decide_schedule(viewer, &c, schedule, true)
                                              : decide_recorded_hosts(viewer, &c, failure);
    return json_is_true(decision) ? failure->agents : json_string_value(decision);
}
