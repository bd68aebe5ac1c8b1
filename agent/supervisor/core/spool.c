// Bounds of the spool: what may be read now, what is dropped, who waits. Part of the core.
#include <stdio.h>

#include "agent/supervisor/core/internal.h"

// Two windows, two send queues, and some to spare.
enum { ON_THE_WAY_BYTES = 16 << 20, SMALL_BOUND_BYTES = 64 << 20 };

uint64_t sup_held_by(const struct sup_task *t) {
    return t->out[0].end - t->out[0].base + t->out[1].end - t->out[1].base + t->beside;
}

static uint64_t room_for(const struct sup_core *c, const struct sup_task *t, unsigned stream) {
    const struct sup_stream *s = &t->out[stream];
    uint64_t held = sup_held_by(t);
    uint64_t own = held < c->limits.task_bytes_max ? c->limits.task_bytes_max - held : 0;
    uint64_t all = c->held < c->limits.total_bytes_max ? c->limits.total_bytes_max - c->held : 0;
    uint64_t room = own < all ? own : all;
    uint64_t overshoot = s->overshoot_end > s->end ? s->overshoot_end - s->end : 0;
    room = room > overshoot ? room : overshoot;
    return room < SUP_READ_BYTES_MAX ? room : SUP_READ_BYTES_MAX;
}

void sup_resume(struct sup_core *c, struct sup_task *t, unsigned stream) {
    struct sup_stream *s = &t->out[stream];
    if (s->paused && !s->eof && s->stuck_since_ms == 0) {
        s->paused = false;
        sup_push_stream(c, SUP_DO_RESUME, t, stream, 0);
    }
}

void sup_resume_all(struct sup_core *c) {
    struct sup_task *t;
    TAILQ_FOREACH(t, &c->tasks, order) {
        for (unsigned i = 0; i < 2; i++) {
            if (t->out[i].paused && room_for(c, t, i) > 0) {
                sup_resume(c, t, i);
            }
        }
    }
}

static bool may_lose(const struct sup_core *c, const struct sup_task *t) {
    return (t->never_waits && !t->old_reader) || (t->no_reader && c->limits.drop_unread);
}

// What a reader at another node has been sent is on its way for a while, and lost with that node:
// it comes again for it. Small bounds have no room for that, and none is left when all are full.
static uint64_t releasable(const struct sup_core *c, const struct sup_stream *s) {
    bool has_room =
        c->limits.task_bytes_max >= SMALL_BOUND_BYTES && c->held < c->limits.total_bytes_max;
    uint64_t kept = has_room ? ON_THE_WAY_BYTES : 0;
    uint64_t released = s->released < s->end ? s->released : s->end;
    return released > kept ? released - kept : 0;
}

// Raises the bases of t by what may go, at most `want` bytes. Larger pieces than asked for:
// each costs a durable journal record.
static uint64_t drop_oldest(struct sup_core *c, struct sup_task *t, uint64_t want) {
    uint64_t piece = c->limits.task_bytes_max / 8;
    want = want > piece ? want : piece;
    uint64_t dropped = 0;
    for (unsigned i = 0; i < 2 && dropped < want; i++) {
        struct sup_stream *s = &t->out[i];
        uint64_t upto = may_lose(c, t) ? s->end : releasable(c, s);
        uint64_t can = upto > s->base ? upto - s->base : 0;
        uint64_t n = can < want - dropped ? can : want - dropped;
        s->base += n;
        dropped += n;
    }
    c->held -= dropped;
    if (dropped > 0) {
        sup_push(c, SUP_DO_DROP, t);
    }
    return dropped;
}

void sup_shelve(struct sup_core *c, struct sup_task *t) {
    if (t->phase == SUP_SPENT) {
        TAILQ_INSERT_TAIL(&c->spent, t, shelf);
        c->spent_count++;
    } else {
        TAILQ_INSERT_TAIL(&c->forgotten, t, shelf);
        c->forgotten_count++;
    }
}

