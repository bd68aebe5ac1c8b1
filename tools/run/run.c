#include "tools/run/run.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/buf.h"
#include "common/base/crypto.h"
#include "common/base/err.h"
#include "common/base/text.h"
#include "common/proto/messages.h"
#include "common/proto/runs.h"
#include "common/proto/task_features.h"
#include "common/selector/selector.h"
#include "tools/core/commands.h"
#include "tools/core/env_file.h"
#include "tools/core/resolve.h"
#include "tools/run/batches.h"
#include "tools/run/input.h"
#include "tools/run/mistakes.h"
#include "tools/run/replay.h"
#include "tools/run/runs.h"
#include "tools/run/script.h"
#include "tools/run/secrets.h"

static const struct nl_arg ARGS[] = {
    NL_RUN_SUBMIT_ARGS,
    NL_RUN_PROCESS_ARGS,
    NL_RUN_SHELL_ARGS,
    {"secret", 0, NL_ARG_LIST, NL_RUN_OPTION(secrets), "NAME=FILE", NULL,
     "Encrypt the local FILE for the agent, and give it to the command as the file "
     "$NODELINK_SECRETS/NAME. If FILE is '-', read standard input"},
    NL_RUN_HOST_ARGS,
    NL_RUN_KILL_GRACE_ARG,
    NL_RUN_ATTEMPTS_ARG,
    {"retry-on", 0, NL_ARG_STRING, NL_RUN_OPTION(retry_on), "LIST", NULL,
     "With --attempts, which failures to retry: exit,signal,timeout,not-started,lost (default: "
     "all)"},
    {"retry-delay", 0, NL_ARG_STRING, NL_RUN_OPTION(retry_delay), "DURATION", NULL,
     "With --attempts, the delay before the first retry; the delay doubles for each further retry "
     "(default: 1s)"},
    {"retry-delay-max", 0, NL_ARG_STRING, NL_RUN_OPTION(retry_delay_max), "DURATION", NULL,
     "Maximum delay between attempts (default: 1m)"},
    {"label", 'l', NL_ARG_LIST, NL_RUN_OPTION(labels), "KEY=VALUE", NULL,
     "Run on the agents with this label (a=1,b=2 requires both). If you name exactly one agent and "
     "give no rollout flag, --gather, --diff or --output-dir, this flag sets a label on the task "
     "instead"},
    {"interactive", 'i', NL_ARG_BOOL, NL_RUN_OPTION(interactive), NULL, NULL,
     "Send local standard input to the command. With several hosts, the input is first stored on "
     "the nodes"},
    {"tty", 't', NL_ARG_BOOL, NL_RUN_OPTION(tty), NULL, NULL,
     "Run the command in a terminal. Works with only one agent"},
    NL_RUN_TERMINAL_ARGS,
    NL_RUN_KEEP_ARG,
    {"no-input", 'n', NL_ARG_BOOL, NL_RUN_OPTION(no_input), NULL, NULL,
     "Send no input, and do not warn that redirected input is ignored"},
    {"all", 0, NL_ARG_BOOL, NL_RUN_OPTION(all), NULL, NULL, "Run on every agent"},
    NL_HOSTS_FROM_ARG(struct nl_run_options),
    NL_RUN_DRY_RUN_ARG,
    NL_RUN_IF_PLAN_ARG,
    NL_ROLLOUT_FLAGS(NL_ROLLOUT_OF_RUN)  // ends with a comma
    {"retry-failed", 0, NL_ARG_STRING, NL_RUN_OPTION(retry_failed), "RUN", NULL,
     "Repeat the run with this id on the hosts where it failed or did not start. The retry keeps "
     "the run's command and flags unless you give new ones"},
    {"unset", 0, NL_ARG_LIST, NL_RUN_OPTION(unset), "FLAG", NULL,
     "With --retry-failed, do not keep this flag of the run: check, verify, before, after, "
     "reboot-if, lock, batch-by or notify"},
    {"retry-unknown", 0, NL_ARG_BOOL, NL_RUN_OPTION(retry_unknown), NULL, NULL,
     "With --retry-failed, include hosts where the outcome is unknown"},
    {"overwrite-newer", 0, NL_ARG_BOOL, NL_RUN_OPTION(overwrite_newer), NULL, NULL,
     "With --retry-failed, run even on hosts where a later run of the same deployment has "
     "succeeded"},
    {"agent", 0, NL_ARG_STRING, NL_RUN_OPTION(agent), "AGENT", NULL,
     "Select an agent whose name is also a subcommand, such as 'list'"},
    NL_RUN_OUTPUT_ARGS,
    NL_RUN_PATIENCE_ARG,
    {0},
};

