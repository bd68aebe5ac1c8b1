#include "server/jobs/schedule_times.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/cron.h"
#include "common/config/timezone.h"
#include "common/proto/runs.h"
#include "server/auth/rbac.h"
#include "server/jobs/schedule_search.h"
#include "server/jobs/selection.h"

typedef Nodelink__V1__ScheduleRecord Record;
typedef struct nl_schedule_search Search;

static int next_due_time(const Nodelink__V1__Schedule *schedule, uint64_t after_ms, uint64_t *ret,
                         char *error, size_t error_size) {
    struct nl_cron cron;
    if (schedule->at_ms != 0) {
        *ret = schedule->at_ms > after_ms ? schedule->at_ms : 0;
        return NL_OK;
    }
    if (schedule->cron[0] == '\0') {
        *ret = schedule->every_ms < UINT64_MAX - after_ms ? after_ms + schedule->every_ms : 0;
        return NL_OK;
    }
    int rv = nl_cron_parse(schedule->cron, &cron, error, error_size);
    if (rv != NL_OK) {
        return rv;
    }
    struct nl_zone *zone = nl_zone_open(schedule->timezone);
    if (zone == NULL) {
        nl_text_format(
            error, error_size,
            "this node knows no time zone '%.64s'; use a name such as Europe/Berlin (from the "
            "package tzdata)",
            schedule->timezone);
        return NL_EINVAL;
    }
    *ret = (uint64_t)nl_cron_next(&cron, nl_zone_offset, zone, (int64_t)(after_ms / 1000)) * 1000;
    nl_zone_close(zone);
    return NL_OK;
}

// Returns the first time after `after_ms` that is a whole number of intervals from `anchor_ms`.
static uint64_t next_interval_time(uint64_t anchor_ms, uint64_t every, uint64_t after_ms) {
    return anchor_ms > after_ms ? anchor_ms - (anchor_ms - after_ms - 1) / every * every
                                : anchor_ms + ((after_ms - anchor_ms) / every + 1) * every;
}

// Advances *time_ms past the due times that have already fired. This happens if the clocks were
// ahead and have since been set back.
static int skip_fired_times(const Record *record, uint64_t *time_ms, char *error,
                            size_t error_size) {
    const Nodelink__V1__Schedule *schedule = record->schedule;
    uint64_t until_ms;
    int rv = NL_OK;
    while (rv == NL_OK && *time_ms != 0 &&
           (until_ms = nl_schedule_fired_until(record, *time_ms)) != 0) {
        if (schedule->every_ms != 0) {
            *time_ms = next_interval_time(*time_ms, schedule->every_ms, until_ms - 1);
        } else {
            rv = next_due_time(schedule, until_ms - 1, time_ms, error, error_size);
        }
    }
    return rv;
}

int nl_schedule_next(const Record *record, uint64_t after_ms, uint64_t *ret, char *error,
                     size_t error_size) {
    int rv = next_due_time(record->schedule, after_ms, ret, error, error_size);
    return rv == NL_OK ? skip_fired_times(record, ret, error, error_size) : rv;
}

// Computes the first due time after `after_ms` of a repeating schedule, whether it has fired or
// not.
static int next_repeat(const Record *record, uint64_t after_ms, uint64_t *ret, char *error,
                       size_t error_size) {
    if (record->schedule->cron[0] != '\0') {
        return next_due_time(record->schedule, after_ms, ret, error, error_size);
    }
    *ret = next_interval_time(record->next_ms, record->schedule->every_ms, after_ms);
    return NL_OK;
}

// Sets due->blocked if due->next_ms is missing, or is much later than `usual_ms`, the next time
// that the schedule's definition gives.
static void explain_gap(const Record *record, uint64_t usual_ms, uint64_t now_ms,
                        struct nl_due *due) {
    char error[256];
    uint64_t following_ms;
    if (due->next_ms == 0) {
        due->blocked = "its cron expression matches no further time; change the expression";
    } else if (due->next_ms != usual_ms &&
               next_repeat(record, usual_ms, &following_ms, error, sizeof error) == NL_OK &&
               following_ms > usual_ms &&
               due->next_ms > now_ms + (following_ms - usual_ms) + NL_SCHEDULE_LATE_MS) {
        due->blocked =
            "the nodes' clocks were set back, and due times that have already passed "
            "are not repeated; check the clocks, and use nodelink schedule run-now if a run "
            "is needed earlier";
        due->blocked_by_cluster = true;
    }
}

// Sets *after_ms to just before the latest due time that has passed but is not missed, if there is
// one. Skipping the earlier, missed times must not skip that time too.
static int keep_recent_time(const Record *record, uint64_t now_ms, uint64_t *after_ms, char *error,
                            size_t error_size) {
    uint64_t time_ms = now_ms - NL_SCHEDULE_LATE_MS - 1;
    for (;;) {
        int rv = next_repeat(record, time_ms, &time_ms, error, error_size);
        if (rv != NL_OK || time_ms == 0 || time_ms > now_ms) {
            return rv;
        }
        *after_ms = time_ms - 1;
    }
}

