// Small helpers on protobuf-c messages. Any thread.
#ifndef NODELINK_COMMON_PROTO_MESSAGES_H
#define NODELINK_COMMON_PROTO_MESSAGES_H

#include <protobuf-c/protobuf-c.h>
#include <stddef.h>
#include <stdint.h>

// Allocates a message with default values, or returns NULL if memory runs out. Free it with
// protobuf_c_message_free_unpacked(m, NULL).
ProtobufCMessage *nl_message_new(const ProtobufCMessageDescriptor *type);
// Returns a deep copy of the message. Failure and freeing are as for nl_message_new.
ProtobufCMessage *nl_message_clone(const ProtobufCMessage *message);
// Returns a copy that shares its strings and submessages with the original, or NULL if memory runs
// out. Free it with free().
ProtobufCMessage *nl_message_shallow_copy(const ProtobufCMessage *message);

// Converts `text`, which may be NULL, to a value for a string field. Never returns NULL.
char *nl_message_text(const char *text);

// Returns the descriptor of the field with this name, or NULL if the type has none.
const ProtobufCFieldDescriptor *nl_message_member(const ProtobufCMessageDescriptor *type,
                                                  const char *name);
// Returns the address of the field with this name, or NULL if the message's type has none.
void *nl_message_field(const ProtobufCMessage *message, const char *name);
// Whether the field with this name exists and is not empty or zero. Not for members of a oneof.
bool nl_message_has(const ProtobufCMessage *message, const char *name);
// Makes a shallow copy of one field, which must have the same name and type in both messages.
void nl_message_copy_field(ProtobufCMessage *to, const ProtobufCMessage *from, const char *name);
// Whether a field is equal in two messages of one type. Messages and bytes are compared by address.
bool nl_message_same_field(const ProtobufCMessage *a, const ProtobufCMessage *b, const char *name);
// Returns the values of a field as an array of *ret_n items. A non-repeated field has one item.
const void *nl_message_values(const ProtobufCMessage *message,
                              const ProtobufCFieldDescriptor *field, size_t *ret_n);

#define NL_MESSAGE_DEPTH_MAX 32

// Whether packed fields are well formed and nested at most NL_MESSAGE_DEPTH_MAX messages deep.
// protobuf-c recurses without a limit, so a message that can contain itself needs this check first.
bool nl_message_depth_ok(const ProtobufCMessageDescriptor *type, const uint8_t *data, size_t len);

// How much memory a message may take when it is unpacked.
struct nl_message_cap {
    // The remaining budget in bytes. It includes the parser's own memory. Freed memory is not
    // credited back, so the total is the same on every node.
    size_t left;
    size_t used;     // result
    bool over;       // result: unpacking failed because of the limit
    bool no_memory;  // result: unpacking failed because malloc failed
};
// Unpacks a message within the limits on memory and depth. Free it as for nl_message_new. If the
// result is NULL and neither cap->over nor cap->no_memory is set, the bytes are not a valid
// message.
ProtobufCMessage *nl_message_unpack(const ProtobufCMessageDescriptor *type, const uint8_t *data,
                                    size_t len, struct nl_message_cap *cap);

#endif
