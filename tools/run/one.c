// `run AGENT`: submit, follow, pass everything through.
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/host_shutdown.h"
#include "common/base/text.h"
#include "common/proto/waits.h"
#include "common/term/escape.h"
#include "tools/client/follow.h"
#include "tools/client/owner_node.h"
#include "tools/core/interrupt.h"
#include "tools/core/verdict.h"
#include "tools/core/warnings.h"
#include "tools/core/write.h"
#include "tools/run/disconnected.h"
#include "tools/run/held_back.h"
#include "tools/run/json_output.h"
#include "tools/run/run.h"
#include "tools/run/submit.h"
#include "tools/select/agents.h"
#include "tools/task/cancel.h"
#include "tools/terminal/console.h"

enum { CANCEL_MS = 10000, LINGER_MS = 2000, WHAT_MAX = 320 };

// submitting -> (detached: over) -> following -> over
struct session {
    struct nl_cli *cli;
    const struct nl_run_plan *plan;
    const char *agent;
    const char *task_id;
    char made_id[NL_TASK_ID_SIZE];
    struct nl_client *client;
    struct nl_follow *follow;    // NULL before and after
    struct nl_console *console;  // who is at its standard input; or NULL
    Nodelink__V1__SubmitTaskRequest submit;
    Nodelink__V1__TaskSpec spec;
    Nodelink__V1__CancelTaskRequest cancel;
    struct nl_run_disconnected away;
    struct nl_run_take_back back;
    uv_timer_t linger;
    bool lingering;  // after a hangup, until the end of the input or a cancel has gone out
    struct nl_buf captured[NL_N_STREAMS];  // with -o json
    uint64_t bytes[NL_N_STREAMS];
    Nodelink__V1__TaskState state;  // as last told
    bool accepted, existed;
    struct nl_run_replay replay;
    bool turned;    // submitted again: submit_turned()
    bool no_agent;  // of this name
    bool cancel_wanted, cancel_sent;
    bool cancel_overdue;  // the user was told that the cancel is being repeated
    bool hanging_up;      // instead of a cancel; the agent has not answered yet
    bool reader_gone;     // nobody reads our stdout any more
    bool gaps;
    uint64_t missing;                // bytes in the gaps whose size is known
    bool left;                       // Ctrl-C twice
    bool stopped_watching;           // Ctrl-C left a replayed task alone
    bool detached;                   // it goes on, as its user wants
    struct nl_client_error refusal;  // why `attach` was refused; code NL_RPC_OK: it was not
    char input_error[WHAT_MAX];      // why the input was refused before the start; or ""
    bool exited;                     // the command did so by itself, and all its output has arrived
    bool over;
    int exit_code;
};

// Remarks belong to a person; a script's stderr carries the command's bytes only.
static bool remarks(const struct session *s) {
    return nl_output_is_text(s->cli) && isatty(STDERR_FILENO) == 1;
}

// ---- cancel ----------------------------------------------------------------

static void start_cancel(struct session *s, uint64_t delay_ms);

static void report_cancel(const struct session *s, const char *state, const char *detail) {
    if (nl_output_is_text(s->cli)) {
        nl_console_say(s->console, "task %s %s%s", s->task_id, state, detail);
    } else {
        nl_output_notice(s->cli, "task %s %s%s", s->task_id, state, detail);
    }
}

static void on_cancel_reply(void *user, const struct nl_client_error *error,
                            ProtobufCMessage *reply) {
    struct session *s = user;
    nl_rpc_message_free(reply);
    if (s->over || s->left) {
        return;
    }
    bool repeats = error != NULL && nl_client_retry(error, false) != NL_RETRY_STOP;
    if (repeats) {
        start_cancel(s, NL_CLIENT_CANCEL_AGAIN_MS);
    }
    if (repeats && !s->cancel_overdue) {
        report_cancel(s, "is not cancelled yet; trying again: ", error->text);
    } else if (error != NULL && !repeats) {
        nl_cli_fail_call(s->cli, error, "cancel the task");
    } else if (error == NULL && s->cancel_overdue) {
        report_cancel(s, "is being cancelled now", "");
    }
    s->cancel_overdue = repeats;
}

static void start_cancel(struct session *s, uint64_t delay_ms) {
    const char *reason =
        s->reader_gone ? "its output is no longer being read" : "interrupted by the user";
    struct nl_client_call call = nl_cancel_call(&s->cancel, s->task_id, reason);
    call.timeout_ms = CANCEL_MS;
    call.delay_ms = delay_ms;
    call.at_once = true;
    nl_client_start(s->client, &call, on_cancel_reply, s);
}

