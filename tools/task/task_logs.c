#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/proto/gap.h"
#include "common/proto/messages.h"
#include "common/proto/reused_id.h"
#include "common/proto/run_marks.h"
#include "common/selector/selector.h"
#include "tools/client/follow.h"
#include "tools/client/tail.h"
#include "tools/core/commands.h"
#include "tools/core/verdict.h"
#include "tools/core/view.h"
#include "tools/core/write.h"

enum {
    NOW_MS = 5000,  // how long output that can't be reached now is waited for, without -f
    NEXT_MAX = 512,
    PAGE = 1000,
    POLL_MS = 300,
};

struct options {
    bool follow;
    uint64_t from, stdout_from, stderr_from;
    const char *tail;
    uint64_t attempt;
    uint64_t patience_ms;
    bool stale;
};

// clang-format off
#define TAIL_ARG \
    {"tail", 'n', NL_ARG_STRING, offsetof(struct options, tail), "N", NULL, \
     "Print only the last N lines of stdout and of stderr. With -f, then keep printing new lines"}
#define PATIENCE_ARG \
    {"patience", 0, NL_ARG_DURATION, offsetof(struct options, patience_ms), "DURATION", "30s", \
     "Give up if no node responds for this long"}
// clang-format on

static const struct nl_arg ARGS[] = {
    {"follow", 'f', NL_ARG_BOOL, offsetof(struct options, follow), NULL, NULL,
     "Keep printing until the task or run ends, then exit with a code that reflects its result"},
    TAIL_ARG,
    {"from", 0, NL_ARG_U64, offsetof(struct options, from), "OFFSET", NULL,
     "Skip this many bytes at the start of both stdout and stderr"},
    {"stdout-from", 0, NL_ARG_U64, offsetof(struct options, stdout_from), "OFFSET", NULL,
     "Skip this many bytes of stdout"},
    {"stderr-from", 0, NL_ARG_U64, offsetof(struct options, stderr_from), "OFFSET", NULL,
     "Skip this many bytes of stderr"},
    {"attempt", 0, NL_ARG_U64, offsetof(struct options, attempt), "N", NULL,
     "Print only the output of the attempt with this number (default: the latest attempt, and any "
     "attempt that starts afterwards)"},
    PATIENCE_ARG,
    NL_STALE_ARG(struct options),
    {0},
};

static const struct nl_arg SCHEDULE_ARGS[] = {
    {"follow", 'f', NL_ARG_BOOL, offsetof(struct options, follow), NULL, NULL,
     "Keep printing until the run ends, then exit with 1 if it failed"},
    TAIL_ARG,
    PATIENCE_ARG,
    {0},
};

struct session {
    const struct nl_cli *cli;
    const char *id;
    const char *agent;           // of a task of a run, to label its output; else NULL
    uint64_t created_ms;         // of a task of a run; else 0
    const char *run_id;          // the same; else NULL
    bool in_line[NL_N_STREAMS];  // the last line printed is not complete
    bool missing;                // the id may be that of a run; `error` is not printed yet
    struct nl_client_error error;
    bool follow, stale;
    struct nl_follow *stream;
    uint64_t offset[NL_N_STREAMS];
    struct nl_buf unprinted[NL_N_STREAMS];  // for JSON: the bytes just before `offset`
    uint32_t attempt;                       // the one asked for; 0: none
    bool reader_gone, over;
    bool incomplete;  // part of the requested output is missing, withheld or damaged
    bool has_range;   // a gap has a known size, so later output may be available
    int exit_code;
};

static const char *name_of(enum nl_stream stream) {
    return stream == NL_STDOUT ? "stdout" : "stderr";
}

static void write_out(struct session *s, int fd, const void *data, size_t len) {
    if (!s->reader_gone && nl_cli_write(s->cli, fd, data, len) != NL_OK) {
        s->reader_gone = true;
        nl_follow_stop(s->stream);
    }
}

static void print_line(struct session *s, json_t *object) {
    if (s->agent != NULL) {
        json_object_set_new(object, "task", json_string(s->id));
        json_object_set_new(object, "agent", json_string(s->agent));
    }
    char *line = json_dumps(object, JSON_PRESERVE_ORDER | JSON_ENSURE_ASCII);
    if (line != NULL) {
        write_out(s, STDOUT_FILENO, line, strlen(line));
        write_out(s, STDOUT_FILENO, "\n", 1);
    }
    free(line);
    json_decref(object);
}

