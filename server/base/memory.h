// Detects that the machine, or a cgroup that contains this process, is about to run out of memory.
#ifndef NODELINK_SERVER_BASE_MEMORY_H
#define NODELINK_SERVER_BASE_MEMORY_H

// True if less than a tenth of the memory, and less than 256 MiB, is available. Reads /proc and
// /sys below `root` ("" outside tests), which does not block. Missing files mean that there is no
// limit.
bool nl_memory_is_low(const char *root);

#endif
