#include "tools/client/follow.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/json/wait.h"
#include "common/proto/gap.h"
#include "common/proto/messages.h"
#include "common/proto/output.h"
#include "common/proto/output_check.h"
#include "common/proto/reused_id.h"
#include "common/proto/waits.h"
#include "tools/client/tls_reason.h"

enum {
    STABLE_MS = 1000,  // a stream that lasted this long resets the backoff
    BACKOFF_MS = 50,
    REPORT_BYTES = 1024 * 1024,  // a quarter of what the node may send ahead
    ACK_SOON_MS = 2,             // for NL_OUTPUT_ACK_BYTES, once the output pauses
    ACK_LATE_MS = 200,           // for less
    BACKOFF_MS_MAX = 1000,
    NOTICE_MS = 1500,  // longer than a node takes to report the end of a wait
    NOTICE_AFTER_OUTPUT_MS = 10000,
    SHORT_WAIT_MS = 3000,  // a wait that is known to be shorter is not reported
};

// opening -> streaming -> (lost -> waiting -> opening)* -> over
struct nl_follow {
    struct nl_client *client;
    uint32_t token_version;
    struct nl_follow_options options;
    const struct nl_follow_events *events;
    void *user;
    struct nl_rpc_call *call;              // the stream; NULL between two
    char address[NL_CLIENT_ADDRESS_SIZE];  // of its node
    uv_timer_t retry, report, notice;
    uint64_t noticed;       // a bit for each kind of wait that on_wait has reported
    unsigned open_handles;  // timers not closed yet; frees at zero
    uint64_t backoff_ms;
    uint64_t received, reported;  // bytes of output on the current stream
    uint64_t last_output_ms;      // when output was last written, at first the start
    uint64_t last_word_ms;        // when a working stream was last lost, at first the start
    uint64_t opened_ms;           // when the current stream was started
    bool has_advanced;            // the current stream has delivered new output
    bool failed;                  // the next stream must avoid `address`
    bool resumes;                 // the next stream replaces one that worked
    bool heard;                   // something came on this stream
    bool tried;                   // there was a stream
    bool acks;                    // it reads the whole output, and so may acknowledge it
    uint64_t acked;               // the sum of both offsets
    bool stopping;
    uint64_t newer_ms;                     // creation time of a newer record with this id, or 0
    Nodelink__V1__GetRunRequest get_run;   // has an id while the call is open
    bool moving;                           // the stream was cancelled by nl_follow_move
    bool paused;                           // the current stream
    bool ended;                            // the event with `end` came
    bool over;                             // on_end was called
    Nodelink__V1__WatchTaskEvent *latest;  // owned: the last event that carried the task
    struct nl_client_error error;
    struct nl_output_check check;
};

static void on_closed_handle(uv_handle_t *handle) {
    struct nl_follow *f = handle->data;
    if (--f->open_handles == 0) {
        nl_rpc_message_free(f->latest != NULL ? &f->latest->base : NULL);
        nl_output_check_close(&f->check);
        free(f);
    }
}

static const Nodelink__V1__Task *task_of(const struct nl_follow *f) {
    return f->latest != NULL ? f->latest->task : NULL;
}

static void end(struct nl_follow *f, const struct nl_client_error *error) {
    f->over = true;
    f->events->on_end(f->user, error, task_of(f));
    uv_close((uv_handle_t *)&f->retry, on_closed_handle);
    uv_close((uv_handle_t *)&f->report, on_closed_handle);
    uv_close((uv_handle_t *)&f->notice, on_closed_handle);
}

// ---- waits -----------------------------------------------------------------

static uint64_t wait_bit(const Nodelink__V1__Wait *wait) {
    return (uint64_t)1 << ((unsigned)wait->kind % 64);
}