static void send_cancel(struct session *s) {
    if (s->accepted && !s->cancel_sent) {
        s->cancel_sent = true;
        start_cancel(s, 0);
    }
}

static void on_lingered(uv_timer_t *timer);

static void want_cancel(struct session *s) {
    if (s->plan->hangs_up && !s->cancel_wanted &&
        s->state != NODELINK__V1__TASK_STATE__TASK_PENDING && nl_console_hang_up(s->console)) {
        s->hanging_up = true;
        uv_update_time(s->linger.loop);
        uv_timer_start(&s->linger, on_lingered, LINGER_MS, 0);
    }
    s->cancel_wanted = true;
    nl_console_hush(s->console);
    if (!s->hanging_up) {
        send_cancel(s);
    }
}

// Its client goes, the session stays.
static void detach(struct session *s) {
    s->left = s->detached = true;
    nl_follow_stop(s->follow);
}

void nl_run_transfer_cancel(struct nl_run_transfer *transfer) {
    if (transfer->session != NULL) {
        want_cancel(transfer->session);
    }
}

static void leave(struct session *s) {
    s->left = true;
    if (s->follow != NULL) {
        nl_follow_stop(s->follow);
    } else {
        s->over = true;
    }
}

static void finish_hangup(void *user) {
    struct session *s = user;
    if (s->hanging_up && nl_console_can_hang_up(s->console)) {
        leave(s);
    } else if (s->hanging_up) {
        s->hanging_up = false;
        send_cancel(s);
        uv_timer_start(&s->linger, on_lingered, LINGER_MS, 0);
    }
}

static void on_lingered(uv_timer_t *timer) {
    struct session *s = timer->data;
    if (s->hanging_up) {
        finish_hangup(s);
    } else {
        leave(s);
    }
}

// After a signal or the loss of the user's terminal.
static void leave_terminal(struct session *s) {
    if (s->plan->hangs_up && nl_console_can_hang_up(s->console)) {
        want_cancel(s);
    } else {
        detach(s);
    }
}

// A hangup leaves a task running, but not waiting for input that will never come. An end of file
// that came with the signal may be that of a killed producer, so it cancels the task instead.
static bool linger_after_hangup(struct session *s) {
    enum nl_console_input input = nl_console_input(s->console);
    if (s->cancel_wanted || s->lingering || (input == NL_INPUT_OPEN && !s->plan->is_stream)) {
        return false;
    }
    if (input == NL_INPUT_BROKEN || s->plan->is_stream) {
        want_cancel(s);
    }
    s->lingering = true;
    uv_timer_start(&s->linger, on_lingered, LINGER_MS, 0);
    return true;
}

// Ctrl-C at a terminal does not cancel the task of an earlier command, unless it is an orphan or a
// copy that this client has taken over.
static bool stop_watching(struct session *s) {
    if (s->follow != NULL && !s->cancel_sent && nl_interrupt_was_ctrl_c() && s->replay.replayed &&
        !s->away.orphan && s->plan->transfer == NULL) {
        s->stopped_watching = true;
        leave(s);
    }
    return s->stopped_watching;
}

static void on_interrupt(void *user, unsigned count) {
    struct session *s = user;
    if (stop_watching(s)) {
        return;
    }
    if (s->plan->is_stream) {
        // An interrupted rsync kills its remote shell with SIGUSR1, which would abandon the task.
        signal(SIGUSR1, SIG_IGN);
    }
    // With redirected input the terminal is not raw, so Ctrl-C arrives here and not at the remote
    // program. It cancels a session that this command started.
    bool cancels = nl_interrupt_was_ctrl_c() && s->plan->existing == NULL && !s->plan->hangs_up;
    if (s->console != NULL && s->plan->spec.terminal != NULL && s->follow != NULL && !cancels) {
        leave_terminal(s);
        return;
    }
    if (s->hanging_up) {
        return;
    }
    if (count == 1) {
        want_cancel(s);  // first: stderr may be stuck, too
        if (!s->plan->is_stream) {
            nl_output_note(
                s->cli,
                "nodelink: cancelling task %s; press Ctrl-C again to exit without waiting\n",
                s->task_id);
        }
    } else if (!linger_after_hangup(s)) {
        leave(s);
    }
    nl_follow_pause(s->follow, false);
}

// ---- standard input --------------------------------------------------------

