#include "tools/run/held_back.h"

#include <stdio.h>
#include <stdlib.h>

#include "common/base/clock.h"
#include "common/json/wait.h"
#include "common/proto/waits.h"
#include "tools/run/rollout.h"

#define MARK(name) NODELINK__V1__RUN_MARK__RUN_##name

enum {
    CHECK_MS = 500,
    STALLED_MS = 3000,  // a run that starts hosts more often than this needs no note
};

// ---- many agents ---------------------------------------------------------------

static bool waits_for_capacity(const struct nl_run_job *job) {
    return job->away.full;
}

// Waits for one more check after the first full agent, so that the note counts all of them.
static void check_capacity(struct nl_run_many *m) {
    size_t n = 0;
    for (size_t i = 0; i < m->next; i++) {
        n += waits_for_capacity(&m->jobs[i]);
    }
    bool due = n > 0 && m->held_back.saw_full_agent;
    m->held_back.saw_full_agent = n > 0;
    if (!due) {
        return;
    }
    char *names = nl_run_many_fold(m, waits_for_capacity);
    m->held_back.reported_capacity = true;
    nl_run_many_clear(m);
    nl_output_notice(
        m->cli,
        "%zu of %zu hosts have not started, because their agents are running their maximum "
        "number of tasks (%.300s); " NL_WAIT_CAPACITY_HINT,
        n, m->n, names != NULL ? names : "?");
    free(names);
}

// Counts the hosts that the cluster has not started, among those that this client does not follow
// yet.
static size_t count_waiting(const struct nl_run_many *m) {
    size_t n = 0;
    for (size_t i = m->next; i < m->n; i++) {
        n += m->roll == NULL || nl_run_roll_mark(m->roll, i) == MARK(WAITING);
    }
    return n;
}

static bool has_default_parallel(const struct nl_run_many *m) {
    const struct nl_run_plan *plan = m->plan;
    bool typed = plan->parallel_given && !plan->parallel_is_default;
    return !typed && m->cli->command != NULL &&
           nl_args_find(m->cli->command->args, "parallel") != NULL;
}

// Returns true if it has printed a note.
static bool report_default_limit(struct nl_run_many *m) {
    const struct nl_run_roll *roll = m->roll;
    size_t waiting = count_waiting(m), unfollowed = m->n - m->next - waiting;
    bool full = m->active >= m->parallel && has_default_parallel(m);
    bool starts_more =
        waiting > 0 && (roll == NULL || roll->run->state == NODELINK__V1__RUN_STATE__RUN_GOES);
    if (starts_more && roll != NULL && roll->default_batch && m->active > 0) {
        nl_run_many_clear(m);
        nl_output_notice(
            m->cli,
            "%zu of %zu hosts have not started, because --reboot works on one host at a "
            "time by default; use --batch to change that",
            waiting, m->n);
        return true;
    }
    if (starts_more && full && (roll == NULL || roll->client_parallel)) {
        nl_run_many_clear(m);
        nl_output_notice(m->cli,
                         "%zu of %zu hosts have not started, because at most %zu run at a time by "
                         "default; use --parallel to change that",
                         waiting, m->n, m->parallel);
        return true;
    }
    if (full && unfollowed > 0) {
        nl_run_many_clear(m);
        nl_output_notice(
            m->cli,
            "the output of %zu of %zu hosts is delayed, because at most %zu are followed at "
            "a time by default; use --parallel to change that",
            unfollowed, m->n, m->parallel);
        return true;
    }
    return false;
}

static void report_pace(struct nl_run_many *m) {
    const Nodelink__V1__Run *run = m->roll != NULL ? m->roll->run : NULL;
    size_t waiting = run != NULL && run->wait != NULL ? count_waiting(m) : 0;
    char line[NL_WAIT_LINE_SIZE];
    if (waiting > 0 && nl_output_is_text(m->cli)) {
        m->held_back.reported_pace = true;
        nl_run_many_clear(m);
        nl_output_notice(m->cli, "%zu of %zu hosts have not started, because %s", waiting, m->n,
                         nl_wait_line(run->wait, line));
    }
}

static void on_check(uv_timer_t *timer) {
    struct nl_run_many *m = timer->data;
    struct nl_run_held_back *h = &m->held_back;
    if (m->cancelled || m->left) {
        return;
    }
    if (!h->reported_capacity) {
        check_capacity(m);
    }
    if (!h->reported_limit && nl_clock_mono_ms() - h->started_ms >= STALLED_MS) {
        h->reported_limit = report_default_limit(m);
    }
    if (!h->reported_pace && nl_clock_mono_ms() - h->started_ms >= STALLED_MS) {
        report_pace(m);
    }
}

void nl_run_held_back_watch(struct nl_run_many *m) {
    struct nl_run_held_back *h = &m->held_back;
    h->started_ms = nl_clock_mono_ms();
    uv_timer_init(nl_client_loop(m->client), &h->timer);
    h->timer.data = m;
    uv_timer_start(&h->timer, on_check, CHECK_MS, CHECK_MS);
}

void nl_run_held_back_unwatch(struct nl_run_many *m) {
    uv_close((uv_handle_t *)&m->held_back.timer, NULL);
}
