// `nodelink secret rotate`: encrypts a secret's new value for the jobs and schedules that use it,
// and changes nothing else.
#include <stdlib.h>
#include <string.h>

#include "common/base/text.h"
#include "common/json/changes.h"
#include "common/proto/plan.h"
#include "common/proto/revision.h"
#include "common/proto/users.h"
#include "tools/cluster/node_change.h"
#include "tools/core/commands.h"
#include "tools/core/definitions.h"
#include "tools/edit/edit.h"

typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__ScheduleRecord Record;

struct options {
    struct nl_arg_list jobs, schedules, others;
    const char *owner;
    bool allow_empty, dry_run, yes;
};

#define ARG(f) offsetof(struct options, f)
static const struct nl_arg ARGS[] = {
    {"job", 0, NL_ARG_LIST, ARG(jobs), "JOB", NULL,
     "Update the secret in this saved job, or in "
     "the job's steps"},
    {"schedule", 0, NL_ARG_LIST, ARG(schedules), "SCHEDULE", NULL,
     "Update the secret in this schedule, or in the saved job that the schedule runs"},
    {"owner", 0, NL_ARG_TEXT, ARG(owner), "USER", NULL,
     "Update the secret in this user's schedules that use it, except those that run a saved job. "
     "With --schedule, this flag only requires that owner; an empty value then means the admin "
     "token"},
    {"secret", 0, NL_ARG_LIST, ARG(others), "NAME=FILE", NULL,
     "Value of another secret of the same jobs or schedules. Their secrets are encrypted together, "
     "so you must give all the values"},
    {"allow-empty", 0, NL_ARG_BOOL, ARG(allow_empty), NULL, NULL, "Accept an empty value"},
    {"dry-run", 0, NL_ARG_BOOL, ARG(dry_run), NULL, NULL,
     "Print the commands that would receive "
     "the new value, and change nothing"},
    {"yes", 'y', NL_ARG_BOOL, ARG(yes), NULL, NULL, "Do not ask for confirmation"},
    {0},
};

// A job or a schedule that gets the new value.
struct step {
    enum nl_kind kind;
    const ProtobufCMessage *record;
    const char *name, *owner, *selection;
    const Nodelink__V1__TaskSpec *spec, *verify, *check;
    Nodelink__V1__ConfigChange *change;  // owned
};

struct rotation {
    struct nl_cli *cli;
    const struct options *o;
    const char *name;
    struct nl_run_secrets *secrets;
    ProtobufCMessage *schedules, *jobs;  // owned replies
    struct step *steps;
    size_t n;
};

static bool has_secret(const Nodelink__V1__TaskSpec *spec, const char *name) {
    return spec != NULL && spec->secrets != NULL &&
           nl_text_is_among(name, spec->secrets->names, spec->secrets->n_names);
}

static bool uses_secret(const struct step *step, const char *name) {
    return has_secret(step->spec, name) || has_secret(step->verify, name) ||
           has_secret(step->check, name);
}

static int read_secret_values(struct rotation *r, const char *file) {
    const struct nl_arg_list *others = &r->o->others;
    struct nl_arg_list all = {(const char **)calloc(others->count + 1, sizeof(char *)),
                              others->count + 1};
    char *first = NULL;
    if (all.items == NULL || asprintf(&first, "%s=%s", r->name, file) < 0) {
        free((void *)all.items);
        return nl_cli_usage(r->cli, "out of memory");
    }
    all.items[0] = first;
    for (size_t i = 0; i < others->count; i++) {
        all.items[i + 1] = others->items[i];
    }
    int rc = nl_run_read_secret_files(r->cli, &all, false, &r->secrets);
    free(first);
    free((void *)all.items);
    const char *empty = rc == NL_EXIT_OK ? nl_run_secret_empty(r->secrets) : NULL;
    if (empty != NULL && !r->o->allow_empty) {
        return nl_cli_usage(
            r->cli,
            "the new value of the secret %s is empty; check the file or the command that "
            "supplies it, or add --allow-empty. Nothing was changed",
            empty);
    }
    return rc;
}

// ---- choosing ----------------------------------------------------------------

static const Job *find_job(const struct rotation *r, const char *name) {
    return (const void *)nl_definition_find(NL_KIND_JOB, r->jobs, name);
}

// Returns whether the object has the secret. It is added only once.
static bool add_step(struct rotation *r, const struct step *step) {
    size_t i = 0;
    if (!uses_secret(step, r->name)) {
        return false;
    }
    while (i < r->n && r->steps[i].record != step->record) {
        i++;
    }
    if (i == r->n) {
        r->steps[r->n++] = *step;
    }
    return true;
}

