#include "tools/login/login.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/secret.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/json/jwt_parts.h"
#include "common/json/view.h"
#include "tools/access/access.h"
#include "tools/client/github_token.h"
#include "tools/core/commands.h"
#include "tools/core/target.h"
#include "tools/login/oidc.h"

#define ARG(f) offsetof(struct nl_login_options, f)
static const struct nl_arg ARGS[] = {
    {"invite", 0, NL_ARG_STRING, ARG(invite), "CODE", NULL,
     "Use this invitation instead of single sign-on; - reads it from standard input"},
    {"ca-sha256", 0, NL_ARG_STRING, ARG(ca_sha256), "HEX", NULL,
     "Trust the cluster only if its CA certificate has this SHA-256"},
    {"ca-file", 0, NL_ARG_STRING, ARG(ca_file), "FILE", NULL,
     "Verify the cluster with this CA certificate"},
    {"as", 0, NL_ARG_STRING, ARG(as), "NAME", NULL,
     "Save the cluster under this name (default: the cluster's own name)"},
    {"browser", 0, NL_ARG_BOOL, ARG(browser), NULL, NULL,
     "Sign in with a browser on this machine (default if there is a display or $BROWSER)"},
    {"device", 0, NL_ARG_BOOL, ARG(device), NULL, NULL,
     "Print a code, and sign in with a browser on any other device"},
    {"jwt-file", 0, NL_ARG_STRING, ARG(jwt_file), "FILE", NULL,
     "Log in with the JWT of a CI job; - reads it from standard input"},
    {0},
};

enum { TOKEN_NAME_SIZE = 65, TOKEN_SIZE = 128, PART = NL_JOIN_TOKEN_PART - 1 };

// The client's part of the new token. The cluster receives only the hash of the secret.
struct draft {
    char secret[NL_JOIN_TOKEN_PART];
    uint8_t sha256[NL_SHA256_LEN];
    char name[TOKEN_NAME_SIZE];
};

// The token is named after this machine, so that an administrator can tell a user's tokens apart.
static void set_token_hash_and_name(struct draft *draft) {
    nl_sha256_of(draft->secret, strlen(draft->secret), draft->sha256);
    if (gethostname(draft->name, sizeof draft->name - 1) != 0 || !nl_text_id_ok(draft->name)) {
        snprintf(draft->name, sizeof draft->name, "login");
    }
}

// ---- the result ----------------------------------------------------------------

static void print_hints(const struct nl_login *login) {
    char error[600], *usual = NULL;
    const char *name = login->name;
    if (nl_contexts_default(&usual, error, sizeof error) != NL_OK || usual == NULL ||
        strcmp(usual, name) != 0) {
        nl_cli_confirm(login->cli, "To make it your default cluster: nodelink cluster use %s",
                       name);
    }
    const char *token = nl_environment("NODELINK_TOKEN");
    if (nl_target_is_jwt(token) && login->options->jwt_file != NULL) {
        nl_cli_confirm(login->cli,
                       "NODELINK_TOKEN is set and overrides this login. A CI job needs no login.");
    } else if (token != NULL) {
        nl_cli_confirm(login->cli, "NODELINK_TOKEN is set and overrides this login; unset it.");
    } else if (nl_environment(NL_GITHUB_AUDIENCE) != NULL) {
        nl_cli_confirm(login->cli, NL_GITHUB_AUDIENCE
                       " is set and overrides this login. A CI job needs no login.");
    }
    free(usual);
}

static void print_result(const struct nl_login *login, const Nodelink__V1__LoginReply *reply) {
    char roles[1024], expires[32];
    if (nl_output_value(
            login->cli,
            json_pack("{s:s, s:s, s:o, s:s, s:I}", "cluster", login->name, "user", reply->user,
                      "roles", nl_json_strings(reply->roles, reply->n_roles), "token",
                      reply->token_id, "expires_ms", (json_int_t)reply->expires_ms))) {
        return;
    }
    nl_access_join(reply->roles, reply->n_roles, ", ", roles, sizeof roles);
    nl_text_time(expires, reply->expires_ms);
    nl_cli_confirm(login->cli, "Logged in to cluster %s as %s (%s)%s%s.", login->name, reply->user,
                   roles, reply->expires_ms != 0 ? " until " : "",
                   reply->expires_ms != 0 ? expires : "");
    print_hints(login);
}

