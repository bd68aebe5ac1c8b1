#include "tools/run/rollout.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/reused_id.h"
#include "common/term/escape.h"
#include "tools/core/interrupt.h"

#define STATE(name) NODELINK__V1__RUN_STATE__RUN_##name
#define MARK(name) NODELINK__V1__RUN_MARK__RUN_##name

enum {
    // Polling is fast at first, for short runs, and slows down later.
    ASK_MS = 50,
    ASK_MS_MAX = 1000,
    SLOWER_AFTER_MS = 5000,
    CALL_MS = 3000,     // timeout of one polling call; polling then continues
    QUIET_MS = 500,     // poll beside a stream that has sent nothing for this long
    SILENCE_MS = 2000,  // warn after this long without an answer; longer than an election
};

void nl_run_roll_print(const struct nl_run_roll *roll, const struct nl_cli *cli) {
    json_t *object = json_pack("{s:s, s:s, s:b}", "outcome", "submitted", "run", roll->id,
                               "existed", (int)roll->existed);
    nl_output_result(cli, nl_run_replay_json(object, roll->replay), "%s\n", roll->id);
}

bool nl_run_roll_is_over(const struct nl_run_roll *roll) {
    return roll->gone || roll->run->finished_ms != 0;
}

bool nl_run_roll_is_ending(const struct nl_run_roll *roll) {
    return roll->run->state != STATE(GOES) && roll->run->state != STATE(PAUSED);
}

Nodelink__V1__RunMark nl_run_roll_mark(const struct nl_run_roll *roll, size_t job) {
    return job < roll->run->marks.len ? (Nodelink__V1__RunMark)roll->run->marks.data[job]
                                      : NODELINK__V1__RUN_MARK__RUN_WAITING;
}

struct nl_verdict nl_run_verdict_of_mark(Nodelink__V1__RunMark mark) {
    switch (mark) {
        case MARK(SUCCEEDED):
            return (struct nl_verdict){"completed", NL_EXIT_OK};
        case MARK(FAILED):
            return (struct nl_verdict){"failed", NL_EXIT_FAILED};
        case MARK(TIMED_OUT):
            return (struct nl_verdict){"timed_out", NL_EXIT_TIMED_OUT};
        case MARK(TAKEN_BACK):
            return (struct nl_verdict){"cancelled", NL_EXIT_FAILED};
        case MARK(UNREACHED):
        case MARK(SKIPPED):
            return (struct nl_verdict){"not_started", NL_EXIT_AGENT};
        default:
            return nl_verdict_of_task(NULL, false);
    }
}

const char *nl_run_roll_verdict(const struct nl_run_roll *roll, char *out, size_t size) {
    const Nodelink__V1__Run *run = roll->run;
    bool stopped = run->state == STATE(STOPPED);
    if (!stopped && run->state != STATE(CANCELLED)) {
        return NULL;
    }
    snprintf(out, size, "run %s was %s%s%s", roll->id, stopped ? "stopped" : "cancelled",
             run->reason[0] != '\0' ? ": " : "", run->reason);
    return out;
}

// Prints a message on stderr. It is escaped, because text from the cluster may come from other
// users.
__attribute__((format(printf, 2, 3))) static void print_notice(const struct nl_run_roll *roll,
                                                               const char *fmt, ...) {
    char text[1400];
    va_list args;
    va_start(args, fmt);
    nl_text_vformat(text, sizeof text, fmt, args);
    va_end(args);
    nl_run_many_clear(roll->many);
    fputs("nodelink: ", stderr);
    nl_print_escaped(stderr, text, 0);
    fputc('\n', stderr);
}

// Returns true for an authentication or permission error, which a retry cannot fix.
static bool is_access_denied(const struct nl_client_error *error) {
    return error->code == NL_RPC_UNAUTHENTICATED || error->code == NL_RPC_PERMISSION_DENIED;
}

// ---- cancelling --------------------------------------------------------------

