#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/value.h"
#include "tools/commands.h"
#include "tools/follow.h"
#include "tools/tail.h"
#include "tools/verdict.h"
#include "tools/view.h"
#include "tools/write.h"

enum {
    NOW_MS = 5000,  // how long output that can't be reached now is waited for, without -f
    NEXT_MAX = 512,
};

struct options {
    bool follow;
    uint64_t from, stdout_from, stderr_from;
    const char *tail;
    uint64_t attempt;
    uint64_t patience_ms;
    bool stale;
};

static const struct nl_arg ARGS[] = {
    {"follow", 'f', NL_ARG_BOOL, offsetof(struct options, follow), NULL, NULL,
     "go on to the task's end, then exit with its exit code"},
    {"tail", 'n', NL_ARG_STRING, offsetof(struct options, tail), "N", NULL,
     "only the last N lines of each stream, and with -f what comes after them"},
    {"from", 0, NL_ARG_U64, offsetof(struct options, from), "OFFSET", NULL,
     "leave out this many bytes of both streams"},
    {"stdout-from", 0, NL_ARG_U64, offsetof(struct options, stdout_from), "OFFSET", NULL,
     "of stdout"},
    {"stderr-from", 0, NL_ARG_U64, offsetof(struct options, stderr_from), "OFFSET", NULL,
     "of stderr"},
    {"attempt", 0, NL_ARG_U64, offsetof(struct options, attempt), "N", NULL,
     "of this attempt only (default: the current or last one, and those after it)"},
    {"patience", 0, NL_ARG_DURATION, offsetof(struct options, patience_ms), "DURATION", "30s",
     "give up after this long without an answer of any node"},
    NL_STALE_ARG(struct options),
    {0},
};

struct session {
    const struct nl_cli *cli;
    const char *id;
    bool follow, stale;
    struct nl_follow *stream;
    uint64_t offset[NL_N_STREAMS];
    uint32_t attempt;  // the one asked for; 0: none
    bool reader_gone, gaps, over;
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
    char *line = json_dumps(object, JSON_PRESERVE_ORDER | JSON_ENSURE_ASCII);
    if (line != NULL) {
        write_out(s, STDOUT_FILENO, line, strlen(line));
        write_out(s, STDOUT_FILENO, "\n", 1);
    }
    free(line);
    json_decref(object);
}

static void on_task(void *user, const Nodelink__V1__Task *task) {
    (void)user;
    (void)task;
}

static void on_output(void *user, enum nl_stream stream, const uint8_t *data, size_t len) {
    struct session *s = user;
    if (s->cli->json) {
        json_t *piece = json_pack("{s:s, s:I}", "stream", name_of(stream), "offset",
                                  (json_int_t)s->offset[stream]);
        nl_json_set_bytes(piece, "data", data, len);
        print_line(s, piece);
    } else {
        write_out(s, stream == NL_STDOUT ? STDOUT_FILENO : STDERR_FILENO, data, len);
    }
    s->offset[stream] += len;
}

static void on_gap(void *user, enum nl_stream stream, uint64_t from, uint64_t to,
                   const char *reason) {
    struct session *s = user;
    s->gaps = true;
    s->offset[stream] = to;
    if (s->cli->json) {
        json_t *up_to = to > from ? json_integer((json_int_t)to) : NULL;  // NULL: left out
        print_line(s, json_pack("{s:s, s:I, s:o*, s:s}", "gap", name_of(stream), "from",
                                (json_int_t)from, "to", up_to, "reason", reason));
    } else {
        char text[NL_GAP_TEXT];
        fprintf(stderr, "nodelink: %s of task %s: %s (%s)\n", name_of(stream), s->id,
                nl_follow_gap_text(text, from, to), reason);
    }
}

static void on_attempt(void *user, uint32_t attempt) {
    struct session *s = user;
    s->offset[NL_STDOUT] = s->offset[NL_STDERR] = 0;
    if (s->cli->json) {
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
                 "nodelink status; then nodelink logs -f %s --stdout-from %llu --stderr-from %llu "
                 "goes on from here",
                 s->id, (unsigned long long)s->offset[NL_STDOUT],
                 (unsigned long long)s->offset[NL_STDERR]);
        nl_cli_fail(s->cli, &failure, "unknown: lost sight of task %s: %s", s->id, error->text);
    } else if (task != NULL && task->state == NODELINK__V1__TASK_STATE__TASK_FAILED &&
               task->has_result && nl_result_has_exit_code(task->result)) {
        failure.outcome = "failed";
        failure.code = "EXIT";
        nl_cli_fail(s->cli, &failure,
                    "the command of task %s itself ended with exit code 127: mostly a program that "
                    "is not there",
                    s->id);
    } else {
        const char *reason = task != NULL && *task->reason != '\0' ? task->reason : "nobody knows";
        nl_cli_fail(s->cli, &failure, "unknown: how task %s ended: %s; it may have run", s->id,
                    reason);
    }
}

