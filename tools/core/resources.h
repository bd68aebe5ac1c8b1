// Parses the resource limit flags of a command or container.
#ifndef NODELINK_TOOLS_CORE_RESOURCES_H
#define NODELINK_TOOLS_CORE_RESOURCES_H

#include <stdint.h>

#include "tools/core/cli.h"

// Parses the values of --memory ("512M") and --cpus ("1.5"), each of which may be NULL. Prints any
// error and returns an exit code.
int nl_resources_read(const struct nl_cli *cli, const char *memory, const char *cpus,
                      uint64_t *ret_memory_bytes, uint64_t *ret_cpu_millis);

#endif
