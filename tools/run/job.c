// `nodelink job`: named commands that the cluster stores for everyone who may run them.
#include <stdio.h>
#include <string.h>

#include "common/base/buf.h"
#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/term/columns.h"
#include "tools/core/commands.h"
#include "tools/core/definitions.h"
#include "tools/core/remove.h"
#include "tools/core/warnings.h"
#include "tools/run/batches.h"
#include "tools/run/secrets.h"
#include "tools/task/job_history.h"

typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__JobParameter Parameter;

enum { PARAMETERS_MAX = 32, COMMAND_COLUMNS = 60 };

// ---- remove ------------------------------------------------------------------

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
    request.name = nl_message_text(name);
    return nl_cli_read(cli, "ListJobs", &request.base, "list the saved jobs", ret_exit);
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

static void print_job_json(const struct nl_cli *cli, const Job *job) {
    json_t *value = nl_json_job(job),
           *hosts = nl_run_hosts_without_secrets(cli, job->selection, job->spec->secrets);
    if (json_array_size(hosts) > 0) {
        json_object_set(value, "hosts_without_secrets", hosts);
    }
    json_decref(hosts);
    nl_output_print(value);
}

static void print_details(const struct nl_cli *cli, const Job *job) {
    json_t *hosts = nl_run_hosts_without_secrets(cli, job->selection, job->spec->secrets);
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
     "Run only on the selected agents that have this label. If you name exactly one agent and the "
     "run is not a rollout, this flag sets a label on the task instead"},
    {"interactive", 'i', NL_ARG_BOOL, NL_RUN_OPTION(interactive), NULL, NULL,
     "Not allowed, because a saved job takes no input"},
    NL_RUN_DRY_RUN_ARG,
    NL_RUN_IF_PLAN_ARG,
    NL_ROLLOUT_FLAGS(NL_ROLLOUT_OF_RUN)  // ends with a comma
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
    if (rc == NL_EXIT_OK && !stored && agents[0] == '\0' && o.labels.count == 0) {
        rc = nl_cli_usage(cli, "AGENTS is empty, as if a variable was not set; set the variable");
    }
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

const struct nl_command NL_CMD_JOB_LIST = {
    .name = "job list",
    .operands = "",
    .summary = "List the saved jobs that you can see",
    .examples = "nodelink job list\n",
    .args = NL_NO_ARGS,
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
        "Without AGENTS, the job runs on all agents that its --on selector matches. If the job has "
        "neither --on nor steps, you must give AGENTS or --label. The output and exit codes are "
        "those of 'nodelink run'.\n",
    .examples =
        "nodelink job run backup\n"
        "nodelink job run backup db-1 dir=/home\n",
    .args = RUN_ARGS,
    .options_size = sizeof(struct nl_run_options),
    .min = 1,
    .max = 2 + PARAMETERS_MAX,
    .list = {.name = "parameters",
             .others = 2,
             .next = "nodelink job show NAME lists those of the job"},
    .run = run_job_command,
};

const struct nl_command NL_CMD_JOB_REMOVE = {
    .name = "job remove",
    .operands = "NAME",
    .summary = "Remove a saved job; running tasks continue",
    .examples = "nodelink job remove backup\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_remove,
};
