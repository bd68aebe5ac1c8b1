#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "tools/core/commands.h"
#include "tools/core/resolve.h"
#include "tools/core/view.h"
#include "tools/select/select.h"
#include "tools/task/cancel.h"
#include "tools/task/search.h"

#define OUTCOME(name) NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__##name

enum {
    IDS_MAX = 100000,
    UNDER_WAY_MAX = 64,
    ERRORS_SHOWN_MAX = 10,
};

struct options {
    struct nl_task_filter filter;
    const char *reason;
    bool dry_run;
};

// clang-format off
#define REASON_ARG \
    {"reason", 0, NL_ARG_TEXT, offsetof(struct options, reason), "TEXT", NULL, \
     "Reason to store with the task and send to the agent"}
// clang-format on

static const struct nl_arg ARGS[] = {
    REASON_ARG,
    NL_TASK_FILTER_ARGS("Cancel", NL_TASK_OPEN_STATES),
    {"dry-run", 0, NL_ARG_BOOL, offsetof(struct options, dry_run), NULL, NULL,
     "List the tasks that match the filters, without cancelling them"},
    {0},
};
static const struct nl_arg SESSION_ARGS[] = {REASON_ARG, {0}};
static const char *const NO_FILTERS[] = {"reason", "dry-run", NULL};

static const char *outcome_name(Nodelink__V1__CancelTaskReply__Outcome outcome) {
    switch (outcome) {
        case NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__CANCELLED:
            return "cancelled";
        case NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__REQUESTED:
            return "requested";
        case NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__TOO_LATE:
            return "too_late";
        default:
            return "unknown";
    }
}

// A copy of `cli` whose errors explain an id of the wrong kind.
static struct nl_cli about_task(const struct nl_cli *cli, const char *id) {
    struct nl_cli copy = *cli;
    copy.id = id;
    copy.id_kinds = NL_ID_TASK;
    return copy;
}

static char *reason_of(const struct options *o) {
    char *reason = nl_message_text(o->reason);
    nl_text_utf8_mend(reason);
    return reason;
}

static json_t *reply_json(const char *id, const Nodelink__V1__CancelTaskReply *reply) {
    return json_pack("{s:s, s:s, s:s}", "id", id, "outcome", outcome_name(reply->outcome), "state",
                     nl_format_task_state(reply->state));
}

// ---- one task ----------------------------------------------------------------

static int print(const struct nl_cli *cli, const char *id,
                 const Nodelink__V1__CancelTaskReply *reply) {
    const char *state = nl_format_task_state(reply->state);
    bool too_late = reply->outcome == NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__TOO_LATE;
    if (!nl_output_is_text(cli)) {
        nl_output_print(reply_json(id, reply));
    } else if (too_late) {
        fprintf(stderr, "nodelink: too late: task %s is %s\n", id, state);
    } else if (reply->outcome == NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__CANCELLED) {
        printf("task %s is cancelled; it never started\n", id);
    } else if (reply->state == NODELINK__V1__TASK_STATE__TASK_STATE_UNSPECIFIED) {
        printf(
            "the agent was asked to stop untracked task %s; nodelink hold list shows it until "
            "it ends\n",
            id);
    } else {
        printf("the agent was asked to stop task %s; nodelink task show %s reports the result\n",
               id, id);
    }
    return too_late ? NL_EXIT_FAILED : NL_EXIT_OK;
}

static int cancel_one(const struct nl_cli *cli, const char *id, const struct options *o) {
    Nodelink__V1__CancelTaskRequest request;
    char what[256];
    struct nl_client *client = nl_cli_shared_client(cli);
    struct nl_client_error error;
    ProtobufCMessage *reply = NULL;
    if (client == NULL) {
        return NL_EXIT_FAILED;
    }
    struct nl_client_call call = nl_cancel_call(&request, id, reason_of(o));
    call.timeout_ms = cli->timeout_ms;
    snprintf(what, sizeof what, "cancel task %s", request.task_id);
    const struct nl_cli about = about_task(cli, id);
    if (!nl_client_wait(client, &call, &reply, &error)) {
        reply = nl_cancel_untracked(client, &call, &error);
    }
    if (reply == NULL) {
        return nl_cli_fail_call(&about, &error, what);
    }
    int rc = print(cli, request.task_id, (const Nodelink__V1__CancelTaskReply *)reply);
    nl_rpc_message_free(reply);
    return rc;
}

// ---- several tasks -----------------------------------------------------------

struct slot {
    struct batch *batch;  // NULL: the slot is free
    Nodelink__V1__CancelTaskRequest request;
};

struct batch {
    const struct nl_cli *cli;
    const struct options *options;
    json_t *ids;
    struct nl_table table;  // of a dry run
    uint64_t matched, printed;
    size_t started, under_way;
    size_t cancelled, requested, too_late, failed, unknown;
    int stop_exit;  // not 0: the cluster does not answer, so no more requests start
    struct slot slots[UNDER_WAY_MAX];
};

