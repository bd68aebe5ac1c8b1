// Tracks a member's connections after they have been handed to libraft or to the code that relays
// TLS. Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_KNOWN_H
#define NODELINK_CLUSTER_RAFT_WIRE_KNOWN_H

#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/types.h>

#include "common/net/tcp.h"

// A descriptor number can be reused, so the inode is also needed to identify a socket.
struct nl_known_socket {
    int fd;
    ino_t inode;  // 0: none
};

struct nl_known {
    struct nl_known_socket accepted;
    struct nl_known_socket sending;  // the TCP connection that we opened
    struct nl_tcp_path path;         // the health of `sending`
    bool sends_to_other;             // `sending` goes to the member's other address
    // A counter that selects which of the member's addresses to try next, and which IP address of
    // its host name. The member may listen on only one of them.
    unsigned turn;
    const void *reader;  // the stream of `accepted`; only compared; NULL: none
    // The address at which the member last passed our handshake; AF_UNSPEC: not known.
    struct sockaddr_storage reached;
    bool reached_other;   // `reached` belongs to the member's other address
    char tls_error[192];  // why TLS failed on the last outgoing connection; or ""
    uint64_t tls_error_ms;
};

struct nl_known_socket nl_known_socket(int fd);
// Discards the connection's unread data, which libraft would otherwise read after newer messages.
// Its reader then sees end of stream and closes it.
void nl_known_cut(const struct nl_known_socket *old);
// Records a new outgoing connection.
void nl_known_connected(struct nl_known *known, int fd, bool to_other);
// The new outgoing connection passed the handshake.
void nl_known_verified(struct nl_known *known);
// TLS failed on the new outgoing connection.
void nl_known_tls_failed(struct nl_known *known, const char *why, uint64_t now_ms);
// Returns the reason for a recent TLS failure after which no connection has succeeded, or "".
const char *nl_known_tls_error(const struct nl_known *known, uint64_t now_ms);
// Call this when the member's addresses change (nl_peer_changed). Cuts the connections to the old
// addresses.
void nl_known_changed(struct nl_known *known, bool moved);
// Samples the outgoing connection and adapts its congestion control (common/net/tcp.h).
void nl_known_look(struct nl_known *known, uint64_t now_ms);
// Returns true if the outgoing connection is open, and the other host has acknowledged all packets
// or has just acknowledged one.
bool nl_known_acknowledges(const struct nl_known *known);

#endif
