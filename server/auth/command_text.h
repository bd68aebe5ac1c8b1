// Formats the command that a spec runs as one line, for the audit log. Pure; any thread.
#ifndef NODELINK_SERVER_AUTH_COMMAND_TEXT_H
#define NODELINK_SERVER_AUTH_COMMAND_TEXT_H

#include <nodelink/v1/command.pb-c.h>

// Returns the command that actually runs, which may differ from the text that the client displays.
// The result points into the spec or to *owned, which the caller frees (it may be NULL). Returns
// NULL if out of memory.
const char *nl_command_text(const Nodelink__V1__TaskSpec *spec, char **owned);
// Like nl_command_text, for a task submission, which may also carry the command line of `nodelink
// ssh` or its length.
const char *nl_submit_text(const Nodelink__V1__TaskSubmit *submit, char **owned);

#endif
