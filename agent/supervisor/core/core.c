#include "agent/supervisor/core/internal.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/term/columns.h"

// ---- actions ---------------------------------------------------------------

// Room for what one event can cause is made when a task is made, so this does not fail in
// practice; without memory for a few hundred bytes no decision could be carried out.
struct sup_action *sup_push(struct sup_core *c, enum sup_action_type type, struct sup_task *task) {
    if (c->first == c->last) {
        c->first = c->last = 0;
    }
    if (c->last == c->cap) {
        size_t cap = c->cap == 0 ? 64 : c->cap * 2;
        struct sup_action *actions = realloc(c->actions, cap * sizeof *actions);
        if (actions == NULL) {
            abort();
        }
        c->actions = actions;
        c->cap = cap;
    }
    struct sup_action *a = &c->actions[c->last++];
    memset(a, 0, sizeof *a);
    a->type = type;
    a->task = task;
    return a;
}

void sup_push_stream(struct sup_core *c, enum sup_action_type type, struct sup_task *task,
                     unsigned stream, uint64_t arg) {
    struct sup_action *a = sup_push(c, type, task);
    a->stream = stream;
    a->arg = arg;
}

static void refuse(struct sup_core *c, const char *id, uint32_t attempt, const char *text) {
    struct sup_action *a = sup_push(c, SUP_DO_REFUSE, NULL);
    snprintf(a->id, sizeof a->id, "%s", id != NULL ? id : "");
    a->attempt = attempt;
    snprintf(a->text, sizeof a->text, "%s", text);
}

bool sup_core_next(struct sup_core *c, struct sup_action *ret) {
    if (c->first == c->last) {
        return false;
    }
    *ret = c->actions[c->first++];
    return true;
}

// ---- timers ----------------------------------------------------------------

void sup_set_timer(struct sup_core *c, uint64_t *timer, uint64_t delay_ms) {
    uint64_t at = delay_ms > UINT64_MAX / 2 ? UINT64_MAX / 2 : c->now + delay_ms;
    *timer = at == 0 ? 1 : at;
    if (c->next_tick == 0 || *timer < c->next_tick) {
        c->next_tick = *timer;
    }
}

static bool fires(const struct sup_core *c, uint64_t *timer) {
    if (*timer == 0 || *timer > c->now) {
        return false;
    }
    *timer = 0;
    return true;
}

static void earliest(uint64_t *next, uint64_t timer) {
    if (timer != 0 && (*next == 0 || timer < *next)) {
        *next = timer;
    }
}

static bool idle(const struct sup_core *c) {
    return !c->link && c->running == 0 && c->limits.idle_exit_ms > 0 && !sup_outage_delays_exit(c);
}

static uint64_t find_next_tick(const struct sup_core *c) {
    uint64_t next = 0;
    const struct sup_task *t;
    TAILQ_FOREACH(t, &c->tasks, order) {
        const struct sup_timers *m = &t->timers;
        earliest(&next, m->timeout_at);
        earliest(&next, m->kill_at);
        earliest(&next, m->scan_at);
        earliest(&next, m->give_up_at);
        earliest(&next, m->drain_at);
        earliest(&next, m->retry_at);
        earliest(&next, m->keep_at);
        earliest(&next, m->alone_at);
        earliest(&next, m->look_at);
        earliest(&next, m->close_at);
        earliest(&next, m->window_at);
    }
    TAILQ_FOREACH(t, &c->stand_ins, order) {
        earliest(&next, t->timers.kill_at);
        earliest(&next, t->timers.scan_at);
        earliest(&next, t->timers.give_up_at);
    }
    if (idle(c)) {
        earliest(&next, c->idle_since + c->limits.idle_exit_ms);
    }
    return next;
}

static void start_idling(struct sup_core *c) {
    c->idle_since = c->now;
    if (idle(c)) {
        earliest(&c->next_tick, c->idle_since + c->limits.idle_exit_ms);
    }
}