int nl_schedule_judge(const Record *record, uint64_t now_ms, struct nl_due *ret, char *error,
                      size_t error_size) {
    const Nodelink__V1__Schedule *schedule = record->schedule;
    bool all = schedule->missed == NODELINK__V1__SCHEDULE__MISSED__ALL && !record->replan;
    bool late = !record->replan && now_ms - record->next_ms > NL_SCHEDULE_LATE_MS;
    uint64_t after = all ? record->next_ms : now_ms;
    ret->reason = late && schedule->missed == NODELINK__V1__SCHEDULE__MISSED__SKIP
                      ? "the cluster was unavailable at that time"
                      : NULL;
    ret->blocked = NULL;
    ret->blocked_by_cluster = false;
    if (schedule->at_ms != 0) {
        ret->next_ms = record->replan && schedule->at_ms > now_ms ? schedule->at_ms : 0;
        if (record->replan && ret->next_ms == 0) {
            ret->reason = "its time passed before the hold was released; check whether it ran";
        }
        return NL_OK;
    }
    uint64_t usual_ms = 0;
    int rv = NL_OK;
    if (ret->reason != NULL) {
        rv = keep_recent_time(record, now_ms, &after, error, error_size);
    }
    rv = rv == NL_OK ? next_repeat(record, after, &usual_ms, error, error_size) : rv;
    ret->next_ms = usual_ms;
    // A clock that is far behind must not produce due times before the schedule's creation.
    if (rv == NL_OK && record->replan && after < record->created_ms) {
        rv = next_repeat(record, record->created_ms, &ret->next_ms, error, error_size);
    }
    rv = rv == NL_OK ? skip_fired_times(record, &ret->next_ms, error, error_size) : rv;
    if (rv == NL_OK) {
        explain_gap(record, usual_ms, now_ms, ret);
    }
    return rv;
}

bool nl_schedule_catches_up(const struct nl_state *state, const Record *record, uint64_t now_ms) {
    const Nodelink__V1__Schedule *schedule = record->schedule;
    const struct nl_run *last = nl_state_run(state, record->last_run);
    char error[256];
    uint64_t next_ms;
    if (schedule->missed != NODELINK__V1__SCHEDULE__MISSED__ALL || record->replan ||
        schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__ALLOW || last == NULL ||
        last->finished_ms != 0 || last->created_ms < record->next_ms) {
        return false;
    }
    // The overlap policy FORBID always waits for the previous run. The other policies exist so that
    // a hung host cannot block the schedule, so they wait for only one period and then apply as
    // usual.
    return schedule->overlap == NODELINK__V1__SCHEDULE__OVERLAP__FORBID ||
           (next_due_time(schedule, record->next_ms, &next_ms, error, sizeof error) == NL_OK &&
            now_ms < last->created_ms + (next_ms - record->next_ms));
}

// ---- choosing agents ---------------------------------------------------------

struct nl_who nl_schedule_owner(const Nodelink__V1__Schedule *schedule) {
    const char *user = schedule->plan->spec->submitted_by;
    struct nl_who who = {.kind = user[0] != '\0' ? NL_WHO_USER : NL_WHO_SETTINGS};
    snprintf(who.user, sizeof who.user, "%s", user);
    return who;
}

bool nl_schedule_check_ok(const struct nl_state *state, const Nodelink__V1__Schedule *schedule) {
    const struct nl_who who = nl_schedule_owner(schedule);
    for (struct nl_plan_command c = {.plan = schedule->plan}; nl_plan_next_command(&c);) {
        const struct nl_wish wish = {
            .verb = nl_access_verb(c.spec), .agent = c.spec->agent_id, .spec = c.spec};
        if (c.is_hook && !nl_access_allows(state, &who, &wish, NULL, NULL)) {
            return false;
        }
    }
    return true;
}

int nl_schedule_search_open(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                            bool include_gone, Search *ret, char *error, size_t error_size) {
    const Nodelink__V1__JobSet *job = nl_state_job(state, schedule->plan->spec->job);
    *ret = (Search){.state = state, .plan = schedule->plan, .owner = nl_schedule_owner(schedule)};
    int rv = nl_selection_read(state, schedule->selection, &ret->choose, error, error_size);
    if (rv == NL_OK && job != NULL && job->selection[0] != '\0') {
        rv = nl_selection_read(state, job->selection, &ret->of_job, error, error_size);
    }
    // An ephemeral host that was lost after it arrived may return.
    if (rv == NL_OK && include_gone) {
        nl_selector_include_gone(ret->choose);
        if (ret->of_job != NULL) {
            nl_selector_include_gone(ret->of_job);
        }
    }
    return rv;
}

void nl_schedule_search_close(Search *s) {
    nl_selector_free(s->choose);
    nl_selector_free(s->of_job);
}