static void count_error(struct batch *b, const char *id, const struct nl_client_error *error) {
    bool unknown = error->outcome == NL_CLIENT_UNKNOWN;
    char what[256];
    if (b->failed + b->unknown < ERRORS_SHOWN_MAX) {
        snprintf(what, sizeof what, "cancel task %s", id);
        const struct nl_cli about = about_task(b->cli, id);
        nl_cli_fail_call(&about, error, what);
    }
    if (!nl_output_is_text(b->cli)) {
        nl_output_print_item(
            json_pack("{s:s, s:s, s:n, s:o}", "id", id, "outcome", unknown ? "unknown" : "failed",
                      "state", "error", nl_output_string(error->text)),
            &b->printed);
    }
    b->unknown += unknown;
    b->failed += !unknown;
    if (error->code != NL_RPC_NOT_FOUND && error->code != NL_RPC_PERMISSION_DENIED &&
        error->code != NL_RPC_INVALID_ARGUMENT) {
        b->stop_exit = error->unreachable ? NL_EXIT_UNREACHABLE : NL_EXIT_FAILED;
    }
}

static void on_reply(void *user, const struct nl_client_error *error, ProtobufCMessage *message) {
    struct slot *slot = user;
    struct batch *b = slot->batch;
    const Nodelink__V1__CancelTaskReply *reply = (const Nodelink__V1__CancelTaskReply *)message;
    slot->batch = NULL;
    b->under_way--;
    if (error != NULL) {
        count_error(b, slot->request.task_id, error);
        return;
    }
    b->cancelled += reply->outcome == OUTCOME(CANCELLED);
    b->requested += reply->outcome == OUTCOME(REQUESTED);
    b->too_late += reply->outcome == OUTCOME(TOO_LATE);
    if (!nl_output_is_text(b->cli)) {
        nl_output_print_item(reply_json(slot->request.task_id, reply), &b->printed);
    }
    nl_rpc_message_free(message);
}

static bool has_more(const struct batch *b) {
    return b->stop_exit == 0 && b->started < json_array_size(b->ids);
}

static void start(struct batch *b, struct nl_client *client, struct slot *slot) {
    static const struct nl_client_error NO_MEMORY = {.code = NL_RPC_INTERNAL,
                                                     .text = "out of memory"};
    const char *id = json_string_value(json_array_get(b->ids, b->started++));
    struct nl_client_call call = nl_cancel_call(&slot->request, id, reason_of(b->options));
    call.timeout_ms = b->cli->timeout_ms;
    slot->batch = b;
    b->under_way++;
    if (nl_client_start(client, &call, on_reply, slot) != NL_OK) {
        on_reply(slot, &NO_MEMORY, NULL);
    }
}

static void print_summary(const struct batch *b) {
    size_t total = json_array_size(b->ids);
    const struct {
        size_t count;
        const char *text;
    } parts[] = {
        {b->cancelled, "cancelled before starting"},
        {b->requested, "asked to stop"},
        {b->too_late, "already ended"},
        {b->failed, "not cancelled"},
        {b->unknown, "with an unknown outcome"},
        {total - b->started, "not tried"},
    };
    const char *separator = ": ";
    printf("%zu task%s", total, total == 1 ? "" : "s");
    for (size_t i = 0; i < sizeof parts / sizeof parts[0]; i++) {
        if (parts[i].count > 0) {
            printf("%s%zu %s", separator, parts[i].count, parts[i].text);
            separator = ", ";
        }
    }
    puts(total == 0 ? " to cancel" : "");
}

static int cancel_all(struct batch *b) {
    struct nl_client *client = nl_cli_client(b->cli);
    if (client == NULL) {
        return NL_EXIT_FAILED;
    }
    while (has_more(b) || b->under_way > 0) {
        for (size_t i = 0; i < UNDER_WAY_MAX && has_more(b); i++) {
            if (b->slots[i].batch == NULL) {
                start(b, client, &b->slots[i]);
            }
        }
        if (b->under_way > 0) {
            uv_run(nl_client_loop(client), UV_RUN_ONCE);
        }
    }
    nl_client_free(client);
    if (nl_output_is_text(b->cli)) {
        print_summary(b);
    } else {
        nl_output_end_items(b->printed);
    }
    if (b->stop_exit != 0) {
        return b->stop_exit;
    }
    return b->failed + b->unknown > 0 ? NL_EXIT_FAILED : NL_EXIT_OK;
}

// Expands every prefix first, so that an ambiguous one cancels nothing.
static int cancel_named(struct batch *b, const struct nl_operands *operands) {
    for (size_t i = 0; i < operands->count; i++) {
        const char *id = operands->items[i];
        char full_id[NL_ID_SIZE];
        if (operands->count > 1 && !nl_text_id_ok(id)) {
            return nl_cli_usage(b->cli, "'%s' is not a valid task id; nothing was cancelled", id);
        }
        if (nl_resolve_id(b->cli, NL_ID_TASK, false, &id, full_id) != NL_EXIT_OK) {
            return NL_EXIT_USAGE;
        }
        if (operands->count == 1) {
            return cancel_one(b->cli, id, b->options);
        }
        if (json_array_append_new(b->ids, json_string(id)) != 0) {
            return nl_cli_usage(b->cli, "out of memory");
        }
    }
    int rc = cancel_all(b);
    return rc == NL_EXIT_OK && b->too_late > 0 ? NL_EXIT_FAILED : rc;
}