uint64_t sup_core_deadline(const struct sup_core *c) {
    return c->next_tick;
}

// ---- the table of tasks ----------------------------------------------------

static unsigned bucket_of(const char *id, uint32_t attempt) {
    uint32_t hash = 2166136261u;  // FNV-1a
    for (; *id != '\0'; id++) {
        hash = (hash ^ (unsigned char)*id) * 16777619u;
    }
    hash = (hash ^ attempt) * 16777619u;
    return hash % BUCKETS;
}

struct sup_task *sup_core_find(const struct sup_core *c, const char *id, uint32_t attempt) {
    struct sup_task *t;
    LIST_FOREACH(t, &c->buckets[bucket_of(id, attempt)], bucket) {
        if (t->attempt == attempt && strcmp(t->id, id) == 0 && !t->freeing) {
            return t;
        }
    }
    return NULL;
}

static unsigned pid_bucket_of(int32_t pid) {
    return (uint32_t)pid % PID_BUCKETS;
}

struct sup_task *sup_core_find_pid(const struct sup_core *c, int32_t pid) {
    struct sup_task *t;
    LIST_FOREACH(t, &c->pids[pid_bucket_of(pid)], pid_bucket) {
        if (t->pid == pid) {
            return t;
        }
    }
    return NULL;
}

void sup_unlink_pid(struct sup_task *t) {
    if (t->by_pid) {
        t->by_pid = false;
        LIST_REMOVE(t, pid_bucket);
    }
}

struct sup_task *sup_core_walk(const struct sup_core *c, const struct sup_task *after) {
    return after == NULL ? TAILQ_FIRST(&c->tasks) : TAILQ_NEXT(after, order);
}

static struct sup_task *add_task(struct sup_core *c, const char *id, uint32_t attempt) {
    struct sup_task *t = calloc(1, sizeof *t);
    if (t == NULL) {
        return NULL;
    }
    snprintf(t->id, sizeof t->id, "%s", id);
    snprintf(t->key, sizeof t->key, "%s.%u", id, attempt);
    t->attempt = attempt;
    LIST_INSERT_HEAD(&c->buckets[bucket_of(id, attempt)], t, bucket);
    TAILQ_INSERT_TAIL(&c->tasks, t, order);
    c->count++;
    return t;
}

void sup_core_free_task(struct sup_core *c, struct sup_task *t) {
    assert(t->freeing && t->io == NULL);
    if (t->stand_in) {
        free(t);
        return;
    }
    sup_unlink_pid(t);
    LIST_REMOVE(t, bucket);
    TAILQ_REMOVE(&c->tasks, t, order);
    assert(c->count > 0);
    c->count--;
    free(t);
}

static void discard(struct sup_core *c, struct sup_task *t) {
    t->freeing = true;
    sup_unshelve(c, t);
    t->timers = (struct sup_timers){0};
    sup_push(c, SUP_DO_FREE, t);
}

int sup_core_restore(struct sup_core *c, const char *id, uint32_t attempt, struct sup_task **ret) {
    if (!nl_text_id_ok(id)) {
        return NL_EINVAL;
    }
    if (sup_core_find(c, id, attempt) != NULL) {
        return NL_EEXIST;
    }
    struct sup_task *t = add_task(c, id, attempt);
    if (t == NULL) {
        return NL_ENOMEM;
    }
    *ret = t;
    return NL_OK;
}

int sup_core_new(const struct sup_limits *limits, struct sup_core **ret) {
    struct sup_core *c = calloc(1, sizeof *c);
    if (c == NULL) {
        return NL_ENOMEM;
    }
    c->limits = *limits;
    c->disk_max = UINT64_MAX;
    TAILQ_INIT(&c->tasks);
    TAILQ_INIT(&c->forgotten);
    TAILQ_INIT(&c->spent);
    TAILQ_INIT(&c->stand_ins);
    *ret = c;
    return NL_OK;
}

