#include "server/http/definitions.h"

#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/config/value.h"
#include "common/json/changes.h"
#include "common/json/message.h"
#include "common/json/view.h"
#include "common/json/yaml_write.h"
#include "common/proto/messages.h"
#include "server/http/call.h"
#include "server/http/list.h"
#include "server/http/spec.h"

static enum nl_kind request_object_kind(const struct nl_http_request *request) {
    return (enum nl_kind)(nl_http_request_flags(request) >> NL_HTTP_KIND_SHIFT);
}

static const Nodelink__V1__ReplyHeader *reply_header(const ProtobufCMessage *reply) {
    return *(Nodelink__V1__ReplyHeader **)nl_message_field(reply, "header");
}

static void fail_not_found(struct nl_http_request *request) {
    nl_http_fail(request, 404, "NOT_FOUND", "", "no %s is called %s",
                 NL_KIND_INFO[request_object_kind(request)].name,
                 nl_http_request_param(request, 0));
}

// ---- list, show --------------------------------------------------------------

static json_t *render_record(const void *record, const void *reply) {
    const ProtobufCMessageDescriptor *type = ((const ProtobufCMessage *)record)->descriptor;
    (void)reply;
    if (type == &nodelink__v1__job_set__descriptor) {
        return nl_json_job(record);
    }
    if (type == &nodelink__v1__group_set__descriptor) {
        return nl_json_group(record);
    }
    enum nl_kind kind = 0;
    while (NL_KIND_INFO[kind].message != type) {
        kind++;
    }
    return nl_definition_complete(kind, record, json_object());
}

static void render_definition(struct nl_http_request *request, const ProtobufCMessage *reply) {
    enum nl_kind kind = request_object_kind(request);
    const ProtobufCMessage *found =
        nl_definition_find(kind, reply, nl_http_request_param(request, 0));
    if (found != NULL) {
        nl_http_reply_json(request, 200, reply_header(reply),
                           nl_definition_add_revision(found, render_record(found, reply)));
    } else {
        fail_not_found(request);
    }
}

// Without a name, responds with the list.
static void call_list_method(struct nl_http_request *request, struct nl_server *server,
                             const char *name) {
    const struct nl_kind_info *info = &NL_KIND_INFO[request_object_kind(request)];
    const struct nl_http_list list = {.method = info->list_method,
                                      .arrays = {{info->list_member, info->list, render_record}}};
    ProtobufCMessage *m = nl_message_new(info->list_request);
    if (m == NULL) {
        nl_http_no_memory(request);
        return;
    }
    char **filter = nl_message_field(m, "name");
    if (filter != NULL) {
        *filter = nl_message_text(name);
    }
    if (name == NULL) {
        nl_http_list(request, server, &list, m, NULL);
    } else {
        nl_http_read(request, server, info->list_method, m, NULL, render_definition);
    }
    free(m);
}

void nl_http_definitions_list(struct nl_http_request *request, void *user) {
    call_list_method(request, user, NULL);
}

void nl_http_definitions_show(struct nl_http_request *request, void *user) {
    call_list_method(request, user, nl_http_request_param(request, 0));
}

// ---- set, remove -------------------------------------------------------------

Nodelink__V1__ConfigChange *nl_http_definition_take(struct nl_http_request *request,
                                                    enum nl_kind kind) {
    Nodelink__V1__ConfigChange *change = NULL;
    char why[512] = "";
    size_t len = 0;
    const char *text = nl_http_request_body(request, &len);
    json_t *body = nl_http_body_parse(text, len, why, sizeof why);
    json_t *name = json_string(nl_http_request_param(request, 0));
    const json_t *given = json_object_get(body, "name");
    int rv = body == NULL ? NL_EINVAL
             : given != NULL && !json_equal(given, name)
                 ? nl_json_refuse(why, sizeof why, "name: it differs from the name in the path")
             : json_object_set(body, "name", name) != 0
                 ? NL_ENOMEM
                 : nl_definition_parse(kind, body, &change, why, sizeof why);
    json_decref(name);
    json_decref(body);
    nl_http_taken(request, rv, why);
    return change;
}

// Sends the change to ControlService. Takes ownership of `change`.
static void send_change(struct nl_http_request *request, struct nl_server *server,
                        Nodelink__V1__ConfigChange *change, nl_http_render render) {
    const char *method = NULL;
    const ProtobufCMessage *m = nl_change_request(change, &method);
    nl_http_call(request, server, method, m, render);
    nl_change_free(change);
}