// ---- filters -----------------------------------------------------------------

static bool take_page(void *user, Nodelink__V1__Task *const *tasks, size_t n,
                      const Nodelink__V1__ReplyHeader *header) {
    struct batch *b = user;
    bool ok = true;
    b->matched += n;
    for (size_t i = 0; ok && i < n; i++) {
        if (!b->options->dry_run) {
            ok = json_array_append_new(b->ids, json_string(tasks[i]->id)) == 0;
        } else if (nl_output_is_text(b->cli)) {
            nl_task_row(&b->table, tasks[i]);
        } else {
            ok = nl_output_print_item(nl_json_task(tasks[i], header), &b->printed);
        }
    }
    return ok && !b->table.failed;
}

// Reports a mistyped agent or run. Call it only if nothing matched, because tasks can outlive both.
static int check_names(struct nl_cli *cli, const struct nl_task_filter *f) {
    int rc = NL_EXIT_OK;
    if (f->agent != NULL) {
        struct nl_selected agents = {0};
        const struct nl_wanted wanted = {.selection = f->agent};
        rc = nl_selected_exit(&agents, nl_select_single(cli, &wanted, &agents));
        nl_selected_close(&agents);
    }
    if (rc == NL_EXIT_OK && f->run != NULL) {
        Nodelink__V1__GetRunRequest request = NODELINK__V1__GET_RUN_REQUEST__INIT;
        request.run_id = nl_message_text(f->run);
        request.brief = true;
        nl_rpc_message_free(nl_cli_read(cli, "GetRun", &request.base, "read the run", &rc));
    }
    return rc;
}

static int cancel_matching(struct nl_cli *cli, struct batch *b) {
    const struct options *o = b->options;
    const struct nl_task_search search = {.filter = &o->filter,
                                          .brief = nl_output_is_text(cli) || !o->dry_run,
                                          .only_open = true,
                                          .each = take_page,
                                          .user = b};
    int rc = nl_task_search(cli, &search);
    if (rc == NL_EXIT_OK && b->matched == 0) {
        rc = check_names(cli, &o->filter);
    }
    if (rc == NL_EXIT_OK && o->dry_run) {
        nl_output_end_list(cli, b->printed, &b->table);
        return NL_EXIT_OK;
    }
    // Newest first, so that a stopped task does not make room for a queued one.
    return rc == NL_EXIT_OK ? cancel_all(b) : rc;
}

static int run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    const char *filter = nl_args_typed_beside(operands, NO_FILTERS);
    if (operands->count > 0 && (filter != NULL || o->dry_run)) {
        return nl_cli_usage(cli, "--%s cannot be combined with task ids",
                            filter != NULL ? filter : "dry-run");
    }
    if (operands->count == 0 && filter == NULL) {
        return nl_cli_usage(
            cli,
            "usage: nodelink task cancel TASK..., or with filters such as --agent and --state");
    }
    struct batch b = {.cli = cli, .options = o, .ids = json_array()};
    nl_table_init(&b.table, NL_TASK_TITLES);
    int rc = filter != NULL ? cancel_matching(cli, &b) : cancel_named(&b, operands);
    nl_table_close(&b.table);
    json_decref(b.ids);
    return rc;
}

static int run_kill(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    return cancel_one(cli, operands->items[0], options);
}

const struct nl_command NL_CMD_TASK_CANCEL = {
    .name = "task cancel",
    .operands = "[TASK...]",
    .summary = "Cancel tasks and stop all of their processes",
    .details =
        "Either give the ids of the tasks, or select unfinished tasks with filter flags such as "
        "--agent. Cancelling a task does not stop its run; use 'nodelink run cancel RUN' for "
        "that.\n"
        "\n"
        "The exit code is 1 if a task could not be cancelled, or if a named task had already "
        "ended.\n",
    .examples =
        "nodelink task cancel k3x7qa --reason \"wrong host\"\n"
        "nodelink task cancel --agent web-1 --state pending\n",
    .single_filters = (const char *const[]){NL_TASK_SINGLE_FILTERS, "since", "until", NULL},
    .args = ARGS,
    .options_size = sizeof(struct options),
    .max = IDS_MAX,
    .list = {.name = "tasks"},
    .run = run,
};

const struct nl_command NL_CMD_SESSION_KILL = {
    .name = "session kill",
    .alias = "session remove",
    .operands = "SESSION",
    .summary = "End a session and stop all of its processes",
    .details = "The exit code is 1 if the session had already ended.\n",
    .examples = "nodelink session kill k3x7qa\n",
    .args = SESSION_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_kill,
};
