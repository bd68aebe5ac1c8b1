#include "tools/edit/edit.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/config/value.h"
#include "common/mistakes/command_parameters.h"
#include "common/proto/context_env.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/revision.h"
#include "tools/core/definitions.h"
#include "tools/core/warnings.h"
#include "tools/run/batches.h"
#include "tools/run/mistakes.h"

typedef Nodelink__V1__ConfigChange Change;

enum { UPLOAD_PATIENCE_MS = 60000 };

json_t *nl_edit_definition(enum nl_kind kind, const ProtobufCMessage *record) {
    json_t *definition = nl_definition(kind, record);
    json_object_del(definition, "paused");
    return definition;
}

// Returns the schedule's definition for editing. A schedule from before feature version 17 has
// stored what its health checks inherited from the main command. That is omitted, so that the
// checks inherit the edited values.
static json_t *editable_schedule_json(const Nodelink__V1__ScheduleRecord *stored) {
    Nodelink__V1__ScheduleRecord record = *stored;
    Nodelink__V1__Schedule schedule = *stored->schedule;
    struct nl_plan_copy copy;
    nl_plan_copy(schedule.plan, &copy);
    if (copy.spec.job[0] == '\0' && !schedule.deferred_defaults) {
        nl_plan_clear_derived(&copy.plan);
    }
    schedule.plan = &copy.plan;
    record.schedule = &schedule;
    return nl_edit_definition(NL_KIND_SCHEDULE, &record.base);
}

int nl_edit_parse(const struct nl_cli *cli, enum nl_kind kind, json_t *definition,
                  const char *revision, Change **ret) {
    const char *name = json_string_value(json_object_get(definition, "name")), *method;
    char why[512] = "";
    int rv = nl_definition_parse(kind, definition, ret, why, sizeof why);
    if (rv == NL_OK) {
        rv = nl_request_set_options(nl_change_request(*ret, &method), false, revision);
    }
    Nodelink__V1__SetScheduleRequest *request = rv == NL_OK ? (*ret)->schedule : NULL;
    if (request != NULL && request->owner == NULL && revision != NULL) {
        request->owner = (void *)nl_message_new(&nodelink__v1__schedule_owner__descriptor);
        if (request->owner != NULL) {
            request->owner->keep = true;
        } else {
            rv = NL_ENOMEM;
        }
    }
    return rv == NL_OK
               ? NL_EXIT_OK
               : nl_cli_usage(cli, "%s %s: %s", NL_KIND_INFO[kind].name, nl_message_text(name),
                              rv == NL_EINVAL ? why : "out of memory");
}

// Replaces the secrets of a spec that owns its fields. Returns false if memory runs out.
static bool store_secrets(Nodelink__V1__TaskSpec *spec, const Nodelink__V1__Secrets *secrets) {
    nl_rpc_message_free((ProtobufCMessage *)spec->secrets);
    spec->secrets = (void *)nl_message_clone(&secrets->base);
    return spec->secrets != NULL;
}

Nodelink__V1__RunPlan nl_edit_plan(const Change *change) {
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    if (change->job == NULL) {
        return *change->schedule->schedule->plan;
    }
    plan = change->job->job->rollout != NULL ? *change->job->job->rollout : plan;
    plan.spec = change->job->job->spec;
    return plan;
}

int nl_edit_seal(struct nl_cli *cli, struct nl_run_secrets *secrets, bool with_verify,
                 Change *change) {
    const struct nl_run_plan of = {.secrets = secrets};
    const Nodelink__V1__RunPlan plan = nl_edit_plan(change);
    struct nl_run_sealed sealed = {0};
    struct nl_plan_copy copy;
    nl_plan_copy(&plan, &copy);
    struct nl_run_batches request = {.plan = copy.plan, .verify = copy.verify};
    with_verify = with_verify && plan.verify != NULL;
    request.plan.verify = with_verify ? &request.verify : NULL;
    int rc =
        change->job != NULL
            ? nl_run_seal_stored(cli, &of, "job", change->job->job->selection, &request, &sealed)
            : nl_run_seal_stored(cli, &of, "schedule", change->schedule->schedule->selection,
                                 &request, &sealed);
    if (rc == NL_EXIT_OK &&
        (!store_secrets(plan.spec, &sealed.command.secrets) ||
         (with_verify && !store_secrets(plan.verify, &sealed.verify.secrets)))) {
        rc = nl_cli_usage(cli, "out of memory");
    }
    nl_run_sealed_close(&sealed);
    return rc;
}

