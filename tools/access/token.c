#include <stdio.h>

#include "common/base/text.h"
#include "tools/access/access.h"
#include "tools/commands.h"
#include "tools/remove.h"
#include "tools/view.h"

struct options {
    const char *user, *name;
    uint64_t expires_ms;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg CREATE_ARGS[] = {
    {"user", 'u', NL_ARG_STRING, ARG(user), "NAME", NULL, "whose token it is"},
    {"name", 0, NL_ARG_STRING, ARG(name), "TEXT", NULL, "what it is for, to tell it from others"},
    {"expires", 0, NL_ARG_DURATION, ARG(expires_ms), "DURATION", NULL,
     "for how long; without it until it is revoked"},
    {0},
};
static const struct nl_arg NO_ARGS[] = {{0}};

static int run_create(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    Nodelink__V1__CreateUserTokenRequest request = NODELINK__V1__CREATE_USER_TOKEN_REQUEST__INIT;
    int rc = NL_EXIT_OK;
    (void)operands;
    if (o->user == NULL) {
        return nl_cli_usage(cli, "--user is missing: whose token is it?");
    }
    request.user = (char *)(uintptr_t)o->user;
    request.name = o->name != NULL ? (char *)(uintptr_t)o->name : request.name;
    request.valid_ms = o->expires_ms;
    struct nl_client_call call = {
        .method = "CreateUserToken", .request = &request.base, .repeat = NL_CLIENT_ONCE};
    ProtobufCMessage *message = nl_cli_call(cli, &call, "make a token", &rc);
    const Nodelink__V1__CreateUserTokenReply *reply = (const void *)message;
    if (reply != NULL && cli->json) {
        nl_cli_print_json(json_pack("{s:s, s:s, s:s, s:I}", "id", reply->id, "user", request.user,
                                    "token", reply->token, "expires_ms",
                                    (json_int_t)reply->expires_ms));
    } else if (reply != NULL) {
        puts(reply->token);
    }
    nl_rpc_message_free(message);
    return rc;
}

static const char *const TITLES[] = {"ID", "USER", "NAME", "USED", "EXPIRES", NULL};

static void print_json(const Nodelink__V1__ListAccessReply *reply) {
    json_t *list = json_array();
    for (size_t i = 0; i < reply->n_tokens; i++) {
        const Nodelink__V1__UserToken *token = reply->tokens[i];
        json_array_append_new(
            list, json_pack("{s:s, s:s, s:s, s:I, s:I}", "id", token->id, "user", token->user,
                            "name", token->name, "used_ms", (json_int_t)token->used_ms,
                            "expires_ms", (json_int_t)token->expires_ms));
    }
    nl_cli_print_json(list);
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    int rc = NL_EXIT_OK;
    (void)operands;
    (void)options;
    Nodelink__V1__ListAccessReply *reply = nl_access_list(cli, &rc);
    if (reply != NULL && cli->json) {
        print_json(reply);
    } else if (reply != NULL) {
        struct nl_table table;
        char expires[32], used[32];
        nl_table_init(&table, TITLES);
        for (size_t i = 0; i < reply->n_tokens; i++) {
            const Nodelink__V1__UserToken *token = reply->tokens[i];
            nl_text_time(expires, token->expires_ms);
            nl_text_time(used, token->used_ms);
            nl_table_add(&table, "%s", token->id);
            nl_table_add(&table, "%s", token->user);
            nl_table_add(&table, "%s", token->name);
            nl_table_add(&table, "%s", token->used_ms != 0 ? used : "never");
            nl_table_add(&table, "%s", token->expires_ms != 0 ? expires : "never");
        }
        nl_table_print(&table, stdout);
        nl_table_close(&table);
    }
    nl_rpc_message_free(reply != NULL ? &reply->base : NULL);
    return rc;
}

static int run_revoke(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__ChangeAccessRequest request = NODELINK__V1__CHANGE_ACCESS_REQUEST__INIT;
    (void)options;
    request.revoke_token = nl_token_id(operands->items[0]);
    return nl_access_take_away(cli, &request, "token", request.revoke_token);
}

const struct nl_command NL_CMD_TOKEN_CREATE = {
    .name = "token create",
    .operands = "",
    .summary = "make a token for a user, and print it",
    .details =
        "It is shown once; the cluster keeps the SHA-256 of its secret part. To replace one,\n"
        "make another, put it where the old one was, and revoke that.\n",
    .args = CREATE_ARGS,
    .options_size = sizeof(struct options),
    .run = run_create,
};

const struct nl_command NL_CMD_TOKEN_LIST = {
    .name = "token list",
    .operands = "",
    .summary = "users' tokens, and when each was last used, to the hour",
    .args = NO_ARGS,
    .run = run_list,
};

const struct nl_command NL_CMD_TOKEN_REVOKE = {
    .name = "token revoke",
    .operands = "ID",
    .summary = "nobody gets in with it any more; what is open with it ends",
    .details = "ID is what token list shows, or the whole token.\n",
    .args = NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_revoke,
};
