// Tasks' output to this process's own: the reader may be slow, or leave.
#ifndef NODELINK_TOOLS_CORE_WRITE_H
#define NODELINK_TOOLS_CORE_WRITE_H

#include <stddef.h>

#include "tools/core/cli.h"

// All of it, or what was written before the reader went away. NL_OK; NL_ECLOSED: nobody reads;
// NL_ECANCELED: Ctrl-C twice; NL_EIO, said on stderr.
int nl_cli_write(const struct nl_cli *cli, int fd, const void *data, size_t len);

#endif
