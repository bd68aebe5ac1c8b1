// Writes a task's output to this process's output, whose reader may be slow or may exit.
#ifndef NODELINK_TOOLS_CORE_WRITE_H
#define NODELINK_TOOLS_CORE_WRITE_H

#include <stddef.h>

#include "tools/core/cli.h"

// Writes all of the data. Returns NL_OK, NL_ECLOSED if the reader has exited, NL_ECANCELED if
// Ctrl-C was pressed twice, or NL_EIO, which it reports on stderr.
int nl_cli_write(const struct nl_cli *cli, int fd, const void *data, size_t len);
// Gives the reader of standard output an end of file, unless standard error or another process can
// still write to it. Later output is discarded.
void nl_close_stdout(void);

#endif