void sup_unshelve(struct sup_core *c, struct sup_task *t) {
    if (t->phase == SUP_SPENT) {
        TAILQ_REMOVE(&c->spent, t, shelf);
        c->spent_count--;
    } else if (t->phase == SUP_FORGOTTEN) {
        TAILQ_REMOVE(&c->forgotten, t, shelf);
        c->forgotten_count--;
    }
}

void sup_keep_spool(struct sup_core *c, struct sup_task *t) {
    bool sooner = t->discard && c->limits.keep_ms > SUP_DISCARD_MS;
    sup_set_timer(c, &t->timers.keep_at, sooner ? SUP_DISCARD_MS : c->limits.keep_ms);
}

void sup_spend(struct sup_core *c, struct sup_task *t) {
    c->held -= sup_held_by(t);
    t->out[0].base = t->out[0].end;
    t->out[1].base = t->out[1].end;
    t->beside = 0;
    sup_unshelve(c, t);
    t->phase = SUP_SPENT;
    sup_shelve(c, t);
    sup_push(c, SUP_DO_DELETE_SPOOL, t);
    sup_set_timer(c, &t->timers.keep_at, c->limits.spent_ms);
}

// Oldest first: spools that are kept only for late readers.
static bool spend_oldest(struct sup_core *c) {
    struct sup_task *t;
    TAILQ_FOREACH(t, &c->forgotten, shelf) {
        if (sup_held_by(t) > 0) {
            sup_spend(c, t);
            return true;
        }
    }
    return false;
}

static void make_room(struct sup_core *c, struct sup_task *t) {
    while (c->held >= c->limits.total_bytes_max && spend_oldest(c)) {
    }
    if (sup_held_by(t) >= c->limits.task_bytes_max || c->held >= c->limits.total_bytes_max) {
        drop_oldest(c, t, SUP_READ_BYTES_MAX);
    }
    struct sup_task *other;
    TAILQ_FOREACH(other, &c->tasks, order) {
        if (c->held < c->limits.total_bytes_max) {
            return;
        }
        drop_oldest(c, other, SUP_READ_BYTES_MAX);
    }
}

// What the main process has left in its terminal is read without waiting for a client.
static bool waits_for_client(const struct sup_task *t) {
    return t->output_limit != 0 && t->out[0].end >= t->output_limit && !t->exited;
}

static void on_output_limit(struct sup_core *c, const struct sup_event *e) {
    e->task->output_limit = e->bytes;
    if (!waits_for_client(e->task)) {
        sup_resume(c, e->task, 0);
    }
}

static void on_readable(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = e->task;
    struct sup_stream *s = &t->out[e->stream];
    if (s->eof || s->paused) {
        return;
    }
    if (s->cut) {
        sup_push_stream(c, SUP_DO_READ, t, e->stream, SUP_READ_BYTES_MAX);
        return;
    }
    if (room_for(c, t, e->stream) == 0) {
        make_room(c, t);
    }
    uint64_t room = room_for(c, t, e->stream);
    if (room == 0 && t->never_waits && may_lose(c, t)) {
        room = SUP_READ_BYTES_MAX;  // others hold it all: beyond the bound by one read
    }
    if (room == 0 || waits_for_client(t)) {
        s->paused = true;
        sup_push_stream(c, SUP_DO_PAUSE, t, e->stream, 0);
        return;
    }
    sup_push_stream(c, SUP_DO_READ, t, e->stream, room);
}

static void on_output(struct sup_core *c, const struct sup_event *e) {
    struct sup_stream *s = &e->task->out[e->stream];
    s->end += e->bytes;
    e->task->beside += e->beside;
    c->held += e->bytes + e->beside;
    if (s->stuck_since_ms != 0 && e->flag) {
        s->stuck_since_ms = 0;
        sup_resume(c, e->task, e->stream);
        sup_maybe_record(c, e->task);
    }
}

// There is no hole in the middle of a spool: what was before it goes, too, and makes room.
static void on_output_lost(struct sup_core *c, const struct sup_event *e) {
    struct sup_stream *s = &e->task->out[e->stream];
    c->held -= s->end - s->base;
    s->end += e->bytes;
    s->base = s->end;
    sup_push(c, SUP_DO_DROP, e->task);
}

