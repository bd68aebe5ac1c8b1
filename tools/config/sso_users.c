#include "tools/config/sso_users.h"

#include <string.h>

#include "common/base/err.h"
#include "common/json/message.h"
#include "common/proto/messages.h"

static const ProtobufCFieldDescriptor *find_user_field(const char *name) {
    return protobuf_c_message_descriptor_get_field_by_name(&nodelink__v1__user__descriptor, name);
}

void nl_sso_user_schema(json_t *properties) {
    json_object_set_new(properties, "sso_groups", nl_json_schema(find_user_field("sso_groups")));
    json_object_set_new(properties, "identity", nl_json_schema(find_user_field("identity")));
}

bool nl_is_sso_user_definition(enum nl_kind kind, const json_t *object) {
    return kind == NL_KIND_USER && json_object_get(object, "sso_groups") != NULL;
}

bool nl_is_sso_user_change(const Nodelink__V1__ConfigChange *change) {
    return change->access != NULL && change->access->restore_sso;
}

static int parse_user_fields(Nodelink__V1__User *user, json_t *object, char *error_text,
                             size_t error_size) {
    const char *key;
    json_t *value;
    json_object_foreach(object, key, value) {
        if (strcmp(key, "name") != 0 && strcmp(key, "sso_groups") != 0 &&
            strcmp(key, "identity") != 0) {
            return nl_json_refuse(error_text, error_size,
                                  "%.64s cannot be combined with sso_groups; remove one of them",
                                  key);
        }
        int rv =
            nl_json_take(&user->base, find_user_field(key), key, value, error_text, error_size);
        if (rv != NL_OK) {
            return rv;
        }
    }
    return user->name[0] != '\0'
               ? NL_OK
               : nl_json_refuse(error_text, error_size, "name is missing or empty");
}

int nl_sso_user_parse(json_t *object, Nodelink__V1__ConfigChange **ret, char *error_text,
                      size_t error_size) {
    Nodelink__V1__ConfigChange *change =
        (void *)nl_message_new(&nodelink__v1__config_change__descriptor);
    int rv = NL_ENOMEM;
    if (change != NULL) {
        change->access = (void *)nl_message_new(&nodelink__v1__change_access_request__descriptor);
    }
    if (change != NULL && change->access != NULL) {
        change->access->restore_sso = true;
        change->access->set_user = (void *)nl_message_new(&nodelink__v1__user__descriptor);
        if (change->access->set_user != NULL) {
            rv = parse_user_fields(change->access->set_user, object, error_text, error_size);
        }
    }
    if (rv != NL_OK) {
        nl_change_free(change);
    }
    *ret = rv == NL_OK ? change : NULL;
    return rv;
}
