#include "server/http/spec.h"

#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/json/message.h"
#include "common/proto/messages.h"
#include "common/proto/task_features.h"

#define SUBMIT (&nodelink__v1__submit_task_request__descriptor)
#define SPEC (&nodelink__v1__task_spec__descriptor)

// The request takes "id", and the fields of NL_TASK_FIELDS that have an API name.
static const ProtobufCFieldDescriptor *member_of(const struct nl_task_field *field) {
    return protobuf_c_message_descriptor_get_field_by_name(SPEC, field->name);
}

static const ProtobufCFieldDescriptor *id_member(void) {
    return protobuf_c_message_descriptor_get_field_by_name(SUBMIT, "task_id");
}

static bool has_field(enum nl_spec_kind kind, const struct nl_task_field *field) {
    bool left_out = kind == NL_SPEC_CHECK ? strncmp(field->name, "job", strlen("job")) == 0
                                          : strcmp(field->name, "agent_id") == 0;
    return field->api_name != NULL && (kind == NL_SPEC_SUBMIT || !left_out);
}

static int take_field(Nodelink__V1__SubmitTaskRequest *request, enum nl_spec_kind kind,
                      const char *key, json_t *value, char *error_text, size_t error_size) {
    if (kind == NL_SPEC_SUBMIT && strcmp(key, "id") == 0) {
        return nl_json_take(&request->base, id_member(), key, value, error_text, error_size);
    }
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (has_field(kind, f) && strcmp(key, f->api_name) == 0) {
            return nl_json_take(&request->spec->base, member_of(f), key, value, error_text,
                                error_size);
        }
    }
    snprintf(error_text, error_size, "unknown field '%.64s'", key);
    return NL_EINVAL;
}

static int take_body(Nodelink__V1__SubmitTaskRequest *request, enum nl_spec_kind kind, json_t *body,
                     char *error_text, size_t error_size) {
    const char *key;
    json_t *value;
    request->spec = (void *)nl_message_new(SPEC);
    if (request->spec == NULL) {
        return NL_ENOMEM;
    }
    json_object_foreach(body, key, value) {
        int rv = take_field(request, kind, key, value, error_text, error_size);
        if (rv != NL_OK) {
            return rv;
        }
    }
    if (kind != NL_SPEC_OF_RUN && request->spec->agent_id[0] == '\0') {
        snprintf(error_text, error_size, "agent is missing");
        return NL_EINVAL;
    }
    return NL_OK;
}

json_t *nl_http_body_parse(const char *text, size_t len, char *error_text, size_t error_size) {
    json_error_t error;
    size_t mark = len >= 3 && memcmp(text, "\xef\xbb\xbf", 3) == 0 ? 3 : 0;  // as Windows saves it
    json_t *body = json_loadb(text + mark, len - mark, JSON_REJECT_DUPLICATES, &error);
    if (json_is_object(body)) {
        return body;
    }
    if (body != NULL) {
        snprintf(error_text, error_size, "the body is not a JSON object");
    } else {
        snprintf(error_text, error_size, "the body is not JSON: line %d, column %d: %.100s",
                 error.line, error.column, error.text);
    }
    json_decref(body);
    return NULL;
}

static int take_request(json_t *body, enum nl_spec_kind kind, Nodelink__V1__SubmitTaskRequest **ret,
                        char *error_text, size_t error_size) {
    Nodelink__V1__SubmitTaskRequest *request = (void *)nl_message_new(SUBMIT);
    int rv = request != NULL ? take_body(request, kind, body, error_text, error_size) : NL_ENOMEM;
    if (rv != NL_OK && request != NULL) {
        protobuf_c_message_free_unpacked(&request->base, NULL);
    }
    *ret = rv == NL_OK ? request : NULL;
    return rv;
}

int nl_http_spec_parse(const char *text, size_t len, Nodelink__V1__SubmitTaskRequest **ret,
                       char *error_text, size_t error_size) {
    *ret = NULL;
    json_t *body = nl_http_body_parse(text, len, error_text, error_size);
    if (body == NULL) {
        return NL_EINVAL;
    }
    int rv = take_request(body, NL_SPEC_SUBMIT, ret, error_text, error_size);
    json_decref(body);
    return rv;
}

int nl_http_spec_take(json_t *object, enum nl_spec_kind kind, Nodelink__V1__TaskSpec **ret,
                      char *error_text, size_t error_size) {
    Nodelink__V1__SubmitTaskRequest *request;
    if (!json_is_object(object)) {
        snprintf(error_text, error_size, "an object is needed");
        return NL_EINVAL;
    }
    int rv = take_request(object, kind, &request, error_text, error_size);
    if (rv == NL_OK) {
        *ret = request->spec;
        request->spec = NULL;
        protobuf_c_message_free_unpacked(&request->base, NULL);
    }
    return rv;
}

json_t *nl_http_spec_schema(enum nl_spec_kind kind) {
    json_t *properties = json_object();
    if (kind == NL_SPEC_SUBMIT) {
        json_object_set_new(properties, "id", nl_json_schema(id_member()));
    }
    for (const struct nl_task_field *f = NL_TASK_FIELDS; f->name != NULL; f++) {
        if (has_field(kind, f)) {
            json_object_set_new(properties, f->api_name, nl_json_schema(member_of(f)));
        }
    }
    json_object_set_new(json_object_get(properties, "agent"), "minLength", json_integer(1));
    json_object_set_new(json_object_get(json_object_get(properties, "env"), "items"), "pattern",
                        json_string("^[^=]+="));
    json_t *required = json_array();
    if (kind != NL_SPEC_OF_RUN) {
        json_array_append_new(required, json_string("agent"));
    }
    return json_pack("{s:s, s:o, s:o, s:b}", "type", "object", "properties", properties, "required",
                     required, "additionalProperties", 0);
}
