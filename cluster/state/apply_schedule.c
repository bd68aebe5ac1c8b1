// ScheduleSet, ScheduleChange, ScheduleFire: runs that begin at set times.
//
// A time is fired by the record: the command that begins the run also moves the schedule on, and
// applies only to the time and version that it was made for. So a second leader, or a command that
// was sent twice, finds that time gone. Time zones are the proposer's affair.

#include "cluster/state/internal.h"
#include "cluster/state/planted.h"
#include "common/base/text.h"

typedef Nodelink__V1__ScheduleRecord Record;

uint64_t nl_schedule_key(const Record *m) {
    return m->paused || m->next_ms == 0 ? UINT64_MAX : m->next_ms;
}

static const Record *at(const struct nl_state *state, uint32_t slot) {
    return slot == NL_SLOT_NONE ? NULL
                                : (const Record *)nl_note_at(&state->schedules, slot)->message;
}

const Record *nl_state_schedule(const struct nl_state *state, const char *name) {
    return at(state, nl_table_find(&state->schedules, name));
}

const Record *nl_state_schedule_next(const struct nl_state *state, const Record *after) {
    const struct nl_table *table = &state->schedules;
    return at(state, after == NULL
                         ? nl_order_first(table, NL_ORDER_ALL, table->root)
                         : nl_order_next(table, NL_ORDER_ALL, nl_table_find(table, after->name)));
}

static bool plan_ok(const Nodelink__V1__RunPlan *of) {
    char *anyone[] = {(char *)"agent"};
    Nodelink__V1__RunPlan plan = *of;
    if (of->n_agents > 0) {
        return false;
    }
    plan.agents = anyone;
    plan.n_agents = 1;
    return nl_run_plan_ok(&plan);
}

bool nl_schedule_ok(const Record *m) {
    const Nodelink__V1__Schedule *s = m->schedule;
    int ways = s != NULL ? (s->cron[0] != '\0') + (s->every_ms != 0) + (s->at_ms != 0) : 0;
    return s != NULL && strcmp(m->name, s->name) == 0 && nl_text_id_ok(s->name) &&
           strlen(s->name) <= NL_STATE_ACCESS_NAME_MAX && s->selection[0] != '\0' && ways == 1 &&
           s->plan != NULL && plan_ok(s->plan);
}

static int put(struct nl_apply *a, const Record *record, uint64_t value) {
    int rv = nl_note_put(a->state, &a->state->schedules, &record->base, nl_schedule_key(record));
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, value) : rv;
}

int nl_apply_schedule_set(struct nl_apply *a, const Nodelink__V1__ScheduleSet *m) {
    Record record = NODELINK__V1__SCHEDULE_RECORD__INIT;
    if (m->schedule == NULL) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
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
    if (!nl_schedule_ok(&record) ||
        (m->schedule->at_ms != 0 && a->command->rules < NL_STATE_RULES_HOSTS)) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    if (old == NULL && a->state->schedules.count >= NL_STATE_SCHEDULES_MAX) {
        return nl_apply_done(a, NL_OUTCOME_LIMIT, 0);
    }
    return put(a, &record, old != NULL);
}

int nl_apply_schedule_change(struct nl_apply *a, const Nodelink__V1__ScheduleChange *m) {
    struct nl_state *state = a->state;
    const Record *old = nl_state_schedule(state, m->name);
    bool resume = m->verb == NODELINK__V1__SCHEDULE_CHANGE__VERB__RESUME;
    if (old == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NO_TASK, 0);
    }
    if (m->verb == NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE) {
        int rv =
            nl_note_remove(state, &state->schedules, nl_table_find(&state->schedules, m->name));
        return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
    }
    if (!resume && m->verb != NODELINK__V1__SCHEDULE_CHANGE__VERB__PAUSE) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    if (old->paused != resume) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    Record record = *old;
    record.version++;
    record.paused = !resume;
    record.next_ms = resume ? m->next_ms : old->next_ms;
    return put(a, &record, 0);
}

// ---- its time has come -------------------------------------------------------

// NULL: a run may begin. REPLACE ends the one before.
static int make_way(struct nl_apply *a, const Record *of, const char **ret_why) {
    const struct nl_run *last =
        of->last_run[0] != '\0' ? nl_state_run(a->state, of->last_run) : NULL;
    *ret_why = NULL;
    if (last == NULL || last->finished_ms != 0 ||
        of->schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__ALLOW) {
        return NL_OK;
    }
    if (of->schedule->overlap != NODELINK__V1__SCHEDULE__OVERLAP__REPLACE) {
        *ret_why = "the run before was still going on";
        return NL_OK;
    }
    struct nl_run_rec *rec;
    int rv = nl_run_edit(a->state, nl_table_find(&a->state->runs, last->id), &rec);
    return rv == NL_OK ? nl_run_cancel(a, rec, "replaced by the next run") : rv;
}

static int begin(struct nl_apply *a, const Record *of, const Nodelink__V1__ScheduleFire *m,
                 const char **ret_why) {
    enum nl_outcome_code code = NL_OUTCOME_INVALID;
    Nodelink__V1__RunPlan plan = *of->schedule->plan;
    plan.agents = m->agents;
    plan.n_agents = m->n_agents;
    plan.schedule = of->name;
    plan.planned_ms = m->planned_ms;
    plan.spec = m->spec != NULL ? m->spec : plan.spec;
    int rv = make_way(a, of, ret_why);
    if (rv == NL_OK && *ret_why == NULL && nl_run_plan_ok(&plan) && nl_text_id_ok(m->run_id)) {
        rv = nl_run_create(a, m->run_id, &plan, &code);
    }
    if (rv == NL_OK && *ret_why == NULL && code != NL_OUTCOME_OK) {
        *ret_why = nl_outcome_name(code);
    }
    return rv;
}

int nl_apply_schedule_fire(struct nl_apply *a, const Nodelink__V1__ScheduleFire *m) {
    const Record *old = nl_state_schedule(a->state, m->name);
    const char *why = m->reason;
    if (old == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NO_TASK, 0);
    }
    bool due = old->version == m->version && !old->paused && old->next_ms == m->planned_ms;
    if (!m->now && !due && !NL_PLANTED_DEFECT("time-fires-again")) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    if (m->now && nl_state_run(a->state, m->run_id) != NULL) {
        return nl_apply_done(a, NL_OUTCOME_EXISTED, 0);
    }
    int rv = m->run_id[0] != '\0' ? begin(a, old, m, &why) : NL_OK;
    if (rv != NL_OK) {
        return rv;
    }
    bool begun = m->run_id[0] != '\0' && why == NULL;
    Record record = *old;
    record.next_ms = m->now ? old->next_ms : m->next_ms;
    record.last_ms = m->planned_ms;
    record.last_run = begun ? m->run_id : old->last_run;
    record.last_reason = (char *)(uintptr_t)(begun ? "" : why);
    record.left_out += !begun;
    return put(a, &record, begun);
}
