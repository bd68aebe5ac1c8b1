// `nodelink schedule`: runs that the cluster starts at set times.
#include <stdlib.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/base/text.h"
#include "common/json/view.h"
#include "common/proto/inherit.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/runs.h"
#include "common/term/columns.h"
#include "tools/core/commands.h"
#include "tools/core/definitions.h"
#include "tools/core/warnings.h"
#include "tools/run/batches.h"
#include "tools/run/run.h"
#include "tools/run/secrets.h"

// Indexed by the protocol's enum values.
static const char *const MISSED[] = {"once", "skip", "all", NULL};
static const char *const OVERLAP[] = {"forbid", "allow", "replace", "skip-host", NULL};

// ---- list, show --------------------------------------------------------------

// Add new columns at the end, because scripts may depend on the existing positions.
static const char *const TITLES[] = {"NAME",   "WHEN",    "NEXT",   "LAST RUN", "LEFT OUT",
                                     "AGENTS", "COMMAND", "HEALTH", NULL};

static const char *format_schedule_timing(const Nodelink__V1__Schedule *s, char out[128]) {
    char every[32];
    if (nl_schedule_is_trigger(s)) {
        snprintf(out, 128, "on %s", nl_schedule_when_name(s));
    } else if (s->at_ms != 0) {
        snprintf(out, 128, "once, %s", nl_format_time(every, s->at_ms));
    } else if (s->cron[0] == '\0') {
        nl_text_duration(every, s->every_ms);
        snprintf(out, 128, "every %s", every);
    } else {
        nl_text_fit(out, 128, s->cron, 90);
        nl_text_append(out, 128, s->timezone[0] != '\0' ? " " : "");
        nl_text_append(out, 128, s->timezone);
    }
    return out;
}

// Returns the name of the schedule's health, or "-" if the node has just started and does not know
// the time yet (`now_ms` is 0).
static const char *get_health_name(const Nodelink__V1__ScheduleRecord *r, uint64_t now_ms) {
    return now_ms != 0 ? nl_schedule_health_name(nl_schedule_health(r, now_ms)) : "-";
}

static const char *format_next_time(const Nodelink__V1__ScheduleRecord *r, char out[32]) {
    return r->paused ? "paused" : nl_format_time(out, r->next_ms);
}

// Returns a note such as " (skipping web-1 and 2 more)", or an empty string.
static const char *format_skipping(const Nodelink__V1__ScheduleRecord *r, char *out, size_t size) {
    uint32_t n = r->skipped_hosts_count;
    if (n == 0) {
        return "";
    }
    if (r->n_skipped_hosts == 0) {
        nl_text_format(out, size, " (skipping %u host%s)", n, n == 1 ? "" : "s");
    } else if (n == 1) {
        nl_text_format(out, size, " (skipping %s)", r->skipped_hosts[0]->agent);
    } else {
        nl_text_format(out, size, " (skipping %s and %u more)", r->skipped_hosts[0]->agent, n - 1);
    }
    return out;
}

static void add_row(struct nl_table *table, const Nodelink__V1__ScheduleRecord *r,
                    uint64_t now_ms) {
    enum { COMMAND_COLUMNS = 40 };
    const char *reason = nl_schedule_health_reason(r, now_ms);
    char text[4 * COMMAND_COLUMNS], skipping[256];
    nl_table_add(table, "%s", r->name);
    nl_table_add(table, "%s", format_schedule_timing(r->schedule, text));
    nl_table_add(table, "%s", format_next_time(r, text));
    nl_table_add(table, "%s", r->last_run[0] != '\0' ? r->last_run : "-");
    bool explains = now_ms == 0 && r->last_reason[0] != '\0';
    nl_table_add(table, "%llu%s%s", (unsigned long long)r->left_out, explains ? ": " : "",
                 explains ? r->last_reason : "");
    nl_table_add(table, "%s", r->schedule->selection);
    nl_text_fit(text, sizeof text, nl_schedule_spec(r)->cmd, COMMAND_COLUMNS);
    nl_table_add(table, "%s", text);
    nl_table_add(table, "%s%s%s%s", get_health_name(r, now_ms), reason[0] != '\0' ? ": " : "",
                 reason, format_skipping(r, skipping, sizeof skipping));
}

