// When a session said what: the file NL_SUP_TIMES_FILE beside its output in the spool, from which,
// with that, `nodelink-agent recording` makes an asciicast. Lines of text, offsets never fall:
//
//   the header of the asciicast, then
//   MS OFFSET              the output from here on came then (ms since the beginning)
//   MS OFFSET r 100x30     and in between the terminal got this size
//   MS OFFSET m TEXT       a remark
//
// Output within 20 ms has one line. Single-threaded.
#ifndef NODELINK_AGENT_SUPERVISOR_TIMES_H
#define NODELINK_AGENT_SUPERVISOR_TIMES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "agent/supervisor/spawn.h"

struct sup_times;

// NULL: no memory. The file comes with the first output.
struct sup_times *sup_times_new(const struct sup_size *size, const char *title, uint64_t now_ms);
void sup_times_free(struct sup_times *t);  // NULL is allowed
// The same, but for the file: the caller's, to make it durable. -1: there is none.
int sup_times_end(struct sup_times *t);

// Output begins at `offset`. What can't be written is left out, and the next line that can says so.
// Returns the bytes that came to the file since the last call.
size_t sup_times_output(struct sup_times *t, int spool_fd, const char *key, uint64_t now_ms,
                        uint64_t offset);
void sup_times_resize(struct sup_times *t, uint64_t now_ms, uint64_t offset, uint16_t columns,
                      uint16_t rows);
// Output was lost on the way to the spool, and what was before it went.
void sup_times_lost(struct sup_times *t, int sys_errno);
// Why it isn't whole, the first reason; 0: it is.
int sup_times_error(const struct sup_times *t);
// The output from `offset` on is in memory, where the recording cannot reach it.
void sup_times_interrupt(struct sup_times *t, uint64_t now_ms, uint64_t offset);

#endif