static bool add_job(struct rotation *r, const Job *job) {
    return job != NULL &&
           add_step(r,
                    &(struct step){.kind = NL_KIND_JOB,
                                   .record = &job->base,
                                   .name = job->name,
                                   .owner = "",
                                   .selection = job->selection,
                                   .spec = job->spec,
                                   .verify = job->rollout != NULL ? job->rollout->verify : NULL});
}

static bool add_job_or_its_steps(struct rotation *r, const char *name) {
    const Job *job = find_job(r, name);
    bool found = add_job(r, job);
    for (size_t i = 0; nl_job_has_steps(job) && i < job->rollout->n_steps; i++) {
        found = add_job(r, find_job(r, job->rollout->steps[i])) || found;
    }
    return found;
}

static bool is_of_owner(const struct rotation *r, const Record *record) {
    const char *owner = r->o->owner, *user = record->schedule->plan->spec->submitted_by;
    return owner == NULL || (!record->owner_removed &&
                             (strcmp(user, owner) == 0 || nl_user_names_match(user, owner)));
}

// A schedule of a job stores an outdated copy of the job's secrets, and uses those of the job. The
// job belongs to no user, so it changes only if the schedule is `named`.
static bool add_schedule(struct rotation *r, const Record *record, bool named) {
    const Nodelink__V1__RunPlan *plan = record->schedule->plan;
    if (!is_of_owner(r, record)) {
        return false;
    }
    if (plan->spec->job[0] == '\0') {
        return add_step(r, &(struct step){.kind = NL_KIND_SCHEDULE,
                                          .record = &record->base,
                                          .name = record->name,
                                          .owner = plan->spec->submitted_by,
                                          .selection = record->schedule->selection,
                                          .spec = plan->spec,
                                          .verify = plan->verify,
                                          .check = plan->check});
    }
    size_t n = r->n;
    bool found = add_job_or_its_steps(r, plan->spec->job);
    if (!named && r->n > n) {
        r->n = n;
        fprintf(stderr,
                "nodelink: note: schedule %s gets the secret from job %s, which keeps its old "
                "value; to change it, add --job %s\n",
                record->name, plan->spec->job, plan->spec->job);
    }
    return found;
}

static int select_steps(struct rotation *r) {
    const Nodelink__V1__ListSchedulesReply *all = (const void *)r->schedules;
    const char *owner = r->o->owner != NULL ? r->o->owner : "";
    const char *of = r->o->owner != NULL ? " of user " : "";
    for (size_t i = 0; i < r->o->jobs.count; i++) {
        if (!add_job_or_its_steps(r, r->o->jobs.items[i])) {
            return nl_cli_error(r->cli, "NOT_FOUND", NULL,
                                "there is no job %s with the secret %s; nothing was changed",
                                r->o->jobs.items[i], r->name);
        }
    }
    for (size_t i = 0; i < r->o->schedules.count; i++) {
        const char *name = r->o->schedules.items[i];
        const Record *record =
            (const void *)nl_definition_find(NL_KIND_SCHEDULE, r->schedules, name);
        if (record == NULL || !add_schedule(r, record, true)) {
            return nl_cli_error(
                r->cli, "NOT_FOUND", NULL,
                "there is no schedule %s%s%s with the secret %s; nothing was changed", name, of,
                owner, r->name);
        }
    }
    for (size_t i = 0; owner[0] != '\0' && r->o->schedules.count == 0 && i < all->n_schedules;
         i++) {
        (void)add_schedule(r, all->schedules[i], false);
    }
    if (r->n == 0) {
        nl_cli_error(r->cli, "NOT_FOUND", NULL,
                     "no schedule%s%s has the secret %s; nothing was changed", of, owner, r->name);
    }
    return r->n > 0 ? NL_EXIT_OK : NL_EXIT_FAILED;
}

static int read_and_select(struct rotation *r) {
    Nodelink__V1__ListSchedulesRequest schedules = NODELINK__V1__LIST_SCHEDULES_REQUEST__INIT;
    Nodelink__V1__ListJobsRequest jobs = NODELINK__V1__LIST_JOBS_REQUEST__INIT;
    int rc = NL_EXIT_OK;
    r->schedules = nl_cli_read(r->cli, "ListSchedules", &schedules.base, "list schedules", &rc);
    if (r->schedules == NULL) {
        return rc;
    }
    r->jobs = nl_cli_read(r->cli, "ListJobs", &jobs.base, "list the saved jobs", &rc);
    if (r->jobs == NULL) {
        return rc;
    }
    size_t n = ((const Nodelink__V1__ListSchedulesReply *)(const void *)r->schedules)->n_schedules +
               ((const Nodelink__V1__ListJobsReply *)(const void *)r->jobs)->n_jobs;
    r->steps = calloc(n + 1, sizeof *r->steps);
    return r->steps != NULL ? select_steps(r) : nl_cli_usage(r->cli, "out of memory");
}

