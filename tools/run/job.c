// `nodelink job`: named commands that the cluster stores for everyone who may run them.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/term/columns.h"
#include "tools/core/commands.h"
#include "tools/core/definitions.h"
#include "tools/core/env_file.h"
#include "tools/core/remove.h"
#include "tools/run/batches.h"
#include "tools/run/mistakes.h"
#include "tools/run/secrets.h"
#include "tools/task/job_history.h"

typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__JobParameter Parameter;

enum { PARAMETERS_MAX = 32, CHOICES_MAX = 64, COMMAND_COLUMNS = 60 };

// ---- set ---------------------------------------------------------------------

struct set_options {
    struct nl_run_options run;  // must be first; the flags of `run` that apply here
    const char *about, *on;
    bool all_hosts, all_values, as_agent_user, shared_output;
    struct nl_arg_list parameters, choices, steps;
};

#define ARG(f) offsetof(struct set_options, f)
static const struct nl_arg SET_ARGS[] = {
    {"param", 'p', NL_ARG_LIST, ARG(parameters), "NAME[=DEFAULT]", NULL,
     "Declare a parameter; its value replaces {NAME} in the command's arguments, and is in "
     "$NODELINK_PARAM_NAME"},
    {"choice", 0, NL_ARG_LIST, ARG(choices), "NAME=VALUE,...", NULL,
     "Declare a parameter that accepts only these values"},
    {"on", 0, NL_ARG_STRING, ARG(on), "AGENTS", NULL,
     "Agents that the job may run on; also the default for 'nodelink job run'"},
    {"step", 0, NL_ARG_LIST, ARG(steps), "JOB", NULL,
     "Instead of a command, run this job as the next step"},
    {"all-hosts", 0, NL_ARG_BOOL, ARG(all_hosts), NULL, NULL,
     "Confirm that an existing job is no longer limited by --on"},
    {"all-values", 0, NL_ARG_BOOL, ARG(all_values), NULL, NULL,
     "Confirm that a parameter of an existing job is no longer limited by --choice"},
    {"as-agent-user", 0, NL_ARG_BOOL, ARG(as_agent_user), NULL, NULL,
     "Confirm that an existing job no longer runs with --as"},
    {"shared-output", 0, NL_ARG_BOOL, ARG(shared_output), NULL, NULL,
     "Confirm that the output of an existing job is no longer private"},
    {"about", 0, NL_ARG_STRING, ARG(about), "TEXT", NULL, "Description of the job"},
    NL_RUN_TIMEOUT_ARG,
    NL_RUN_PROCESS_ARGS,
    NL_RUN_SHELL_ARGS,
    {"secret", 0, NL_ARG_LIST, NL_RUN_OPTION(secrets), "NAME=FILE", NULL,
     "Give the command this file as $NODELINK_SECRETS/NAME. Only agents that --on selects now can "
     "read it; use 'nodelink secret rotate' for later agents"},
    NL_RUN_KILL_GRACE_ARG,
    NL_RUN_ATTEMPTS_ARG,
    NL_RUN_HOST_ARGS,
    NL_RUN_ROLLOUT_ARGS,
    NL_RUN_PARALLEL_ARG(NULL),
    {0},
};

struct parameters {
    Parameter list[PARAMETERS_MAX], *pointers[PARAMETERS_MAX];
    char *choices[CHOICES_MAX];
    size_t n, n_choices;
    char *texts;  // owned; copies of all the given strings, back to back
    size_t used;
};

static size_t total_string_size(const struct nl_arg_list *list) {
    size_t size = 1;
    for (size_t i = 0; i < list->count; i++) {
        size += strlen(list->items[i]) + 1;
    }
    return size;
}

// Adds a parameter from NAME[=VALUE]. Prints an error and returns NULL if there are too many.
static Parameter *add_parameter(const struct nl_cli *cli, struct parameters *p, const char *text,
                                char **ret_value) {
    if (p->n == PARAMETERS_MAX) {
        nl_cli_usage(cli, "a job has at most %d parameters", PARAMETERS_MAX);
        return NULL;
    }
    size_t size = strlen(text) + 1;
    char *copy = memcpy(p->texts + p->used, text, size);
    Parameter *one = &p->list[p->n++];
    p->used += size;
    nodelink__v1__job_parameter__init(one);
    one->name = copy;
    *ret_value = strchr(copy, '=');
    if (*ret_value != NULL) {
        *(*ret_value)++ = '\0';
    }
    return one;
}

