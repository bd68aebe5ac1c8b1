// Sets ("stamps") the fields of a task spec that the node controls, regardless of what the client
// sent. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_STAMP_H
#define NODELINK_SERVER_CONTROL_STAMP_H

#include "server/control/control.h"

// Like nl_control_write, for a command that contains task specs. In each spec, sets the id of the
// user named in `submitted_by`, and replaces a `cmd` that does not describe what runs. Does not
// modify `command`.
void nl_control_write_stamped(struct nl_control_op *op, Nodelink__V1__Command *command);
// Sets the same fields in place. `command` must come from nl_message_clone. May return NL_ENOMEM.
int nl_control_stamp(const struct nl_state *state, Nodelink__V1__Command *command);

#endif