// Returns the request's definition as a file for `nodelink apply`, or NULL if memory runs out.
static char *format_yaml(enum nl_kind kind, const Nodelink__V1__ConfigChange *change) {
    json_t *definition = nl_definition_of_change(kind, change);
    for (size_t i = 0; change->job != NULL && NL_JOB_CONFIRMATIONS[i] != NULL; i++) {
        nl_json_put(definition, NL_JOB_CONFIRMATIONS[i], &change->job->base,
                    NL_JOB_CONFIRMATIONS[i]);
    }
    json_t *document = json_pack("{s:[o]}", NL_KIND_INFO[kind].list, definition);
    char *text = document != NULL ? nl_yaml_write(document) : NULL;
    json_decref(document);
    return text;
}

void nl_http_definition_reply(struct nl_http_request *request, enum nl_kind kind,
                              const ProtobufCMessage *reply, json_t *object) {
    const char *yaml = nl_http_request_query(request, "yaml");
    object = nl_json_report(object, nl_reply_report(reply));
    bool wanted = yaml != NULL;
    if (yaml != NULL && yaml[0] != '\0') {
        nl_parse_bool(yaml, &wanted);  // nl_http_definition_options has checked it
    }
    if (wanted) {
        Nodelink__V1__ConfigChange *change = nl_http_definition_take(request, kind);
        if (change == NULL) {
            json_decref(object);
            return;
        }
        char *text = format_yaml(kind, change);
        json_object_set_new(object, "yaml", json_string(text));
        free(text);
        nl_change_free(change);
    }
    nl_http_reply_json(request, 200, reply_header(reply), object);
}

static void render_set_result(struct nl_http_request *request, const ProtobufCMessage *reply) {
    nl_http_definition_reply(request, request_object_kind(request), reply,
                             json_pack("{s:s}", "name", nl_http_request_param(request, 0)));
}

bool nl_http_definition_options(struct nl_http_request *request, const ProtobufCMessage *message) {
    const char *revision = NULL;
    protobuf_c_boolean *strict_field = nl_message_field(message, "strict");
    bool dry_run = false, strict = false, yaml = false;
    bool has_yaml = message->descriptor == &nodelink__v1__set_job_request__descriptor ||
                    message->descriptor == &nodelink__v1__set_schedule_request__descriptor;
    const struct nl_query yaml_param[] = {NL_QUERY("yaml", &yaml), {0}};
    const struct nl_query params[] = {NL_QUERY("dry-run", &dry_run),
                                      NL_QUERY("if-revision", &revision),
                                      NL_QUERY("strict", &strict),
                                      {0}};
    if (!nl_http_query_both(request, params, has_yaml ? yaml_param : NULL)) {
        return false;
    }
    if (strict_field != NULL) {
        *strict_field = strict;
    }
    if (revision != NULL && !nl_text_id_ok(revision)) {
        nl_http_refuse(request,
                       "if-revision: give the object's revision, or none for a new object");
        return false;
    }
    return nl_http_taken(request, nl_request_set_options(message, dry_run, revision), "");
}

void nl_http_definitions_set(struct nl_http_request *request, void *user) {
    Nodelink__V1__ConfigChange *change =
        nl_http_definition_take(request, request_object_kind(request));
    const char *method;
    if (change != NULL && nl_http_definition_options(request, nl_change_request(change, &method))) {
        send_change(request, user, change, render_set_result);
    } else {
        nl_change_free(change);
    }
}

static void render_remove_result(struct nl_http_request *request, const ProtobufCMessage *reply) {
    if (!nl_message_has(reply, "existed")) {
        fail_not_found(request);
        return;
    }
    json_t *object = json_pack("{s:s}", "name", nl_http_request_param(request, 0));
    nl_json_put(object, "stopped_schedules", reply, "stopped_schedules");
    nl_http_reply_json(request, 200, reply_header(reply), object);
}

void nl_http_definitions_remove(struct nl_http_request *request, void *user) {
    if (!nl_http_query(request, NULL)) {
        return;
    }
    Nodelink__V1__ConfigChange *change =
        nl_definition_removal(request_object_kind(request), nl_http_request_param(request, 0));
    if (change != NULL) {
        send_change(request, user, change, render_remove_result);
    } else {
        nl_http_no_memory(request);
    }
}
