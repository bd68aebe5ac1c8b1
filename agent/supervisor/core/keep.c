// Decides how long the output of finished tasks is kept, and which output is deleted first. Part of
// the supervisor core.
#include <assert.h>

#include "agent/supervisor/core/internal.h"
#include "common/proto/output.h"

enum {
    // Extra space to free, so that the next read does not trigger another cleanup.
    SLACK_BYTES = 8 << 20,
    SMALL_BYTES = 1 << 20,   // deleting less does not help a full disk
    TAIL_BYTES = 256 << 10,  // the result may carry this much of the newest output
    CANCELLED_STREAM_MS = 60000,
    SPILL_MS = 30000,  // How long a finished task's output stays in memory, waiting for a reader.
};

// Retention priority of stored output. The lowest is deleted first.
enum worth { ORDINARY, FAILED, AWAITED, RECORDED };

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
        assert(c->spent_count > 0);
        c->spent_count--;
    } else if (t->phase == SUP_FORGOTTEN) {
        TAILQ_REMOVE(&c->forgotten, t, shelf);
        assert(c->forgotten_count > 0);
        c->forgotten_count--;
    }
}

void sup_spend(struct sup_core *c, struct sup_task *t) {
    sup_uncount(c, t);
    t->out[0].base = t->out[0].end;
    t->out[1].base = t->out[1].end;
    t->beside = t->window = 0;
    sup_unshelve(c, t);
    t->phase = SUP_SPENT;
    sup_shelve(c, t);
    sup_push(c, SUP_DO_DELETE_SPOOL, t);
    sup_set_timer(c, &t->timers.keep_at, c->limits.spent_ms);
}

// ---- time ------------------------------------------------------------------

bool sup_has_failed(const struct sup_task *t) {
    const struct sup_result *r = &t->result;
    return r->kind == SUP_KIND_EXITED ? r->exit_code != 0 : r->kind != SUP_KIND_CANCELLED;
}

static uint64_t count_unreleased_bytes(const struct sup_task *t) {
    return sup_excess(t->out[0].end, t->out[0].released) +
           sup_excess(t->out[1].end, t->out[1].released);
}

static uint64_t ms_since_finished(const struct sup_core *c, const struct sup_task *t) {
    return sup_excess(c->wall, t->result.finished_wall_ms);
}

bool sup_is_used_up(const struct sup_task *t) {
    if (t->discard && t->was_used_up) {
        return true;  // the output was already read completely; a later reader does not change that
    }
    return (t->discard || t->policy.streamed) && t->acknowledged && count_unreleased_bytes(t) == 0;
}

static uint64_t get_retention_ms(const struct sup_core *c, const struct sup_task *t) {
    uint64_t usual = c->limits.keep_ms;
    if (sup_is_used_up(t) || (t->policy.streamed && t->hung_up)) {
        return sup_min(usual, SUP_DISCARD_MS);
    }
    if (t->policy.streamed && t->unattended_ms > 0 && t->result.kind == SUP_KIND_CANCELLED) {
        return sup_min(usual, CANCELLED_STREAM_MS);
    }
    if (t->discard) {
        return sup_min(usual, SUP_READER_AWAY_MS);
    }
    uint64_t extended_ms =
        sup_max(t->result.keep_failed_ms, t->policy.recorded ? c->limits.recording_keep_ms : 0);
    return sup_max(usual, sup_excess(extended_ms, ms_since_finished(c, t)));
}

void sup_keep_spool(struct sup_core *c, struct sup_task *t) {
    sup_set_timer(c, &t->timers.keep_at, get_retention_ms(c, t));
}

// ---- space -----------------------------------------------------------------

static enum worth get_retention_priority(const struct sup_core *c, const struct sup_task *t) {
    if (t->policy.recorded) {
        return RECORDED;
    }
    bool unread = t->policy.streamed
                      ? count_unreleased_bytes(t) > 0
                      : t->had_reader && count_unreleased_bytes(t) >= NL_OUTPUT_ACK_BYTES;
    if (unread && ms_since_finished(c, t) < SUP_READER_AWAY_MS) {
        return AWAITED;
    }
    return t->result.keep_failed_ms > 0 ? FAILED : ORDINARY;
}

// Deletes spools with priority `worth` and at least `bytes_min` bytes, oldest first, until the
// total stored output is below `target`.
static void delete_spools(struct sup_core *c, enum worth worth, uint64_t bytes_min,
                          uint64_t target) {
    struct sup_task *t = TAILQ_FIRST(&c->forgotten);
    while (t != NULL && c->held >= target) {
        struct sup_task *next = TAILQ_NEXT(t, shelf);
        if (sup_held_by(t) >= bytes_min && get_retention_priority(c, t) == worth) {
            sup_spend(c, t);
        }
        t = next;
    }
}