static void on_order(void *user, enum nl_escape_order order) {
    struct session *s = user;
    if (s->follow == NULL || s->left) {
        return;
    }
    if (order == NL_ESCAPE_DETACH || s->plan->watch) {
        detach(s);
    } else if (order == NL_ESCAPE_GONE) {
        leave_terminal(s);
    } else if (s->cancel_sent || s->hanging_up) {
        leave(s);  // it was asked to end, and nobody answers
    } else {
        nl_console_say(s->console, "ending session %s; type ~. again to exit without waiting",
                       s->task_id);
        want_cancel(s);
    }
}

static void say_input_error(const struct session *s, const char *why) {
    nl_console_say(s->console, "standard input of task %s: %s", s->task_id, why);
}

// What it was to read isn't there: it must not go on without.
static void on_refused(void *user, const char *why) {
    struct session *s = user;
    if (s->plan->existing != NULL && s->follow != NULL &&
        nl_console_refusal(s->console) != NL_RPC_OK) {
        s->refusal.code = nl_console_refusal(s->console);
        snprintf(s->refusal.text, sizeof s->refusal.text, "%s", why);
        leave(s);
        return;
    }
    // An agent that refuses a task also refuses its input, and the task's reason is the useful one.
    if (s->plan->existing == NULL && s->state != NODELINK__V1__TASK_STATE__TASK_RUNNING) {
        snprintf(s->input_error, sizeof s->input_error, "%s", why);
    } else {
        say_input_error(s, why);
    }
    if (s->plan->existing == NULL) {
        want_cancel(s);
    } else if (s->follow != NULL) {
        leave(s);
    }
}

static int open_console(struct session *s) {
    static const struct nl_console_events events = {
        .on_order = on_order, .on_refused = on_refused, .on_closed = finish_hangup};
    const Nodelink__V1__TaskSpec *spec = &s->plan->spec;
    if ((!spec->input || spec->upload[0] != '\0') && spec->terminal == NULL) {
        return NL_OK;
    }
    struct nl_console_options options = {
        .task_id = s->task_id,
        .agent = s->agent,
        .terminal = spec->terminal != NULL,
        .watch = s->plan->watch,
        .redraw = s->plan->existing != NULL,
        .offset = s->plan->existing != NULL ? s->plan->existing->offset[NL_STDOUT] : 0,
        .modes = s->plan->modes.data,
        .modes_len = s->plan->modes.len,
        .escape = s->plan->escape,
        .record = s->plan->options->record,
        .read = s->plan->read,
        .read_user = s->plan->read_user,
        .prefix = s->plan->input_prefix,
    };
    int rv = nl_console_open(s->client, &options, &events, s, &s->console);
    if (s->plan->transfer != NULL) {
        s->plan->transfer->console = s->console;
    }
    return rv;
}

static void end_transfer(const struct session *s) {
    struct nl_run_transfer *t = s->plan->transfer;
    if (t != NULL) {
        t->console = NULL;
        t->follow = NULL;
        t->session = NULL;
    }
    if (t != NULL && t->on_end != NULL) {
        t->on_end(t->user);
    }
}

static void close_console(struct session *s) {
    end_transfer(s);
    nl_console_close(s->console);
    s->console = NULL;
}

// ---- output ----------------------------------------------------------------

static void write_failed(struct session *s, int rc) {
    if (rc == NL_ECANCELED) {
        nl_interrupt_tell();
    } else if (!s->reader_gone) {
        s->reader_gone = true;
        if (s->plan->foreign || s->plan->watch) {
            detach(s);
        } else {
            want_cancel(s);
        }
    }
}

// What was missed is not there either, and the task must not go on for nobody.
static void take(struct session *s, const uint8_t *data, size_t len) {
    struct nl_run_transfer *t = s->plan->transfer;
    if (t->write(t->user, data, len) != NL_OK) {
        s->reader_gone = s->reader_gone || nl_interrupt_count() == 0;
        want_cancel(s);
    }
}

