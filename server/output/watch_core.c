#include "server/output/watch_core.h"

#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/failpoint.h"
#include "common/base/text.h"
#include "common/proto/gap.h"
#include "common/proto/output.h"

enum {
    RETRY_MS_MIN = 50,
    RETRY_MS_MAX = 1000,
    QUICK_RETRIES = 6,  // after an agent has moved; the first comes after 15 ms
    FAILURES_MAX = 30,  // in a row, of an ended task whose agent is there: about half a minute
};

void nl_watch_core_init(struct nl_watch_core *w, bool output, bool no_follow,
                        const uint64_t offset[2]) {
    *w = (struct nl_watch_core){
        .output = output, .no_follow = no_follow, .next = {offset[0], offset[1]}};
}

void nl_watch_core_verify(struct nl_watch_core *w) {
    w->verifies = true;
}

void nl_watch_core_close(struct nl_watch_core *w) {
    nl_output_check_close(&w->check);
}

// Explains why the cluster has no tail to offer instead.
static void set_missing_reason(struct nl_watch_core *w, const char *why) {
    bool explains = w->has_secret && !nl_gap_is_about_secret(why);
    nl_text_format(w->why, sizeof w->why, "%s%s",
                   explains ? NL_GAP_SECRET "only the host stored it: " : "", why);
}

static void set_gone(struct nl_watch_core *w, const char *why) {
    w->gone = true;
    set_missing_reason(w, why);
}

static bool is_withheld(const struct nl_watch_core *w) {
    return w->has_secret && !w->reads_secrets;
}

// Totals are promised with a digest, or when nothing was started; a stock agent that came back
// with a bare result knows neither.
static bool has_totals(const Nodelink__V1__TaskResult *result) {
    return result != NULL && (result->kind == NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED ||
                              (result->stdout_sha256.len == 32 && result->stderr_sha256.len == 32));
}

static uint64_t end_of(uint64_t offset, uint32_t size, const ProtobufCBinaryData *data) {
    return offset + (size != 0 ? size : data->len);
}

// Without totals (a stock agent that changed its node) the tail still says where the output ends.
static void look_at_result(struct nl_watch_core *w, const Nodelink__V1__TaskResult *result,
                           const Nodelink__V1__OutputTail *tail) {
    w->has_secret = w->has_secret || (result != NULL && result->secret_in_output);
    w->cut = nl_output_was_cut(result);
    if (result != NULL && w->cut) {
        w->cut_bytes[NL_STDOUT] = result->stdout_cut_bytes;
        w->cut_bytes[NL_STDERR] = result->stderr_cut_bytes;
    }
    nl_output_check_expect(&w->check, result);
    w->totals_known = has_totals(result);
    if (w->totals_known) {
        w->total[NL_STDOUT] = result->stdout_bytes;
        w->total[NL_STDERR] = result->stderr_bytes;
    } else if (result != NULL && tail != NULL) {
        w->totals_known = true;
        w->total[NL_STDOUT] = end_of(tail->stdout_offset, tail->stdout_size, &tail->stdout);
        w->total[NL_STDERR] = end_of(tail->stderr_offset, tail->stderr_size, &tail->stderr);
    }
}

static void look_at_tail(struct nl_watch_core *w, const Nodelink__V1__OutputTail *tail) {
    w->has_tail = w->totals_known && tail != NULL && !w->tail_bad;
    if (w->has_tail) {
        w->tail[NL_STDOUT] = tail->stdout_offset;
        w->tail[NL_STDERR] = tail->stderr_offset;
    }
}

// The attempt being read is the task's current one, or one that has not begun.
static void look_at_current(struct nl_watch_core *w, const struct nl_task *task) {
    bool begun = w->attempt == task->attempt;
    w->started = begun && task->state != NL_TASK_PENDING && task->state != NL_TASK_DISPATCHED;
    w->terminal = nl_task_is_terminal(task->state);
    // Cancelled without a result: its agent knew for sure that it had never begun.
    bool never_begun = task->state == NL_TASK_CANCELLED && task->result == NULL;
    w->never_sent = w->terminal && (!begun || task->dispatched_ms == 0 || never_begun);
    look_at_result(w, begun ? task->result : NULL, task->tail);
    look_at_tail(w, begun ? task->tail : NULL);
}

