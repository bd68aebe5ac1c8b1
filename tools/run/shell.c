// `nodelink shell`, and the terminal of `run -t`.
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "tools/core/commands.h"
#include "tools/core/env_file.h"
#include "tools/run/run.h"
#include "tools/terminal/console.h"

enum { PATIENCE_MS = 60000 };

int nl_run_set_terminal(const struct nl_cli *cli, struct nl_run_plan *plan) {
    const struct nl_run_options *o = plan->options;
    if (o->interactive && o->no_input) {
        return nl_cli_usage(cli, "-i sends input and -n sends none; remove one of the two");
    }
    plan->spec.input = o->interactive && !o->tty;
    plan->spec.unattended_ms = o->interactive || o->tty ? o->keep_ms : 0;
    if (!o->tty) {
        return o->record == NULL ? NL_EXIT_OK
                                 : nl_cli_usage(cli, "--record requires a terminal (-t)");
    }
    if (!nl_console_parse_escape(o->escape, &plan->escape)) {
        return nl_cli_usage(cli, "--escape '%s': expected one character, or none", o->escape);
    }
    const char *term = getenv("TERM");
    nodelink__v1__terminal__init(&plan->terminal);
    plan->terminal.term = (char *)(term != NULL && nl_text_utf8_ok(term, strlen(term)) ? term : "");
    nl_console_size(&plan->terminal.columns, &plan->terminal.rows);
    plan->spec.terminal = &plan->terminal;
    return NL_EXIT_OK;
}

static const struct nl_arg ARGS[] = {
    NL_RUN_TERMINAL_ARGS,
    NL_RUN_KEEP_ARG,
    NL_RUN_PROCESS_ARGS,
    NL_RUN_WAIT_ARG("0s", ""),
    NL_RUN_ALLOW_PAUSED_ARG(NL_RUN_OPTION(allow_paused)),
    NL_RUN_HOST_ARGS,
    {0},
};

static int run_shell(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct nl_run_options o = *(const struct nl_run_options *)options;
    struct nl_run_plan plan = {.options = &o, .spec = NODELINK__V1__TASK_SPEC__INIT};
    o.interactive = o.tty = true;
    o.patience_ms = PATIENCE_MS;
    struct nl_envfile env;
    int rc = nl_env_files_merge(cli, &o.env_files, &o.env, &env);
    rc = rc == NL_EXIT_OK ? nl_run_set_terminal(cli, &plan) : rc;
    rc = rc == NL_EXIT_OK ? nl_run_set_process(cli, &plan) : rc;
    plan.terminal.login = true;
    plan.spec.cmd = (char *)"(login shell)";  // shown in task lists
    rc = rc == NL_EXIT_OK ? nl_run_one(cli, &plan, operands->items[0]) : rc;
    nl_envfile_close(&env);
    return rc;
}

const struct nl_command NL_CMD_SHELL = {
    .name = "shell",
    .operands = "AGENT",
    .summary = "Open a login shell on a host",
    .details =
        "The session keeps running if this client disconnects or a node fails. While no client is "
        "attached, the session stays open for the time set with --keep. To reconnect, use "
        "'nodelink attach SESSION'. 'nodelink session list' shows the ids of the sessions.\n"
        "\n"
        "To control the session, press Enter and then type one of these escapes:\n"
        "  ~.   End the session\n"
        "  ~d   Detach and leave the session running\n"
        "  ~^Z  Suspend nodelink\n"
        "  ~?   List the escapes\n"
        "\n"
        "The exit code is that of the shell. For other outcomes, such as an unreachable agent, the "
        "exit codes of 'nodelink run' apply.\n",
    .examples =
        "nodelink shell web-1\n"
        "nodelink shell web-1 --as deploy --record session.cast\n",
    .args = ARGS,
    .options_size = sizeof(struct nl_run_options),
    .min = 1,
    .max = 1,
    .run = run_shell,
};
