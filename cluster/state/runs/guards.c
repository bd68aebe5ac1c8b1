#include "cluster/state/runs/guards.h"

#include <inttypes.h>
#include <stdio.h>

#include "cluster/state/internal.h"
#include "cluster/state/orphans.h"
#include "cluster/state/planted.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/lock_queue.h"
#include "cluster/state/runs/plan_hosts.h"
#include "cluster/state/runs/unfinished.h"
#include "common/base/text.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__RunPlan Plan;

// The maximum number of retry_of links to follow from a retry that does not store the first run of
// its chain. A limit is needed because reused run ids can make the links circular.
enum { LINKS_MAX = 16 };

// In a run with steps, each step of an agent counts as a host of its own.
static bool is_same_host(const Plan *a, uint32_t i, const Plan *b, uint32_t k) {
    return nl_run_part_at(a, i).plan->step == nl_run_part_at(b, k).plan->step &&
           strcmp(a->agents[i], b->agents[k]) == 0;
}

// ---- chains of retries -------------------------------------------------------

void nl_run_root(const struct nl_state *state, const struct nl_run *run,
                 char out[NL_RUN_ROOT_SIZE]) {
    for (int n = 0; n < LINKS_MAX; n++) {
        if (run->plan->retry_root[0] != '\0' && !NL_PLANTED_DEFECT("pruning-breaks-chain")) {
            snprintf(out, NL_RUN_ROOT_SIZE, "%s", run->plan->retry_root);
            return;
        }
        const struct nl_run *earlier = nl_state_run(state, run->plan->retry_of);
        if (earlier == NULL || earlier->created_ms > run->created_ms) {
            break;
        }
        run = earlier;
    }
    snprintf(out, NL_RUN_ROOT_SIZE, "%s@%" PRIu64, run->id, run->created_ms);
}

static bool is_retry(const struct nl_run *run) {
    return run->plan->retry_of[0] != '\0' && run->plan->schedule[0] == '\0';
}

const struct nl_run *nl_run_first_of_chain(const struct nl_state *state, const struct nl_run *run) {
    char root[NL_RUN_ROOT_SIZE], other[NL_RUN_ROOT_SIZE];
    nl_run_root(state, run, root);
    snprintf(other, sizeof other, "%.*s", (int)strcspn(root, "@"), root);
    const struct nl_run *first = nl_state_run(state, other);
    if (first != NULL) {
        nl_run_root(state, first, other);
    }
    return first != NULL && strcmp(root, other) == 0 ? first : NULL;
}

const struct nl_run *nl_run_chain_next(const struct nl_state *state, const struct nl_run *of,
                                       const struct nl_run *run) {
    const struct nl_run *first =
        NL_PLANTED_DEFECT("retry-forgets-first-run") ? NULL : nl_run_first_of_chain(state, of);
    char root[NL_RUN_ROOT_SIZE], other[NL_RUN_ROOT_SIZE];
    nl_run_root(state, of, root);
    while ((run = nl_state_run_next_older(state, run)) != NULL) {
        if (!is_retry(run) && run->n[NL_RUN_LOST] == 0 && run != first) {
            continue;
        }
        nl_run_root(state, run, other);
        if (strcmp(other, root) == 0) {
            break;
        }
    }
    return run;
}

// Iterates over the other retries in the same retry chain as `of`, newest first.
static const struct nl_run *next_retry(const struct nl_state *state, const struct nl_run *of,
                                       const struct nl_run *run) {
    do {
        run = nl_run_chain_next(state, of, run);
    } while (run != NULL && (run == of || !is_retry(run)));
    return run;
}

// A run of an earlier feature version shows a failed check only through its task.
static bool left_failed_check(const struct nl_state *state, const struct nl_run *run) {
    char id[NL_RUN_TASK_ID_SIZE];
    nl_run_hook_id(run->id, NL_PLAN_CHECK, run->batch, id);
    const struct nl_task *task = nl_state_task(state, id);
    return run->unchecked || (task != NULL && task->state != NL_TASK_COMPLETED &&
                              strcmp(task->spec->run, run->id) == 0);
}

const struct nl_run *nl_run_last_attempt(const struct nl_state *state, const struct nl_run *run) {
    // A retry that was cancelled before it started a host says nothing about the check.
    const struct nl_run *last = NULL;
    do {
        last = next_retry(state, run, last);
    } while (last != NULL && last->begun == 0 && !last->unchecked);
    return last != NULL && last->created_ms >= run->created_ms ? last : run;
}