static void on_cancelled(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    struct nl_run_roll *roll = user;
    nl_rpc_message_free(reply);
    roll->cancelling = false;
    roll->cancel_done = error == NULL;
    if (roll->stopped || nl_run_roll_is_over(roll)) {
        return;
    }
    if (error == NULL && roll->cancel_warned) {
        print_notice(roll, "run %s is cancelled now", roll->id);
    } else if (error != NULL && is_access_denied(error)) {
        roll->cancel_wanted = false;
        print_notice(roll, "run %s was not cancelled and continues: %s", roll->id, error->text);
        nl_run_many_abandon(roll->many);
    } else if (error != NULL && !roll->cancel_warned) {
        roll->cancel_warned = true;
        print_notice(roll, "run %s is not cancelled yet; trying again: %s", roll->id, error->text);
    }
}

bool nl_run_roll_is_cancelling(const struct nl_run_roll *roll) {
    return roll->cancel_wanted && !roll->cancel_done && !nl_run_roll_is_over(roll);
}

static void send_cancel(struct nl_run_roll *roll) {
    if (roll->cancelling || !nl_run_roll_is_cancelling(roll)) {
        return;
    }
    nodelink__v1__change_run_request__init(&roll->change);
    roll->change.run_id = roll->id;
    roll->change.verb = NODELINK__V1__RUN_CHANGE__VERB__CANCEL;
    roll->change.reason = (char *)"interrupted by the user";
    struct nl_client_call call = {.method = "ChangeRun",
                                  .request = &roll->change.base,
                                  .repeat = NL_CLIENT_IDEMPOTENT,
                                  .timeout_ms = CALL_MS,
                                  .at_once = true};
    roll->cancelling = nl_client_start(roll->many->client, &call, on_cancelled, roll) == NL_OK;
}

void nl_run_roll_cancel(struct nl_run_roll *roll) {
    roll->cancel_wanted = true;
    send_cancel(roll);
}

void nl_run_roll_report_leaving(const struct nl_run_roll *roll) {
    if (nl_run_roll_is_over(roll)) {
        return;
    }
    if (nl_run_roll_is_cancelling(roll)) {
        print_notice(
            roll,
            "run %s is not cancelled for certain and may continue; use nodelink run cancel %s",
            roll->id, roll->id);
    } else if (roll->many->leaving && roll->run->state != STATE(CANCELLED)) {
        print_notice(roll, "stopped watching; to cancel the run, use nodelink run cancel %s",
                     roll->id);
        if (roll->many->plan->foreign) {
            print_notice(roll, "run %s continues, because a signal cancels only your own runs",
                         roll->id);
        }
    }
    print_notice(roll, "to see how the run continues, use nodelink run follow %s", roll->id);
}

void nl_run_roll_leave(struct nl_run_roll *roll) {
    if (roll->many->plan->worker != NULL && nl_interrupt_was_hangup()) {
        nl_run_roll_cancel(roll);
        while (roll->cancelling && !roll->cancel_warned) {
            uv_run(nl_client_loop(roll->many->client), UV_RUN_ONCE);
        }
        if (roll->cancel_done) {
            return;
        }
    }
    nl_run_roll_report_leaving(roll);
}

// ---- progress ----------------------------------------------------------------

static bool has_started_hosts(const Nodelink__V1__Run *run) {
    for (size_t mark = 0; mark < run->n_counts; mark++) {
        if (mark != MARK(WAITING) && run->counts[mark] > 0) {
            return true;
        }
    }
    return false;
}

static void report_smaller_batch(struct nl_run_roll *roll) {
    const Nodelink__V1__Run *run = roll->run;
    if (run->reduced_from == 0 || roll->told_reduced || !nl_output_is_text(roll->many->cli)) {
        return;
    }
    roll->told_reduced = true;
    print_notice(roll,
                 "note: batches are smaller than planned, because other hosts of the service are "
                 "out of service; see nodelink unfinished list");
}

