#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "tools/core/commands.h"
#include "tools/core/env_typos.h"
#include "tools/core/target.h"
#include "tools/login/login.h"

struct options {
    bool force;
};

static const struct nl_arg ARGS[] = {
    {"force", 'f', NL_ARG_BOOL, offsetof(struct options, force), NULL, NULL,
     "Delete the saved token from this machine even if the cluster cannot revoke it"},
    {0},
};

// Revokes the token. Sets *ret_revoked if the token no longer works, even if it was invalid
// already.
static int revoke_token(struct nl_cli *cli, bool force, bool *ret_revoked) {
    Nodelink__V1__LogoutRequest request = NODELINK__V1__LOGOUT_REQUEST__INIT;
    struct nl_client_error error;
    const char *file = cli->known.token_file;
    int rv = nl_client_read_token(file, &cli->target.token);
    if (rv != NL_OK) {
        return force ? NL_EXIT_OK
                     : nl_cli_usage(cli, "token file %s: %s", file, nl_fs_secret_problem(file, rv));
    }
    if (!force && nl_target_require_tls(cli) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    ProtobufCMessage *reply = nl_login_call(cli, "Logout", &request.base, &error);
    // UNAUTHENTICATED means that the token is invalid, unless the node demanded a client
    // certificate before it checked the token.
    *ret_revoked = reply != NULL || (error.code == NL_RPC_UNAUTHENTICATED &&
                                     error.reason != NL_RPC_REASON_NO_CERTIFICATE);
    nl_rpc_message_free(reply);
    if (*ret_revoked || force) {
        return NL_EXIT_OK;
    }
    snprintf(error.next, sizeof error.next,
             "try again, or add --force to delete the token without revoking it");
    return nl_cli_fail_call(cli, &error, "log out");
}

static int delete_token_file(const struct nl_cli *cli) {
    if (unlink(cli->known.token_file) == 0) {
        return NL_EXIT_OK;
    }
    return nl_cli_fail(cli, &(struct nl_failure){.code = "IO"}, "can't delete %s: %s",
                       cli->known.token_file, strerror(errno));
}

static int run_logout(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    bool revoked = false;
    (void)operands;
    int rc = nl_target_load_connection(cli);
    rc = rc == NL_EXIT_OK ? nl_env_typos_check(cli, true) : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    if (!nl_context_uses_login(&cli->known)) {
        return nl_cli_error(
            cli, "FAILED_PRECONDITION",
            "choose another cluster with --cluster, or revoke the token with 'nodelink token "
            "revoke'",
            "failed: log out: the selected cluster has no token from 'nodelink login'");
    }
    const char *name = nl_target_cluster_name(cli);
    bool logged_in = access(cli->known.token_file, F_OK) == 0;
    rc = logged_in ? revoke_token(cli, o->force, &revoked) : rc;
    rc = logged_in && rc == NL_EXIT_OK ? delete_token_file(cli) : rc;
    if (rc == NL_EXIT_OK &&
        !nl_output_value(cli, json_pack("{s:s, s:b}", "cluster", name, "revoked", (int)revoked))) {
        nl_cli_confirm(cli, "%s of cluster %s.%s", logged_in ? "Logged out" : "Already logged out",
                       name,
                       logged_in && !revoked ? " The token was deleted, but not revoked." : "");
    }
    return rc;
}

const struct nl_command NL_CMD_LOGOUT = {
    .name = "logout",
    .operands = "",
    .summary = "Revoke and delete the token of your login",
    .details =
        "The cluster stays in your configuration. If you logged in with an invitation, you need a "
        "new invitation to log in again. Your runs and schedules continue.\n",
    .examples =
        "nodelink logout\n"
        "nodelink logout --cluster staging\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .local = true,
    .run = run_logout,
};
