// Converts protocol messages from and to JSON using their descriptors. Fields have the same name in
// both. An enum value is its lower-case name without the common prefix. Labels are an object.
//
// Any thread.
#ifndef NODELINK_COMMON_JSON_MESSAGE_H
#define NODELINK_COMMON_JSON_MESSAGE_H

#include <jansson.h>
#include <protobuf-c/protobuf-c.h>
#include <stddef.h>

// Sets one field of a message that was created with nl_message_new. Call this once per field.
// Returns NL_OK, NL_ENOMEM, or NL_EINVAL with a message that starts with `name`. Values set before
// an error are kept.
int nl_json_take(ProtobufCMessage *message, const ProtobufCFieldDescriptor *field, const char *name,
                 json_t *value, char *error_text, size_t error_size);

// Converts a field to JSON. This is the reverse of nl_json_take, for all types but bytes. The
// caller owns the result, which is NULL for an absent message or if out of memory. Inside a
// message, fields that have their default value are omitted.
json_t *nl_json_value(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *field);
// Sets `key` to the value of the field called `member`, unless that has its default value.
void nl_json_put(json_t *object, const char *key, const ProtobufCMessage *message,
                 const char *member);

// Returns the JSON schema of what nl_json_take accepts. Owned by the caller; NULL: no memory.
json_t *nl_json_schema(const ProtobufCFieldDescriptor *field);
// Returns the schema of an object with exactly these properties, and takes ownership of them.
json_t *nl_json_object_schema(json_t *properties);

// Writes an error message to `error_text` and returns NL_EINVAL.
int nl_json_refuse(char *error_text, size_t error_size, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));

#endif
