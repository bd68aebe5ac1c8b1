#include "agent/supervisor/core/internal.h"

// Moves a deadline `ms` earlier. The result is never 0, because 0 means no deadline.
static void move_deadline_earlier(uint64_t *deadline_ms, uint64_t ms) {
    if (*deadline_ms != 0) {
        *deadline_ms = *deadline_ms > ms ? *deadline_ms - ms : 1;
    }
}

// Makes a running timer fire no later than the deadline.
static void cap_timer_at_deadline(struct sup_core *c, uint64_t *timer, uint64_t deadline_ms) {
    if (deadline_ms != 0 && deadline_ms < *timer) {
        *timer = deadline_ms;
        c->next_tick = deadline_ms < c->next_tick ? deadline_ms : c->next_tick;
    }
}

void sup_core_slept(struct sup_core *c, uint64_t ms) {
    struct sup_task *t;
    TAILQ_FOREACH(t, &c->tasks, order) {
        if (t->phase < SUP_RECORDING) {
            move_deadline_earlier(&t->start_by_ms, ms);
            move_deadline_earlier(&t->finish_by_ms, ms);
            cap_timer_at_deadline(c, &t->timers.look_at, t->start_by_ms);
            cap_timer_at_deadline(c, &t->timers.timeout_at, t->finish_by_ms);
        }
    }
}