ProtobufCMessage *nl_edit_save(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                               const Change *change, bool dry_run, int *ret_exit) {
    struct nl_client_call call = {.repeat = dry_run ? NL_CLIENT_READ : NL_CLIENT_IDEMPOTENT};
    char what[300];
    call.request = nl_change_request(change, &call.method);
    (void)nl_request_set_options(call.request, dry_run, NULL);
    snprintf(what, sizeof what, "change %s %s", NL_KIND_INFO[kind].name, name);
    return nl_warnings_send_change(cli, &call, what, ret_exit);
}

// ---- the command -------------------------------------------------------------

static const char *secrets_path(enum nl_kind kind) {
    return kind == NL_KIND_JOB ? "secrets" : "spec.secrets";
}

static int add_secrets(const struct nl_edit *edit, const struct nl_arg_list *given) {
    struct nl_cli *cli = edit->cli;
    Change *change = edit->change;
    const char *name =
        change->job != NULL ? change->job->job->name : change->schedule->schedule->name;
    const Nodelink__V1__RunPlan plan = nl_edit_plan(change);
    struct nl_run_secrets *secrets = NULL;
    if (plan.spec == NULL || plan.n_steps > 0) {
        return nl_cli_usage(cli, "job %s has no command; give --secret to the job of a step", name);
    }
    if (plan.spec->job[0] != '\0') {
        return nl_cli_usage(cli,
                            "schedule %s gets the secrets of its job; use nodelink job edit %s "
                            "--secret",
                            name, plan.spec->job);
    }
    int rc = nl_run_read_secrets(cli, given, edit->script.len > 0, &secrets);
    const char *missing =
        rc == NL_EXIT_OK ? nl_run_secret_missing(secrets, plan.spec->secrets) : NULL;
    if (missing != NULL) {
        rc = nl_cli_usage(cli,
                          "the secrets of %s %s are encrypted together; also give --secret "
                          "%s=FILE, or drop the others with --unset %s",
                          NL_KIND_INFO[edit->kind].name, name, missing, secrets_path(edit->kind));
    }
    rc = rc == NL_EXIT_OK ? nl_edit_seal(cli, secrets, true, change) : rc;
    nl_run_secrets_free(secrets);
    return rc;
}

static bool has_secrets(const struct nl_fields *fields) {
    const json_t *secrets = nl_field_get(fields, secrets_path(fields->kind));
    return json_array_size(json_object_get(secrets, "names")) > 0;
}

// If the edit removes the main command's secrets, also removes their copy for the --verify command,
// which checks each host after the main command.
static int apply_flags(const struct nl_fields *fields, const struct nl_edit_flag *flags,
                       const struct nl_operands *operands, struct nl_run_script *script) {
    bool had_secrets = has_secrets(fields);
    int rc = nl_edit_apply_flags(fields, flags, operands, script);
    if (rc == NL_EXIT_OK && had_secrets && !has_secrets(fields)) {
        json_object_del(nl_field_get(fields, "verify"), "secrets");
    }
    return rc;
}