static void end(struct session *s, const struct nl_client_error *error,
                const Nodelink__V1__Task *task) {
    if (error != NULL) {
        bool no_task = error->code == NL_RPC_NOT_FOUND;
        s->exit_code = !s->follow ? NL_EXIT_FAILED : no_task ? NL_EXIT_CLUSTER : NL_EXIT_UNKNOWN;
        if (s->exit_code == NL_EXIT_UNKNOWN && error->code != NL_RPC_UNAUTHENTICATED) {
            explain_unknown(s, error, task);
        } else {
            nl_cli_fail_call(s->cli, error, "read the output");
        }
        return;
    }
    struct nl_verdict verdict = nl_verdict_of_task(task, false);
    // An attempt that was not the last has no say in how the task ends.
    bool earlier = s->attempt != 0 && task != NULL && task->attempt != s->attempt;
    s->exit_code = s->follow && !earlier ? verdict.exit_code : NL_EXIT_OK;
    if (s->cli->json && task != NULL) {
        json_t *last = nl_json_task(task, NULL);
        json_object_set_new(last, "outcome", json_string(verdict.outcome));
        json_object_set_new(last, "stale", json_boolean(s->stale));
        print_line(s, last);
    }
    nl_stale_label(s->cli, s->stale);
    if (s->exit_code == NL_EXIT_UNKNOWN) {
        explain_unknown(s, NULL, task);
    }
}

static void on_end(void *user, const struct nl_client_error *error,
                   const Nodelink__V1__Task *task) {
    struct session *s = user;
    s->over = true;
    if (!s->reader_gone) {
        end(s, error, task);
    }
    if (s->reader_gone) {
        s->exit_code = NL_EXIT_UNREAD;
    }
}

static const struct nl_follow_events EVENTS = {
    .on_task = on_task,
    .on_output = on_output,
    .on_gap = on_gap,
    .on_attempt = on_attempt,
    .on_end = on_end,
};

static int check(const struct nl_cli *cli, const struct options *o, uint64_t *ret_lines) {
    if (o->attempt > UINT32_MAX) {
        return nl_cli_usage(cli, "--attempt %llu: there are at most 100",
                            (unsigned long long)o->attempt);
    }
    if (o->tail != NULL && nl_parse_u64(o->tail, ret_lines) != NL_OK) {
        return nl_cli_usage(cli, "--tail %s: how many lines?", o->tail);
    }
    if (o->tail != NULL && (o->from | o->stdout_from | o->stderr_from) != 0) {
        return nl_cli_usage(cli, "--tail and --from exclude each other");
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

static int run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    uint64_t lines = 0;
    struct session s = {.cli = cli,
                        .id = operands->items[0],
                        .follow = o->follow,
                        .stale = o->stale,
                        .attempt = (uint32_t)o->attempt};
    struct nl_follow_options how = {
        .task_id = s.id,
        .output = true,
        .no_follow = !o->follow,
        .stale = o->stale,
        .attempt = (uint32_t)o->attempt,
        .only_attempt = o->attempt > 0,
        .offset = {o->stdout_from > 0 ? o->stdout_from : o->from,
                   o->stderr_from > 0 ? o->stderr_from : o->from},
        .patience_ms = o->follow || o->patience_ms < NOW_MS ? o->patience_ms : NOW_MS,
    };
    if (check(cli, o, &lines) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    struct nl_client *client = nl_cli_client(cli);
    if (client == NULL) {
        return NL_EXIT_FAILED;
    }
    follow(&s, client, &how, o->tail != NULL ? &lines : NULL);
    nl_client_free(client);
    return s.exit_code;
}

const struct nl_command NL_CMD_TASK_LOGS = {
    .name = "task logs",
    .alias = "logs",
    .operands = "ID",
    .summary = "a task's output, byte-exact",
    .details =
        "An offset means the same on every node. Bytes that nobody has any more are said on\n"
        "stderr. With -f the exit code is the task's, as with run; without, 0.\n"
        "-o json prints one object per piece ({stream, offset, data}), then the task.\n"
        "The whole output is read from the agent while it keeps it; the last 64 KiB are kept by\n"
        "the cluster, with the task.\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run,
};