static void print_hosts(const Nodelink__V1__ScheduleHosts *hosts) {
    size_t open = (size_t)hosts->failed + hosts->due + hosts->running;
    printf("hosts         %u done, %u failed, %u due, %u running\n", hosts->done, hosts->failed,
           hosts->due, hosts->running);
    for (size_t i = 0; i < hosts->n_listed; i++) {
        const Nodelink__V1__ScheduleHostStatus *host = hosts->listed[i];
        char text[1024];
        nl_text_format(text, sizeof text, "%s: %s%s%s%s%s", host->agent, host->state,
                       host->run[0] != '\0' ? " in run " : "", host->run,
                       host->reason[0] != '\0' ? ": " : "", host->reason);
        nl_run_print_field(stdout, "", text);
    }
    if (open > hosts->n_listed) {
        printf("              %zu not listed\n", open - hosts->n_listed);
    }
}

static void print_skipped_hosts(const Nodelink__V1__ScheduleRecord *r) {
    char since[32], text[256];
    printf("skipped hosts %u since %s\n", r->skipped_hosts_count,
           nl_format_time(since, r->skipped_hosts_since_ms));
    for (size_t i = 0; i < r->n_skipped_hosts; i++) {
        const Nodelink__V1__SkippedHost *host = r->skipped_hosts[i];
        nl_text_format(text, sizeof text, "%s: %s, skipped since %s", host->agent,
                       nl_json_skip_reason(host), nl_format_time(since, host->since_ms));
        nl_run_print_field(stdout, "", text);
    }
    if (r->skipped_hosts_count > r->n_skipped_hosts) {
        printf("              %zu not listed\n", r->skipped_hosts_count - r->n_skipped_hosts);
    }
}

// Returns a ListJobsReply with this job, or NULL after a note.
static ProtobufCMessage *read_job(const struct nl_cli *cli, char *name) {
    Nodelink__V1__ListJobsRequest request = NODELINK__V1__LIST_JOBS_REQUEST__INIT;
    const struct nl_client_call call = {.method = "ListJobs", .request = &request.base};
    struct nl_client_error error;
    request.name = name;
    ProtobufCMessage *reply = nl_cli_try(cli, NULL, &call, &error);
    if (reply == NULL) {
        nl_cli_confirm(cli, "nodelink: note: the rules of job %s are not shown: %s", name,
                       error.text);
    }
    return reply;
}

// Prints the plan that the next run would have, with the current rules of the schedule's job.
static void print_current_plan(const struct nl_cli *cli, const Nodelink__V1__ScheduleRecord *r) {
    Nodelink__V1__RunPlan plan = *r->schedule->plan;
    ProtobufCMessage *message = plan.spec->job[0] != '\0' ? read_job(cli, plan.spec->job) : NULL;
    const Nodelink__V1__ListJobsReply *reply = (const void *)message;
    const Nodelink__V1__RunPlan *rules =
        reply != NULL && reply->n_jobs == 1 ? reply->jobs[0]->rollout : NULL;
    struct nl_plan_copy shown;
    plan.spec = nl_schedule_spec(r);
    plan.from_job = calloc(plan.base.descriptor->n_fields, sizeof(char *));
    plan.n_from_job = 0;
    if (rules != NULL && plan.from_job != NULL) {
        nl_job_rules_inherit(rules, &plan);
    }
    nl_plan_copy(&plan, &shown);
    if (r->schedule->deferred_defaults || rules != NULL) {
        nl_plan_complete(&shown.plan);
    }
    nl_run_print_plan(stdout, &shown.plan);
    free((void *)plan.from_job);
    nl_rpc_message_free(message);
}