static void cut(struct sup_core *c, struct sup_task *t, unsigned stream, const char *why) {
    struct sup_stream *s = &t->out[stream];
    char text[256];
    snprintf(text, sizeof text, "%s cut at byte %llu: %s", stream == 0 ? "stdout" : "stderr",
             (unsigned long long)s->end, why);
    sup_note(&t->result, text);
    s->cut = true;
    s->stuck_since_ms = 0;
    sup_push_stream(c, SUP_DO_CUT, t, stream, 0);
    sup_resume(c, t, stream);
    sup_maybe_record(c, t);
}

// The task goes on; its output waits in the pipe and in one read buffer.
static void on_spool_failed(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = e->task;
    struct sup_stream *s = &t->out[e->stream];
    if (s->stuck_since_ms == 0) {
        s->stuck_since_ms = c->now > 0 ? c->now : 1;
    }
    if (!s->paused && !s->eof) {
        s->paused = true;
        sup_push_stream(c, SUP_DO_PAUSE, t, e->stream, 0);
    }
    if (c->now >= s->stuck_since_ms + c->limits.stuck_ms) {
        cut(c, t, e->stream, e->text);
        return;
    }
    sup_set_timer(c, &t->timers.retry_at, RETRY_MS);
}

void sup_retry_spool(struct sup_core *c, struct sup_task *t) {
    for (unsigned i = 0; i < 2; i++) {
        if (t->out[i].stuck_since_ms != 0) {
            sup_push_stream(c, SUP_DO_RETRY, t, i, 0);
        }
    }
}

// Whether a client may be waiting for the end of the output before it ends the input. The pipes of
// a Docker operation are not the command's, and a terminal (never_waits) cannot be half closed.
static bool is_half_closed(const struct sup_task *t) {
    return t->unattended_ms > 0 && t->docker == 0 && !t->never_waits && !t->exited && !t->hung_up &&
           !t->not_started && t->why == SUP_WHY_NONE && !t->out[0].cut;
}

void sup_note_eof(struct sup_core *c, struct sup_task *t, unsigned stream) {
    if (stream == 0 && is_half_closed(t)) {
        sup_set_timer(c, &t->timers.close_at, SUP_CLOSE_MS);
    }
}

void sup_report_close(struct sup_core *c, struct sup_task *t) {
    t->stdout_closed = is_half_closed(t);
    if (t->stdout_closed && t->phase == SUP_RUNNING) {  // else the report of its start carries it
        sup_push(c, SUP_DO_REPORT, t);
    }
}

void sup_resume_waiting(struct sup_core *c) {
    struct sup_task *t = c->held >= c->limits.total_bytes_max ? TAILQ_FIRST(&c->tasks) : NULL;
    for (; t != NULL; t = TAILQ_NEXT(t, order)) {
        sup_resume(c, t, 0);
        sup_resume(c, t, 1);
    }
}

void sup_on_release(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = sup_core_find(c, e->id, e->attempt);
    if (t == NULL) {
        return;
    }
    bool changed = t->discard != e->discard;
    t->discard = e->discard;
    if (changed && t->phase == SUP_FORGOTTEN) {
        sup_keep_spool(c, t);
    }
    t->no_reader = e->flag;
    t->old_reader = e->old_link && !e->flag;
    for (unsigned i = 0; i < 2; i++) {
        t->out[i].released = e->offsets[i];
    }
    sup_resume(c, t, 0);
    sup_resume(c, t, 1);
    sup_resume_waiting(c);
}

void sup_on_output_event(struct sup_core *c, const struct sup_event *e) {
    switch (e->type) {
        case SUP_EV_READABLE:
            on_readable(c, e);
            break;
        case SUP_EV_OUTPUT:
            on_output(c, e);
            break;
        case SUP_EV_OUTPUT_LIMIT:
            on_output_limit(c, e);
            break;
        case SUP_EV_SPOOL_FAILED:
            on_spool_failed(c, e);
            break;
        case SUP_EV_OUTPUT_LOST:
            on_output_lost(c, e);
            break;
        default:
            break;
    }
}
