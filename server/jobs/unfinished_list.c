#include "server/jobs/unfinished_list.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cluster/state/runs/unfinished.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "server/jobs/job_access.h"
#include "server/jobs/work_access.h"

typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__UnfinishedHost Record;
typedef struct nl_unfinished_list List;

enum { OF_PLAN_MAX = 100 };

// ---- the records of several agents -------------------------------------------

// An element of a binary heap that has the lowest key on top.
struct source {
    const Record *next;
    struct nl_unfinished_cursor cursor;
};

static bool is_lower(const struct source *a, const struct source *b) {
    return strcmp(a->next->key, b->next->key) < 0;
}

// Replaces the top of the heap with `source`, and moves that down to its place.
static void sift_down(struct source *heap, size_t n, struct source source) {
    size_t at = 0;
    for (size_t child = 1; child < n; at = child, child = 2 * at + 1) {
        child += child + 1 < n && is_lower(&heap[child + 1], &heap[child]);
        if (!is_lower(&heap[child], &source)) {
            break;
        }
        heap[at] = heap[child];
    }
    heap[at] = source;
}

void nl_unfinished_merge_add(struct nl_unfinished_merge *merge,
                             struct nl_unfinished_cursor cursor) {
    const Record *first = nl_unfinished_next_of_agent(merge->state, &cursor);
    const struct source source = {first, cursor};
    if (first == NULL) {
        return;
    }
    if (merge->heap == NULL) {
        merge->heap = g_array_new(false, false, sizeof source);
    }
    size_t at = merge->heap->len;
    struct source *heap = (void *)g_array_append_val(merge->heap, source)->data;
    for (; at > 0 && is_lower(&source, &heap[(at - 1) / 2]); at = (at - 1) / 2) {
        heap[at] = heap[(at - 1) / 2];
    }
    heap[at] = source;
}

const Record *nl_unfinished_merge_next(struct nl_unfinished_merge *merge) {
    while (merge->heap != NULL && merge->heap->len > 0) {
        struct source *heap = (void *)merge->heap->data, top = heap[0];
        const Record *record = top.next;
        top.next = nl_unfinished_next_of_agent(merge->state, &top.cursor);
        if (top.next == NULL) {
            top = heap[merge->heap->len - 1];
            g_array_set_size(merge->heap, merge->heap->len - 1);
        }
        if (merge->heap->len > 0) {
            sift_down(heap, merge->heap->len, top);
        }
        if (record != merge->last) {
            merge->last = record;
            return record;
        }
    }
    return NULL;
}

void nl_unfinished_merge_close(struct nl_unfinished_merge *merge) {
    g_clear_pointer(&merge->heap, g_array_unref);
}

// ---- access ------------------------------------------------------------------

static const Job *find_job(const struct nl_state *state, const char *service) {
    return strncmp(service, "job:", 4) == 0 ? nl_state_job(state, service + 4) : NULL;
}

// The permission for `outer` covers its steps. It is `job` itself if that is run directly.
static bool may_run_as(const struct nl_state *state, const struct nl_who *who, const Job *job,
                       const Job *outer, const char *agent, const char **ret_role) {
    Nodelink__V1__TaskSpec spec = *job->spec;
    spec.job = outer->name;
    const struct nl_wish wish = {.verb = nl_access_verb(&spec), .agent = agent, .spec = &spec};
    return nl_access_allows(state, who, &wish, ret_role, NULL);
}

bool nl_unfinished_may_run(const struct nl_state *state, const struct nl_who *who,
                           const Record *record, const char **ret_role) {
    const Job *job = find_job(state, record->service);
    if (job == NULL) {
        return false;
    }
    if (may_run_as(state, who, job, job, record->agent, ret_role)) {
        return true;
    }
    const struct nl_run *run = nl_state_run(state, record->run);
    const Job *outer = run != NULL ? nl_state_job(state, run->plan->spec->job) : NULL;
    if (outer == NULL || !nl_job_has_steps(outer)) {
        return false;
    }
    for (size_t i = 0; i < outer->rollout->n_steps; i++) {
        if (strcmp(outer->rollout->steps[i], job->name) == 0) {
            return may_run_as(state, who, job, outer, record->agent, ret_role);
        }
    }
    return false;
}

static bool decide_run(const List *list, const char *id) {
    const struct nl_run *run = nl_state_run(list->state, id);
    return run != NULL && nl_run_allows(list->state, list->who, "view", run);
}

static bool decide_schedule(const List *list, const char *name) {
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(list->state, name);
    return record != NULL &&
           nl_schedule_allows(list->state, list->who, "view", record->schedule, NULL);
}

static bool decide_job(const List *list, const char *service) {
    return !nl_job_is_hidden(list->state, list->who, find_job(list->state, service), NULL, NULL);
}

// Keeps each decision, because it may look at all agents and many records share it.
static bool sees(List *list, const char *kind, const char *name,
                 bool (*decide)(const List *list, const char *name)) {
    char key[NL_SERVICE_SIZE + 16];
    if (list->sees_all) {
        return true;
    }
    snprintf(key, sizeof key, "%s %s", kind, name);
    if (json_object_get(list->decided, key) == NULL) {
        json_object_set_new(list->decided, key, json_boolean(decide(list, name)));
    }
    return json_is_true(json_object_get(list->decided, key));
}