static void show(struct session *s, enum nl_stream stream, const uint8_t *data, size_t len) {
    s->bytes[stream] += len;
    if (s->plan->transfer != NULL && stream == NL_STDOUT) {
        take(s, data, s->plan->is_stream && s->cancel_wanted ? 0 : len);
        return;
    }
    if (s->console != NULL) {
        nl_console_output(s->console, data, len);
    }
    if (!nl_output_is_text(s->cli) && s->plan->transfer == NULL) {
        struct nl_buf *to = &s->captured[stream];
        size_t room = nl_run_json_output_max(s->plan, stream) - to->len;
        nl_buf_append(to, data, len < room ? len : room);
        return;
    }
    if (s->reader_gone || s->left) {
        return;
    }
    if (s->plan->render != NULL && stream == NL_STDOUT &&
        nl_buf_append(&s->captured[stream], data, len) == NL_OK) {
        return;
    }
    if (s->plan->transfer != NULL && s->plan->transfer->on_message != NULL) {
        s->plan->transfer->on_message(s->plan->transfer->user);
    }
    if (s->plan->transfer != NULL && s->plan->transfer->write_stderr != NULL) {
        s->plan->transfer->write_stderr(s->plan->transfer->user, data, len);
        return;
    }
    int rc = nl_cli_write(s->cli, stream == NL_STDOUT ? STDOUT_FILENO : STDERR_FILENO, data, len);
    if (rc != NL_OK) {
        write_failed(s, rc);
    }
}

// A slow terminal reports its progress piece by piece, so that it does not count as stalled.
static void on_output(void *user, enum nl_stream stream, const uint8_t *data, size_t len) {
    struct session *s = user;
    size_t piece_max = s->plan->spec.terminal != NULL ? NL_CONSOLE_PIECE_MAX : len;
    for (size_t at = 0; at < len; at += piece_max) {
        size_t n = len - at < piece_max ? len - at : piece_max;
        show(s, stream, data + at, n);
        nl_console_shown(s->console, n);
    }
}

// Only a program that also supplies the input can be waiting for the end of the output.
static bool passes_close_on(const struct session *s) {
    const struct nl_run_plan *plan = s->plan;
    if (plan->transfer != NULL) {
        return plan->transfer->on_close != NULL;
    }
    return plan->options->interactive && plan->spec.terminal == NULL && nl_output_is_text(s->cli);
}

static void on_stdout_closed(void *user) {
    const struct session *s = user;
    if (s->plan->transfer == NULL) {
        nl_close_stdout();
    } else if (!s->cancel_wanted) {
        s->plan->transfer->on_close(s->plan->transfer->user);
    }
}

static void on_gap(void *user, enum nl_stream stream, uint64_t from, uint64_t to,
                   const char *reason) {
    struct session *s = user;
    s->gaps = true;
    s->missing += to - from;
    nl_console_shown(s->console, to - from);
    if (s->plan->is_stream) {
        want_cancel(s);  // what follows a gap must not reach the other program
    }
    if (nl_output_is_text(s->cli)) {
        char text[NL_GAP_TEXT];
        fprintf(stderr, "nodelink: %s of task %s: %s (%s)\n",
                stream == NL_STDOUT ? "stdout" : "stderr", s->task_id,
                nl_follow_gap_text(text, from, to, reason),
                reason != NULL && *reason != '\0' ? reason : "no reason");
    }
}

static void on_attempt(void *user, uint32_t attempt) {
    struct session *s = user;
    for (int i = 0; i < NL_N_STREAMS; i++) {
        s->captured[i].len = 0;  // what is printed in the end is of the last one
        s->bytes[i] = 0;
    }
    s->gaps = false;
    s->missing = 0;
    if (remarks(s)) {
        fprintf(stderr, "nodelink: attempt %u of task %s\n", attempt, s->task_id);
    }
}

static void on_moved(void *user, const char *from, const char *to, const char *why) {
    struct session *s = user;
    if (remarks(s)) {
        nl_console_say(s->console, "%s: %s; continuing through %s", from, why, to);
    }
}

static bool awaits_container(const struct session *s) {
    return nl_run_awaits_container(s->plan) && !s->cancel_wanted;
}

static void on_task(void *user, const Nodelink__V1__Task *task) {
    struct session *s = user;
    bool news = task->state != s->state;
    s->state = task->state;
    nl_run_disconnected_task(&s->away, task);
    if (awaits_container(s) && nl_run_container_started(task)) {
        nl_follow_stop(s->follow);
    }
    if (news && task->state == NODELINK__V1__TASK_STATE__TASK_UNKNOWN && remarks(s)) {
        nl_console_say(s->console, "agent %s is unreachable; waiting for news of task %s", s->agent,
                       s->task_id);
    }
}

static void on_wait(void *user, Nodelink__V1__WaitKind kind, const char *line) {
    struct session *s = user;
    if (!nl_run_disconnected_wait(&s->away, kind)) {
        return;
    }
    if (nl_output_is_text(s->cli)) {
        nl_console_say(s->console, "%s%s", kind == NL_WAIT(CAPACITY) ? "note: " : "", line);
    } else if (kind == NL_WAIT(CAPACITY)) {
        nl_output_notice(s->cli, "%s", line);
    }
}

