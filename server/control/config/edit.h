// What the methods that create or replace one object share: the report of the changed fields, and
// the request's `if_revision` and `dry_run`.
//
// The command takes effect only if the object is still the one that it was compared with. Otherwise
// the method's read_done is called again, so the report and the rules always see the real
// predecessor. These functions use the operation's `kept`.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_EDIT_H
#define NODELINK_SERVER_CONTROL_CONFIG_EDIT_H

#include "server/control/control.h"

typedef void (*nl_edit_done)(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header);

// For methods whose rules are partly in the state machine. A dry run tries their command on a
// draft, which takes several turns to make: `read_done` is called when it is ready.
void nl_edit_read(struct nl_control_op *op,
                  void (*read_done)(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header));

// In read_done: makes the report, and checks `if_revision`. `new_secrets` (or NULL) lists changed
// fields that the command does not reveal, and ends with NULL. False: the call is ended.
bool nl_edit_compare(struct nl_control_op *op, const Nodelink__V1__Command *command,
                     const char *const *new_secrets);
// Borrowed from the operation. NULL: the command sets no definition.
Nodelink__V1__EditReport *nl_edit_report(const struct nl_control_op *op);

// After nl_edit_compare: the operation for nl_edit_write, which has the report from now on. NULL:
// the call is ended, by an error or because `done` got the outcome of a dry run.
struct nl_control_op *nl_edit_begin(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                                    const Nodelink__V1__Command *command, nl_edit_done done);
void nl_edit_write(struct nl_control_op *write, const Nodelink__V1__Command *command);

#endif
