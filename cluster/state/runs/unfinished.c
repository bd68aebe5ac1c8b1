// A record's key is "SERVICE/AGENT" or "SERVICE/AGENT/POOL", so the records of one service form a
// range.
#include "cluster/state/runs/unfinished.h"

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/planted.h"
#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/known_good.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/run_marks.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__UnfinishedHost Record;

enum { KEY_SIZE = NL_UNFINISHED_KEY_SIZE, NAMED_IN_HEALTH = 3 };

// ---- queries -----------------------------------------------------------------

static const Record *record_at(const struct nl_state *state, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL
                                : (const Record *)nl_note_at(&state->unfinished, slot)->message;
}

static const Record *record_above(const struct nl_state *state, const char *key) {
    const struct nl_table *table = &state->unfinished;
    return record_at(state, nl_order_above(table, NL_ORDER_ALL, table->root, 0, key));
}

static void format_key(const char *service, const char *agent, uint64_t pool, char out[KEY_SIZE]) {
    int len = snprintf(out, KEY_SIZE, "%s/%s", service, agent);
    if (pool != 0 && len < KEY_SIZE) {
        snprintf(out + len, KEY_SIZE - (size_t)len, "/%016" PRIx64, pool);
    }
}

const Record *nl_state_unfinished(const struct nl_state *state, const char *key) {
    return record_at(state, nl_table_find(&state->unfinished, key));
}

const Record *nl_state_unfinished_next(const struct nl_state *state, const Record *after) {
    const struct nl_table *table = &state->unfinished;
    uint32_t slot = after != NULL ? nl_table_find(table, after->key) : NL_SLOT_NONE;
    if (slot != NL_SLOT_NONE) {
        return record_at(state, nl_order_next(table, NL_ORDER_ALL, slot));
    }
    return record_above(state, after != NULL ? after->key : "");
}

const Record *nl_state_unfinished_of(const struct nl_state *state, const char *service,
                                     const Record *after) {
    char first[KEY_SIZE];
    snprintf(first, sizeof first, "%s/", service);
    const Record *next =
        after != NULL ? nl_state_unfinished_next(state, after) : record_above(state, first);
    return next != NULL && strcmp(next->service, service) == 0 ? next : NULL;
}

uint64_t nl_state_unfinished_count(const struct nl_state *state) {
    return state->unfinished.count;
}

