#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "tools/core/commands.h"
#include "tools/core/view.h"

struct options {
    const char *out;
    bool old;
};

static const struct nl_arg CREATE_ARGS[] = {
    {"out", 0, NL_ARG_STRING, offsetof(struct options, out), "FILE", NULL,
     "Write the token to this file (mode 0600) instead of printing it"},
    {0},
};

static const struct nl_arg REVOKE_ARGS[] = {
    {"old", 0, NL_ARG_BOOL, offsetof(struct options, old), NULL, NULL,
     "Revoke only the older of the agent's two tokens, to finish a rotation"},
    {0},
};

// Before the token is made: it pushes out the oldest of the agent's two, also when nobody gets it.
static int check_out(const struct nl_cli *cli, const char *path) {
    struct stat st;
    if (lstat(path, &st) == 0 && !S_ISREG(st.st_mode)) {
        return nl_cli_usage(cli, "--out %s is not a regular file; omit --out to print the token",
                            path);
    }
    const char *slash = strrchr(path, '/');
    char *dir = slash == NULL ? strdup(".") : strndup(path, (size_t)(slash - path) + 1);
    int rc = dir == NULL                     ? NL_ENOMEM
             : access(dir, W_OK | X_OK) != 0 ? nl_err_from_errno(errno)
                                             : NL_OK;
    free(dir);
    return rc == NL_OK ? NL_EXIT_OK
                       : nl_cli_usage(cli, "can't write to --out %s: %s; no token was created",
                                      path, nl_strerror(rc));
}

static int write_token(const struct nl_cli *cli, const char *path, const char *token) {
    char line[256];
    int n = snprintf(line, sizeof line, "%s\n", token);
    int rc = n > 0 && (size_t)n < sizeof line ? nl_fs_write_atomic(path, line, (size_t)n, 0600)
                                              : NL_ETOOBIG;
    explicit_bzero(line, sizeof line);
    if (rc != NL_OK) {
        return nl_cli_fail(
            cli,
            &(struct nl_failure){.code = "IO",
                                 .outcome = "unknown",
                                 .next = "the token was created but not saved; create "
                                         "another one, or revoke the agent's tokens"},
            "can't write %s: %s", path, nl_strerror(rc));
    }
    return NL_EXIT_OK;
}

static int print_token(const struct nl_cli *cli, const char *agent, const char *token,
                       const char *out) {
    if (out != NULL && write_token(cli, out, token) != NL_EXIT_OK) {
        return NL_EXIT_FAILED;
    }
    if (!nl_output_is_text(cli)) {
        json_t *object = json_pack("{s:s}", "agent", agent);
        json_object_set_new(object, out != NULL ? "token_file" : "token",
                            json_string(out != NULL ? out : token));
        nl_output_print(object);
    } else if (out == NULL) {
        puts(token);
        nl_cli_confirm(cli, "Created a token for agent %s. It is shown only once.", agent);
    } else {
        nl_cli_confirm(cli, "Wrote a new token for agent %s to %s.", agent, out);
    }
    return NL_EXIT_OK;
}

static int run_create(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    Nodelink__V1__CreateAgentTokenRequest request = NODELINK__V1__CREATE_AGENT_TOKEN_REQUEST__INIT;
    char what[256];
    int rc = NL_EXIT_OK;
    if (o->out != NULL && check_out(cli, o->out) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    request.agent_id = operands->items[0];
    snprintf(what, sizeof what, "create a token for agent %s", request.agent_id);
    ProtobufCMessage *message = nl_cli_change(cli, "CreateAgentToken", &request.base, what, &rc);
    if (message != NULL) {
        const Nodelink__V1__CreateAgentTokenReply *reply =
            (const Nodelink__V1__CreateAgentTokenReply *)message;
        rc = print_token(cli, request.agent_id, reply->token, o->out);
    }
    nl_rpc_message_free(message);
    return rc;
}

static void print_revocation(const struct nl_cli *cli, const char *agent, bool only_old,
                             bool existed) {
    json_t *result = json_pack("{s:s, s:b}", "agent", agent, "existed", (int)existed);
    if (only_old) {
        nl_output_result(cli, result,
                         existed
                             ? "Revoked the old token of agent %s. Its newest token stays valid.\n"
                             : "Agent %s has no old token.\n",
                         agent);
        return;
    }
    nl_output_result(cli, result,
                     existed ? "the tokens of agent %s are revoked\n" : "agent %s had no token\n",
                     agent);
}

static int run_revoke(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__RevokeAgentTokenRequest request = NODELINK__V1__REVOKE_AGENT_TOKEN_REQUEST__INIT;
    char what[256];
    int rc = NL_EXIT_OK;
    const struct options *o = options;
    request.agent_id = operands->items[0];
    snprintf(what, sizeof what, "revoke the %s of agent %s", o->old ? "old token" : "tokens",
             request.agent_id);
    const char *method = o->old ? "RevokeOldAgentTokens" : "RevokeAgentToken";
    ProtobufCMessage *message = nl_cli_change_idempotent(cli, method, &request.base, what, &rc);
    if (message != NULL) {
        bool existed = ((const Nodelink__V1__RevokeAgentTokenReply *)message)->existed;
        print_revocation(cli, request.agent_id, o->old, existed);
    }
    nl_rpc_message_free(message);
    return rc;
}

const struct nl_command NL_CMD_AGENT_TOKEN_CREATE = {
    .name = "agent token create",
    .operands = "AGENT",
    .summary = "Create a token that an agent connects with",
    .details =
        "If the cluster does not know AGENT yet, this command adds it. The token is shown only "
        "once; the cluster stores only its hash. An agent can have two valid tokens at a time, so "
        "you can replace a token without downtime. When the host has the new token, revoke the old "
        "one with 'nodelink agent token revoke AGENT --old'. If you create a third token, the "
        "cluster revokes the oldest.\n",
    .examples = "nodelink agent token create web-1 --out web-1.token\n",
    .args = CREATE_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_create,
};

const struct nl_command NL_CMD_AGENT_TOKEN_REVOKE = {
    .name = "agent token revoke",
    .alias = "agent token remove",
    .operands = "AGENT",
    .summary = "Revoke all tokens of an agent, or only its old token",
    .details = "An agent whose token is revoked is disconnected until it has a valid token.\n",
    .examples =
        "nodelink agent token revoke web-1\n"
        "nodelink agent token revoke web-1 --old\n",
    .args = REVOKE_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_revoke,
};
