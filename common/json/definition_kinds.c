// The fields of each kind of object. tests/unit/tools/test_definition.c fails if a stored field is
// missing here.
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/json/definition.h"
#include "common/json/fields.h"
#include "common/json/message.h"
#include "common/json/plan.h"
#include "common/json/spec.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/users.h"

typedef Nodelink__V1__ConfigChange Change;
typedef Nodelink__V1__JobSet Job;
typedef Nodelink__V1__JobParameter Parameter;

#define TYPE(name) (&nodelink__v1__##name##__descriptor)
#define KEYS(...) ((const char *const[]){__VA_ARGS__, NULL})
#define FIELDS(...) ((const struct nl_kind_field[]){__VA_ARGS__, {0}})

static int parse_member(ProtobufCMessage *message, const char *member, const char *key,
                        json_t *value, char *error_text, size_t error_size) {
    return nl_json_take(message, nl_message_member(message->descriptor, member), key, value,
                        error_text, error_size);
}

static void add_schema(json_t *properties, const char *key, const char *schema) {
    json_object_set_new(properties, key, json_loads(schema, 0, NULL));
}

#define CONFIRMATION "{\"type\":\"boolean\",\"writeOnly\":true}"

// Moves a confirmation field, such as `all_hosts`, from the unparsed keys in `rest` into the
// request. Such a field only confirms a change and is not stored.
static int parse_confirmation(ProtobufCMessage *request, const char *key, json_t *rest,
                              char *error_text, size_t error_size) {
    json_t *value = json_object_get(rest, key);
    int rv = value != NULL ? parse_member(request, key, key, value, error_text, error_size) : NL_OK;
    json_object_del(rest, key);
    return rv;
}

// ---- jobs --------------------------------------------------------------------

const char *const NL_JOB_CONFIRMATIONS[] = {"all_hosts", "all_values", "as_agent_user",
                                            "shared_output", NULL};

static int parse_job_parameter(Parameter *parameter, json_t *object, char *error_text,
                               size_t error_size) {
    const char *key;
    json_t *value;
    int rv = json_is_object(object)
                 ? NL_OK
                 : nl_json_refuse(error_text, error_size, "parameters: each must be an object");
    json_object_foreach(object, key, value) {
        if (rv != NL_OK || (strcmp(key, "default") == 0 && json_is_null(value))) {
            continue;
        }
        if (strcmp(key, "default") == 0) {
            parameter->has_default = true;
            rv =
                parse_member(&parameter->base, "default_value", key, value, error_text, error_size);
        } else if (strcmp(key, "name") == 0 || strcmp(key, "choices") == 0) {
            rv = parse_member(&parameter->base, key, key, value, error_text, error_size);
        } else {
            rv = nl_json_refuse(error_text, error_size, "parameters: unknown field '%.64s'", key);
        }
    }
    return rv;
}

static int parse_job_parameters(Job *job, const json_t *list, char *error_text, size_t error_size) {
    size_t n = json_array_size(list);
    if (!json_is_array(list)) {
        return nl_json_refuse(error_text, error_size, "parameters: an array is needed");
    }
    job->parameters = calloc(n + 1, sizeof(Parameter *));
    int rv = job->parameters != NULL ? NL_OK : NL_ENOMEM;
    for (size_t i = 0; rv == NL_OK && i < n; i++) {
        Parameter *parameter = (void *)nl_message_new(TYPE(job_parameter));
        if (parameter == NULL) {
            return NL_ENOMEM;
        }
        job->parameters[job->n_parameters++] = parameter;
        rv = parse_job_parameter(parameter, json_array_get(list, i), error_text, error_size);
    }
    return rv;
}

// Parses the job's rollout rules, and removes their keys from `rest`.
static int parse_rollout_rules(Job *job, json_t *rest, char *error_text, size_t error_size) {
    Nodelink__V1__RunPlan *rules = (void *)nl_message_new(TYPE(run_plan));
    int rv = NL_OK;
    if (rules == NULL) {
        return NL_ENOMEM;
    }
    for (const struct nl_plan_field *f = NL_PLAN_FIELDS; rv == NL_OK && f->name != NULL; f++) {
        json_t *value = nl_plan_is_rule(f) ? json_object_get(rest, f->api_name) : NULL;
        if (value != NULL) {
            rv = nl_json_plan_take(rules, f->api_name, value, error_text, error_size);
            json_object_del(rest, f->api_name);
        }
    }
    if (nl_plan_has_rules(rules)) {
        job->rollout = rules;
    } else {
        protobuf_c_message_free_unpacked(&rules->base, NULL);
    }
    return rv;
}

