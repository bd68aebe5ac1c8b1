// `nodelink hold`: lists and releases the work that a restore or recovery put on hold.
#include <inttypes.h>
#include <string.h>

#include "common/proto/display.h"
#include "tools/core/commands.h"
#include "tools/core/format.h"

typedef Nodelink__V1__HoldReply Reply;

// Lists the work on hold. `only` is the address of the node to ask, or NULL for any node.
static Reply *call_list_hold(const struct nl_cli *cli, const char *only, const char *what,
                             int *ret_exit) {
    Nodelink__V1__ListHoldRequest request = NODELINK__V1__LIST_HOLD_REQUEST__INIT;
    struct nl_client_call call = {.method = "ListHold", .request = &request.base, .only = only};
    return nl_cli_call(cli, &call, what, ret_exit);
}

static void add_untracked_tasks(const struct nl_cli *cli, json_t *list, const Reply *reply) {
    if (reply->untracked_omitted > 0) {
        nl_output_notice(cli, "%" PRIu32 " more untracked tasks of node %s are not shown",
                         reply->untracked_omitted, reply->header->node);
    }
    for (size_t i = 0; i < reply->n_untracked; i++) {
        json_array_append_new(list, json_pack("{s:s, s:s}", "id", reply->untracked[i]->id, "agent",
                                              reply->untracked[i]->agent_id));
    }
}

// Asks every node for untracked tasks: those that an agent runs but the restored state does not
// contain. Each node knows only the untracked tasks of its own agents. A node that is down has no
// agents and can be skipped.
static json_t *collect_untracked_tasks(const struct nl_cli *cli, const Reply *first) {
    Nodelink__V1__GetStatusRequest request = NL_BRIEF_STATUS_REQUEST;
    json_t *list = json_array();
    add_untracked_tasks(cli, list, first);
    ProtobufCMessage *message = nl_cli_read(cli, "GetStatus", &request.base, NULL, NULL);
    bool complete = message != NULL;
    const Nodelink__V1__GetStatusReply *status = (const void *)message;
    for (size_t i = 0; status != NULL && i < status->n_members; i++) {
        const Nodelink__V1__Member *member = status->members[i];
        if (!member->up || strcmp(member->name, first->header->node) == 0) {
            continue;
        }
        Reply *reply = call_list_hold(cli, member->grpc_address, NULL, NULL);
        complete = complete && reply != NULL;
        if (reply != NULL) {
            add_untracked_tasks(cli, list, reply);
            nl_rpc_message_free(&reply->base);
        }
    }
    if (!complete) {
        fputs("nodelink: note: a node did not answer, so untracked tasks may be missing\n", stderr);
    }
    nl_rpc_message_free(message);
    return list;
}

static void warn_of_untracked_tasks(const json_t *untracked) {
    const json_t *first = json_array_get(untracked, 0);
    if (first != NULL) {
        fprintf(stderr,
                "nodelink: note: untracked tasks are still running (%zu, such as %s on %s). On "
                "their hosts, runs with a lock and schedules that allow no overlap may wait for "
                "them. List them with nodelink hold list, and stop one with nodelink task cancel\n",
                json_array_size(untracked), json_string_value(json_object_get(first, "id")),
                json_string_value(json_object_get(first, "agent")));
    }
}

static void print_json(const Reply *reply, json_t *untracked) {
    json_t *held = json_array();
    for (size_t i = 0; i < reply->n_held; i++) {
        const Nodelink__V1__HeldWork *work = reply->held[i];
        json_array_append_new(held, json_pack("{s:s, s:s, s:s, s:s}", "kind", work->kind, "id",
                                              work->id, "agents", work->agents, "cmd", work->cmd));
    }
    nl_output_print(json_pack("{s:I, s:o, s:O}", "count", (json_int_t)reply->count, "held", held,
                              "untracked", untracked));
}