bool nl_watch_output_may_grow(const struct nl_task *task) {
    bool reported =
        task->result != NULL || (task->late_result != NULL && task->late_attempt == task->attempt);
    return !nl_task_is_terminal(task->state) ||
           (task->state == NL_TASK_FAILED && task->dispatched_ms != 0 && !reported);
}

void nl_watch_core_task(struct nl_watch_core *w, const struct nl_task *task, bool agent_lost) {
    bool was_terminal = w->terminal;
    // Private output has no digest, and the reader of a download checks each file itself.
    w->verifies = w->verifies && !nl_output_is_streamed(task->spec);
    w->attempt = w->attempt != 0 ? w->attempt : task->attempt;
    const Nodelink__V1__AttemptRecord *earlier = nl_task_earlier(task, w->attempt);
    if (earlier != NULL) {
        w->started = w->terminal = true;
        w->never_sent = false;
        look_at_result(w, earlier->result, NULL);
        look_at_tail(w, NULL);
    } else {
        look_at_current(w, task);
        // An orphan is read like a running task. Otherwise the reader would wait for its end.
        if (w->no_follow && !agent_lost && !w->never_sent && nl_watch_output_may_grow(task)) {
            w->terminal = false;
        }
    }
    w->followed = earlier != NULL && !w->only_attempt;
    if (!was_terminal && w->terminal) {
        w->complete = false;  // of what there was before; the totals decide now
        w->retry_at_ms = 0;
    }
    w->lost = agent_lost;
}

enum nl_watch_chunk nl_watch_core_chunk(struct nl_watch_core *w, int stream, uint64_t *offset,
                                        const uint8_t **data, size_t *len) {
    uint64_t next = w->next[stream];
    if (*offset > next) {
        return NL_WATCH_HOLE;
    }
    if (*offset + *len <= next) {
        return NL_WATCH_OLD;
    }
    size_t known = (size_t)(next - *offset);
    *offset = next;
    *data += known;
    *len -= known;
    w->next[stream] += *len;
    if (w->verifies) {
        nl_output_check_add(&w->check, (unsigned)stream, next, *data, *len);
    }
    bool first = w->failures > 0;  // since its source broke
    w->failures = 0;
    return first && NL_FAILPOINT("planted.chunk_dropped") ? NL_WATCH_OLD : NL_WATCH_NEW;
}

void nl_watch_core_opened(struct nl_watch_core *w) {
    w->open = true;
    w->away = w->complete = false;
}

static void retry_after(struct nl_watch_core *w, uint64_t now_ms, uint64_t delay_ms) {
    uint64_t most_ms = (uint64_t)RETRY_MS_MAX >> w->quick_retries;
    w->retry_at_ms = now_ms + (delay_ms < most_ms ? delay_ms : most_ms);
    if (w->quick_retries > 0) {
        w->quick_retries--;
    }
}

static void back_off(struct nl_watch_core *w, uint64_t now_ms) {
    uint32_t shift = w->failures < 5 ? w->failures : 5;
    w->failures++;
    retry_after(w, now_ms, (uint64_t)RETRY_MS_MIN << shift);
}

static void broken(struct nl_watch_core *w, uint64_t now_ms, const char *why) {
    back_off(w, now_ms);
    nl_text_format(w->why, sizeof w->why, "%s", why);
    if (w->terminal && w->failures >= FAILURES_MAX) {
        w->gone = true;
    }
}

void nl_watch_core_not_opened(struct nl_watch_core *w, uint64_t now_ms, int result) {
    if (result == NL_EGAP) {
        set_gone(w, "no node keeps this output of a stock agent");
    } else if (result == NL_EAGAIN) {
        // Its agent comes back with an event; a node that is a moment behind needs a second look.
        w->away = true;
        retry_after(w, now_ms, RETRY_MS_MAX);
        set_missing_reason(w, w->lost ? "the agent is lost, so its output is unavailable"
                                      : "the agent is not connected");
    } else {
        broken(w, now_ms, nl_strerror(result));
    }
}

