// Free space on the file system of the state directory. Used by both processes of the agent.
#ifndef NODELINK_AGENT_SUPERVISOR_SPACE_H
#define NODELINK_AGENT_SUPERVISOR_SPACE_H

#include <stdint.h>

struct sup_space {
    uint64_t free;     // bytes; 0 if hardly any inodes are left, or if it cannot be measured
    uint64_t reserve;  // what the spool leaves free: 5% of the size, from 64 MiB to 256 MiB
};

struct sup_space sup_space_measure(const char *state_dir);

// Placeholder files hold the inodes and blocks that a supervisor needs to start on a full disk.
void sup_placeholders_create(const char *state_dir);  // creates as many as fit
void sup_placeholders_release(const char *state_dir);

#endif