bool nl_retry_must_check(const struct nl_state *state, const Plan *plan) {
    const struct nl_run *retried = nl_state_run(state, plan->retry_of);
    if (retried == NULL || nl_run_part_at(plan, 0).plan->check == NULL ||
        NL_PLANTED_DEFECT("retry-skips-check")) {
        return false;
    }
    return left_failed_check(state, nl_run_last_attempt(state, retried));
}

// Whether `run` has drained or changed the host, and has not brought it to a good end.
static bool left_half_done(const struct nl_run *run, const Plan *plan, uint32_t host) {
    for (uint32_t i = 0; run->format != NL_RUN_FORMAT_MARKS && i < run->begun; i++) {
        uint8_t mark = run->marks[i], detail = run->details[i];
        bool drained = detail == DETAIL(LEFT_OUT) || detail == DETAIL(BEFORE_FAILED);
        bool changed = mark != NL_RUN_SUCCEEDED && mark != NL_RUN_SKIPPED &&
                       mark != NL_RUN_UNREACHED && detail != DETAIL(CONDITION_FAILED);
        if ((drained || changed) && is_same_host(run->plan, i, plan, host)) {
            return true;
        }
    }
    return false;
}

bool nl_retry_must_finish_host(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    if (!is_retry(run)) {
        return false;
    }
    char root[NL_RUN_ROOT_SIZE], other[NL_RUN_ROOT_SIZE];
    nl_run_root(state, run, root);
    snprintf(other, sizeof other, "%.*s", (int)strcspn(root, "@"), root);
    const struct nl_run *first = nl_state_run(state, other);
    bool found = first != NULL && first != run && left_half_done(first, run->plan, i);
    uint32_t slot = NL_SLOT_NONE;
    while (!found && (slot = nl_slot_set_next(&state->retries, slot)) != NL_SLOT_NONE) {
        const struct nl_run *retry = &nl_run_at(state, slot)->run;
        nl_run_root(state, retry, other);
        found = retry != run && is_retry(retry) && strcmp(other, root) == 0 &&
                left_half_done(retry, run->plan, i);
    }
    return found;
}

// Returns true if `mark`, a host's result in a retry, is a failure that replaces the host's earlier
// result. A host that the retry did not reach or finish keeps its earlier result.
static bool is_failure_mark(uint8_t mark) {
    return mark == NL_RUN_FAILED || mark == NL_RUN_TIMED_OUT || mark == NL_RUN_LOST;
}

// Whether a host whose command succeeds late is still unfinished, so that a retry continues it. It
// is not once a later run or an operator has dealt with it. A deleted host was never verified.
static bool has_phases_left(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    if (!nl_state_has(state, NL_FEATURE_UNFINISHED) ||
        !nl_plan_tracks_hosts(&nl_run_step_of(run, i)->plan) ||
        NL_PLANTED_DEFECT("late-success-skips-verify")) {
        return false;
    }
    return nl_run_host_agent(state, run, i) == NULL || nl_run_unfinished(state, run, i) != NULL;
}

// Returns the host's mark, or its late result if that shows whether the host has succeeded.
static uint8_t best_known_mark(const struct nl_state *state, const struct nl_run *run, size_t i) {
    uint8_t late = (uint8_t)nl_run_late_mark(state, run, (uint32_t)i);
    if (late == NL_RUN_SUCCEEDED && has_phases_left(state, run, (uint32_t)i)) {
        return NL_RUN_FAILED;
    }
    return late == NL_RUN_SUCCEEDED || is_failure_mark(late) ? late : run->marks[i];
}

// Returns true if the run is known to have started its command on the host.
static bool has_started(const struct nl_state *state, const struct nl_run *run, uint32_t i) {
    const struct nl_task *task = i < run->begun ? nl_run_host_task(state, run, i) : NULL;
    if (task == NULL || run->hosts[i].phase == NL_PHASE_CONDITION) {
        return false;
    }
    if (task->result == NULL) {
        return task->started_ms != 0;
    }
    return task->result->kind != NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED &&
           (task->started_ms != 0 || task->result->started_ms != 0);
}

// Restores the unknown outcomes and late successes that other runs of the chain would hide. An
// outcome stays unknown until a later run starts the command on that host.
static bool chain_has_lost_host(const struct nl_state *state, const struct nl_run *run) {
    const struct nl_run *other = NULL;
    do {
        other = nl_run_chain_next(state, run, other);
    } while (other != NULL && other->n[NL_RUN_LOST] == 0);
    return other != NULL;
}

