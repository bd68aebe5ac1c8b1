#include "common/json/definition.h"

#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/json/message.h"
#include "common/json/plan.h"
#include "common/proto/messages.h"
#include "common/proto/plan.h"
#include "common/proto/revision.h"
#include "common/proto/users.h"

typedef Nodelink__V1__ConfigChange Change;

// The HTTP API adds these keys to the response for every kind of object.
static const char *const HEADER[] = {"index", "term", "node", "stale", "revision", NULL};

// ---- paths -------------------------------------------------------------------

// Returns the field named by the first part of a dotted path, and advances *path past that part.
static const ProtobufCFieldDescriptor *next_path_field(const ProtobufCMessage *message,
                                                       const char **path) {
    char name[32];
    size_t len = strcspn(*path, ".");
    snprintf(name, sizeof name, "%.*s", (int)len, *path);
    *path += len + ((*path)[len] == '.');
    return nl_message_member(message->descriptor, name);
}

static const void *follow_path(const ProtobufCMessage *message, const char *path) {
    while (message != NULL && path != NULL && *path != '\0') {
        const ProtobufCFieldDescriptor *field = next_path_field(message, &path);
        message = *(ProtobufCMessage *const *)(const void *)((const char *)message + field->offset);
    }
    return message;
}

// Creates the nested messages that the dotted `path` names in a new ConfigChange, and returns the
// innermost one. If the path ends with a string field, sets that field to `text`. Returns NULL if
// out of memory.
static ProtobufCMessage *create_messages_on_path(Change *change, const char *path,
                                                 const char *text) {
    ProtobufCMessage *message = change != NULL ? &change->base : NULL;
    while (message != NULL && *path != '\0') {
        const ProtobufCFieldDescriptor *field = next_path_field(message, &path);
        void *at = (char *)message + field->offset;
        if (field->type == PROTOBUF_C_TYPE_STRING) {
            *(char **)at = strdup(text);
            return *(char **)at != NULL ? message : NULL;
        }
        message = nl_message_new(field->descriptor);
        *(ProtobufCMessage **)at = message;
    }
    return message;
}

static const char *member_name(const struct nl_kind_field *field) {
    return field->member != NULL ? field->member : field->key;
}

// ---- to JSON -----------------------------------------------------------------

static json_t *message_json(const struct nl_kind_info *info, const ProtobufCMessage *message) {
    json_t *object = json_object();
    for (const struct nl_kind_field *f = info->fields; f->key != NULL; f++) {
        nl_json_put(object, f->key, message, member_name(f));
    }
    if (info->put != NULL) {
        info->put(object, message);
    }
    return object;
}

// Adds the schedule's owner and pause state. A schedule that is only on hold is not written as
// paused, because no user chose to pause it.
static void put_schedule_state(json_t *object, const Nodelink__V1__ScheduleRecord *record) {
    nl_json_put(object, "owner", &record->schedule->plan->spec->base, "submitted_by");
    nl_json_put(object, "owner_removed", &record->base, "owner_removed");
    if (!record->held || record->paused_after_hold) {
        nl_json_put(object, "paused", &record->base, "paused");
    }
}

json_t *nl_definition(enum nl_kind kind, const ProtobufCMessage *record) {
    const struct nl_kind_info *info = &NL_KIND_INFO[kind];
    json_t *object = message_json(info, follow_path(record, info->in_record));
    if (kind == NL_KIND_SCHEDULE) {
        put_schedule_state(object, (const void *)record);
    } else if (kind == NL_KIND_USER) {
        nl_json_put(object, "sso", record, "sso");
    }
    return object;
}

json_t *nl_definition_shown(const Nodelink__V1__ScheduleRecord *record) {
    json_t *object = nl_definition(NL_KIND_SCHEDULE, &record->base);
    struct nl_plan_copy copy;
    nl_plan_copy(record->schedule->plan, &copy);
    // The defaults of a job's schedule depend on the job's current rules.
    if (record->schedule->deferred_defaults && copy.spec.job[0] == '\0') {
        nl_plan_complete(&copy.plan);
        nl_json_plan_put(object, &copy.plan);
    }
    return object;
}

json_t *nl_definition_of_sso_user(const Nodelink__V1__User *user) {
    json_t *object = json_pack("{s:s, s:[]}", "name", user->name, "sso_groups");
    nl_json_put(object, "sso_groups", &user->base, "sso_groups");
    nl_json_put(object, "identity", &user->base, "identity");
    return object;
}

json_t *nl_definition_of_change(enum nl_kind kind, const Change *change) {
    const struct nl_kind_info *info = &NL_KIND_INFO[kind];
    if (change->access != NULL && change->access->restore_sso) {
        return nl_definition_of_sso_user(change->access->set_user);
    }
    json_t *object = message_json(info, follow_path(&change->base, info->set_path));
    const Nodelink__V1__SetScheduleRequest *request = change->schedule;
    if (request != NULL && request->owner != NULL) {
        nl_json_put(object, "owner", &request->owner->base, "user");
        nl_json_put(object, "owner_removed", &request->owner->base, "keep");
    }
    if (request != NULL && request->pause == NODELINK__V1__SCHEDULE_SET__PAUSE__PAUSE) {
        json_object_set_new(object, "paused", json_true());
    }
    return object;
}