static bool gap_to(struct nl_watch_core *w, const uint64_t base[2], struct nl_watch_gap *ret) {
    bool any = false;
    for (int i = 0; i < 2; i++) {
        ret->from[i] = w->next[i];
        ret->to[i] = base[i] > w->next[i] ? base[i] : w->next[i];
        any = any || ret->to[i] > ret->from[i];
        w->next[i] = ret->to[i];
    }
    return any;
}

static bool tail_follows(const struct nl_watch_core *w) {
    return w->terminal && w->has_tail && w->next[0] >= w->tail[0] && w->next[1] >= w->tail[1];
}

// The source has nothing below its base; the tail may.
static bool gap_of_source(struct nl_watch_core *w, const uint64_t base[2],
                          struct nl_watch_gap *ret) {
    uint64_t to[2];
    for (int i = 0; i < 2; i++) {
        bool kept = w->terminal && w->has_tail && w->tail[i] < base[i];
        to[i] = kept ? w->tail[i] : base[i];
    }
    return gap_to(w, to, ret);
}

bool nl_watch_core_ended(struct nl_watch_core *w, uint64_t now_ms, const struct nl_output_end *end,
                         struct nl_watch_gap *ret_gap) {
    w->open = false;
    switch (end->why) {
        case NL_OUTPUT_NOW:
        case NL_OUTPUT_COMPLETE:
            // What is there now is not all of a task that has ended meanwhile.
            w->complete = end->why == NL_OUTPUT_COMPLETE || !w->terminal;
            w->counted = true;
            memcpy(w->so, end->total, sizeof w->so);
            back_off(w, now_ms);  // should it not be all after all
            return false;
        case NL_OUTPUT_GONE:
            w->has_secret = w->has_secret || nl_gap_is_about_secret(end->message);
            set_gone(
                w, end->message[0] != '\0' ? end->message : "the agent no longer has this output");
            return false;
        case NL_OUTPUT_GAP:
            w->retry_at_ms = now_ms;
            if (gap_of_source(w, end->base, ret_gap)) {
                set_missing_reason(
                    w, end->message[0] != '\0' ? end->message : "older output was dropped");
                return true;
            }
            if (!tail_follows(w)) {
                broken(w, now_ms, "the source reported a gap that does not exist");
            }
            return false;
        case NL_OUTPUT_BROKEN:
            broken(w, now_ms, end->message);
            return false;
    }
    return false;
}

void nl_watch_core_agent_changed(struct nl_watch_core *w) {
    w->away = false;
    if (!w->gone) {
        w->retry_at_ms = 0;
    }
}

void nl_watch_core_agent_moved(struct nl_watch_core *w) {
    nl_watch_core_agent_changed(w);
    w->quick_retries = QUICK_RETRIES;
}

void nl_watch_core_abandoned(struct nl_watch_core *w) {
    w->open = false;
    w->retry_at_ms = 0;
}

static bool all_delivered(const struct nl_watch_core *w) {
    return w->totals_known && w->next[0] >= w->total[0] && w->next[1] >= w->total[1];
}

static enum nl_watch_todo next_closed(const struct nl_watch_core *w, uint64_t now_ms) {
    if (w->terminal && w->complete && !w->totals_known) {
        return NL_WATCH_END;
    }
    if (w->gone || (w->away && w->lost && w->terminal)) {
        return w->terminal || w->no_follow ? NL_WATCH_GAP_END : NL_WATCH_WAIT;
    }
    if (!w->started || (w->complete && !w->terminal)) {
        return w->no_follow ? NL_WATCH_END : NL_WATCH_WAIT;
    }
    if (w->away && w->no_follow) {
        return NL_WATCH_UNAVAILABLE;
    }
    return now_ms >= w->retry_at_ms ? NL_WATCH_OPEN : NL_WATCH_WAIT;
}

static enum nl_watch_todo next_of_attempt(const struct nl_watch_core *w, uint64_t now_ms) {
    if (!w->output) {
        return w->terminal || w->no_follow ? NL_WATCH_END : NL_WATCH_WAIT;
    }
    if (w->terminal && (w->never_sent || all_delivered(w))) {
        return NL_WATCH_END;
    }
    if (w->open) {
        return NL_WATCH_WAIT;
    }
    if (is_withheld(w) && !w->withheld_told) {
        return NL_WATCH_CUT;
    }
    if (is_withheld(w)) {
        return w->terminal || w->no_follow ? NL_WATCH_END : NL_WATCH_WAIT;
    }
    if (tail_follows(w)) {
        return NL_WATCH_TAIL;  // no need to ask the agent
    }
    enum nl_watch_todo todo = next_closed(w, now_ms);
    return todo == NL_WATCH_GAP_END && w->terminal && w->has_tail ? NL_WATCH_TAIL_GAP : todo;
}