static void on_notice(uv_timer_t *timer) {
    struct nl_follow *f = timer->data;
    const Nodelink__V1__Wait *wait = task_of(f)->wait;
    char line[NL_WAIT_LINE_SIZE];
    // A reader that has paused its stream causes the wait itself, and cannot see that it has ended.
    if (!f->paused && !f->stopping) {
        f->noticed |= wait_bit(wait);
        f->events->on_wait(f->user, wait->kind, nl_wait_line(wait, line));
    }
}

static bool is_worth_a_notice(const Nodelink__V1__Task *task) {
    const Nodelink__V1__Wait *wait = task->wait;
    if (wait == NULL || (wait->until_ms != 0 && wait->until_ms < wait->since_ms + SHORT_WAIT_MS)) {
        return false;
    }
    // A command that has started continues without its agent's connection.
    return wait->kind != NL_WAIT(DISCONNECTED) ||
           task->state <= NODELINK__V1__TASK_STATE__TASK_DISPATCHED;
}

// Restarts the delay. Output after the report suggests that this client was the one that was
// behind, so the node then gets more time to report the end of the wait.
static void schedule_notice(struct nl_follow *f, bool after_output) {
    const Nodelink__V1__Task *task = task_of(f);
    if (f->events->on_wait == NULL || task == NULL || !is_worth_a_notice(task) ||
        (f->noticed & wait_bit(task->wait)) != 0) {
        uv_timer_stop(&f->notice);
        return;
    }
    bool needs_person = task->wait->kind == NL_WAIT(PAUSED) || task->wait->kind == NL_WAIT(HOLD);
    uint64_t delay_ms = after_output ? NOTICE_AFTER_OUTPUT_MS : NOTICE_MS;
    uv_update_time(nl_client_loop(f->client));  // writing the output may have blocked
    uv_timer_start(&f->notice, on_notice, needs_person ? 0 : delay_ms, 0);
}

// ---- events ----------------------------------------------------------------

static void gap(struct nl_follow *f, enum nl_stream stream, uint64_t to, const char *reason) {
    uint64_t from = f->options.offset[stream];
    if (to > from) {
        f->options.offset[stream] = to;
        f->events->on_gap(f->user, stream, from, to, reason);
    }
}

static void take_gap(struct nl_follow *f, const Nodelink__V1__WatchGap *said) {
    if (nl_gap_is_rest(said)) {
        f->check.reported = f->check.reported || nl_gap_is_damage(said->reason);
        for (int i = 0; i < NL_N_STREAMS; i++) {
            uint64_t at = f->options.offset[i];
            f->events->on_gap(f->user, (enum nl_stream)i, at, at, said->reason);
        }
        return;
    }
    gap(f, NL_STDOUT, said->stdout_to, said->reason);
    gap(f, NL_STDERR, said->stderr_to, said->reason);
}

// A node checks only what it has sent in a single stream.
static void check_digests(struct nl_follow *f) {
    const Nodelink__V1__Task *task = task_of(f);
    if (task == NULL || !task->has_result || task->attempt != f->options.attempt) {
        return;
    }
    nl_output_check_expect(&f->check, task->result);
    Nodelink__V1__WatchGap rest = NODELINK__V1__WATCH_GAP__INIT;
    rest.reason = (char *)nl_output_check_damage(&f->check);
    if (rest.reason != NULL) {
        take_gap(f, &rest);
    }
}

// A node may begin before the offset asked for (a stock agent's buffer): what is known is left
// out. It must not begin behind it without a gap; if it does, that is one.
static void output(struct nl_follow *f, enum nl_stream stream, uint64_t offset,
                   const ProtobufCBinaryData *data) {
    if (data->len == 0) {
        return;
    }
    gap(f, stream, offset, "not sent");
    uint64_t known = f->options.offset[stream] - offset;
    if (known >= data->len) {
        return;
    }
    const Nodelink__V1__Task *task = task_of(f);
    if (task != NULL && task->spec != NULL && !nl_output_is_streamed(task->spec)) {
        nl_output_check_add(&f->check, stream, offset + known, data->data + known,
                            data->len - known);
    }
    f->options.offset[stream] += data->len - known;
    f->events->on_output(f->user, stream, data->data + known, data->len - known);
    f->last_output_ms = nl_clock_mono_ms();
    f->has_advanced = true;
}

