// Recovers from the engine's log the output that a container wrote while the agent was detached.
#include <stdio.h>
#include <string.h>

#include "agent/docker/op_internal.h"

// Requests the container's log. Output that was already forwarded is skipped by length if the log
// is complete, and otherwise by time.
static void read_log(struct dk_op *op, bool follow) {
    op->step = follow ? STEP_FOLLOW : STEP_FINAL;
    dk_request(op, DK_STREAM, DK_SINK_MUX, "GET", NULL,
               "/containers/%s/logs?stdout=1&stderr=1&follow=%d", op->id, follow);
    if (op->log_cut) {
        dk_since_last(op);
    } else {
        dk_from_start(op);
    }
}

void dk_find_rest(struct dk_op *op, bool follow) {
    op->gap = true;
    // With any kind of log, an engine that was killed loses the output that it had not logged yet,
    // so the log must then be measured first.
    if ((!op->container.log_bounded && !op->engine_lost) || op->log_cut) {
        read_log(op, follow);
        return;
    }
    op->step = STEP_MEASURE;
    op->follow = follow;
    // Measure the log only up to the last forwarded byte. Later output would hide a truncation.
    dk_request(op, DK_STREAM, DK_SINK_COUNT, "GET", NULL,
               "/containers/%s/logs?stdout=1&stderr=1&follow=0", op->id);
    dk_until_last(op);
}

bool dk_measured(struct dk_op *op, const struct dk_event *e) {
    op->log_closed = e->status >= 400;
    // A log that lacks the last line counts as truncated only if the engine died. Otherwise the
    // line will still arrive.
    op->log_cut =
        !op->log_closed && (e->log == DK_LOG_CUT || (e->log == DK_LOG_BEHIND && op->engine_lost));
    if (!op->log_closed) {
        read_log(op, op->follow);
    } else if (op->follow) {
        // The log cannot be read, so attach to the container to receive at least its future output.
        op->step = STEP_FOLLOW;
        dk_request(op, DK_STREAM, DK_SINK_MUX, "POST", NULL,
                   "/containers/%s/attach?stream=1&stdout=1&stderr=1", op->id);
    }
    return !op->log_closed || op->follow;
}

void dk_say_what_is_missing(struct dk_op *op) {
    const char *what = op->log_closed ? "output written while the agent was not reading is lost: "
                                        "the container's log driver does not support reading"
                       : op->log_cut
                           ? "some output written while the agent was not reading may be missing: "
                             "the container's log no longer contains all earlier output"
                           : "";
    size_t len = strlen(op->reason);
    snprintf(op->reason + len, sizeof op->reason - len, "%s%s",
             len > 0 && what[0] != '\0' ? "; " : "", what);
}
