// `nodelink attach` reconnects to a session, from the same client or another one. `nodelink session
// recording` fetches the session's output so far.
#include <stdio.h>
#include <stdlib.h>

#include "common/base/err.h"
#include "tools/client/tail.h"
#include "tools/core/commands.h"
#include "tools/run/run.h"
#include "tools/terminal/console.h"
#include "tools/terminal/participants.h"

enum { PATIENCE_MS = 60000, LINES = 24 };

static const struct nl_arg ARGS[] = {
    {"watch", 'w', NL_ARG_BOOL, NL_RUN_OPTION(no_input), NULL, NULL,
     "Watch read-only; your input is not sent"},
    NL_RUN_TERMINAL_ARGS,
    {0},
};

// On failure, prints an error, sets *ret_exit and returns NULL. `if_missing` is the next step if
// the task does not exist, or NULL.
static Nodelink__V1__GetTaskReply *get_task(const struct nl_cli *cli, const char *id,
                                            const char *purpose, const char *if_missing,
                                            int *ret_exit) {
    Nodelink__V1__GetTaskRequest request = NODELINK__V1__GET_TASK_REQUEST__INIT;
    const struct nl_client_call call = {.method = "GetTask", .request = &request.base};
    struct nl_client_error error;
    char what[256];
    request.task_id = (char *)(uintptr_t)id;
    Nodelink__V1__GetTaskReply *reply = nl_cli_try(cli, NULL, &call, &error);
    if (reply != NULL) {
        return reply;
    }
    if (error.code == NL_RPC_NOT_FOUND && if_missing != NULL) {
        snprintf(error.next, sizeof error.next, "%s", if_missing);
    }
    snprintf(what, sizeof what, "%s %s", purpose, id);
    *ret_exit = nl_cli_fail_call(cli, &error, what);
    return NULL;
}

// Starts the replay one screen before the end of the output, because programs redraw older content.
// Programs do not set their terminal modes again, so this function asks the agent for the current
// modes.
static int find_replay_offset(const struct nl_cli *cli, Nodelink__V1__Task *task,
                              struct nl_follow_options *from, nl_participants **ret_there) {
    uint32_t columns = 0, rows = LINES;
    struct nl_client_error error;
    struct nl_client *client = nl_cli_client(cli);
    if (client == NULL) {
        return NL_EXIT_FAILED;
    }
    nl_console_size(&columns, &rows);
    struct nl_follow_options now = *from;
    now.no_follow = true;
    bool found = nl_tail_find(client, &now, rows, &error);
    if (found) {
        nl_participants_ask(client, &task, 1, ret_there);
        from->offset[NL_STDOUT] = now.offset[NL_STDOUT];
    } else {
        nl_cli_fail_call(cli, &error, "read the session's output");
    }
    nl_client_free(client);
    return found ? NL_EXIT_OK : NL_EXIT_FAILED;
}

static bool check_has_terminal(const struct nl_cli *cli, const Nodelink__V1__Task *task) {
    if (task->spec->terminal == NULL) {
        nl_cli_error(cli, "FAILED_PRECONDITION", "follow its output with nodelink logs -f TASK",
                     "task %s has no terminal", task->id);
    }
    return task->spec->terminal != NULL;
}

static int attach_to_session(struct nl_cli *cli, struct nl_run_options *o,
                             Nodelink__V1__Task *task) {
    nl_participants *there = NULL;
    struct nl_follow_options from = {
        .task_id = task->id, .output = true, .attempt = task->attempt, .patience_ms = PATIENCE_MS};
    struct nl_run_plan plan = {
        .options = o, .spec = *task->spec, .existing = &from, .watch = o->no_input};
    if (!check_has_terminal(cli, task)) {
        return NL_EXIT_FAILED;
    }
    if (!nl_console_parse_escape(o->escape, &plan.escape)) {
        return nl_cli_usage(cli, "--escape '%s': expected one character, or none", o->escape);
    }
    plan.foreign = !nl_cli_owns(cli, task->spec);
    int rc = find_replay_offset(cli, task, &from, &there);
    if (there != NULL) {
        plan.modes = there->others->modes;
    }
    rc = rc == NL_EXIT_OK ? nl_run_one(cli, &plan, task->spec->agent_id) : rc;
    nl_rpc_message_free(there != NULL ? &there->base : NULL);
    return rc;
}

static int run_attach(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct nl_run_options o = *(const struct nl_run_options *)options;
    int rc = NL_EXIT_OK;
    o.patience_ms = PATIENCE_MS;
    Nodelink__V1__GetTaskReply *reply = get_task(cli, operands->items[0], "attach to", NULL, &rc);
    if (reply != NULL) {
        rc = attach_to_session(cli, &o, reply->task);
        nl_rpc_message_free(&reply->base);
    }
    return rc;
}

