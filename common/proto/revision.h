// The revision of a group, job, target, role, user, mapping or schedule: a checksum that changes
// with its definition, but not with its status. Pure.
#ifndef NODELINK_COMMON_PROTO_REVISION_H
#define NODELINK_COMMON_PROTO_REVISION_H

#include <protobuf-c/protobuf-c.h>

enum { NL_REVISION_SIZE = 17 };

// Computes the revision of `record`, which is a message as a List method returns it. For NULL, the
// revision is "none". The state machine compares revisions, so the result for a stored record must
// never change.
void nl_revision(const ProtobufCMessage *record, char out[NL_REVISION_SIZE]);

#endif