static Parameter *find_parameter(struct parameters *p, const char *name) {
    for (size_t i = 0; i < p->n; i++) {
        if (strcmp(p->list[i].name, name) == 0) {
            return &p->list[i];
        }
    }
    return NULL;
}

// Parses --choice NAME=VALUE,VALUE. If --param declared that name, the choices are added to it.
static int add_choices(const struct nl_cli *cli, struct parameters *p, const char *text) {
    char *values;
    Parameter *one = add_parameter(cli, p, text, &values);
    if (one == NULL) {
        return NL_EXIT_USAGE;
    }
    if (values == NULL || *values == '\0') {
        return nl_cli_usage(cli, "--choice %s: expected NAME=VALUE,VALUE", text);
    }
    Parameter *known = find_parameter(p, one->name);
    known->choices = &p->choices[p->n_choices];
    for (char *at = values; at != NULL; known->n_choices++) {
        if (p->n_choices == CHOICES_MAX) {
            return nl_cli_usage(cli, "a job has at most %d choices", CHOICES_MAX);
        }
        p->choices[p->n_choices++] = strsep(&at, ",");
    }
    return NL_EXIT_OK;
}

static int read_parameters(const struct nl_cli *cli, const struct set_options *o,
                           struct parameters *p) {
    int rc = NL_EXIT_OK;
    p->texts = malloc(total_string_size(&o->parameters) + total_string_size(&o->choices));
    if (p->texts == NULL) {
        return nl_cli_usage(cli, "out of memory");
    }
    for (size_t i = 0; rc == NL_EXIT_OK && i < o->parameters.count; i++) {
        char *value;
        Parameter *one = add_parameter(cli, p, o->parameters.items[i], &value);
        rc = one != NULL ? NL_EXIT_OK : NL_EXIT_USAGE;
        if (one != NULL && value != NULL) {
            one->has_default = true;
            one->default_value = value;
        }
    }
    for (size_t i = 0; rc == NL_EXIT_OK && i < o->choices.count; i++) {
        rc = add_choices(cli, p, o->choices.items[i]);
    }
    return rc;
}

// Stores the parsed parameters in the job. A parameter named by both --param and --choice is listed
// once.
static void attach_parameters(struct parameters *p, Job *job) {
    job->parameters = p->pointers;
    for (size_t i = 0; i < p->n; i++) {
        if (find_parameter(p, p->list[i].name) == &p->list[i]) {
            p->pointers[job->n_parameters++] = &p->list[i];
        }
    }
}

static int save_job(struct nl_cli *cli, Job *job, const struct set_options *o) {
    Nodelink__V1__SetJobRequest request = NODELINK__V1__SET_JOB_REQUEST__INIT;
    int rc = nl_warnings_check_definition(cli, &job->base, NULL);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    request.job = job;
    request.client_version = NL_PLAN_STEPS_VERSION;
    request.all_hosts = o->all_hosts;
    request.all_values = o->all_values;
    request.as_agent_user = o->as_agent_user;
    request.shared_output = o->shared_output;
    struct nl_client_call call = {
        .method = "SetJob", .request = &request.base, .repeat = NL_CLIENT_IDEMPOTENT};
    ProtobufCMessage *message = nl_cli_call(cli, &call, "save the job", &rc);
    const Nodelink__V1__SetJobReply *reply = (const void *)message;
    if (reply != NULL) {
        nl_definition_result(
            cli, NL_KIND_JOB, job->name, reply->report, false,
            json_pack("{s:s, s:b}", "name", job->name, "existed", (int)reply->existed));
    }
    nl_rpc_message_free(message);
    return rc;
}

static int read_rollout_settings(const struct nl_cli *cli, struct nl_run_plan *plan,
                                 const struct nl_arg_list *steps, struct nl_run_batches *rules,
                                 Job *job) {
    uint32_t version;
    plan->parallel_given = true;
    int rc = nl_run_read_batches(cli, plan, rules);
    rules->plan.steps = (char **)(uintptr_t)steps->items;
    rules->plan.n_steps = steps->count;
    if (rc != NL_EXIT_OK || !nl_plan_has_rules(&rules->plan)) {
        return rc;
    }
    job->rollout = &rules->plan;
    return nl_run_need_version(cli, NULL, nl_job_rules_version(job->rollout),
                               "rollout rules in saved jobs", &version);
}

