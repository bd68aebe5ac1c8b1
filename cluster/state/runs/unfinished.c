// A record's key is "SERVICE/AGENT", so the records of one service form a range.
#include "cluster/state/runs/unfinished.h"

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/planted.h"
#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/run_marks.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;
typedef Nodelink__V1__UnfinishedHost Record;

enum { KEY_SIZE = NL_SERVICE_SIZE + NL_STATE_ID_MAX + 2, NAMED_IN_HEALTH = 3 };

// ---- services ----------------------------------------------------------------

// An agent whose upgrade is not verified restores its earlier version by itself.
bool nl_plan_tracks_hosts(const Plan *step) {
    return step->before != NULL || step->after != NULL ||
           (step->verify != NULL && !nl_plan_is_upgrade(step));
}

static const Spec *get_hook(const Plan *step) {
    return step->after != NULL ? step->after : step->before;
}

static uint64_t mix(uint64_t digest, const char *text) {
    return digest * 31 + nl_hash_bytes(text, strlen(text)).lo;
}

// Only a whole name counts, so `$SERVER` does not name the variable VER.
static bool names_variable(const char *cmd, const char *assignment) {
    static const char NAME[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_";
    size_t len = strcspn(assignment, "=");
    const char *end = cmd + strlen(cmd);
    for (const char *at = cmd;
         len > 0 && (at = memmem(at, (size_t)(end - at), assignment, len)) != NULL;) {
        size_t rest = strspn(at + len, NAME);
        if (rest == 0 && (at == cmd || strchr(NAME, at[-1]) == NULL)) {
            return true;
        }
        at += len + rest;
    }
    return false;
}

// Covers only the variables that the command names. The others, such as the version to deploy, do
// not make it another command. Never 0.
static uint64_t digest_command(const Spec *spec) {
    uint64_t digest = mix(mix(0, spec->agent_id), spec->cmd);
    for (size_t i = 0; i < spec->n_env; i++) {
        if (names_variable(spec->cmd, spec->env[i])) {
            digest = mix(digest, spec->env[i]);
        }
    }
    return digest | 1;
}

// Programs with the same relative path, such as ./lb, differ between directories.
static uint64_t digest_after(const Spec *after) {
    bool is_relative = after->cmd[0] != '/' && after->cmd[strcspn(after->cmd, "/ \t\n")] == '/';
    return mix(digest_command(after), is_relative ? after->working_dir : "") | 1;
}

void nl_service_of(const struct nl_state *state, const Plan *plan, const Plan *step,
                   char out[NL_SERVICE_SIZE]) {
    const char *job = plan->spec->job, *schedule = nl_run_schedule_name(state, plan);
    if (step->step > 0 && step->step <= plan->n_steps) {
        job = plan->steps[step->step - 1];
    }
    const Spec *command = get_hook(step) != NULL ? get_hook(step) : step->verify;
    if (job[0] != '\0') {
        snprintf(out, NL_SERVICE_SIZE, "job:%s", job);
    } else if (plan->service[0] != '\0') {
        snprintf(out, NL_SERVICE_SIZE, "%s", plan->service);
    } else if (schedule[0] != '\0') {
        snprintf(out, NL_SERVICE_SIZE, "schedule:%s", schedule);
    } else {
        snprintf(out, NL_SERVICE_SIZE, "run:%016" PRIx64,
                 command != NULL ? digest_command(command) : 0);
    }
}

bool nl_unfinished_is_related(const Record *record, const Plan *step, const char *lock) {
    if (get_hook(step) == NULL || record->hook_host[0] == '\0') {
        return false;
    }
    return strcmp(record->hook_host, get_hook(step)->agent_id) == 0 ||
           (lock[0] != '\0' && strcmp(record->lock, lock) == 0);
}

// ---- queries -----------------------------------------------------------------

static const Record *record_at(const struct nl_state *state, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL
                                : (const Record *)nl_note_at(&state->unfinished, slot)->message;
}

static const Record *record_above(const struct nl_state *state, const char *key) {
    const struct nl_table *table = &state->unfinished;
    return record_at(state, nl_order_above(table, NL_ORDER_ALL, table->root, 0, key));
}

const Record *nl_state_unfinished(const struct nl_state *state, const char *service,
                                  const char *agent) {
    char key[KEY_SIZE];
    snprintf(key, sizeof key, "%s/%s", service, agent);
    return record_at(state, nl_table_find(&state->unfinished, key));
}

const Record *nl_state_unfinished_next(const struct nl_state *state, const Record *after) {
    return record_above(state, after != NULL ? after->key : "");
}

const Record *nl_state_unfinished_of(const struct nl_state *state, const char *service,
                                     const Record *after) {
    char first[KEY_SIZE];
    snprintf(first, sizeof first, "%s/", service);
    const Record *next = record_above(state, after != NULL ? after->key : first);
    return next != NULL && strcmp(next->service, service) == 0 ? next : NULL;
}

uint64_t nl_state_unfinished_count(const struct nl_state *state) {
    return state->unfinished.count;
}

// Iterates over the records of one agent, in a time that depends only on the number of services.
// `cursor` starts empty, and allows the caller to delete the record.
static const Record *next_of_agent(const struct nl_state *state, const char *agent,
                                   char cursor[KEY_SIZE]) {
    const Record *first;
    while ((first = record_above(state, cursor)) != NULL) {
        snprintf(cursor, KEY_SIZE, "%s/\x7f", first->service);
        const Record *record = nl_state_unfinished(state, first->service, agent);
        if (record != NULL) {
            return record;
        }
    }
    return NULL;
}

const Record *nl_run_unfinished(const struct nl_state *state, const struct nl_run *run,
                                uint32_t i) {
    char service[NL_SERVICE_SIZE];
    if (state->unfinished.count == 0 || nl_run_host_agent(state, run, i) == NULL) {
        return NULL;
    }
    nl_service_of(state, run->plan, &nl_run_step_of(run, i)->plan, service);
    return nl_state_unfinished(state, service, run->plan->agents[i]);
}

static bool service_ok(const char *service) {
    return service[0] != '\0' && strlen(service) < NL_SERVICE_SIZE && strchr(service, '/') == NULL;
}

bool nl_unfinished_ok(const struct nl_state *state, const void *record) {
    const Record *m = record;
    return service_ok(m->service) && nl_agent_present(state, m->agent) != NULL &&
           nl_state_unfinished(state, m->service, m->agent) == m;
}

// ---- what a run asks ---------------------------------------------------------

static const Record *find_own(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    return run->rules.tracks_unfinished ? nl_run_unfinished(state, run, i) : NULL;
}

bool nl_unfinished_is_drained(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const Record *record = find_own(state, run, i);
    return record != NULL && record->hook_host[0] != '\0' &&
           !NL_PLANTED_DEFECT("paused-drained-host-is-ok");
}

bool nl_unfinished_awaits_after(const struct nl_state *state, const struct nl_run *run,
                                uint32_t i) {
    const Record *record = find_own(state, run, i);
    return record != NULL && record->after_digest != 0;
}

bool nl_unfinished_needs_repair(const struct nl_state *state, const struct nl_run *run,
                                uint32_t i) {
    char cursor[KEY_SIZE] = "";
    const Record *record = find_own(state, run, i);
    if (record != NULL || !run->rules.tracks_unfinished) {
        return record != NULL;
    }
    while ((record = next_of_agent(state, run->plan->agents[i], cursor)) != NULL) {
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

const Record *nl_unfinished_find_overtaken(const struct nl_state *state, const struct nl_run *run) {
    const struct nl_run_step *step = nl_run_step(run);
    char service[NL_SERVICE_SIZE];
    const Record *record = NULL;
    if (!run->rules.tracks_unfinished || run->batch_start - step->start < step->plan.unfinished ||
        NL_PLANTED_DEFECT("overtakes-unfinished-host")) {
        return NULL;
    }
    nl_service_of(state, run->plan, &step->plan, service);
    while ((record = nl_state_unfinished_of(state, service, record)) != NULL) {
        uint32_t i = nl_run_find_host(run, record->agent, run->begun);
        if (i < step->end && nl_run_host_agent(state, run, i) != NULL) {
            break;
        }
    }
    return record;
}

// ---- changes -----------------------------------------------------------------

static int delete_record(struct nl_state *state, const Record *record) {
    struct nl_table *table = &state->unfinished;
    return nl_table_delete(state, table, nl_table_find(table, record->key));
}

// The same `after` command has put the host back into service for other services too.
static int clear_records(struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const Spec *after = nl_run_step_of(run, i)->plan.after;
    const Record *record = nl_run_unfinished(state, run, i);
    char cursor[KEY_SIZE] = "";
    int rv = NL_OK;
    if (record != NULL && (after != NULL || record->after_digest == 0)) {
        rv = delete_record(state, record);
    }
    while (rv == NL_OK && after != NULL &&
           (record = next_of_agent(state, run->plan->agents[i], cursor)) != NULL) {
        rv = record->after_digest == digest_after(after) ? delete_record(state, record) : NL_OK;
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
    char service[NL_SERVICE_SIZE], key[KEY_SIZE], root[NL_RUN_ROOT_SIZE];
    if (old == NULL && !nl_plan_tracks_hosts(step)) {
        return NL_OK;
    }
    Record record = old != NULL ? *old : (Record)NODELINK__V1__UNFINISHED_HOST__INIT;
    nl_service_of(state, run->plan, step, service);
    snprintf(key, sizeof key, "%s/%s", service, run->plan->agents[i]);
    nl_run_root(state, run, root);
    record.key = key;
    record.service = service;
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
    if (get_hook(step) != NULL) {
        record.hook_host = get_hook(step)->agent_id;
    }
    // The lock relates later runs to the run that has changed the host, so it must not get lost.
    if (record.lock[0] == '\0' || (run->plan->lock[0] != '\0' && host.phase >= NL_PHASE_COMMAND)) {
        record.lock = run->plan->lock;
    }
    if (step->after != NULL) {
        record.after_digest = digest_after(step->after);
    }
    return service_ok(service) ? nl_note_put(state, &state->unfinished, &record.base, 0) : NL_OK;
}

// The command may undo what a related deployment has installed on the host, so a retry of that
// deployment must not continue after its own command.
static int take_over_records(struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const char *lock = run->plan->lock;
    char cursor[KEY_SIZE] = "", root[NL_RUN_ROOT_SIZE];
    const Record *old;
    int rv = NL_OK;
    nl_run_root(state, run, root);
    while (rv == NL_OK && (old = next_of_agent(state, run->plan->agents[i], cursor)) != NULL) {
        bool related = (lock[0] != '\0' && strcmp(old->lock, lock) == 0) ||
                       nl_unfinished_is_related(old, &nl_run_step_of(run, i)->plan, lock);
        if (related && strcmp(old->root, root) != 0) {
            Record record = *old;
            record.root = root;
            rv = nl_note_put(state, &state->unfinished, &record.base, 0);
        }
    }
    return rv;
}

int nl_unfinished_note(struct nl_state *state, const struct nl_run *run, uint32_t i,
                       struct nl_run_host host) {
    if (nl_run_host_is(host, NL_PHASE_COMMAND, NL_HOST_RUNNING) && state->unfinished.count > 0) {
        return take_over_records(state, run, i);
    }
    if (!nl_run_host_has_ended(host) || host.phase < NL_PHASE_BEFORE ||
        (state->unfinished.count == 0 && host.phase == NL_PHASE_DONE) ||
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
    char cursor[KEY_SIZE] = "";
    const Record *record;
    int rv = NL_OK;
    while (rv == NL_OK && (record = next_of_agent(state, agent, cursor)) != NULL) {
        rv = delete_record(state, record);
    }
    return rv;
}

int nl_apply_unfinished_clear(struct nl_apply *a, const Nodelink__V1__UnfinishedClear *m) {
    uint64_t n = 0;
    for (size_t i = 0; i < m->n_keys; i++) {
        const Record *record =
            record_at(a->state, nl_table_find(&a->state->unfinished, m->keys[i]));
        if (record == NULL || record->time_ms > m->until_ms) {
            continue;
        }
        int rv = delete_record(a->state, record);
        if (rv != NL_OK) {
            return rv;
        }
        n++;
    }
    return nl_apply_done(a, n > 0 ? NL_OUTCOME_OK : NL_OUTCOME_NOTHING, n);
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
