// ScheduleSet, ScheduleChange, ScheduleFire: runs that start at set times.
//
// Each due time fires once. The command that starts the run also advances the schedule, and applies
// only to the time and version that it names. A duplicate command, or one from a second leader,
// therefore has no effect. The proposer handles time zones.

#include <stdio.h>

#include "cluster/state/edits.h"
#include "cluster/state/notify_internal.h"
#include "cluster/state/planted.h"
#include "cluster/state/runs/guards.h"
#include "cluster/state/runs/internal.h"
#include "cluster/state/runs/kept.h"
#include "cluster/state/skipped_hosts.h"
#include "cluster/state/turns.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"

typedef Nodelink__V1__ScheduleRecord Record;

// A schedule that fires less than this long after its due time cannot have skipped a later due
// time.
enum { ON_TIME_MS = 1000 };

uint64_t nl_schedule_key(const void *message) {
    return nl_schedule_order(message);
}

static const Record *schedule_at_slot(const struct nl_state *state, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL
                                : (const Record *)nl_note_at(&state->schedules, slot)->message;
}

const Record *nl_state_schedule(const struct nl_state *state, const char *name) {
    return schedule_at_slot(state, nl_table_find(&state->schedules, name));
}

const Record *nl_state_schedule_next(const struct nl_state *state, const Record *after) {
    const struct nl_table *table = &state->schedules;
    return schedule_at_slot(
        state, after == NULL
                   ? nl_order_first(table, NL_ORDER_ALL, table->root)
                   : nl_order_next(table, NL_ORDER_ALL, nl_table_find(table, after->name)));
}

const Record *nl_state_schedule_after(const struct nl_state *state, const char *name) {
    const struct nl_table *table = &state->schedules;
    return schedule_at_slot(state, nl_table_after(table, NL_ORDER_LIFE, table->names_root, name));
}

static bool plan_ok(const struct nl_state *state, const Nodelink__V1__RunPlan *of) {
    char *anyone[] = {(char *)"agent"};
    Nodelink__V1__RunPlan plan = *of;
    if (of->n_agents > 0) {
        return false;
    }
    plan.agents = anyone;
    plan.n_agents = 1;
    if (plan.check != NULL && plan.check->agent_id[0] == '\0' &&
        nl_state_has(state, NL_FEATURE_RUN_REQUESTS)) {
        plan.check = NULL;  // its agent is chosen at each due time
    }
    return nl_run_plan_ok(&plan);
}

bool nl_schedule_ok(const struct nl_state *state, const void *record) {
    const Record *m = record;
    const Nodelink__V1__Schedule *s = m->schedule;
    int ways = s != NULL ? (s->cron[0] != '\0') + (s->every_ms != 0) + (s->at_ms != 0) : 0;
    if (s != NULL && nl_schedule_is_trigger(s)) {
        bool known = (unsigned)s->when <= NODELINK__V1__SCHEDULE__WHEN__BOOT;
        ways = known && nl_state_has_plans(state) ? ways + 1 : 0;
    }
    return s != NULL && strcmp(m->name, s->name) == 0 && nl_text_id_ok(s->name) &&
           strlen(s->name) <= NL_STATE_ACCESS_NAME_MAX && s->selection[0] != '\0' && ways == 1 &&
           s->plan != NULL && plan_ok(state, s->plan) && m->n_fired_ms % 2 == 0 &&
           m->n_fired_ms <= NL_SCHEDULE_FIRED_MAX && m->version > 0;
}

static void set_blocked(Record *record, const char *why, bool by_cluster) {
    record->blocked = nl_message_text(why);
    record->blocked_by_cluster = by_cluster && why[0] != '\0';
}