// The fields of the task spec and the rollout rules are not nested: they are keys of the job's JSON
// object.
static int parse_job(Change *change, json_t *rest, char *error_text, size_t error_size) {
    Job *job = change->job->job;
    json_t *parameters = json_object_get(rest, "parameters");
    int rv =
        parameters != NULL ? parse_job_parameters(job, parameters, error_text, error_size) : NL_OK;
    json_object_del(rest, "parameters");
    for (const char *const *key = NL_JOB_CONFIRMATIONS; rv == NL_OK && *key != NULL; key++) {
        rv = parse_confirmation(&change->job->base, *key, rest, error_text, error_size);
    }
    rv = rv == NL_OK ? parse_rollout_rules(job, rest, error_text, error_size) : rv;
    return rv == NL_OK ? nl_json_spec_take(rest, NL_SPEC_OF_JOB, &job->spec, error_text, error_size)
                       : rv;
}

static json_t *parameter_json(const Parameter *parameter) {
    json_t *object = json_object();
    nl_json_put(object, "name", &parameter->base, "name");
    if (parameter->has_default) {
        json_object_set_new(object, "default", json_string(parameter->default_value));
    }
    nl_json_put(object, "choices", &parameter->base, "choices");
    return object;
}

static void write_job_fields(json_t *object, const void *message) {
    const Job *job = message;
    Nodelink__V1__TaskSpec spec = *job->spec;
    if (job->n_parameters > 0) {
        json_t *parameters = json_array();
        for (size_t i = 0; i < job->n_parameters; i++) {
            json_array_append_new(parameters, parameter_json(job->parameters[i]));
        }
        json_object_set_new(object, "parameters", parameters);
        // A job with parameters is never written in the `script` form.
        spec.cmd = spec.n_argv > 0 ? nl_message_text(NULL) : spec.cmd;
    }
    if (!nl_job_has_steps(job)) {
        json_object_update_new(object, nl_json_spec(&spec, NL_SPEC_OF_JOB));
    }
    if (job->rollout != NULL) {
        nl_json_plan_put(object, job->rollout);
    }
}

static void add_job_schema(json_t *properties) {
    json_t *parameter = json_object(), *spec = nl_json_spec_schema(NL_SPEC_OF_JOB);
    for (const char *const *key = NL_JOB_CONFIRMATIONS; *key != NULL; key++) {
        add_schema(properties, *key, CONFIRMATION);
    }
    add_schema(parameter, "name", NL_SCHEMA_TEXT);
    add_schema(parameter, "default", NL_SCHEMA_TEXT_OR_NULL);
    json_object_set_new(parameter, "choices",
                        nl_json_schema(nl_message_member(TYPE(job_parameter), "choices")));
    json_object_set_new(
        properties, "parameters",
        json_pack("{s:s, s:o}", "type", "array", "items", nl_json_object_schema(parameter)));
    json_object_update(properties, json_object_get(spec, "properties"));
    nl_json_plan_schema(properties, true);
    json_decref(spec);
}

// ---- notification targets ----------------------------------------------------

static int parse_notify_target(Change *change, json_t *rest, char *error_text, size_t error_size) {
    const char *key;
    json_t *value;
    json_object_foreach(rest, key, value) {
        ProtobufCBinaryData *secret = strcmp(key, "url") == 0   ? &change->target->url
                                      : strcmp(key, "key") == 0 ? &change->target->key
                                                                : NULL;
        if (secret == NULL) {
            return nl_json_refuse(error_text, error_size, "unknown field '%.64s'", key);
        }
        if (!json_is_string(value)) {
            return nl_json_refuse(error_text, error_size, "%s: a string is needed", key);
        }
        secret->data = (uint8_t *)strdup(json_string_value(value));
        if (secret->data == NULL) {
            return NL_ENOMEM;
        }
        secret->len = strlen((const char *)secret->data);
    }
    return NL_OK;
}

static void add_target_schema(json_t *properties) {
    static const char SECRET[] = "{\"type\":\"string\",\"writeOnly\":true}";
    add_schema(properties, "url", SECRET);
    add_schema(properties, "key", SECRET);
}

// ---- roles and users ---------------------------------------------------------