static void print_table(const Reply *reply, const json_t *untracked) {
    static const char *const TITLES[] = {"KIND", "ID", "AGENTS", "COMMAND", NULL};
    struct nl_table table;
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < reply->n_held; i++) {
        const Nodelink__V1__HeldWork *work = reply->held[i];
        nl_table_add(&table, "%s", work->kind);
        nl_table_add(&table, "%s", work->id);
        nl_table_add(&table, "%s", work->agents);
        char readable[NL_READABLE_CMD_SIZE];
        nl_table_add(&table, "%s", nl_readable_cmd(work->cmd, readable));
    }
    for (size_t i = 0; i < json_array_size(untracked); i++) {
        const json_t *task = json_array_get(untracked, i);
        nl_table_add(&table, "untracked");
        nl_table_add(&table, "%s", json_string_value(json_object_get(task, "id")));
        nl_table_add(&table, "%s", json_string_value(json_object_get(task, "agent")));
        nl_table_add(&table, "(running on the host; newer than the restored data)");
    }
    if (table.n_cells > 0) {
        nl_table_print(&table, stdout);
    } else {
        fputs("Nothing is on hold.\n", stderr);
    }
    nl_table_close(&table);
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    int rc = NL_EXIT_OK;
    (void)operands;
    (void)options;
    Reply *reply = call_list_hold(cli, NULL, "list the work on hold", &rc);
    if (reply == NULL) {
        return rc;
    }
    json_t *untracked = collect_untracked_tasks(cli, reply);
    if (!nl_output_is_text(cli)) {
        print_json(reply, untracked);
    } else {
        print_table(reply, untracked);
        warn_of_untracked_tasks(untracked);
    }
    if (reply->count > reply->n_held) {
        nl_output_notice(cli, "%" PRIu64 " more items are on hold and are not shown",
                         reply->count - reply->n_held);
    }
    json_decref(untracked);
    nl_rpc_message_free(&reply->base);
    return NL_EXIT_OK;
}

static void check_untracked_tasks(const struct nl_cli *cli) {
    Reply *reply = call_list_hold(cli, NULL, NULL, NULL);
    if (reply == NULL) {
        fputs("nodelink: note: cannot check for untracked tasks; run nodelink hold list\n", stderr);
        return;
    }
    json_t *untracked = collect_untracked_tasks(cli, reply);
    warn_of_untracked_tasks(untracked);
    json_decref(untracked);
    nl_rpc_message_free(&reply->base);
}

static int run_release(struct nl_cli *cli, const struct nl_operands *operands,
                       const void *options) {
    Nodelink__V1__ReleaseHoldRequest request = NODELINK__V1__RELEASE_HOLD_REQUEST__INIT;
    int rc = NL_EXIT_OK;
    (void)operands;
    (void)options;
    ProtobufCMessage *message =
        nl_cli_change_idempotent(cli, "ReleaseHold", &request.base, "release the hold", &rc);
    const Reply *reply = (const void *)message;
    if (reply != NULL && !nl_output_is_text(cli)) {
        nl_output_print(json_pack("{s:I}", "released", (json_int_t)reply->count));
    } else if (reply != NULL && reply->count > 0) {
        nl_cli_confirm(cli, "Released everything that was on hold (%" PRIu64 ").", reply->count);
    } else if (reply != NULL) {
        nl_cli_confirm(cli, "Nothing is on hold.");
    }
    if (reply != NULL) {
        check_untracked_tasks(cli);
    }
    nl_rpc_message_free(message);
    return rc;
}

const struct nl_command NL_CMD_HOLD_LIST = {
    .name = "hold list",
    .operands = "",
    .summary = "List the work on hold after a restore or recovery",
    .details =
        "A restore or recovery puts unfinished runs, pending tasks and schedules on hold. This "
        "work may already have run, or been cancelled, after the restored data was saved. It "
        "therefore starts nothing until you run 'nodelink hold release'. The cluster also puts "
        "work on hold if agents detect that the nodes were reverted to a VM or disk snapshot.\n"
        "\n"
        "The list also shows untracked tasks. An untracked task is still running on its host, but "
        "the cluster has no record of it. Either the task started after the restored data was "
        "saved, or its record has expired. The cluster leaves the task running and does not record "
        "its result.\n",
    .examples = "nodelink hold list\n",
    .args = NL_NO_ARGS,
    .run = run_list,
};

const struct nl_command NL_CMD_HOLD_RELEASE = {
    .name = "hold release",
    .operands = "",
    .summary = "Continue all work that is on hold",
    .details =
        "If some work must not run again, first cancel those runs and tasks, and pause or remove "
        "those schedules. Schedules skip the runs missed during the hold.\n",
    .examples = "nodelink hold release\n",
    .args = NL_NO_ARGS,
    .run = run_release,
};