// Returns the agent's first record in any pool of this service, or NULL.
static const Record *first_in_service(const struct nl_state *state,
                                      const struct nl_service *service, const char *agent) {
    struct nl_unfinished_cursor cursor = nl_unfinished_owned(service, agent);
    const Record *record;
    while ((record = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        if (strcmp(record->service, service->name) == 0) {
            break;
        }
    }
    return record;
}

bool nl_agent_is_unfinished(const struct nl_state *state, const char *agent) {
    return nl_unfinished_count_of_agent(state, agent) > 0;
}

const Record *nl_run_unfinished(const struct nl_state *state, const struct nl_run *run,
                                uint32_t i) {
    const char *agent = run->plan->agents[i];
    struct nl_service service;
    char key[KEY_SIZE];
    if (!nl_agent_is_unfinished(state, agent) || nl_run_host_agent(state, run, i) == NULL) {
        return NULL;
    }
    nl_service_of_host(state, run, i, &service);
    format_key(service.name, agent, service.pool, key);
    const Record *record = nl_state_unfinished(state, key);
    if (record == NULL) {
        record = first_in_service(state, &service, agent);
    }
    return record != NULL && nl_service_owns(&service, record) ? record : NULL;
}

static bool service_ok(const char *service) {
    return service[0] != '\0' && strlen(service) < NL_SERVICE_SIZE && strchr(service, '/') == NULL;
}

bool nl_unfinished_ok(const struct nl_state *state, const void *record) {
    const Record *m = record;
    char key[KEY_SIZE];
    format_key(m->service, m->agent, m->pool, key);
    return service_ok(m->service) && nl_agent_present(state, m->agent) != NULL &&
           nl_state_unfinished(state, key) == m;
}

// ---- what a run asks ---------------------------------------------------------

static const Record *find_own(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    return run->rules.tracks_unfinished ? nl_run_unfinished(state, run, i) : NULL;
}

bool nl_unfinished_awaits_after(const struct nl_state *state, const struct nl_run *run,
                                uint32_t i) {
    const Record *record = find_own(state, run, i);
    return record != NULL && record->after_digest != 0;
}

bool nl_unfinished_needs_repair(const struct nl_state *state, const struct nl_run *run,
                                uint32_t i) {
    const char *agent = run->plan->agents[i];
    const Record *record = find_own(state, run, i);
    struct nl_service service;
    if (record != NULL || !run->rules.tracks_unfinished || !nl_agent_is_unfinished(state, agent)) {
        return record != NULL;
    }
    nl_service_of_host(state, run, i, &service);
    struct nl_unfinished_cursor cursor = nl_unfinished_related(&service, agent);
    while ((record = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        if (nl_unfinished_is_related(record, &nl_run_step_of(run, i)->plan, run->plan->lock)) {
            return true;
        }
    }
    return false;
}

bool nl_unfinished_resumes(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const struct nl_run_step *step = nl_run_step_of(run, i);
    if (i - step->start >= step->plan.resumed) {
        return false;
    }
    const Record *record = find_own(state, run, i);
    return record == NULL || strcmp(record->root, run->plan->retry_root) == 0;
}

// ---- changes -----------------------------------------------------------------

// The same `after` command has put the host back into service for other services too.
static int clear_records(struct nl_state *state, const struct nl_run *run, uint32_t i) {
    struct nl_service service;
    const Record *record;
    int rv = NL_OK;
    bool is_good = nl_run_judge_host(state, run, i).verdict == NL_KNOWN_GOOD;
    nl_service_of_host(state, run, i, &service);
    struct nl_unfinished_cursor cursor = nl_unfinished_returned(&service, run->plan->agents[i]);
    while (rv == NL_OK && (record = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        bool is_back = is_good && nl_service_returns(&service, record);
        if (nl_service_owns(&service, record)) {
            is_back = service.after_digest != 0 || record->after_digest == 0;
        }
        if (is_back &&
            (is_good || !nl_record_keeps_host_out(run->plan, &nl_run_step_of(run, i)->plan,
                                                  &service, record))) {
            rv = nl_unfinished_delete(state, record);
        }
    }
    return rv;
}

static const char *describe_result(const struct nl_run *run, uint32_t i) {
    static const char *const OF_MARK[NL_RUN_MARKS] = {
        [NL_RUN_FAILED] = "the command failed",
        [NL_RUN_TIMED_OUT] = "the command timed out",
        [NL_RUN_TAKEN_BACK] = "cancelled",
        [NL_RUN_LOST] = "the outcome is unknown",
    };
    const char *note = nl_run_mark_note((Nodelink__V1__RunMark)run->marks[i],
                                        (Nodelink__V1__RunDetail)run->details[i]);
    return note[0] == '\0' || run->marks[i] == NL_RUN_LOST ? OF_MARK[run->marks[i]] : note;
}

static int store_record(struct nl_state *state, const struct nl_run *run, uint32_t i,
                        struct nl_run_host host) {
    const Plan *step = &nl_run_step_of(run, i)->plan;
    const Record *old = nl_run_unfinished(state, run, i);
    char key[KEY_SIZE], root[NL_RUN_ROOT_SIZE];
    struct nl_service service;
    uint8_t check[NL_KEPT_CHECK_MAX];
    if (old == NULL && !nl_plan_tracks_hosts(step)) {
        return NL_OK;
    }
    nl_service_of_host(state, run, i, &service);
    if (old != NULL && service.pool != 0 && service.pool != old->pool) {
        old = NULL;  // it may be for another pool
    }
    Record record = old != NULL ? *old : (Record)NODELINK__V1__UNFINISHED_HOST__INIT;
    record.pool = old != NULL ? old->pool : service.pool;
    format_key(service.name, run->plan->agents[i], record.pool, key);
    nl_run_root(state, run, root);
    record.key = key;
    record.service = service.name;
    record.agent = run->plan->agents[i];
    record.run = run->id;
    record.time_ms = run->finished_ms != 0 ? run->finished_ms : state->clock_ms;
    record.reason = nl_message_text(describe_result(run, i));
    if (old == NULL || host.phase >= NL_PHASE_COMMAND) {
        record.root = root;
    }
    if (nl_run_schedule_name(state, run->plan)[0] != '\0') {
        record.schedule = nl_message_text(nl_run_schedule_name(state, run->plan));
    }
    if (service.hook_host[0] != '\0') {
        record.hook_host = nl_message_text(service.hook_host);
    }
    // The lock relates later runs to the run that has changed the host, so it must not get lost.
    if (record.lock[0] == '\0' || (run->plan->lock[0] != '\0' && host.phase >= NL_PHASE_COMMAND)) {
        record.lock = run->plan->lock;
    }
    if (step->after != NULL) {
        record.after_digest = service.after_digest;
    }
    if (run->rules.returns_only_good) {
        nl_record_note_condition(state, run, i, root, check, &record);
    }
    return service_ok(service.name) ? nl_unfinished_put(state, &record) : NL_OK;
}

// The command may undo what a related deployment has installed on the host, so a retry of that
// deployment must not continue after its own command.
static int take_over_records(struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const char *lock = run->plan->lock;
    char root[NL_RUN_ROOT_SIZE];
    struct nl_service service;
    const Record *old;
    int rv = NL_OK;
    nl_service_of_host(state, run, i, &service);
    struct nl_unfinished_cursor cursor = nl_unfinished_related(&service, run->plan->agents[i]);
    nl_run_root(state, run, root);
    while (rv == NL_OK && (old = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        bool related = (lock[0] != '\0' && strcmp(old->lock, lock) == 0) ||
                       nl_unfinished_is_related(old, &nl_run_step_of(run, i)->plan, lock);
        if (related && strcmp(old->root, root) != 0) {
            Record record = *old;
            record.root = root;
            rv = nl_unfinished_put(state, &record);
        }
    }
    return rv;
}

int nl_unfinished_note(struct nl_state *state, const struct nl_run *run, uint32_t i,
                       struct nl_run_host host) {
    const char *agent = run->plan->agents[i];
    if (nl_run_host_is(host, NL_PHASE_COMMAND, NL_HOST_RUNNING) &&
        nl_agent_is_unfinished(state, agent)) {
        return take_over_records(state, run, i);
    }
    if (!nl_run_host_has_ended(host) || host.phase < NL_PHASE_BEFORE ||
        (host.phase == NL_PHASE_DONE && !nl_agent_is_unfinished(state, agent)) ||
        nl_run_host_agent(state, run, i) == NULL) {
        return NL_OK;
    }
    if (host.phase == NL_PHASE_BEFORE && NL_PLANTED_DEFECT("drained-host-is-forgotten")) {
        return NL_OK;
    }
    return host.phase == NL_PHASE_DONE ? clear_records(state, run, i)
                                       : store_record(state, run, i, host);
}

int nl_unfinished_agent_deleted(struct nl_state *state, const char *agent) {
    struct nl_unfinished_cursor cursor = {.agent = agent};
    const Record *record;
    int rv = NL_OK;
    while (rv == NL_OK && (record = nl_unfinished_next_of_agent(state, &cursor)) != NULL) {
        rv = nl_unfinished_delete(state, record);
    }
    return rv;
}

int nl_apply_unfinished_clear(struct nl_apply *a, const Nodelink__V1__UnfinishedClear *m) {
    uint64_t n = 0;
    for (size_t i = 0; i < m->n_keys; i++) {
        const Record *record = nl_state_unfinished(a->state, m->keys[i]);
        if (record == NULL || record->time_ms > m->until_ms) {
            continue;
        }
        int rv = nl_unfinished_delete(a->state, record);
        if (rv != NL_OK) {
            return rv;
        }
        n++;
    }
    return nl_apply_done(a, n > 0 ? NL_OUTCOME_OK : NL_OUTCOME_NOTHING, n);
}

// ---- records of feature version 18 -------------------------------------------

static int complete_record(struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const Record *old = nl_run_unfinished(state, run, i);
    char key[KEY_SIZE], old_key[KEY_SIZE], root[NL_RUN_ROOT_SIZE];
    struct nl_service service;
    uint8_t check[NL_KEPT_CHECK_MAX];
    if (old == NULL) {
        return NL_OK;
    }
    Record record = *old;
    nl_run_root(state, run, root);
    nl_service_of_host(state, run, i, &service);
    nl_record_note_condition(state, run, i, root, check, &record);
    if (strcmp(old->run, run->id) == 0 && service.pool != 0) {
        record.pool = service.pool;
    }
    snprintf(old_key, sizeof old_key, "%s", old->key);
    format_key(old->service, old->agent, record.pool, key);
    record.key = key;
    int rv = nl_unfinished_put(state, &record);
    if (rv != NL_OK || strcmp(key, old_key) == 0) {
        return rv;
    }
    return nl_unfinished_delete(state, nl_state_unfinished(state, old_key));
}

// Such a record does not tell how far its host got. It counts as a failed command, unless the runs
// that the cluster still has show otherwise.
int nl_unfinished_upgrade(struct nl_state *state) {
    const struct nl_table *runs = &state->runs;
    char key[KEY_SIZE] = "";
    const Record *old;
    int rv = NL_OK;
    while (rv == NL_OK && (old = record_above(state, key)) != NULL) {
        Record record = *old;
        snprintf(key, sizeof key, "%s", old->key);
        record.failed_command = UINT64_MAX;  // no particular command
        rv = nl_unfinished_put(state, &record);
    }
    for (uint32_t slot = nl_order_first(runs, NL_ORDER_ALL, runs->root);
         rv == NL_OK && slot != NL_SLOT_NONE && state->unfinished.count > 0;
         slot = nl_order_next(runs, NL_ORDER_ALL, slot)) {
        const struct nl_run *run = &nl_run_at(state, slot)->run;
        for (uint32_t i = 0; rv == NL_OK && i < run->begun; i++) {
            const struct nl_run_host host = run->hosts[i];
            if (nl_run_host_has_ended(host) && host.phase >= NL_PHASE_BEFORE &&
                host.phase != NL_PHASE_DONE) {
                rv = complete_record(state, run, i);
            }
        }
    }
    return rv;
}

// ---- the health of a schedule ------------------------------------------------

struct host_names {
    const char *first[NAMED_IN_HEALTH];
    size_t n;  // at most one more than fit
};

static void add_name(struct host_names *names, const char *agent) {
    for (size_t i = 0; i < names->n; i++) {
        if (strcmp(names->first[i], agent) == 0) {
            return;
        }
    }
    if (names->n < NAMED_IN_HEALTH) {
        names->first[names->n] = agent;
    }
    names->n++;
}

static void add_hosts_of(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                         const char *kind, const char *name, struct host_names *names) {
    char service[NL_SERVICE_SIZE];
    const Record *record = NULL;
    snprintf(service, sizeof service, "%s:%s", kind, name);
    while (names->n <= NAMED_IN_HEALTH &&
           (record = nl_state_unfinished_of(state, service, record)) != NULL) {
        if (strcmp(record->schedule, schedule->name) == 0 ||
            nl_selector_may_match(state, schedule->selection,
                                  nl_state_agent(state, record->agent))) {
            add_name(names, record->agent);
        }
    }
}

void nl_unfinished_view(const struct nl_state *state, struct nl_schedule_view *view) {
    const Nodelink__V1__Schedule *schedule = view->record.schedule;
    const Nodelink__V1__JobSet *job = nl_state_job(state, schedule->plan->spec->job);
    struct host_names names = {0};
    char why[NL_SCHEDULE_WHY], list[(NAMED_IN_HEALTH + 1) * (NL_STATE_ID_MAX + 2)];
    if (state->unfinished.count == 0 || NL_PLANTED_DEFECT("schedule-ignores-unfinished")) {
        return;
    }
    add_hosts_of(state, schedule, "schedule", schedule->name, &names);
    if (job != NULL) {
        add_hosts_of(state, schedule, "job", job->name, &names);
        for (size_t i = 0; nl_job_has_steps(job) && i < job->rollout->n_steps; i++) {
            add_hosts_of(state, schedule, "job", job->rollout->steps[i], &names);
        }
    }
    if (names.n == 0) {
        return;
    }
    size_t len = 0;
    for (size_t i = 0; i < names.n; i++) {
        len += (size_t)snprintf(list + len, sizeof list - len, "%s%s", i > 0 ? ", " : "",
                                i < NAMED_IN_HEALTH ? names.first[i] : "...");
    }
    nl_text_format(why, sizeof why, "%.120s%sunfinished: %s (see nodelink unfinished list)",
                   view->record.failure, view->record.failure[0] != '\0' ? "; " : "", list);
    nl_text_utf8_mend(why);
    memcpy(view->why, why, sizeof why);
    view->record.failure = view->why;
    view->record.failures += view->record.failures == 0;
}
