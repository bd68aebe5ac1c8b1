// What the steps of `nodelink login` share. Functions that return an exit code have reported their
// failure.
#ifndef NODELINK_TOOLS_LOGIN_LOGIN_H
#define NODELINK_TOOLS_LOGIN_LOGIN_H

#include <nodelink/v1/login.pb-c.h>

#include "common/tls/join_token.h"
#include "tools/core/cli.h"

struct nl_login_options {
    const char *invite, *ca_sha256, *ca_file, *as;
    bool browser, device;
};

struct nl_login {
    struct nl_cli *cli;
    const struct nl_login_options *options;
    struct nl_join_token_parts invitation;  // with --invite
    // Set by nl_login_connect.
    char *found;       // owned; the configured cluster that has the given addresses, or NULL
    char *ca;          // owned; PEM, or NULL without TLS
    int ca_fd;         // a file in memory with a CA that was fetched; or -1
    char ca_path[32];  // its name
    // Set by nl_login_choose_context.
    char *name;                 // owned
    struct nl_context context;  // as it is now; zeroed if it is new
};

// Loads cli->target, without a token. `addresses` NULL: the cluster that other commands would use.
int nl_login_connect(struct nl_login *login, const char *addresses);
// `cluster` is the name that the nodes report.
int nl_login_choose_context(struct nl_login *login, const char *cluster);
int nl_login_save(const struct nl_login *login, const Nodelink__V1__LoginReply *reply,
                  const char *token);

// Calls a method of LoginService; every one may be repeated. NULL: *ret_error says why.
ProtobufCMessage *nl_login_call(const struct nl_cli *cli, const char *method,
                                const ProtobufCMessage *request, struct nl_client_error *ret_error);
// Reports a failed call, and returns the exit code.
int nl_login_call_failed(const struct nl_cli *cli, const struct nl_client_error *error,
                         const char *what);
// Reports any other failure, and returns NL_EXIT_FAILED. `next` may be NULL.
int nl_login_fail(const struct nl_cli *cli, const char *code, const char *next, const char *fmt,
                  ...) __attribute__((format(printf, 4, 5)));

#endif