void sup_core_free(struct sup_core *c) {
    if (c == NULL) {
        return;
    }
    TAILQ_CONCAT(&c->tasks, &c->stand_ins, order);
    for (struct sup_task *t = TAILQ_FIRST(&c->tasks); t != NULL;) {
        struct sup_task *next = TAILQ_NEXT(t, order);
        free(t);
        t = next;
    }
    free(c->actions);
    free(c);
}

void sup_note(struct sup_result *r, const char *text) {
    nl_text_append(r->reason, sizeof r->reason, r->reason[0] != '\0' ? "; " : "");
    nl_text_append(r->reason, sizeof r->reason, text);
}

// ---- end of a task ---------------------------------------------------------

static bool output_done(const struct sup_task *t) {
    return t->out[0].eof && t->out[1].eof && t->out[0].stuck_since_ms == 0 &&
           t->out[1].stuck_since_ms == 0;
}

static void judge(struct sup_task *t) {
    struct sup_result *r = &t->result;
    if (t->exited && t->pid != 0 && t->why != SUP_WHY_LOST) {
        r->exit_code = WIFEXITED(t->wait_status) ? WEXITSTATUS(t->wait_status) : 0;
        r->signal = WIFSIGNALED(t->wait_status) ? WTERMSIG(t->wait_status) : 0;
    }
    if (t->why == SUP_WHY_LOST) {
        r->kind = SUP_KIND_LOST;
    } else if (t->why == SUP_WHY_CANCEL || t->hung_up) {
        r->kind = SUP_KIND_CANCELLED;
    } else if (t->not_started && t->docker == 0) {
        r->kind = SUP_KIND_NOT_STARTED;
        r->exit_code = r->signal = 0;
    } else if (t->why == SUP_WHY_TIMEOUT) {
        r->kind = SUP_KIND_TIMED_OUT;
    } else if (t->docker != 0) {
        r->kind = sup_docker_judge(t);
    } else {
        r->kind = r->signal != 0 ? SUP_KIND_SIGNALLED : SUP_KIND_EXITED;
    }
    if (t->docker != 0) {
        r->exit_code = t->docker_known ? t->docker_exit_code : 0;
        r->signal = t->docker_known ? 0 : r->signal;
    }
    sup_judge_shutdown(t);
    r->started_wall_ms = t->started_wall_ms;
    r->keep_failed_ms = sup_has_failed(t) ? t->policy.keep_failed_ms : 0;
}

void sup_maybe_record(struct sup_core *c, struct sup_task *t) {
    if (t->phase != SUP_DRAINING || !output_done(t) || sup_is_killing(t) || t->awaits_host_state) {
        return;
    }
    if (sup_docker_goes_on(t)) {
        sup_docker_start_again(c, t);
        return;
    }
    judge(t);
    if (t->result.finished_wall_ms == 0) {  // otherwise it ended during a stall
        t->result.finished_wall_ms = c->wall;
    }
    t->phase = SUP_RECORDING;
    t->timers = (struct sup_timers){0};
    sup_push(c, SUP_DO_CLOSE_OUTPUT, t);
}

// Only now: a result must not name bytes that a power loss can take away.
static void on_output_closed(struct sup_core *c, const struct sup_event *e) {
    sup_push(c, SUP_DO_JOURNAL_RESULT, e->task);
}

// Ended without a process: nothing to drain.
static void end_unstarted(struct sup_core *c, struct sup_task *t) {
    // In a cancelled result, a start time means that the command ran.
    if (t->why == SUP_WHY_CANCEL && t->docker_starts == 0) {
        t->started_wall_ms = 0;
    }
    t->phase = SUP_DRAINING;
    t->exited = true;
    t->out[0].eof = t->out[1].eof = true;
    sup_maybe_record(c, t);
}