// Output, gaps and the end say of which attempt they are.
static void take_attempt(struct nl_follow *f, uint32_t attempt) {
    if (attempt <= f->options.attempt) {
        return;
    }
    bool first = f->options.attempt == 0;
    f->options.attempt = attempt;
    if (first) {
        return;
    }
    f->options.offset[NL_STDOUT] = f->options.offset[NL_STDERR] = f->acked = 0;
    nl_output_check_close(&f->check);
    if (f->events->on_attempt != NULL) {
        f->events->on_attempt(f->user, attempt);
    }
}

static void keep_task(struct nl_follow *f, Nodelink__V1__WatchTaskEvent *event) {
    if (f->latest != NULL && f->latest->task->attempt != event->task->attempt) {
        f->noticed = 0;
    }
    nl_rpc_message_free(f->latest != NULL ? &f->latest->base : NULL);
    f->latest = event;
    f->options.created_ms = event->task->created_ms;
    if (f->events->on_task != nullptr) {
        f->events->on_task(f->user, event->task);
    }
}

static uint64_t delivered(const struct nl_follow *f) {
    return f->options.offset[NL_STDOUT] + f->options.offset[NL_STDERR];
}

// The node stays at most one window ahead of these reports, which bounds this process's memory.
// The agent keeps the output that they have not acknowledged.
static void send_report(uv_timer_t *timer) {
    struct nl_follow *f = timer->data;
    Nodelink__V1__WatchTaskRequest report = NODELINK__V1__WATCH_TASK_REQUEST__INIT;
    Nodelink__V1__OutputAck ack = nl_output_ack(f->options.offset);
    report.stdout_offset = f->received;
    report.attempt = f->options.attempt;
    report.ack = f->acks ? &ack : NULL;
    uv_timer_stop(timer);
    int rv = f->call != NULL ? nl_rpc_call_send(f->call, &report.base) : NL_ECLOSED;
    if (rv == NL_OK) {
        f->reported = f->received;
        f->acked = delivered(f);
    } else if (rv == NL_EFULL) {
        uv_timer_start(timer, send_report, ACK_LATE_MS, 0);
    }
}

// The end of a stream waits for the last acknowledgement. The first output is often the only one,
// so it is acknowledged at once, while the result is still being stored.
static bool is_ack_urgent(const struct nl_follow *f) {
    const Nodelink__V1__Task *task = task_of(f);
    if (task == NULL || task->spec == NULL) {
        return false;
    }
    if (nl_output_is_streamed(task->spec)) {
        return f->acked == 0 || task->has_result;
    }
    return task->has_result && f->received >= NL_OUTPUT_ACK_BYTES;
}

static void report_progress(struct nl_follow *f) {
    if (f->ended || (!f->acks && !nl_client_has_large_windows(f->client))) {
        return;
    }
    uint64_t unacked = f->acks ? delivered(f) - f->acked : 0;
    if (f->received - f->reported >= REPORT_BYTES || (unacked > 0 && is_ack_urgent(f))) {
        send_report(&f->report);
    } else if (unacked >= NL_OUTPUT_ACK_BYTES) {
        uv_timer_start(&f->report, send_report, ACK_SOON_MS, 0);
    } else if (unacked > 0 && !uv_is_active((uv_handle_t *)&f->report)) {
        uv_timer_start(&f->report, send_report, ACK_LATE_MS, 0);
    }
}