static int fd_of(enum nl_stream stream) {
    return stream == NL_STDOUT ? STDOUT_FILENO : STDERR_FILENO;
}

static void write_labelled(struct session *s, enum nl_stream stream, const uint8_t *data,
                           size_t len) {
    while (len > 0) {
        const uint8_t *line_end = memchr(data, '\n', len);
        size_t n = line_end != NULL ? (size_t)(line_end - data) + 1 : len;
        if (!s->in_line[stream]) {
            write_out(s, fd_of(stream), s->agent, strlen(s->agent));
            write_out(s, fd_of(stream), " | ", 3);
        }
        write_out(s, fd_of(stream), data, n);
        s->in_line[stream] = line_end == NULL;
        data += n;
        len -= n;
    }
}

static void on_wait(void *user, Nodelink__V1__WaitKind kind, const char *line) {
    const struct session *s = user;
    (void)kind;
    if (nl_output_is_text(s->cli)) {
        nl_output_notice(s->cli, "%s", line);
    }
}

// Prints JSON objects. Unless `all` is set, a cut character at the end waits for its other bytes.
static void print_pieces(struct session *s, enum nl_stream stream, bool all) {
    struct nl_buf *rest = &s->unprinted[stream];
    while ((all ? rest->len : nl_text_whole_len((const char *)rest->data, rest->len)) > 0) {
        size_t len = nl_text_piece_len((const char *)rest->data, rest->len);
        json_t *piece = json_pack("{s:s, s:I}", "stream", name_of(stream), "offset",
                                  (json_int_t)(s->offset[stream] - rest->len));
        nl_json_set_bytes(piece, "data", rest->data, len);
        print_line(s, piece);
        rest->len -= len;
        memmove(rest->data, rest->data + len, rest->len);
    }
}

static void flush_pieces(struct session *s) {
    for (enum nl_stream stream = NL_STDOUT; stream < NL_N_STREAMS; stream++) {
        print_pieces(s, stream, true);
        nl_buf_close(&s->unprinted[stream]);
    }
}

static void on_output(void *user, enum nl_stream stream, const uint8_t *data, size_t len) {
    struct session *s = user;
    s->offset[stream] += len;
    if (!nl_output_is_text(s->cli)) {
        if (nl_buf_append(&s->unprinted[stream], data, len) != NL_OK) {
            s->incomplete = true;
        }
        print_pieces(s, stream, false);
    } else if (s->agent != NULL) {
        write_labelled(s, stream, data, len);
    } else {
        write_out(s, fd_of(stream), data, len);
    }
}

static void on_gap(void *user, enum nl_stream stream, uint64_t from, uint64_t to,
                   const char *reason) {
    struct session *s = user;
    print_pieces(s, stream, true);
    s->incomplete = true;
    s->has_range = s->has_range || to > from;
    s->offset[stream] = to;
    if (!nl_output_is_text(s->cli)) {
        json_t *up_to = to > from ? json_integer((json_int_t)to) : NULL;  // NULL: left out
        print_line(s, json_pack("{s:s, s:I, s:o*, s:s}", "gap", name_of(stream), "from",
                                (json_int_t)from, "to", up_to, "reason", reason));
    } else if (to == from && (nl_gap_is_damage(reason) || nl_gap_is_about_secret(reason))) {
        if (stream == NL_STDOUT) {  // such a gap is reported for both streams
            fprintf(stderr, "nodelink: task %s: %s\n", s->id, reason);
        }
    } else {
        char text[NL_GAP_TEXT];
        fprintf(stderr, "nodelink: %s of task %s: %s (%s)\n", name_of(stream), s->id,
                nl_follow_gap_text(text, from, to, reason), reason);
    }
}

static void on_attempt(void *user, uint32_t attempt) {
    struct session *s = user;
    flush_pieces(s);
    s->offset[NL_STDOUT] = s->offset[NL_STDERR] = 0;
    if (!nl_output_is_text(s->cli)) {
        print_line(s, json_pack("{s:i}", "attempt", (int)attempt));
    }
}