// ---- the end ---------------------------------------------------------------

static void print_json(const struct session *s, const struct nl_verdict *verdict,
                       const Nodelink__V1__Task *task, const struct nl_client_error *error) {
    json_t *object = task != NULL ? nl_json_task(task, NULL) : json_object();
    json_object_set_new(object, "id", json_string(s->task_id));
    json_object_set_new(object, "agent", json_string(s->agent));
    json_object_set_new(object, "outcome", json_string(verdict->outcome));
    json_object_set_new(object, "exit", json_integer(verdict->exit_code));
    if (task == NULL) {
        json_object_set_new(object, "state", json_null());
        json_object_set_new(object, "exit_code", json_null());
    }
    if (error != NULL) {
        json_object_set_new(object, "error", nl_output_string(error->text));
        json_object_set_new(object, "code", json_string(nl_rpc_code_name(error->code)));
    }
    const struct nl_run_json_output said = {
        .text = {&s->captured[NL_STDOUT], &s->captured[NL_STDERR]},
        .bytes = {s->bytes[NL_STDOUT], s->bytes[NL_STDERR]},
        .complete = !s->gaps && !s->reader_gone && nl_run_json_output_all(task, s->bytes),
    };
    nl_run_json_output_render(object, s->plan, &said, verdict->exit_code);
    nl_output_print(nl_run_replay_json(object, s->replay));
}

// Only what the command itself did not say: a plain exit code needs no words.
static void print_remark(const struct session *s, const Nodelink__V1__Task *task) {
    char took[32];
    const Nodelink__V1__TaskResult *result = task->has_result ? task->result : NULL;
    bool plain =
        result != NULL && result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED &&
        ((result->docker == NULL && s->plan->spec.bounds == NULL && result->exit_code != 137) ||
         result->reason[0] == '\0');
    bool shut_down = result != NULL && result->host_event == NL_HOST_EVENT(SHUTDOWN);
    if (!shut_down && (task->state == NODELINK__V1__TASK_STATE__TASK_COMPLETED ||
                       (task->state == NODELINK__V1__TASK_STATE__TASK_FAILED && plain))) {
        return;
    }
    fprintf(stderr, "nodelink: task %s on %s: %s", s->task_id, s->agent,
            nl_format_task_state(task->state));
    // With a time to finish it may have been that; the reason says so.
    if (task->state == NODELINK__V1__TASK_STATE__TASK_TIMED_OUT && task->finish_deadline_ms == 0) {
        fprintf(stderr, " after %s", nl_format_age(took, s->plan->options->spec.timeout_ms));
    }
    if (result != NULL && result->signal != 0) {
        fprintf(stderr, " (signal %d, %s)", result->signal, strsignal(result->signal));
    }
    // In a task stored before feature version 18, only the result names the shutdown.
    const char *reason = shut_down && *task->reason == '\0' ? result->reason : task->reason;
    fputs(*reason != '\0' ? ": " : "", stderr);
    nl_print_escaped(stderr, reason, 2);
    fputc('\n', stderr);
}

static void print_unknown(const struct session *s, const struct nl_client_error *error) {
    char what[WHAT_MAX];
    snprintf(what, sizeof what, "nodelink task show %s; nodelink logs -f %s", s->task_id,
             s->task_id);
    struct nl_failure failure = {
        .code = nl_rpc_code_name(error->code), .outcome = "unknown", .next = what};
    nl_cli_fail(s->cli, &failure, "unknown: lost track of task %s on %s: %s", s->task_id, s->agent,
                error->text);
}

static void print_refused(const struct session *s) {
    char next[WHAT_MAX];
    snprintf(next, sizeof next, "watch it without typing: nodelink attach --watch %s", s->task_id);
    nl_cli_error(s->cli, nl_rpc_code_name(s->refusal.code), s->plan->watch ? NULL : next,
                 "cannot attach to session %s on %s: %s", s->task_id, s->agent, s->refusal.text);
}

static bool is_too_long(const struct session *s) {
    return !nl_output_is_text(s->cli) && s->plan->transfer == NULL &&
           !nl_run_json_output_fits(s->plan, s->bytes);
}