// Saves the new token and prints the result. Takes ownership of the reply.
static int save_token_and_report(const struct nl_login *login, const struct draft *draft,
                                 ProtobufCMessage *message) {
    const Nodelink__V1__LoginReply *reply = (const void *)message;
    char token[TOKEN_SIZE];
    snprintf(token, sizeof token, "nlu_%s_%s\n", reply->token_id, draft->secret);
    int rc = nl_login_save(login, reply, token);
    explicit_bzero(token, sizeof token);
    if (rc == NL_EXIT_OK) {
        print_result(login, reply);
    }
    nl_rpc_message_free(message);
    return rc;
}

// ---- by invitation -------------------------------------------------------------

static int parse_invitation(struct nl_login *login) {
    char line[NL_JOIN_TOKEN_SIZE + 8] = "";
    if (strcmp(login->options->invite, "-") != 0) {
        snprintf(line, sizeof line, "%s", login->options->invite);
    } else if (fgets(line, sizeof line, stdin) == NULL) {
        line[0] = '\0';
    }
    line[strcspn(line, " \t\r\n")] = '\0';
    int rv = nl_invitation_parse(line, &login->invitation);
    explicit_bzero(line, sizeof line);
    return rv == NL_OK ? NL_EXIT_OK
                       : nl_cli_usage(login->cli,
                                      "the invitation is incomplete or malformed; it must start "
                                      "with nli_ and have 57 or 122 characters");
}

// Reads the token's secret from the file, if the file holds the token for invitation `id`.
static bool read_secret(const char *path, const char *id, struct draft *ret) {
    char start[TOKEN_SIZE], *token = NULL;
    size_t len = (size_t)snprintf(start, sizeof start, "nlu_%s_", id);
    if (path == NULL || nl_fs_read_secret(path, &token) != NL_OK) {
        return false;
    }
    bool found = strncmp(token, start, len) == 0 && strlen(token + len) == PART;
    if (found) {
        memcpy(ret->secret, token + len, sizeof ret->secret);
    }
    nl_free_secret(token);
    return found;
}

// Chooses the token's secret and saves it before the invitation is redeemed. The cluster accepts a
// used invitation again only with the same secret. If the user repeats the command, this function
// therefore reuses the secret of the earlier attempt or completed login.
static int load_or_create_secret(const struct nl_login *login, struct draft *draft,
                                 char path[PATH_MAX]) {
    char *home = nl_contexts_home(), dir[PATH_MAX - NL_JOIN_TOKEN_PART], token[TOKEN_SIZE];
    const char *id = login->invitation.id;
    bool named = home != NULL && (size_t)snprintf(dir, sizeof dir, "%s/pending", home) < sizeof dir;
    free(home);
    if (!named) {
        return nl_login_fail(login->cli, "IO", "check HOME and XDG_CONFIG_HOME",
                             "the path of your configuration directory is too long");
    }
    snprintf(path, PATH_MAX, "%s/%s", dir, id);
    if (read_secret(login->context.token_file, id, draft) || read_secret(path, id, draft)) {
        return NL_EXIT_OK;
    }
    nl_random_id(draft->secret);
    snprintf(token, sizeof token, "nlu_%s_%s\n", id, draft->secret);
    int rv = nl_fs_mkdirs(dir, 0700);
    rv = rv == NL_OK ? nl_fs_write_atomic(path, token, strlen(token), 0600) : rv;
    explicit_bzero(token, sizeof token);
    return rv == NL_OK
               ? NL_EXIT_OK
               : nl_login_fail(login->cli, "IO", NULL, "can't write %s: %s", path, nl_strerror(rv));
}

static int redeem_invitation(struct nl_login *login, struct draft *draft) {
    Nodelink__V1__RedeemInvitationRequest request = NODELINK__V1__REDEEM_INVITATION_REQUEST__INIT;
    struct nl_client_error error;
    char pending[PATH_MAX];
    int rc = load_or_create_secret(login, draft, pending);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    set_token_hash_and_name(draft);
    request.id = login->invitation.id;
    request.secret = login->invitation.secret;
    request.token_sha256 = (ProtobufCBinaryData){sizeof draft->sha256, draft->sha256};
    request.token_name = draft->name;
    ProtobufCMessage *reply = nl_login_call(login->cli, "RedeemInvitation", &request.base, &error);
    bool rejected = reply == NULL && error.code == NL_RPC_UNAUTHENTICATED;
    if (rejected || (reply == NULL && error.outcome == NL_CLIENT_UNKNOWN)) {
        snprintf(error.next, sizeof error.next, "%s",
                 rejected ? "ask an administrator for a new invitation"
                          : "repeat the same command on this machine to complete the login");
    }
    rc = reply != NULL ? save_token_and_report(login, draft, reply)
                       : nl_cli_fail_call(login->cli, &error, "log in");
    if (rc == NL_EXIT_OK || rejected) {
        unlink(pending);
    }
    return rc;
}

