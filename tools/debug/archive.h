// A gzip-compressed tar archive. It is built in memory, because it has a few megabytes at most.
#ifndef NODELINK_TOOLS_DEBUG_ARCHIVE_H
#define NODELINK_TOOLS_DEBUG_ARCHIVE_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/buf.h"

struct nl_archive {
    struct nl_buf tar;
    uint64_t time_s;  // the modification time of all files
};

void nl_archive_init(struct nl_archive *archive, uint64_t time_s);
void nl_archive_close(struct nl_archive *archive);
// Adds a file. `name` may have at most 99 bytes. On NL_EINVAL, NL_ENOMEM or NL_ETOOBIG, the archive
// is unchanged.
int nl_archive_add(struct nl_archive *archive, const char *name, const char *data, size_t len);
// Writes the archive with mode 0600, as an NL_OUTFILE_NAMED file. On failure, sets *ret_problem to
// the cause.
int nl_archive_write(struct nl_archive *archive, const char *path, const char **ret_problem);

#endif