static int merge_unknown_outcomes(const struct nl_state *state, const struct nl_run *run,
                                  struct nl_plan_hosts *hosts, uint8_t *marks) {
    bool *settled = calloc(run->plan->n_agents, sizeof *settled);
    const struct nl_run *other = NULL;
    if (settled == NULL) {
        return NL_ENOMEM;
    }
    while ((other = nl_run_chain_next(state, run, other)) != NULL) {
        for (uint32_t i = 0; i < other->begun; i++) {
            long at = nl_plan_hosts_find_same(hosts, other->plan, i);
            if (at < 0 || marks[at] == NL_RUN_SUCCEEDED) {
                continue;
            }
            if (other->marks[i] != NL_RUN_LOST) {
                settled[at] = settled[at] || has_started(state, other, i);
                continue;
            }
            uint8_t mark = best_known_mark(state, other, i);
            if (mark == NL_RUN_SUCCEEDED || (mark == NL_RUN_LOST && !settled[at])) {
                marks[at] = mark;
            }
            settled[at] = true;
        }
    }
    free(settled);
    return NL_OK;
}

int nl_run_latest_marks(const struct nl_state *state, const struct nl_run *run, uint8_t *marks) {
    struct nl_plan_hosts *hosts = nl_plan_hosts_new(run->plan);
    const struct nl_run *retry = NULL;
    if (hosts == NULL) {
        return NL_ENOMEM;
    }
    memset(marks, NL_RUN_WAITING, run->plan->n_agents);
    while ((retry = next_retry(state, run, retry)) != NULL) {
        for (size_t i = 0; i < retry->plan->n_agents; i++) {
            long at = nl_plan_hosts_find_same(hosts, retry->plan, i);
            uint8_t mark = best_known_mark(state, retry, i);
            bool newer = is_failure_mark(mark) && retry->created_ms >= run->created_ms;
            if (at >= 0 && (mark == NL_RUN_SUCCEEDED || (newer && marks[at] == NL_RUN_WAITING))) {
                marks[at] = mark;
            }
        }
    }
    for (size_t i = 0; i < run->plan->n_agents; i++) {
        uint8_t own = best_known_mark(state, run, i);
        if (marks[i] == NL_RUN_WAITING || own == NL_RUN_SUCCEEDED) {
            marks[i] = own;
        }
    }
    int rv =
        chain_has_lost_host(state, run) ? merge_unknown_outcomes(state, run, hosts, marks) : NL_OK;
    free(hosts);
    return rv;
}

int nl_run_find_late_successes(const struct nl_state *state, const struct nl_run *run,
                               uint8_t *late) {
    struct nl_plan_hosts *hosts = nl_plan_hosts_new(run->plan);
    const struct nl_run *other = NULL;
    if (hosts == NULL) {
        return NL_ENOMEM;
    }
    while ((other = nl_run_chain_next(state, run, other)) != NULL) {
        for (uint32_t i = 0; other->n[NL_RUN_LOST] > 0 && i < other->begun; i++) {
            long at = nl_plan_hosts_find_same(hosts, other->plan, i);
            if (at >= 0 && nl_run_late_mark(state, other, i) == NL_RUN_SUCCEEDED) {
                late[at] = NL_RUN_SUCCEEDED;
            }
        }
    }
    free(hosts);
    return NL_OK;
}

int nl_run_find_last_commands(const struct nl_state *state, const struct nl_run *run,
                              struct nl_run_place *places) {
    struct nl_plan_hosts *hosts = nl_plan_hosts_new(run->plan);
    const struct nl_run *other = NULL;
    if (hosts == NULL) {
        return NL_ENOMEM;
    }
    while ((other = nl_run_chain_next(state, run, other)) != NULL) {
        for (uint32_t i = 0; i < other->begun; i++) {
            long at = nl_plan_hosts_find_same(hosts, other->plan, i);
            if (at >= 0 && places[at].run == NULL && other->hosts[i].phase >= NL_PHASE_COMMAND) {
                places[at] = (struct nl_run_place){other, i};
            }
        }
    }
    free(hosts);
    return NL_OK;
}

