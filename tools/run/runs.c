#include "tools/run/runs.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/config/value.h"
#include "common/json/view.h"
#include "common/proto/display.h"
#include "common/proto/messages.h"
#include "common/proto/run_marks.h"
#include "common/proto/runs.h"
#include "common/term/columns.h"
#include "tools/core/commands.h"
#include "tools/run/batches.h"

typedef Nodelink__V1__Run Run;

enum { PAGE = 500, RUN_PARALLEL = 50, COMMAND_COLUMNS = 60 };

#define STATE(name) NODELINK__V1__RUN_STATE__RUN_##name
#define MARK(name) NODELINK__V1__RUN_MARK__RUN_##name

// ---- list --------------------------------------------------------------------

struct list_options {
    const char *schedule, *job, *since;
    struct nl_arg_list states;
    uint64_t limit;
};
#define LIST(f) offsetof(struct list_options, f)
static const struct nl_arg LIST_ARGS[] = {
    {"state", 0, NL_ARG_LIST, LIST(states), "running|paused|completed|failed|stopped|cancelled",
     NULL,
     "Show only runs in this state. The value 'failed' also matches stopped runs, and active runs "
     "that already have a failure"},
    {"since", 0, NL_ARG_STRING, LIST(since), "WHEN", NULL,
     "Show only runs that were active since this time, or this long ago"},
    {"schedule", 0, NL_ARG_STRING, LIST(schedule), "NAME", NULL,
     "Show only the runs of this schedule"},
    {"job", 0, NL_ARG_STRING, LIST(job), "NAME", NULL,
     "Show only the runs of this saved job. To also see where the job ran as a single task, use "
     "'nodelink job show NAME'"},
    {"limit", 'n', NL_ARG_U64, LIST(limit), "N", "50",
     "Maximum number of runs to show; 0 shows all"},
    {0},
};
static const char *const TITLES[] = {"RUN",   "STATE", "AGENTS", "OK",      "FAILED",
                                     "BEGUN", "BY",    "JOB",    "COMMAND", NULL};

int nl_runs_each(struct nl_cli *cli, Nodelink__V1__ListRunsRequest request,
                 bool (*each)(void *user, const Run *run), void *user) {
    struct nl_pages pages = {.call = {.method = "ListRuns", .request = &request.base}};
    const Nodelink__V1__ListRunsReply *reply;
    bool more = true;
    request.limit = PAGE;
    while (more && (reply = nl_cli_next_page(cli, &pages)) != NULL) {
        for (size_t i = 0; more && i < reply->n_runs; i++) {
            more = each(user, reply->runs[i]);
        }
    }
    return nl_cli_end_pages(cli, &pages, "list runs");
}

static bool is_in_state(const Run *run, const char *state) {
    if (strcmp(state, "failed") == 0) {
        return nl_run_has_failed(run);
    }
    // "between batches", "stopping" and "cancelling" count as the state that they lead to.
    const char *name = run->state == STATE(GOES)        ? "running"
                       : run->state == STATE(STOPPED)   ? "stopped"
                       : run->state == STATE(CANCELLED) ? "cancelled"
                                                        : nl_run_state_name(run);
    return strcmp(state, name) == 0;
}

struct listing {
    const struct nl_cli *cli;
    const struct list_options *options;
    uint64_t shown, n_json;
    bool more;  // a run matched after the limit was reached
    struct nl_table table;
};

static void add_row(struct nl_table *table, const Run *run) {
    char time[32], command[4 * COMMAND_COLUMNS];
    uint32_t all = 0;
    for (size_t i = 0; i < run->n_counts; i++) {
        all += run->counts[i];
    }
    char readable[NL_READABLE_CMD_SIZE];
    nl_text_fit(command, sizeof command, nl_readable_cmd(run->plan->spec->cmd, readable),
                COMMAND_COLUMNS);
    nl_table_add(table, "%s", run->id);
    nl_table_add(table, "%s%s%s", nl_run_state_name(run), run->held ? " (on hold)" : "",
                 nl_run_verdict(run) == NL_VERDICT_PARTIAL ? " (partial)" : "");
    nl_table_add(table, "%u", all - run->unused);
    nl_table_add(table, "%u", nl_run_count(run, MARK(SUCCEEDED)));
    nl_table_add(table, "%u", nl_run_failed(run));
    nl_table_add(table, "%s", nl_format_time(time, run->created_ms));
    nl_table_add(table, "%s", run->plan->spec->submitted_by);
    nl_table_add(table, "%s", run->plan->spec->job);
    nl_table_add(table, "%s", command);
}