// What an end with 127 means, and where to look.
static void explain_unknown(const struct session *s, const struct nl_client_error *error,
                            const Nodelink__V1__Task *task) {
    char next[NEXT_MAX];
    struct nl_failure failure = {.code = "UNKNOWN", .outcome = "unknown", .next = next};
    snprintf(next, sizeof next, "nodelink task show %s", s->id);
    if (error != NULL) {
        failure.code = nl_rpc_code_name(error->code);
        snprintf(next, sizeof next,
                 "check nodelink status, then resume with nodelink logs -f %s --stdout-from %llu "
                 "--stderr-from %llu",
                 s->id, (unsigned long long)s->offset[NL_STDOUT],
                 (unsigned long long)s->offset[NL_STDERR]);
        nl_cli_fail(s->cli, &failure, "unknown: lost track of task %s: %s", s->id, error->text);
    } else if (task != NULL && task->state == NODELINK__V1__TASK_STATE__TASK_FAILED &&
               task->has_result && nl_result_has_exit_code(task->result)) {
        failure.outcome = "failed";
        failure.code = "EXIT";
        nl_cli_fail(s->cli, &failure,
                    "the command of task %s itself exited with code 127, which usually means that "
                    "a program was not found",
                    s->id);
    } else {
        const char *reason =
            task != NULL && *task->reason != '\0' ? task->reason : "no reason was reported";
        nl_cli_fail(s->cli, &failure, "unknown: the outcome of task %s: %s; it may have run", s->id,
                    reason);
    }
}

static void report_removed(const struct nl_cli *cli, const char *kind, const char *id,
                           const char *cause) {
    const struct nl_failure failure = {
        .code = "NOT_FOUND", .outcome = "unknown", .next = "look for it in nodelink audit"};
    nl_cli_fail(cli, &failure, "unknown: %s %s may have run: %s", kind, id, cause);
}

static void end(struct session *s, const struct nl_client_error *error,
                const Nodelink__V1__Task *task) {
    if (error != NULL) {
        bool no_task = error->code == NL_RPC_NOT_FOUND;
        // A node denies a user without the output permission before it looks at the id.
        bool denied = error->code == NL_RPC_PERMISSION_DENIED && task == NULL;
        // A task that we have seen may have run, even if a restore or pruning has removed it.
        s->exit_code = no_task && task == NULL ? NL_EXIT_CLUSTER : NL_EXIT_UNKNOWN;
        s->exit_code = s->follow ? s->exit_code : NL_EXIT_FAILED;
        bool lost = !no_task && !denied;
        s->incomplete = true;
        if (!lost && task == NULL && s->agent == NULL) {
            s->missing = true;
            s->error = *error;
        } else if (s->follow && lost && error->code != NL_RPC_UNAUTHENTICATED) {
            explain_unknown(s, error, task);
        } else if (s->follow && no_task && task != NULL) {
            report_removed(s->cli, "task", s->id, error->text);
        } else {
            nl_cli_fail_call(s->cli, error, "read the output");
        }
        return;
    }
    struct nl_verdict verdict = nl_verdict_of_task(task, false);
    // An attempt that was not the last has no say in how the task ends.
    bool earlier = s->attempt != 0 && task != NULL && task->attempt != s->attempt;
    s->exit_code = s->follow && !earlier ? verdict.exit_code : NL_EXIT_OK;
    if (s->incomplete && s->exit_code == NL_EXIT_OK) {
        s->exit_code = NL_EXIT_FAILED;
    }
    if (s->has_range) {
        nl_output_note(s->cli,
                       "nodelink: the output of task %s is incomplete; to read only its last "
                       "lines, use --tail\n",
                       s->id);
    }
    if (!nl_output_is_text(s->cli) && task != NULL) {
        json_t *last = nl_json_task(task, NULL);
        json_object_set_new(last, "outcome", json_string(verdict.outcome));
        json_object_set_new(last, "stale", json_boolean(s->stale));
        print_line(s, last);
    }
    nl_stale_label(s->cli, s->stale && s->agent == NULL);
    if (s->exit_code == NL_EXIT_UNKNOWN) {
        explain_unknown(s, NULL, task);
    }
}

static void on_end(void *user, const struct nl_client_error *error,
                   const Nodelink__V1__Task *task) {
    struct session *s = user;
    s->over = true;
    flush_pieces(s);
    if (!s->reader_gone) {
        end(s, error, task);
    }
    if (s->reader_gone) {
        s->exit_code = NL_EXIT_UNREAD;
    }
}

static const struct nl_follow_events EVENTS = {
    .on_wait = on_wait,
    .on_output = on_output,
    .on_gap = on_gap,
    .on_attempt = on_attempt,
    .on_end = on_end,
};