// A terminal drops old output by design, and `attach` did not run the command.
static struct nl_verdict verdict_of(const struct session *s, const Nodelink__V1__Task *task) {
    struct nl_verdict verdict = nl_verdict_of_task(task, s->cancel_sent && !s->reader_gone);
    if (awaits_container(s) && verdict.exit_code == NL_EXIT_CLUSTER) {
        verdict.exit_code = NL_EXIT_FAILED;  // the cluster has accepted the task
    }
    bool for_person = s->plan->spec.terminal != NULL && isatty(STDOUT_FILENO) == 1;
    bool incomplete = is_too_long(s) || (s->gaps && !for_person && s->plan->existing == NULL);
    return incomplete ? nl_verdict_with_gaps(verdict) : verdict;
}

static void print_missing(const struct session *s) {
    if (is_too_long(s)) {
        nl_output_notice(s->cli, "task %s: " NL_RUN_JSON_TOO_LONG, s->task_id);
    }
    if (s->missing > 0 && nl_output_is_text(s->cli)) {
        fprintf(stderr,
                "nodelink: the output of task %s on %s is incomplete: %" PRIu64
                " bytes are missing\n",
                s->task_id, s->agent, s->missing);
    }
}

static void on_end(void *user, const struct nl_client_error *error,
                   const Nodelink__V1__Task *task) {
    struct session *s = user;
    struct nl_client_error left = {.code = NL_RPC_CANCELLED, .outcome = NL_CLIENT_UNKNOWN};
    struct nl_verdict verdict = verdict_of(s, error == NULL ? task : NULL);
    bool not_started = task != NULL && task->has_result &&
                       task->result->kind == NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED;
    if (s->input_error[0] != '\0' && !not_started) {
        say_input_error(s, s->input_error);
    }
    close_console(s);
    s->follow = NULL;
    s->over = true;
    if (s->refusal.code != NL_RPC_OK) {
        print_refused(s);
        s->exit_code = NL_EXIT_CLUSTER;
        return;
    }
    if (s->detached) {
        fprintf(stderr, "nodelink: session %s on %s is still running; next: nodelink attach %s\n",
                s->task_id, s->agent, s->task_id);
        // A signal is no wish of its user: what comes next in a script must not take it for the
        // end.
        int unsignalled = s->reader_gone ? NL_EXIT_UNREAD : NL_EXIT_OK;
        s->exit_code = nl_interrupt_count() > 0 ? 128 + SIGINT : unsignalled;
        return;
    }
    print_missing(s);
    if (s->cancel_overdue && (error != NULL || s->left)) {
        report_cancel(s, "may still be running; use nodelink task cancel ", s->task_id);
    }
    if (s->stopped_watching) {
        report_cancel(s, "was not cancelled; to cancel it, use nodelink task cancel ", s->task_id);
    }
    if ((s->hanging_up && !not_started) || (s->stopped_watching && nl_output_is_text(s->cli))) {
        return;
    }
    int unread = s->plan->transfer != NULL ? NL_EXIT_FAILED : NL_EXIT_UNREAD;
    s->exit_code = s->reader_gone ? unread : verdict.exit_code;
    s->exited = error == NULL && task != NULL && task->has_result && !s->gaps &&
                task->result->kind == NODELINK__V1__TASK_RESULT__KIND__EXITED &&
                !(s->plan->is_stream && s->cancel_wanted);
    if (s->plan->is_stream && s->cancel_wanted && !(not_started && s->input_error[0] != '\0')) {
        return;
    }
    bool goes_on = !s->cancel_sent && s->plan->transfer == NULL;  // a copy needs its client
    snprintf(left.text, sizeof left.text, "%s", nl_interrupt_left(goes_on));
    error = s->left ? &left : error;
    if (!nl_output_is_text(s->cli) && s->plan->transfer == NULL) {
        print_json(s, &verdict, task, error);
    } else if (error != NULL) {
        print_unknown(s, error);
    } else if (!s->reader_gone && task != NULL) {
        if (s->plan->render != NULL && verdict.exit_code == NL_EXIT_OK) {
            s->plan->render((const char *)s->captured[NL_STDOUT].data, s->captured[NL_STDOUT].len);
        }
        print_remark(s, task);
        if (s->bytes[NL_STDOUT] + s->bytes[NL_STDERR] > 0) {
            nl_run_replay_remind(s->cli, s->replay);
        }
    }
}

static void print_detached(struct session *s, Nodelink__V1__TaskState state);

static void on_followed(void *user, const struct nl_client_error *error,
                        const Nodelink__V1__Task *task) {
    struct session *s = user;
    if (awaits_container(s) && !s->left && nl_run_container_started(task)) {
        s->follow = NULL;
        print_detached(s, task->state);
    } else {
        on_end(s, error, task);
    }
}

