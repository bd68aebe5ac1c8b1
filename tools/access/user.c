#include <stdio.h>
#include <string.h>

#include "tools/access/access.h"
#include "tools/commands.h"
#include "tools/view.h"

struct options {
    struct nl_arg_list roles;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ADD_ARGS[] = {
    {"role", 'r', NL_ARG_LIST, ARG(roles), "ROLE[,...]", NULL,
     "viewer, operator, admin, or one of `nodelink role list`; several add up"},
    {0},
};
static const struct nl_arg NO_ARGS[] = {{0}};

static int run_add(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    struct nl_access_words roles;
    char what[256];
    int rc = NL_EXIT_FAILED;
    if (o->roles.count == 0) {
        return nl_cli_usage(cli, "--role is missing: what may %s do?", operands->items[0]);
    }
    if (nl_access_split(&o->roles, &roles)) {
        Nodelink__V1__ChangeAccessRequest request = NODELINK__V1__CHANGE_ACCESS_REQUEST__INIT;
        Nodelink__V1__User user = NODELINK__V1__USER__INIT;
        user.name = operands->items[0];
        user.n_roles = roles.count;
        user.roles = roles.items;
        request.set_user = &user;
        snprintf(what, sizeof what, "add user %s", user.name);
        rc = nl_access_change(cli, &request, what);
        if (rc == NL_EXIT_OK && cli->json) {
            nl_cli_print_json(json_pack("{s:s, s:o}", "user", user.name, "roles",
                                        nl_access_texts(user.roles, user.n_roles)));
        }
    }
    nl_access_words_close(&roles);
    return rc;
}

static const char *const TITLES[] = {"USER", "ROLES", "TOKENS", NULL};

static int tokens_of(const Nodelink__V1__ListAccessReply *reply, const char *user) {
    int n = 0;
    for (size_t i = 0; i < reply->n_tokens; i++) {
        n += strcmp(reply->tokens[i]->user, user) == 0;
    }
    return n;
}

static void print_json(const Nodelink__V1__ListAccessReply *reply) {
    json_t *list = json_array();
    for (size_t i = 0; i < reply->n_users; i++) {
        const Nodelink__V1__User *user = reply->users[i];
        json_array_append_new(list, json_pack("{s:s, s:o, s:i}", "user", user->name, "roles",
                                              nl_access_texts(user->roles, user->n_roles), "tokens",
                                              tokens_of(reply, user->name)));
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
        char roles[1024];
        nl_table_init(&table, TITLES);
        for (size_t i = 0; i < reply->n_users; i++) {
            const Nodelink__V1__User *user = reply->users[i];
            nl_access_join(user->roles, user->n_roles, ",", roles, sizeof roles);
            nl_table_add(&table, "%s", user->name);
            nl_table_add(&table, "%s", roles);
            nl_table_add(&table, "%d", tokens_of(reply, user->name));
        }
        nl_table_print(&table, stdout);
        nl_table_close(&table);
    }
    nl_rpc_message_free(reply != NULL ? &reply->base : NULL);
    return rc;
}

static int run_remove(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__ChangeAccessRequest request = NODELINK__V1__CHANGE_ACCESS_REQUEST__INIT;
    (void)options;
    request.remove_user = operands->items[0];
    return nl_access_take_away(cli, &request, "user", operands->items[0]);
}

const struct nl_command NL_CMD_USER_ADD = {
    .name = "user add",
    .operands = "NAME",
    .summary = "a person or a machine that may use the cluster; again: with other roles",
    .details = "Then give it a token: nodelink token create --user NAME\n",
    .args = ADD_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_add,
};

const struct nl_command NL_CMD_USER_LIST = {
    .name = "user list",
    .operands = "",
    .summary = "users with their roles",
    .args = NO_ARGS,
    .run = run_list,
};

const struct nl_command NL_CMD_USER_REMOVE = {
    .name = "user remove",
    .operands = "NAME",
    .summary = "remove a user with all its tokens; what it has open ends",
    .args = NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_remove,
};