static void on_exited(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = e->task;
    if (t->exited || t->phase == SUP_INTENT) {
        return;
    }
    t->exited = true;
    sup_unlink_pid(t);
    t->wait_status = e->wait_status;
    t->awaits_host_state = e->flag;
    t->result.user_us = e->user_us;
    t->result.system_us = e->system_us;
    t->result.max_rss_kb = e->max_rss_kb;
    if (e->text != NULL) {
        sup_note(&t->result, e->text);
    }
    sup_docker_take(t, e->docker_outcome);
    t->phase = SUP_DRAINING;
    if (!sup_is_undecided(t)) {
        t->timers.timeout_at = 0;
    }
    if (!sup_is_undecided(t) && !sup_is_killing(t)) {
        sup_set_timer(c, &t->timers.drain_at, c->limits.drain_ms);
    }
    for (unsigned i = 0; i < 2; i++) {
        t->out[i].overshoot_end = t->out[i].end + SUP_OVERSHOOT_BYTES;
        sup_resume(c, t, i);
    }
    if (sup_is_killing(t)) {
        sup_push(c, SUP_DO_SCAN, t);
    }
    sup_maybe_record(c, t);
}

// Somebody who outlives the main process holds the pipe: take what is there and close it.
void sup_end_drain(struct sup_core *c, struct sup_task *t) {
    bool waiting = false;
    for (unsigned i = 0; i < 2; i++) {
        struct sup_stream *s = &t->out[i];
        if (s->stuck_since_ms != 0) {
            waiting = true;  // bounded by stuck_ms
        } else if (!s->eof) {
            sup_push_stream(c, SUP_DO_READ_LAST, t, i, SUP_OVERSHOOT_BYTES);
        }
    }
    if (waiting) {
        sup_set_timer(c, &t->timers.drain_at, RETRY_MS);
    }
}

static void on_eof(struct sup_core *c, const struct sup_event *e) {
    struct sup_stream *s = &e->task->out[e->stream];
    // The writer did not get the full drain time. Waiting for it could keep the task open forever.
    if (e->flag && s->held_back && !s->cut) {
        sup_note_cut(e->task, e->stream,
                     "a background process wrote faster than its output was read; end the command "
                     "with 'wait'");
    } else if (e->flag && e->task->gave_up && !s->cut) {
        sup_note_cut(e->task, e->stream, "one of them can still write");
    }
    s->eof = true;
    sup_note_eof(c, e->task, e->stream);
    sup_maybe_record(c, e->task);
}

static void on_result_written(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = e->task;
    assert(c->running > 0);
    t->phase = SUP_FINISHED;
    c->running--;
    start_idling(c);
    sup_push(c, SUP_DO_REPORT, t);
    sup_docker_clean_up(c, t);
}

// ---- cancel ----------------------------------------------------------------

void sup_cancel(struct sup_core *c, struct sup_task *t, const char *reason) {
    if (t->phase >= SUP_RECORDING) {
        sup_push(c, SUP_DO_REPORT, t);
        return;
    }
    // The main process's own end decides; a cancel after it only takes down what is left.
    if (sup_is_undecided(t)) {
        t->why = SUP_WHY_CANCEL;
        sup_note(&t->result, reason != NULL && reason[0] != '\0' ? reason : "cancelled");
    }
    if (t->looking) {
        t->looking = false;
        end_unstarted(c, t);
    } else if (t->phase != SUP_INTENT) {
        sup_start_kill(c, t);
    }
}

static void on_cancel(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = sup_core_find(c, e->id, e->attempt);
    if (t == NULL) {
        refuse(c, e->id, e->attempt, "cancel: no such task");
        return;
    }
    sup_cancel(c, t, e->text);
}

// ---- start -----------------------------------------------------------------

bool sup_core_is_reused(const struct sup_task *known, const uint8_t digest[NL_SHA256_LEN]) {
    bool acknowledged = known->phase == SUP_FORGOTTEN || known->phase == SUP_SPENT;
    return acknowledged && memcmp(known->digest, digest, NL_SHA256_LEN) != 0;
}

