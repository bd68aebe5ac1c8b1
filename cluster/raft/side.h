// Messages of our own beside Raft's, on the connections that libraft has between the members.
//
// For what is short and in a hurry: these connections are read by the loop thread itself. What the
// bytes mean is the user's; nothing says that they arrived, and they may be lost with the
// connection, but never come twice, damaged or out of order. The connection was authenticated by
// the handshake (handshake.h): the sender is the member that it says, as sure as its log entries.
//
// On the wire: an AppendEntries of term 0, which libraft never sends and must never see, with one
// entry whose content is a frame (frame.h) with one command, the message.
#ifndef NODELINK_CLUSTER_RAFT_SIDE_H
#define NODELINK_CLUSTER_RAFT_SIDE_H

#include <raft.h>
#include <stddef.h>
#include <stdint.h>

#include "cluster/raft/guard.h"
#include "cluster/raft/raft_node.h"

// Copies the message. false: not sent, not even in part, and never will be: the connection isn't
// known to work, much waits for it already, the message is too long, or there is no memory. A
// failure later on is told to the guard's hook `side_lost`.
bool nl_side_send(struct raft *raft, struct nl_guard *guard, uint64_t to, const void *data,
                  size_t len);
// To be called now and then. Sends an empty message to each member that was sent nothing lately.
// Followers have nothing to say to each other until they elect a leader: the connection that one
// has from before the other's restart would swallow its first request for a vote.
void nl_side_keep_open(struct raft *raft, struct nl_guard *guard);
bool nl_side_is(const struct raft_message *message);
// Takes a message for which nl_side_is holds; what is well-formed goes to the guard's hook `side`.
void nl_side_receive(struct nl_guard *guard, struct raft_message *message);

#endif