static int check(const struct nl_cli *cli, const struct options *o, uint64_t *ret_lines) {
    if (o->attempt > UINT32_MAX) {
        return nl_cli_usage(cli, "--attempt %llu: a task has at most 100 attempts",
                            (unsigned long long)o->attempt);
    }
    if (o->tail != NULL && nl_parse_u64(o->tail, ret_lines) != NL_OK) {
        return nl_cli_usage(cli, "--tail %s: expected a number of lines", o->tail);
    }
    if (o->tail != NULL && (o->from | o->stdout_from | o->stderr_from) != 0) {
        return nl_cli_usage(cli, "--tail cannot be combined with --from");
    }
    return NL_EXIT_OK;
}

static void follow(struct session *s, struct nl_client *client, struct nl_follow_options *how,
                   const uint64_t *lines) {
    struct nl_client_error error;
    if (lines != NULL && !nl_tail_find(client, how, *lines, &error)) {
        end(s, &error, NULL);
        return;
    }
    memcpy(s->offset, how->offset, sizeof s->offset);
    if (nl_follow_start(client, how, &EVENTS, s, &s->stream) != NL_OK) {
        error = (struct nl_client_error){.code = NL_RPC_INTERNAL, .text = "out of memory"};
        end(s, &error, NULL);
        return;
    }
    while (!s->over) {
        uv_run(nl_client_loop(client), UV_RUN_ONCE);
    }
}

struct reader {
    const struct nl_cli *cli;
    const struct options *options;
    struct nl_client *client;
    uint64_t lines;    // of --tail
    int exit_code;     // of a run: NL_EXIT_OK until a task's output can't be read or written
    size_t succeeded;  // of a run: its hosts that have succeeded
    json_t *seen;      // of a run: the ids of the tasks that were printed, as keys
};

static void read_task(const struct reader *r, struct session *s) {
    const struct options *o = r->options;
    s->cli = r->cli;
    s->follow = o->follow;
    s->stale = o->stale;
    s->attempt = (uint32_t)o->attempt;
    struct nl_follow_options how = {
        .task_id = s->id,
        .created_ms = s->created_ms,
        .run_id = s->run_id,
        .output = true,
        .no_follow = !o->follow,
        .stale = o->stale,
        .attempt = (uint32_t)o->attempt,
        .only_attempt = o->attempt > 0,
        .offset = {o->stdout_from > 0 ? o->stdout_from : o->from,
                   o->stderr_from > 0 ? o->stderr_from : o->from},
        .patience_ms = o->follow || o->patience_ms < NOW_MS ? o->patience_ms : NOW_MS,
    };
    follow(s, r->client, &how, o->tail != NULL ? &r->lines : NULL);
}

// ---- runs --------------------------------------------------------------------

static void read_task_of_run(struct reader *r, const char *run_id, const Nodelink__V1__Task *task) {
    struct session s = {.id = task->id,
                        .agent = task->spec->agent_id,
                        .created_ms = task->created_ms,
                        .run_id = run_id};
    read_task(r, &s);
    for (enum nl_stream stream = NL_STDOUT; stream < NL_N_STREAMS; stream++) {
        if (s.in_line[stream] && !s.reader_gone) {
            s.reader_gone = nl_cli_write(r->cli, fd_of(stream), "\n", 1) != NL_OK;
        }
    }
    // With -f, the task's own result does not count: a run can succeed although a task has failed.
    if (s.reader_gone) {
        r->exit_code = NL_EXIT_UNREAD;
    } else if (s.incomplete) {
        r->exit_code = NL_EXIT_FAILED;
    }
}

// A run creates each task at its turn. Unlike `started_ms`, that time keeps the hosts of one batch
// in the order of the plan.
static int compare_start_order(const void *left, const void *right) {
    const Nodelink__V1__Task *a = *(Nodelink__V1__Task *const *)left;
    const Nodelink__V1__Task *b = *(Nodelink__V1__Task *const *)right;
    if (a->created_ms != b->created_ms) {
        return a->created_ms < b->created_ms ? -1 : 1;
    }
    return nl_selector_order(a->id, b->id);
}

