// A stream that is given to the cluster, from wherever it is to go on: what can be read again is,
// and compared; of the rest, as of standard input, the last MiBs are kept.
//
// Calls wait as long as the source does: for the disk, or for standard input.
#ifndef NODELINK_TOOLS_UPLOAD_UPLOAD_SOURCE_H
#define NODELINK_TOOLS_UPLOAD_UPLOAD_SOURCE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct nl_upload_source;

enum { NL_UPLOAD_SOURCE_PIECE_MAX = 256 * 1024 };

struct nl_upload_origin {
    int (*begin)(void *user);  // what is read next is the beginning. NL_ENOMEM
    size_t (*read)(void *user, uint8_t *data, size_t size);  // 0: the end
    void *user;
    bool once;  // it can't be read again
};
// NL_ENOMEM.
int nl_upload_source_new(const struct nl_upload_origin *source, struct nl_upload_source **ret);
void nl_upload_source_free(struct nl_upload_source *s);  // NULL is allowed

// What comes next, until nl_upload_source_sent; NULL: nothing, for ever (*ret_end) or until more is
// kept elsewhere.
const uint8_t *nl_upload_source_next(struct nl_upload_source *s, size_t *ret_len, bool *ret_end);
void nl_upload_source_sent(struct nl_upload_source *s, size_t len);
uint64_t nl_upload_source_at(const struct nl_upload_source *s);  // offset of what comes next
// Nobody will ask for what is before this offset again.
void nl_upload_source_kept(struct nl_upload_source *s, uint64_t offset);

// To `offset`, where the XXH3 of all before is `sum`. NL_OK; NL_EGAP: it isn't kept any more;
// NL_EAGAIN: nl_upload_source_seek_on says when.
int nl_upload_source_seek(struct nl_upload_source *s, uint64_t offset, uint64_t sum);
// A part of the way. NL_OK: there. NL_EAGAIN: once more. NL_ECORRUPT: it is another stream by now.
int nl_upload_source_seek_on(struct nl_upload_source *s);

#endif
