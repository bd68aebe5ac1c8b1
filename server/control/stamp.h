// The fields of a spec that the node sets, whatever the client sent. Loop thread.
#ifndef NODELINK_SERVER_CONTROL_STAMP_H
#define NODELINK_SERVER_CONTROL_STAMP_H

#include "server/control/control.h"

// As nl_control_write, for a command that contains specs. In each of them, sets the id of the user
// in `submitted_by`, and replaces a `cmd` that does not describe what runs. `command` is unchanged.
void nl_control_write_stamped(struct nl_control_op *op, Nodelink__V1__Command *command);
// Does the same in place, in a command of nl_message_clone. NL_ENOMEM.
int nl_control_stamp(const struct nl_state *state, Nodelink__V1__Command *command);

#endif
