// Handles a task with standard input whose client disconnects.
//
// Most such tasks are cancelled. A task of `nodelink ssh` only loses its pipes or its terminal, and
// runs until its main process exits. Its result is CANCELLED regardless of the exit code, because
// nobody received the rest of its output.
#include <stdio.h>

#include "agent/supervisor/core/internal.h"
#include "common/base/text.h"

// Returns true while processes still hold the task's output pipes open. Terminals (never_waits) are
// excluded, because a terminal closes when its session leader exits.
static bool waits_for_output_eof(const struct sup_task *t) {
    return t->hangs_up && !t->never_waits && !(t->out[0].eof && t->out[1].eof);
}

bool sup_is_undecided(const struct sup_task *t) {
    return t->why == SUP_WHY_NONE && (!t->exited || waits_for_output_eof(t));
}

void sup_on_attended(struct sup_core *c, struct sup_task *t, bool attended) {
    t->attended = attended;
    t->timers.alone_at = 0;
    if (!attended && (t->phase < SUP_DRAINING || waits_for_output_eof(t))) {
        sup_set_timer(c, &t->timers.alone_at, t->unattended_ms);
    }
}

void sup_client_left(struct sup_core *c, struct sup_task *t, const char *reason) {
    if (!t->hangs_up || t->pid == 0) {
        sup_cancel(c, t, reason);
    } else if (!t->hung_up && sup_is_undecided(t)) {
        t->hung_up = true;
        sup_note(&t->result, reason);
        sup_push(c, SUP_DO_HANG_UP, t);
    }
}

void sup_end_unattended(struct sup_core *c, struct sup_task *t) {
    char took[32], text[96];
    nl_text_duration(took, t->unattended_ms);
    snprintf(text, sizeof text, "no client was attached to its standard input for %s", took);
    sup_client_left(c, t, text);
}