json_t *nl_definition_complete(enum nl_kind kind, const ProtobufCMessage *record, json_t *object) {
    const struct nl_kind_info *info = &NL_KIND_INFO[kind];
    const ProtobufCMessage *message = follow_path(record, info->in_record);
    for (const struct nl_kind_field *f = info->fields; f->key != NULL; f++) {
        json_object_set_new(
            object, f->key,
            nl_json_value(message, nl_message_member(info->message, member_name(f))));
    }
    json_t *definition = kind == NL_KIND_SCHEDULE ? nl_definition_shown((const void *)record)
                                                  : nl_definition(kind, record);
    if (json_object_get(object, "argv") != NULL) {
        json_object_del(definition, "script");  // `script` would repeat the command in another form
    }
    json_object_update_missing(object, definition);
    json_decref(definition);
    if (kind == NL_KIND_SCHEDULE && json_object_get(object, "owner") == NULL) {
        json_object_set_new(object, "owner", json_string(""));
    }
    return object;
}

ProtobufCMessage *const *nl_definition_records(enum nl_kind kind, const ProtobufCMessage *reply,
                                               size_t *ret_n) {
    const char *list = NL_KIND_INFO[kind].list_member;
    return nl_message_values(reply, nl_message_member(reply->descriptor, list), ret_n);
}

const char *nl_definition_name(enum nl_kind kind, const ProtobufCMessage *record) {
    const struct nl_kind_info *info = &NL_KIND_INFO[kind];
    const ProtobufCMessage *message = follow_path(record, info->in_record);
    return *(char **)nl_message_field(message, member_name(info->fields));
}

const ProtobufCMessage *nl_definition_find(enum nl_kind kind, const ProtobufCMessage *reply,
                                           const char *wanted) {
    size_t n = 0;
    ProtobufCMessage *const *records = nl_definition_records(kind, reply, &n);
    const ProtobufCMessage *found = NULL;
    for (size_t i = 0; i < n; i++) {
        const char *name = nl_definition_name(kind, records[i]);
        if (strcmp(name, wanted) == 0 ||
            (found == NULL && kind == NL_KIND_USER && nl_user_names_match(name, wanted))) {
            found = records[i];
        }
    }
    return found;
}

json_t *nl_definition_add_revision(const ProtobufCMessage *record, json_t *object) {
    char revision[NL_REVISION_SIZE];
    nl_revision(record, revision);
    json_object_set_new(object, "revision", json_string(revision));
    return object;
}

static void add_read_only(json_t *properties, const char *const *keys) {
    for (; keys != NULL && *keys != NULL; keys++) {
        json_object_set_new(properties, *keys, json_pack("{s:b}", "readOnly", 1));
    }
}

json_t *nl_definition_schema(enum nl_kind kind) {
    const struct nl_kind_info *info = &NL_KIND_INFO[kind];
    json_t *properties = json_object();
    for (const struct nl_kind_field *f = info->fields; f->key != NULL; f++) {
        json_object_set_new(properties, f->key,
                            nl_json_schema(nl_message_member(info->message, member_name(f))));
    }
    if (info->schema != NULL) {
        info->schema(properties);
    }
    add_read_only(properties, info->read_only);
    add_read_only(properties, HEADER);
    return nl_json_object_schema(properties);
}

// ---- from JSON ---------------------------------------------------------------

static void drop_keys(json_t *object, const char *const *keys) {
    for (; keys != NULL && *keys != NULL; keys++) {
        json_object_del(object, *keys);
    }
}

// Sets the kind's simple fields in `message`, and removes their keys from `rest`.
static int parse_simple_fields(const struct nl_kind_info *info, ProtobufCMessage *message,
                               json_t *rest, char *error_text, size_t error_size) {
    int rv = NL_OK;
    for (const struct nl_kind_field *f = info->fields; rv == NL_OK && f->key != NULL; f++) {
        json_t *value = json_object_get(rest, f->key);
        if (value != NULL) {
            rv = nl_json_take(message, nl_message_member(info->message, member_name(f)), f->key,
                              value, error_text, error_size);
            json_object_del(rest, f->key);
        }
    }
    return rv;
}

