// What a command or a container may take, as flags say it.
#ifndef NODELINK_TOOLS_CORE_RESOURCES_H
#define NODELINK_TOOLS_CORE_RESOURCES_H

#include <stdint.h>

#include "tools/core/cli.h"

// --memory 512M and --cpus 1.5; NULL: not given, *ret stays. NL_EXIT_OK, or NL_EXIT_USAGE, said.
int nl_resources_read(const struct nl_cli *cli, const char *memory, const char *cpus,
                      uint64_t *ret_memory_bytes, uint64_t *ret_cpu_millis);

#endif