static void sort_verbs(void *message) {
    Nodelink__V1__Role *role = message;
    nl_permissions_sort(role->verbs, role->n_verbs);
}

static int parse_role(Change *change, json_t *rest, char *error_text, size_t error_size) {
    int rv = parse_confirmation(&change->access->base, "all_hosts", rest, error_text, error_size);
    if (rv == NL_OK) {
        rv =
            parse_confirmation(&change->access->base, "all_commands", rest, error_text, error_size);
    }
    if (rv == NL_OK && json_object_size(rest) > 0) {
        return nl_json_refuse(error_text, error_size, "unknown field '%.64s'",
                              json_object_iter_key(json_object_iter(rest)));
    }
    return rv;
}

static void add_role_schema(json_t *properties) {
    add_schema(properties, "all_hosts", CONFIRMATION);
    add_schema(properties, "all_commands", CONFIRMATION);
    json_t *verbs = json_array();
    for (char *const *verb = NL_PERMISSIONS; *verb != NULL; verb++) {
        json_array_append_new(verbs, json_string(*verb));
    }
    json_object_set_new(json_object_get(json_object_get(properties, "verbs"), "items"), "enum",
                        verbs);
}

// Rejects `sso: true`. Setting a user ends its management by single sign-on, and that must not
// happen as a side effect of writing back a definition that was read.
static int parse_user(Change *change, json_t *rest, char *error_text, size_t error_size) {
    const char *key;
    json_t *value;
    (void)change;
    json_object_foreach(rest, key, value) {
        if (strcmp(key, "sso") != 0) {
            return nl_json_refuse(error_text, error_size, "unknown field '%.64s'", key);
        }
        if (!json_is_false(value)) {
            return nl_json_refuse(error_text, error_size,
                                  "sso: the roles of a single sign-on user follow the group "
                                  "mappings; change those, or remove this field to manage the user "
                                  "directly");
        }
    }
    return NL_OK;
}

static void add_user_schema(json_t *properties) {
    add_schema(properties, "sso", NL_SCHEMA_BOOL);
}

// ---- schedules ---------------------------------------------------------------

static int parse_schedule_field(Nodelink__V1__SetScheduleRequest *request, const char *key,
                                json_t *value, char *error_text, size_t error_size) {
    bool removed = strcmp(key, "owner_removed") == 0;
    if (removed && json_is_false(value)) {
        return NL_OK;
    }
    if (removed || strcmp(key, "owner") == 0) {
        if (request->owner == NULL) {
            request->owner = (void *)nl_message_new(TYPE(schedule_owner));
        }
        return request->owner != NULL
                   ? parse_member(&request->owner->base, removed ? "keep" : "user", key, value,
                                  error_text, error_size)
                   : NL_ENOMEM;
    }
    if (strcmp(key, "paused") == 0) {
        request->pause = json_is_true(value) ? NODELINK__V1__SCHEDULE_SET__PAUSE__PAUSE
                                             : NODELINK__V1__SCHEDULE_SET__PAUSE__RESUME;
        return json_is_boolean(value)
                   ? NL_OK
                   : nl_json_refuse(error_text, error_size, "paused: true or false is needed");
    }
    return nl_json_plan_take(request->schedule->plan, key, value, error_text, error_size);
}

static int parse_schedule(Change *change, json_t *rest, char *error_text, size_t error_size) {
    Nodelink__V1__Schedule *schedule = change->schedule->schedule;
    const char *key;
    json_t *value;
    schedule->plan = (void *)nl_message_new(TYPE(run_plan));
    int rv = schedule->plan != NULL ? NL_OK : NL_ENOMEM;
    json_object_foreach(rest, key, value) {
        rv = rv == NL_OK
                 ? parse_schedule_field(change->schedule, key, value, error_text, error_size)
                 : rv;
    }
    const Nodelink__V1__ScheduleOwner *owner = change->schedule->owner;
    if (rv == NL_OK && owner != NULL && owner->keep && owner->user[0] == '\0') {
        return nl_json_refuse(error_text, error_size,
                              "owner_removed: it needs the field owner; add that or delete it");
    }
    return rv == NL_OK && schedule->plan->spec == NULL
               ? nl_json_refuse(error_text, error_size,
                                "spec: the command to run is missing; put cmd, argv, script or job "
                                "inside spec")
               : rv;
}

static void write_schedule_fields(json_t *object, const void *message) {
    nl_json_plan_put(object, ((const Nodelink__V1__Schedule *)message)->plan);
}

