// Applies the mistake check (common/mistakes) to requests that start work. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_MISTAKES_H
#define NODELINK_SERVER_CONTROL_MISTAKES_H

#include "common/mistakes/request.h"
#include "server/control/control.h"

// Finds the mistakes of the operation's SubmitTaskRequest or planned CreateRunRequest.
void nl_control_find_mistakes(const struct nl_control_op *op, struct nl_mistakes *found);
// Whether the CreateRunRequest has mistakes that its field `confirm` names. `found` starts zeroed.
bool nl_control_needs_confirmation(const struct nl_control_op *op, struct nl_mistakes *found);
// Refuses such a request if it has a harmful mistake, or any in strict mode. Returns false after
// ending the operation.
bool nl_control_has_no_mistake(struct nl_control_op *op);
// If the request repeats earlier work, gives a shallow copy of its spec the earlier `no_warn`. A
// repeat that accepts other mistakes would otherwise be refused as a different request.
void nl_control_keep_no_warn(const struct nl_control_op *op, Nodelink__V1__TaskSpec *copy);

// Returns a bit for each rule in the request's `no_warn` field, if it has one.
uint64_t nl_control_silenced_rules(const ProtobufCMessage *request);
// Returns whether the node's setting or the request's `strict` field asks for strict mode.
bool nl_control_is_strict(const struct nl_server *server, const ProtobufCMessage *request);

#endif