static const struct nl_follow_events EVENTS = {
    .on_task = on_task,
    .on_wait = on_wait,
    .on_output = on_output,
    .on_stdout_closed = on_stdout_closed,
    .on_gap = on_gap,
    .on_attempt = on_attempt,
    .on_moved = on_moved,
    .on_end = on_followed,
};

// ---- submit ----------------------------------------------------------------

static void submit_failed(struct session *s, const struct nl_client_error *error) {
    struct nl_verdict verdict = nl_verdict_of_submit(error);
    struct nl_client_error told = *error;
    char what[WHAT_MAX];
    nl_run_name_flags(told.text);
    s->over = true;
    s->exit_code = verdict.exit_code;
    s->no_agent = error->code == NL_RPC_NOT_FOUND;
    if (!nl_output_is_text(s->cli) && s->plan->transfer == NULL) {
        print_json(s, &verdict, NULL, &told);
    }
    snprintf(what, sizeof what, "submit task %s to agent %s", s->task_id, s->agent);
    nl_cli_fail_call(s->cli, &told, what);
    if (error->outcome == NL_CLIENT_UNKNOWN && nl_output_is_text(s->cli)) {
        fprintf(stderr, "next: nodelink task show %s", s->task_id);
        if (s->cli->command != NULL && nl_args_find(s->cli->command->args, "task-id") != NULL) {
            fprintf(stderr, "; the same command with --task-id %s is safe", s->task_id);
        }
        fputc('\n', stderr);
    }
}

static void print_detached(struct session *s, Nodelink__V1__TaskState state) {
    s->over = true;
    s->exit_code = NL_EXIT_OK;
    if (nl_output_is_text(s->cli)) {
        puts(s->task_id);
        return;
    }
    json_t *object =
        json_pack("{s:s, s:s, s:s, s:s, s:b}", "id", s->task_id, "agent", s->agent, "outcome",
                  "submitted", "state", nl_format_task_state(state), "existed", (int)s->existed);
    nl_output_print(nl_run_replay_json(object, s->replay));
}

// It is the cluster's now.
static void go_on(struct session *s) {
    struct nl_follow_options options = {
        .task_id = s->task_id,
        .output = !awaits_container(s),
        .report_close = passes_close_on(s),
        .submitted = true,
        .attempt = 1,
        .patience_ms = s->plan->options->patience_ms,
    };
    if (s->plan->existing != NULL) {
        options = *s->plan->existing;
    }
    s->accepted = true;
    if (s->plan->options->detach && !s->cancel_wanted && !awaits_container(s)) {
        print_detached(s, s->state);
        return;
    }
    if (nl_follow_start(s->client, &options, &EVENTS, s, &s->follow) != NL_OK) {
        on_end(s, &(struct nl_client_error){.text = "out of memory"}, NULL);
    } else {
        s->away = (struct nl_run_disconnected){.client = s->client,
                                               .agent = s->agent,
                                               .spec = &s->spec,
                                               .user = s,
                                               .quiet = !nl_output_is_text(s->cli)};
        nl_run_disconnected_watch(&s->away);
    }
    if (s->plan->transfer != NULL && s->follow != NULL) {
        s->plan->transfer->follow = s->follow;
        s->plan->transfer->session = s;
    }
    if (s->follow != NULL && open_console(s) != NL_OK) {
        want_cancel(s);
    } else if (s->cancel_wanted && !stop_watching(s)) {
        send_cancel(s);
    }
}

static int start_submit(struct session *s);

// The same Docker operation under the same task id is the same task, followed this time or not.
static bool submit_turned(struct session *s, const struct nl_client_error *error) {
    Nodelink__V1__DockerOperation *docker = s->spec.docker;
    if (docker == NULL || s->turned || error->code != NL_RPC_ALREADY_EXISTS) {
        return false;
    }
    s->turned = true;
    docker->detached = !docker->detached;
    return start_submit(s) == NL_OK;
}

static void on_taken_back(void *user, const struct nl_client_error *error) {
    struct session *s = user;
    if (!s->over && error != NULL) {
        submit_failed(s, error);
    } else if (!s->over) {
        go_on(s);
    }
}

