// TLS options that gRPC's C API does not offer. OpenSSL calls a hook for every context that the
// process creates, and the hook installs callbacks that act only on gRPC's connections.
//
// - A server releases the record buffers of an idle connection (33 KB), and issues no session
//   tickets, which cost processor time and which nodelink's clients never use.
// - A client can ask for priority in its ClientHello. A busy server then recognizes operators and
//   other nodes before it pays for a handshake. Other servers ignore the extension.
//
// Any thread.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_TLS_HOOKS_H
#define NODELINK_COMMON_RPC_INTERPOSE_TLS_HOOKS_H

#define NL_TLS_PRIORITY_TEXT "nodelink-priority"

// Installs the hook for all TLS contexts that are created afterwards. Further calls do nothing.
void nl_tls_hooks_install(void);
// From now on, all gRPC connections that this process opens ask for priority.
void nl_tls_hooks_ask_priority(void);
// Whether the unread data of a new connection asks for priority. Consumes nothing.
bool nl_tls_hooks_asks_priority(int fd);

#endif