const struct nl_command NL_CMD_ATTACH = {
    .name = "attach",
    .alias = "session attach",
    .operands = "SESSION",
    .summary = "Reconnect to a terminal session, or share one",
    .details =
        "Attaches to a terminal session, such as one started by 'nodelink shell' or by 'nodelink "
        "run' with -t. Several clients can attach at once. The session uses the window size of the "
        "client that typed last. To detach, press Enter and type ~d. To end the session, press "
        "Enter and type ~. (tilde, dot).\n"
        "\n"
        "The exit code is that of the session, or 0 if you detach. It is 1 if the session does not "
        "exist. For other outcomes, such as an unreachable agent, the exit codes of 'nodelink run' "
        "apply.\n",
    .examples =
        "nodelink attach k3x7qa\n"
        "nodelink attach --watch k3x7qa\n",
    .args = ARGS,
    .options_size = sizeof(struct nl_run_options),
    .min = 1,
    .max = 1,
    .run = run_attach,
};

// ---- recording -------------------------------------------------------------

enum { UNATTENDED_MS = 60000 };

static const struct nl_arg RECORDING_ARGS[] = {
    {"agent", 0, NL_ARG_STRING, NL_RUN_OPTION(agent), "AGENT", NULL,
     "Agent on which the session ran; needed after the session's task has expired"},
    {"wait-for-agent", 0, NL_ARG_STRING, NL_RUN_OPTION(wait_for_agent), "DURATION", "0s",
     "How long to wait for a disconnected or paused agent"},
    {0},
};

static size_t read_nothing(void *user, uint8_t *data, size_t size) {
    (void)user;
    (void)data;
    (void)size;
    return 0;
}

// Runs a task on the agent that converts the recording to an asciicast. The task has standard input
// only so that it ends when the client disconnects.
static int fetch_recording(struct nl_cli *cli, const char *session, const char *agent,
                           const char *wait) {
    char *argv[] = {(char *)(uintptr_t)session, (char *)"1"};  // a session has only one attempt
    const struct nl_run_options o = {
        .patience_ms = PATIENCE_MS, .attempts = 1, .wait_for_agent = wait};
    struct nl_run_plan plan = {
        .options = &o, .spec = NODELINK__V1__TASK_SPEC__INIT, .read = read_nothing};
    plan.spec.cmd = (char *)"(recording of a session)";  // shown in task lists
    plan.spec.builtin = (char *)"recording";
    plan.spec.argv = argv;
    plan.spec.n_argv = 2;
    plan.spec.input = true;
    plan.spec.unattended_ms = UNATTENDED_MS;
    int rc = nl_run_wait(cli, &plan);
    return rc == NL_EXIT_OK ? nl_run_one(cli, &plan, agent) : rc;
}

static int run_recording(struct nl_cli *cli, const struct nl_operands *operands,
                         const void *options) {
    const struct nl_run_options *o = options;
    if (o->agent != NULL) {
        return fetch_recording(cli, operands->items[0], o->agent, o->wait_for_agent);
    }
    int rc = NL_EXIT_FAILED;
    Nodelink__V1__GetTaskReply *reply = get_task(
        cli, operands->items[0], "get the recording of",
        "if the task has expired, its host may still have the recording; pass --agent AGENT", &rc);
    if (reply != NULL) {
        rc = check_has_terminal(cli, reply->task)
                 ? fetch_recording(cli, reply->task->id, reply->task->spec->agent_id,
                                   o->wait_for_agent)
                 : NL_EXIT_FAILED;
        nl_rpc_message_free(&reply->base);
    }
    return rc;
}

const struct nl_command NL_CMD_SESSION_RECORDING = {
    .name = "session recording",
    .operands = "SESSION",
    .summary = "Print the recording of a session in asciicast format",
    .details =
        "Sessions are recorded only if the node setting record-sessions is true. The agent keeps a "
        "recording for 30 days by default (its recording-keep setting).\n"
        "\n"
        "The cluster deletes the session's task sooner (the node setting retention-time). After "
        "that, only administrators can read the recording, and they must pass --agent. The audit "
        "log shows each session's ID and agent.\n"
        "\n"
        "The exit code is 1 if the recording is missing or incomplete. For other outcomes, such as "
        "an unreachable agent, the exit codes of 'nodelink run' apply.\n",
    .examples =
        "nodelink session recording k3x7qa > session.cast\n"
        "nodelink session recording k3x7qa --agent web-1 > session.cast\n"
        "asciinema play session.cast\n",
    .args = RECORDING_ARGS,
    .options_size = sizeof(struct nl_run_options),
    .min = 1,
    .max = 1,
    .run = run_recording,
};
