// Messages of the protocol from JSON, by their descriptors. A field has the same name in both. The
// value of an enumeration is its name in small letters, without what all its names begin with.
// Labels are an object.
//
// Any thread.
#ifndef NODELINK_COMMON_JSON_MESSAGE_H
#define NODELINK_COMMON_JSON_MESSAGE_H

#include <jansson.h>
#include <protobuf-c/protobuf-c.h>
#include <stddef.h>

// Sets a field of a message of nl_message_new, once. `name` is what the sentence about a wrong
// value begins with. NL_OK; NL_EINVAL with that sentence; NL_ENOMEM. What was set before an error
// stays.
int nl_json_take(ProtobufCMessage *message, const ProtobufCFieldDescriptor *field, const char *name,
                 json_t *value, char *error_text, size_t error_size);

// The reverse of nl_json_take, for all types but bytes. Owned; NULL: an absent message, or no
// memory. Inside a message, fields that have their default value are left out.
json_t *nl_json_value(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *field);
// Sets `key` to the value of the field called `member`, unless that has its default value.
void nl_json_put(json_t *object, const char *key, const ProtobufCMessage *message,
                 const char *member);

// What nl_json_take takes, as a JSON schema. Owned by the caller; NULL: no memory.
json_t *nl_json_schema(const ProtobufCFieldDescriptor *field);
// The schema of an object with exactly these properties. Takes them.
json_t *nl_json_object_schema(json_t *properties);

// Writes the message and returns NL_EINVAL.
int nl_json_refuse(char *error_text, size_t error_size, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));

#endif
