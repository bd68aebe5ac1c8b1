// Output files. All three programs create or replace a file through nl_outfile_open, so that none
// of them ever replaces a device, a FIFO or a socket.
//
// A regular file is written without a name, or under a temporary one, and nl_outfile_commit renames
// it. Readers therefore see the old or the new content, and a failure leaves the old file in place.
// All calls block.
#ifndef NODELINK_COMMON_BASE_OUTFILE_H
#define NODELINK_COMMON_BASE_OUTFILE_H

#include <limits.h>
#include <stddef.h>
#include <sys/types.h>

enum nl_outfile_kind {
    // The program chose the name. A symbolic link is replaced and never followed. The call fails if
    // the name leads to a device, FIFO or socket.
    NL_OUTFILE_OWN,
    // The user chose the name. A character device, a FIFO or an open descriptor (/dev/stdout) is
    // written to directly. A symbolic link that belongs to this user or to root is followed.
    NL_OUTFILE_NAMED,
    // Like NL_OUTFILE_NAMED, but a regular file must not exist yet, and it gets its name at once.
    NL_OUTFILE_NEW,
};

struct nl_outfile_options {
    enum nl_outfile_kind kind;
    // A file is created with mode 0600. If not 0, this mode is set before the file gets its name,
    // which fails on a file system without modes.
    mode_t mode;
    bool set_owner;  // change the owner to uid and gid before the file gets its name
    uid_t uid;
    gid_t gid;
    bool no_sync;  // the file need not survive a power failure
};

struct nl_outfile {
    int fd;       // callers may write to it themselves
    bool direct;  // written bytes are visible at once and cannot be taken back
    int error;    // errno value of the last failure
    // Private.
    struct nl_outfile_options options;
    int dir;
    char name[NAME_MAX + 1], temporary[NAME_MAX + 1];
    const char *problem;
};

#define NL_OUTFILE_CLOSED ((struct nl_outfile){.fd = -1, .dir = -1})

// `path` is relative to `dir`, which may be AT_FDCWD. Opening a FIFO waits for its reader. Call
// nl_outfile_close whatever the result. NL_EEXIST for a special file that cannot be used.
int nl_outfile_open(struct nl_outfile *out, int dir, const char *path,
                    const struct nl_outfile_options *options);
// Opens `path` only if it is a character device, a FIFO or an open descriptor; else NL_ENOTFOUND.
// For callers that create regular files themselves. Call nl_outfile_close whatever the result.
int nl_outfile_open_stream(struct nl_outfile *out, const char *path);
// Opens standard output, for a FILE operand of "-". Call nl_outfile_close whatever the result.
int nl_outfile_open_stdout(struct nl_outfile *out);
int nl_outfile_write(struct nl_outfile *out, const void *data, size_t len);
// Discards what was written. Not possible for direct output.
int nl_outfile_rewind(struct nl_outfile *out);
// Makes the file durable and gives it its name.
int nl_outfile_commit(struct nl_outfile *out);
// Deletes a file that was not committed.
void nl_outfile_close(struct nl_outfile *out);
// Why the last call failed, to be printed after the path. Still valid after nl_outfile_close.
const char *nl_outfile_problem(const struct nl_outfile *out);

// Opens, writes, commits and closes the file. Several processes may save the same file at the same
// time. `out` is used only to report a failure (nl_outfile_problem).
int nl_outfile_save(struct nl_outfile *out, const char *path, const void *data, size_t len,
                    const struct nl_outfile_options *options);

// Whether `path` leads to a device, a FIFO or a socket.
bool nl_outfile_is_special(int dir, const char *path);
// Returns true if `path` is the same file as standard output. The caller must then print nothing
// else there.
bool nl_outfile_is_stdout(const char *path);
// rename(2), but NL_EEXIST if `to` leads to a device, a FIFO or a socket.
int nl_outfile_rename(const char *from, const char *to);

#endif