// Prints why the run is waiting, once each time a wait starts.
static void report_wait(struct nl_run_roll *roll) {
    const Nodelink__V1__Run *run = roll->run, *before = &roll->reported;
    char time[32], flag[32] = "";
    bool changed = before->state != run->state || before->batch != run->batch ||
                   before->pause != run->pause || before->held != run->held ||
                   before->resume_ms != run->resume_ms;
    report_smaller_batch(roll);
    roll->reported = *run;
    if (!changed || !nl_output_is_text(roll->many->cli) || run->finished_ms != 0) {
        return;
    }
    if (run->pause != 0) {
        snprintf(flag, sizeof flag, " --if-pause %u", run->pause);
    }
    if (run->held) {
        print_notice(roll,
                     "run %s is on hold after a restore; continue it with nodelink run resume %s%s",
                     roll->id, roll->id, flag);
    } else if (run->state == STATE(PAUSED)) {
        print_notice(roll,
                     "run %s is paused in batch %u; continue it with nodelink run resume %s%s",
                     roll->id, run->batch, roll->id, flag);
    } else if (run->resume_ms > nl_clock_wall_ms() + SILENCE_MS && !has_started_hosts(run)) {
        print_notice(roll, "the first batch starts at %s", nl_format_time(time, run->resume_ms));
    } else if (run->resume_ms > nl_clock_wall_ms() + SILENCE_MS) {
        print_notice(roll, "batch %u is done; the next one starts at %s", run->batch,
                     nl_format_time(time, run->resume_ms));
    }
}

static void on_stream_event(void *user, const Nodelink__V1__WatchRunEvent *event, bool first) {
    struct nl_run_roll *roll = user;
    roll->run = &roll->stream.run;
    roll->heard_ms = nl_clock_mono_ms();
    report_wait(roll);
    nl_run_results_take(roll->many, event->hosts, event->n_hosts);
    if (first) {
        nl_run_many_progress(roll->many);
    }
}

// The next poll finds out whether the run can still be followed, and reports it if not.
static void on_stream_closed(void *user) {
    struct nl_run_roll *roll = user;
    if (!roll->stopped) {
        nl_run_results_give_up(roll->many);
        nl_run_many_launch(roll->many);
    }
}

static void open_stream_if_due(struct nl_run_roll *roll) {
    const struct nl_run_many *m = roll->many;
    Nodelink__V1__WatchRunRequest request = NODELINK__V1__WATCH_RUN_REQUEST__INIT;
    uint8_t *received = nl_run_stream_is_due(&roll->stream) ? calloc(m->n / 8 + 1, 1) : NULL;
    if (received == NULL) {
        return;
    }
    for (size_t i = 0; i < m->n; i++) {
        if (!nl_run_results_needs(m, i)) {
            received[i / 8] |= (uint8_t)(1u << (i % 8));
            request.received = (ProtobufCBinaryData){i / 8 + 1, received};
        }
    }
    request.run_id = roll->id;
    // This client has just read the run, so the node need not ask the leader.
    request.min_index = nl_client_index(m->client);
    request.stale = true;
    request.tasks = request.output = m->results.wanted;
    request.with_plan = m->results.wanted && !nl_output_is_text(m->cli);  // for the tasks' specs
    roll->heard_ms = nl_clock_mono_ms();
    roll->stream.created_ms = roll->run->created_ms;
    nl_run_stream_open(&roll->stream, &request);
    free(received);
}

static void on_timer(uv_timer_t *timer);

static void schedule_next_poll(struct nl_run_roll *roll) {
    uint64_t age = nl_clock_mono_ms() - roll->begun_ms;
    uint64_t wait = age < SLOWER_AFTER_MS ? ASK_MS : age / 100;
    uv_timer_start(&roll->timer, on_timer, wait < ASK_MS_MAX ? wait : ASK_MS_MAX, 0);
}

// Handles a failed poll, and warns if the failures persist. Returns true if polling should
// continue.
static bool handle_poll_error(struct nl_run_roll *roll, const struct nl_client_error *error) {
    uint64_t patience_ms = roll->many->plan->options->patience_ms;
    uint64_t silent_ms = nl_clock_mono_ms() - roll->silent_since_ms;
    roll->gone = error->code == NL_RPC_NOT_FOUND;
    if (roll->gone || is_access_denied(error) || silent_ms >= patience_ms) {
        print_notice(roll, "cannot follow run %s any longer: %s", roll->id, error->text);
        return false;
    }
    if (silent_ms >= SILENCE_MS && !roll->silence_warned) {
        roll->silence_warned = true;
        nl_run_many_clear(roll->many);
        nl_client_remark(error, patience_ms - silent_ms);
    }
    return true;
}

