// `nodelink node` commands that remove a node or transfer leadership.
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/clock.h"
#include "tools/cluster/node_change.h"
#include "tools/core/commands.h"

enum { STOP_MS = 30000, ASK_MS = 1000, AGAIN_MS = 200 };

static int report_unknown_node(const struct nl_cli *cli, const Nodelink__V1__GetStatusReply *status,
                               const char *name) {
    char names[700] = "";
    size_t at = 0;
    for (size_t i = 0; i < status->n_members && at < sizeof names; i++) {
        int n = snprintf(names + at, sizeof names - at, "%s%s", i > 0 ? ", " : "",
                         status->members[i]->name);
        at += n > 0 ? (size_t)n : 0;
    }
    return nl_cli_error(cli, "NOT_FOUND", NULL, "failed: no node is called %s; the nodes are %s",
                        name, names);
}

// ---- remove ------------------------------------------------------------------------

// Waits for the node to hand over its agents and stop. Its machine may then be switched off.
static bool wait_until_stopped(const struct nl_cli *cli, const char *address, uint64_t timeout_ms) {
    Nodelink__V1__GetStatusRequest request = NL_BRIEF_STATUS_REQUEST;
    uint64_t deadline = nl_clock_mono_ms() + (timeout_ms != 0 ? timeout_ms : STOP_MS);
    bool stopped = false;
    while (!stopped && nl_clock_mono_ms() < deadline) {
        struct nl_client_call call = {
            .method = "GetStatus", .request = &request.base, .timeout_ms = ASK_MS, .only = address};
        struct nl_client_error error;
        ProtobufCMessage *reply = nl_cli_try(cli, NULL, &call, &error);
        stopped = reply == NULL && error.unreachable && !error.dns_failed;
        nl_rpc_message_free(reply);
        nl_cli_pause_ms(stopped ? 0 : AGAIN_MS);
    }
    return stopped;
}

static int report_removal(const struct nl_cli *cli, const struct nl_node_options *o,
                          const Nodelink__V1__Member *member) {
    bool stopped = !member->up || wait_until_stopped(cli, member->grpc_address, o->timeout_ms);
    nl_output_result(
        cli,
        json_pack("{s:s, s:I, s:b, s:b}", "node", member->name, "id", (json_int_t)member->id,
                  "removed", 1, "stopped", (int)stopped),
        stopped ? "%s is removed\n" : "%s is removed, but still responds; stop it on its host\n",
        member->name);
    return NL_EXIT_OK;
}

static int remove_member(const struct nl_cli *cli, const struct nl_node_options *o,
                         const Nodelink__V1__GetStatusReply *status,
                         const Nodelink__V1__Member *member) {
    Nodelink__V1__ChangeNodeRequest request = NODELINK__V1__CHANGE_NODE_REQUEST__INIT;
    char plan[600];
    int rc = NL_EXIT_OK;
    request.verb = NODELINK__V1__CHANGE_NODE_REQUEST__VERB__REMOVE;
    request.node = member->name;
    snprintf(
        plan, sizeof plan, "Node %s (%s) will leave %s permanently%s%s%s", member->name,
        member->grpc_address, status->cluster, member->up ? ", and its process will stop." : ".",
        member->up ? " Its agents will reconnect to the other nodes, and tasks keep running." : "",
        member->id == status->leader_id
            ? "\nIt is the leader: another node takes over first, and writes pause briefly."
            : "");
    if (!nl_node_agree(cli, o, &request, plan, &rc)) {
        return rc;
    }
    Nodelink__V1__ChangeNodeReply *reply = nl_node_change(cli, o, &request, &rc);
    if (reply == NULL) {
        return rc;
    }
    nl_node_follow(cli, status, reply);
    nl_rpc_message_free(&reply->base);
    return report_removal(cli, o, member);
}

static int run_remove(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    int rc = NL_EXIT_OK;
    Nodelink__V1__GetStatusReply *status = nl_node_status(cli, &rc);
    if (status == NULL) {
        return rc;
    }
    const Nodelink__V1__Member *member = nl_node_named(status, operands->items[0]);
    rc = member != NULL ? remove_member(cli, options, status, member)
                        : report_unknown_node(cli, status, operands->items[0]);
    nl_rpc_message_free(&status->base);
    return rc;
}

const struct nl_command NL_CMD_NODE_REMOVE = {
    .name = "node remove",
    .operands = "NODE",
    .summary = "Remove a node from the cluster permanently",
    .details =
        "If the node is running, this command waits until it shuts itself down. You can add its "
        "machine again with 'nodelink node add'. To remove a node and add a new one in one step, "
        "use 'nodelink node replace'.\n",
    .examples = "nodelink node remove n4\n",
    .args = NL_NODE_ARGS,
    .options_size = sizeof(struct nl_node_options),
    .min = 1,
    .max = 1,
    .run = run_remove,
};

// ---- lead --------------------------------------------------------------------------

static int transfer_leadership(const struct nl_cli *cli, const struct nl_node_options *o,
                               const Nodelink__V1__Member *member) {
    Nodelink__V1__ChangeNodeRequest request = NODELINK__V1__CHANGE_NODE_REQUEST__INIT;
    char plan[400];
    int rc = NL_EXIT_OK;
    request.verb = NODELINK__V1__CHANGE_NODE_REQUEST__VERB__LEAD;
    request.node = member->name;
    snprintf(plan, sizeof plan, "Node %s will become the leader. Writes pause briefly.",
             member->name);
    if (!nl_node_agree(cli, o, &request, plan, &rc)) {
        return rc;
    }
    Nodelink__V1__ChangeNodeReply *reply = nl_node_change(cli, o, &request, &rc);
    if (reply != NULL) {
        nl_output_result(cli,
                         json_pack("{s:s, s:I, s:b}", "node", member->name, "id",
                                   (json_int_t)reply->id, "leads", 1),
                         "%s leads\n", member->name);
        nl_rpc_message_free(&reply->base);
    }
    return rc;
}

static int run_lead(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    int rc = NL_EXIT_OK;
    Nodelink__V1__GetStatusReply *status = nl_node_status(cli, &rc);
    if (status == NULL) {
        return rc;
    }
    const Nodelink__V1__Member *member = nl_node_named(status, operands->items[0]);
    rc = member != NULL ? transfer_leadership(cli, options, member)
                        : report_unknown_node(cli, status, operands->items[0]);
    nl_rpc_message_free(&status->base);
    return rc;
}

const struct nl_command NL_CMD_NODE_LEAD = {
    .name = "node lead",
    .operands = "NODE",
    .summary = "Transfer leadership to a node",
    .examples = "nodelink node lead n1\n",
    .args = NL_NODE_ARGS,
    .options_size = sizeof(struct nl_node_options),
    .min = 1,
    .max = 1,
    .run = run_lead,
};