static void on_run(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = sup_core_find(c, e->id, e->attempt);
    if (t != NULL && sup_core_is_reused(t, e->digest)) {
        if (t->phase == SUP_FORGOTTEN && t->policy.recorded) {
            refuse(c, e->id, e->attempt,
                   "the agent keeps the recording of an earlier session with this task ID; use "
                   "another ID");
            return;
        }
        if (t->phase == SUP_FORGOTTEN) {
            sup_spend(c, t);
        }
        discard(c, t);
        t = NULL;
    }
    if (t != NULL) {
        t->epoch = e->epoch > t->epoch ? e->epoch : t->epoch;
        if (t->phase != SUP_INTENT) {
            sup_push(c, SUP_DO_REPORT, t);
        }
        return;
    }
    const char *why_not = e->text;
    char full[64];
    if (c->host_shuts_down) {
        why_not = "the host is shutting down";
    } else if (c->stopping) {
        why_not = "the agent is stopping";
    } else if (why_not == NULL && sup_is_full(c, e->admin_shell)) {
        snprintf(full, sizeof full, "too many tasks are running (at most %u)", c->limits.tasks_max);
        why_not = full;
    }
    t = why_not == NULL ? add_task(c, e->id, e->attempt) : NULL;
    if (t == NULL) {
        refuse(c, e->id, e->attempt, why_not != NULL ? why_not : "out of memory");
        return;
    }
    t->epoch = e->epoch;
    memcpy(t->digest, e->digest, sizeof t->digest);
    t->timeout_ms = e->timeout_ms;
    t->grace_ms = e->grace_ms != 0 ? e->grace_ms : c->limits.kill_grace_ms;
    t->docker = e->docker;
    t->never_waits = e->flag;
    t->policy = e->policy;
    t->unattended_ms = e->unattended_ms;
    t->hangs_up = e->hangs_up;
    t->admin_shell = e->admin_shell;
    t->start_by_ms = e->start_within_ms != 0 ? c->now + e->start_within_ms : 0;
    t->finish_by_ms = e->finish_within_ms != 0 ? c->now + e->finish_within_ms : 0;
    t->phase = SUP_INTENT;
    c->running++;
    sup_push(c, SUP_DO_JOURNAL_INTENT, t);
}

static bool is_past(const struct sup_core *c, uint64_t deadline_ms) {
    return deadline_ms != 0 && c->now >= deadline_ms;
}

static void on_not_started(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = e->task;
    t->not_started = true;
    t->looking = t->forking = false;
    t->result.cannot_fork = e->cannot_fork;
    sup_note(&t->result, e->text);
    if (!e->flag) {
        end_unstarted(c, t);
    }
}

void sup_not_started(struct sup_core *c, struct sup_task *t, const char *reason) {
    on_not_started(c, &(struct sup_event){.task = t, .text = reason});
}

void sup_spawn_in_time(struct sup_core *c, struct sup_task *t, const char *delay) {
    t->started_wall_ms = c->wall;
    if (t->why == SUP_WHY_CANCEL) {
        end_unstarted(c, t);
    } else if (is_past(c, t->start_by_ms) || is_past(c, t->finish_by_ms)) {
        char text[160];
        snprintf(text, sizeof text, "not started by its deadline: %s", delay);
        sup_not_started(c, t, text);
    } else {
        sup_push(c, SUP_DO_SPAWN, t);
    }
}

static void on_intent_written(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = e->task;
    if (!e->flag) {
        assert(c->running > 0);
        c->running--;
        start_idling(c);
        refuse(c, t->id, t->attempt, e->text);
        discard(c, t);
        return;
    }
    t->started_wall_ms = c->wall;
    t->phase = SUP_STARTING;
    sup_outage_avoid_disk(c, t);
    if (t->attempt > 1 && t->docker == 0) {
        sup_start_clearing(c, t);
    } else {
        sup_spawn_in_time(c, t, "the disk with the agent's state was too slow");
    }
}

