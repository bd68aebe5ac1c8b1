// The configuration that Raft has in its log: who the members are. An address there is a text that
// only we read:
//
//   HOST:PORT                      as a cluster begins: the Raft address. Names and gRPC addresses
//                                  are in the nodes' settings
//   NAME HOST:PORT HOST:PORT [ID]  since the first change: name, Raft and gRPC address, and whom it
//                                  replaces
//
// Loop thread.
#ifndef NODELINK_CLUSTER_RAFT_SERVERS_H
#define NODELINK_CLUSTER_RAFT_SERVERS_H

#include <raft.h>
#include <stddef.h>
#include <stdint.h>

#include "cluster/raft/raft_node.h"

// Which configuration is in force: another number says another one, in most cases.
uint64_t nl_servers_mark(const struct raft *raft);
const struct raft_server *nl_servers_find(const struct raft *raft, uint64_t id);  // or NULL
// As nl_raft_servers and nl_raft_change. NL_ENOMEM of a change: the node can't go on.
int nl_servers_read(const struct raft *raft, struct nl_raft_servers *ret);
// The last committed one, if the one in force isn't; else an empty list.
int nl_servers_read_before(const struct raft *raft, struct nl_raft_servers *ret);
// A change that is not committed may be given up by a leader who never heard of it, and that leader
// has to be found: adds to the n members of `list` where they were `before` it, and those whom it
// removes. There must be room for before->n more, whose texts are those of `before`.
size_t nl_servers_places(const struct nl_raft_servers *before, struct nl_raft_member *list,
                         size_t n);
int nl_servers_change(struct raft *raft, const struct nl_members_one *list, size_t n);

#endif