int nl_schedule_put(struct nl_state *state, const Record *record) {
    Record armed = *record;
    nl_trigger_arm(state, &armed);
    char name[NL_STATE_ID_MAX + 1];  // `record` may borrow from the record that is replaced
    snprintf(name, sizeof name, "%s", record->name);
    if (armed.paused) {
        set_blocked(&armed, "", false);
    }
    int rv = nl_notify_blocked(state, nl_state_schedule(state, name), &armed);
    rv = rv == NL_OK ? nl_note_put(state, &state->schedules, &armed.base, nl_schedule_key(&armed))
                     : rv;
    if (rv == NL_OK) {
        nl_kept_update(state, name);
    }
    return rv;
}

int nl_schedules_change(struct nl_state *state,
                        bool (*change)(const struct nl_state *state, Record *record)) {
    int rv = NL_OK;
    for (uint32_t slot = 1; rv == NL_OK && slot < state->schedules.next_slot; slot++) {
        if (nl_table_get(&state->schedules, slot) != NULL) {
            Record record = *schedule_at_slot(state, slot);
            record.version++;
            rv = change(state, &record) ? nl_schedule_put(state, &record) : NL_OK;
        }
    }
    return rv;
}

static int store_schedule_and_finish(struct nl_apply *a, const Record *record, uint64_t value) {
    int rv = nl_schedule_put(a->state, record);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, value) : rv;
}

static int store_missed_firing(struct nl_apply *a, const Record *record, uint64_t due_ms) {
    int rv = nl_record_schedule(a->state, record->schedule, record->failure);
    rv = rv == NL_OK ? nl_schedule_put_missed(a->state, record, due_ms) : rv;
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
}

static bool same_times(const Nodelink__V1__Schedule *a, const Nodelink__V1__Schedule *b) {
    return strcmp(a->cron, b->cron) == 0 && strcmp(a->timezone, b->timezone) == 0 &&
           a->every_ms == b->every_ms && a->at_ms == b->at_ms && a->when == b->when;
}

// Returns 1 if the schedule is unchanged, 0 if it differs, or NL_ENOMEM. Sealed secrets and upload
// ids are not compared, because they differ each time the same content is submitted. The script is
// compared through its digest in `argv`.
static int is_unchanged(const Nodelink__V1__Schedule *old, const Nodelink__V1__Schedule *now) {
    Nodelink__V1__Schedule schedule = *now;
    Nodelink__V1__RunPlan plan = *now->plan;
    Nodelink__V1__TaskSpec spec = *plan.spec;
    if (nl_secrets_alike(spec.secrets, old->plan->spec->secrets)) {
        spec.secrets = old->plan->spec->secrets;
    }
    spec.upload = spec.upload[0] != '\0' ? old->plan->spec->upload : spec.upload;
    plan.spec = &spec;
    schedule.plan = &plan;
    return nl_message_same(&old->base, &schedule.base);
}

// Copies the timing and pause state from the old schedule. Configuration tools set the same
// schedule repeatedly, and that must neither delay nor resume it.
static int keep_progress(const Record *old, Record *record) {
    bool times_kept = same_times(old->schedule, record->schedule);
    int unchanged = times_kept && old->paused ? is_unchanged(old->schedule, record->schedule) : 0;
    if (unchanged == 1 || (times_kept && !old->paused)) {
        record->paused = old->paused;
        record->next_ms = old->next_ms;
    } else {
        record->held = record->replan = false;
        record->n_fired_ms = times_kept ? old->n_fired_ms : 0;
    }
    return unchanged < 0 ? unchanged : NL_OK;
}

static uint64_t later_firing(const struct nl_run *run, const char *schedule, uint64_t firing) {
    bool is_later = strcmp(run->plan->schedule, schedule) == 0 && run->plan->firing > firing;
    return is_later ? run->plan->firing : firing;
}

// Runs of a removed schedule with the same name may still be open, so a new schedule numbers its
// firings after theirs.
static uint64_t initial_firing_count(const struct nl_apply *a, const char *name) {
    const struct nl_run *run = NULL;
    uint64_t last = 0;
    if (a->batch == NULL) {
        while ((run = nl_state_run_open_next(a->state, run)) != NULL) {
            last = later_firing(run, name, last);
        }
        return last;
    }
    struct nl_ref_cursor cursor = nl_refs_find(&a->batch->open_runs, NL_REF_SCHEDULE, name);
    for (uint32_t slot; (slot = nl_refs_next(&cursor)) != NL_SLOT_NONE;) {
        last = later_firing(&nl_run_at(a->state, slot)->run, name, last);
    }
    return last;
}