// Prints the tasks that have started since the last call. Returns false after reporting a failure.
static bool read_new_tasks(struct reader *r, const Nodelink__V1__GetRunRequest *run) {
    Nodelink__V1__ListTasksRequest request = NODELINK__V1__LIST_TASKS_REQUEST__INIT;
    request.read = run->read;
    request.run = run->run_id;
    request.brief = true;
    request.limit = PAGE;
    Nodelink__V1__ListTasksReply *list =
        nl_cli_read_all(r->cli, "ListTasks", &request.base, "list the tasks of the run", NULL);
    if (list == NULL) {
        return false;
    }
    if (list->n_tasks > 0) {
        qsort((void *)list->tasks, list->n_tasks, sizeof(Nodelink__V1__Task *),
              compare_start_order);
    }
    for (size_t i = 0; i < list->n_tasks && r->exit_code != NL_EXIT_UNREAD; i++) {
        if (json_object_get(r->seen, list->tasks[i]->id) == NULL) {
            json_object_set_new(r->seen, list->tasks[i]->id, json_true());
            read_task_of_run(r, run->run_id, list->tasks[i]);
        }
    }
    nl_rpc_message_free(&list->base);
    return true;
}

// Prints the run's tasks, with -f until the run ends. Returns an exit code, and reports failures.
static int follow_run(struct reader *r, const struct session *task, enum nl_run_verdict *ret) {
    Nodelink__V1__GetRunRequest request = NODELINK__V1__GET_RUN_REQUEST__INIT;
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    const struct nl_client_call call = {.method = "GetRun", .request = &request.base};
    struct nl_client_error error;
    read.stale = task->stale;
    request.read = &read;
    request.run_id = nl_message_text(task->id);
    request.brief = true;
    uint64_t created_ms = UINT64_MAX;
    for (bool first = true;; first = false) {
        // Read the run before its tasks. If the run has ended, the task list is then complete.
        Nodelink__V1__GetRunReply *reply = nl_cli_try(r->cli, NULL, &call, &error);
        if (reply == NULL && first) {
            nl_cli_fail_call(r->cli, &task->error, "read the output");
            return task->exit_code;
        }
        if (reply == NULL) {
            nl_cli_fail_call(r->cli, &error, "read the run");
            return NL_EXIT_UNKNOWN;
        }
        *ret = nl_run_verdict(reply->run);
        const size_t mark = NODELINK__V1__RUN_MARK__RUN_SUCCEEDED;
        r->succeeded = reply->run->n_counts > mark ? reply->run->counts[mark] : 0;
        bool reused = nl_id_is_reused(created_ms, reply->run->created_ms);
        created_ms = reply->run->created_ms;
        nl_rpc_message_free(&reply->base);
        if (reused) {
            report_removed(r->cli, "run", task->id, NL_RUN_ID_REUSED);
            return NL_EXIT_UNKNOWN;
        }
        if (!read_new_tasks(r, &request)) {
            return task->follow ? NL_EXIT_UNKNOWN : NL_EXIT_FAILED;
        }
        if (!task->follow || *ret != NL_VERDICT_NONE || r->exit_code == NL_EXIT_UNREAD) {
            return NL_EXIT_OK;
        }
        nl_cli_pause_ms(POLL_MS);
    }
}

// `task` found no task with the id, so it may be that of a run.
static int read_run(struct reader *r, const struct session *task) {
    enum nl_run_verdict verdict = NL_VERDICT_NONE;
    r->seen = json_object();
    int rc = follow_run(r, task, &verdict);
    size_t printed = json_object_size(r->seen);
    bool has_tasks = printed > 0;
    json_decref(r->seen);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    if (printed < r->succeeded && r->exit_code != NL_EXIT_UNREAD) {
        r->exit_code = nl_cli_error(r->cli, "NOT_FOUND", NULL,
                                    "the output of run %s is incomplete: some of its tasks have "
                                    "expired or are hidden from you; see nodelink run show %s",
                                    task->id, task->id);
    } else if (!has_tasks) {
        nl_output_note(r->cli, "nodelink: run %s has no tasks to show; see nodelink run show %s\n",
                       task->id, task->id);
    }
    nl_stale_label(r->cli, task->stale);
    if (!task->follow || verdict == NL_VERDICT_SUCCEEDED || r->exit_code == NL_EXIT_UNREAD) {
        return r->exit_code;
    }
    if (has_tasks) {
        nl_output_note(
            r->cli, "nodelink: run %s did not succeed on every agent; see nodelink run show %s\n",
            task->id, task->id);
    }
    return NL_EXIT_FAILED;
}

