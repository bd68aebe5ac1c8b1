// The local end of `nodelink forward -L`.
#ifndef NODELINK_TOOLS_SSH_LISTENERS_H
#define NODELINK_TOOLS_SSH_LISTENERS_H

#include "tools/core/cli.h"

enum { NL_LISTENERS_MAX = 64 };

struct nl_listener {
    char local[300];     // HOST:PORT, or the path of a Unix socket
    const char *target;  // borrowed from argv
    bool is_path;
    int fd;
};

// Parses [BIND:]PORT:TARGET or PATH:TARGET.
bool nl_listener_parse(const char *text, struct nl_listener *ret);

// Listens and accepts connections until a signal arrives. Each connection gets a child process, so
// the caller must not have used gRPC. In the child, this returns with *ret_target set and the
// connection as standard input and output. In the parent it returns the exit code.
int nl_listeners_serve(const struct nl_cli *cli, const char *agent, struct nl_listener *listeners,
                       size_t n, const char **ret_target);

#endif