// Applies an explicit pause or resume, which overrides what keep_progress decided. As with
// ScheduleChange, pausing or resuming ends a hold.
static void apply_pause_request(const Nodelink__V1__ScheduleSet *m, const Record *old,
                                Record *record) {
    if (m->pause == NODELINK__V1__SCHEDULE_SET__PAUSE__RESUME && record->paused) {
        record->paused = record->held = record->replan = false;
        record->next_ms = m->next_ms;
    } else if (m->pause == NODELINK__V1__SCHEDULE_SET__PAUSE__PAUSE) {
        record->paused = true;
        record->held = record->replan = false;
    } else if (m->pause == NODELINK__V1__SCHEDULE_SET__PAUSE__KEEP && old != NULL && old->paused) {
        record->paused = true;
        record->held = old->held;
    }
}

enum nl_outcome_code nl_schedule_set_outcome(const struct nl_state *state,
                                             Nodelink__V1__Schedule *schedule) {
    Record record = NODELINK__V1__SCHEDULE_RECORD__INIT;
    record.name = schedule->name;
    record.schedule = schedule;
    record.version = 1;
    if (!nl_schedule_ok(state, &record)) {
        return NL_OUTCOME_INVALID;
    }
    bool is_full = state->schedules.count >= NL_STATE_SCHEDULES_MAX;
    return is_full && nl_state_schedule(state, schedule->name) == NULL ? NL_OUTCOME_LIMIT
                                                                       : NL_OUTCOME_OK;
}

