// The warning rule outdated-key: a repeated request reports an earlier success, although other work
// of the same deployment has changed its hosts since. Only reads the state. Loop thread.
#ifndef NODELINK_SERVER_JOBS_MISTAKES_OUTDATED_KEY_H
#define NODELINK_SERVER_JOBS_MISTAKES_OUTDATED_KEY_H

#include "common/mistakes/mistakes.h"
#include "server/auth/rbac.h"

// `request` is a SubmitTaskRequest or a CreateRunRequest, with its job filled in.
void nl_find_outdated_key(const struct nl_state *state, const struct nl_who *who,
                          const ProtobufCMessage *request, struct nl_mistakes *found);

#endif