static void on_message(struct nl_rpc_call *call, void *user, ProtobufCMessage *message) {
    struct nl_follow *f = user;
    Nodelink__V1__WatchTaskEvent *event = (Nodelink__V1__WatchTaskEvent *)message;
    if (event->task != NULL && f->options.created_ms != 0 &&
        nl_id_is_reused(f->options.created_ms, event->task->created_ms)) {
        f->newer_ms = event->task->created_ms;
        nl_rpc_call_cancel(call);
    }
    if (f->newer_ms != 0) {
        nl_rpc_message_free(message);
        return;
    }
    f->received += event->stdout.len + event->stderr.len;
    f->heard = true;
    if (event->header != NULL) {
        nl_client_saw_header(f->client, f->address, event->header);
    }
    if (event->task == NULL) {
        take_attempt(f, event->attempt);
    }
    if (event->gap != NULL) {
        take_gap(f, event->gap);
    }
    output(f, NL_STDOUT, event->stdout_offset, &event->stdout);
    output(f, NL_STDERR, event->stderr_offset, &event->stderr);
    if (event->stdout_closed && f->options.report_close) {
        f->events->on_stdout_closed(f->user);
    }
    if (event->totals != NULL && f->events->on_totals != NULL) {
        const uint64_t bytes[] = {event->totals->stdout_bytes, event->totals->stderr_bytes};
        f->events->on_totals(f->user, event->attempt, bytes);
    }
    bool is_output = event->task == NULL;
    f->ended |= event->end;
    if (event->task != NULL) {
        keep_task(f, event);
    } else {
        nl_rpc_message_free(message);
    }
    schedule_notice(f, is_output);
    report_progress(f);
}

// ---- the stream ------------------------------------------------------------

static void on_retry(uv_timer_t *timer);

static void go_on(struct nl_follow *f, enum nl_retry retry) {
    uint64_t now = nl_clock_mono_ms();
    if (f->heard) {
        f->last_word_ms = now;
    }
    // A node that accepts the stream and then ends it at once must not cause a tight loop.
    if (f->heard && (f->has_advanced || now - f->opened_ms >= STABLE_MS)) {
        f->backoff_ms = BACKOFF_MS;
    }
    // What there is now may be out of reach while every node answers: that is waited for only so
    // long, too. Following, it is the server who says when to stop waiting.
    uint64_t since_ms = f->options.no_follow ? f->last_output_ms : f->last_word_ms;
    if (now - since_ms >= f->options.patience_ms) {
        f->error.outcome = f->options.no_follow ? NL_CLIENT_FAILED : NL_CLIENT_UNKNOWN;
        if (f->error.unreachable && !f->error.dns_failed) {
            nl_tls_reason_add(nl_client_target(f->client), NULL, &f->error);
        }
        end(f, &f->error);
        return;
    }
    f->failed = retry == NL_RETRY_NEXT_NODE;
    if (f->failed) {
        nl_client_next(f->client, f->address);
    }
    bool worked = f->heard && f->backoff_ms == BACKOFF_MS;
    f->resumes = worked && !f->options.no_follow;
    if (worked && f->failed && f->events->on_moved != NULL) {
        f->events->on_moved(f->user, f->address, nl_client_address(f->client), f->error.text);
    }
    uv_timer_start(&f->retry, on_retry, f->error.retry_ms + f->backoff_ms, 0);
    f->backoff_ms = f->backoff_ms * 2 < BACKOFF_MS_MAX ? f->backoff_ms * 2 : BACKOFF_MS_MAX;
}

static const struct nl_client_error ID_REUSED = {
    .code = NL_RPC_NOT_FOUND, .outcome = NL_CLIENT_UNKNOWN, .text = NL_TASK_ID_REUSED};

static void on_run(void *user, const struct nl_client_error *error, ProtobufCMessage *message) {
    struct nl_follow *f = user;
    const Nodelink__V1__GetRunReply *reply = (const void *)message;
    bool same_run =
        error == NULL && !nl_id_is_reused(f->options.created_ms, reply->run->created_ms);
    nl_rpc_message_free(message);
    f->get_run.run_id = NULL;
    if (!same_run && !f->stopping) {
        end(f, &ID_REUSED);
        return;
    }
    f->options.created_ms = f->newer_ms;
    f->newer_ms = 0;
    uv_timer_start(&f->retry, on_retry, 0, 0);
}