// ---- by single sign-on ---------------------------------------------------------

// Takes ownership of both tokens. `access_token` may be NULL.
static int exchange_id_token(const struct nl_login *login, struct draft *draft, char *id_token,
                             char *access_token) {
    Nodelink__V1__ExchangeIdTokenRequest request = NODELINK__V1__EXCHANGE_ID_TOKEN_REQUEST__INIT;
    struct nl_client_error error;
    request.id_token = id_token;
    request.access_token = access_token;
    nl_random_id(draft->secret);
    set_token_hash_and_name(draft);
    request.token_sha256 = (ProtobufCBinaryData){sizeof draft->sha256, draft->sha256};
    request.token_name = draft->name;
    ProtobufCMessage *reply = nl_login_call(login->cli, "ExchangeIdToken", &request.base, &error);
    nl_free_secret(request.id_token);
    nl_free_secret(request.access_token);
    if (reply != NULL) {
        return save_token_and_report(login, draft, reply);
    }
    if (error.code == NL_RPC_UNAUTHENTICATED || error.outcome == NL_CLIENT_UNKNOWN) {
        snprintf(error.next, sizeof error.next, "%s",
                 error.code == NL_RPC_UNAUTHENTICATED ? "show this message to an administrator"
                                                      : "repeat the command");
    }
    return nl_cli_fail_call(login->cli, &error, "log in");
}

static int log_in_with_sso(const struct nl_login *login, struct draft *draft,
                           const Nodelink__V1__IdentityProvider *provider) {
    char why[NL_OIDC_ERROR_SIZE], *access_token = NULL;
    enum nl_oidc_flow flow = login->options->browser ? NL_OIDC_BROWSER : NL_OIDC_ANY;
    flow = login->options->device ? NL_OIDC_DEVICE : flow;
    char *id_token = nl_oidc_sign_in(provider, flow, &access_token, why);
    if (id_token == NULL) {
        return nl_login_fail(login->cli, "UNAUTHENTICATED", NULL, "%s", why);
    }
    return exchange_id_token(login, draft, id_token, access_token);
}

// ---- by the JWT of a CI job ----------------------------------------------------

static bool uses_job_token(const struct nl_login_options *o) {
    return o->jwt_file != NULL || (o->invite == NULL && !o->browser && !o->device &&
                                   nl_environment(NL_GITHUB_AUDIENCE) != NULL);
}

// Returns the JWT, which the caller frees, or NULL with the reason in `why`.
static char *read_job_token(const char *file, char why[NL_GITHUB_WHY]) {
    char *token = NULL, line[NL_JWT_TOKEN_MAX + 2] = "";
    if (file == NULL) {
        return nl_github_token(nl_environment(NL_GITHUB_AUDIENCE), why);
    }
    if (strcmp(file, "-") == 0) {
        token = fgets(line, sizeof line, stdin) != NULL ? strndup(line, strcspn(line, " \t\r\n"))
                                                        : NULL;
        explicit_bzero(line, sizeof line);
    } else {
        int rv = nl_client_read_token(file, &token);
        if (rv != NL_OK) {
            nl_text_format(why, NL_GITHUB_WHY, "%s: %s", file, nl_fs_secret_problem(file, rv));
            return NULL;
        }
    }
    json_t *claims = token != NULL ? nl_jwt_unverified_claims(token) : NULL;
    if (claims == NULL) {
        nl_text_format(why, NL_GITHUB_WHY, "--jwt-file %s does not contain a JWT", file);
        free(token);
        return NULL;
    }
    json_decref(claims);
    return token;
}

static int log_in_with_job_token(const struct nl_login *login, struct draft *draft) {
    char why[NL_GITHUB_WHY];
    char *token = read_job_token(login->options->jwt_file, why);
    if (token == NULL) {
        return nl_login_fail(login->cli, "UNAUTHENTICATED", NULL, "%s", why);
    }
    return exchange_id_token(login, draft, token, NULL);
}

