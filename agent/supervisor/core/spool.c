// Bounds of the spool: what may be read now, what is dropped, who waits. Part of the core.
#include <stdio.h>

#include "agent/supervisor/core/internal.h"
#include "common/proto/output.h"

// Two windows, two send queues, and some to spare.
enum { ON_THE_WAY_BYTES = 16 << 20, SMALL_BOUND_BYTES = 64 << 20 };

// The driver splices this much into a window at once. Its plain reads are smaller.
enum { WINDOW_READ_BYTES_MAX = 4 * SUP_READ_BYTES_MAX };

// A recording is worth this much of the disk's reserve.
enum { RECORDING_BYTES = 4 << 20 };

// A shorter block is ordinary backpressure, and is not reported.
enum { REPORT_BLOCKED_MS = 2000 };

uint64_t sup_held_by(const struct sup_task *t) {
    uint64_t all = t->out[0].end - t->out[0].base + t->out[1].end - t->out[1].base;
    return all - sup_memory_of(t) + t->beside;
}

void sup_uncount(struct sup_core *c, const struct sup_task *t) {
    c->held -= sup_held_by(t);
    c->memory -= sup_memory_of(t);
}

void sup_count(struct sup_core *c, const struct sup_task *t) {
    c->held += sup_held_by(t);
    c->memory += sup_memory_of(t);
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

// A reader that has left may be suspended or offline, and resumes where it was. Streamed output is
// useless with a gap.
static bool is_unwatched(const struct sup_core *c, const struct sup_task *t) {
    return t->no_reader && !t->policy.streamed &&
           (!t->had_reader || c->now - t->reader_left_ms >= SUP_READER_AWAY_MS);
}

bool sup_may_lose(const struct sup_core *c, const struct sup_task *t) {
    return t->never_waits || (t->no_reader && c->limits.drop_unread) ||
           (c->limits.drop_unwatched && is_unwatched(c, t));
}

// Without acknowledgements, released bytes may still be on their way, and are lost if a node dies.
// The reader then requests them again. Small limits and a full spool have no room for that.
uint64_t sup_releasable(const struct sup_core *c, const struct sup_task *t, unsigned stream) {
    const struct sup_stream *s = &t->out[stream];
    bool has_room =
        c->limits.task_bytes_max >= SMALL_BOUND_BYTES && c->held < c->limits.total_bytes_max;
    uint64_t kept = has_room && !t->acknowledged ? ON_THE_WAY_BYTES : 0;
    return sup_excess(sup_min(s->released, s->end), kept);
}

void sup_drop_below(struct sup_core *c, struct sup_task *t, const uint64_t base[2]) {
    uint64_t held = c->held, memory = c->memory;
    sup_uncount(c, t);
    for (unsigned i = 0; i < 2; i++) {
        struct sup_stream *s = &t->out[i];
        if (t->phase < SUP_RECORDING) {
            t->result.dropped_bytes += sup_excess(base[i], sup_max(s->base, s->released));
        }
        s->base = sup_max(s->base, base[i]);
    }
    sup_count(c, t);
    if (c->memory < memory) {
        sup_push(c, SUP_DO_TRIM, t);
    }
    if (c->held < held) {
        sup_push(c, SUP_DO_DROP, t);
    }
}

// Drops a large piece, because each drop costs a durable journal record.
static void drop_oldest(struct sup_core *c, struct sup_task *t) {
    uint64_t want = sup_max(SUP_READ_BYTES_MAX, c->limits.task_bytes_max / 8), base[2];
    for (unsigned i = 0; i < 2; i++) {
        const struct sup_stream *s = &t->out[i];
        uint64_t upto = sup_may_lose(c, t) ? s->end : sup_releasable(c, t, i);
        upto = t->window != 0 ? sup_min(upto, s->window_from) : upto;
        base[i] = s->base + sup_min(sup_excess(upto, s->base), want);
        want -= base[i] - s->base;
    }
    sup_drop_below(c, t, base);
}

static void make_room(struct sup_core *c, struct sup_task *t) {
    sup_relieve_total(c, 0);
    if (sup_held_by(t) >= c->limits.task_bytes_max || c->held >= c->limits.total_bytes_max) {
        drop_oldest(c, t);
    }
    struct sup_task *other;
    TAILQ_FOREACH(other, &c->tasks, order) {
        if (c->held < c->limits.total_bytes_max) {
            return;
        }
        if (!other->policy.recorded || other->phase < SUP_FINISHED) {
            drop_oldest(c, other);
        }
    }
}

// Streams start in memory, and return there with their client. Other output moves there when the
// disk has only its reserve left.
static void choose_storage(struct sup_core *c, struct sup_task *t) {
    bool has_client = t->acknowledged && (t->unattended_ms > 0 ? t->attended : !t->no_reader);
    if (t->policy.streamed && (has_client || t->out[0].end + t->out[1].end == 0)) {
        sup_use_window(c, t);
    }
    if (t->window != 0 || (t->policy.recorded && sup_held_by(t) < RECORDING_BYTES)) {
        return;
    }
    sup_relieve_disk(c);
    if (c->held >= c->disk_max) {
        sup_use_window(c, t);
    }
}

static uint64_t find_room_on_disk(struct sup_core *c, struct sup_task *t, unsigned stream) {
    if (room_for(c, t, stream) == 0) {
        make_room(c, t);
    }
    uint64_t room = room_for(c, t, stream);
    if (room == 0 && t->never_waits && sup_may_lose(c, t)) {
        return SUP_READ_BYTES_MAX;  // others hold it all: beyond the bound by one read
    }
    return room;
}

static uint64_t find_room(struct sup_core *c, struct sup_task *t, unsigned stream) {
    const struct sup_stream *s = &t->out[stream];
    choose_storage(c, t);
    uint64_t room = t->window == 0 ? find_room_on_disk(c, t, stream) : 0;
    // Other tasks have used up the total limit. They must not block this one.
    if (room == 0 && sup_held_by(t) < sup_min(c->limits.task_bytes_max, c->held)) {
        sup_use_window(c, t);
    }
    if (t->window == 0) {
        return room;
    }
    uint64_t overshoot = sup_excess(s->overshoot_end, s->end);
    return sup_min(overshoot > 0 ? overshoot : sup_window_room(c, t), WINDOW_READ_BYTES_MAX);
}

void sup_report_wait(struct sup_core *c, struct sup_task *t, enum output_wait wait) {
    if (t->output_wait != wait && t->output_wait != WAIT_KILL) {
        t->output_wait = (uint16_t)wait;
        sup_push(c, SUP_DO_REPORT, t);
    }
}

static enum output_wait find_wait(const struct sup_core *c, const struct sup_task *t) {
    if (t->had_reader && !t->no_reader) {
        return WAIT_READER;
    }
    bool lacks_disk = t->window != 0 && !t->policy.streamed && !sup_disk_has_room(c, t);
    return lacks_disk ? WAIT_DISK : WAIT_LIMIT;
}

// The timer resumes the task's streams, so that on_readable decides again.
static void note_blocked(struct sup_core *c, struct sup_task *t) {
    if (t->blocked_since_ms == 0) {
        t->blocked_since_ms = c->now;
    }
    if (c->now - t->blocked_since_ms >= REPORT_BLOCKED_MS) {
        sup_report_wait(c, t, find_wait(c, t));
    }
    if (t->timers.window_at == 0) {
        sup_set_timer(c, &t->timers.window_at, BLOCKED_MS);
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
    uint64_t room = find_room(c, t, e->stream);
    if (room == 0 || waits_for_client(t)) {
        s->paused = true;
        s->held_back = t->exited;
        sup_push_stream(c, SUP_DO_PAUSE, t, e->stream, 0);
        note_blocked(c, t);
        return;
    }
    t->blocked_since_ms = 0;
    sup_report_wait(c, t, WAIT_NONE);
    sup_push_stream(c, SUP_DO_READ, t, e->stream, room);
}

static void on_output(struct sup_core *c, const struct sup_event *e) {
    struct sup_stream *s = &e->task->out[e->stream];
    sup_uncount(c, e->task);
    s->end += e->bytes;
    e->task->beside += e->beside;
    sup_count(c, e->task);
    if (s->stuck_since_ms != 0 && e->flag) {
        s->stuck_since_ms = 0;
        sup_resume(c, e->task, e->stream);
        sup_maybe_record(c, e->task);
    }
}

// There is no hole in the middle of a spool: what was before it goes, too, and makes room.
static void on_output_lost(struct sup_core *c, const struct sup_event *e) {
    struct sup_stream *s = &e->task->out[e->stream];
    uint64_t base[2] = {0, 0};
    sup_uncount(c, e->task);
    base[e->stream] = s->end += e->bytes;
    sup_count(c, e->task);
    sup_drop_below(c, e->task, base);
}

void sup_note_cut(struct sup_task *t, unsigned stream, const char *why) {
    char text[256];
    snprintf(text, sizeof text, "%s" NL_OUTPUT_CUT_AT "%llu: %s", stream == 0 ? "stdout" : "stderr",
             (unsigned long long)t->out[stream].end, why);
    sup_note(&t->result, text);
}

static void cut(struct sup_core *c, struct sup_task *t, unsigned stream, const char *why) {
    struct sup_stream *s = &t->out[stream];
    sup_note_cut(t, stream, why);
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
    bool was_discard = t->discard, was_used_up = sup_is_used_up(t);
    t->was_used_up = t->was_used_up || (was_used_up && t->phase >= SUP_FINISHED);
    t->discard = e->discard;
    t->acknowledged = e->acknowledged;
    t->had_reader = t->had_reader || !e->flag;
    if (e->flag && !t->no_reader) {
        t->reader_left_ms = c->now;
    }
    t->no_reader = e->flag;
    for (unsigned i = 0; i < 2; i++) {
        t->out[i].released = e->offsets[i];
    }
    bool changed = was_discard != t->discard || was_used_up != sup_is_used_up(t);
    if (changed && t->phase == SUP_FORGOTTEN) {
        sup_keep_spool(c, t);
    }
    sup_window_released(c, t);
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
        case SUP_EV_DISK:
            c->disk_max = sup_excess(c->held + e->bytes, e->beside);
            sup_relieve_disk(c);
            break;
        case SUP_EV_DISK_FAILED:
        case SUP_EV_SPILLED:
            sup_on_window_event(c, e);
            break;
        default:
            break;
    }
}