static int read_command(struct nl_cli *cli, const struct set_options *o,
                        const struct nl_operands *operands, struct nl_run_plan *plan) {
    static const char *const WITH_STEPS[] = {"step",
                                             "param",
                                             "choice",
                                             "on",
                                             "about",
                                             "all-hosts",
                                             "all-values",
                                             "as-agent-user",
                                             "shared-output",
                                             "lock",
                                             "notify",
                                             "notify-stuck",
                                             "notify-output",
                                             "notify-no-recovery",
                                             NULL};
    if (o->steps.count == 0) {
        int rc = nl_run_read_plan(cli, plan, operands, operands->count);
        return rc == NL_EXIT_OK ? nl_run_check_saved_command(cli, plan) : rc;
    }
    const char *other = nl_args_typed_beside(operands, WITH_STEPS);
    if (operands->n_command > 0) {
        return nl_cli_usage(cli, "specify either --step or a command, not both");
    }
    return other == NULL
               ? NL_EXIT_OK
               : nl_cli_usage(cli,
                              "--%s cannot be combined with --step; set it in the job of the step",
                              other);
}

// Encrypts the secrets for the job's command, and separately for its --verify command.
static int seal_secrets(struct nl_cli *cli, struct nl_run_plan *plan, const char *selection,
                        struct nl_run_batches *rules, struct nl_run_sealed *ret) {
    int rc =
        nl_run_read_secrets(cli, &plan->options->secrets, plan->script.len > 0, &plan->secrets);
    if (rc != NL_EXIT_OK || plan->secrets == NULL) {
        return rc;
    }
    rules->plan.spec = &plan->spec;
    rc = nl_run_seal_stored(cli, plan, "job", nl_message_text(selection), rules, ret);
    rules->plan.spec = NULL;
    return rc;
}

static int run_set(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    const struct set_options *o = options;
    struct nl_run_options run = o->run;
    struct nl_envfile env;
    struct nl_run_plan plan = {.options = &run, .spec = NODELINK__V1__TASK_SPEC__INIT};
    struct parameters parameters = {.n = 0};
    struct nl_run_batches rules;
    struct nl_run_sealed sealed = {0};
    Job job = NODELINK__V1__JOB_SET__INIT;
    int rc = nl_env_files_merge(cli, &run.env_files, &run.env, &env);
    rc = rc == NL_EXIT_OK ? read_parameters(cli, o, &parameters) : rc;
    rc = rc == NL_EXIT_OK ? read_command(cli, o, operands, &plan) : rc;
    rc = rc == NL_EXIT_OK ? read_rollout_settings(cli, &plan, &o->steps, &rules, &job) : rc;
    rc = rc == NL_EXIT_OK ? seal_secrets(cli, &plan, o->on, &rules, &sealed) : rc;
    if (rc == NL_EXIT_OK) {
        attach_parameters(&parameters, &job);
        job.name = operands->items[0];
        job.spec = &plan.spec;
        job.about = o->about != NULL ? (char *)(uintptr_t)o->about : job.about;
        job.selection = o->on != NULL ? (char *)(uintptr_t)o->on : job.selection;
        rc = save_job(cli, &job, o);
    }
    nl_run_sealed_close(&sealed);
    nl_run_plan_close(&plan);
    nl_envfile_close(&env);
    free(parameters.texts);
    return rc;
}

static int run_remove(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__SetJobRequest request = NODELINK__V1__SET_JOB_REQUEST__INIT;
    Job job = NODELINK__V1__JOB_SET__INIT;
    (void)options;
    job.name = operands->items[0];
    request.job = &job;
    Nodelink__V1__ConfigChange change = NODELINK__V1__CONFIG_CHANGE__INIT;
    change.job = &request;
    return nl_remove(cli, &(struct nl_removal){.method = "SetJob",
                                               .request = &request.base,
                                               .verb = "remove",
                                               .kind = "job",
                                               .name = job.name,
                                               .key = "name",
                                               .change = &change});
}

// ---- list, show --------------------------------------------------------------

