// SendInput: relays input from a client or another node to the agent's stream, or to the node that
// owns that stream.
//
// Loop thread.
#ifndef NODELINK_SERVER_CONTROL_INPUT_H
#define NODELINK_SERVER_CONTROL_INPUT_H

#include "server/base/parts.h"

struct nl_inputs;

struct nl_inputs *nl_inputs_new(struct nl_server *server);  // NULL: no memory
void nl_inputs_free(struct nl_inputs *inputs);              // no input may be open
size_t nl_inputs_count(const struct nl_inputs *inputs);
// Ends all inputs. Clients resume on another node.
void nl_inputs_end(struct nl_inputs *inputs, const char *text);
void nl_inputs_recheck(struct nl_inputs *inputs);  // ends inputs that are no longer authorized

void nl_control_input(struct nl_rpc_call *call, void *user);  // ControlService.SendInput
void nl_peer_input(struct nl_rpc_call *call, void *user);     // PeerService.SendInput

#endif
