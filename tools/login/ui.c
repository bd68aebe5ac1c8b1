// `ui`: opens the web UI, signed in as the caller.
#include <stdio.h>
#include <stdlib.h>

#include "tools/core/commands.h"
#include "tools/login/login.h"
#include "tools/login/oidc.h"

struct options {
    bool print;
};

static const struct nl_arg ARGS[] = {
    {"print", 0, NL_ARG_BOOL, offsetof(struct options, print), NULL, NULL,
     "Print the link instead of opening a browser (the default if there is no display and $BROWSER "
     "is not set)"},
    {0},
};

static int open_link(const struct nl_cli *cli, const Nodelink__V1__CreateBrowserCodeReply *reply,
                     bool print) {
    struct nl_url url;
    bool is_url = nl_url_parse(reply->web_url, &url);
    bool allows_plaintext = cli->target.insecure && cli->target.tls.ca_file == NULL;
    if (is_url && !url.https && !nl_url_is_loopback(&url) && !allows_plaintext) {
        return nl_login_fail(cli, "FAILED_PRECONDITION",
                             "set public-url on the nodes to an https address; for a cluster "
                             "without TLS, add --insecure",
                             "the web UI at %s would send your token unencrypted", reply->web_url);
    }
    char *link = NULL;
    if (asprintf(&link, "%s/#/login?code=%s", reply->web_url, reply->code) < 0) {
        return nl_login_fail(cli, "INTERNAL", NULL, "out of memory");
    }
    json_t *json = json_pack("{s:s, s:I}", "link", link, "valid_ms", (json_int_t)reply->valid_ms);
    if (nl_output_value(cli, json)) {
        // With JSON output, the calling script opens the link itself.
    } else if (!print && nl_oidc_has_browser() && is_url && nl_open_browser(link)) {
        nl_cli_confirm(cli, "Opening %s in your browser. If nothing appears, add --print.",
                       reply->web_url);
    } else {
        nl_output_result(cli, json_object(), "%s\n", link);
        nl_cli_confirm(cli, "Open this link within %u seconds. It works once, and signs in as you.",
                       (unsigned)(reply->valid_ms / 1000));
    }
    free(link);
    return NL_EXIT_OK;
}

static int run_ui(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    Nodelink__V1__CreateBrowserCodeRequest request =
        NODELINK__V1__CREATE_BROWSER_CODE_REQUEST__INIT;
    struct nl_client_error error;
    (void)operands;
    Nodelink__V1__CreateBrowserCodeReply *reply =
        (void *)nl_login_call(cli, "CreateBrowserCode", &request.base, &error);
    if (reply == NULL) {
        return nl_cli_fail_call(cli, &error, "open the web UI");
    }
    int rc = open_link(cli, reply, o->print);
    nl_rpc_message_free(&reply->base);
    return rc;
}

const struct nl_command NL_CMD_UI = {
    .name = "ui",
    .operands = "",
    .summary = "Open the web UI in your browser, signed in as you",
    .details =
        "The command opens a link with a single-use code, valid for two minutes. The browser "
        "exchanges the code for your token.\n"
        "\n"
        "Other users of this machine can see the link in the browser's command line. On a shared "
        "machine, use --print.\n",
    .examples =
        "nodelink ui\n"
        "nodelink ui --print\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .run = run_ui,
};