void sup_relieve_total(struct sup_core *c, uint64_t bytes) {
    uint64_t target = sup_excess(c->limits.total_bytes_max, bytes);
    for (enum worth worth = ORDINARY; worth <= AWAITED; worth++) {
        delete_spools(c, worth, 1, target);
    }
    if (c->held < target) {
        return;
    }
    // Only recordings remain. Running tasks can't displace them from half of the spool.
    uint64_t recorded = 0;
    const struct sup_task *t;
    TAILQ_FOREACH(t, &c->forgotten, shelf) {
        recorded += sup_held_by(t);
    }
    uint64_t excess = sup_excess(recorded, c->limits.total_bytes_max / 2);
    delete_spools(c, RECORDED, 1, sup_max(target, c->held - excess + 1));
}

static void drop_delivered_output(struct sup_core *c, struct sup_task *t) {
    uint64_t base[2], gain = 0;
    for (unsigned i = 0; i < 2; i++) {
        const struct sup_stream *s = &t->out[i];
        uint64_t most = t->window != 0 ? s->window_from : sup_excess(s->end, TAIL_BYTES);
        base[i] = sup_min(sup_releasable(c, t, i), most);
        gain += sup_excess(base[i], s->base);
    }
    if (gain >= SMALL_BYTES) {
        sup_drop_below(c, t, base);
    }
}

// Frees disk space by deleting stored output. Output that a reader is waiting for is kept, because
// new output can use memory instead.
void sup_relieve_disk(struct sup_core *c) {
    if (c->held < c->disk_max || c->held == 0) {
        return;
    }
    uint64_t target = sup_excess(c->disk_max, SLACK_BYTES);
    struct sup_task *t;
    TAILQ_FOREACH(t, &c->tasks, order) {
        if (c->held >= target && t->result.keep_failed_ms == 0 && !t->policy.recorded) {
            drop_delivered_output(c, t);
        }
    }
    // Delete small outputs only if that can restore the disk's reserve of free space.
    uint64_t bytes_min = target > 0 ? 1 : SMALL_BYTES;
    delete_spools(c, ORDINARY, bytes_min, c->held >= c->disk_max ? target : UINT64_MAX);
    // Delete failures and recordings only if other programs have used part of that reserve.
    delete_spools(c, FAILED, SMALL_BYTES, c->disk_max + SMALL_BYTES);
    delete_spools(c, RECORDED, SMALL_BYTES, c->disk_max + SMALL_BYTES);
}

// Frees memory held by the output of finished tasks, so that running tasks have enough.
static void free_finished_memory(struct sup_core *c) {
    uint64_t memory = c->memory;
    for (enum worth worth = ORDINARY; worth <= RECORDED; worth++) {
        uint64_t target = worth >= AWAITED ? 2 * SUP_MEMORY_BYTES : SUP_MEMORY_BYTES / 2;
        struct sup_task *t = TAILQ_FIRST(&c->forgotten);
        while (t != NULL && memory > target) {
            struct sup_task *next = TAILQ_NEXT(t, shelf);
            if (t->window != 0 && get_retention_priority(c, t) == worth) {
                memory -= sup_memory_of(t);
                if (!sup_spill(c, t)) {
                    sup_spend(c, t);
                }
            }
            t = next;
        }
    }
}

// Deletes the output of one finished task when too many are kept. High-priority output is spared as
// long as it occupies at most half of the slots. Beyond that, recordings are deleted last.
static void evict_one_spool(struct sup_core *c) {
    struct sup_task *t = TAILQ_FIRST(&c->forgotten), *victim = t;
    for (unsigned i = 0; i < SUP_FORGOTTEN_MAX / 2 && get_retention_priority(c, t) != ORDINARY;
         i++) {
        t = TAILQ_NEXT(t, shelf);
        victim = victim->policy.recorded && !t->policy.recorded ? t : victim;
    }
    sup_spend(c, get_retention_priority(c, t) == ORDINARY ? t : victim);
}

void sup_on_forget(struct sup_core *c, const struct sup_event *e) {
    struct sup_task *t = sup_core_find(c, e->id, e->attempt);
    if (t == NULL || t->phase != SUP_FINISHED) {
        return;
    }
    if (t->out[0].end == 0 && t->out[1].end == 0) {
        sup_spend(c, t);  // nothing to keep for a reader
        return;
    }
    if (t->window != 0) {
        free_finished_memory(c);
        sup_set_timer(c, &t->timers.window_at, SPILL_MS);
    }
    t->phase = SUP_FORGOTTEN;
    sup_shelve(c, t);
    sup_keep_spool(c, t);
    sup_push(c, SUP_DO_JOURNAL_FORGOTTEN, t);
    sup_resume_waiting(c);
    if (c->forgotten_count > SUP_FORGOTTEN_MAX) {
        evict_one_spool(c);
    }
}