static void on_looking(struct sup_core *c, struct sup_task *t) {
    uint64_t left = t->start_by_ms > c->now ? t->start_by_ms - c->now : 0;
    t->looking = true;
    sup_set_timer(c, &t->timers.look_at, t->start_by_ms != 0 && left < LOOK_MS ? left : LOOK_MS);
    if (t->finish_by_ms != 0) {
        sup_set_timer(c, &t->timers.timeout_at,
                      is_past(c, t->finish_by_ms) ? 0 : t->finish_by_ms - c->now);
    }
}

static void stop_looking(struct sup_core *c, struct sup_task *t, bool timeout) {
    bool late = timeout || is_past(c, t->start_by_ms);
    const struct sup_event e = {
        .task = t,
        .text = late ? "not started in time: its user was still being looked up on this host"
                     : "its user could not be looked up within 30 s: see whether the host's user "
                       "database answers (getent passwd NAME)"};
    on_not_started(c, &e);
}

// At the latest when it has to have finished, however late it started.
static void set_timeout(struct sup_core *c, struct sup_task *t) {
    uint64_t *at = &t->timers.timeout_at;
    if (t->timeout_ms > 0 && *at == 0) {
        sup_set_timer(c, at, t->docker_again ? sup_docker_time_left(c, t) : t->timeout_ms);
    }
    if (t->finish_by_ms != 0 && (*at == 0 || t->finish_by_ms < *at)) {
        sup_set_timer(c, at, is_past(c, t->finish_by_ms) ? 0 : t->finish_by_ms - c->now);
    }
}

static void end_lookup(struct sup_task *t) {
    if (t->looking) {
        t->timers.timeout_at = 0;  // its time begins with its process
    }
    t->looking = false;
    t->timers.look_at = 0;
}

static void on_forking(struct sup_task *t) {
    end_lookup(t);
    t->forking = true;
}

static void on_spawned(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = e->task;
    bool cancelled = t->forking && t->why == SUP_WHY_CANCEL;
    end_lookup(t);
    t->forking = false;
    t->pid = e->pid;
    t->pid_start = e->pid_start;
    assert(!t->by_pid);
    t->by_pid = true;
    LIST_INSERT_HEAD(&c->pids[pid_bucket_of(t->pid)], t, pid_bucket);
    t->docker_starts += t->docker != 0;
    if (t->unattended_ms > 0 && !t->attended) {
        sup_on_attended(c, t, false);
    }
    set_timeout(c, t);
    if (!t->docker_again) {
        sup_push(c, SUP_DO_JOURNAL_STARTED, t);
    }
    if (cancelled) {
        sup_start_kill(c, t);
    }
}

static void on_exec_ok(struct sup_core *c, const struct sup_event *e) {
    if (e->task->phase == SUP_STARTING) {
        e->task->phase = SUP_RUNNING;
        sup_push(c, SUP_DO_REPORT, e->task);
    }
}

// ---- after the end ---------------------------------------------------------

static void keep_expired(struct sup_core *c, struct sup_task *t) {
    if (t->phase == SUP_FORGOTTEN) {
        sup_spend(c, t);
        return;
    }
    discard(c, t);
}

static void limit_spent(struct sup_core *c) {
    while (c->spent_count > SUP_SPENT_MAX) {
        discard(c, TAILQ_FIRST(&c->spent));
    }
}

// ---- stop, recovery, time --------------------------------------------------

static void on_stop(struct sup_core *c, bool kill_tasks) {
    c->stopping = true;
    c->stop_kills = c->stop_kills || kill_tasks;
    struct sup_task *t;
    if (kill_tasks) {
        TAILQ_FOREACH(t, &c->tasks, order) {
            if (t->phase < SUP_RECORDING) {
                sup_cancel(c, t, "the agent was stopped");
            }
        }
    }
}

