// Small helpers on protobuf-c messages. Any thread.
#ifndef NODELINK_COMMON_PROTO_MESSAGES_H
#define NODELINK_COMMON_PROTO_MESSAGES_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

// With its defaults, by malloc; freed with protobuf_c_message_free_unpacked(m, NULL). NULL: no
// memory.
ProtobufCMessage *nl_message_new(const ProtobufCMessageDescriptor *type);
// Deep copy, as of nl_message_new.
ProtobufCMessage *nl_message_clone(const ProtobufCMessage *message);

// A text for a string field: never NULL.
char *nl_message_text(const char *text);

// Whether the field with this name exists and is not empty or zero. Not for members of a oneof.
bool nl_message_has(const ProtobufCMessage *message, const char *name);
// Shallow copy of a field that both messages have, with the same name and type.
void nl_message_copy_field(ProtobufCMessage *to, const ProtobufCMessage *from, const char *name);
// Whether a field is equal in two messages of one type. Messages and bytes are compared by address.
bool nl_message_same_field(const ProtobufCMessage *a, const ProtobufCMessage *b, const char *name);
// The values of a field, as an array of *ret_n items. A field that is not repeated has one.
const void *nl_message_values(const ProtobufCMessage *message,
                              const ProtobufCFieldDescriptor *field, size_t *ret_n);

// How much memory a message may take when it is unpacked.
struct nl_message_cap {
    size_t left;     // in all: what is freed in between isn't given back, so the sum is the same
                     // everywhere, and the parser's own memory counts
    size_t used;     // result
    bool over;       // result: the cap was the reason for a refusal
    bool no_memory;  // result: malloc was
};
// NULL: see the cap; if neither is set, these bytes are no such message. Freed as a clone.
ProtobufCMessage *nl_message_unpack(const ProtobufCMessageDescriptor *type, const uint8_t *data,
                                    size_t len, struct nl_message_cap *cap);

#endif