int nl_run_marks_of_retry(const struct nl_run *run, const struct nl_run *retry, uint8_t *marks) {
    struct nl_plan_hosts *hosts = nl_plan_hosts_new(retry->plan);
    if (hosts == NULL) {
        return NL_ENOMEM;
    }
    for (size_t i = 0; i < run->plan->n_agents; i++) {
        bool included = nl_plan_hosts_find_same(hosts, run->plan, i) >= 0;
        marks[i] = included ? NL_RUN_FAILED : NL_RUN_SUCCEEDED;
    }
    free(hosts);
    return NL_OK;
}

static bool conflicts_with_retry(struct nl_plan_hosts *hosts, const struct nl_run *retry,
                                 char why[NL_RUN_OBSTACLE_WHY]) {
    if (retry->finished_ms == 0 && !NL_PLANTED_DEFECT("retries-overlap")) {
        snprintf(why, NL_RUN_OBSTACLE_WHY,
                 "another retry, run %s, is still active; wait for it, or cancel it", retry->id);
        return true;
    }
    for (size_t i = 0; i < retry->plan->n_agents; i++) {
        const char *agent = retry->plan->agents[i];
        if (retry->marks[i] == NL_RUN_SUCCEEDED &&
            nl_plan_hosts_find_same(hosts, retry->plan, i) >= 0 &&
            !NL_PLANTED_DEFECT("retry-repeats-success")) {
            snprintf(why, NL_RUN_OBSTACLE_WHY,
                     "another retry, run %s, has already succeeded on %s; retry that run instead",
                     retry->id, agent);
            return true;
        }
    }
    return false;
}

// Returns true if the plan would repeat a command of `run` that was given up, but is still running
// or has succeeded.
static bool repeats_orphan(const struct nl_state *state, struct nl_plan_hosts *hosts,
                           const struct nl_run *run, char why[NL_RUN_OBSTACLE_WHY]) {
    for (uint32_t i = 0; nl_state_has(state, NL_FEATURE_ORPHANS) && i < run->begun; i++) {
        enum nl_run_mark late = nl_run_late_mark(state, run, i);
        const char *agent = run->plan->agents[i];
        bool done = late == NL_RUN_SUCCEEDED && !has_phases_left(state, run, i);
        if ((late == NL_RUN_BEGUN || done) && nl_plan_hosts_find_same(hosts, run->plan, i) >= 0) {
            snprintf(why, NL_RUN_OBSTACLE_WHY, "the command of run %s %s on %s; %s", run->id,
                     late == NL_RUN_BEGUN ? "is still running" : "succeeded late", agent,
                     late == NL_RUN_BEGUN ? "wait for it, or cancel that run"
                                          : "retry without that host");
            return true;
        }
    }
    return false;
}

// Returns a host of the plan on which `retry` ran the command, and which has no task for the key.
static const char *find_host_without_key(const struct nl_state *state, const Plan *plan,
                                         struct nl_plan_hosts *hosts, const struct nl_run *retry) {
    for (uint32_t i = 0; i < retry->begun; i++) {
        char id[NL_KEYED_TASK_ID_SIZE];
        const char *agent = retry->plan->agents[i];
        nl_keyed_task_id(plan->task_key, agent, id);
        if (retry->marks[i] != NL_RUN_UNREACHED && retry->marks[i] != NL_RUN_SKIPPED &&
            nl_plan_hosts_find_same(hosts, retry->plan, i) >= 0 &&
            nl_state_task(state, id) == NULL) {
            return agent;
        }
    }
    return NULL;
}

static bool repeats_retry(const struct nl_state *state, const Plan *plan,
                          struct nl_plan_hosts *hosts, const struct nl_run *first,
                          char why[NL_RUN_OBSTACLE_WHY]) {
    const struct nl_run *retry = NULL;
    while ((retry = next_retry(state, first, retry)) != NULL) {
        const char *agent = find_host_without_key(state, plan, hosts, retry);
        if (agent != NULL) {
            snprintf(why, NL_RUN_OBSTACLE_WHY,
                     "run %s used this idempotency key, and its retry %s has already sent the "
                     "command to %s; nothing was done. Use `nodelink run --retry-failed %s`, or "
                     "another key",
                     first->id, retry->id, agent, retry->id);
            return true;
        }
    }
    return false;
}