static void add_schedule_schema(json_t *properties) {
    nl_json_plan_schema(properties, false);
    add_schema(properties, "owner", NL_SCHEMA_TEXT);
    add_schema(properties, "owner_removed", NL_SCHEMA_BOOL);
    add_schema(properties, "paused", NL_SCHEMA_BOOL);
}

// ---- the table ---------------------------------------------------------------

// clang-format off
#define NAME {"name", NULL, true}
#define REQUIRED(key) {(key), NULL, true}
#define OPTIONAL(key) {(key), NULL, false}

const struct nl_kind_info NL_KIND_INFO[NL_KINDS] = {
    [NL_KIND_GROUP] = {
        "group", "groups", "ListGroups", TYPE(list_groups_request), "groups",
        .message = TYPE(group_set),
        .set_path = "group.group", .remove_path = "group.group.name",
        .fields = FIELDS(NAME, REQUIRED("selection"), OPTIONAL("no_warn")),
        .read_only = KEYS("set_by", "warnings"),
    },
    [NL_KIND_JOB] = {
        "job", "jobs", "ListJobs", TYPE(list_jobs_request), "jobs",
        .message = TYPE(job_set),
        .set_path = "job.job", .remove_path = "job.job.name",
        .fields = FIELDS(NAME, OPTIONAL("about"), OPTIONAL("selection")),
        .read_only = KEYS("set_by", "warnings", "hosts_without_secrets"),
        .take = parse_job, .put = write_job_fields, .schema = add_job_schema,
    },
    [NL_KIND_TARGET] = {
        "target", "targets", "ListNotifyTargets", TYPE(list_notify_targets_request), "targets",
        .message = TYPE(notify_target), .in_record = "target",
        .set_path = "target.target", .remove_path = "remove_target.name",
        .fields = FIELDS(NAME, REQUIRED("kind"), OPTIONAL("job"), OPTIONAL("selection"),
                         OPTIONAL("ca"), OPTIONAL("watch_agents"), OPTIONAL("agent_labels"),
                         OPTIONAL("watch_nodes"), OPTIONAL("group_wait_ms")),
        .read_only = KEYS("set_by", "status"),
        .take = parse_notify_target, .schema = add_target_schema,
    },
    [NL_KIND_ROLE] = {
        "role", "roles", "ListAccess", TYPE(list_access_request), "roles",
        .message = TYPE(role),
        .set_path = "access.set_role", .remove_path = "access.remove_role",
        .fields = FIELDS(NAME, REQUIRED("verbs"), OPTIONAL("labels"), OPTIONAL("host_users"),
                         OPTIONAL("argv"), OPTIONAL("jobs"), OPTIONAL("forward_targets")),
        .take = parse_role, .normalize = sort_verbs, .schema = add_role_schema,
    },
    [NL_KIND_USER] = {
        "user", "users", "ListAccess", TYPE(list_access_request), "users",
        .message = TYPE(user),
        .set_path = "access.set_user", .remove_path = "access.remove_user",
        .fields = FIELDS(NAME, REQUIRED("roles")),
        .take = parse_user, .schema = add_user_schema,
    },
    [NL_KIND_MAPPING] = {
        "mapping", "mappings", "ListAccess", TYPE(list_access_request), "mappings",
        .message = TYPE(group_mapping),
        .set_path = "access.set_mapping", .remove_path = "access.set_mapping.group",
        .fields = FIELDS({"name", "group", true}, REQUIRED("roles")),
    },
    [NL_KIND_SCHEDULE] = {
        "schedule", "schedules", "ListSchedules", TYPE(list_schedules_request), "schedules",
        .message = TYPE(schedule), .in_record = "schedule",
        .set_path = "schedule.schedule", .remove_path = "remove_schedule.name",
        .fields = FIELDS(NAME, OPTIONAL("cron"), OPTIONAL("timezone"), OPTIONAL("every_ms"),
                         OPTIONAL("at_ms"), OPTIONAL("when"), REQUIRED("selection"),
                         OPTIONAL("missed"), OPTIONAL("overlap")),
        .read_only = KEYS("cmd", "next_ms", "last_run", "last_ms", "last_reason", "left_out",
                          "submitted_by", "health", "warning", "warnings", "hosts_without_secrets",
                          "host_states"),
        .take = parse_schedule, .put = write_schedule_fields, .schema = add_schedule_schema,
    },
};
// clang-format on