static int parse_all_fields(const struct nl_kind_info *info, Change *change,
                            ProtobufCMessage *message, json_t *rest, char *error_text,
                            size_t error_size) {
    drop_keys(rest, HEADER);
    drop_keys(rest, info->read_only);
    int rv = parse_simple_fields(info, message, rest, error_text, error_size);
    if (rv == NL_OK && info->take != NULL) {
        rv = info->take(change, rest, error_text, error_size);
    } else if (rv == NL_OK && json_object_size(rest) > 0) {
        rv = nl_json_refuse(error_text, error_size, "unknown field '%.64s'",
                            json_object_iter_key(json_object_iter(rest)));
    }
    // Reject empty required fields, because for some kinds the cluster reads an empty field as a
    // request to remove the object.
    for (const struct nl_kind_field *f = info->fields; rv == NL_OK && f->key != NULL; f++) {
        if (f->required && !nl_message_has(message, member_name(f))) {
            rv = nl_json_refuse(error_text, error_size, "%s is missing or empty", f->key);
        }
    }
    if (rv == NL_OK && info->normalize != NULL) {
        info->normalize(message);
    }
    return rv;
}

int nl_definition_parse(enum nl_kind kind, json_t *object, Change **ret, char *error_text,
                        size_t error_size) {
    const struct nl_kind_info *info = &NL_KIND_INFO[kind];
    *ret = NULL;
    if (!json_is_object(object)) {
        return nl_json_refuse(error_text, error_size, "an object is needed");
    }
    Change *change = (void *)nl_message_new(&nodelink__v1__config_change__descriptor);
    ProtobufCMessage *message = create_messages_on_path(change, info->set_path, "");
    json_t *rest = json_copy(object);
    int rv = message != NULL && rest != NULL
                 ? parse_all_fields(info, change, message, rest, error_text, error_size)
                 : NL_ENOMEM;
    json_decref(rest);
    if (rv != NL_OK) {
        nl_change_free(change);
        return rv;
    }
    if (change->job != NULL) {
        change->job->client_version = NL_PLAN_STEPS_VERSION;
    }
    if (change->schedule != NULL) {
        change->schedule->client_version = NL_PLAN_STEPS_VERSION;
    }
    *ret = change;
    return NL_OK;
}

// ---- changes -----------------------------------------------------------------

Change *nl_definition_removal(enum nl_kind kind, const char *name) {
    Change *change = (void *)nl_message_new(&nodelink__v1__config_change__descriptor);
    if (create_messages_on_path(change, NL_KIND_INFO[kind].remove_path, name) == NULL) {
        nl_change_free(change);
        return NULL;
    }
    if (change->remove_schedule != NULL) {
        change->remove_schedule->verb = NODELINK__V1__SCHEDULE_CHANGE__VERB__REMOVE;
    }
    if (change->remove_target != NULL) {
        change->remove_target->verb = NODELINK__V1__NOTIFY_TARGET_CHANGE__VERB__REMOVE;
    }
    return change;
}

bool nl_change_of_request(const ProtobufCMessage *request, Change *ret) {
    const ProtobufCMessageDescriptor *type = request->descriptor;
    void *wrapped = (void *)(uintptr_t)request;
    nodelink__v1__config_change__init(ret);
    if (type == &nodelink__v1__set_group_request__descriptor) {
        ret->group = wrapped;
    } else if (type == &nodelink__v1__set_job_request__descriptor) {
        ret->job = wrapped;
    } else if (type == &nodelink__v1__set_schedule_request__descriptor) {
        ret->schedule = wrapped;
    } else if (type == &nodelink__v1__change_access_request__descriptor) {
        ret->access = wrapped;
    } else {
        return false;
    }
    return true;
}

const ProtobufCMessage *nl_change_request(const Change *change, const char **ret_method) {
    static const char *const METHODS[][2] = {
        {"group", "SetGroup"},
        {"job", "SetJob"},
        {"access", "ChangeAccess"},
        {"schedule", "SetExtendedSchedule"},
        {"remove_schedule", "ChangeSchedule"},
        {"target", "SetNotifyTarget"},
        {"remove_target", "ChangeNotifyTarget"},
    };
    for (size_t i = 0; i < sizeof METHODS / sizeof *METHODS; i++) {
        const ProtobufCMessage *request = follow_path(&change->base, METHODS[i][0]);
        if (request != NULL) {
            *ret_method = METHODS[i][1];
            return request;
        }
    }
    return NULL;
}

int nl_request_set_options(const ProtobufCMessage *request, bool dry_run, const char *if_revision) {
    *(protobuf_c_boolean *)nl_message_field(request, "dry_run") = dry_run;
    if (if_revision == NULL) {
        return NL_OK;
    }
    char **revision = nl_message_field(request, "if_revision");
    *revision = strdup(if_revision);
    return *revision != NULL ? NL_OK : NL_ENOMEM;
}

const Nodelink__V1__EditReport *nl_reply_report(const ProtobufCMessage *reply) {
    return *(Nodelink__V1__EditReport **)nl_message_field(reply, "report");
}

static void wipe_secret(ProtobufCBinaryData *secret) {
    if (secret->len > 0) {
        explicit_bzero(secret->data, secret->len);
    }
}

void nl_change_free(Change *change) {
    if (change != NULL && change->target != NULL) {
        wipe_secret(&change->target->url);
        wipe_secret(&change->target->key);
    }
    if (change != NULL) {
        protobuf_c_message_free_unpacked(&change->base, NULL);
    }
}