// An open stream remains the source of the run's state, unless another node has newer news.
static void take_poll_reply(struct nl_run_roll *roll, ProtobufCMessage *message) {
    const Nodelink__V1__GetRunReply *reply = (const void *)message;
    bool is_current = reply->header == NULL || reply->header->index >= roll->stream.index;
    if (is_current && reply->run->version > roll->run->version &&
        strcmp(roll->stream.address, nl_client_address(roll->many->client)) != 0) {
        nl_run_stream_drop(&roll->stream);
    }
    if (!is_current || nl_run_stream_is_open(&roll->stream)) {
        nl_rpc_message_free(message);
        return;
    }
    roll->run = reply->run;
    report_wait(roll);
    nl_rpc_message_free(roll->reply);
    roll->reply = message;
    open_stream_if_due(roll);
    nl_run_many_progress(roll->many);
}

static bool is_another_run(const struct nl_run_roll *roll, const Nodelink__V1__GetRunReply *reply) {
    return nl_id_is_reused(roll->run->created_ms, reply->run->created_ms);
}

static void on_reply(void *user, const struct nl_client_error *error, ProtobufCMessage *reply) {
    struct nl_run_roll *roll = user;
    if (roll->stopped || roll->many->left) {
        nl_rpc_message_free(reply);
        return;
    }
    static const struct nl_client_error REUSED = {.code = NL_RPC_NOT_FOUND,
                                                  .text = NL_RUN_ID_REUSED};
    if (error == NULL && is_another_run(roll, (const void *)reply)) {
        nl_rpc_message_free(reply);
        error = &REUSED;
    }
    if (error != NULL && !nl_run_roll_is_over(roll) && !handle_poll_error(roll, error)) {
        nl_run_many_abandon(roll->many);
        return;
    }
    if (error == NULL) {
        roll->heard_ms = nl_clock_mono_ms();
        roll->silent_since_ms = 0;
        roll->silence_warned = false;
        take_poll_reply(roll, reply);
    }
    schedule_next_poll(roll);
}

static void poll_run(struct nl_run_roll *roll) {
    uint64_t patience_ms = roll->many->plan->options->patience_ms;
    struct nl_client_call call = {.method = "GetRun",
                                  .request = &roll->ask.base,
                                  .timeout_ms = patience_ms < CALL_MS ? patience_ms : CALL_MS};
    roll->silent_since_ms = roll->silent_since_ms != 0 ? roll->silent_since_ms : nl_clock_mono_ms();
    if (nl_client_start(roll->many->client, &call, on_reply, roll) != NL_OK) {
        schedule_next_poll(roll);
    }
}

// A stream is also quiet if the cluster has lost its quorum, which only a poll reveals at once.
static void on_timer(uv_timer_t *timer) {
    struct nl_run_roll *roll = timer->data;
    bool quiet = nl_clock_mono_ms() - roll->heard_ms >= QUIET_MS || roll->silent_since_ms != 0;
    if (roll->many->left) {
        return;
    }
    send_cancel(roll);
    if (nl_run_roll_is_over(roll)) {
        open_stream_if_due(roll);  // for the remaining results
        schedule_next_poll(roll);
    } else if (quiet || !nl_run_stream_is_open(&roll->stream)) {
        poll_run(roll);
    } else {
        schedule_next_poll(roll);
    }
}

void nl_run_roll_watch(struct nl_run_roll *roll) {
    nodelink__v1__get_run_request__init(&roll->ask);
    roll->ask.run_id = roll->id;
    roll->ask.brief = true;
    uv_timer_init(nl_client_loop(roll->many->client), &roll->timer);
    roll->timer.data = roll;
    roll->begun_ms = nl_clock_mono_ms();
    roll->stream = (struct nl_run_stream){.client = roll->many->client,
                                          .n_hosts = roll->many->n,
                                          .on_event = on_stream_event,
                                          .on_closed = on_stream_closed,
                                          .user = roll};
    report_wait(roll);
    open_stream_if_due(roll);
    schedule_next_poll(roll);
}

void nl_run_roll_unwatch(struct nl_run_roll *roll) {
    roll->stopped = true;
    nl_run_stream_drop(&roll->stream);
    uv_close((uv_handle_t *)&roll->timer, NULL);
}
