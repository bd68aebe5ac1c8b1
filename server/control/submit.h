// What a single submit (submit.c) and a stream of them (submits.c) share. Loop
// thread.
#ifndef NODELINK_SERVER_CONTROL_SUBMIT_H
#define NODELINK_SERVER_CONTROL_SUBMIT_H

#include "server/auth/rbac.h"
#include "server/control/control.h"

// What is wrong with it, for a person; NULL: nothing. `spec` may be NULL.
const char *nl_submit_spec_problem(const Nodelink__V1__TaskSpec *spec);
// The same for a command whose health checks are in `checks`, which may be NULL.
const char *nl_submit_checked_spec_problem(const Nodelink__V1__TaskSpec *spec,
                                           const Nodelink__V1__RunPlan *checks);
// Whether requests of so many bytes can be stored, and whether the agent can open the spec's
// secrets. Otherwise the failure is reported, and the operation is over.
bool nl_submit_has_room(struct nl_control_op *op, uint64_t bytes);
bool nl_submit_takes_secrets(struct nl_control_op *op, const Nodelink__V1__TaskSpec *spec);
// As nl_access_allows, for doing this on the agent (NULL: on any, "": on all), with what was
// uploaded for it: that only its own user may use.
bool nl_submit_allows(const struct nl_server *server, const struct nl_who *who, const char *agent,
                      const Nodelink__V1__TaskSpec *spec, const char **ret_role,
                      char why[NL_ACCESS_WHY]);
// The operation's request is a SubmitTaskRequest with a valid id and spec; goes on with write_done.
// `who` submits it: what he may not is refused.
void nl_submit_propose(struct nl_control_op *op, const struct nl_who *who);
// In write_done. True with the reply, false when the refusal was told.
bool nl_submit_accepted(struct nl_control_op *op, struct nl_outcome outcome,
                        Nodelink__V1__ReplyHeader *header, Nodelink__V1__SubmitTaskReply *ret);

#endif