bool nl_watch_core_needs_source(const struct nl_watch_core *w) {
    return next_of_attempt(w, UINT64_MAX) == NL_WATCH_OPEN;
}

enum nl_watch_todo nl_watch_core_next(const struct nl_watch_core *w, uint64_t now_ms) {
    enum nl_watch_todo todo = next_of_attempt(w, now_ms);
    if ((todo == NL_WATCH_END || todo == NL_WATCH_GAP_END) &&
        nl_output_check_damage(&w->check) != NULL) {
        return NL_WATCH_CUT;
    }
    if (todo == NL_WATCH_END && w->output && w->cut && !w->cut_told && !is_withheld(w)) {
        return NL_WATCH_CUT;
    }
    return todo == NL_WATCH_END && w->followed ? NL_WATCH_NEXT : todo;
}

void nl_watch_core_advance(struct nl_watch_core *w) {
    const uint64_t begin[2] = {0, 0};
    uint32_t attempt = w->attempt + 1;
    bool verifies = w->verifies, reads_secrets = w->reads_secrets;
    nl_watch_core_close(w);
    nl_watch_core_init(w, w->output, w->no_follow, begin);
    w->verifies = verifies;
    w->reads_secrets = reads_secrets;
    w->attempt = attempt;
}

void nl_watch_core_no_tail(struct nl_watch_core *w) {
    w->tail_bad = true;
    w->has_tail = false;
}

void nl_watch_core_to_tail(struct nl_watch_core *w, struct nl_watch_gap *ret) {
    gap_to(w, w->tail, ret);
}

void nl_watch_core_cut(struct nl_watch_core *w, struct nl_watch_gap *ret) {
    const char *damage = nl_output_check_damage(&w->check);
    if (damage != NULL) {
        *ret = (struct nl_watch_gap){{w->next[0], w->next[1]}, {w->next[0], w->next[1]}};
        w->check.reported = true;
        nl_text_format(w->why, sizeof w->why, "%s", damage);
        return;
    }
    if (is_withheld(w)) {
        *ret = (struct nl_watch_gap){{w->next[0], w->next[1]}, {w->next[0], w->next[1]}};
        w->withheld_told = true;
        set_gone(w, NL_GAP_WITHHELD);
        return;
    }
    for (int i = 0; i < 2; i++) {
        ret->from[i] = w->totals_known ? w->total[i] : w->next[i];
        ret->to[i] = ret->from[i] + w->cut_bytes[i];
        if (w->cut_bytes[i] == 0 && w->next[i] > ret->from[i]) {
            ret->from[i] = ret->to[i] = w->next[i];  // delivered from a lost supervisor's memory
        }
    }
    w->cut_told = true;
    snprintf(w->why, sizeof w->why, "the host could not store it; see nodelink task show");
}

void nl_watch_core_rest(const struct nl_watch_core *w, struct nl_watch_gap *ret) {
    for (int i = 0; i < 2; i++) {
        bool more = w->totals_known && w->total[i] > w->next[i];
        ret->from[i] = w->next[i];
        ret->to[i] = more ? w->total[i] : w->next[i];
    }
}

bool nl_watch_core_totals(const struct nl_watch_core *w, uint64_t ret[2]) {
    bool none = !w->started || w->never_sent;
    for (int i = 0; i < 2; i++) {
        ret[i] = w->totals_known ? w->total[i] : w->counted ? w->so[i] : 0;
    }
    return w->totals_known || w->counted || none;
}

uint64_t nl_watch_core_deadline(const struct nl_watch_core *w) {
    if (!w->output || w->gone || w->open) {
        return UINT64_MAX;
    }
    return w->started && !(w->complete && !w->terminal) ? w->retry_at_ms : UINT64_MAX;
}
