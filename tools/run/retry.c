// `nodelink run --retry-failed`: repeats a run on the hosts where it did not succeed.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/unfinished.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/proto/rerun.h"
#include "common/proto/run_marks.h"
#include "common/proto/stored_input.h"
#include "tools/core/commands.h"
#include "tools/core/flag_checks.h"
#include "tools/core/warnings.h"
#include "tools/run/batches.h"
#include "tools/run/input.h"
#include "tools/run/mistakes.h"
#include "tools/run/runs.h"
#include "tools/run/secrets.h"

typedef Nodelink__V1__Run Run;
typedef Nodelink__V1__TaskSpec Spec;

#define MARK(name) NODELINK__V1__RUN_MARK__RUN_##name

// ---- what runs ---------------------------------------------------------------

static bool sets_variable(const Spec *spec, const char *entry) {
    size_t len = strcspn(entry, "=") + 1;
    for (size_t i = 0; i < spec->n_env; i++) {
        if (strncmp(spec->env[i], entry, len) == 0) {
            return true;
        }
    }
    return false;
}

// Merges the earlier run's environment with the new variables, which take precedence. `env` must
// have room for both lists.
static void merge_env(Spec *spec, const Spec *old, char **env) {
    size_t n = 0;
    for (size_t i = 0; i < old->n_env; i++) {
        env[n] = old->env[i];
        n += !sets_variable(spec, old->env[i]);
    }
    for (size_t i = 0; i < spec->n_env; i++) {
        env[n++] = spec->env[i];
    }
    spec->env = env;
    spec->n_env = n;
}

static void merge_resource_limits(struct nl_run_plan *plan, const Nodelink__V1__Bounds *old) {
    Nodelink__V1__Bounds *bounds = &plan->bounds;
    if (old == NULL) {
        return;
    }
    if (plan->spec.bounds == NULL) {
        *bounds = *old;
    }
    bounds->memory_bytes = bounds->memory_bytes != 0 ? bounds->memory_bytes : old->memory_bytes;
    bounds->cpu_millis = bounds->cpu_millis != 0 ? bounds->cpu_millis : old->cpu_millis;
    bounds->processes = bounds->processes != 0 ? bounds->processes : old->processes;
    plan->spec.bounds = bounds;
}

// Copies the earlier run's command settings into the plan, except those that a flag on this command
// line overrides. Absolute deadlines are dropped.
static void inherit_settings(struct nl_run_plan *plan, const Nodelink__V1__RunPlan *of,
                             const struct nl_operands *operands) {
    Spec *spec = &plan->spec;
    const Spec *old = of->spec;
#define KEEP(flag, field) spec->field = nl_args_was_typed(operands, flag) ? spec->field : old->field
    KEEP("kill-grace", kill_grace_ms);
    KEEP("wait-for-agent", wait_for_agent_ms);
    KEEP("start-by", start_within_ms);
    KEEP("finish-by", finish_within_ms);
    KEEP("private", private_output);
    KEEP("attempts", attempts);
    KEEP("attempts", retry_on);
    KEEP("attempts", n_retry_on);
    KEEP("attempts", retry_delay_ms);
    KEEP("attempts", retry_delay_max_ms);
#undef KEEP
    const ProtobufCMessageDescriptor *type = spec->base.descriptor;
    for (const struct nl_arg *arg = NL_CMD_RUN.args; arg->name != NULL; arg++) {
        for (unsigned i = 0; i < type->n_fields; i++) {
            if (arg->offset == NL_RUN_OPTION(spec) + type->fields[i].offset &&
                !nl_args_was_typed(operands, arg->name)) {
                nl_message_copy_field(&spec->base, &old->base, type->fields[i].name);
            }
        }
    }
    spec->labels = old->labels;
    spec->n_labels = old->n_labels;
    plan->no_wait =
        nl_args_was_typed(operands, "wait-for-agent") ? plan->no_wait : plan->inherited->no_wait;
    merge_resource_limits(plan, old->bounds);
}

static void inherit_command(Spec *spec, const Spec *old) {
    spec->cmd = old->cmd;
    spec->argv = old->argv;
    spec->n_argv = old->n_argv;
    spec->docker = old->docker;
    spec->input = old->input;
    spec->unattended_ms = old->unattended_ms;
    spec->builtin = old->builtin;
    spec->upload = old->upload;
    spec->secrets = old->secrets;
    spec->job = old->job;
    spec->job_parameters = old->job_parameters;
    spec->n_job_parameters = old->n_job_parameters;
    for (size_t i = 0; i < old->n_no_warn; i++) {  // an empty parameter is still intended
        if (strcmp(old->no_warn[i], nl_mistake_rule_name(NL_RULE_EMPTY_VALUE)) == 0) {
            spec->no_warn = &old->no_warn[i];
            spec->n_no_warn = 1;
        }
    }
}