static ProtobufCMessage *call_list_jobs(const struct nl_cli *cli, const char *name, int *ret_exit) {
    Nodelink__V1__ListJobsRequest request = NODELINK__V1__LIST_JOBS_REQUEST__INIT;
    Nodelink__V1__ReadOptions read = NODELINK__V1__READ_OPTIONS__INIT;
    request.read = &read;
    request.name = (char *)(uintptr_t)name;
    struct nl_client_call call = {.method = "ListJobs",
                                  .request = &request.base,
                                  .min_index = &read.min_index,
                                  .repeat = NL_CLIENT_READ};
    return nl_cli_call(cli, &call, "list the saved jobs", ret_exit);
}

// Formats "dir=/srv level=full|new", as `job run` expects the parameters.
static void add_parameters_cell(struct nl_table *table, const Job *job) {
    struct nl_buf out = {0};
    int rv = NL_OK;
    for (size_t i = 0; rv == NL_OK && i < job->n_parameters; i++) {
        const Parameter *p = job->parameters[i];
        rv = nl_buf_printf(&out, "%s%s=%s", i > 0 ? " " : "", p->name,
                           p->has_default      ? p->default_value
                           : p->n_choices == 0 ? "..."
                                               : "");
        for (size_t k = 0; rv == NL_OK && !p->has_default && k < p->n_choices; k++) {
            rv = nl_buf_printf(&out, "%s%s", k > 0 ? "|" : "", p->choices[k]);
        }
    }
    nl_table_add(table, "%s", out.len > 0 ? (const char *)out.data : "");
    nl_buf_close(&out);
}

static void print_rollout_settings(const Job *job) {
    struct nl_plan_copy copy;
    nl_plan_copy(job->rollout, &copy);
    copy.plan.spec = job->spec;
    nl_plan_complete(&copy.plan);
    putchar('\n');
    nl_run_print_plan(stdout, &copy.plan);
}

static json_t *find_hosts_without_secrets(const struct nl_cli *cli, const Job *job) {
    return nl_run_hosts_without_secrets(cli, job->selection, job->spec->secrets);
}

static void print_job_json(const struct nl_cli *cli, const Job *job) {
    json_t *value = nl_json_job(job), *hosts = find_hosts_without_secrets(cli, job);
    if (json_array_size(hosts) > 0) {
        json_object_set(value, "hosts_without_secrets", hosts);
    }
    json_decref(hosts);
    nl_output_print(value);
}

static void print_details(const struct nl_cli *cli, const Job *job) {
    json_t *hosts = find_hosts_without_secrets(cli, job);
    if (job->rollout != NULL) {
        print_rollout_settings(job);
    } else if (job->spec->secrets != NULL) {
        putchar('\n');
    }
    nl_run_print_secrets(job->spec->secrets, hosts);
    json_decref(hosts);
}

static int list_jobs(struct nl_cli *cli, const char *name) {
    static const char *const titles[] = {"NAME",    "PARAMETERS", "AGENTS", "LAST RESULT",
                                         "COMMAND", "ABOUT",      NULL};
    int rc = NL_EXIT_OK;
    ProtobufCMessage *message = call_list_jobs(cli, name, &rc);
    const Nodelink__V1__ListJobsReply *reply = (const void *)message;
    struct nl_table table;
    struct nl_job_history history = {0};
    uint64_t n = 0;
    if (reply != NULL && reply->n_jobs > 0 && nl_output_is_text(cli)) {
        nl_job_history_read(cli, name, &history);
    }
    nl_table_init(&table, titles);
    for (size_t i = 0; reply != NULL && i < reply->n_jobs; i++) {
        const Job *job = reply->jobs[i];
        if (!nl_output_is_text(cli) && name[0] != '\0') {
            print_job_json(cli, job);
        } else if (!nl_output_is_text(cli)) {
            nl_output_print_item(nl_json_job(job), &n);
        } else {
            nl_warnings_show_definition(cli, "job", job->name, &job->base);
            nl_table_add(&table, "%s", job->name);
            add_parameters_cell(&table, job);
            const char *unlimited = nl_job_has_steps(job) ? "(by step)" : "all";
            nl_table_add(&table, "%s", job->selection[0] != '\0' ? job->selection : unlimited);
            nl_job_history_add_cell(&history, job->name, &table);
            char cut[4 * COMMAND_COLUMNS];
            nl_text_fit(cut, sizeof cut, job->spec->cmd, COMMAND_COLUMNS);
            nl_table_add(&table, "%s", name[0] != '\0' ? job->spec->cmd : cut);
            nl_table_add(&table, "%s", job->about);
        }
    }
    if (reply != NULL && (name[0] == '\0' || nl_output_is_text(cli))) {
        nl_table_sort(&table);
        nl_output_end_list(cli, n, &table);
    }
    if (reply != NULL && name[0] != '\0' && nl_output_is_text(cli) && reply->n_jobs == 1) {
        print_details(cli, reply->jobs[0]);
    }
    if (name[0] != '\0') {
        nl_job_history_print(&history);
    }
    nl_job_history_close(&history);
    nl_table_close(&table);
    nl_rpc_message_free(message);
    return rc;
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)operands;
    (void)options;
    return list_jobs(cli, "");
}