static bool print_run_if_matching(void *user, const Run *run) {
    struct listing *l = user;
    const struct nl_arg_list *states = &l->options->states;
    bool wanted = states->count == 0;
    for (size_t i = 0; i < states->count; i++) {
        wanted = wanted || is_in_state(run, states->items[i]);
    }
    if (!wanted) {
        return true;
    }
    l->more = l->options->limit != 0 && l->shown == l->options->limit;
    if (l->more) {
        return false;
    }
    if (!nl_output_is_text(l->cli)) {
        nl_output_print_item(nl_json_run(run), &l->n_json);
    } else {
        add_row(&l->table, run);
    }
    l->shown++;
    return true;
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct listing l = {.cli = cli, .options = options};
    Nodelink__V1__ListRunsRequest request = NODELINK__V1__LIST_RUNS_REQUEST__INIT;
    (void)operands;
    if (nl_cli_parse_when(cli, "since", l.options->since, &request.since_ms) != NL_EXIT_OK) {
        return NL_EXIT_USAGE;
    }
    nl_table_init(&l.table, TITLES);
    request.schedule = nl_message_text(l.options->schedule);
    request.job = nl_message_text(l.options->job);
    int rc = nl_runs_each(cli, request, print_run_if_matching, &l);
    if (rc == NL_EXIT_OK) {
        nl_output_end_list(cli, l.n_json, &l.table);
    }
    if (rc == NL_EXIT_OK && l.more) {
        nl_output_limit_notice(cli, l.shown, "runs");
    }
    nl_table_close(&l.table);
    return rc;
}

// ---- one ---------------------------------------------------------------------

const Run *nl_run_get(struct nl_cli *cli, const char *id, const char *retry_id,
                      ProtobufCMessage **ret_message, int *ret_exit) {
    Nodelink__V1__GetRunRequest request = NODELINK__V1__GET_RUN_REQUEST__INIT;
    request.run_id = (char *)(uintptr_t)id;
    request.for_retry = retry_id != NULL;
    request.retry_id = nl_message_text(retry_id);
    *ret_message = nl_cli_read(cli, "GetRun", &request.base, "read the run", ret_exit);
    return *ret_message != NULL ? ((const Nodelink__V1__GetRunReply *)*ret_message)->run : NULL;
}

static void each_result_between(const Run *run, size_t start, size_t end, nl_run_hosts_cb each,
                                void *user) {
    size_t count = end < run->marks.len ? end : run->marks.len;
    const char **ids = calloc(count + 1, sizeof *ids);
    bool *taken = calloc(count + 1, sizeof *taken);
    for (int mark = 0; ids != NULL && taken != NULL && mark < NL_RUN_MARK_NAMES; mark++) {
        for (size_t first = start; first < count; first++) {
            if (taken[first] || run->marks.data[first] != mark) {
                continue;
            }
            const char *note = nl_run_host_remark(run, first);
            size_t n = 0;
            for (size_t i = first; i < count; i++) {
                if (run->marks.data[i] == mark && strcmp(nl_run_host_remark(run, i), note) == 0) {
                    taken[i] = true;
                    ids[n++] = run->plan->agents[i];
                }
            }
            char *agents = nl_run_fold(ids, n);
            each(user, (Nodelink__V1__RunMark)mark, note, agents != NULL ? agents : "?", n);
            free(agents);
        }
    }
    free((void *)ids);
    free(taken);
}

void nl_run_each_result(const Run *run, nl_run_hosts_cb each, void *user) {
    for (uint32_t start = 0; start < run->plan->n_agents;) {
        uint32_t end = nl_run_part_at(run->plan, start).end;
        each_result_between(run, start, end, each, user);
        start = end > start ? end : (uint32_t)run->plan->n_agents;
    }
}

static void print_host_group(void *user, Nodelink__V1__RunMark mark, const char *note,
                             const char *agents, size_t n) {
    (void)user;
    printf("%-13s %zu: %s%s%s%s\n", nl_run_mark_names[mark], n, agents, note[0] != '\0' ? " (" : "",
           note, note[0] != '\0' ? ")" : "");
}

static void print_actions(const Nodelink__V1__RunActions *actions) {
    if (actions->omitted > 0) {
        printf("not shown     %u earlier approvals, pauses and resumptions\n", actions->omitted);
    }
    for (size_t i = 0; i < actions->n_latest; i++) {
        const Nodelink__V1__RunAction *action = actions->latest[i];
        char time[32], batch[32] = "", text[400];
        if (action->approved_batch > 0) {
            snprintf(batch, sizeof batch, " (batch %u)", action->approved_batch);
        }
        snprintf(text, sizeof text, "%s by %s%s", nl_format_time(time, action->time_ms),
                 action->user[0] != '\0' ? action->user : "the admin token", batch);
        nl_run_print_field(stdout, nl_run_action_name(action), text);
    }
}

