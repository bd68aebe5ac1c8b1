#include "server/uploads/references.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

#include "common/proto/plan.h"

enum { RETRY_MIN_MS = 2000, RETRY_MAX_MS = 5 * 60 * 1000 };

// An entry of the `uploads` table, or an entry of the `tasks` table for a task that reads an
// upload.
struct entry {
    UT_hash_handle hh;
    struct entry *upload;       // task entries: the upload that the task reads
    bool pending;               // task entries: the task is pending
    size_t n_tasks, n_pending;  // upload entries: tasks that read the upload
    // The number of the last update that found this upload in a run, a job or a schedule.
    uint64_t planned_in;
    uint64_t retry_at_ms, retry_ms;
    char id[];
};

struct nl_upload_references {
    struct entry *uploads, *tasks;
    struct entry *failed;  // the uploads of failed runs, if has_failed is set
    bool has_failed;
    uint64_t updates;
    bool complete;  // false before the first update, and after a reset or a failed allocation
};

// ---- tables ----------------------------------------------------------------

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
static struct entry *find_entry(struct entry *table, const char *id) {
    struct entry *e = NULL;
    HASH_FIND_STR(table, id, e);
    return e;
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
static void insert_entry(struct entry **table, struct entry *e) {
    HASH_ADD_KEYPTR(hh, *table, e->id, strlen(e->id), e);
}

// NOLINTNEXTLINE(readability-function-size): uthash's macros are counted, too
static void erase_entry(struct entry **table, struct entry *e) {
    assert(*table != NULL);  // for clang's analyzer
    // NOLINTNEXTLINE(clang-analyzer-unix.Malloc): the analyzer cannot follow the links of uthash
    HASH_DEL(*table, e);
    free(e);
}

static struct entry *find_or_add_entry(struct nl_upload_references *needs, struct entry **table,
                                       const char *id) {
    struct entry *e = find_entry(*table, id);
    if (e != NULL) {
        return e;
    }
    size_t size = strlen(id) + 1;
    e = calloc(1, sizeof *e + size);
    if (e == NULL) {
        needs->complete = false;
        return NULL;
    }
    memcpy(e->id, id, size);
    insert_entry(table, e);
    return e;
}

static void clear_table(struct entry **table) {
    struct entry *e, *next;
    HASH_ITER (hh, *table, e, next) {
        erase_entry(table, e);
    }
}

// ---- tasks -----------------------------------------------------------------

static void forget_task(struct nl_upload_references *needs, struct entry *task) {
    task->upload->n_tasks--;
    task->upload->n_pending -= task->pending;
    erase_entry(&needs->tasks, task);
}

void nl_upload_references_on_task(struct nl_upload_references *needs, const struct nl_task *task) {
    if (task->spec->upload[0] == '\0') {
        return;
    }
    struct entry *e = find_entry(needs->tasks, task->id);
    if (e != NULL) {
        forget_task(needs, e);
    }
    if (nl_task_is_terminal(task->state)) {
        return;
    }
    struct entry *upload = find_or_add_entry(needs, &needs->uploads, task->spec->upload);
    e = upload != NULL ? find_or_add_entry(needs, &needs->tasks, task->id) : NULL;
    if (e != NULL) {
        e->upload = upload;
        e->pending = task->state == NL_TASK_PENDING;
        upload->n_tasks++;
        upload->n_pending += e->pending;
    }
}

void nl_upload_references_reset(struct nl_upload_references *needs) {
    struct entry *task, *next;
    needs->complete = false;
    HASH_ITER (hh, needs->tasks, task, next) {
        forget_task(needs, task);
    }
}

static void rebuild_task_references(struct nl_upload_references *needs,
                                    const struct nl_state *state) {
    nl_upload_references_reset(needs);
    needs->complete = true;
    for (const struct nl_agent *agent = nl_state_agent_next(state, NULL); agent != NULL;
         agent = nl_state_agent_after(state, agent)) {
        for (const struct nl_task *task = nl_state_agent_task_next(state, agent, NULL);
             task != NULL; task = nl_state_agent_task_next(state, agent, task)) {
            nl_upload_references_on_task(needs, task);
        }
    }
}

// ---- runs, jobs and schedules ----------------------------------------------

static void add_reference(struct nl_upload_references *needs, const Nodelink__V1__TaskSpec *spec) {
    struct entry *upload =
        spec->upload[0] != '\0' ? find_or_add_entry(needs, &needs->uploads, spec->upload) : NULL;
    if (upload != NULL) {
        upload->planned_in = needs->updates;
    }
}

static void add_plan_references(void *needs, const Nodelink__V1__RunPlan *plan) {
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        add_reference(needs, c.spec);
    }
}

