#include "server/http/plan.h"

#include <string.h>

#include "common/base/err.h"
#include "common/json/message.h"
#include "common/json/plan.h"
#include "common/proto/messages.h"
#include "server/http/spec.h"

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

int nl_http_plan_parse(const char *text, size_t len, const struct nl_plan_body *body,
                       char *error_text, size_t error_size) {
    const char *key;
    json_t *value, *object = nl_http_body_parse(text, len, error_text, error_size);
    if (object == NULL) {
        return NL_EINVAL;
    }
    *body->ret_plan = (void *)nl_message_new(&nodelink__v1__run_plan__descriptor);
    int rv = *body->ret_plan != NULL ? NL_OK : NL_ENOMEM;
    json_object_foreach(object, key, value) {
        rv = rv == NL_OK ? parse_body_field(body, key, value, error_text, error_size) : rv;
    }
    if (rv == NL_OK && (*body->ret_plan)->spec == NULL) {
        rv = nl_json_refuse(error_text, error_size, "spec: the command to run is missing");
    }
    json_decref(object);
    return rv;
}
