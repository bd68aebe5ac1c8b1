#include <stdio.h>
#include <string.h>

#include "common/json/view.h"
#include "common/proto/messages.h"
#include "tools/access/access.h"
#include "tools/core/commands.h"
#include "tools/core/remove.h"
#include "tools/core/view.h"

struct options {
    struct nl_arg_list roles;
    const char *subject, *issuer;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ADD_ARGS[] = {
    {"role", 'r', NL_ARG_LIST, ARG(roles), "ROLE[,...]", NULL,
     "Roles to assign: viewer, operator, admin, or one from `nodelink role list`"},
    {0},
};
static const struct nl_arg LINK_ARGS[] = {
    {"subject", 0, NL_ARG_STRING, ARG(subject), "SUB", NULL,
     "The person's subject (sub claim) at the identity provider. If the cluster refuses that "
     "person's login, the error contains this value"},
    {"issuer", 0, NL_ARG_STRING, ARG(issuer), "URL", NULL,
     "URL of the identity provider, if it differs from the node setting jwt-issuer"},
    {0},
};

static int run_add(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    struct nl_access_words roles;
    int rc = NL_EXIT_FAILED;
    if (o->roles.count == 0) {
        return nl_cli_usage(cli, "--role is required: name the roles of user %s",
                            operands->items[0]);
    }
    if (nl_access_split(&o->roles, &roles)) {
        Nodelink__V1__ChangeAccessRequest request = NODELINK__V1__CHANGE_ACCESS_REQUEST__INIT;
        Nodelink__V1__User user = NODELINK__V1__USER__INIT;
        user.name = operands->items[0];
        user.n_roles = roles.count;
        user.roles = roles.items;
        request.set_user = &user;
        request.if_revision = nl_message_text(cli->replaces ? "" : "none");
        rc = nl_access_save(cli, &request, NL_KIND_USER, user.name,
                            json_pack("{s:s, s:o}", "user", user.name, "roles",
                                      nl_json_strings(user.roles, user.n_roles)));
    }
    nl_access_words_close(&roles);
    return rc;
}

static int set_identity(const struct nl_cli *cli, char *user, Nodelink__V1__Identity *identity) {
    Nodelink__V1__ChangeAccessRequest request = NODELINK__V1__CHANGE_ACCESS_REQUEST__INIT;
    Nodelink__V1__UserLink link = NODELINK__V1__USER_LINK__INIT;
    char what[300];
    link.user = user;
    link.identity = identity;
    request.link_user = &link;
    snprintf(what, sizeof what, "%s user %s", identity != NULL ? "link" : "unlink", user);
    int rc = NL_EXIT_OK;
    nl_rpc_message_free(nl_cli_change_idempotent(cli, "ChangeAccess", &request.base, what, &rc));
    const char *subject = identity != NULL ? identity->subject : NULL;
    if (rc != NL_EXIT_OK ||
        nl_output_value(cli, json_pack("{s:s, s:s?}", "user", user, "subject", subject))) {
        return rc;
    }
    if (subject != NULL) {
        nl_cli_confirm(cli, "Linked user %s to subject %s.", user, subject);
    } else {
        nl_cli_confirm(cli, "Unlinked user %s. The next login with this name gets the account.",
                       user);
    }
    return rc;
}

static int run_link(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    Nodelink__V1__Identity identity = NODELINK__V1__IDENTITY__INIT;
    identity.subject = nl_message_text(o->subject);
    identity.issuer = nl_message_text(o->issuer);
    if (identity.subject[0] == '\0') {
        return nl_cli_usage(cli,
                            "--subject is required; to remove a link, use nodelink user unlink");
    }
    return set_identity(cli, operands->items[0], &identity);
}

static int run_unlink(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)options;
    return set_identity(cli, operands->items[0], NULL);
}

static json_t *identity_json(const Nodelink__V1__Identity *identity) {
    return identity != NULL
               ? json_pack("{s:s, s:s}", "issuer", identity->issuer, "subject", identity->subject)
               : json_null();
}

static const char *const TITLES[] = {"USER", "ROLES", "TOKENS", "SSO-GROUPS", NULL};

static int count_user_tokens(const Nodelink__V1__ListAccessReply *reply, const char *user) {
    int n = 0;
    for (size_t i = 0; i < reply->n_tokens; i++) {
        n += strcmp(reply->tokens[i]->user, user) == 0 &&
             reply->tokens[i]->kind != NODELINK__V1__USER_TOKEN__KIND__INVITATION;
    }
    return n;
}

