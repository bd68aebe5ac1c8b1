#include <inttypes.h>
#include <stdio.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/json/view.h"
#include "common/proto/labels.h"
#include "common/term/columns.h"
#include "tools/core/commands.h"
#include "tools/core/remove.h"
#include "tools/core/view.h"

struct options {
    struct nl_arg_list labels;
    uint64_t uses, expires_ms;
    const char *ephemeral;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg CREATE_ARGS[] = {
    {"label", 'l', NL_ARG_LIST, ARG(labels), "KEY=VALUE", NULL,
     "Label to set on every agent that joins with this token"},
    {"uses", 0, NL_ARG_U64, ARG(uses), "N", "1", "Number of hosts that can join with the token"},
    {"expires", 0, NL_ARG_DURATION, ARG(expires_ms), "DURATION", "1h",
     "How long the token is valid"},
    {"ephemeral", 0, NL_ARG_STRING, ARG(ephemeral), "DURATION", NULL,
     "Mark the joining hosts as temporary. Selectors skip such a host while its agent is lost, and "
     "the cluster deletes the agent after it has been lost for this long"},
    {0},
};

// ---- create --------------------------------------------------------------------

static int create_join_token(struct nl_cli *cli, const struct options *o,
                             const struct nl_labels *labels) {
    Nodelink__V1__CreateJoinTokenRequest request = NODELINK__V1__CREATE_JOIN_TOKEN_REQUEST__INIT;
    request.uses = (uint32_t)o->uses;
    request.valid_ms = o->expires_ms;
    if (o->ephemeral != NULL &&
        (nl_parse_duration_ms(o->ephemeral, &request.ephemeral_ms) != NL_OK ||
         request.ephemeral_ms == 0)) {
        return nl_cli_usage(cli, "--ephemeral needs a duration greater than 0, such as 30m");
    }
    request.n_labels = labels->count;
    request.labels = labels->pointers;
    int rc = NL_EXIT_OK;
    ProtobufCMessage *message =
        nl_cli_change(cli, "CreateJoinToken", &request.base, "create a join token", &rc);
    const Nodelink__V1__CreateJoinTokenReply *reply = (const void *)message;
    if (reply != NULL &&
        !nl_output_value(cli, json_pack("{s:s, s:s, s:I}", "id", reply->id, "token", reply->token,
                                        "expires_ms", (json_int_t)reply->expires_ms))) {
        puts(reply->token);
        nl_cli_confirm(cli, "Created join token %s. It is shown only once.", reply->id);
    }
    nl_rpc_message_free(message);
    return rc;
}

static int run_create(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    struct nl_labels labels;
    const char *bad = "";
    (void)operands;
    if (o->uses == 0 || o->uses > UINT32_MAX || o->expires_ms == 0) {
        return nl_cli_usage(cli, "--uses and --expires must be greater than 0");
    }
    int rc = nl_labels_parse_lists(o->labels.items, o->labels.count, &labels, &bad) == NL_OK
                 ? create_join_token(cli, o, &labels)
                 : nl_cli_usage(cli, "--label %s is not KEY=VALUE", bad);
    nl_labels_close(&labels);
    return rc;
}

// ---- list ----------------------------------------------------------------------

static json_t *join_token_to_json(const Nodelink__V1__JoinToken *token) {
    return json_pack("{s:s, s:o, s:i, s:i, s:I, s:I, s:I}", "id", token->id, "labels",
                     nl_json_labels(token->labels, token->n_labels), "uses", (int)token->uses,
                     "uses_max", (int)token->uses_max, "expires_ms", (json_int_t)token->expires_ms,
                     "created_ms", (json_int_t)token->created_ms, "ephemeral_ms",
                     (json_int_t)token->ephemeral_ms);
}

static void add_row(struct nl_table *table, const Nodelink__V1__JoinToken *token) {
    char expires[32], labels[512], ephemeral[32] = "-";
    const Nodelink__V1__Agent as_agent = {.n_labels = token->n_labels, .labels = token->labels};
    nl_text_time(expires, token->expires_ms);
    nl_agent_labels_text(&as_agent, labels, sizeof labels);
    nl_table_add(table, "%s", token->id);
    nl_table_add(table, "%" PRIu32 " of %" PRIu32, token->uses, token->uses_max);
    nl_table_add(table, "%s", expires);
    nl_table_add(table, "%s", labels);
    if (token->ephemeral_ms != 0) {
        nl_text_duration(ephemeral, token->ephemeral_ms);
    }
    nl_table_add(table, "%s", ephemeral);
}

static const char *const TITLES[] = {"ID", "USED", "EXPIRES", "LABELS", "EPHEMERAL", NULL};

static void print_list(const struct nl_cli *cli, const Nodelink__V1__ListJoinTokensReply *reply) {
    struct nl_table table;
    json_t *list = json_array();
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < reply->n_tokens; i++) {
        json_array_append_new(list, join_token_to_json(reply->tokens[i]));
        add_row(&table, reply->tokens[i]);
    }
    if (!nl_output_value(cli, list)) {
        nl_table_print(&table, stdout);
    }
    nl_table_close(&table);
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__ListJoinTokensRequest request = NODELINK__V1__LIST_JOIN_TOKENS_REQUEST__INIT;
    (void)operands;
    (void)options;
    int rc = NL_EXIT_OK;
    ProtobufCMessage *message =
        nl_cli_read(cli, "ListJoinTokens", &request.base, "list join tokens", &rc);
    if (message != NULL) {
        print_list(cli, (const void *)message);
    }
    nl_rpc_message_free(message);
    return rc;
}

// ---- revoke --------------------------------------------------------------------

static int run_revoke(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__RevokeJoinTokenRequest request = NODELINK__V1__REVOKE_JOIN_TOKEN_REQUEST__INIT;
    (void)options;
    request.id = nl_token_id(operands->items[0]);
    return nl_remove(cli, &(struct nl_removal){.method = "RevokeJoinToken",
                                               .request = &request.base,
                                               .verb = "revoke",
                                               .kind = "join token",
                                               .name = request.id,
                                               .key = "id"});
}

const struct nl_command NL_CMD_AGENT_JOIN_TOKEN = {
    .name = "agent join-token",
    .alias = "agent join-token create",
    .operands = "",
    .summary = "Create a token that lets new hosts join as agents",
    .details =
        "After you create the token, run this command on the new host:\n"
        "  nodelink-agent join NODE:7000 --token TOKEN\n"
        "\n"
        "The token is shown only once; the cluster stores only its hash.\n",
    .examples =
        "nodelink agent join-token\n"
        "nodelink agent join-token --label role=web --uses 50 --expires 1d\n",
    .args = CREATE_ARGS,
    .options_size = sizeof(struct options),
    .run = run_create,
};

const struct nl_command NL_CMD_AGENT_JOIN_TOKEN_LIST = {
    .name = "agent join-token list",
    .operands = "",
    .summary = "List join tokens and how often they were used",
    .examples = "nodelink agent join-token list\n",
    .args = NL_NO_ARGS,
    .run = run_list,
};

const struct nl_command NL_CMD_AGENT_JOIN_TOKEN_REVOKE = {
    .name = "agent join-token revoke",
    .alias = "agent join-token remove",
    .operands = "JOIN-TOKEN",
    .summary = "Revoke a join token",
    .details =
        "JOIN-TOKEN is an id from 'nodelink agent join-token list', or the token itself. Hosts "
        "that have already joined are not affected.\n",
    .examples = "nodelink agent join-token revoke k3x7qa\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_revoke,
};