// ---- shared with run_one and run_many --------------------------------------

const char *nl_run_task_id(const struct nl_run_options *options, const char *agent, char *out) {
    if (options->task_id != NULL) {
        return options->task_id;
    }
    if (options->idempotency_key == NULL) {
        nl_random_id(out);
        return out;
    }
    nl_keyed_task_id(options->idempotency_key, agent, out);
    return out;
}

// ---- the command -----------------------------------------------------------

static bool is_dash(const char *path) {
    return strcmp(path, "-") == 0;
}

static int set_script(struct nl_cli *cli, struct nl_run_plan *plan, char *const *arguments,
                      size_t n_arguments) {
    struct nl_run_script *s = &plan->script;
    if (nl_arg_list_any(&plan->who.hosts_from, is_dash)) {
        return nl_cli_usage(cli,
                            "standard input can supply either the agents or the script, not both");
    }
    for (size_t i = 0; i < n_arguments; i++) {
        if (nl_cli_check_utf8(cli, "an argument of the script", arguments[i]) != NL_EXIT_OK) {
            return NL_EXIT_USAGE;
        }
    }
    if (nl_run_read_script(cli, arguments, n_arguments, s) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    plan->cmd = strdup(s->large ? s->what : s->text);
    plan->spec.argv = s->argv;
    plan->spec.n_argv = s->n_argv;
    if (s->large && (plan->options->tty || plan->options->attempts > 1)) {
        return nl_cli_usage(
            cli, "with %s, a script is limited to 120 KiB; copy it with nodelink cp, then run it",
            plan->options->tty ? "-t" : "--attempts");
    }
    if (s->large) {  // what -i would pass on has ended with the script
        plan->spec.input = true;
        plan->spec.unattended_ms = 0;
    }
    return NL_EXIT_OK;
}

static int set_command(struct nl_cli *cli, struct nl_run_plan *plan,
                       const struct nl_operands *operands, size_t script_operand) {
    if (plan->spec.job[0] != '\0') {
        return NL_EXIT_OK;  // the node knows the command
    }
    bool bare_dash =
        operands->count > script_operand && strcmp(operands->items[script_operand], "-") == 0;
    bool dash = operands->n_command > 0 && strcmp(operands->command[0], "-") == 0;
    if (operands->count > script_operand && !bare_dash) {
        return nl_cli_usage(cli, "unexpected '%s'; put -- before the command to run",
                            operands->items[script_operand]);
    }
    if (bare_dash || dash) {
        size_t dashes = dash ? 1 : 0;
        char *const *arguments = operands->n_command > 0 ? operands->command + dashes : NULL;
        if (set_script(cli, plan, arguments, operands->n_command - dashes) != NL_EXIT_OK) {
            return NL_EXIT_USAGE;
        }
    } else if (operands->n_command == 0 || *operands->command[0] == '\0') {
        return nl_cli_usage(cli,
                            "no command given; put it after --, as in: nodelink run a1 -- uptime");
    } else if (operands->n_command == 1) {
        plan->cmd = strdup(operands->command[0]);
    } else {
        plan->cmd = nl_text_shell_join(operands->command, operands->n_command);
        plan->spec.argv = operands->command;
        plan->spec.n_argv = operands->n_command;
    }
    if (plan->cmd == NULL) {
        return nl_cli_usage(cli, "out of memory");
    }
    plan->spec.cmd = plan->cmd;
    return nl_cli_check_utf8(cli, "the command", plan->cmd);
}

static int check_env(const struct nl_cli *cli, const struct nl_arg_list *env) {
    for (size_t i = 0; i < env->count; i++) {
        const char *equals = strchr(env->items[i], '=');
        if (equals == NULL || equals == env->items[i]) {
            return nl_cli_usage(cli, "--env %s is not KEY=VALUE", env->items[i]);
        }
        if (nl_cli_check_utf8(cli, "--env", env->items[i]) != NL_EXIT_OK) {
            return NL_EXIT_USAGE;
        }
    }
    return NL_EXIT_OK;
}

int nl_run_set_process(const struct nl_cli *cli, struct nl_run_plan *plan) {
    const struct nl_run_options *o = plan->options;
    Nodelink__V1__TaskSpec given = o->spec;
    if (check_env(cli, &o->env) != NL_EXIT_OK ||
        nl_cli_check_utf8(cli, "--cwd", given.working_dir) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    given.base.descriptor = plan->spec.base.descriptor;
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (nl_message_has(&given.base, f->name)) {
            nl_message_copy_field(&plan->spec.base, &given.base, f->name);
        }
    }
    plan->spec.env = (char **)o->env.items;
    plan->spec.n_env = o->env.count;
    plan->spec.private_output = o->private_output;
    plan->spec.allow_paused = o->allow_paused;
    if (o->private_output && o->tty) {
        return nl_cli_usage(cli, "--private cannot be combined with -t");
    }
    int rc = nl_run_wait(cli, plan);
    return rc == NL_EXIT_OK ? nl_run_set_host(cli, plan) : rc;
}

static int make_plan(struct nl_cli *cli, struct nl_run_plan *plan, bool many) {
    const struct nl_run_options *o = plan->options;
    const char *bad = "";
    // A label that a task gets is one, comma and all. Those of agents are looked at later.
    if (!many && nl_labels_parse(o->labels.items, o->labels.count, &plan->labels, &bad) != NL_OK) {
        return nl_cli_usage(cli, "--label %s is not KEY=VALUE", bad);
    }
    plan->spec.kill_grace_ms = nl_arg_given(o->kill_grace_ms);
    if (!many) {
        plan->spec.labels = plan->labels.pointers;
        plan->spec.n_labels = plan->labels.count;
    }
    int rc = nl_run_limits(cli, plan);
    return rc == NL_EXIT_OK ? nl_run_set_process(cli, plan) : rc;
}

static int check_options(const struct nl_cli *cli, const struct nl_run_options *o, bool many) {
    if (o->task_id != NULL && o->idempotency_key != NULL) {
        return nl_cli_usage(cli, "--task-id and --idempotency-key exclude each other");
    }
    if (o->task_id != NULL && !nl_text_id_ok(o->task_id)) {
        return nl_cli_usage(
            cli, "--task-id %s: use at most 128 letters, digits and the characters . _ : -",
            o->task_id);
    }
    if (many && o->task_id != NULL) {
        return nl_cli_usage(cli,
                            "--task-id is for one task; with several agents use "
                            "--idempotency-key");
    }
    if (many && o->tty) {
        return nl_cli_usage(cli, "-t is for one agent");
    }
    if (o->interactive && o->attempts > 1) {
        return nl_cli_usage(
            cli, "-i and --attempts exclude each other, because input cannot be read twice");
    }
    if (o->parallel == 0) {
        return nl_cli_usage(cli, "--parallel must be at least 1");
    }
    return many && o->interactive ? nl_run_check_input(cli, o) : NL_EXIT_OK;
}

static bool wants_look(const struct nl_run_options *o) {
    return o->gather || o->diff || o->output_dir != NULL;
}

static int check_look(const struct nl_cli *cli, const struct nl_run_options *o) {
    if (wants_look(o) && o->detach) {
        return nl_cli_usage(
            cli, "with --detach no output is collected; read it later with nodelink logs");
    }
    if ((o->gather || o->diff || o->quiet) && !nl_output_is_text(cli)) {
        return nl_cli_usage(cli,
                            "-o json includes each agent's output and cannot be combined with %s",
                            o->quiet ? "--quiet" : "-b or --diff");
    }
    return NL_EXIT_OK;
}

int nl_run_check(const struct nl_cli *cli, const struct nl_run_options *options, bool many) {
    int rc = check_options(cli, options, many);
    return rc == NL_EXIT_OK ? check_look(cli, options) : rc;
}

// Which agents; *ret_many: not just one that is named, or treated as several are.
static int find_who(const struct nl_cli *cli, const struct nl_operands *operands,
                    struct nl_run_plan *plan, bool *ret_many) {
    const struct nl_run_options *o = plan->options;
    const char *first = o->agent != NULL      ? o->agent
                        : operands->count > 0 ? operands->items[0]
                                              : "-";
    bool selection = nl_selector_is_expression(first), named = strcmp(first, "-") != 0;
    *ret_many = o->all || o->hosts_from.count > 0 || selection ||
                (named && (wants_look(o) || nl_run_is_rollout(plan))) ||
                (o->labels.count > 0 && !named);
    plan->who = (struct nl_wanted){.all = o->all,
                                   .hosts_from = o->hosts_from,
                                   .nobody = plan->who.nobody,
                                   .stored = plan->who.stored};
    plan->who.secrets = o->secrets.count > 0;
    plan->who.job = plan->spec.job[0] != '\0';
    // Beside --all a word is no agent, but a command that lacks its --.
    if (named && (selection || !o->all)) {
        plan->who.selection = first;
    }
    if (*ret_many) {
        plan->who.labels = &o->labels;
    } else if (!named) {
        return nl_cli_usage(cli, "no agent given; use nodelink run AGENT -- CMD, --label or --all");
    } else if (strlen(first) >= NL_ID_SIZE && strchr(first, ' ') == NULL) {
        return nl_cli_usage(cli,
                            "'%.200s' is not a valid agent id; an id has at most %d characters",
                            first, NL_ID_SIZE - 1);
    } else if (!nl_text_id_ok(first)) {
        return nl_cli_usage(cli, "'%s' is not a valid agent id; put -- before the command to run",
                            first);
    }
    return NL_EXIT_OK;
}

static int upload_script(struct nl_cli *cli, struct nl_run_plan *plan, uint64_t patience_ms) {
    int rc = nl_run_give_script(cli, &plan->script, patience_ms);
    if (rc == NL_EXIT_OK) {
        plan->spec.upload = (char *)(uintptr_t)nl_uploaded_id(plan->script.given);
    }
    return rc;
}

int nl_run_read_and_upload_plan(struct nl_cli *cli, struct nl_run_plan *plan,
                                const struct nl_operands *operands) {
    int rc = make_plan(cli, plan, true);
    if (rc == NL_EXIT_OK && operands->n_command > 0) {
        rc = set_command(cli, plan, operands, 0);
    }
    if (rc == NL_EXIT_OK && plan->script.large) {
        rc = upload_script(cli, plan,
                           plan->options->patience_ms != 0 ? plan->options->patience_ms : 60000);
    }
    return rc;
}

void nl_run_plan_close(struct nl_run_plan *plan) {
    nl_labels_close(&plan->labels);
    nl_run_script_close(&plan->script);
    nl_run_secrets_free(plan->secrets);
    free(plan->cmd);
}

// It needs no command, and reads neither a script nor secrets.
static int dry_run(struct nl_cli *cli, struct nl_run_plan *plan,
                   const struct nl_operands *operands) {
    const char *first = operands->n_command > 0 ? operands->command[0] : "";
    bool has_command = plan->job != NULL || (first[0] != '\0' && strcmp(first, "-") != 0);
    bool is_session = plan->spec.terminal != NULL || plan->spec.input;
    struct nl_selected chosen;
    struct nl_mistakes mistakes;
    struct nl_wanted who = plan->who;
    if (!has_command) {
        plan->spec.cmd = (char *)NL_RUN_UNREAD_COMMAND;
    } else if (set_command(cli, plan, operands, operands->count) == NL_EXIT_OK) {
        nl_run_find_mistakes(cli, plan, &mistakes);
        who.mistakes = &mistakes;
    } else {
        return NL_EXIT_USAGE;
    }
    int rc = nl_select_single(cli, &who, &chosen);
    if (rc == NL_EXIT_OK && !is_session && (has_command || nl_run_is_rollout(plan))) {
        rc = nl_run_preview(cli, plan, &chosen);
    } else if (rc == NL_EXIT_OK) {
        rc = nl_selected_print(cli, &chosen);
    }
    nl_selected_close(&chosen);
    return rc;
}

static int run_plan(struct nl_cli *cli, struct nl_run_plan *plan,
                    const struct nl_operands *operands, bool many) {
    const struct nl_run_options *o = plan->options;
    int rc = nl_run_check(cli, o, many);
    rc = rc == NL_EXIT_OK ? make_plan(cli, plan, many) : rc;
    rc = rc == NL_EXIT_OK ? nl_run_set_terminal(cli, plan) : rc;
    if (many) {  // -i is an upload here, and not a session
        plan->spec.input = false;
        plan->spec.unattended_ms = 0;
    }
    if (rc == NL_EXIT_OK && o->dry_run) {
        return dry_run(cli, plan, operands);
    }
    if (rc == NL_EXIT_OK) {
        bool by_operand = plan->who.selection != NULL && o->agent == NULL;
        rc = set_command(cli, plan, operands, by_operand ? 1 : 0);
    }
    struct nl_mistakes mistakes;
    if (rc == NL_EXIT_OK) {
        nl_run_find_mistakes(cli, plan, &mistakes);
        plan->who.mistakes = &mistakes;
        rc = many ? NL_EXIT_OK : nl_run_report_mistakes(cli, plan->who.selection, &mistakes);
    }
    if (rc == NL_EXIT_OK && !many) {
        Nodelink__V1__RunPlan one = NODELINK__V1__RUN_PLAN__INIT;
        char *agent = nl_message_text(plan->who.selection);
        one.spec = &plan->spec;
        one.agents = &agent;
        one.n_agents = 1;
        rc = nl_run_check_older_shell(cli, &one, plan->job);
    }
    rc = rc == NL_EXIT_OK && !many ? nl_run_check_key(cli, plan, &plan->who.selection, 1) : rc;
    if (rc == NL_EXIT_OK) {
        bool input =
            o->interactive || plan->script.len > 0 || nl_arg_list_any(&o->hosts_from, is_dash);
        rc = nl_run_read_secrets(cli, &o->secrets, input, &plan->secrets);
    }
    if (rc == NL_EXIT_OK && plan->script.large) {
        rc = upload_script(cli, plan, o->patience_ms);
        bool refused = rc == NL_EXIT_FAILED || rc == NL_EXIT_UNREACHABLE;
        rc = refused && !many ? NL_EXIT_CLUSTER : rc;
    }
    if (rc == NL_EXIT_OK) {
        rc = many ? nl_run_many_with_input(cli, plan) : nl_run_one(cli, plan, plan->who.selection);
        nl_run_report_late_input(cli, plan);
    }
    plan->who.mistakes = NULL;
    return rc;
}

static int check_lock_wait(const struct nl_cli *cli, const struct nl_run_plan *plan) {
    const Nodelink__V1__RunPlan *rules = plan->job != NULL ? plan->job->rollout : NULL;
    bool may_lock = plan->options->lock != NULL ||
                    (rules != NULL && (rules->lock[0] != '\0' || rules->n_steps > 0));
    return plan->options->lock_wait_ms == 0 || may_lock
               ? NL_EXIT_OK
               : nl_cli_usage(cli, "--wait-for-lock needs --lock, or a job that has a lock");
}

int nl_run_go(struct nl_cli *cli, struct nl_run_plan *plan, const struct nl_operands *operands) {
    bool many = false;
    int rc = check_lock_wait(cli, plan);
    rc = rc == NL_EXIT_OK ? find_who(cli, operands, plan, &many) : rc;
    plan->parallel_given = nl_args_was_typed(operands, "parallel");
    if (rc == NL_EXIT_OK && cli->timeout_ms != 0) {
        rc = nl_cli_usage(cli, "--timeout limits the task and must come after 'run'");
    }
    if (rc == NL_EXIT_OK && many && nl_args_was_typed(operands, "keep")) {
        rc = nl_run_report_unused_keep(cli);
    }
    rc = rc == NL_EXIT_OK ? run_plan(cli, plan, operands, many) : rc;
    nl_run_plan_close(plan);
    return rc;
}

static int run(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct nl_run_options o = *(const struct nl_run_options *)options;
    struct nl_run_plan plan = {.options = &o, .spec = NODELINK__V1__TASK_SPEC__INIT};
    struct nl_envfile env = {0};
    int rc = nl_run_unset_flags(cli, operands, &o);
    rc = rc == NL_EXIT_OK ? nl_run_check_env_files(cli, &o) : rc;
    rc = rc == NL_EXIT_OK ? nl_env_files_merge(cli, &o.env_files, &o.env, &env) : rc;
    if (rc == NL_EXIT_OK) {
        rc = o.retry_failed != NULL ? nl_run_retry(cli, &plan, operands)
                                    : nl_run_go(cli, &plan, operands);
    }
    nl_envfile_close(&env);
    return rc;
}

const struct nl_command NL_CMD_RUN = {
    .name = "run",
    .operands = "AGENTS",
    .summary = "Run a command on one or many hosts",
    .details =
        "AGENTS is one agent or a selector, such as 'web-[01-20],!web-07', 'role=web,&zone=eu' or "
        "'db*'. Omit AGENTS if you use --all, --label, --hosts-from or --retry-failed. A run on "
        "several agents continues on the cluster if this client exits.\n"
        "\n"
        "If you give one argument after '--', the host runs it with bash, or with the "
        "shell that --shell or --login selects. If you give several arguments, the host executes "
        "them without a shell. If CMD is '-', the client reads a script from standard input, and "
        "the host runs it with the interpreter in its #! line. A script without that line runs "
        "with the shell. Words after '-' are the script's arguments. The remote command receives "
        "no standard input unless you use -i.\n"
        "\n"
        "With a selector or a rollout flag such as --batch, -i uploads all input to the nodes "
        "before the command starts on any host. The nodes store the input unencrypted until 10 "
        "minutes after the run has ended. If the command fails on a host, the nodes keep the input "
        "until the run's record expires. For confidential data, use --secret instead of -i.\n"
        "\n"
        "The command and its health checks get the host's labels as environment variables. For "
        "example, the label role is in $NODELINK_LABEL_ROLE. Labels that the agent declares in its "
        "own configuration are not included.\n"
        "\n"
        "Ctrl-C or SIGTERM cancels the remote command, and the client waits for it to end. After a "
        "second signal, the client exits without waiting. If your terminal closes, the remote "
        "command keeps running, unless its input from -i was cut off.\n"
        "\n"
        "If you name one agent, the exit code is that of the remote command, or 128+N if signal N "
        "killed it. With a selector, the exit code is 0 if the command succeeded on all agents, "
        "and 1 otherwise. One agent counts as a selector if you add a rollout flag such as "
        "--batch, or --gather, --diff or --output-dir. The client also has exit codes of its own. "
        "The main ones are:\n"
        "  124  The task exceeded its timeout or --finish-by (not with a selector)\n"
        "  125  The cluster was unavailable, or the request was refused; nothing was run\n"
        "  126  The agent is unknown or unreachable, or no agent matches; nothing was run\n"
        "  127  The outcome is unknown; the command may have run\n"
        "  130  Cancelled with Ctrl-C\n"
        "  143  Cancelled by another client or by SIGTERM, or the host shut down (not with a "
        "selector)\n"
        "\n"
        "The remote command can itself exit with one of these codes. To tell the cases apart, use "
        "'-o json', which prints one object at the end, and read its 'outcome' field.\n",
    .examples =
        "nodelink run web-1 -- uptime\n"
        "# Restart one host first, then two at a time, and check each one\n"
        "nodelink run role=web --batch 1,2 --verify 'curl -sf localhost' \\\n"
        "    -- systemctl restart nginx\n"
        "# Reboot one host after the other\n"
        "nodelink run role=db --reboot -- systemctl reboot\n",
    .args = ARGS,
    .options_size = sizeof(struct nl_run_options),
    .max = 2,
    .takes_command = true,
    .run = run,
};
