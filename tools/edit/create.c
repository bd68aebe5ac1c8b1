// `job set` and `schedule add`: edits of an empty definition. The tables in this file only parse
// and document the flags. commands.c and tools/run/rollout_flags.h have the field of each flag.
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/json/changes.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/term/escape.h"
#include "tools/core/commands.h"
#include "tools/core/definitions.h"
#include "tools/core/hints.h"
#include "tools/edit/edit.h"
#include "tools/run/batches.h"
#include "tools/run/mistakes.h"

enum { PARAMETERS_MAX = 32 };

static int check_steps(const struct nl_cli *cli, const Nodelink__V1__RunPlan *plan) {
    const char *rule = nl_plan_rule_of_steps(plan);
    if (rule != NULL) {
        return nl_cli_usage(
            cli, "a job with steps cannot have the rule '%s'; set it in the job of the step", rule);
    }
    if (protobuf_c_message_get_packed_size(&plan->spec->base) > 0) {
        return nl_cli_usage(cli,
                            "a job with steps has no command or command settings of its own; put "
                            "them into the job of a step");
    }
    return NL_EXIT_OK;
}

// The node refuses these flags too, but an invalid command line must exit with NL_EXIT_USAGE.
static int check_plan(const struct nl_edit *edit) {
    const struct nl_cli *cli = edit->cli;
    const Nodelink__V1__RunPlan plan = nl_edit_plan(edit->change);
    const Nodelink__V1__SetJobRequest *request = edit->change->job;
    if (request != NULL && request->job->n_parameters > PARAMETERS_MAX) {
        return nl_cli_usage(cli, "a job has at most %d parameters", PARAMETERS_MAX);
    }
    if (plan.n_steps > 0) {
        return check_steps(cli, &plan);
    }
    bool has_job = plan.spec->job[0] != '\0';  // which may supply --verify or --reboot
    return has_job ? NL_EXIT_OK : nl_run_check_timeouts(cli, &plan, &plan);
}

