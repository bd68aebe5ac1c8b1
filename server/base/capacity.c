#include "server/base/capacity.h"

#include <sys/param.h>
#include <sys/resource.h>

enum { FILES_RESERVED = 1024 };

struct nl_capacity nl_capacity_of(const struct nl_settings *settings) {
    struct rlimit limit;
    struct nl_capacity c = {
        .open_files = getrlimit(RLIMIT_NOFILE, &limit) == 0 ? limit.rlim_cur : UINT64_MAX,
        .grpc_connections = settings->connections_max,
        .http_connections = settings->http_connections_max,
        .agents = settings->agents_max,
    };
    uint64_t usable = c.open_files - MIN(FILES_RESERVED, c.open_files / 4);
    if (c.grpc_connections + c.http_connections > usable) {
        c.http_connections = MIN(c.http_connections, c.open_files / 4);
        c.grpc_connections = MIN(c.grpc_connections, usable - c.http_connections);
        c.agents = MIN(c.agents, c.grpc_connections - c.grpc_connections / 8);
    }
    return c;
}
