// `user invite`: prints the command with which a new user logs in.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/changes.h"
#include "common/net/firewall.h"
#include "tools/access/access.h"
#include "tools/core/commands.h"
#include "tools/core/definitions.h"
#include "tools/login/login.h"

struct options {
    struct nl_arg_list roles;
    uint64_t expires_ms, token_expires_ms;
    bool sso, web;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ARGS[] = {
    {"role", 'r', NL_ARG_LIST, ARG(roles), "ROLE[,...]", NULL,
     "Roles of the user. Required for a new user. For an existing user, these roles replace the "
     "current ones"},
    {"expires", 0, NL_ARG_DURATION, ARG(expires_ms), "DURATION", "1d",
     "How long the invitation is valid"},
    {"token-expires", 0, NL_ARG_DURATION, ARG(token_expires_ms), "DURATION", NULL,
     "How long the user stays logged in (default: until the token is revoked)"},
    {"web", 0, NL_ARG_BOOL, ARG(web), NULL, NULL,
     "Print a link to the web UI instead of a command, for a user who works in the browser"},
    {"sso", 0, NL_ARG_BOOL, ARG(sso), NULL, NULL,
     "Print the login command for single sign-on instead of an invitation. That command is the "
     "same for everyone and holds no secret"},
    {0},
};

enum { ADDRESSES_SIZE = 16 * NL_CLIENT_ADDRESS_SIZE };

// Prints the login command, and adds it to `json`. Takes ownership of `json`. `value` may be NULL,
// and so may `flag` if `value` is.
static int print_login_command(const struct nl_cli *cli, json_t *json, char *const *nodes, size_t n,
                               char *flag, char *value) {
    char addresses[ADDRESSES_SIZE];
    nl_access_join(nodes, n, ",", addresses, sizeof addresses);
    char *const words[] = {(char *)"nodelink", (char *)"login", addresses, flag, value};
    char *command = nl_text_shell_join(words, 3u + (flag != NULL) + (value != NULL));
    if (command == NULL) {
        json_decref(json);
        return NL_EXIT_FAILED;
    }
    json_object_set_new(json, "command", nl_output_string(command));
    nl_output_result(cli, json, "%s\n", command);
    free(command);
    return NL_EXIT_OK;
}

static int print_sso_login_command(const struct nl_cli *cli) {
    Nodelink__V1__GetLoginInfoRequest request = NODELINK__V1__GET_LOGIN_INFO_REQUEST__INIT;
    const struct nl_client_target *target = &cli->target;
    struct nl_client_error error;
    char hex[2 * NL_SHA256_LEN + 1];
    Nodelink__V1__GetLoginInfoReply *info =
        (void *)nl_login_call(cli, "GetLoginInfo", &request.base, &error);
    if (info == NULL) {
        return nl_cli_fail_call(cli, &error, "read the single sign-on settings");
    }
    bool tls = target->tls.ca_file != NULL, pinned = info->ca_sha256.len == NL_SHA256_LEN;
    int rc = NL_EXIT_FAILED;
    if (info->provider != NULL && info->public_tls_address[0] != '\0') {
        rc = print_login_command(cli, json_object(), &info->public_tls_address, 1, NULL, NULL);
    } else if (info->provider == NULL || (tls && !pinned)) {
        nl_cli_error(cli, "FAILED_PRECONDITION", NULL, "failed: cluster %s %s", info->cluster,
                     info->provider == NULL
                         ? "is not configured for single sign-on; set jwt-client-id on its nodes"
                         : "does not send its CA certificate; users must log in with --ca-file");
    } else {
        nl_hex_encode(info->ca_sha256.data, pinned ? NL_SHA256_LEN : 0, hex);
        rc = print_login_command(cli, json_object(), target->addresses, target->n_addresses,
                                 (char *)(tls ? "--ca-sha256" : "--insecure"), tls ? hex : NULL);
    }
    nl_rpc_message_free(&info->base);
    return rc;
}

// Prints the login link for the web UI, and adds it to `json`. Takes ownership of `json`.
static int print_login_link(const struct nl_cli *cli, json_t *json,
                            const Nodelink__V1__CreateInvitationReply *reply) {
    json_t *link = json_sprintf(NL_INVITATION_LINK, reply->web_url, reply->code);
    if (json_object_set_new(json, "link", link) != 0) {
        json_decref(json);
        return NL_EXIT_FAILED;
    }
    nl_output_result(cli, json, NL_INVITATION_LINK "\n", reply->web_url, reply->code);
    return NL_EXIT_OK;
}

// Returns true if the login command should name the addresses that this client uses, instead of
// those in the reply. An address that is not a node's may be the only one that users can reach. A
// loopback address is useless to others, so it is the last resort.
static bool prefers_own_addresses(const struct nl_client_target *target,
                                  const Nodelink__V1__CreateInvitationReply *reply) {
    struct nl_join_token_parts parts;
    bool is_public = reply->n_servers == 1 && nl_invitation_parse(reply->code, &parts) == NL_OK &&
                     nl_join_token_allows_public(&parts, reply->servers[0]);
    explicit_bzero(&parts, sizeof parts);
    if (is_public) {
        return false;
    }
    if (nl_client_is_loopback(target->addresses[0])) {
        return nl_firewall_hides_nodes(target->addresses, target->n_addresses, reply->servers,
                                       reply->n_servers);
    }
    return !nl_firewall_uses_node(target->addresses, target->n_addresses, reply->servers,
                                  reply->n_servers);
}

static int print_invitation_command(const struct nl_cli *cli, json_t *json,
                                    const Nodelink__V1__CreateInvitationReply *reply) {
    const struct nl_client_target *target = &cli->target;
    bool own = prefers_own_addresses(target, reply);
    return print_login_command(cli, json, own ? target->addresses : reply->servers,
                               own ? target->n_addresses : reply->n_servers, (char *)"--invite",
                               reply->code);
}

static int create_invitation(const struct nl_cli *cli,
                             const Nodelink__V1__CreateInvitationRequest *request, bool web) {
    char what[300], expires[32];
    int rc = NL_EXIT_OK;
    snprintf(what, sizeof what, "invite user %s", request->user);
    Nodelink__V1__CreateInvitationReply *reply =
        nl_cli_change(cli, "CreateInvitation", &request->base, what, &rc);
    if (reply == NULL) {
        return rc;
    }
    json_t *json = json_pack("{s:s, s:s, s:s, s:I}", "id", reply->id, "user", request->user, "code",
                             reply->code, "expires_ms", (json_int_t)reply->expires_ms);
    if (reply->report != NULL) {
        nl_definition_confirm(cli, NL_KIND_USER, request->user, reply->report, false);
    }
    bool link = web && reply->web_url[0] != '\0';
    json = nl_json_report(json, reply->report);
    rc = link ? print_login_link(cli, json, reply) : print_invitation_command(cli, json, reply);
    nl_text_time(expires, reply->expires_ms);
    nl_cli_confirm(cli, "Send this %s to %s. It works once, until %s.", link ? "link" : "command",
                   request->user, expires);
    if (web && !link) {
        nl_cli_confirm(cli,
                       "There is no link, because the node reports no web UI (http-listen). The "
                       "sign-in form of any node's web UI accepts this command too.");
    }
    nl_rpc_message_free(&reply->base);
    return rc;
}

static int run_user_invite(struct nl_cli *cli, const struct nl_operands *operands,
                           const void *options) {
    static const char *const WITH_SSO[] = {"sso", NULL};
    const struct options *o = options;
    Nodelink__V1__CreateInvitationRequest request = NODELINK__V1__CREATE_INVITATION_REQUEST__INIT;
    struct nl_access_words roles;
    if (o->sso) {
        return operands->count == 0 && nl_args_typed_beside(operands, WITH_SSO) == NULL
                   ? print_sso_login_command(cli)
                   : nl_cli_usage(cli, "--sso takes no user name, roles or lifetime, and no --web");
    }
    if (operands->count == 0) {
        return nl_cli_usage(cli, "name the user to invite, or use --sso");
    }
    if (o->expires_ms == 0) {
        return nl_cli_usage(cli, "--expires must be greater than 0");
    }
    int rc = NL_EXIT_FAILED;
    if (nl_access_split(&o->roles, &roles)) {
        request.user = operands->items[0];
        request.n_roles = roles.count;
        request.roles = roles.items;
        request.valid_ms = o->expires_ms;
        request.token_valid_ms = o->token_expires_ms;
        rc = create_invitation(cli, &request, o->web);
    }
    nl_access_words_close(&roles);
    return rc;
}

const struct nl_command NL_CMD_USER_INVITE = {
    .name = "user invite",
    .operands = "[NAME]",
    .summary = "Print a command or a link with which a user logs in",
    .details =
        "NAME is required unless you use --sso. The printed command contains the cluster's "
        "address, the fingerprint of the cluster's CA and a single-use secret. Whoever runs that "
        "command first is logged in as this user, so send the command privately.\n"
        "\n"
        "'nodelink token list' shows invitations, and 'nodelink token revoke ID' withdraws one.\n",
    .examples =
        "nodelink user invite ann --role operator\n"
        "nodelink user invite bob --role deployer --web\n"
        "# Another machine of an existing user\n"
        "nodelink user invite ann --expires 1h --token-expires 90d\n"
        "nodelink user invite --sso\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .max = 1,
    .run = run_user_invite,
};