static int save_and_report(const struct nl_cli *cli, enum nl_kind kind, const char *name,
                           const Change *change, bool dry_run) {
    int rc = NL_EXIT_OK;
    ProtobufCMessage *reply = nl_edit_save(cli, kind, name, change, dry_run, &rc);
    if (reply == NULL) {
        return rc;
    }
    json_t *value = json_pack("{s:s, s:b}", "name", name, "dry_run", (int)dry_run);
    if (kind == NL_KIND_SCHEDULE) {
        bool no_agents = nl_message_has(reply, "no_agents");
        json_object_set_new(value, "no_agents", json_boolean(no_agents));
        if (no_agents) {
            nl_cli_confirm(cli,
                           "nodelink: note: no agent that the owner may use matches '%s'; the "
                           "schedule fails until one does",
                           change->schedule->schedule->selection);
        }
    }
    nl_definition_result(cli, kind, name, nl_reply_report(reply), dry_run, value);
    nl_rpc_message_free(reply);
    return rc;
}

static bool is_checked_for_mistakes(enum nl_kind kind) {
    return kind == NL_KIND_GROUP || kind == NL_KIND_JOB || kind == NL_KIND_SCHEDULE;
}

// Adds the rules of --no-warn to those that the definition has. A job with steps cannot store them.
static int store_no_warn(const struct nl_fields *fields) {
    const struct nl_arg_list *given = &fields->cli->no_warn;
    const char *path = fields->kind == NL_KIND_SCHEDULE ? "spec.no_warn" : "no_warn";
    if (given->count == 0 || !is_checked_for_mistakes(fields->kind) ||
        nl_field_get(fields, "steps") != NULL) {
        return NL_EXIT_OK;
    }
    json_t *rules = json_array();
    json_array_extend(rules, nl_field_get(fields, path));
    for (size_t i = 0; i < given->count; i++) {
        size_t k = 0;
        while (k < json_array_size(rules) &&
               strcmp(nl_message_text(json_string_value(json_array_get(rules, k))),
                      given->items[i]) != 0) {
            k++;
        }
        if (k == json_array_size(rules)) {
            json_array_append_new(rules, json_string(given->items[i]));
        }
    }
    return nl_field_put(fields, path, rules);
}

int nl_edit_build(struct nl_edit *edit, json_t *definition, const struct nl_edit_flag *flags,
                  const struct nl_operands *operands, const char *revision) {
    const struct nl_fields fields = {edit->cli,  edit->kind,    nl_definition_schema(edit->kind),
                                     definition, json_object(), edit->record == NULL};
    int rc = fields.schema != NULL && definition != NULL && fields.given != NULL
                 ? apply_flags(&fields, flags, operands, &edit->script)
                 : nl_cli_usage(edit->cli, "an argument is not UTF-8, or memory ran out");
    if (rc == NL_EXIT_OK) {
        rc = store_no_warn(&fields);
    }
    if (rc == NL_EXIT_OK) {
        rc = nl_edit_parse(edit->cli, edit->kind, definition, revision, &edit->change);
    }
    if (rc == NL_EXIT_OK) {
        rc = nl_warnings_check_definition(edit->cli, &edit->change->base, edit->record);
    }
    if (rc == NL_EXIT_OK && operands->command != NULL &&
        (edit->kind == NL_KIND_JOB || edit->kind == NL_KIND_SCHEDULE)) {
        const Nodelink__V1__RunPlan saved = nl_edit_plan(edit->change);
        rc = nl_run_check_older_shell(edit->cli, &saved, nullptr);
    }
    json_decref(fields.given);
    json_decref(fields.schema);
    json_decref(definition);
    return rc;
}

// Uploads a script that is too large for an argument. A definition has no field for the upload.
static int upload_script(struct nl_edit *edit) {
    Nodelink__V1__TaskSpec *spec = nl_edit_plan(edit->change).spec;
    if (spec->attempts > 1) {
        return nl_cli_usage(edit->cli,
                            "with --attempts, a script is limited to 120 KiB; copy it with "
                            "nodelink cp, then run it");
    }
    int rc = nl_run_give_script(edit->cli, &edit->script, UPLOAD_PATIENCE_MS);
    if (rc != NL_EXIT_OK) {
        return rc;
    }
    spec->input = true;
    spec->cmd = strdup(edit->script.what);
    spec->upload = strdup(nl_uploaded_id(edit->script.given));
    return spec->cmd != NULL && spec->upload != NULL ? NL_EXIT_OK
                                                     : nl_cli_usage(edit->cli, "out of memory");
}

