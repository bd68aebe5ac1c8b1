// How many connections a node accepts. The settings apply unless the limit on open files is too low
// for them: connections must leave descriptors for the Raft log and the audit log, and agents must
// leave connections for clients.
#ifndef NODELINK_SERVER_BASE_CAPACITY_H
#define NODELINK_SERVER_BASE_CAPACITY_H

#include "server/base/settings.h"

struct nl_capacity {
    uint64_t open_files;
    uint64_t grpc_connections, http_connections, agents;
};

struct nl_capacity nl_capacity_of(const struct nl_settings *settings);

#endif
