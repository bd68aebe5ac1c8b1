// What is remembered of a member's connections once libraft or a pump owns them. Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_WIRE_KNOWN_H
#define NODELINK_CLUSTER_RAFT_WIRE_KNOWN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/types.h>

#include "common/net/tcp.h"

// The descriptor alone could have been closed and used again; together with the socket's inode it
// names one socket.
struct nl_known_socket {
    int fd;
    ino_t inode;  // 0: none
};

struct nl_known {
    struct nl_known_socket accepted;
    struct nl_known_socket sending;  // the TCP connection that we opened
    struct nl_tcp_path path;         // and how it fares
    bool sends_to_other;             // `sending` goes to the member's other address
    // Which of its addresses is tried next, and which address of that one's host name: it may
    // listen on one of them only.
    unsigned turn;
    const void *reader;               // the stream of `accepted`; only compared; NULL: none
    struct sockaddr_storage reached;  // where it last passed our handshake; AF_UNSPEC: not known
    bool reached_other;               // `reached` belongs to the member's other address
};

struct nl_known_socket nl_known_socket(int fd);
// What the connection still holds is dropped: libraft would otherwise read it after newer messages.
// Then its reader sees the end of the stream and closes it.
void nl_known_cut(const struct nl_known_socket *old);
// Records a new outgoing connection.
void nl_known_connected(struct nl_known *known, int fd, bool to_other);
// The new outgoing connection passed the handshake.
void nl_known_verified(struct nl_known *known);
// The member's addresses changed (nl_peer_changed). Cuts the connections to the old ones.
void nl_known_changed(struct nl_known *known, bool moved);
// Looks at how the connections fare (common/net/tcp.h).
void nl_known_look(struct nl_known *known, uint64_t now_ms);

#endif
