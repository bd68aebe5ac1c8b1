// `nodelink agent pause|resume`: takes a host out of service for maintenance, and back in.
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "tools/core/commands.h"
#include "tools/select/select.h"

struct options {
    const char *reason;
    bool dry_run;
};

static const struct nl_arg PAUSE_ARGS[] = {
    {"reason", 0, NL_ARG_STRING, offsetof(struct options, reason), "TEXT", "maintenance",
     "Reason to show to other users"},
    NL_DRY_RUN_ARG(struct options),
    {0},
};
static const struct nl_arg RESUME_ARGS[] = {
    NL_DRY_RUN_ARG(struct options),
    {0},
};

// Pauses the agent. `user` points to the reason, and an empty reason resumes the agent.
static int pause_or_resume_agent(struct nl_cli *cli, const char *agent, void *user) {
    Nodelink__V1__PauseAgentRequest request = NODELINK__V1__PAUSE_AGENT_REQUEST__INIT;
    char what[256];
    int rc = NL_EXIT_OK;
    request.agent_id = (char *)(uintptr_t)agent;
    request.reason = user;
    bool pauses = request.reason[0] != '\0';
    snprintf(what, sizeof what, "%s agent %s", pauses ? "pause" : "resume", agent);
    ProtobufCMessage *message =
        nl_cli_change_idempotent(cli, "PauseAgent", &request.base, what, &rc);
    const Nodelink__V1__PauseAgentReply *reply = (const void *)message;
    if (reply != NULL && !nl_output_is_text(cli)) {
        nl_output_print(json_pack("{s:s, s:b}", "agent", agent, "changed", (int)reply->changed));
    } else if (reply != NULL && pauses) {
        printf("%s is paused: it accepts no new tasks, and %u running tasks continue\n", agent,
               reply->tasks_running);
    } else if (reply != NULL) {
        printf("%s %s\n", agent, reply->changed ? "is resumed" : "was not paused");
    }
    nl_rpc_message_free(message);
    return rc;
}

static int run_pause(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    const struct nl_wanted wanted = {.selection = operands->items[0]};
    if (o->reason[0] == '\0') {
        return nl_cli_usage(cli, "--reason must not be empty");
    }
    return nl_select_each(cli, &wanted, o->dry_run, pause_or_resume_agent,
                          (void *)(uintptr_t)o->reason);
}

static int run_resume(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct nl_wanted wanted = {.selection = operands->items[0]};
    return nl_select_each(cli, &wanted, ((const struct options *)options)->dry_run,
                          pause_or_resume_agent, (void *)(uintptr_t) "");
}

const struct nl_command NL_CMD_AGENT_PAUSE = {
    .name = "agent pause",
    .operands = "AGENTS",
    .summary = "Stop sending new tasks to agents",
    .details =
        "Running tasks continue. A new task for a paused agent fails at once, unless it has "
        "--wait-for-agent or --start-by. A run on several agents "
        "normally skips paused agents and reports them. To work on a paused host, an administrator "
        "can add --allow-paused to run, shell, cp or ssh.\n",
    .examples = "nodelink agent pause web-07 --reason \"new disk\"\n",
    .args = PAUSE_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_pause,
};

const struct nl_command NL_CMD_AGENT_RESUME = {
    .name = "agent resume",
    .operands = "AGENTS",
    .summary = "Resume sending tasks to paused agents",
    .examples = "nodelink agent resume web-07\n",
    .args = RESUME_ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run_resume,
};
