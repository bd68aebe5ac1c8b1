// The member list in the Raft log. libraft does not interpret the address of a member, which has
// one of these forms:
//
//   HOST:PORT                      In a new cluster: the Raft address. Names and gRPC addresses
//                                  are in the configuration files.
//   NAME HOST:PORT HOST:PORT [ID]  After the first change: name, Raft address, gRPC address,
//                                  and the member that it replaces.
//
// Loop thread only.
#ifndef NODELINK_CLUSTER_RAFT_SERVERS_H
#define NODELINK_CLUSTER_RAFT_SERVERS_H

#include <raft.h>
#include <stddef.h>
#include <stdint.h>

#include "cluster/raft/raft_node.h"

// Returns a number that identifies the current configuration. The number usually changes when the
// configuration changes.
uint64_t nl_servers_mark(const struct raft *raft);
const struct raft_server *nl_servers_find(const struct raft *raft, uint64_t id);  // or NULL
// See nl_raft_servers and nl_raft_change. NL_ENOMEM from a change is fatal for the node.
int nl_servers_read(const struct raft *raft, struct nl_raft_servers *ret);
// Returns the last committed configuration if the current one is uncommitted, else an empty list.
int nl_servers_read_before(const struct raft *raft, struct nl_raft_servers *ret);
// Adds the addresses from the previous configuration, `before`, to the n members of `list`, and
// appends the members that the uncommitted change removes. They must stay reachable, because a
// leader that never saw the change may discard it. `list` needs room for before->n more members.
// Strings are borrowed from `before`.
size_t nl_servers_places(const struct nl_raft_servers *before, struct nl_raft_member *list,
                         size_t n);
int nl_servers_change(struct raft *raft, const struct nl_members_one *list, size_t n);

#endif