static void print_run(const Run *run) {
    const char *by = run->plan->spec->submitted_by;
    char time[32], begun[400];
    snprintf(begun, sizeof begun, "%s%s%s", nl_format_time(time, run->created_ms),
             by[0] != '\0' ? " by " : "", by);
    printf("run           %s\nstate         %s\n", run->id, nl_run_state_name(run));
    nl_run_print_field(stdout, "verdict", nl_run_verdict_name(run));
    nl_run_print_field(stdout, "because",
                       run->held ? "it is on hold after a restore or recovery" : run->reason);
    if (run->pause != 0) {
        printf("to continue   nodelink run resume %s --if-pause %u\n", run->id, run->pause);
    }
    if (run->reduced_from > 0) {
        printf(
            "reduced       batch %u has fewer than %u hosts, because others are out of service\n",
            run->batch, run->reduced_from);
    }
    nl_run_print_field(stdout, "schedule", run->plan->schedule);
    nl_run_print_field(stdout, "retry of", run->plan->retry_of);
    nl_run_print_plan(stdout, run->plan);
    nl_run_print_field(stdout, "begun", begun);
    if (run->actions != NULL) {
        print_actions(run->actions);
    }
    printf("ended         %s\nbatch         %u\n", nl_format_time(time, run->finished_ms),
           run->batch);
    if (run->plan->n_step_plans == 0) {
        nl_run_each_result(run, print_host_group, NULL);
    }
    for (uint32_t i = 0, start = 0; i < run->plan->n_step_plans; i++) {
        uint32_t end = nl_run_part_at(run->plan, start).end;
        nl_run_print_step(stdout, run->plan, start);
        each_result_between(run, start, end, print_host_group, NULL);
        start = end;
    }
}

static int run_show(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    ProtobufCMessage *message;
    int rc = NL_EXIT_OK;
    (void)options;
    const Run *run = nl_run_get(cli, operands->items[0], NULL, &message, &rc);
    if (run != NULL && !nl_output_value(cli, nl_json_run(run))) {
        print_run(run);
    }
    nl_rpc_message_free(message);
    return rc;
}

// ---- following a run ---------------------------------------------------------

static int run_follow(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    struct nl_run_options o = *(const struct nl_run_options *)options;
    struct nl_run_plan plan = {.options = &o, .spec = NODELINK__V1__TASK_SPEC__INIT};
    ProtobufCMessage *message;
    int rc = NL_EXIT_OK;
    const Run *run = nl_run_get(cli, operands->items[0], NULL, &message, &rc);
    if (run != NULL) {
        o.parallel = RUN_PARALLEL;
        plan.run = run;
        plan.foreign = !nl_cli_owns(cli, run->plan->spec);
        rc = nl_run_many(cli, &plan);
    }
    nl_rpc_message_free(message);
    return rc;
}

// ---- changes -----------------------------------------------------------------

static int send_change(struct nl_cli *cli, const Nodelink__V1__ChangeRunRequest *request,
                       enum nl_client_repeat repeat, const char *changed, const char *unchanged) {
    struct nl_client_call call = {
        .method = "ChangeRun", .request = &request->base, .repeat = repeat};
    const char *id = request->run_id;
    int rc = NL_EXIT_OK;
    ProtobufCMessage *message = nl_cli_call(cli, &call, "change the run", &rc);
    const Nodelink__V1__ChangeRunReply *reply = (const void *)message;
    if (reply != NULL) {
        nl_output_result(cli, json_pack("{s:s, s:b}", "id", id, "changed", (int)reply->changed),
                         "run %s %s\n", id, reply->changed ? changed : unchanged);
    }
    nl_rpc_message_free(message);
    return rc;
}

static int stop_run(struct nl_cli *cli, char *id, Nodelink__V1__RunChange__Verb verb,
                    const char *what) {
    Nodelink__V1__ChangeRunRequest request = NODELINK__V1__CHANGE_RUN_REQUEST__INIT;
    request.run_id = id;
    request.verb = verb;
    request.reason = (char *)"requested by a user";
    return send_change(cli, &request, NL_CLIENT_IDEMPOTENT, what, "is already in that state");
}

static int run_pause(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)options;
    return stop_run(cli, operands->items[0], NODELINK__V1__RUN_CHANGE__VERB__PAUSE, "is paused");
}

// Reads the number of the run's current pause. It is 0 if the run is not paused. Returns an exit
// code.
static int read_current_pause(struct nl_cli *cli, char *id, uint32_t *ret) {
    Nodelink__V1__GetRunRequest request = NODELINK__V1__GET_RUN_REQUEST__INIT;
    const struct nl_client_call call = {.method = "GetRun", .request = &request.base};
    struct nl_client_error error;
    request.run_id = id;
    request.brief = true;
    Nodelink__V1__GetRunReply *reply = nl_cli_try(cli, NULL, &call, &error);
    if (reply == NULL) {
        // A user who may not view the run gets NOT_FOUND, but may still be allowed to resume it.
        return error.code == NL_RPC_NOT_FOUND ? NL_EXIT_OK
                                              : nl_cli_fail_call(cli, &error, "change the run");
    }
    *ret = reply->run->pause;
    nl_rpc_message_free(&reply->base);
    return NL_EXIT_OK;
}