int nl_apply_schedule_set(struct nl_apply *a, const Nodelink__V1__ScheduleSet *m) {
    Record record = NODELINK__V1__SCHEDULE_RECORD__INIT;
    if (m->schedule == NULL ||
        (m->schedule->at_ms != 0 && a->command->rules < NL_STATE_RULES_HOSTS)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    // A batch has passed its trial, so its steps need no second check.
    enum nl_outcome_code code =
        a->batch != NULL ? NL_OUTCOME_OK : nl_schedule_set_outcome(a->state, m->schedule);
    if (code != NL_OUTCOME_OK) {
        return nl_apply_done(a, code, 0);
    }
    const Record *old = nl_state_schedule(a->state, m->schedule->name);
    if (old != NULL) {
        record = *old;
    }
    record.name = m->schedule->name;
    record.schedule = m->schedule;
    record.created_ms = old != NULL ? old->created_ms : a->state->clock_ms;
    record.version++;
    record.paused = false;
    record.next_ms = m->next_ms;
    int rv = NL_OK;
    if (nl_state_is_safe(a->state) && old != NULL) {
        rv = keep_progress(old, &record);
    } else if (nl_state_is_safe(a->state)) {
        record.first_firing = record.firings = record.judged = initial_firing_count(a, record.name);
    }
    if (nl_state_is_safe(a->state) && !nl_schedule_keep_hold(a->state, m, old, &record)) {
        apply_pause_request(m, old, &record);
    }
    if (old != NULL && record.next_ms != old->next_ms) {
        set_blocked(&record, "", false);
    }
    if (nl_schedule_is_trigger(m->schedule)) {
        nl_skipped_clear(&record);
    }
    if (rv == NL_OK && old != NULL && nl_schedule_has_turns(a->state, old) &&
        old->schedule->when != m->schedule->when) {
        set_blocked(&record, "", false);
        rv = nl_schedule_hosts_clear(a->state, record.name);
    }
    return rv == NL_OK ? store_schedule_and_finish(a, &record, old != NULL) : rv;
}

int nl_apply_schedule_change(struct nl_apply *a, const Nodelink__V1__ScheduleChange *m) {
    struct nl_state *state = a->state;
    const Record *old = nl_state_schedule(state, m->name);
    bool resume = m->verb == NODELINK__V1__SCHEDULE_CHANGE__VERB__RESUME;
    if (old == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NO_TASK, 0);
    }
    if (m->verb == NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE) {
        nl_kept_release(state, m->name);
        uint32_t slot = nl_table_find(&state->schedules, m->name);
        int rv = nl_notify_blocked(state, old, NULL);
        rv = rv == NL_OK ? nl_schedule_hosts_clear(state, m->name) : rv;
        rv = rv == NL_OK ? nl_table_delete(state, &state->schedules, slot) : rv;
        return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
    }
    if (!resume && m->verb != NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    // A pause or resume that changes nothing is ignored, unless the schedule is on hold. Pausing a
    // schedule on hold keeps it paused when the hold is released.
    if (old->paused != resume && !old->held) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    Record record = *old;
    record.version++;
    record.paused = !resume;
    record.held = record.paused_after_hold = record.replan = false;
    record.next_ms = resume ? m->next_ms : old->next_ms;
    return store_schedule_and_finish(a, &record, 0);
}

// ---- firing ------------------------------------------------------------------

static bool skips_busy_hosts(const struct nl_state *state, const Record *of) {
    return nl_state_is_safe(state) &&
           of->schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__SKIP_HOST;
}

static int cancel_replaced_run(struct nl_apply *a, const struct nl_run *run) {
    struct nl_run_rec *rec;
    int rv = nl_run_edit(a->state, nl_table_find(&a->state->runs, run->id), &rec);
    return rv == NL_OK ? nl_run_cancel(a, rec, "replaced by the next run") : rv;
}

// Returns why an open run other than the latest prevents a new run, or NULL. The REPLACE policy
// does not cancel the runs of a removed schedule with the same name, because they may belong to
// another user.
static const char *find_blocking_earlier_run(const struct nl_state *state, const Record *of,
                                             bool replaces, char why[NL_RUN_OBSTACLE_WHY]) {
    const struct nl_run *run = NULL;
    while ((run = nl_schedule_open_next(state, of->name, run)) != NULL) {
        bool inherited = run->created_ms < of->created_ms && strcmp(run->id, of->last_run) != 0;
        if (replaces && !inherited) {
            continue;
        }
        if (run->plan->schedule[0] == '\0') {
            return "a retry of an earlier run was still active";
        }
        snprintf(why, NL_RUN_OBSTACLE_WHY, "the earlier run %s was still active", run->id);
        return why;
    }
    return NULL;
}

static int cancel_replaced_runs(struct nl_apply *a, const Record *of) {
    const struct nl_run *run = NULL;
    int rv = NL_OK;
    while (rv == NL_OK && (run = nl_schedule_open_next(a->state, of->name, run)) != NULL) {
        if (run->state != NL_RUN_CANCELLED) {
            rv = cancel_replaced_run(a, run);
            run = NULL;  // restart the search, because the edit may have moved the run's record
        }
    }
    return rv;
}

// Applies the overlap policy. *ret_why is NULL if a run may start, and otherwise the reason, which
// may point to `obstacle`. Before feature version 16, only the latest run counts.
static int apply_overlap_policy(struct nl_apply *a, const Record *of,
                                const Nodelink__V1__RunPlan *plan,
                                char obstacle[NL_RUN_OBSTACLE_WHY], const char **ret_why) {
    const struct nl_run *last =
        of->last_run[0] != '\0' ? nl_state_run(a->state, of->last_run) : NULL;
    bool last_open = last != NULL && last->finished_ms == 0;
    bool replaces = of->schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__REPLACE;
    *ret_why = NULL;
    if (skips_busy_hosts(a->state, of) || nl_schedule_is_trigger(of->schedule) ||
        of->schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__ALLOW) {
        return NL_OK;
    }
    if (last_open && !replaces) {
        *ret_why = nl_state_is_safe(a->state) ? "the previous run was still active"
                                              : "the run before was still going on";
        return NL_OK;
    }
    if (!nl_state_has_plans(a->state)) {
        return last_open ? cancel_replaced_run(a, last) : NL_OK;
    }
    *ret_why = find_blocking_earlier_run(a->state, of, replaces, obstacle);
    // A cancelled run keeps its lock until its tasks have ended, so the new run could not start.
    enum nl_outcome_code code = NL_OUTCOME_OK;
    int rv = NL_OK;
    if (*ret_why == NULL && replaces && nl_state_has(a->state, NL_FEATURE_BLOCKED_SCHEDULES)) {
        rv = nl_run_obstacle(a->state, plan, &code, obstacle);
        *ret_why = code == NL_OUTCOME_LOCKED ? obstacle : NULL;
    }
    return rv == NL_OK && *ret_why == NULL ? cancel_replaced_runs(a, of) : rv;
}

static const char *describe_refusal(const struct nl_state *state, enum nl_outcome_code code) {
    if (nl_state_has(state, NL_FEATURE_BLOCKED_SCHEDULES) && code == NL_OUTCOME_LIMIT) {
        return "the cluster has reached its limit of unfinished runs; cancel some, or wait until "
               "they end";
    }
    if (nl_state_has(state, NL_FEATURE_BLOCKED_SCHEDULES) && code == NL_OUTCOME_CONFLICT) {
        return "another run or task uses the ID of its run";
    }
    return nl_outcome_name(code);
}

static int start_scheduled_run(struct nl_apply *a, const Record *of,
                               const Nodelink__V1__ScheduleFire *m,
                               char run_id[NL_STATE_ID_MAX + 1], char obstacle[NL_RUN_OBSTACLE_WHY],
                               const char **ret_why) {
    enum nl_outcome_code code = NL_OUTCOME_INVALID;
    Nodelink__V1__RunPlan plan =
        m->plan != NULL && nl_state_has_plans(a->state) ? *m->plan : *of->schedule->plan;
    plan.agents = m->agents;
    plan.n_agents = m->n_agents;
    plan.schedule = of->name;
    plan.planned_ms = m->planned_ms;
    plan.spec = m->spec != NULL ? m->spec : plan.spec;
    if (m->by_host && nl_schedule_has_turns(a->state, of)) {
        // A host that is unavailable at its turn stays due, so the run does not wait for it.
        plan.no_wait = true;
        plan.wait_paused = false;
    } else if (m->arrivals_until != 0) {
        plan.wait_paused = true;  // in feature version 16, no later run covers a paused host
    }
    if (nl_state_is_safe(a->state)) {
        plan.firing = of->firings + 1;
        plan.skip_busy = skips_busy_hosts(a->state, of);
    }
    int rv = apply_overlap_policy(a, of, &plan, obstacle, ret_why);
    if (rv == NL_OK && *ret_why == NULL && nl_run_plan_ok(&plan) && nl_text_id_ok(m->run_id)) {
        snprintf(run_id, NL_STATE_ID_MAX + 1, "%s", m->run_id);
        if (!m->now && nl_state_is_safe(a->state)) {
            nl_run_free_id(a, m->run_id, &plan, run_id);
        }
        rv = nl_run_create(a, run_id, &plan, &code);
    }
    if (rv == NL_OK && code == NL_OUTCOME_LOCKED) {
        *ret_why = obstacle;
        return nl_run_obstacle(a->state, &plan, &code, obstacle);
    }
    if (rv == NL_OK && *ret_why == NULL && code != NL_OUTCOME_OK) {
        *ret_why = describe_refusal(a->state, code);
    }
    return rv;
}

// Takes over the leader's finding whether the schedule is blocked from now on.
static void update_blocked(const struct nl_state *state, const Nodelink__V1__ScheduleFire *m,
                           Record *record) {
    if (nl_state_has(state, NL_FEATURE_BLOCKED_SCHEDULES) && !m->now) {
        set_blocked(record, m->blocked, m->blocked_by_cluster);
    }
}

// Advances the schedule without starting a run. A non-empty `reason` records a missed due time.
static int advance_without_run(struct nl_apply *a, const Record *old,
                               const Nodelink__V1__ScheduleFire *m, const char *reason) {
    Record record = *old;
    record.replan = false;
    record.next_ms = m->next_ms;
    update_blocked(a->state, m, &record);
    if (reason[0] != '\0') {
        nl_schedule_fail(&record, ++record.firings, reason);
        int rv = nl_notify_schedule_failed(a->state, &record, NULL, reason);
        return rv == NL_OK ? store_missed_firing(a, &record, old->next_ms) : rv;
    }
    return store_schedule_and_finish(a, &record, 0);
}

static void count_firing(const struct nl_state *state, const Nodelink__V1__ScheduleFire *m,
                         bool begun, Record *record, uint64_t fired[NL_SCHEDULE_FIRED_MAX + 2]) {
    // A refused request to run now is reported to its caller and does not count as a firing.
    record->firings += begun || !m->now;
    if (m->now) {
        return;
    }
    if (!begun && NL_PLANTED_DEFECT("skipped-time-is-ok")) {
        record->judged = record->firings;
    } else if (!begun) {
        nl_schedule_fail(record, record->firings, record->last_reason);
    }
    bool on_time = m->next_ms > m->planned_ms && state->clock_ms - m->planned_ms < ON_TIME_MS;
    bool timed = m->arrivals_until == 0 && !(m->by_host && nl_state_has(state, NL_FEATURE_TURNS));
    if (timed && !NL_PLANTED_DEFECT("fires-again-after-rewind")) {
        nl_schedule_add_fired(record, m->planned_ms, on_time ? m->next_ms : m->planned_ms + 1,
                              fired);
    }
}

static int fire_schedule(struct nl_apply *a, const Record *old,
                         const Nodelink__V1__ScheduleFire *m) {
    const char *why = m->reason;
    uint64_t fired[NL_SCHEDULE_FIRED_MAX + 2];
    if (m->now && nl_state_run(a->state, m->run_id) != NULL) {
        return nl_apply_done(a, NL_OUTCOME_EXISTED, 0);
    }
    char run_id[NL_STATE_ID_MAX + 1], obstacle[NL_RUN_OBSTACLE_WHY];
    int rv = m->run_id[0] != '\0' ? start_scheduled_run(a, old, m, run_id, obstacle, &why) : NL_OK;
    if (rv != NL_OK) {
        return rv;
    }
    bool begun = m->run_id[0] != '\0' && why == NULL;
    Record record = *old;
    record.next_ms = m->now ? old->next_ms : m->next_ms;
    record.last_ms = m->planned_ms;
    record.last_run = begun ? run_id : old->last_run;
    record.last_reason = (char *)(uintptr_t)(begun ? "" : why);
    record.left_out += !begun;
    update_blocked(a->state, m, &record);
    if (nl_state_is_safe(a->state)) {
        count_firing(a->state, m, begun, &record, fired);
    }
    rv = begun || !m->now ? nl_record_dropped(a->state, old->schedule, m) : NL_OK;
    if (rv == NL_OK && !m->now && nl_schedule_has_turns(a->state, old)) {
        rv = nl_turns_start(a->state, m, begun ? run_id : NULL, why);
    }
    if (rv == NL_OK && !begun && !m->now) {
        rv = nl_notify_schedule_failed(a->state, &record, NULL, record.last_reason);
    }
    if (rv != NL_OK) {
        return rv;
    }
    bool missed = !begun && !m->now && nl_state_is_safe(a->state);
    return missed ? store_missed_firing(a, &record, m->planned_ms)
                  : store_schedule_and_finish(a, &record, begun);
}

// Applies the leader's finding which hosts have become due.
static int note_arrivals(struct nl_apply *a, const Record *old,
                         const Nodelink__V1__ScheduleFire *m) {
    if (old->arrival != m->arrivals_after || m->arrivals_until < old->arrival ||
        m->arrivals_until > nl_state_last_arrival(a->state)) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    Record record = *old;
    int rv = nl_turns_note(a->state, &record, m);
    return rv == NL_OK ? store_schedule_and_finish(a, &record, 0) : rv;
}

// Whether the hosts of the command still wait for a run: in feature version 16 as the next
// unhandled arrivals, and later as due hosts.
static bool hosts_are_waiting(const struct nl_state *state, const Record *old,
                              const Nodelink__V1__ScheduleFire *m) {
    if (nl_state_has(state, NL_FEATURE_TURNS)) {
        return m->by_host && nl_turns_are_due(state, m);
    }
    return old->arrival == m->arrivals_after && m->arrivals_until > old->arrival &&
           m->arrivals_until <= nl_state_last_arrival(state);
}

// Fires a schedule that is triggered by hosts joining or booting. If another run holds the lock
// that the schedule's run needs, the hosts keep waiting.
static int fire_trigger(struct nl_apply *a, const Record *old,
                        const Nodelink__V1__ScheduleFire *m) {
    enum nl_outcome_code code = NL_OUTCOME_OK;
    char why[NL_RUN_OBSTACLE_WHY];
    bool by_host = m->by_host && nl_state_has(a->state, NL_FEATURE_TURNS);
    if (!nl_schedule_is_trigger(old->schedule) || old->version != m->version || old->paused) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    if (by_host && m->replan) {
        return note_arrivals(a, old, m);
    }
    if (!hosts_are_waiting(a->state, old, m)) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    const Nodelink__V1__RunPlan *plan = m->plan != NULL ? m->plan : old->schedule->plan;
    int rv = m->run_id[0] != '\0' ? nl_run_obstacle(a->state, plan, &code, why) : NL_OK;
    if (rv != NL_OK || code == NL_OUTCOME_LOCKED) {
        return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_NOTHING, 0) : rv;
    }
    if (by_host) {
        return fire_schedule(a, old, m);
    }
    Record record = *old;
    record.arrival = m->arrivals_until;
    record.arrival_ms = a->state->clock_ms;
    return m->replan ? store_schedule_and_finish(a, &record, 0) : fire_schedule(a, &record, m);
}