static void print_schedule(const struct nl_cli *cli, const Nodelink__V1__ScheduleRecord *r,
                           uint64_t now_ms) {
    char text[128];
    nl_run_print_field(stdout, "schedule", r->name);
    nl_run_print_field(stdout, "health", get_health_name(r, now_ms));
    nl_run_print_field(stdout, "reason",
                       now_ms != 0 ? nl_schedule_health_reason(r, now_ms) : r->last_reason);
    nl_run_print_field(stdout, "last result", nl_schedule_last_result(r));
    if (r->failures > 0) {
        printf("failures      %u in a row\n", r->failures);
    }
    if (r->hosts != NULL) {
        print_hosts(r->hosts);
    }
    if (r->skipped_hosts_count > 0) {
        print_skipped_hosts(r);
    }
    nl_run_print_field(stdout, "last success", nl_format_time(text, r->last_success_ms));
    nl_run_print_field(stdout, "last run", r->last_run);
    printf("skipped times %llu\n", (unsigned long long)r->left_out);
    nl_run_print_field(stdout, "when", format_schedule_timing(r->schedule, text));
    nl_run_print_field(stdout, "next", format_next_time(r, text));
    if (!nl_schedule_is_trigger(r->schedule)) {
        nl_run_print_field(stdout, "missed",
                           MISSED[r->schedule->missed % (sizeof MISSED / sizeof *MISSED - 1)]);
        nl_run_print_field(stdout, "overlap",
                           OVERLAP[r->schedule->overlap % (sizeof OVERLAP / sizeof *OVERLAP - 1)]);
    }
    nl_run_print_field(stdout, "agents", r->schedule->selection);
    nl_run_print_field(stdout, "owner", r->schedule->plan->spec->submitted_by);
    print_current_plan(cli, r);
    nl_run_print_field(stdout, "note",
                       r->warning[0] != '\0' ? r->warning : nl_schedule_warning(r->schedule));
}

static void show_schedule(const struct nl_cli *cli, const Nodelink__V1__ScheduleRecord *r,
                          uint64_t now_ms) {
    const Nodelink__V1__Secrets *secrets = nl_schedule_spec(r)->secrets;
    json_t *hosts = nl_run_hosts_without_secrets(cli, r->schedule->selection, secrets);
    json_t *value = nl_json_schedule(r, now_ms);
    if (json_array_size(hosts) > 0) {
        json_object_set(value, "hosts_without_secrets", hosts);
    }
    if (!nl_output_value(cli, value)) {
        print_schedule(cli, r, now_ms);
        nl_run_print_secrets(secrets, hosts);
    }
    json_decref(hosts);
}

static void warn_if_unsafe(const Nodelink__V1__Schedule *schedule) {
    const char *warning = nl_schedule_warning(schedule);
    if (warning != NULL) {
        fprintf(stderr, "nodelink: note: schedule %s: %s\n", schedule->name, warning);
    }
}

static int list_schedules(struct nl_cli *cli, const char *name) {
    Nodelink__V1__ListSchedulesRequest request = NODELINK__V1__LIST_SCHEDULES_REQUEST__INIT;
    int rc = NL_EXIT_OK;
    request.name = nl_message_text(name);
    ProtobufCMessage *message =
        nl_cli_read(cli, "ListSchedules", &request.base, "list schedules", &rc);
    const Nodelink__V1__ListSchedulesReply *reply = (const void *)message;
    struct nl_table table;
    uint64_t n = 0;
    nl_table_init(&table, TITLES);
    for (size_t i = 0; reply != NULL && i < reply->n_schedules; i++) {
        nl_warnings_show_definition(cli, "schedule", reply->schedules[i]->name,
                                    &reply->schedules[i]->base);
        if (name[0] != '\0') {
            show_schedule(cli, reply->schedules[i], reply->now_ms);
        } else if (!nl_output_is_text(cli)) {
            nl_output_print_item(nl_json_schedule(reply->schedules[i], reply->now_ms), &n);
        } else {
            add_row(&table, reply->schedules[i], reply->now_ms);
            warn_if_unsafe(reply->schedules[i]->schedule);
        }
    }
    if (reply != NULL && name[0] == '\0') {
        nl_output_end_list(cli, n, &table);
    }
    nl_table_close(&table);
    nl_rpc_message_free(message);
    return rc;
}

static int run_list(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)operands;
    (void)options;
    return list_schedules(cli, "");
}

static int run_show(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    if (*(const bool *)options) {
        return nl_definition_show(cli, NL_KIND_SCHEDULE, operands->items[0]);
    }
    return list_schedules(cli, operands->items[0]);
}

// ---- changes -----------------------------------------------------------------

#define VERB(name) NODELINK__V1__SCHEDULE_CHANGE__VERB__##name