// ${NAME} is a shell's own variable.
static bool has_placeholder(const char *script, const char *name) {
    char placeholder[NL_CONTEXT_NAME_SIZE];
    snprintf(placeholder, sizeof placeholder, "{%s}", name);
    const char *at = strstr(script, placeholder);
    while (at != NULL && at > script && at[-1] == '$') {
        at = strstr(at + 1, placeholder);
    }
    return at != NULL;
}

// The node does not read an uploaded script, so only the client can check its parameters.
static int check_large_script(const struct nl_edit *edit, const Nodelink__V1__JobSet *job) {
    char variable[NL_CONTEXT_NAME_SIZE];
    char(*entries)[NL_CONTEXT_NAME_SIZE + 1] = calloc(job->n_parameters + 1, sizeof *entries);
    char **env = calloc(job->n_parameters + 1, sizeof *env);
    Nodelink__V1__TaskSpec spec = *job->spec;
    int rc = NL_EXIT_OK;
    if (entries == NULL || env == NULL) {
        rc = nl_cli_usage(edit->cli, "out of memory");
        goto done;
    }
    for (size_t i = 0; i < job->n_parameters; i++) {
        const char *name = job->parameters[i]->name;
        nl_context_name(NL_PARAM_PREFIX, name, variable);
        snprintf(entries[i], sizeof entries[i], "%s=", variable);
        env[i] = entries[i];
        bool is_own = strstr(edit->script.text, variable) != nullptr &&
                      nl_script_formats_variable(edit->script.text, name);
        if (!is_own && has_placeholder(edit->script.text, name)) {
            rc = nl_cli_usage(edit->cli,
                              "parameter %s: {%s} is not replaced in a script of more than 120 "
                              "KiB; read the variable %s instead",
                              name, name, variable);
            goto done;
        }
    }
    spec.cmd = edit->script.text;
    spec.n_argv = 0;
    if (nl_context_find_missing(&spec, NL_PARAM_PREFIX, env, job->n_parameters, variable)) {
        rc = nl_cli_usage(edit->cli,
                          "the job uses $%s, but has no such parameter; declare it with --param",
                          variable);
    }
done:
    free((void *)entries);
    free((void *)env);
    return rc;
}

int nl_edit_finish(struct nl_edit *edit, const struct nl_arg_list *secrets) {
    Nodelink__V1__SetJobRequest *request = edit->change->job;
    int rc = NL_EXIT_OK;
    if (edit->script.large && request != NULL) {
        rc = check_large_script(edit, request->job);
    }
    if (rc == NL_EXIT_OK && edit->script.large) {
        rc = upload_script(edit);
    }
    if (rc != NL_EXIT_OK || secrets->count == 0) {
        return rc;
    }
    rc = add_secrets(edit, secrets);
    // The check now sees the names of the secrets. It repeats no warning.
    return rc == NL_EXIT_OK
               ? nl_warnings_check_definition(edit->cli, &edit->change->base, edit->record)
               : rc;
}

void nl_edit_close(struct nl_edit *edit) {
    nl_change_free(edit->change);
    nl_run_script_close(&edit->script);
}

// Whoever writes `--unset secrets` means to delete them.
static bool names_secrets_field(const struct nl_operands *operands) {
    for (size_t i = 0; i < operands->n_flags; i++) {
        const struct nl_arg_typed *flag = &operands->flags[i];
        bool is_path = strcmp(flag->name, "unset") == 0 || strcmp(flag->name, "set") == 0;
        if (is_path && memmem(flag->value, strcspn(flag->value, "="), "secrets",
                              strlen("secrets")) != nullptr) {
            return true;
        }
    }
    return false;
}

