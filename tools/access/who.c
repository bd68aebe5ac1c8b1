#include <stdio.h>

#include "common/term/escape.h"
#include "tools/access/access.h"
#include "tools/core/commands.h"

struct options {
    const char *host_user, *job;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg CAN_ARGS[] = {
    {"as", 0, NL_ARG_STRING, ARG(host_user), "USER", NULL,
     "Check whether you may act as this Unix user of the host"},
    {"job", 'j', NL_ARG_STRING, ARG(job), "JOB", NULL,
     "If VERB is run, check whether you may run this saved job"},
    {0},
};

static int run_whoami(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    int rc = NL_EXIT_OK;
    char roles[1024];
    (void)operands;
    (void)options;
    const Nodelink__V1__WhoAmIReply *reply = nl_cli_whoami(cli, "identify the current user", &rc);
    if (reply != NULL && !nl_output_is_text(cli)) {
        json_t *list = json_array();
        for (size_t i = 0; i < reply->n_roles; i++) {
            json_array_append_new(list, json_string(reply->roles[i]->name));
        }
        nl_output_print(json_pack("{s:s, s:o, s:s}", "user", reply->user, "roles", list, "token",
                                  reply->token));
    } else if (reply != NULL && reply->user[0] == '\0') {
        puts("an administrator (token from the nodes' configuration)");
    } else if (reply != NULL) {
        size_t len = 0;
        roles[0] = '\0';
        for (size_t i = 0; i < reply->n_roles && len < sizeof roles; i++) {
            len += (size_t)snprintf(roles + len, sizeof roles - len, "%s%s", i > 0 ? ", " : "",
                                    reply->roles[i]->name);
        }
        printf("%s (%s)\n", reply->user, roles);
    }
    return rc;
}

static void print_answer(const struct nl_cli *cli, const Nodelink__V1__WhoAmIReply *reply) {
    if (!nl_output_is_text(cli)) {
        nl_output_print(json_pack("{s:b, s:s, s:s}", "allowed", (int)reply->allowed, "role",
                                  reply->role, "why", reply->why));
    } else if (reply->allowed) {
        printf(reply->role[0] != '\0' ? "yes, as %s\n" : "yes%s\n", reply->role);
    } else {
        nl_print_escaped(stdout, reply->why, 0);
        putchar('\n');
    }
}

static int run_permission_check(struct nl_cli *cli, const struct nl_operands *operands,
                                const void *options) {
    const struct options *o = options;
    Nodelink__V1__WhoAmIRequest request = NODELINK__V1__WHO_AM_IREQUEST__INIT;
    int rc = NL_EXIT_OK;
    request.verb = operands->items[0];
    request.agent_id = operands->count > 1 ? operands->items[1] : request.agent_id;
    request.host_user = o->host_user != NULL ? (char *)(uintptr_t)o->host_user : request.host_user;
    request.job = o->job != NULL ? (char *)(uintptr_t)o->job : request.job;
    request.n_argv = operands->n_command;
    request.argv = operands->command;
    Nodelink__V1__WhoAmIReply *reply =
        nl_cli_read(cli, "WhoAmI", &request.base, "identify the current user", &rc);
    if (reply != NULL) {
        print_answer(cli, reply);
        rc = reply->allowed ? NL_EXIT_OK : NL_EXIT_FAILED;
    }
    nl_rpc_message_free(reply != NULL ? &reply->base : NULL);
    return rc;
}

const struct nl_command NL_CMD_WHOAMI = {
    .name = "whoami",
    .operands = "",
    .summary = "Show your user name and roles",
    .examples = "nodelink whoami\n",
    .args = NL_NO_ARGS,
    .run = run_whoami,
};

const struct nl_command NL_CMD_CAN = {
    .name = "can",
    .operands = "VERB [AGENT] [-- CMD ARG...]",
    .summary = "Check whether you have a permission",
    .details =
        "VERB is the permission to check: one of view, output, run, cancel, shell, put, get, "
        "forward, docker and admin. If the answer is no, the command prints the reason. It does "
        "not check whether AGENT exists.\n"
        "\n"
        "The exit code is 0 for yes and 1 for no.\n",
    .examples =
        "nodelink can shell web-1\n"
        "nodelink can run web-1 -- systemctl reload nginx\n",
    .args = CAN_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 2,
    .takes_command = true,
    .run = run_permission_check,
};
