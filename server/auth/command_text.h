// What a spec runs, in a line: for the audit. Pure; any thread.
#ifndef NODELINK_SERVER_AUTH_COMMAND_TEXT_H
#define NODELINK_SERVER_AUTH_COMMAND_TEXT_H

#include <nodelink/v1/command.pb-c.h>

// Never what the client calls it, if that is not what runs. Owned by the spec, or by *owned (to be
// freed; NULL: nothing). NULL: no memory.
const char *nl_command_text(const Nodelink__V1__TaskSpec *spec, char **owned);

#endif
