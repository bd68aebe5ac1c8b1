// The JSON form of the objects that make up a cluster's configuration. The HTTP API and the files
// of `nodelink apply` share it. Any thread.
//
// A *definition* has the fields that people set. A *record* is the message that the kind's List
// method returns. Input may also have the read-only fields of a response; they are ignored.
#ifndef NODELINK_COMMON_JSON_DEFINITION_H
#define NODELINK_COMMON_JSON_DEFINITION_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>
#include <stdbool.h>

// An object refers only to kinds before its own.
enum nl_kind {
    NL_KIND_GROUP,
    NL_KIND_JOB,
    NL_KIND_TARGET,
    NL_KIND_ROLE,
    NL_KIND_USER,
    NL_KIND_MAPPING,
    NL_KIND_SCHEDULE,
    NL_KINDS,
};

// A field that has the same value in JSON and in the kind's message.
struct nl_kind_field {
    const char *key;     // NULL ends the table
    const char *member;  // NULL: as the key
    bool required;
};

struct nl_kind_info {
    const char *name;  // for messages: "role"
    const char *list;  // the key of a list of them: "roles"
    const char *list_method;
    const ProtobufCMessageDescriptor *list_request;
    const char *list_member;  // of the reply

    // The rest is for definition.c. Paths are names of members, separated by dots.
    const ProtobufCMessageDescriptor *message;
    const char *in_record;  // the member that holds the message; NULL: it is the record
    const char *set_path, *remove_path;  // in a ConfigChange: of the message, and of the name
    const struct nl_kind_field *fields;  // the first one is the name
    const char *const *read_only;
    // Optional, for what `fields` cannot describe. `take` gets an object of the remaining keys,
    // and without it they are refused. `normalize` gives the message its stored form.
    int (*take)(Nodelink__V1__ConfigChange *change, json_t *rest, char *error_text,
                size_t error_size);
    void (*normalize)(void *message);
    void (*put)(json_t *object, const void *message);
    void (*schema)(json_t *properties);
};
extern const struct nl_kind_info NL_KIND_INFO[NL_KINDS];

// Results are owned by the caller; NULL: no memory.

// The definition of a record, without the fields that have their default value. Two objects are the
// same if their definitions are equal (json_equal). Secrets are never included.
json_t *nl_definition(enum nl_kind kind, const ProtobufCMessage *record);
// Adds to a response what it lacks of the definition, and the kind's simple fields in any case.
// Returns `object`.
json_t *nl_definition_complete(enum nl_kind kind, const ProtobufCMessage *record, json_t *object);
// The records in the reply of the kind's List method; borrowed.
ProtobufCMessage *const *nl_definition_records(enum nl_kind kind, const ProtobufCMessage *reply,
                                               size_t *ret_n);
const char *nl_definition_name(enum nl_kind kind, const ProtobufCMessage *record);
// The record with this name in such a reply; or NULL. An e-mail address may differ in case.
const ProtobufCMessage *nl_definition_find(enum nl_kind kind, const ProtobufCMessage *reply,
                                           const char *name);
// Adds the read-only field `revision`, and returns `object`.
json_t *nl_definition_add_revision(const ProtobufCMessage *record, json_t *object);
json_t *nl_definition_schema(enum nl_kind kind);

// The change that creates or replaces the object. Free it with nl_change_free. NL_EINVAL with a
// message, which starts with the key that it is about if there is one; NL_ENOMEM.
int nl_definition_parse(enum nl_kind kind, json_t *object, Nodelink__V1__ConfigChange **ret,
                        char *error_text, size_t error_size);
// As nl_definition, for the result of nl_definition_parse.
json_t *nl_definition_of_change(enum nl_kind kind, const Nodelink__V1__ConfigChange *change);
// What a file needs to create a single sign-on user again (ChangeAccessRequest.restore_sso).
json_t *nl_definition_of_sso_user(const Nodelink__V1__User *user);
Nodelink__V1__ConfigChange *nl_definition_removal(enum nl_kind kind, const char *name);

// The request inside a change, and the method that takes it; borrowed. NULL: it has none.
const ProtobufCMessage *nl_change_request(const Nodelink__V1__ConfigChange *change,
                                          const char **ret_method);
// For a request that sets an object and owns its parts. `if_revision` may be NULL. NL_ENOMEM.
int nl_request_set_options(const ProtobufCMessage *request, bool dry_run, const char *if_revision);
// Of the reply to such a request; NULL from an older node.
const Nodelink__V1__EditReport *nl_reply_report(const ProtobufCMessage *reply);
void nl_change_free(Nodelink__V1__ConfigChange *change);  // wipes its secrets; NULL is allowed

#endif
