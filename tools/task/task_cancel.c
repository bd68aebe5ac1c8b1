#include "common/base/text.h"
#include "tools/core/commands.h"
#include "tools/core/view.h"

struct options {
    const char *reason;
};

static const struct nl_arg ARGS[] = {
    {"reason", 0, NL_ARG_STRING, offsetof(struct options, reason), "TEXT", NULL,
     "Reason to store with the task and send to the agent"},
    {0},
};

static const char *outcome_name(Nodelink__V1__CancelTaskReply__Outcome outcome) {
    switch (outcome) {
        case NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__CANCELLED:
            return "cancelled";
        case NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__REQUESTED:
            return "requested";
        case NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__TOO_LATE:
            return "too_late";
        default:
            return "unknown";
    }
}

static int print(const struct nl_cli *cli, const char *id,
                 const Nodelink__V1__CancelTaskReply *reply) {
    const char *state = nl_format_task_state(reply->state);
    bool too_late = reply->outcome == NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__TOO_LATE;
    if (!nl_output_is_text(cli)) {
        nl_output_print(json_pack("{s:s, s:s, s:s}", "id", id, "outcome",
                                  outcome_name(reply->outcome), "state", state));
    } else if (too_late) {
        fprintf(stderr, "nodelink: too late: task %s is %s\n", id, state);
    } else if (reply->outcome == NODELINK__V1__CANCEL_TASK_REPLY__OUTCOME__CANCELLED) {
        printf("task %s is cancelled; it never started\n", id);
    } else {
        printf("the agent was asked to stop task %s; nodelink task show %s reports the result\n",
               id, id);
    }
    return too_late ? NL_EXIT_FAILED : NL_EXIT_OK;
}

static int run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct options *o = options;
    Nodelink__V1__CancelTaskRequest request = NODELINK__V1__CANCEL_TASK_REQUEST__INIT;
    char what[256];
    int rc = NL_EXIT_OK;
    request.task_id = operands->items[0];
    request.reason = o->reason != NULL ? (char *)o->reason : (char *)"";
    nl_text_utf8_mend(request.reason);
    struct nl_client_call call = {
        .method = "CancelTask", .request = &request.base, .repeat = NL_CLIENT_IDEMPOTENT};
    snprintf(what, sizeof what, "cancel task %s", request.task_id);
    ProtobufCMessage *reply = nl_cli_call(cli, &call, what, &rc);
    if (reply != NULL) {
        rc = print(cli, request.task_id, (const Nodelink__V1__CancelTaskReply *)reply);
    }
    nl_rpc_message_free(reply);
    return rc;
}

const struct nl_command NL_CMD_TASK_CANCEL = {
    .name = "task cancel",
    .operands = "TASK",
    .summary = "Cancel a task and stop all of its processes",
    .details = "The exit code is 1 if the task had already ended.\n",
    .examples = "nodelink task cancel k3x7qa --reason \"wrong host\"\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run,
};

const struct nl_command NL_CMD_SESSION_KILL = {
    .name = "session kill",
    .alias = "session remove",
    .operands = "SESSION",
    .summary = "End a session and stop all of its processes",
    .details = "The exit code is 1 if the session had already ended.\n",
    .examples = "nodelink session kill k3x7qa\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 1,
    .max = 1,
    .run = run,
};