static int read_named_pause(struct nl_cli *cli, const char *text, uint32_t *ret) {
    uint64_t pause;
    if (nl_parse_u64(text, &pause) != NL_OK || pause == 0 || pause > UINT32_MAX) {
        return nl_cli_usage(cli, "--if-pause %s: expected the number that nodelink run show prints",
                            text);
    }
    *ret = (uint32_t)pause;
    return NL_EXIT_OK;
}

static int run_resume(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    Nodelink__V1__ChangeRunRequest request = NODELINK__V1__CHANGE_RUN_REQUEST__INIT;
    const char *named = *(const char *const *)options;
    request.run_id = operands->items[0];
    request.verb = NODELINK__V1__RUN_CHANGE__VERB__RESUME;
    int rc = named != NULL ? read_named_pause(cli, named, &request.if_pause)
                           : read_current_pause(cli, request.run_id, &request.if_pause);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    // Without a number, a second try could approve the next batch.
    if (request.if_pause == 0) {
        return send_change(cli, &request, NL_CLIENT_ONCE, "is resumed", "is already in that state");
    }
    return send_change(cli, &request, NL_CLIENT_IDEMPOTENT, "is resumed",
                       "has already left that pause; no further batch was approved");
}

static int run_cancel(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)options;
    return stop_run(cli, operands->items[0], NODELINK__V1__RUN_CHANGE__VERB__CANCEL,
                    "is cancelled, with its tasks");
}

static const struct nl_arg RESUME_ARGS[] = {
    {"if-pause", 0, NL_ARG_STRING, 0, "N", NULL,
     "Resume only if the run is in the pause with this number, which 'nodelink run show RUN' "
     "prints (default: resume from any pause)"},
    {0},
};
static const struct nl_arg FOLLOW_ARGS[] = {
    NL_RUN_OUTPUT_ARGS,
    NL_RUN_PATIENCE_ARG,
    {0},
};

const struct nl_command NL_CMD_RUN_LIST = {
    .name = "run list",
    .operands = "",
    .summary = "List runs, newest first",
    .details =
        "A command on one named agent is usually a single task and not a run. To list such "
        "commands, use 'nodelink task list'.\n",
    .examples = "nodelink run list --state failed --since 12h\n",
    .single_filters = (const char *const[]){"schedule", "job", NULL},
    .args = LIST_ARGS,
    .options_size = sizeof(struct list_options),
    .run = run_list,
};

const struct nl_command NL_CMD_RUN_SHOW = {
    .name = "run show",
    .operands = "RUN",
    .summary = "Show the settings of a run and the result on each host",
    .examples = "nodelink run show backup-20261124T020000Z\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_show,
};

const struct nl_command NL_CMD_RUN_FOLLOW = {
    .name = "run follow",
    .operands = "RUN",
    .summary = "Print the output of a run and wait for it to end",
    .details =
        "If you press Ctrl-C at a terminal, this command exits and the run continues. SIGTERM, or "
        "SIGINT from another program, cancels the run only if it is your own. The exit codes are "
        "those of 'nodelink run' with a selector. If the run does not exist, the exit code is 1.\n",
    .examples = "nodelink run follow backup-20261124T020000Z --gather\n",
    .args = FOLLOW_ARGS,
    .options_size = sizeof(struct nl_run_options),
    .min = 1,
    .max = 1,
    .run = run_follow,
};

const struct nl_command NL_CMD_RUN_PAUSE = {
    .name = "run pause",
    .operands = "RUN",
    .summary = "Stop a run from starting more tasks",
    .details = "Tasks that have started continue.\n",
    .examples = "nodelink run pause backup-20261124T020000Z\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_pause,
};

const struct nl_command NL_CMD_RUN_RESUME = {
    .name = "run resume",
    .operands = "RUN",
    .summary = "Continue a run that is paused, or on hold after a restore",
    .examples = "nodelink run resume backup-20261124T020000Z\n",
    .args = RESUME_ARGS,
    .options_size = sizeof(const char *),
    .min = 1,
    .max = 1,
    .run = run_resume,
};

const struct nl_command NL_CMD_RUN_CANCEL = {
    .name = "run cancel",
    .operands = "RUN",
    .summary = "Cancel a run and its tasks",
    .examples = "nodelink run cancel backup-20261124T020000Z\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_cancel,
};