static int run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct reader r = {.cli = cli, .options = options};
    struct session s = {.id = operands->items[0]};
    if (check(cli, r.options, &r.lines) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    r.client = nl_cli_client(cli);
    if (r.client == NULL) {
        return NL_EXIT_FAILED;
    }
    nl_client_use_large_windows(r.client);
    read_task(&r, &s);
    int rc = s.missing ? read_run(&r, &s) : s.exit_code;
    nl_client_free(r.client);
    return rc;
}

// ---- schedules ---------------------------------------------------------------

static int read_latest_run(struct reader *r, const Nodelink__V1__ScheduleRecord *schedule) {
    struct session s = {.id = schedule->last_run,
                        .follow = r->options->follow,
                        .error = {.code = NL_RPC_NOT_FOUND},
                        .exit_code = NL_EXIT_FAILED};
    char next[NEXT_MAX];
    if (schedule->last_reason[0] != '\0') {
        nl_cli_confirm(r->cli, "nodelink: the latest due time started no run: %s",
                       schedule->last_reason);
    }
    if (s.id[0] == '\0') {
        snprintf(next, sizeof next, "nodelink schedule run-now %s", schedule->name);
        return nl_cli_error(r->cli, "NOT_FOUND", next, "schedule %s has not started a run yet",
                            schedule->name);
    }
    nl_cli_confirm(r->cli, "nodelink: the latest run of schedule %s is %s", schedule->name, s.id);
    snprintf(s.error.text, sizeof s.error.text,
             "the record of run %s has expired, or you may not view it", s.id);
    r->client = nl_cli_client(r->cli);
    if (r->client == NULL) {
        return NL_EXIT_FAILED;
    }
    nl_client_use_large_windows(r->client);
    int rc = read_run(r, &s);
    nl_client_free(r->client);
    return rc;
}

static int run_schedule(struct nl_cli *cli, const struct nl_operands *operands,
                        const void *options) {
    struct reader r = {.cli = cli, .options = options};
    Nodelink__V1__ListSchedulesRequest request = NODELINK__V1__LIST_SCHEDULES_REQUEST__INIT;
    request.name = operands->items[0];
    int rc = check(cli, r.options, &r.lines);
    if (rc == NL_EXIT_OK && request.name[0] == '\0') {  // it would select every schedule
        rc = nl_cli_usage(cli, "the name of the schedule is empty");
    }
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    Nodelink__V1__ListSchedulesReply *reply =
        nl_cli_read(cli, "ListSchedules", &request.base, "read the schedule", &rc);
    if (reply != NULL && reply->n_schedules > 0) {
        rc = read_latest_run(&r, reply->schedules[0]);
    }
    nl_rpc_message_free((ProtobufCMessage *)reply);
    return rc;
}

const struct nl_command NL_CMD_SCHEDULE_LOGS = {
    .name = "schedule logs",
    .operands = "NAME",
    .summary = "Print the output of a schedule's latest run",
    .details =
        "The output has the same format as that of 'nodelink logs RUN'. For earlier runs, see "
        "'nodelink run list --schedule NAME'.\n",
    .examples = "nodelink schedule logs backup --tail 20\n",
    .args = SCHEDULE_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_schedule,
};

const struct nl_command NL_CMD_TASK_LOGS = {
    .name = "task logs",
    .alias = "logs",
    .operands = "TASK|RUN",
    .summary = "Print the output of a task or a run",
    .details =
        "The output of a single task is printed unchanged. For a run, the output is printed task "
        "by task, in the order of their start, and each line starts with the agent's name. Ctrl-C "
        "ends this "
        "command, but does not cancel the task or run.\n"
        "\n"
        "The agent keeps the full output for a limited time (its spool-keep setting). By default, "
        "the cluster also stores the last 64 KiB in the task's record. If part of the output is no "
        "longer available, a note on stderr gives the missing range. A byte offset, as in "
        "--from, refers to the same position whichever node you ask.\n"
        "\n"
        "The exit code is 1 if any of the requested output is missing, withheld or damaged. To "
        "request less, use --tail or --from. With -f and a task, the other exit codes are those of "
        "'nodelink run' on one agent. With -f and a run, the exit code is also 1 if the run did "
        "not succeed on every agent.\n"
        "\n"
        "'-o json' prints one object for each chunk of output, with the fields stream, offset and "
        "data. It then prints an object for the task. For a run, each object also has the fields "
        "task and agent.\n",
    .examples =
        "nodelink logs k3x7qa\n"
        "nodelink logs k3x7qa --tail 20 -f\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run,
};
