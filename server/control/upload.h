// Receives uploads, which are the input for many tasks, from clients (ControlService.Upload), and
// serves copies to other nodes.
#ifndef NODELINK_SERVER_CONTROL_UPLOAD_H
#define NODELINK_SERVER_CONTROL_UPLOAD_H

#include "server/base/parts.h"

struct nl_givers;

struct nl_givers *nl_givers_new(struct nl_server *server);  // NULL: no memory
void nl_givers_free(struct nl_givers *givers);              // no upload call may be open
size_t nl_givers_count(const struct nl_givers *givers);
void nl_givers_end(struct nl_givers *givers, const char *text);
void nl_givers_recheck(struct nl_givers *givers);  // ends uploads that are no longer authorized

// RPC methods. `user` is the nl_server.
void nl_control_upload(struct nl_rpc_call *call, void *user);
void nl_peer_read_upload(struct nl_rpc_call *call, void *user);
void nl_peer_keep_upload(struct nl_rpc_call *call, void *user, ProtobufCMessage *request);

#endif