bool nl_schedule_search_matches(Search *s, const struct nl_agent *agent) {
    return nl_selection_takes(s->choose, agent) &&
           (s->of_job == NULL || nl_selection_takes(s->of_job, agent));
}

bool nl_schedule_search_permits(const Search *s, const struct nl_agent *agent) {
    const Nodelink__V1__TaskSpec *spec = s->plan->spec, *verify = s->plan->verify;
    const struct nl_wish wish = {.verb = nl_access_verb(spec), .agent = agent->id, .spec = spec};
    return nl_access_allows(s->state, &s->owner, &wish, NULL, NULL) &&
           (verify == NULL || nl_owner_may_start(s->state, verify, agent->id, NULL));
}

bool nl_schedule_search_trusts(Search *s, const struct nl_agent *agent) {
    const Nodelink__V1__TaskSpec *spec = s->plan->spec;
    return nl_selection_trusts(s->state, &s->owner, spec, s->choose, agent, s->untrusted) &&
           nl_selection_trusts(s->state, &s->owner, spec, s->of_job, agent, s->untrusted);
}

static bool is_usable_agent(Search *s, const struct nl_agent *agent) {
    return nl_schedule_search_matches(s, agent) && nl_schedule_search_permits(s, agent) &&
           nl_schedule_search_trusts(s, agent);
}

static int search_all_agents(Search *s, char ***ret, size_t *ret_n) {
    const struct nl_agent *agent = NULL;
    int rv = NL_OK;
    while (rv == NL_OK && (agent = nl_state_agent_after(s->state, agent)) != NULL) {
        rv = is_usable_agent(s, agent) ? nl_selection_add(ret, ret_n, agent->id) : NL_OK;
    }
    return rv;
}

// Examines up to `max` further candidates. Returns 1 if some remain.
static int search_index(Search *s, const struct nl_host_index *index, struct nl_host_search *at,
                        size_t max) {
    int rv = at->candidates != NULL ? NL_OK
                                    : nl_host_index_find(index, s->choose, s->of_job,
                                                         &at->candidates, &at->n_candidates);
    for (size_t i = 0; rv == NL_OK && i < max && at->examined < at->n_candidates; i++) {
        char *id = at->candidates[at->examined++];
        const struct nl_agent *agent = nl_state_agent(s->state, id);
        if (agent != NULL && agent->connection != NL_AGENT_DELETED && is_usable_agent(s, agent)) {
            rv = nl_selection_add(&at->ids, &at->n, id);
        }
    }
    return rv != NL_OK ? rv : at->examined < at->n_candidates;
}

// Closes the search, whose result is `rv`. Finding only untrusted agents is an error.
static int end_search(Search *s, int rv, size_t n_found, char *error, size_t error_size) {
    if (rv == NL_OK && n_found == 0 && s->untrusted[0] != '\0') {
        nl_text_format(error, error_size, "%s", s->untrusted);
        rv = NL_EINVAL;
    }
    nl_schedule_search_close(s);
    return rv;
}

int nl_schedule_agents_step(const struct nl_state *state, const struct nl_host_index *index,
                            const Nodelink__V1__Schedule *schedule, struct nl_host_search *search,
                            char *error, size_t error_size) {
    enum { AGENTS_PER_STEP = 8192 };
    Search s;
    int rv = nl_schedule_search_open(state, schedule, false, &s, error, error_size);
    memcpy(s.untrusted, search->untrusted, sizeof s.untrusted);
    rv = rv == NL_OK ? search_index(&s, index, search, AGENTS_PER_STEP) : rv;
    memcpy(search->untrusted, s.untrusted, sizeof s.untrusted);
    return end_search(&s, rv, search->n, error, error_size);
}

static int find_agents(const struct nl_state *state, const struct nl_host_index *index,
                       const Nodelink__V1__Schedule *schedule, char ***ret, size_t *ret_n,
                       char *error, size_t error_size) {
    struct nl_host_search found = {0};
    Search s;
    int rv = nl_schedule_search_open(state, schedule, false, &s, error, error_size);
    if (rv == NL_OK) {
        rv = index != NULL ? search_index(&s, index, &found, SIZE_MAX)
                           : search_all_agents(&s, &found.ids, &found.n);
    }
    free((void *)found.candidates);
    *ret = found.ids;
    *ret_n = found.n;
    return end_search(&s, rv, found.n, error, error_size);
}

int nl_schedule_agents(const struct nl_state *state, const Nodelink__V1__Schedule *schedule,
                       char ***ret, size_t *ret_n, char *error, size_t error_size) {
    int rv = find_agents(state, NULL, schedule, ret, ret_n, error, error_size);
    nl_selection_sort(*ret, *ret_n);
    return rv;
}

int nl_schedule_agents_in(const struct nl_state *state, const struct nl_host_index *index,
                          const Nodelink__V1__Schedule *schedule, char ***ret, size_t *ret_n,
                          char *error, size_t error_size) {
    return find_agents(state, index, schedule, ret, ret_n, error, error_size);
}
