// Names and limits that clients, nodes and agents share for the waits of tasks. Any thread.
#ifndef NODELINK_COMMON_PROTO_WAITS_H
#define NODELINK_COMMON_PROTO_WAITS_H

#include <nodelink/v1/command.pb-c.h>

#define NL_WAIT(name) NODELINK__V1__WAIT_KIND__WAIT_##name
#define NL_OUTPUT_WAIT(name) NODELINK__V1__OUTPUT_WAIT__OUTPUT_WAIT_##name

#define NL_WAIT_CAPACITY_HINT "to change the limit, see the agent settings capacity and tasks-max"
// Follows the name of the agent when a node refuses a task because of a pause.
#define NL_REFUSED_AS_PAUSED " is paused ("
#define NL_WAIT_PAUSE_HINT "an administrator can add --allow-paused to run, shell, cp or ssh"

// This many shells of administrators on one host need no capacity slot. Further ones do.
enum { NL_ADMIN_SHELLS_MAX = 4 };

// The name in JSON, such as "capacity". An unknown kind is "other".
const char *nl_wait_name(Nodelink__V1__WaitKind kind);

#endif
