// Reloads the node's TLS files on SIGHUP, and logs their problems. Loop thread.
#ifndef NODELINK_SERVER_TLS_RELOAD_H
#define NODELINK_SERVER_TLS_RELOAD_H

#include "server/base/parts.h"

// Starts a reload, whose result is logged later. Does nothing without TLS.
void nl_tls_reload_start(struct nl_server *server);
// Logs the problems of the files at startup. Blocking.
void nl_tls_reload_log_problems(struct nl_server *server);

#endif
