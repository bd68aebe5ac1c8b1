// A node: opening and stopping it. Everything on the loop thread.
#ifndef NODELINK_SERVER_SERVER_H
#define NODELINK_SERVER_SERVER_H

#include <stdint.h>
#include <uv.h>

#include "server/base/parts.h"

#define NL_SERVER_TEXT_MAX 512

// rpc -> listening -> cluster -> services. NL_EBUSY, NL_EINVAL, NL_ECORRUPT, NL_EIO, NL_ENOMEM with
// a sentence in error_text; nothing on disk was changed then, and everything that was opened is
// being closed: run the loop until it is empty. `settings`, `loop` must outlive it. `secret` is
// copied by the cluster. on_ready: this node is up in the cluster for the first time.
int nl_server_open(uv_loop_t *loop, struct nl_settings *settings, const char *secret,
                   void (*on_ready)(void *user), void *user, struct nl_server **ret,
                   char *error_text, size_t error_size);
// Says for drain-notice that it will stop. Then sends agents and clients away, hands leadership
// over, and stops within drain-timeout. Then frees it and calls done.
void nl_server_stop(struct nl_server *server, void (*done)(void *user), void *user);

// Settings that may change have changed: what is open goes by them.
void nl_server_reloaded(struct nl_server *server);

#endif