// A restored run creates its lost tasks again, and their agents continue them. The newer record is
// therefore the same task if its run is older than the record that was lost.
static void check_newer_record(struct nl_follow *f) {
    const Nodelink__V1__Task *task = task_of(f);
    const char *run_id = f->options.run_id;
    if (run_id == NULL && task != NULL && task->spec != NULL) {
        run_id = task->spec->run;
    }
    nodelink__v1__get_run_request__init(&f->get_run);
    f->get_run.run_id = nl_message_text(run_id != NULL ? run_id : "");
    f->get_run.brief = true;
    const struct nl_client_call call = {
        .method = "GetRun", .request = &f->get_run.base, .timeout_ms = f->options.patience_ms};
    if (f->stopping || f->get_run.run_id[0] == '\0' ||
        nl_client_start(f->client, &call, on_run, f) != NL_OK) {
        f->get_run.run_id = NULL;
        end(f, &ID_REUSED);
    }
}

static void on_closed(struct nl_rpc_call *call, void *user, const struct nl_rpc_status *status) {
    struct nl_follow *f = user;
    f->call = NULL;
    uv_timer_stop(&f->notice);  // the next stream reports whether the task still waits
    if (f->newer_ms != 0) {
        check_newer_record(f);
        return;
    }
    if (f->ended || (f->options.no_follow && status->code == NL_RPC_OK)) {
        check_digests(f);
        end(f, NULL);
        return;
    }
    enum nl_retry retry =
        nl_client_stream_failed(f->client, call, status, f->address, f->token_version, &f->error);
    if (status->code == NL_RPC_OK) {
        snprintf(f->error.text, sizeof f->error.text, "%s closed the stream before the task ended",
                 f->address);
    }
    if (f->stopping) {
        f->error.code = NL_RPC_CANCELLED;
        end(f, &f->error);
    } else if (f->moving || retry == NL_RETRY_NEW_TOKEN) {
        uv_timer_start(&f->retry, on_retry, 0, 0);
    } else if (retry == NL_RETRY_STOP) {
        end(f, &f->error);
    } else {
        go_on(f, retry);
    }
}

static const struct nl_rpc_handler HANDLER = {.on_message = on_message, .on_closed = on_closed};

static int start_call(struct nl_follow *f) {
    Nodelink__V1__WatchTaskRequest request = NODELINK__V1__WATCH_TASK_REQUEST__INIT;
    request.task_id = (char *)f->options.task_id;
    request.output = f->options.output;
    request.no_follow = f->options.no_follow;
    request.report_close = f->options.report_close;
    request.reports_progress = nl_client_has_large_windows(f->client);
    request.stdout_offset = f->options.offset[NL_STDOUT];
    request.stderr_offset = f->options.offset[NL_STDERR];
    Nodelink__V1__OutputAck ack = nl_output_ack(f->options.offset);
    request.ack = f->acks ? &ack : NULL;
    f->acked = delivered(f);
    request.attempt = f->options.attempt;
    request.only_attempt = f->options.only_attempt;
    request.min_index = nl_client_index(f->client);
    // A resumed stream does not wait for a leader, which may be the node that has just failed. The
    // try after it does, so that a node that is cut off refuses the stream.
    request.stale = f->options.stale || f->resumes || (f->options.submitted && !f->tried);
    f->tried = true;
    f->token_version = nl_client_token_version(f->client);
    const struct nl_client_stream stream = {.method = "WatchTask",
                                            .handler = &HANDLER,
                                            .user = f,
                                            .avoid = f->failed ? f->address : NULL};
    int rc = nl_client_start_stream(f->client, &stream, &f->call);
    snprintf(f->address, sizeof f->address, "%s", nl_client_address(f->client));
    if (rc != NL_OK) {
        f->call = NULL;
        return rc;
    }
    rc = nl_rpc_call_send(f->call, &request.base);
    if (rc != NL_OK) {
        nl_rpc_call_cancel(f->call);  // on_closed goes on from here
    } else if (!request.reports_progress && request.ack == NULL) {
        nl_rpc_call_half_close(f->call);
    }
    return NL_OK;
}