static int run_show(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    if (*(const bool *)options) {
        return nl_definition_show(cli, NL_KIND_JOB, operands->items[0]);
    }
    return list_jobs(cli, operands->items[0]);
}

// ---- run ---------------------------------------------------------------------

static const struct nl_arg RUN_ARGS[] = {
    NL_RUN_SUBMIT_ARGS,
    {"label", 'l', NL_ARG_LIST, NL_RUN_OPTION(labels), "KEY=VALUE", NULL,
     "Run only on the selected agents that have this label"},
    {"interactive", 'i', NL_ARG_BOOL, NL_RUN_OPTION(interactive), NULL, NULL,
     "Not allowed, because a saved job takes no input"},
    NL_RUN_DRY_RUN_ARG,
    NL_RUN_IF_PLAN_ARG,
    NL_RUN_ROLLOUT_ARGS,
    NL_RUN_OUTPUT_ARGS,
    NL_RUN_PATIENCE_ARG,
    {0},
};

static bool has_parameter(const Job *job, const char *text) {
    size_t len = strcspn(text, "=");
    for (size_t i = 0; text[len] == '=' && i < job->n_parameters; i++) {
        const char *name = job->parameters[i]->name;
        if (strlen(name) == len && memcmp(name, text, len) == 0) {
            return true;
        }
    }
    return false;
}

// Splits the operands into an optional agent selector and the job's parameters. An operand that
// could be either counts as a parameter.
static int split_job_operands(const struct nl_cli *cli, const struct nl_operands *operands,
                              const Job *job, const char **ret_agents, struct nl_labels *ret) {
    size_t first = operands->count > 1 && !has_parameter(job, operands->items[1]) ? 2 : 1;
    const char *bad = "";
    *ret_agents = first == 2 ? operands->items[1] : job->selection;
    for (size_t i = first; i < operands->count; i++) {
        if (!has_parameter(job, operands->items[i])) {
            return nl_cli_usage(cli, "'%s' is not a parameter of job %s; see nodelink job show %s",
                                operands->items[i], job->name, job->name);
        }
    }
    int rv = nl_labels_parse((const char *const *)operands->items + first, operands->count - first,
                             ret, &bad);
    return rv == NL_OK ? NL_EXIT_OK : nl_cli_usage(cli, "'%s' is not NAME=VALUE", bad);
}

// If the selector looks like a misspelled parameter (NAME=VALUE), returns a hint about that.
// Otherwise returns NULL.
static const char *parameter_typo_hint(const Job *job, const char *agents, char *out, size_t size) {
    size_t len = strcspn(agents, "=,&!*[@");
    snprintf(out, size, "job %s has no parameter %.*s", job->name, (int)len, agents);
    return agents != job->selection && agents[len] == '=' ? out : NULL;
}