// ---- checking ----------------------------------------------------------------

static bool is_secret_used(const struct rotation *r, const char *name) {
    size_t n = r->n;
    while (n > 0 && !uses_secret(&r->steps[n - 1], name)) {
        n--;
    }
    return n > 0;
}

// Checks that some selected object uses each --secret name. A misspelled name would leave the
// intended secret unchanged.
static int check_extra_secret_names(const struct rotation *r) {
    for (size_t i = 0; i < r->o->others.count; i++) {
        const char *item = r->o->others.items[i];
        char name[256];
        snprintf(name, sizeof name, "%.*s", (int)strcspn(item, "="), item);
        if (!is_secret_used(r, name)) {
            return nl_cli_usage(r->cli,
                                "no chosen job or schedule has the secret %s; correct or remove "
                                "that --secret. Nothing was changed",
                                name);
        }
    }
    return NL_EXIT_OK;
}

static int prepare_change(const struct rotation *r, struct step *step) {
    if (has_secret(step->check, r->name)) {
        return nl_cli_usage(r->cli,
                            "schedule %s has the secret %s in its check, which this command cannot "
                            "change; save the schedule again through the API. Nothing was changed",
                            step->name, r->name);
    }
    bool with_verify = step->verify != NULL && step->verify->secrets != NULL;
    const Nodelink__V1__Secrets *wanted =
        step->spec->secrets == NULL && with_verify ? step->verify->secrets : step->spec->secrets;
    const char *missing = nl_run_secret_missing(r->secrets, wanted);
    if (missing != NULL) {
        return nl_cli_usage(r->cli,
                            "%s %s also has the secret %s, and they are encrypted together; "
                            "add --secret %s=FILE. Nothing was changed",
                            NL_KIND_INFO[step->kind].name, step->name, missing, missing);
    }
    struct nl_run_secrets *own = nl_run_secrets_pick(r->secrets, wanted);
    json_t *definition = nl_edit_definition(step->kind, step->record);
    char revision[NL_REVISION_SIZE];
    nl_revision(step->record, revision);
    int rc = own != NULL && definition != NULL
                 ? nl_edit_parse(r->cli, step->kind, definition, revision, &step->change)
                 : nl_cli_usage(r->cli, "out of memory");
    if (rc == NL_EXIT_OK && step->change != NULL) {
        rc = nl_edit_seal(r->cli, own, with_verify, step->change);
    }
    if (rc == NL_EXIT_OK && step->change != NULL && step->kind == NL_KIND_SCHEDULE &&
        step->spec->secrets == NULL) {
        Nodelink__V1__TaskSpec *command = step->change->schedule->schedule->plan->spec;
        // Only the --verify command uses secrets, so remove the copy that nl_edit_seal added to the
        // main command.
        protobuf_c_message_free_unpacked(&command->secrets->base, NULL);
        command->secrets = NULL;
    }
    json_decref(definition);
    nl_run_secrets_free(own);
    return rc;
}

static int prepare_and_check_change(const struct rotation *r, struct step *step) {
    const char *name = step->name, *kind = NL_KIND_INFO[step->kind].name;
    char next[64];
    snprintf(next, sizeof next, "use nodelink %s edit --secret", kind);
    int rc = prepare_change(r, step);
    ProtobufCMessage *reply =
        rc == NL_EXIT_OK ? nl_edit_save(r->cli, step->kind, name, step->change, true, &rc) : NULL;
    const Nodelink__V1__EditReport *report = reply != NULL ? nl_reply_report(reply) : NULL;
    for (size_t i = 0; rc == NL_EXIT_OK && report != NULL && i < report->n_changes; i++) {
        if (!report->changes[i]->secret) {
            rc = nl_cli_error(r->cli, "FAILED_PRECONDITION", next,
                              "%s %s: its field %s would change too; nothing was changed", kind,
                              name, report->changes[i]->field);
        }
    }
    nl_rpc_message_free(reply);
    return rc == NL_EXIT_OK || rc == NL_EXIT_USAGE || rc == NL_EXIT_UNREACHABLE ? rc
                                                                                : NL_EXIT_FAILED;
}

// ---- changing ----------------------------------------------------------------

static json_t *step_json(const struct step *step) {
    const char *owner = step->kind == NL_KIND_SCHEDULE ? step->owner : NULL;
    return json_pack("{s:s, s:s*, s:s, s:s}", "name", step->name, "owner", owner, "selection",
                     step->selection, "cmd", step->spec->cmd);
}

