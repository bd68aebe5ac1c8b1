// Lock files that work on a disk that cannot be written, and a socket through which the holder of
// such a lock can be reached without a file.
//
// The socket is abstract, so it has no permissions and anybody can take a free name. Its name
// therefore ends in random characters, and a client finds it in /proc/net/unix. The client accepts
// only a process of its own user that holds the lock. The listener must check its peers too.
#ifndef NODELINK_AGENT_SUPERVISOR_DISK_LOCK_H
#define NODELINK_AGENT_SUPERVISOR_DISK_LOCK_H

#include <sys/types.h>

// Takes the same lock as nl_fs_lock, but does not write the pid. On NL_EBUSY, *ret_holder is the
// holder's pid, or 0 if that is not known.
int nl_lock_take(const char *path, int *ret_fd, pid_t *ret_holder);
// Writes this process's pid into the file. Returns 0, or -1 with errno.
int nl_lock_write_pid(const char *path);
// Finds the holder without touching the lock. *ret_pid is 0 if there is none.
int nl_lock_holder(const char *path, pid_t *ret_pid);

// These return a non-blocking socket, or -1.
int nl_lock_bind(int lock_fd);
int nl_lock_connect(const char *path);

#endif