static void recover_lost(struct sup_core *c, struct sup_task *t) {
    t->why = SUP_WHY_LOST;
    t->phase = SUP_DRAINING;
    t->exited = true;
    t->out[0].eof = t->out[1].eof = true;
    sup_note(&t->result, sup_lost_reason(t));
    if (t->used_memory) {
        sup_note_cut(t, 0, "output in the supervisor's memory was lost");
    }
    if (c->limits.leave_lost) {
        sup_maybe_record(c, t);
    } else {
        // Without a pid too: the fork may have come just before the end.
        sup_start_kill(c, t);
    }
}

static void on_recover(struct sup_core *c) {
    struct sup_task *t;
    TAILQ_FOREACH(t, &c->tasks, order) {
        c->held += sup_held_by(t);
        if (t->phase < SUP_RECORDING) {
            c->running++;
            if ((t->docker & SUP_DOCKER_RUN) != 0) {
                sup_docker_recover(c, t);
            } else {
                recover_lost(c, t);
            }
            continue;
        }
        if (t->phase != SUP_SPENT || c->wall - t->result.finished_wall_ms < DOCKER_LOOK_BACK_MS) {
            sup_docker_clean_up(c, t);
        }
        if (t->phase == SUP_FORGOTTEN) {
            sup_shelve(c, t);
            sup_keep_spool(c, t);
        } else if (t->phase == SUP_SPENT) {
            sup_shelve(c, t);
            sup_set_timer(c, &t->timers.keep_at, c->limits.spent_ms);
        }
    }
    start_idling(c);
}

static void tick_task(struct sup_core *c, struct sup_task *t) {
    struct sup_timers *m = &t->timers;
    if (t->looking && fires(c, &m->timeout_at)) {
        stop_looking(c, t, true);
    }
    if (fires(c, &m->timeout_at) && sup_is_undecided(t)) {
        t->why = SUP_WHY_TIMEOUT;
        sup_start_kill(c, t);
    }
    if (fires(c, &m->alone_at)) {
        sup_end_unattended(c, t);
    }
    if (fires(c, &m->look_at) && t->looking) {
        stop_looking(c, t, false);
    }
    if (fires(c, &m->close_at)) {
        sup_report_close(c, t);
    }
    if (fires(c, &m->kill_at)) {
        sup_kill_hard(c, t);
    }
    if (fires(c, &m->scan_at)) {
        sup_look_again(c, t);
    }
    if (fires(c, &m->give_up_at)) {
        sup_give_up(c, t);
    }
    if (fires(c, &m->drain_at)) {
        sup_end_drain(c, t);
    }
    if (fires(c, &m->retry_at)) {
        sup_retry_spool(c, t);
    }
    if (fires(c, &m->window_at)) {
        sup_window_tick(c, t);
    }
    if (fires(c, &m->keep_at)) {
        keep_expired(c, t);
    }
}

static void on_tick(struct sup_core *c) {
    if (c->next_tick == 0 || c->now < c->next_tick) {
        return;
    }
    struct sup_task *t;
    TAILQ_FOREACH(t, &c->tasks, order) {
        tick_task(c, t);
    }
    for (struct sup_task *next = TAILQ_FIRST(&c->stand_ins); (t = next) != NULL;) {
        next = TAILQ_NEXT(t, order);  // a stand-in that gives up leaves the list
        tick_task(c, t);
    }
    c->next_tick = find_next_tick(c);
}

void sup_core_set_link(struct sup_core *c, uint64_t now_ms, bool attached) {
    c->now = now_ms;
    c->link = attached;
    c->host_shuts_down = c->host_shuts_down && !attached;
    if (attached && (!c->stop_kills || c->disk == SUP_DISK_HANGS) && !c->exit_said) {
        c->stopping = c->stop_kills = false;  // the agent was only started again
    }
    start_idling(c);
}