static void open_stream(struct nl_follow *f) {
    f->heard = f->has_advanced = f->paused = f->moving = false;
    f->received = f->reported = 0;
    f->opened_ms = nl_clock_mono_ms();
    int rc = start_call(f);
    f->failed = f->resumes = false;
    if (rc != NL_OK) {
        f->error = (struct nl_client_error){.code = NL_RPC_INTERNAL, .outcome = NL_CLIENT_UNKNOWN};
        snprintf(f->error.text, sizeof f->error.text, "%s", nl_strerror(rc));
        end(f, &f->error);
    }
}

static void on_retry(uv_timer_t *timer) {
    struct nl_follow *f = timer->data;
    if (f->stopping) {
        f->error.code = NL_RPC_CANCELLED;
        end(f, &f->error);
        return;
    }
    open_stream(f);
}

// ---- life ------------------------------------------------------------------

int nl_follow_start(struct nl_client *client, const struct nl_follow_options *options,
                    const struct nl_follow_events *events, void *user, struct nl_follow **ret) {
    struct nl_follow *f = calloc(1, sizeof *f);
    if (f == NULL) {
        return NL_ENOMEM;
    }
    *f = (struct nl_follow){.client = client, .options = *options, .events = events, .user = user};
    f->backoff_ms = BACKOFF_MS;
    f->last_output_ms = nl_clock_mono_ms();
    f->last_word_ms = f->last_output_ms;
    uv_timer_init(nl_client_loop(client), &f->retry);
    f->retry.data = f;
    uv_timer_init(nl_client_loop(client), &f->report);
    f->report.data = f;
    uv_timer_init(nl_client_loop(client), &f->notice);
    f->notice.data = f;
    f->open_handles = 3;
    f->acks = options->output && delivered(f) == 0;
    uv_timer_start(&f->retry, on_retry, 0, 0);
    *ret = f;
    return NL_OK;
}

void nl_follow_pause(struct nl_follow *f, bool paused) {
    if (f != NULL && f->call != NULL && f->paused != paused) {
        f->paused = paused;
        (paused ? nl_rpc_call_pause : nl_rpc_call_resume)(f->call);
    }
}

void nl_follow_move(struct nl_follow *f) {
    if (f->call != NULL && strcmp(f->address, nl_client_address(f->client)) != 0) {
        f->moving = true;
        nl_rpc_call_cancel(f->call);
    }
}

void nl_follow_stop(struct nl_follow *f) {
    f->stopping = true;
    if (f->call != NULL) {
        nl_rpc_call_cancel(f->call);
    } else if (f->get_run.run_id != NULL) {
        nl_client_cancel(f->client, f);
    } else if (!f->over) {
        uv_timer_start(&f->retry, on_retry, 0, 0);
    }
}

const char *nl_follow_gap_text(char text[NL_GAP_TEXT], uint64_t from, uint64_t to,
                               const char *reason) {
    if (reason != NULL && nl_gap_is_withheld(reason)) {
        snprintf(text, NL_GAP_TEXT, "withheld from byte %" PRIu64 " on", from);
    } else if (to > from) {
        snprintf(text, NL_GAP_TEXT, "bytes %" PRIu64 " to %" PRIu64 " are gone", from, to);
    } else {
        snprintf(text, NL_GAP_TEXT,
                 "all from byte %" PRIu64 " on is no longer available, and its size is unknown",
                 from);
    }
    return text;
}
