// `nodelink shell`, and the terminal of `run -t`.
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "tools/commands.h"
#include "tools/run/run.h"
#include "tools/terminal/console.h"

enum { PATIENCE_MS = 60000 };

int nl_run_set_terminal(const struct nl_cli *cli, struct nl_run_plan *plan) {
    const struct nl_run_options *o = plan->options;
    plan->spec.input = o->interactive && !o->tty;
    plan->spec.unattended_ms = o->interactive || o->tty ? o->keep_ms : 0;
    if (!o->tty) {
        return o->record == NULL ? NL_EXIT_OK
                                 : nl_cli_usage(cli, "--record is for a terminal (-t)");
    }
    if (!nl_console_parse_escape(o->escape, &plan->escape)) {
        return nl_cli_usage(cli, "--escape '%s': one character, or none", o->escape);
    }
    const char *term = getenv("TERM");
    nodelink__v1__terminal__init(&plan->terminal);
    plan->terminal.term = (char *)(term != NULL && nl_text_utf8_ok(term, strlen(term)) ? term : "");
    nl_console_size(&plan->terminal.columns, &plan->terminal.rows);
    plan->spec.terminal = &plan->terminal;
    return NL_EXIT_OK;
}

#define ARG(f) offsetof(struct nl_run_options, f)
static const struct nl_arg ARGS[] = {
    {"escape", 0, NL_ARG_STRING, ARG(escape), "CHARACTER", "~",
     "of the escapes below; none: there are none"},
    {"keep", 0, NL_ARG_DURATION, ARG(keep_ms), "DURATION", "10m",
     "end it when nobody has been attached for so long"},
    {"record", 0, NL_ARG_STRING, ARG(record), "FILE", NULL,
     "what the terminal shows, for asciinema play"},
    {"env", 'e', NL_ARG_LIST, ARG(env), "KEY=VALUE", NULL, "environment of the shell"},
    {"cwd", 0, NL_ARG_STRING, ARG(cwd), "DIR", NULL, "directory it begins in (default: home)"},
    NL_RUN_AS_ARG(ARG(as_user)),
    NL_RUN_BOUNDS_ARGS(ARG(memory), ARG(cpus), ARG(processes)),
    {0},
};

static int run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct nl_run_options o = *(const struct nl_run_options *)options;
    struct nl_run_plan plan = {.options = &o, .spec = NODELINK__V1__TASK_SPEC__INIT};
    o.interactive = o.tty = true;
    o.patience_ms = PATIENCE_MS;
    int rc = nl_run_check_env(cli, &o.env);
    if (rc == NL_EXIT_OK) {
        rc = nl_run_set_terminal(cli, &plan);
    }
    rc = rc == NL_EXIT_OK ? nl_run_set_host(cli, &plan) : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    plan.terminal.login = true;
    plan.no_wait = true;                      // a person waits
    plan.spec.cmd = (char *)"(login shell)";  // for lists
    plan.spec.env = (char **)o.env.items;
    plan.spec.n_env = o.env.count;
    plan.spec.working_dir = o.cwd != NULL ? (char *)(uintptr_t)o.cwd : (char *)"";
    return nl_run_one(cli, &plan, operands->items[0]);
}

const struct nl_command NL_CMD_SHELL = {
    .name = "shell",
    .operands = "AGENT",
    .summary =
        "a login shell on an agent, which outlives this program and the node it runs through",
    .details =
        "Right after Enter:\n"
        "  ~.  ends the session   ~d  leaves it running   ~^Z suspends nodelink   ~?  help\n"
        "When this program or its connection is lost the shell stays for --keep:\n"
        "nodelink attach goes on with it, through any node.\n"
        "Exit code: the shell's own, else as of nodelink run.\n",
    .args = ARGS,
    .options_size = sizeof(struct nl_run_options),
    .min = 1,
    .max = 1,
    .run = run,
};