static void print_steps(const struct rotation *r) {
    static const char *const TITLES[] = {"NAME", "OWNER", "AGENTS", "COMMAND", NULL};
    struct nl_table table;
    nl_table_init(&table, TITLES);
    for (size_t i = 0; i < r->n; i++) {
        const struct step *step = &r->steps[i];
        nl_table_add(&table, "%s%s", step->kind == NL_KIND_JOB ? "job " : "", step->name);
        nl_table_add(&table, "%s", step->owner);
        nl_table_add(&table, "%s", step->selection);
        nl_table_add(&table, "%s", step->spec->cmd);
    }
    nl_table_print(&table, stdout);
    nl_table_close(&table);
    fflush(stdout);
}

static bool confirm_rotation(const struct rotation *r, int *ret_exit) {
    const struct nl_node_options o = {.yes = r->o->yes, .dry_run = r->o->dry_run};
    if (!nl_output_is_text(r->cli)) {
        return true;
    }
    print_steps(r);
    return nl_node_confirm(r->cli, &o,
                           o.dry_run ? "These commands would be able to read the new value."
                                     : "These commands will be able to read the new value.",
                           0, ret_exit);
}

// Saves every object, even after a failure, because the secret's old value may no longer work.
static int save_all(const struct rotation *r) {
    json_t *jobs = json_array(), *schedules = json_array();
    size_t failed = 0;
    for (size_t i = 0; i < r->n; i++) {
        const struct step *step = &r->steps[i];
        int rc = NL_EXIT_OK;
        ProtobufCMessage *reply =
            nl_edit_save(r->cli, step->kind, step->name, step->change, r->o->dry_run, &rc);
        const Nodelink__V1__EditReport *report = reply != NULL ? nl_reply_report(reply) : NULL;
        json_t *result = nl_json_report(step_json(step), report);
        if (reply != NULL) {
            nl_definition_confirm(r->cli, step->kind, step->name, report, r->o->dry_run);
        } else {
            json_object_set_new(result, "result", json_string("unconfirmed"));
            failed++;
        }
        json_array_append_new(step->kind == NL_KIND_JOB ? jobs : schedules, result);
        nl_rpc_message_free(reply);
    }
    nl_output_value(r->cli, json_pack("{s:s, s:b, s:o, s:o}", "secret", r->name, "dry_run",
                                      (int)r->o->dry_run, "schedules", schedules, "jobs", jobs));
    if (failed > 0) {
        nl_cli_confirm(r->cli, "%zu of %zu commands may still have the old value; run this again.",
                       failed, r->n);
    }
    return failed == 0 ? NL_EXIT_OK : NL_EXIT_FAILED;
}

static int run_secret_rotate(struct nl_cli *cli, const struct nl_operands *operands,
                             const void *options) {
    struct rotation r = {.cli = cli, .o = options, .name = operands->items[0]};
    if (r.o->jobs.count + r.o->schedules.count == 0 &&
        (r.o->owner == NULL || r.o->owner[0] == '\0')) {
        return nl_cli_usage(
            cli,
            "give --job, --schedule or --owner, because another user's schedule can "
            "have a secret with the same name");
    }
    int rc = read_secret_values(&r, operands->items[1]);
    rc = rc == NL_EXIT_OK ? read_and_select(&r) : rc;
    rc = rc == NL_EXIT_OK ? check_extra_secret_names(&r) : rc;
    for (size_t i = 0; rc == NL_EXIT_OK && i < r.n; i++) {
        rc = prepare_and_check_change(&r, &r.steps[i]);
    }
    if (rc == NL_EXIT_OK && confirm_rotation(&r, &rc)) {
        rc = save_all(&r);
    }
    for (size_t i = 0; i < r.n; i++) {
        nl_change_free(r.steps[i].change);
    }
    free(r.steps);
    nl_rpc_message_free(r.schedules);
    nl_rpc_message_free(r.jobs);
    nl_run_secrets_free(r.secrets);
    return rc;
}

const struct nl_command NL_CMD_SECRET_ROTATE = {
    .name = "secret rotate",
    .operands = "NAME FILE",
    .required_flags = "WHERE",
    .summary = "Give jobs and schedules a new value of a secret",
    .details =
        "Reads the new value of the secret NAME from FILE. WHERE is at least one of the flags "
        "--job, --schedule and --owner. For each job or schedule, the value is encrypted for the "
        "agents that it selects now, including newly added agents. No other field changes. This "
        "command checks all the jobs and schedules before it updates any of them. If someone edits "
        "one of them while this command runs, the cluster refuses the update of that job or "
        "schedule.\n",
    .examples =
        "nodelink secret rotate db new-password --owner backup-bot\n"
        "nodelink secret rotate db new-password --job deploy --schedule backup\n",
    .args = ARGS,
    .options_size = sizeof(struct options),
    .min = 2,
    .max = 2,
    .run = run_secret_rotate,
};