// Records why a schedule that is due cannot start its run yet. A schedule for join or boot may have
// no further run that would end the block, so the command can also end it.
static int block_schedule(struct nl_apply *a, const Record *old,
                          const Nodelink__V1__ScheduleFire *m) {
    if (old->version != m->version || old->paused || old->next_ms != m->planned_ms) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    Record record = *old;
    int rv = NL_OK;
    update_blocked(a->state, m, &record);
    if (nl_schedule_has_turns(a->state, old) && strcmp(old->blocked, record.blocked) != 0) {
        rv = record.blocked[0] != '\0' ? nl_record_schedule(a->state, old->schedule, record.blocked)
                                       : nl_turns_recover(a->state, &record, NULL);
    }
    return rv == NL_OK ? store_schedule_and_finish(a, &record, 0) : rv;
}

int nl_apply_schedule_fire(struct nl_apply *a, const Nodelink__V1__ScheduleFire *m) {
    const Record *old = nl_state_schedule(a->state, m->name);
    if (old == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NO_TASK, 0);
    }
    if (m->stays_due && nl_state_has(a->state, NL_FEATURE_BLOCKED_SCHEDULES)) {
        return block_schedule(a, old, m);
    }
    if (!m->now && (m->arrivals_until != 0 || nl_schedule_is_trigger(old->schedule))) {
        return fire_trigger(a, old, m);
    }
    bool due = old->version == m->version && !old->paused && old->next_ms == m->planned_ms &&
               old->replan == (m->replan && nl_state_is_safe(a->state));
    if (!m->now && !due && !NL_PLANTED_DEFECT("time-fires-again")) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    if (!m->now && (old->replan || nl_schedule_fired_until(old, m->planned_ms) != 0) && due) {
        return advance_without_run(a, old, m, old->replan ? m->reason : "");
    }
    return fire_schedule(a, old, m);
}