static int run_job(struct nl_cli *cli, const struct nl_operands *operands,
                   const struct nl_run_options *given, const Job *job) {
    struct nl_run_options o = *given;
    struct nl_run_plan plan = {.options = &o, .spec = NODELINK__V1__TASK_SPEC__INIT};
    struct nl_labels parameters = {0};
    const char *agents;
    char no_parameter[300];
    int rc = split_job_operands(cli, operands, job, &agents, &parameters);
    bool stored = agents == job->selection;
    if (rc == NL_EXIT_OK && agents[0] == '\0' && nl_job_has_steps(job)) {
        agents = "*";  // each step has its own hosts
    }
    if (rc == NL_EXIT_OK && agents[0] == '\0' && o.labels.count == 0) {
        rc = nl_cli_usage(
            cli, "the job has no default agents; name them: nodelink job run %s AGENTS", job->name);
    }
    if (rc == NL_EXIT_OK) {
        char *who[] = {(char *)(uintptr_t)agents, NULL};
        const struct nl_operands chosen = {.items = who,
                                           .count = agents[0] != '\0',
                                           .flags = operands->flags,
                                           .n_flags = operands->n_flags};
        o.attempts = 1;
        o.kill_grace_ms = NL_ARG_NONE;
        plan.who.nobody = parameter_typo_hint(job, agents, no_parameter, sizeof no_parameter);
        plan.job = job;
        plan.who.stored = stored;
        plan.spec.job = job->name;
        plan.spec.job_parameters = parameters.pointers;
        plan.spec.n_job_parameters = parameters.count;
        rc = nl_run_go(cli, &plan, &chosen);
    }
    nl_labels_close(&parameters);
    return rc;
}

static int run_job_command(struct nl_cli *cli, const struct nl_operands *operands,
                           const void *options) {
    int rc = NL_EXIT_OK;
    if (((const struct nl_run_options *)options)->interactive) {
        return nl_cli_usage(cli,
                            "a saved job takes no input, because input could change what it does; "
                            "pass a parameter, or use nodelink run -i");
    }
    ProtobufCMessage *message = call_list_jobs(cli, operands->items[0], &rc);
    if (message == NULL) {
        return NL_EXIT_CLUSTER;
    }
    rc = run_job(cli, operands, options, ((const Nodelink__V1__ListJobsReply *)message)->jobs[0]);
    nl_rpc_message_free(message);
    return rc;
}

// ---- commands ----------------------------------------------------------------

static const struct nl_arg NO_ARGS[] = {{0}};

const struct nl_command NL_CMD_JOB_SET = {
    .name = "job set",
    .operands = "NAME",
    .summary = "Create or replace a saved job",
    .details =
        "A parameter's value is inserted into its argument as plain text. A value at the start of "
        "an argument must not begin with '-', unless it is the default or listed in --choice.\n"
        "\n"
        "A shell line, a script or a health check reads a parameter as \"$NODELINK_PARAM_NAME\", "
        "with the name in upper case. A job with --secret must read its parameters this way.\n"
        "\n"
        "To let a user run this job and nothing else, use 'nodelink role add --job'. Rollout flags "
        "such as --batch are saved with the job, and that user can only make them stricter.\n",
    .examples =
        "nodelink job set backup --on role=db --param dir=/srv -- /opt/backup {dir}\n"
        "nodelink job run backup dir=/home\n"
        "nodelink job set release --param version --step migrate --step deploy\n",
    .args = SET_ARGS,
    .options_size = sizeof(struct set_options),
    .min = 1,
    .max = 1,
    .takes_command = true,
    .run = run_set,
};

const struct nl_command NL_CMD_JOB_LIST = {
    .name = "job list",
    .operands = "",
    .summary = "List the saved jobs that you can run",
    .examples = "nodelink job list\n",
    .args = NO_ARGS,
    .run = run_list,
};

const struct nl_command NL_CMD_JOB_SHOW = {
    .name = "job show",
    .operands = "NAME",
    .summary = "Show a saved job, its full command and its recent results",
    .examples = "nodelink job show backup\n",
    .args = NL_DEFINITION_ARGS,
    .options_size = sizeof(bool),
    .min = 1,
    .max = 1,
    .run = run_show,
};

const struct nl_command NL_CMD_JOB_RUN = {
    .name = "job run",
    .operands = "NAME [AGENTS] [PARAMETER=VALUE...]",
    .summary = "Run a saved job and follow its output",
    .details =
        "Without AGENTS, the job runs on all agents that its --on selector matches. The output and "
        "exit codes are those of 'nodelink run'.\n",
    .examples =
        "nodelink job run backup\n"
        "nodelink job run backup db-1 dir=/home\n",
    .args = RUN_ARGS,
    .options_size = sizeof(struct nl_run_options),
    .min = 1,
    .max = 2 + PARAMETERS_MAX,
    .run = run_job_command,
};

const struct nl_command NL_CMD_JOB_REMOVE = {
    .name = "job remove",
    .operands = "NAME",
    .summary = "Remove a saved job; running tasks continue",
    .examples = "nodelink job remove backup\n",
    .args = NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_remove,
};
