// Shared code for the methods that create or replace one object. It reports the changed fields and
// handles the request's `if_revision` and `dry_run`.
//
// A command takes effect only if the object has not changed since the comparison. Otherwise the
// method's read_done is called again, so the report and the validation always see the object that
// is actually replaced. These functions store their data in the operation's `kept` field.
#ifndef NODELINK_SERVER_CONTROL_CONFIG_EDIT_H
#define NODELINK_SERVER_CONTROL_CONFIG_EDIT_H

#include "server/control/control.h"

typedef void (*nl_edit_done)(struct nl_control_op *op, struct nl_outcome outcome,
                             Nodelink__V1__ReplyHeader *header);

// Builds the report of changes and effects, and checks `if_revision`. Call this from read_done.
// `new_secrets` is an optional NULL-terminated list of changed fields that the command does not
// reveal. Returns false after ending the call, or if it needs more time. In that case read_done is
// called again.
bool nl_edit_compare(struct nl_control_op *op, const Nodelink__V1__Command *command,
                     const char *const *new_secrets);
// Returns the report, which the operation owns, or NULL if the command sets no definition.
Nodelink__V1__EditReport *nl_edit_report(const struct nl_control_op *op);

// Returns a new operation for nl_edit_write and moves the report into it. Call this after
// nl_edit_compare. Returns NULL if nothing is to be written: either the call has failed, or it was
// a dry run, whose outcome has been passed to `done`.
struct nl_control_op *nl_edit_begin(struct nl_control_op *op, Nodelink__V1__ReplyHeader *header,
                                    const Nodelink__V1__Command *command, nl_edit_done done);
void nl_edit_write(struct nl_control_op *write, const Nodelink__V1__Command *command);

#endif