// Applies the verb to a schedule, or starts the run `run_id` if that is not NULL.
static int change_schedule(struct nl_cli *cli, char *name, Nodelink__V1__ScheduleChange__Verb verb,
                           const char *run_id, const char *what) {
    Nodelink__V1__ChangeScheduleRequest request = NODELINK__V1__CHANGE_SCHEDULE_REQUEST__INIT;
    int rc = NL_EXIT_OK;
    request.name = name;
    request.verb = verb;
    request.run_id = nl_message_text(run_id);
    ProtobufCMessage *message =
        nl_cli_change_idempotent(cli, "ChangeSchedule", &request.base, "change the schedule", &rc);
    const Nodelink__V1__ChangeScheduleReply *reply = (const void *)message;
    if (reply != NULL && !nl_output_is_text(cli)) {
        nl_output_print(json_pack("{s:s, s:b, s:s}", "name", name, "changed", (int)reply->changed,
                                  "run", request.run_id));
    } else if (reply != NULL && run_id != NULL) {
        puts(run_id);
    } else if (reply != NULL) {
        printf("schedule %s %s\n", name, reply->changed ? what : "is already in that state");
    }
    nl_rpc_message_free(message);
    return rc;
}

static int run_pause(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)options;
    return change_schedule(cli, operands->items[0], VERB(PAUSE), NULL, "is paused");
}

static int run_resume(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)options;
    return change_schedule(cli, operands->items[0], VERB(RESUME), NULL, "is resumed");
}

static int run_remove(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    (void)options;
    return change_schedule(cli, operands->items[0], VERB(REMOVE), NULL,
                           "is removed; its runs stay");
}

static int run_now(struct nl_cli *cli, const struct nl_operands *operands, const void *options) {
    char id[27];
    (void)options;
    nl_random_id(id);
    return change_schedule(cli, operands->items[0], VERB(VERB_UNSPECIFIED), id, "");
}

// ---- commands ----------------------------------------------------------------

const struct nl_command NL_CMD_SCHEDULE_LIST = {
    .name = "schedule list",
    .operands = "",
    .summary = "List schedules and their health",
    .details =
        "Schedules are sorted by next run time. Health is one of:\n"
        "  ok  The latest result is a success\n"
        "  failing  The latest scheduled run did not start or has failed on a host, or a host is "
        "unfinished (see 'nodelink unfinished list'). For a schedule with --when, the command has "
        "failed on a host.\n"
        "  late  A run was due more than a minute ago and has not started\n"
        "  running  A run is active, and the previous result was not a failure\n"
        "  new  The schedule has no result yet\n"
        "  done  The schedule will never be due again, and its last result was not a failure\n"
        "  paused  A user paused the schedule\n"
        "  held  The schedule is on hold after a restore or recovery; see 'nodelink hold list'\n",
    .examples = "nodelink schedule list\n",
    .args = NL_NO_ARGS,
    .run = run_list,
};

const struct nl_command NL_CMD_SCHEDULE_SHOW = {
    .name = "schedule show",
    .operands = "NAME",
    .summary = "Show the health and settings of a schedule",
    .examples = "nodelink schedule show backup\n",
    .args = NL_DEFINITION_ARGS,
    .options_size = sizeof(bool),
    .min = 1,
    .max = 1,
    .run = run_show,
};

const struct nl_command NL_CMD_SCHEDULE_PAUSE = {
    .name = "schedule pause",
    .operands = "NAME",
    .summary = "Stop a schedule from starting runs",
    .examples = "nodelink schedule pause backup\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_pause,
};

const struct nl_command NL_CMD_SCHEDULE_RESUME = {
    .name = "schedule resume",
    .operands = "NAME",
    .summary = "Resume a schedule; it runs again when it is next due",
    .examples = "nodelink schedule resume backup\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_resume,
};

const struct nl_command NL_CMD_SCHEDULE_RUN_NOW = {
    .name = "schedule run-now",
    .operands = "NAME",
    .summary = "Start a run of a schedule now and print its id",
    .details = "This command also works while the schedule is paused.\n",
    .examples = "nodelink schedule run-now backup\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_now,
};

const struct nl_command NL_CMD_SCHEDULE_REMOVE = {
    .name = "schedule remove",
    .operands = "NAME",
    .summary = "Delete a schedule; its runs are kept",
    .examples = "nodelink schedule remove backup\n",
    .args = NL_NO_ARGS,
    .min = 1,
    .max = 1,
    .run = run_remove,
};
