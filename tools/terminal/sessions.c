// `nodelink session list`: the open terminals and who is attached to them.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/term/columns.h"
#include "tools/core/commands.h"
#include "tools/core/view.h"
#include "tools/terminal/participants.h"

enum { PAGE = 500, WHO_MAX = 512, CMD_COLUMNS = 40 };

struct options {
    bool stale;
};

static const struct nl_arg ARGS[] = {NL_STALE_ARG(struct options), {0}};

static const char *const TITLES[] = {"SESSION",      "AGENT",    "STATE", "CREATED",
                                     "WHO-IS-THERE", "RECORDED", "CMD",   NULL};

struct listing {
    struct nl_cli *cli;
    struct nl_client *client;
    struct nl_table table;
    uint64_t count;
};

static void add_row(struct nl_table *table, const Nodelink__V1__Task *task,
                    const nl_participants *answer) {
    char time[32], who[WHO_MAX], cmd[4 * CMD_COLUMNS];
    nl_participants_text(answer, who, sizeof who);
    nl_text_fit(cmd, sizeof cmd, task->spec != NULL ? task->spec->cmd : "", CMD_COLUMNS);
    nl_table_add(table, "%s", task->id);
    nl_table_add(table, "%s", task->spec != NULL ? task->spec->agent_id : "");
    nl_table_add(table, "%s", nl_format_task_state(task->state));
    nl_table_add(table, "%s", nl_format_time(time, task->created_ms));
    nl_table_add(table, "%s", who);
    nl_table_add(table, "%s", nl_participants_recorded(answer));
    nl_table_add(table, "%s", cmd);
}

// Prints one page of sessions. Returns false if out of memory.
static bool print_page(struct listing *to, const Nodelink__V1__ListTasksReply *reply) {
    nl_participants **answers = calloc(reply->n_tasks + 1, sizeof *answers);
    bool ok = answers != NULL;
    if (ok) {
        nl_participants_ask(to->client, reply->tasks, reply->n_tasks, answers);
    }
    for (size_t i = 0; ok && i < reply->n_tasks; i++) {
        if (!nl_output_is_text(to->cli)) {
            json_t *item = nl_json_task(reply->tasks[i], reply->header);
            json_object_set_new(item, "attached", nl_participants_json(answers[i]));
            ok = nl_output_print_item(item, &to->count);
        } else {
            add_row(&to->table, reply->tasks[i], answers[i]);
        }
    }
    for (size_t i = 0; answers != NULL && i < reply->n_tasks; i++) {
        nl_rpc_message_free(answers[i] != NULL ? &answers[i]->base : NULL);
    }
    free(answers);
    return ok && !to->table.failed;
}

// Fetches and prints all pages. On failure, returns false and sets *ret_error.
static bool fetch_all_pages(struct listing *to, Nodelink__V1__ListTasksRequest *request,
                            struct nl_client_error *ret_error) {
    struct nl_client_call call = {.method = "ListTasks",
                                  .request = &request->base,
                                  .min_index = &request->read->min_index,
                                  .repeat = NL_CLIENT_READ,
                                  .timeout_ms = to->cli->timeout_ms};
    char *token = strdup("");
    bool ok = token != NULL;
    for (bool more = true; ok && more;) {
        ProtobufCMessage *message = NULL;
        request->page_token = token;
        ok = nl_client_wait(to->client, &call, &message, ret_error);
        if (ok) {
            const Nodelink__V1__ListTasksReply *reply = (const void *)message;
            free(token);
            token = strdup(reply->next_page_token);
            ok = print_page(to, reply) && token != NULL;
            more = ok && *token != '\0';
            if (!ok) {
                *ret_error =
                    (struct nl_client_error){.code = NL_RPC_INTERNAL, .text = "out of memory"};
            }
        }
        nl_rpc_message_free(message);
    }
    free(token);
    return ok;
}

static int list_sessions(struct nl_cli *cli, Nodelink__V1__ListTasksRequest *request) {
    struct listing to = {.cli = cli, .client = nl_cli_client(cli)};
    struct nl_client_error error = {.code = NL_RPC_INTERNAL, .text = "out of memory"};
    if (to.client == NULL) {
        return NL_EXIT_FAILED;
    }
    nl_table_init(&to.table, TITLES);
    bool ok = fetch_all_pages(&to, request, &error);
    if (!ok) {
        nl_cli_fail_call(cli, &error, "list sessions");
    } else if (!nl_output_is_text(cli)) {
        nl_output_end_items(to.count);
    } else {
        nl_table_print(&to.table, stdout);
        nl_stale_label(cli, request->read->stale);
    }
    nl_table_close(&to.table);
    nl_client_free(to.client);
    return ok ? NL_EXIT_OK : error.unreachable ? NL_EXIT_UNREACHABLE : NL_EXIT_FAILED;
}

static int run_session_list(struct nl_cli *cli, const struct nl_operands *operands,
                            const void *options) {
    Nodelink__V1__TaskState states[] = {
        NODELINK__V1__TASK_STATE__TASK_PENDING, NODELINK__V1__TASK_STATE__TASK_DISPATCHED,
        NODELINK__V1__TASK_STATE__TASK_RUNNING, NODELINK__V1__TASK_STATE__TASK_UNKNOWN};
    Nodelink__V1__ListTasksRequest request = NODELINK__V1__LIST_TASKS_REQUEST__INIT;
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    read.stale = ((const struct options *)options)->stale;
    request.read = &read;
    request.limit = PAGE;
    request.brief = nl_output_is_text(cli);
    request.states = states;
    request.n_states = sizeof states / sizeof states[0];
    request.sessions = true;
    request.agent_id = operands->count > 0 ? operands->items[0] : (char *)"";
    return list_sessions(cli, &request);
}

const struct nl_command NL_CMD_SESSION_LIST = {
    .name = "session list",
    .alias = "sessions",
    .operands = "[AGENT]",
    .summary = "List open terminal sessions and who is attached",
    .details =
        "Each agent reports its attached clients. The list shows ? if an agent does not respond "
        "within 2 seconds.\n",
    .examples =
        "nodelink session list\n"
        "nodelink session list web-1\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .max = 1,
    .run = run_session_list,
};