// The node fills in a job's command again, so only what the earlier request has set remains.
static void ask_for_job(Spec *spec, const Spec *asked) {
    if (spec->job[0] == '\0') {
        return;
    }
    nl_job_ask(spec);
    spec->labels = asked->labels;
    spec->n_labels = asked->n_labels;
    spec->timeout_ms = asked->timeout_ms;
    spec->kill_grace_ms = asked->kill_grace_ms;
    spec->wait_for_agent_ms = asked->wait_for_agent_ms;
    spec->start_within_ms = asked->start_within_ms;
    spec->finish_within_ms = asked->finish_within_ms;
}

// Returns the first typed flag that affects the command, or NULL.
static const char *find_command_flag(const struct nl_operands *operands) {
    static const char *const OF_THE_RUN[] = {"retry-failed",  "retry-unknown",
                                             "unset",         "overwrite-newer",
                                             "detach",        "idempotency-key",
                                             "secret",        "private",
                                             "dry-run",       "if-plan",
                                             "no-prefix",     "quiet",
                                             "gather",        "diff",
                                             "output-dir",    "patience",
                                             "wait-for-lock", "no-input",
                                             "allow-paused",  NULL};
    for (size_t i = 0; i < operands->n_flags; i++) {
        const char *name = operands->flags[i].name;
        if (nl_rollout_find(name) == nullptr && !nl_text_is_listed(name, OF_THE_RUN)) {
            return name;
        }
    }
    return NULL;
}

static int check_retry_overrides(const struct nl_cli *cli, const struct nl_run_options *o,
                                 const struct nl_operands *operands, const Spec *old) {
    const char *flag = find_command_flag(operands);
    bool other_use = operands->n_command > 0 || o->env.count > 0 || o->spec.working_dir != NULL ||
                     o->spec.as_user != NULL || o->spec.shell != NULL || o->spec.login;
    if (old->job[0] != '\0' && operands->n_command == 0 && flag != NULL) {
        return nl_cli_usage(cli, "--%s cannot be used to retry job %s, which has its own settings",
                            flag, old->job);
    }
    if (old->job[0] != '\0' && operands->n_command == 0) {
        return o->secrets.count == 0
                   ? NL_EXIT_OK
                   : nl_cli_usage(cli,
                                  "--secret cannot be used to retry job %s, which gets the job's "
                                  "current secrets; change them with nodelink secret rotate --job",
                                  old->job);
    }
    if (old->secrets != NULL && o->secrets.count == 0 && other_use) {
        return nl_cli_usage(cli,
                            "the secrets of the run are bound to its command, environment, "
                            "directory, user and shell; pass them again with --secret");
    }
    if (old->secrets != NULL && o->secrets.count == 0 && o->verify != NULL &&
        o->verify[0] != '\0') {
        nl_output_note(cli,
                       "nodelink: note: a changed --verify gets the secrets only if you pass "
                       "--secret again\n");
    }
    return NL_EXIT_OK;
}