void sup_core_set_disk(struct sup_core *c, enum sup_disk disk) {
    c->disk = disk;
    if (disk == SUP_DISK_WORKS) {
        sup_outage_end(c);
    }
    start_idling(c);
}

static void maybe_exit(struct sup_core *c) {
    bool idle_long = idle(c) && c->now - c->idle_since >= c->limits.idle_exit_ms;
    bool busy = c->running > 0 || sup_core_has_stand_ins(c);
    if (c->exit_said || busy || !(c->stopping || idle_long) || sup_outage_delays_exit(c)) {
        return;
    }
    c->exit_said = true;
    sup_spill_all(c);
    sup_push(c, SUP_DO_EXIT, NULL);
}

// Events that concern all tasks, and those about output.
static void dispatch_other(struct sup_core *c, const struct sup_event *e) {
    switch (e->type) {
        case SUP_EV_STOP:
            on_stop(c, e->flag);
            break;
        case SUP_EV_SHUTDOWN:
            sup_on_shutdown(c);
            break;
        case SUP_EV_HOST_STATE:
            sup_on_host_state(c, e->host_event);
            break;
        case SUP_EV_RECOVER:
            on_recover(c);
            break;
        case SUP_EV_TICK:
            on_tick(c);
            break;
        default:
            sup_on_output_event(c, e);
            break;
    }
}

static void dispatch(struct sup_core *c, const struct sup_event *e) {
    switch (e->type) {
        case SUP_EV_RUN:
            on_run(c, e);
            break;
        case SUP_EV_CANCEL:
            on_cancel(c, e);
            break;
        case SUP_EV_CLEAR:
            sup_on_clear(c, e);
            break;
        case SUP_EV_ATTENDED:
            sup_on_attended(c, e->task, e->flag);
            break;
        case SUP_EV_HANG_UP:
            sup_client_left(c, e->task, "the client hung up");
            break;
        case SUP_EV_FORGET:
            sup_on_forget(c, e);
            break;
        case SUP_EV_RELEASE:
            sup_on_release(c, e);
            break;
        case SUP_EV_INTENT_WRITTEN:
            on_intent_written(c, e);
            break;
        case SUP_EV_LOOKING:
            on_looking(c, e->task);
            break;
        case SUP_EV_FORKING:
            on_forking(e->task);
            break;
        case SUP_EV_SPAWNED:
            on_spawned(c, e);
            break;
        case SUP_EV_EXEC_OK:
            on_exec_ok(c, e);
            break;
        case SUP_EV_NOT_STARTED:
            on_not_started(c, e);
            break;
        case SUP_EV_EXITED:
            on_exited(c, e);
            break;
        case SUP_EV_EOF:
            on_eof(c, e);
            break;
        case SUP_EV_TREE:
            sup_on_tree(c, e);
            break;
        case SUP_EV_OUTPUT_CLOSED:
            on_output_closed(c, e);
            break;
        case SUP_EV_RESULT_WRITTEN:
            on_result_written(c, e);
            break;
        default:
            dispatch_other(c, e);
            break;
    }
}

void sup_core_step(struct sup_core *c, uint64_t now_ms, uint64_t wall_ms,
                   const struct sup_event *e) {
    c->now = now_ms;
    c->wall = wall_ms;
    bool was_full = c->held >= c->limits.total_bytes_max;
    dispatch(c, e);
    // Whatever made the room: releases and forgets of others wake nobody from here on.
    if (was_full && c->held < c->limits.total_bytes_max) {
        sup_resume_all(c);
    }
    limit_spent(c);
    maybe_exit(c);
}

size_t sup_core_running(const struct sup_core *c) {
    return c->running;
}

size_t sup_core_count(const struct sup_core *c) {
    return c->count;
}

uint64_t sup_core_held_bytes(const struct sup_core *c) {
    return c->held;
}

bool sup_core_stopping(const struct sup_core *c) {
    return c->stopping;
}