static void on_submitted(void *user, const struct nl_client_error *error,
                         ProtobufCMessage *message) {
    struct session *s = user;
    Nodelink__V1__SubmitTaskReply *reply = (Nodelink__V1__SubmitTaskReply *)message;
    if (s->over) {  // left meanwhile
        nl_rpc_message_free(message);
        return;
    }
    if (error != NULL) {
        if (!submit_turned(s, error)) {
            submit_failed(s, error);
        }
        return;
    }
    s->existed = reply->existed;
    s->state = reply->state;
    nl_run_replay_announce(s->cli, s->plan->options, "task", s->task_id, s->replay);
    if (nl_warnings_report_of_node(s->cli, reply->warnings, reply->n_warnings, NL_WARN_OF_SAVE) !=
        NL_EXIT_OK) {
        s->over = true;
        s->exit_code = NL_EXIT_USAGE;
    } else if (s->plan->no_wait && !reply->existed &&
               reply->state == NODELINK__V1__TASK_STATE__TASK_PENDING) {
        // One that was there before waits for somebody else.
        s->back = (struct nl_run_take_back){.task_id = s->task_id,
                                            .agent = s->agent,
                                            .allow_paused = s->spec.allow_paused,
                                            .done = on_taken_back,
                                            .user = s};
        nl_run_take_back(s->client, &s->back);
    } else {
        go_on(s);
    }
    nl_rpc_message_free(message);
}

static int start_submit(struct session *s) {
    s->spec = s->plan->spec;
    nl_warnings_silence_in(s->cli, &s->spec);
    s->spec.agent_id = (char *)s->agent;
    nodelink__v1__submit_task_request__init(&s->submit);
    s->submit.task_id = (char *)s->task_id;
    s->submit.spec = &s->spec;
    s->submit.ssh_line = s->plan->ssh_line;
    return nl_run_submit_plan(s->client, &s->submit, s->plan, &s->replay, on_submitted, s);
}

int nl_run_one(struct nl_cli *cli, const struct nl_run_plan *plan, const char *agent) {
    struct session s = {.cli = cli, .plan = plan, .agent = agent, .exit_code = NL_EXIT_CLUSTER};
    s.task_id = plan->existing != NULL ? plan->existing->task_id
                                       : nl_run_task_id(plan->options, agent, s.made_id);
    s.client = plan->client != NULL ? plan->client : nl_cli_client(cli);
    if (s.client == NULL) {
        return NL_EXIT_CLUSTER;
    }
    nl_client_use_large_windows(s.client);
    for (enum nl_stream i = NL_STDOUT; i < NL_N_STREAMS; i++) {
        nl_buf_init(&s.captured[i], nl_run_json_output_max(plan, i));
    }
    if (plan->transfer != NULL) {
        if (plan->client == NULL) {
            nl_run_connect_to_owner(s.client, agent);
        }
        if (plan->transfer->on_begin != NULL) {
            plan->transfer->on_begin(plan->transfer->user, nl_client_loop(s.client));
        }
    }
    uv_timer_init(nl_client_loop(s.client), &s.linger);
    s.linger.data = &s;
    bool watching = nl_interrupt_watch(nl_client_loop(s.client), on_interrupt, &s) == NL_OK;
    if (plan->existing != NULL) {
        go_on(&s);
    } else {
        s.over = start_submit(&s) != NL_OK;
    }
    while (!s.over) {
        uv_run(nl_client_loop(s.client), UV_RUN_ONCE);
    }
    if (s.left && !s.accepted) {
        s.exit_code = NL_EXIT_UNKNOWN;
        struct nl_client_error left = {.code = NL_RPC_CANCELLED};
        snprintf(left.text, sizeof left.text, "%s", nl_interrupt_left(false));
        print_unknown(&s, &left);
    }
    if (watching) {
        nl_interrupt_close();
    }
    uv_close((uv_handle_t *)&s.linger, NULL);
    end_transfer(&s);
    nl_run_disconnected_over(&s.away);
    if (s.accepted && plan->options->detach && !plan->spec.allow_paused &&
        s.state == NODELINK__V1__TASK_STATE__TASK_PENDING && nl_output_is_text(cli)) {
        nl_run_report_pause(s.client, agent);
    }
    if (s.no_agent && nl_output_is_text(cli)) {
        nl_agents_suggest(s.client, agent);
    }
    nl_client_free(s.client);
    nl_buf_close(&s.captured[NL_STDOUT]);
    nl_buf_close(&s.captured[NL_STDERR]);
    if (plan->transfer != NULL) {
        plan->transfer->complete = s.exited;
    }
    return plan->own_failure_exit != 0 && !s.exited && !s.detached ? plan->own_failure_exit
                                                                   : s.exit_code;
}