static int build_retry_plan(struct nl_cli *cli, struct nl_run_plan *plan,
                            const struct nl_operands *operands, char **env) {
    const Nodelink__V1__RunPlan *old = plan->retried->plan;
    int rc = check_retry_overrides(cli, plan->options, operands, old->spec);
    rc = rc == NL_EXIT_OK ? nl_run_read_and_upload_plan(cli, plan, operands) : rc;
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    inherit_settings(plan, old, operands);
    merge_env(&plan->spec, old->spec, env);
    if (operands->n_command == 0) {
        inherit_command(&plan->spec, old->spec);
        ask_for_job(&plan->spec, plan->inherited->spec);
    } else if (nl_spec_has_stored_input(old->spec) && plan->script.len == 0) {
        plan->spec.input = true;  // a corrected command reads the same input
        plan->spec.upload = old->spec->upload;
    }
    if (plan->options->spec.shell == NULL && !nl_spec_uses_shell(&plan->spec) &&
        !nl_plan_checks_use(old, plan->spec.shell)) {
        plan->spec.shell = nl_message_text(NULL);  // the new command needs no shell
    }
    plan->parallel_given = nl_args_was_typed(operands, "parallel");
    struct nl_mistakes mistakes;
    nl_run_find_mistakes(cli, plan, &mistakes);
    if (operands->n_command == 0) {  // the run was accepted with this command
        struct nl_mistakes inherited = {0};
        nl_mistakes_of_work(&plan->spec, NULL, NULL, &inherited);
        nl_mistakes_mark_stored(&mistakes, &inherited);
    }
    if (nl_run_report_mistakes(cli, NULL, &mistakes) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    return nl_run_read_secrets(cli, &plan->options->secrets, plan->script.len > 0, &plan->secrets);
}

// ---- where -------------------------------------------------------------------

// Reports that there is nothing to retry, because no host is known to have failed. Hosts with an
// unknown outcome make this an error.
static int report_nothing_to_retry(const struct nl_cli *cli, const Run *run, uint32_t unknown) {
    if (unknown > 0) {
        return nl_cli_error(
            cli, "FAILED_PRECONDITION", "check there; --retry-unknown runs it there again",
            "nothing was done: the outcome of run %s is unknown on %u agent%s, and no "
            "other agent is left to retry",
            run->id, unknown, unknown == 1 ? "" : "s");
    }
    char why[NL_NO_RETRY_SIZE];
    fprintf(stderr, "nodelink: nothing to do: run %s %s\n", run->id, nl_run_why_no_retry(run, why));
    return NL_EXIT_OK;
}

// Names the hosts of a step that the retry leaves out because their command succeeded after all.
static void report_late_success(const Run *run, struct nl_run_part part) {
    const char **names = calloc(part.end - part.start + 1, sizeof *names);
    size_t n = 0;
    for (uint32_t i = part.start; names != NULL && i < part.end && i < run->marks.len; i++) {
        if (run->marks.data[i] == MARK(SUCCEEDED) &&
            nl_run_late_mark_at(run, i) == MARK(SUCCEEDED)) {
            names[n++] = run->plan->agents[i];
        }
    }
    char *agents = n > 0 ? nl_run_fold(names, n) : NULL;
    if (agents != NULL) {
        fprintf(stderr, "nodelink: note: the command succeeded late on %s and is not repeated\n",
                agents);
    }
    free(agents);
    free((void *)names);
}

// No retry puts a dropped host back into service, so its exit code does not cover that host.
static void warn_of_dropped_hosts(struct nl_cli *cli, const Run *run) {
    Nodelink__V1__ListUnfinishedRequest request = NODELINK__V1__LIST_UNFINISHED_REQUEST__INIT;
    if (run->departed.len == 0) {
        return;
    }
    request.run_id = run->id;
    ProtobufCMessage *message =
        nl_cli_read(cli, "ListUnfinished", &request.base, "list the unfinished hosts", NULL);
    const Nodelink__V1__UnfinishedReply *reply = (const void *)message;
    json_t *unfinished = json_object(), *dropped = json_object();
    for (size_t i = 0; reply != NULL && i < reply->n_hosts; i++) {
        json_object_set_new(unfinished, reply->hosts[i]->agent, json_true());
    }
    for (size_t i = 0; i < run->plan->n_agents; i++) {
        const char *agent = run->plan->agents[i];
        if (nl_run_has_departed(run, i) && json_object_get(unfinished, agent) != NULL) {
            json_object_set_new(dropped, agent, json_true());
        }
    }
    char *names = nl_run_fold_set(dropped);
    if (names != NULL) {
        fprintf(stderr,
                "nodelink: note: the retry drops %s, which may still be out of service; see "
                "nodelink unfinished list\n",
                names);
    }
    free(names);
    json_decref(unfinished);
    json_decref(dropped);
    nl_rpc_message_free(message);
}

static int start_retry(struct nl_cli *cli, struct nl_run_plan *plan) {
    const Run *run = plan->retried;
    uint32_t unknown = plan->options->retry_unknown ? 0 : nl_run_count_unknown(run);
    const struct nl_selected chosen = {.ids = plan->inherited->agents,
                                       .n = plan->inherited->n_agents};
    for (uint32_t i = 0; i < run->plan->n_agents; i = nl_run_part_at(run->plan, i).end) {
        report_late_success(run, nl_run_part_at(run->plan, i));
    }
    if (unknown > 0 && chosen.n > 0) {
        fprintf(stderr,
                "nodelink: note: the outcome is unknown on %u agent%s; --retry-unknown includes "
                "them\n",
                unknown, unknown == 1 ? "" : "s");
    }
    warn_of_dropped_hosts(cli, run);
    if (chosen.n == 0) {
        return report_nothing_to_retry(cli, run, unknown);
    }
    plan->chosen = &chosen;
    int rc = plan->options->dry_run ? nl_run_preview(cli, plan, &chosen)
                                    : nl_run_many_with_input(cli, plan);
    plan->chosen = NULL;
    return rc;
}

static int unset_flag(const struct nl_cli *cli, const struct nl_operands *operands,
                      const char *field, struct nl_run_options *options) {
    static const char *empty = "";
    char name[NL_MISTAKE_TEXT_SIZE];
    snprintf(name, sizeof name, "%s", field);
    for (char *at = name; (at = strchr(at, '_')) != NULL;) {
        *at = '-';  // `edit` takes the names of fields, such as batch_by
    }
    if (!nl_text_is_listed(name, NL_REMOVABLE_FLAGS)) {
        return nl_cli_usage(cli, "--unset %s: a retry cannot remove this; see nodelink run --help",
                            field);
    }
    if (nl_args_was_typed(operands, name)) {
        return nl_cli_usage(cli, "--%s and --unset %s exclude each other", name, field);
    }
    const struct nl_arg *arg = nl_args_find(NL_CMD_RUN.args, name);
    void *value = (char *)options + arg->offset;
    if (arg->type == NL_ARG_LIST) {
        *(struct nl_arg_list *)value = (struct nl_arg_list){.items = &empty, .count = 1};
    } else {
        *(const char **)value = empty;
    }
    return NL_EXIT_OK;
}

int nl_run_unset_flags(const struct nl_cli *cli, const struct nl_operands *operands,
                       struct nl_run_options *options) {
    static const char *const OF_RETRY[] = {"unset", "retry-unknown", "overwrite-newer", nullptr};
    for (const char *const *flag = OF_RETRY; *flag != nullptr; flag++) {
        if (options->retry_failed == nullptr && nl_args_was_typed(operands, *flag)) {
            return nl_cli_usage(cli, "--%s needs --retry-failed", *flag);
        }
    }
    int rc = NL_EXIT_OK;
    for (size_t i = 0; rc == NL_EXIT_OK && i < options->unset.count; i++) {
        rc = unset_flag(cli, operands, options->unset.items[i], options);
    }
    return rc;
}

int nl_run_retry(struct nl_cli *cli, struct nl_run_plan *plan, const struct nl_operands *operands) {
    const struct nl_run_options *o = plan->options;
    ProtobufCMessage *message;
    if (operands->count > 0 || o->all || o->labels.count > 0 || o->agent != NULL ||
        o->hosts_from.count > 0) {
        return nl_cli_usage(cli,
                            "--retry-failed takes the agents from the run; to choose others, run "
                            "the command without it");
    }
    int rc = nl_run_check(cli, o, true);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    char id[NL_TASK_ID_SIZE];
    const Run *run = plan->retried =
        nl_run_get(cli, o->retry_failed, nl_run_task_id(o, "", id), &message, &rc);
    if (run == NULL) {
        return NL_EXIT_CLUSTER;
    }
    char **env = calloc(run->plan->spec->n_env + o->env.count + 1, sizeof *env);
    const char *problem = nl_run_retry_problem(run);
    struct nl_run_retry again;
    int rv = nl_run_retry_open(run, o->retry_unknown, operands->n_command == 0, &again);
    plan->inherited = &again.request.plan;
    if (problem != NULL) {
        rc = nl_cli_usage(cli, "run %s %s", run->id, problem);
    } else if (run->plan->n_steps > 0 && operands->n_command > 0) {
        rc = nl_cli_usage(cli,
                          "run %s has steps, so it takes no command; correct the job of the step "
                          "with nodelink job edit, and retry without a command",
                          run->id);
    } else if (env == NULL || rv != NL_OK) {
        rc = nl_cli_usage(cli, "out of memory");
    } else {
        rc = build_retry_plan(cli, plan, operands, env);
        rc = rc == NL_EXIT_OK ? start_retry(cli, plan) : rc;
    }
    plan->inherited = NULL;
    nl_run_retry_close(&again);
    nl_run_plan_close(plan);
    free(env);
    nl_rpc_message_free(message);
    return rc;
}