int nl_run_key_was_retried(const struct nl_state *state, const Plan *plan,
                           char why[NL_RUN_OBSTACLE_WHY]) {
    const struct nl_run *run = NULL;
    struct nl_plan_hosts *hosts = NULL;
    int rv = NL_OK;
    while (rv == NL_OK && plan->task_key[0] != '\0' &&
           (run = nl_state_run_next_older(state, run)) != NULL) {
        // Only a run that left hosts without a task can have such a retry.
        if (strcmp(run->plan->task_key, plan->task_key) != 0 ||
            run->n[NL_RUN_SUCCEEDED] == run->plan->n_agents) {
            continue;
        }
        if (hosts == NULL && (hosts = nl_plan_hosts_new(plan)) == NULL) {
            return NL_ENOMEM;
        }
        rv = repeats_retry(state, plan, hosts, run, why) ? NL_EEXIST : NL_OK;
    }
    free(hosts);
    return rv;
}

// ---- retries of a schedule's runs --------------------------------------------

const char *nl_run_schedule_name(const struct nl_state *state, const Plan *plan) {
    for (int n = 0;
         n < LINKS_MAX && plan->schedule[0] == '\0' && nl_state_has(state, NL_FEATURE_LOCKS); n++) {
        const struct nl_run *earlier = nl_state_run(state, plan->retry_of);
        if (earlier == NULL) {
            break;
        }
        plan = earlier->plan;
    }
    return plan->schedule;
}

Nodelink__V1__Schedule__Overlap nl_run_overlap(const struct nl_state *state, const Plan *plan) {
    const Nodelink__V1__ScheduleRecord *record =
        nl_state_schedule(state, nl_run_schedule_name(state, plan));
    // The runs of a schedule for new hosts or boots are independent of each other.
    if (record == NULL || nl_schedule_is_trigger(record->schedule)) {
        return NODELINK__V1__SCHEDULE__OVERLAP__ALLOW;
    }
    return record->schedule->overlap;
}

const struct nl_run *nl_schedule_open_next(const struct nl_state *state, const char *name,
                                           const struct nl_run *after) {
    const struct nl_run *run = after;
    while ((run = nl_state_run_open_next(state, run)) != NULL) {
        if (strcmp(nl_run_schedule_name(state, run->plan), name) == 0) {
            break;
        }
    }
    return run;
}

// Returns true if the schedule's overlap policy forbids starting this retry now. With SKIP_HOST,
// the retry starts and skips the busy hosts.
static bool violates_overlap_policy(const struct nl_state *state, const Plan *retry,
                                    char why[NL_RUN_OBSTACLE_WHY]) {
    Nodelink__V1__Schedule__Overlap overlap = nl_run_overlap(state, retry);
    const char *name = nl_run_schedule_name(state, retry);
    if (overlap == NODELINK__V1__SCHEDULE__OVERLAP__ALLOW ||
        overlap == NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST) {
        return false;
    }
    const struct nl_run *run = nl_schedule_open_next(state, name, NULL);
    if (run != NULL) {
        snprintf(why, NL_RUN_OBSTACLE_WHY,
                 "schedule %s allows no overlap, and run %s is still active; wait for that "
                 "run, or cancel it",
                 name, run->id);
    }
    return run != NULL;
}

// ---- locks -------------------------------------------------------------------

// The text is replicated, as the reason why a schedule has skipped a run.
static const char *advise_on_lock(const struct nl_run *holder) {
    if (holder->state == NL_RUN_CANCELLED && holder->format == NL_RUN_FORMAT_HOSTS) {
        return "that run was cancelled, and frees the lock when its tasks have ended or their "
               "hosts are declared lost";
    }
    return "wait for that run, or cancel it";
}

static bool is_locked(const struct nl_state *state, const char *lock,
                      char why[NL_RUN_OBSTACLE_WHY]) {
    const struct nl_run *run = NULL;
    while (lock[0] != '\0' && (run = nl_state_run_open_next(state, run)) != NULL) {
        const char *user = run->plan->spec->submitted_by;
        if (strcmp(run->plan->lock, lock) == 0 &&
            !(run->state == NL_RUN_CANCELLED && NL_PLANTED_DEFECT("cancel-frees-lock"))) {
            snprintf(why, NL_RUN_OBSTACLE_WHY, "lock %s is held by run %s%s%s; %s", lock, run->id,
                     user[0] != '\0' ? " of user " : "", user, advise_on_lock(run));
            nl_text_utf8_mend(why);
            return true;
        }
    }
    return false;
}

static bool is_newer(const struct nl_run *a, const struct nl_run *b) {
    return a->created_ms != b->created_ms ? a->created_ms > b->created_ms
                                          : strcmp(a->id, b->id) > 0;
}