void nl_upload_references_update(struct nl_upload_references *needs, const struct nl_state *state) {
    if (!needs->complete) {
        rebuild_task_references(needs, state);
    }
    needs->updates++;
    needs->has_failed = false;
    clear_table(&needs->failed);
    for (const struct nl_run *run = nl_state_run_open_next(state, NULL); run != NULL;
         run = nl_state_run_open_next(state, run)) {
        add_plan_references(needs, run->plan);
    }
    nl_state_each_upload_schedule(state, add_plan_references, needs);
    for (const Nodelink__V1__JobSet *job = nl_state_job_next(state, NULL); job != NULL;
         job = nl_state_job_next(state, job->name)) {
        add_reference(needs, job->spec);
    }
    struct entry *upload, *next;
    HASH_ITER (hh, needs->uploads, upload, next) {
        if (upload->n_tasks == 0 && upload->planned_in != needs->updates) {
            erase_entry(&needs->uploads, upload);
        }
    }
}

static void collect_failed_runs(struct nl_upload_references *needs, const struct nl_state *state) {
    for (const struct nl_run *run = nl_state_run_next_older(state, NULL); run != NULL;
         run = nl_state_run_next_older(state, run)) {
        if (run->finished_ms != 0 && run->n[NL_RUN_SUCCEEDED] < run->plan->n_agents &&
            run->plan->spec->upload[0] != '\0') {
            (void)find_or_add_entry(needs, &needs->failed, run->plan->spec->upload);
        }
    }
    needs->has_failed = true;
}

bool nl_upload_has_failed_run(struct nl_upload_references *needs, const struct nl_state *state,
                              const char *id) {
    if (!needs->has_failed) {
        collect_failed_runs(needs, state);
    }
    return !needs->complete || find_entry(needs->failed, id) != NULL;
}

// ---- queries ---------------------------------------------------------------

bool nl_upload_references_has(const struct nl_upload_references *needs, const char *id) {
    return !needs->complete || find_entry(needs->uploads, id) != NULL;
}

void nl_upload_references_replicate(struct nl_upload_references *needs, uint64_t now_ms,
                                    nl_upload_replicate replicate, void *user) {
    for (struct entry *e = needs->uploads; e != NULL; e = e->hh.next) {
        bool starts_tasks = e->planned_in == needs->updates || e->n_pending > 0;
        if (starts_tasks && now_ms >= e->retry_at_ms && replicate(user, e->id)) {
            e->retry_ms = e->retry_ms == 0 ? RETRY_MIN_MS : 2 * e->retry_ms;
            e->retry_ms = e->retry_ms < RETRY_MAX_MS ? e->retry_ms : RETRY_MAX_MS;
            e->retry_at_ms = now_ms + e->retry_ms;
        }
    }
}

// ---- setup and cleanup -----------------------------------------------------

struct nl_upload_references *nl_upload_references_new(void) {
    return calloc(1, sizeof(struct nl_upload_references));
}

void nl_upload_references_free(struct nl_upload_references *needs) {
    if (needs == NULL) {
        return;
    }
    nl_upload_references_reset(needs);
    clear_table(&needs->uploads);
    clear_table(&needs->failed);
    free(needs);
}