static int edit_object(struct nl_cli *cli, enum nl_kind kind, const ProtobufCMessage *record,
                       const struct nl_edit_flag *flags, const struct nl_operands *operands,
                       const struct nl_edit_options *o) {
    struct nl_edit edit = {.cli = cli, .kind = kind, .record = record};
    json_t *definition = kind == NL_KIND_SCHEDULE ? editable_schedule_json((const void *)record)
                                                  : nl_edit_definition(kind, record);
    char revision[NL_REVISION_SIZE];
    nl_revision(record, revision);
    if (names_secrets_field(operands)) {
        cli->no_warn_once |= NL_RULE_BIT(NL_RULE_LOST_SECRETS);
    }
    int rc = nl_edit_build(&edit, definition, flags, operands,
                           o->if_revision != NULL ? o->if_revision : revision);
    if (rc == NL_EXIT_OK) {
        rc = nl_edit_finish(&edit, &o->run.secrets);
    }
    if (rc == NL_EXIT_OK) {
        rc = save_and_report(cli, kind, nl_definition_name(kind, record), edit.change,
                             o->run.dry_run);
    }
    nl_edit_close(&edit);
    return rc;
}

// Whether a number is round as milliseconds, but is no usual number of hours or days as seconds.
static bool looks_like_milliseconds(uint64_t number) {
    enum { HOUR = 3600, DAY = 24 * HOUR, DAYS_MAX = 90 };
    bool is_hours = number % HOUR == 0 && number <= DAY;
    bool is_days = number % DAY == 0 && number / DAY <= DAYS_MAX;
    return number % 1000 == 0 && !is_hours && !is_days;
}

// A duration flag takes seconds, although the field that it sets is in milliseconds.
static int check_units(struct nl_cli *cli, const struct nl_edit_flag *flags,
                       const struct nl_operands *operands) {
    struct nl_mistakes found = nl_warnings_begin(cli);
    for (size_t i = 0; i < operands->n_flags; i++) {
        const struct nl_edit_flag flag = nl_edit_find_flag(flags, operands->flags[i].name);
        uint64_t number = 0;
        if (!nl_edit_takes_duration(&flag) ||
            nl_parse_u64(operands->flags[i].value, &number) != NL_OK ||
            !looks_like_milliseconds(number)) {
            continue;
        }
        char text[NL_MISTAKE_TEXT_SIZE], fix[NL_MISTAKE_TEXT_SIZE];
        snprintf(text, sizeof text,
                 "--%s %" PRIu64 " has no unit, so it means seconds and not milliseconds",
                 flag.name, number);
        snprintf(fix, sizeof fix, "write %" PRIu64 "ms or %" PRIu64 "s", number, number);
        nl_mistakes_add(&found, NL_RULE_MISSING_UNIT, NL_MISTAKE_HARMFUL, "flags", text, fix);
    }
    return nl_warnings_report(cli, &found, NL_WARN_OF_WORK);
}

int nl_edit_run(struct nl_cli *cli, enum nl_kind kind, const struct nl_edit_flag *flags,
                const struct nl_operands *operands, const struct nl_edit_options *options) {
    static const char *const NO_FIELDS[] = {"dry-run", "if-revision", NULL};
    const ProtobufCMessage *record = NULL;
    if (operands->command == NULL && nl_args_typed_beside(operands, NO_FIELDS) == NULL &&
        cli->no_warn.count == 0) {
        return nl_cli_usage(cli, "name a field to change; see nodelink %s --help",
                            cli->command->name);
    }
    if (options->if_revision != NULL && options->if_revision[0] == '\0') {
        return nl_cli_usage(cli, "--if-revision: the value is empty");
    }
    int rc = check_units(cli, flags, operands);
    ProtobufCMessage *reply =
        rc == NL_EXIT_OK ? nl_definition_read(cli, kind, operands->items[0], &record, &rc) : NULL;
    if (reply != NULL) {
        rc = edit_object(cli, kind, record, flags, operands, options);
    }
    nl_rpc_message_free(reply);
    return rc;
}
