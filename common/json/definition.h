// The JSON form of the objects that make up a cluster's configuration. The HTTP API and the files
// of `nodelink apply` share it. Any thread.
//
// A *definition* has the fields that people set. A *record* is the message that the kind's List
// method returns. Input may also have the read-only fields of a response; they are ignored.
#ifndef NODELINK_COMMON_JSON_DEFINITION_H
#define NODELINK_COMMON_JSON_DEFINITION_H

#include <jansson.h>
#include <nodelink/v1/control.pb-c.h>

// The kinds of configuration objects. An object refers only to kinds that are listed before its
// own.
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
    const char *member;  // the protobuf field's name; NULL: same as `key`
    bool required;
};

struct nl_kind_info {
    const char *name;  // for messages: "role"
    const char *list;  // the JSON key for a list of these objects: "roles"
    const char *list_method;
    const ProtobufCMessageDescriptor *list_request;
    const char *list_member;  // the field of the List reply that holds the records

    // The rest is for definition.c. Paths are names of members, separated by dots.
    const ProtobufCMessageDescriptor *message;
    // The record's field that holds the message; NULL: the record is the message.
    const char *in_record;
    // Paths in a ConfigChange to the message to set, and to the name to remove.
    const char *set_path, *remove_path;
    const struct nl_kind_field *fields;  // the first one is the name
    const char *const *read_only;
    // Optional hooks for what `fields` cannot describe. `take` parses an object with the remaining
    // keys, which are rejected if there is no `take`. `normalize` converts the message to its
    // stored form.
    int (*take)(Nodelink__V1__ConfigChange *change, json_t *rest, char *error_text,
                size_t error_size);
    void (*normalize)(void *message);
    void (*put)(json_t *object, const void *message);
    void (*schema)(json_t *properties);
};
extern const struct nl_kind_info NL_KIND_INFO[NL_KINDS];
// The keys that confirm the removal of a job's restriction. NULL ends the list.
extern const char *const NL_JOB_CONFIRMATIONS[];

// The caller owns the JSON values that the functions below return. NULL means out of memory.

// The definition of a record, without the fields that have their default value. Two objects are the
// same if their definitions are equal (json_equal). Secrets are never included.
json_t *nl_definition(enum nl_kind kind, const ProtobufCMessage *record);
// A schedule's definition with the defaults that its runs get. Sending it back changes nothing.
json_t *nl_definition_shown(const Nodelink__V1__ScheduleRecord *record);
// Adds the missing fields of the definition to the response `object`, and returns `object`. The
// kind's simple fields are always added.
json_t *nl_definition_complete(enum nl_kind kind, const ProtobufCMessage *record, json_t *object);
// The records in the reply of the kind's List method; borrowed.
ProtobufCMessage *const *nl_definition_records(enum nl_kind kind, const ProtobufCMessage *reply,
                                               size_t *ret_n);
const char *nl_definition_name(enum nl_kind kind, const ProtobufCMessage *record);
// Returns the record with this name in a List reply, or NULL. An e-mail address may differ in case.
const ProtobufCMessage *nl_definition_find(enum nl_kind kind, const ProtobufCMessage *reply,
                                           const char *name);
// Adds the read-only field `revision`, and returns `object`.
json_t *nl_definition_add_revision(const ProtobufCMessage *record, json_t *object);
json_t *nl_definition_schema(enum nl_kind kind);

// Parses a definition into the change that creates or replaces the object. Free it with
// nl_change_free. Returns NL_ENOMEM, or NL_EINVAL with a message that starts with the offending
// key, if there is one.
int nl_definition_parse(enum nl_kind kind, json_t *object, Nodelink__V1__ConfigChange **ret,
                        char *error_text, size_t error_size);
// As nl_definition, for the result of nl_definition_parse.
json_t *nl_definition_of_change(enum nl_kind kind, const Nodelink__V1__ConfigChange *change);
// Returns the definition that a file needs to recreate a single sign-on user
// (ChangeAccessRequest.restore_sso).
json_t *nl_definition_of_sso_user(const Nodelink__V1__User *user);
Nodelink__V1__ConfigChange *nl_definition_removal(enum nl_kind kind, const char *name);

// Makes a change that borrows a request for a group, job, schedule or access record. Returns false
// for any other request.
bool nl_change_of_request(const ProtobufCMessage *request, Nodelink__V1__ConfigChange *ret);
// Returns the request inside a change (borrowed) and the method that accepts it, or NULL if the
// change has no request.
const ProtobufCMessage *nl_change_request(const Nodelink__V1__ConfigChange *change,
                                          const char **ret_method);
// Sets the dry-run and revision options of a request that sets an object. The request must own its
// parts. `if_revision` may be NULL. May return NL_ENOMEM.
int nl_request_set_options(const ProtobufCMessage *request, bool dry_run, const char *if_revision);
// Returns the edit report in the reply to a request that sets an object. NULL: it has none.
const Nodelink__V1__EditReport *nl_reply_report(const ProtobufCMessage *reply);
void nl_change_free(Nodelink__V1__ConfigChange *change);  // wipes its secrets; NULL is allowed

#endif
