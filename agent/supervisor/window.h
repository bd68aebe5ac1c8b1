// Memory windows: the newest output of tasks, kept off the disk.
//
// All windows are regions of one sparse memory file. The supervisor writes it, and passes its
// descriptor to the link process with the first byte of each connection. A window has a header and
// a ring for each stream. A supervisor uses each window number once.
#ifndef NODELINK_AGENT_SUPERVISOR_WINDOW_H
#define NODELINK_AGENT_SUPERVISOR_WINDOW_H

#include <stddef.h>
#include <stdint.h>

#include "agent/supervisor/core/core.h"

// The supervisor updates this header before it frees bytes. A reader therefore checks the header
// after reading, to confirm that the bytes were still valid.
struct sup_window_header {
    uint64_t from[2];  // per stream: output before this offset is in the spool files
    uint64_t base[2];  // per stream: output before this offset was dropped
    char key[SUP_KEY_SIZE];
};

struct sup_window {
    int fd;           // descriptor of the memory file; borrowed
    uint64_t number;  // 0: closed
    struct sup_window_header header;
};

// Creates the memory file and returns its descriptor, or -1 if this process cannot have one.
int sup_windows_create(void);

// These return 0 or an errno.
int sup_window_open(struct sup_window *w, int fd, const struct sup_task *t);
int sup_window_write(const struct sup_window *w, unsigned stream, uint64_t offset, const void *data,
                     size_t len);
int sup_window_read(const struct sup_window *w, unsigned stream, uint64_t offset, void *data,
                    size_t len);
// Moves up to `len` bytes from a pipe to `offset`, and returns their number. Returns 0 if the pipe
// is empty or on any error.
size_t sup_window_splice(const struct sup_window *w, unsigned stream, uint64_t offset, int pipe_fd,
                         size_t len);
// Drops the output below the task's base offsets. With keep_pages, the memory stays allocated for
// new output.
void sup_window_trim(struct sup_window *w, const struct sup_task *t, bool keep_pages);
// Frees the window's memory. The window may already be closed.
void sup_window_close(struct sup_window *w);

// Loads the header of window w->number for a reader. Returns false if the task no longer has this
// window.
bool sup_window_load(struct sup_window *w, const char *key);

#endif
