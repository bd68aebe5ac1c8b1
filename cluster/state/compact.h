// Copies a message with one allocation, which is much cheaper than one for each string.
#ifndef NODELINK_CLUSTER_STATE_COMPACT_H
#define NODELINK_CLUSTER_STATE_COMPACT_H

#include <protobuf-c/protobuf-c.h>

// Returns a deep copy that free() releases, or NULL if memory runs out.
void *nl_message_compact(const ProtobufCMessage *message);

#endif
