#include <stdio.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/selector/selector.h"
#include "tools/core/commands.h"
#include "tools/core/view.h"
#include "tools/select/select.h"

struct options {
    bool force, dry_run;
};

static const struct nl_arg ARGS[] = {
    {"force", 'f', NL_ARG_BOOL, offsetof(struct options, force), NULL, NULL,
     "Delete the agent even if it is connected or has unfinished tasks; those tasks fail"},
    NL_DRY_RUN_ARG(struct options),
    {0},
};

static int delete_agent(struct nl_cli *cli, const char *agent, void *user) {
    const struct options *o = user;
    Nodelink__V1__DeleteAgentRequest request = NODELINK__V1__DELETE_AGENT_REQUEST__INIT;
    char what[256];
    int rc = NL_EXIT_OK;
    request.agent_id = (char *)(uintptr_t)agent;
    request.force = o->force;
    snprintf(what, sizeof what, "delete agent %s", agent);
    ProtobufCMessage *message = nl_cli_change(cli, "DeleteAgent", &request.base, what, &rc);
    if (message != NULL) {
        nl_output_result(cli, json_pack("{s:s, s:b}", "agent", agent, "deleted", 1),
                         "agent %s is deleted\n", agent);
    }
    nl_rpc_message_free(message);
    return rc;
}

// Combines the operands into one selector, so nothing is deleted unless all of them exist.
static int delete_several_agents(struct nl_cli *cli, const struct nl_operands *operands,
                                 struct options options) {
    struct nl_buf text = {0};
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < operands->count; i++) {
        rv = nl_buf_printf(&text, "%s%s", i > 0 ? "," : "", operands->items[i]);
    }
    rv = rv == NL_OK ? nl_buf_append(&text, "", 1) : rv;
    const struct nl_wanted wanted = {.selection = (const char *)text.data};
    int rc = rv == NL_OK ? nl_select_each(cli, &wanted, options.dry_run, delete_agent, &options)
                         : nl_cli_usage(cli, "out of memory");
    nl_buf_close(&text);
    return rc;
}

static int run_agent_delete(struct nl_cli *cli, const struct nl_operands *operands,
                            const void *options) {
    struct options o = *(const struct options *)options;
    int rc = NL_EXIT_OK;
    bool several = o.dry_run;
    for (size_t i = 0; i < operands->count; i++) {
        several = several || nl_selector_is_expression(operands->items[i]);
    }
    if (several) {
        return delete_several_agents(cli, operands, o);
    }
    for (size_t i = 0; i < operands->count; i++) {
        int rv = delete_agent(cli, operands->items[i], &o);
        rc = rc == NL_EXIT_OK ? rv : rc;
    }
    return rc;
}

const struct nl_command NL_CMD_AGENT_DELETE = {
    .name = "agent delete",
    .operands = "AGENTS...",
    .summary = "Delete the agents of decommissioned hosts",
    .details =
        "The finished tasks of a deleted agent are kept. If an agent's tokens were revoked, a "
        "pattern "
        "such as 'old-*' does not select it. Give its exact name, or a range such as "
        "'old-[1-9]'.\n",
    .examples =
        "nodelink agent delete web-07\n"
        "# Preview which agents a selector matches\n"
        "nodelink agent delete 'old-*' --dry-run\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1000,
    .list = {.name = "arguments", .next = "separate agents with commas, or use a pattern"},
    .run = run_agent_delete,
};