// A finished run keeps its lock while one of its commands is known to be running. A host that stays
// disconnected does not keep it, because that host may never return.
static bool is_locked_by_orphan(const struct nl_state *state, const char *lock,
                                char why[NL_RUN_OBSTACLE_WHY]) {
    const struct nl_run *newest = NULL;
    uint32_t slot = NL_SLOT_NONE;
    while (lock[0] != '\0' && (slot = nl_slot_set_next(&state->lost_runs, slot)) != NL_SLOT_NONE) {
        const struct nl_run *run = &nl_run_at(state, slot)->run;
        bool candidate =
            strcmp(run->plan->lock, lock) == 0 && (newest == NULL || is_newer(run, newest));
        const char *host = candidate ? nl_run_orphan_host(state, run) : NULL;
        if (host != NULL) {
            snprintf(why, NL_RUN_OBSTACLE_WHY,
                     "lock %s is held by run %s, whose command is still running on %s; wait for "
                     "it, or cancel that run",
                     lock, run->id, host);
            newest = run;
        }
    }
    return newest != NULL;
}

static bool is_awaited(const struct nl_state *state, const char *lock, const char *waiter,
                       char why[NL_RUN_OBSTACLE_WHY]) {
    uint32_t n = nl_lock_waiters_ahead(state, lock, waiter);
    if (n > 0) {
        snprintf(why, NL_RUN_OBSTACLE_WHY,
                 "lock %s is reserved for %" PRIu32
                 " run%s that asked for it earlier; wait, for example with --wait-for-lock",
                 lock, n, n == 1 ? "" : "s");
    }
    return n > 0;
}

static bool has_no_room_for_records(const struct nl_state *state, const Plan *plan,
                                    char why[NL_RUN_OBSTACLE_WHY]) {
    bool tracks = false, repairs = false;
    if (nl_state_unfinished_count(state) < NL_UNFINISHED_MAX) {
        return false;
    }
    for (struct nl_plan_command c = {.plan = plan}; nl_plan_next_command(&c);) {
        tracks |= nl_plan_tracks_hosts(c.part);
        repairs |= c.part->unfinished > 0;
    }
    snprintf(why, NL_RUN_OBSTACLE_WHY,
             "the cluster has reached its limit of %d unfinished hosts; repair some, or use "
             "nodelink unfinished clear",
             NL_UNFINISHED_MAX);
    return tracks && !repairs;
}

int nl_run_obstacle(const struct nl_state *state, const Plan *plan, enum nl_outcome_code *ret,
                    char why[NL_RUN_OBSTACLE_WHY]) {
    return nl_run_obstacle_of_waiter(state, plan, "", ret, why);
}

int nl_run_obstacle_of_waiter(const struct nl_state *state, const Plan *plan, const char *waiter,
                              enum nl_outcome_code *ret, char why[NL_RUN_OBSTACLE_WHY]) {
    const struct nl_run *retried = nl_state_run(state, plan->retry_of), *retry = NULL;
    bool locked =
        is_locked(state, plan->lock, why) || is_locked_by_orphan(state, plan->lock, why) ||
        is_awaited(state, plan->lock, waiter, why) || has_no_room_for_records(state, plan, why);
    *ret = locked ? NL_OUTCOME_LOCKED : NL_OUTCOME_OK;
    if (retried == NULL || plan->schedule[0] != '\0') {
        return NL_OK;
    }
    struct nl_plan_hosts *hosts = nl_plan_hosts_new(plan);
    if (hosts == NULL) {
        return NL_ENOMEM;
    }
    while (*ret == NL_OUTCOME_OK && (retry = next_retry(state, retried, retry)) != NULL) {
        *ret = conflicts_with_retry(hosts, retry, why) ? NL_OUTCOME_RETRIED : NL_OUTCOME_OK;
    }
    const struct nl_run *run = NULL;
    while (*ret == NL_OUTCOME_OK && (run = nl_run_chain_next(state, retried, run)) != NULL) {
        *ret = repeats_orphan(state, hosts, run, why) ? NL_OUTCOME_RETRIED : NL_OUTCOME_OK;
    }
    if (*ret == NL_OUTCOME_OK && violates_overlap_policy(state, plan, why)) {
        *ret = NL_OUTCOME_RETRIED;
    }
    free(hosts);
    return NL_OK;
}