// Builds the change that saves a new definition. Takes ownership of `definition`.
static int build_new(struct nl_edit *edit, json_t *definition, const struct nl_edit_flag *flags,
                     const struct nl_operands *operands, const struct nl_edit_options *o) {
    if (operands->n_command == 0 && !nl_args_was_typed(operands, "step") &&
        !nl_args_was_typed(operands, "job")) {
        json_decref(definition);
        return nl_cli_usage(edit->cli, "no command given; put it after --, as in: -- uptime");
    }
    int rc = nl_edit_build(edit, definition, flags, operands, NULL);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    if (nl_run_check_numbers(edit->cli, &o->run) != NL_EXIT_OK || check_plan(edit) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    const Nodelink__V1__RunPlan saved = nl_edit_plan(edit->change);
    struct nl_run_plan plan = {.options = &o->run, .spec = *saved.spec, .script = edit->script};
    return nl_args_was_typed(operands, "step") ? NL_EXIT_OK
                                               : nl_run_check_saved_command(edit->cli, &plan);
}

// ---- job set -----------------------------------------------------------------

static const struct nl_arg SET_ARGS[] = {
    {"param", 'p', NL_EDIT_MANY, "NAME[=DEFAULT]", NULL,
     "Declare a parameter; its value replaces {NAME} in the command's arguments, and is in "
     "$NODELINK_PARAM_NAME"},
    {"choice", 0, NL_EDIT_MANY, "NAME=VALUE,...", NULL,
     "Declare a parameter that accepts only these values"},
    {"on", 0, NL_EDIT_ONE, "AGENTS", NULL,
     "Agents that the job may run on. 'nodelink job run NAME' uses all of them unless you select "
     "fewer (default: any agent, which you must then name for each run)"},
    {"step", 0, NL_EDIT_MANY, "JOB", NULL,
     "Add this saved job as a step. A job with steps runs "
     "them in order, and has no command of its own"},
    {"all-hosts", 0, NL_EDIT_NONE, NULL, NULL,
     "Confirm that you are removing --on from an existing job, so that it may run on any host"},
    {"all-values", 0, NL_EDIT_NONE, NULL, NULL,
     "Confirm that you are removing --choice from a parameter of an existing job, so that it "
     "accepts other values"},
    {"as-agent-user", 0, NL_EDIT_NONE, NULL, NULL,
     "Confirm that you are removing --as from an existing job, so that it runs as the agent's Unix "
     "user"},
    {"shared-output", 0, NL_EDIT_NONE, NULL, NULL,
     "Confirm that the output of an existing job is no longer private"},
    {"about", 0, NL_ARG_TEXT, NL_EDIT_OPTION(text), "TEXT", NULL, "Description of the job"},
    NL_RUN_TIMEOUT_ARG,
    NL_RUN_PROCESS_ARGS,
    NL_RUN_SHELL_ARGS,
    {"secret", 0, NL_ARG_LIST, NL_RUN_OPTION(secrets), "NAME=FILE", NULL,
     "Give the command the local FILE as $NODELINK_SECRETS/NAME. This flag needs --on, and only "
     "the agents that --on selects now can decrypt the file. To include agents that are added "
     "later, run 'nodelink secret rotate NAME FILE --job JOB'"},
    NL_RUN_KILL_GRACE_ARG,
    NL_RUN_ATTEMPTS_ARG,
    NL_RUN_HOST_ARGS,
    NL_ROLLOUT_FLAGS(NL_ROLLOUT_OF_JOB)  // ends with a comma
    {0},
};

static int save_job(struct nl_edit *edit, const struct nl_edit_options *o) {
    const Nodelink__V1__JobSet *job = edit->change->job->job;
    int rc = nl_edit_finish(edit, &o->run.secrets);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    ProtobufCMessage *message = nl_cli_change_idempotent(
        edit->cli, "SetJob", &edit->change->job->base, "save the job", &rc);
    const Nodelink__V1__SetJobReply *reply = (const void *)message;
    if (reply != NULL) {
        nl_definition_result(
            edit->cli, NL_KIND_JOB, job->name, reply->report, false,
            json_pack("{s:s, s:b}", "name", job->name, "existed", (int)reply->existed));
    }
    nl_rpc_message_free(message);
    return rc;
}

static int run_set(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct nl_edit edit = {.cli = cli, .kind = NL_KIND_JOB};
    json_t *definition = json_pack("{s:s}", "name", operands->items[0]);
    int rc = build_new(&edit, definition, NL_EDIT_JOB_FLAGS, operands, options);
    if (rc == NL_EXIT_OK) {
        rc = save_job(&edit, options);
    }
    nl_edit_close(&edit);
    return rc;
}

const struct nl_command NL_CMD_JOB_SET = {
    .name = "job set",
    .operands = "NAME",
    .summary = "Create or replace a saved job",
    .details =
        "If the command consists of several arguments, the cluster replaces {NAME} in them with "
        "the value of the parameter NAME, as plain text. If {NAME} is at the start of an argument, "
        "the value must not begin with '-'. The parameter's default and the values in --choice are "
        "exempt from this rule.\n"
        "\n"
        "In a shell command line, a script or a health check, read a parameter as "
        "\"$NODELINK_PARAM_NAME\", with the name in upper case. A job with --secret must always "
        "use these variables instead of {NAME}. A job with --step has no command.\n"
        "\n"
        "To let a user run this job and nothing else, give the user a role from 'nodelink role add "
        "ROLE --verb run --job NAME'. Rollout flags such as --batch are saved with the job. A user "
        "who may run only saved jobs can make those flags stricter, for example with smaller "
        "batches, but cannot relax them.\n",
    .examples =
        "nodelink job set backup --on role=db --param dir=/srv -- /opt/backup {dir}\n"
        "nodelink job run backup dir=/home\n"
        "nodelink job set release --param version --step migrate --step deploy\n",
    .args = SET_ARGS,
    .options_size = sizeof(struct nl_edit_options),
    .min = 1,
    .max = 1,
    .takes_command = true,
    .run = run_set,
};

// ---- schedule add ------------------------------------------------------------

static const struct nl_arg ADD_ARGS[] = {
    {"cron", 0, NL_EDIT_ONE, "LINE", NULL,
     "Cron expression: minute, hour, day of month, month, day of week"},
    {"timezone", 0, NL_EDIT_ONE, "NAME", NULL,
     "Time zone of --cron and --at, such as Europe/Berlin or UTC+2 (default: UTC for --cron, local "
     "time for --at)"},
    {"every", 0, NL_ARG_DURATION, NL_EDIT_OPTION(every_ms), "DURATION", NULL,
     "Run at this interval"},
    {"at", 0, NL_EDIT_ONE, "WHEN", NULL,
     "Run once, after this duration or at this time (23:00, 2026-11-24T06:00:00Z)"},
    {"when", 0, NL_EDIT_ONE, "join|boot", NULL,
     "With 'join', run once on each host that joins the cluster from now on. With 'boot', also run "
     "after each reboot of any selected host"},
    {"missed", 0, NL_EDIT_ONE, "once|skip|all", NULL,
     "What to do about runs that were due while the cluster was down: start one run for all of "
     "them (once, the default), start none (skip), or start each of them in order (all)"},
    {"overlap", 0, NL_EDIT_ONE, "forbid|allow|replace|skip-host", NULL,
     "If the previous run is still active: skip the new run (forbid, the default), start anyway "
     "(allow), cancel the previous run (replace), or skip only the hosts where the previous run is "
     "still active (skip-host)"},
    {"label", 'l', NL_ARG_LIST, NL_RUN_OPTION(labels), "KEY=VALUE", NULL,
     "Run on the agents with this label"},
    {"all", 0, NL_ARG_BOOL, NL_RUN_OPTION(all), NULL, NULL, "Run on every agent"},
    {"job", 'j', NL_EDIT_ONE, "JOB", NULL,
     "Run this saved job, always using its latest definition"},
    {"owner", 0, NL_EDIT_ONE, "USER", NULL,
     "Run with this user's permissions (default: you for a new schedule; an existing schedule "
     "keeps its owner)"},
    {"param", 'p', NL_EDIT_MANY, "NAME=VALUE", NULL, "Set a parameter of --job"},
    NL_RUN_TIMEOUT_ARG,
    NL_RUN_PROCESS_ARGS,
    NL_RUN_SHELL_ARGS,
    {"secret", 0, NL_ARG_LIST, NL_RUN_OPTION(secrets), "NAME=FILE", NULL,
     "Give the command the local FILE as $NODELINK_SECRETS/NAME. Only the agents that are selected "
     "now can decrypt it. To include agents that are added later, run 'nodelink secret rotate NAME "
     "FILE --schedule SCHEDULE'"},
    NL_RUN_HOST_ARGS,
    NL_RUN_WAIT_UNTIL_LOST_ARG,
    NL_RUN_ATTEMPTS_ARG,
    NL_ROLLOUT_FLAGS(NL_ROLLOUT_OF_SCHEDULE)  // ends with a comma
    {"dry-run", 0, NL_ARG_BOOL, NL_RUN_OPTION(dry_run), NULL, NULL,
     "Print the next run times and the rollout plan, but do not save the schedule"},
    {0},
};

static int refuse_beside_job(const struct nl_cli *cli, const char *flag) {
    for (const struct nl_edit_flag *f = NL_EDIT_JOB_FLAGS; f->name != NULL; f++) {
        if (strcmp(f->name, flag) == 0) {
            return nl_cli_usage(cli,
                                "the job defines how it runs; use --job without --%s, or change "
                                "the job with nodelink job edit",
                                flag);
        }
    }
    return nl_cli_usage(
        cli, "--%s cannot be combined with --job; omit it, or give the schedule its own command",
        flag);
}

static int check_schedule_flags(const struct nl_cli *cli, const struct nl_operands *operands,
                                const struct nl_edit_options *o) {
    static const char *const TIMES[] = {"cron", "at", "when"};
    int times = o->every_ms != 0;
    for (size_t i = 0; i < sizeof TIMES / sizeof *TIMES; i++) {
        times += nl_args_was_typed(operands, TIMES[i]);
    }
    if (times != 1) {
        return nl_cli_usage(
            cli, "give exactly one of --cron '0 2 * * *', --every 1h, --at 10m or --when boot");
    }
    if (operands->count < 2 && !o->run.all && o->run.labels.count == 0) {
        return nl_cli_usage(cli,
                            "on which agents? Give AGENTS after the name, or use --label or --all");
    }
    bool of_job = nl_args_was_typed(operands, "job");
    for (const struct nl_edit_flag *f = NL_EDIT_SCHEDULE_FLAGS; of_job && f->name != NULL; f++) {
        if (f->of_command && nl_args_was_typed(operands, f->name)) {
            return refuse_beside_job(cli, f->name);
        }
    }
    return NL_EXIT_OK;
}

static void report_saved_schedule(const struct nl_cli *cli, const Nodelink__V1__Schedule *schedule,
                                  const Nodelink__V1__SetScheduleReply *reply, bool dry_run) {
    if (reply->plan != NULL) {
        nl_run_print_preview(reply->plan);
    }
    if (reply->no_agents) {
        fputs("nodelink: note: no agent that you may use matches '", stderr);
        nl_print_escaped(stderr, schedule->selection, 0);
        fputs("'; the schedule fails until one does\n", stderr);
        char hint[NL_HINT_SIZE];
        if (nl_hint_for_agent_name(schedule->selection, hint)) {
            fprintf(stderr, "nodelink: %s\n", hint);
        }
    }
    nl_definition_confirm(cli, NL_KIND_SCHEDULE, schedule->name, reply->report, dry_run);
}

static int save_schedule(struct nl_cli *cli, Nodelink__V1__SetScheduleRequest *request,
                         bool dry_run) {
    const Nodelink__V1__Schedule *schedule = request->schedule;
    if (nl_request_set_options(&request->base, dry_run, cli->replaces ? nullptr : "none") !=
        NL_OK) {
        return nl_cli_usage(cli, "out of memory");
    }
    int rc = NL_EXIT_OK;
    ProtobufCMessage *message =
        nl_cli_change_idempotent(cli, "SetSchedule", &request->base, "set the schedule", &rc);
    const Nodelink__V1__SetScheduleReply *reply = (const void *)message;
    json_t *times = json_array();
    for (size_t i = 0; reply != NULL && i < reply->n_next_ms; i++) {
        char text[32];
        json_array_append_new(times, json_integer((json_int_t)reply->next_ms[i]));
        if (nl_output_is_text(cli)) {
            printf("%s %s\n", i == 0 ? "next" : "    ", nl_format_time(text, reply->next_ms[i]));
        }
    }
    if (reply != NULL &&
        !nl_output_value(
            cli, nl_json_report(
                     json_pack("{s:s, s:O, s:b, s:b}", "name", schedule->name, "next_ms", times,
                               "paused", (int)reply->paused, "no_agents", (int)reply->no_agents),
                     reply->report))) {
        fflush(stdout);
        report_saved_schedule(cli, schedule, reply, dry_run);
    }
    json_decref(times);
    nl_rpc_message_free(message);
    return rc;
}

static int run_add(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct nl_edit_options *o = options;
    struct nl_edit edit = {.cli = cli, .kind = NL_KIND_SCHEDULE};
    struct nl_buf selection = {0};
    int rc = check_schedule_flags(cli, operands, o);
    if (rc == NL_EXIT_OK) {
        rc = nl_run_selector(cli, &o->run.labels, operands->items[1], &selection);
    }
    if (rc == NL_EXIT_OK) {
        json_t *definition = json_pack("{s:s, s:s}", "name", operands->items[0], "selection",
                                       (const char *)selection.data);
        rc = build_new(&edit, definition, NL_EDIT_SCHEDULE_FLAGS, operands, o);
    }
    if (rc == NL_EXIT_OK) {
        rc = nl_edit_finish(&edit, &o->run.secrets);
    }
    if (rc == NL_EXIT_OK) {
        rc = save_schedule(cli, edit.change->schedule, o->run.dry_run);
    }
    nl_edit_close(&edit);
    nl_buf_close(&selection);
    return rc;
}

const struct nl_command NL_CMD_SCHEDULE_ADD = {
    .name = "schedule add",
    .operands = "NAME [AGENTS]",
    .required_flags = "TIMING",
    .summary = "Create a schedule",
    .details =
        "Each time the schedule is due, the cluster starts a run on the agents that match AGENTS "
        "at that moment. The cluster never starts two runs for the same due time, even if nodes "
        "fail.\n"
        "\n"
        "TIMING is exactly one of the flags --cron, --every, --at and --when. Omit AGENTS only if "
        "you give --label or --all. With --job, omit the command.\n"
        "\n"
        "If the schedule exists with a different definition, this command fails. To replace it, "
        "write 'nodelink schedule set' instead. "
        "The schedule keeps its owner unless you pass --owner, and its secrets if the command is "
        "unchanged. If the schedule was paused, or on "
        "hold after a restore, it stays in that state.\n",
    .examples =
        "nodelink schedule add backup role=db --cron '0 2 * * *' \\\n"
        "    --timezone Europe/Berlin -- /usr/local/bin/backup\n",
    .args = ADD_ARGS,
    .options_size = sizeof(struct nl_edit_options),
    .min = 1,
    .max = 2,
    .takes_command = true,
    .run = run_add,
};
