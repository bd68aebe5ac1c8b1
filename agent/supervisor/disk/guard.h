// Runs calls that may hang on a thread of their own. A write to a frozen file system blocks until
// the thaw and cannot be interrupted, so the caller waits only for a limited time. The call is then
// abandoned: it still finishes later, and all other calls fail at once until it has. Calls
// therefore take effect in the order in which they were made. Any thread.
#ifndef NODELINK_AGENT_SUPERVISOR_DISK_GUARD_H
#define NODELINK_AGENT_SUPERVISOR_DISK_GUARD_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

struct nl_guard_call {
    // Returns a negative value and sets errno if it fails.
    long (*run)(const struct nl_guard_call *call);
    bool syncs;       // it waits for the device, so the caller waits twice as long
    bool returns_fd;  // which is closed if the call was abandoned
    // The arguments of `run`. The guard copies the paths and the data. `object` must outlive an
    // abandoned call, and `fd` must be closed with nl_guard_close.
    int fd, flags;
    off_t offset, length;
    const char *path, *other_path;
    const void *data;
    size_t size;
    void *object;
};

struct nl_guard;

// The guard lasts until the process ends. Returns NULL if memory or threads have run out.
struct nl_guard *nl_guard_new(uint32_t patience_ms);

// These accept NULL for the guard, and then block like any system call.

// Returns the result of `run` with its errno, or -1 with ETIMEDOUT.
long nl_guard_run(struct nl_guard *guard, const struct nl_guard_call *call);
// Closes the descriptor now, or after the abandoned call. Keeps errno.
void nl_guard_close(struct nl_guard *guard, int fd);
// write(2) for a log, always with the same descriptor. Up to 1 MiB waits for an abandoned call, and
// counts as written.
ssize_t nl_guard_append(struct nl_guard *guard, int fd, const void *data, size_t size);
void nl_guard_set_patience(struct nl_guard *guard, uint32_t patience_ms);
// When the current thread waits for a call, it runs `on_wait` every 100 ms. That function must not
// use this guard. NULL removes it.
void nl_guard_on_wait(struct nl_guard *guard, void (*on_wait)(void *user), void *user);
// Whether an abandoned call has not finished yet.
bool nl_guard_hangs(struct nl_guard *guard);

#endif
