#include "server/http/spec.h"

#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/json/message.h"
#include "common/json/plan.h"
#include "common/json/spec.h"
#include "common/proto/messages.h"

#define SUBMIT (&nodelink__v1__submit_task_request__descriptor)

static const ProtobufCFieldDescriptor *task_id_field(void) {
    return protobuf_c_message_descriptor_get_field_by_name(SUBMIT, "task_id");
}

json_t *nl_http_body_parse(const char *text, size_t len, char *error_text, size_t error_size) {
    json_error_t error;
    // Skip a UTF-8 byte order mark, which Windows editors add.
    size_t mark = len >= 3 && memcmp(text, "\xef\xbb\xbf", 3) == 0 ? 3 : 0;
    json_t *body = json_loadb(text + mark, len - mark, JSON_REJECT_DUPLICATES, &error);
    if (json_is_object(body)) {
        return body;
    }
    if (body != NULL) {
        snprintf(error_text, error_size, "the body is not a JSON object");
    } else {
        nl_text_format(error_text, error_size, "the body is not JSON: line %d, column %d: %.100s",
                       error.line, error.column, error.text);
    }
    json_decref(body);
    return NULL;
}

json_t *nl_http_fields_parse(const char *text, size_t len, char *error_text, size_t error_size) {
    json_t *body = nl_http_body_parse(text, len, error_text, error_size);
    if (body != NULL && nl_json_refuse_empty("", body, error_text, error_size) != NL_OK) {
        json_decref(body);
        return NULL;
    }
    return body;
}

// Fills in the request from the body, which holds "id" and the fields of a task spec.
static int parse_submit_body(Nodelink__V1__SubmitTaskRequest *request, json_t *body,
                             char *error_text, size_t error_size) {
    json_t *id = json_object_get(body, "id");
    int rv = id != NULL
                 ? nl_json_take(&request->base, task_id_field(), "id", id, error_text, error_size)
                 : NL_OK;
    json_object_del(body, "id");
    return rv == NL_OK
               ? nl_json_spec_take(body, NL_SPEC_SUBMIT, &request->spec, error_text, error_size)
               : rv;
}

int nl_http_spec_parse(json_t *body, Nodelink__V1__SubmitTaskRequest **ret, char *error_text,
                       size_t error_size) {
    Nodelink__V1__SubmitTaskRequest *request = (void *)nl_message_new(SUBMIT);
    int rv = request != NULL ? parse_submit_body(request, body, error_text, error_size) : NL_ENOMEM;
    if (rv != NL_OK && request != NULL) {
        protobuf_c_message_free_unpacked(&request->base, NULL);
    }
    *ret = rv == NL_OK ? request : NULL;
    return rv;
}

json_t *nl_http_submit_schema(void) {
    json_t *schema = nl_json_spec_schema(NL_SPEC_SUBMIT);
    json_object_set_new(json_object_get(schema, "properties"), "id",
                        nl_json_schema(task_id_field()));
    return schema;
}

// ---- runs ------------------------------------------------------------------

static int parse_body_field(const struct nl_plan_body *body, const char *key, json_t *value,
                            char *error_text, size_t error_size) {
    for (size_t i = 0; body->fields[i][0] != NULL; i++) {
        if (strcmp(key, body->fields[i][0]) == 0) {
            const ProtobufCFieldDescriptor *field = protobuf_c_message_descriptor_get_field_by_name(
                body->message->descriptor, body->fields[i][1]);
            return nl_json_take(body->message, field, key, value, error_text, error_size);
        }
    }
    return nl_json_plan_take(*body->ret_plan, key, value, error_text, error_size);
}

int nl_http_plan_parse(json_t *object, const struct nl_plan_body *body, char *error_text,
                       size_t error_size) {
    const char *key;
    json_t *value;
    *body->ret_plan = (void *)nl_message_new(&nodelink__v1__run_plan__descriptor);
    int rv = *body->ret_plan != NULL ? NL_OK : NL_ENOMEM;
    json_object_foreach(object, key, value) {
        rv = rv == NL_OK ? parse_body_field(body, key, value, error_text, error_size) : rv;
    }
    if (rv == NL_OK && (*body->ret_plan)->spec == NULL) {
        rv = nl_json_refuse(error_text, error_size, "spec: the command to run is missing");
    }
    return rv;
}