static void add_users(const Nodelink__V1__ListAccessReply *reply, struct nl_table *table,
                      json_t *list) {
    char text[1024];
    for (size_t i = 0; i < reply->n_users; i++) {
        const Nodelink__V1__User *user = reply->users[i];
        int tokens = count_user_tokens(reply, user->name);
        json_array_append_new(list, json_pack("{s:s, s:o, s:i, s:b, s:o, s:o}", "user", user->name,
                                              "roles", nl_json_strings(user->roles, user->n_roles),
                                              "tokens", tokens, "sso", (int)user->sso, "sso_groups",
                                              nl_json_strings(user->sso_groups, user->n_sso_groups),
                                              "identity", identity_json(user->identity)));
        nl_table_add(table, "%s", user->name);
        nl_access_join(user->roles, user->n_roles, ",", text, sizeof text);
        nl_table_add(table, "%s", text);
        nl_table_add(table, "%d", tokens);
        nl_access_join(user->sso_groups, user->n_sso_groups, ",", text, sizeof text);
        nl_table_add(table, "%s", text);
    }
    nl_table_sort(table);
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)operands;
    (void)options;
    return nl_access_print_list(cli, TITLES, add_users);
}

static void report_schedules(const ProtobufCMessage *message, json_t *json) {
    const Nodelink__V1__ChangeAccessReply *reply = (const void *)message;
    if (json != NULL) {
        json_object_set_new(json, "stopped_schedules",
                            nl_json_strings(reply->stopped_schedules, reply->n_stopped_schedules));
        return;
    }
    for (size_t i = 0; i < reply->n_stopped_schedules; i++) {
        printf("schedule %s is stopped; take it over with nodelink schedule add, or remove it\n",
               reply->stopped_schedules[i]);
    }
}

static int run_remove(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__ChangeAccessRequest request = NODELINK__V1__CHANGE_ACCESS_REQUEST__INIT;
    (void)options;
    request.remove_user = operands->items[0];
    return nl_remove(cli, &(struct nl_removal){.method = "ChangeAccess",
                                               .request = &request.base,
                                               .verb = "remove",
                                               .kind = "user",
                                               .name = operands->items[0],
                                               .key = "user",
                                               .report = report_schedules});
}

const struct nl_command NL_CMD_USER_ADD = {
    .name = "user add",
    .operands = "NAME",
    .required_flags = "--role ROLE",
    .summary = "Create a user",
    .details =
        "A user may do everything that any of its roles allows. A new user needs a token, unless "
        "it signs in through an identity provider. For a person, use 'nodelink user invite NAME "
        "--role ROLE' instead. It creates the user and prints a login command.\n"
        "\n"
        "If the user exists with other roles, this command fails. To replace the roles, write "
        "'nodelink user set' instead. "
        "For a single sign-on user, the groups at the identity provider then no longer determine "
        "the roles.\n",
    .examples =
        "nodelink user add ann --role operator\n"
        "nodelink token create --user ann\n",
    .args = ADD_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_add,
};

const struct nl_command NL_CMD_USER_LINK = {
    .name = "user link",
    .operands = "NAME",
    .required_flags = "--subject SUB",
    .summary = "Link a user to a person at the identity provider",
    .details =
        "After this command, only the person in --subject can log in as this user with single "
        "sign-on. Changing the link revokes the user's single sign-on tokens, but no other "
        "tokens.\n",
    .examples = "nodelink user link ann@example.org --subject 00u1a2b3c4\n",
    .args = LINK_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_link,
};

const struct nl_command NL_CMD_USER_UNLINK = {
    .name = "user unlink",
    .operands = "NAME",
    .summary = "Reset a user's link to the identity provider",
    .details =
        "The user's single sign-on tokens are revoked. The next person who logs in with this name "
        "gets the account, with its roles and schedules.\n",
    .examples = "nodelink user unlink ann@example.org\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_unlink,
};

const struct nl_command NL_CMD_USER_LIST = {
    .name = "user list",
    .operands = "",
    .summary = "List users and their roles",
    .examples = "nodelink user list\n",
    .args = NL_NO_ARGS,
    .run = run_list,
};

const struct nl_command NL_CMD_USER_REMOVE = {
    .name = "user remove",
    .operands = "NAME",
    .summary = "Remove a user and revoke its tokens",
    .details =
        "The user's open connections are closed. The user's runs and schedules start no more "
        "tasks. This command lists the affected schedules. Running tasks continue.\n"
        "\n"
        "A new user with the same name does not inherit the removed user's schedules, runs or "
        "output. If the removed person is in a single sign-on group that has roles, that person "
        "can log in again and becomes a new user.\n",
    .examples = "nodelink user remove ann\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_remove,
};