// ---- the command ---------------------------------------------------------------

static int log_in(struct nl_login *login) {
    Nodelink__V1__GetLoginInfoRequest request = NODELINK__V1__GET_LOGIN_INFO_REQUEST__INIT;
    struct nl_client_error error;
    struct draft draft = {0};
    bool invited = login->options->invite != NULL, is_job = uses_job_token(login->options);
    Nodelink__V1__GetLoginInfoReply *info =
        (void *)nl_login_call(login->cli, "GetLoginInfo", &request.base, &error);
    if (info == NULL) {
        return nl_cli_fail_call(login->cli, &error, "log in");
    }
    int rc = invited || is_job || info->provider != NULL
                 ? nl_login_choose_context(login, info->cluster)
                 : nl_login_fail(login->cli, "FAILED_PRECONDITION",
                                 "ask an administrator for an invitation (nodelink user invite)",
                                 "cluster %s is not configured for single sign-on", info->cluster);
    if (rc == NL_EXIT_OK && is_job) {
        rc = log_in_with_job_token(login, &draft);
    } else if (rc == NL_EXIT_OK) {
        rc = invited ? redeem_invitation(login, &draft)
                     : log_in_with_sso(login, &draft, info->provider);
    }
    explicit_bzero(&draft, sizeof draft);
    nl_rpc_message_free(&info->base);
    return rc;
}

static int check_options(const struct nl_cli *cli, const struct nl_login_options *o) {
    if ((o->invite != NULL) + o->browser + o->device > 1) {
        return nl_cli_usage(cli, "use only one of --invite, --browser and --device");
    }
    if (o->jwt_file != NULL && (o->invite != NULL || o->browser || o->device)) {
        return nl_cli_usage(cli,
                            "--jwt-file cannot be combined with --invite, --browser or --device");
    }
    if ((o->invite != NULL) + (o->ca_sha256 != NULL) + (o->ca_file != NULL) > 1) {
        return nl_cli_usage(cli, "use only one of --invite, --ca-sha256 and --ca-file");
    }
    return NL_EXIT_OK;
}

static int run_login(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct nl_login login = {.cli = cli, .options = options, .ca_fd = -1};
    int rc = check_options(cli, options);
    rc = rc == NL_EXIT_OK && login.options->invite != NULL ? parse_invitation(&login) : rc;
    rc = rc == NL_EXIT_OK
             ? nl_login_connect(&login, operands->count > 0 ? operands->items[0] : NULL)
             : rc;
    rc = rc == NL_EXIT_OK ? log_in(&login) : rc;
    if (login.ca_fd >= 0) {
        close(login.ca_fd);
    }
    explicit_bzero(&login.invitation, sizeof login.invitation);
    nl_context_close(&login.context);
    cli->target.tls.ca_file = cli->cluster = NULL;  // they may point into `login`
    free(login.name);
    free(login.ca);
    free(login.found);
    return rc;
}

const struct nl_command NL_CMD_LOGIN = {
    .name = "login",
    .operands = "[ADDRESS]",
    .summary = "Log in with an invitation or single sign-on",
    .details =
        "ADDRESS is the address of a node, as HOST[:PORT], or several addresses separated by "
        "commas. Without ADDRESS, you log in to your current cluster again. To do so, you need "
        "single sign-on or a new invitation. The command saves the addresses, the CA certificate "
        "and a token, so later commands need no flags.\n"
        "\n"
        "An administrator can print the complete login command for a new user with 'nodelink user "
        "invite NAME --role ROLE'. Without --invite or --jwt-file, you sign in at the cluster's "
        "OIDC identity provider. A CI job that sets NODELINK_GITHUB_AUDIENCE, or has a JSON Web "
        "Token (JWT) in NODELINK_TOKEN, does not need this command.\n",
    .examples =
        "nodelink login 10.0.0.1 --invite nli_...\n"
        "# Single sign-on on a machine without a browser\n"
        "nodelink login nodes.example.org --ca-file ca.pem --device\n"
        "# Log in again after the token has expired\n"
        "nodelink login\n",
    .args = ARGS,
    .options_size = sizeof(struct nl_login_options),
    .max = 1,
    .local = true,
    .run = run_login,
};