// A run shows its job and its schedule.
bool nl_unfinished_list_shows_service(List *list, const Record *record) {
    if (sees(list, "run", record->run, decide_run)) {
        return true;
    }
    if (strncmp(record->service, "schedule:", 9) == 0) {
        return sees(list, "schedule", record->service + 9, decide_schedule);
    }
    return nl_unfinished_may_run(list->state, list->who, record, NULL) &&
           sees(list, "job", record->service, decide_job);
}

// ---- the list ----------------------------------------------------------------

int nl_unfinished_list_open(const struct nl_state *state, const struct nl_who *who, size_t max,
                            List *ret) {
    static const Nodelink__V1__TaskSpec NOBODYS = NODELINK__V1__TASK_SPEC__INIT;
    const struct nl_wish everything = {.verb = "view", .agent = "", .about = &NOBODYS};
    *ret = (List){.state = state,
                  .who = who,
                  .max = max,
                  .sees_all = nl_access_allows(state, who, &everything, NULL, NULL),
                  .hosts = calloc(max + 1, sizeof(Record *)),
                  .copies = calloc(max + 1, sizeof(Record)),
                  .decided = json_object()};
    return ret->hosts != NULL && ret->copies != NULL && ret->decided != NULL ? NL_OK : NL_ENOMEM;
}

void nl_unfinished_list_close(List *list) {
    free((void *)list->hosts);
    free(list->copies);
    json_decref(list->decided);
}

void nl_unfinished_list_add(List *list, const Record *record) {
    if (!list->sees_all && !nl_access_shows(list->state, list->who, record->agent, NULL)) {
        return;
    }
    list->count++;
    if (list->n == list->max) {
        return;
    }
    Record *copy = list->hosts[list->n] = &list->copies[list->n];
    list->n++;
    nodelink__v1__unfinished_host__init(copy);
    copy->agent = record->agent;
    copy->time_ms = record->time_ms;
    copy->reason = record->reason;
    if (nl_unfinished_list_shows_service(list, record)) {
        copy->key = record->key;
        copy->service = record->service;
    }
    if (sees(list, "run", record->run, decide_run)) {
        copy->run = record->run;
    }
    if (sees(list, "schedule", record->schedule, decide_schedule)) {
        copy->schedule = record->schedule;
    }
    // An empty name would mean that the host is in service.
    bool shows_hook = record->hook_host[0] == '\0' ||
                      nl_access_shows(list->state, list->who, record->hook_host, NULL);
    copy->hook_host = shows_hook ? record->hook_host : nl_message_text("(hidden)");
}

// Adds the cursor's records of every agent that the user may view. Returns how many records these
// agents have in all services.
static uint64_t merge_visible(const List *list, struct nl_unfinished_cursor cursor,
                              struct nl_unfinished_merge *merge) {
    uint64_t count = 0;
    while (nl_unfinished_next_agent(list->state, &cursor)) {
        struct nl_unfinished_cursor ahead = cursor;
        if (nl_unfinished_next_of_agent(list->state, &ahead) != NULL &&
            (list->sees_all || nl_access_shows(list->state, list->who, cursor.agent, NULL))) {
            count += nl_unfinished_count_of_agent(list->state, cursor.agent);
            nl_unfinished_merge_add(merge, cursor);
        }
    }
    return count;
}

void nl_unfinished_list_add_all(List *list) {
    const Record *record = NULL;
    if (list->sees_all) {
        while (list->n < list->max &&
               (record = nl_state_unfinished_next(list->state, record)) != NULL) {
            nl_unfinished_list_add(list, record);
        }
        list->count = nl_state_unfinished_count(list->state);
        return;
    }
    struct nl_unfinished_merge merge = {.state = list->state};
    uint64_t count = merge_visible(list, (struct nl_unfinished_cursor){0}, &merge);
    while (list->n < list->max && (record = nl_unfinished_merge_next(&merge)) != NULL) {
        nl_unfinished_list_add(list, record);
    }
    list->count = count;
    nl_unfinished_merge_close(&merge);
}

static bool concerns(const struct nl_service *services, size_t n, const Record *record) {
    for (size_t i = 0; i < n; i++) {
        if (nl_service_lacks(&services[i], record)) {
            return true;
        }
    }
    return false;
}

int nl_unfinished_list_for_plan(const struct nl_state *state, const struct nl_who *who,
                                const Nodelink__V1__RunPlan *plan, List *ret,
                                Nodelink__V1__CreateRunReply *reply) {
    *ret = (List){0};
    if (nl_state_unfinished_count(state) == 0) {
        return NL_OK;
    }
    struct nl_service services[NL_PLAN_STEPS_MAX];
    const Record *record = NULL;
    size_t n = 0;
    for (; n < NL_PLAN_STEPS_MAX && (n == 0 || n < plan->n_step_plans); n++) {
        nl_service_describe(state, plan, plan->n_step_plans > 0 ? plan->step_plans[n] : plan,
                            &services[n]);
    }
    int rv = nl_unfinished_list_open(state, who, OF_PLAN_MAX, ret);
    struct nl_unfinished_merge merge = {.state = state};
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        merge_visible(ret, nl_unfinished_related(&services[i], NULL), &merge);
    }
    while (ret->n < ret->max && (record = nl_unfinished_merge_next(&merge)) != NULL) {
        if (concerns(services, n, record)) {
            nl_unfinished_list_add(ret, record);
        }
    }
    nl_unfinished_merge_close(&merge);
    reply->unfinished = ret->hosts;
    reply->n_unfinished = ret->n;
    return rv;
}
