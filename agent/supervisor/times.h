// Records the timing of a session's output in NL_SUP_TIMES_FILE, next to the output in the spool.
// `nodelink-agent recording` combines both into an asciicast. The file has text lines whose offsets
// never decrease:
//
//     the header of the asciicast, then
//     MS OFFSET             output from OFFSET on arrived MS milliseconds after the start
//     MS OFFSET r 100x30    the terminal was resized
//     MS OFFSET m TEXT      a marker
//
// Output within 20 ms shares one line. Single-threaded.
#ifndef NODELINK_AGENT_SUPERVISOR_TIMES_H
#define NODELINK_AGENT_SUPERVISOR_TIMES_H

#include <stddef.h>
#include <stdint.h>

#include "agent/supervisor/spawn.h"

struct sup_times;

// Returns NULL if out of memory. The file is created with the first output.
struct sup_times *sup_times_new(const struct sup_size *size, const char *title, uint64_t now_ms);
void sup_times_free(struct sup_times *t);  // NULL is allowed
// Like sup_times_free, but returns the open file for the caller to sync and close. -1: no file.
int sup_times_end(struct sup_times *t);

// Records that output starts at `offset`. Lines that cannot be written are skipped, and the next
// successful write notes the gap. Returns the bytes added to the file since the last call.
size_t sup_times_output(struct sup_times *t, int spool_fd, const char *key, uint64_t now_ms,
                        uint64_t offset);
void sup_times_resize(struct sup_times *t, uint64_t now_ms, uint64_t offset, uint16_t columns,
                      uint16_t rows);
// Records that output could not be written to the spool and that earlier output was dropped.
void sup_times_lost(struct sup_times *t, int sys_errno);
// Returns the errno of the first failure, or 0 if the recording is complete.
int sup_times_error(const struct sup_times *t);
// Records that the output from `offset` on is held in memory, so the recording cannot include it.
void sup_times_interrupt(struct sup_times *t, int spool_fd, const char *key, uint64_t now_ms,
                         uint64_t offset);

#endif
