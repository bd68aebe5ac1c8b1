// The data of an upload, which can resume at any offset. If the source can be read again, resuming
// rereads it and verifies that it has not changed. For any other source, such as standard input,
// the last 16 MiB are buffered.
//
// The functions block while they read from the source.
#ifndef NODELINK_TOOLS_UPLOAD_UPLOAD_SOURCE_H
#define NODELINK_TOOLS_UPLOAD_UPLOAD_SOURCE_H

#include <stddef.h>
#include <stdint.h>

struct nl_upload_source;

enum { NL_UPLOAD_SOURCE_PIECE_MAX = 256 * 1024 };

// The `read` function of a source that can be read only once may also return these.
#define NL_UPLOAD_READ_LATER SIZE_MAX         // no data has arrived yet
#define NL_UPLOAD_READ_FAILED (SIZE_MAX - 1)  // errno has the cause

struct nl_upload_origin {
    int (*begin)(void *user);  // rewinds; can fail with NL_ENOMEM; may be NULL with `once`
    size_t (*read)(void *user, uint8_t *data, size_t size);  // 0: end of data
    void *user;
    bool once;  // the source can be read only once
};
// NL_ENOMEM.
int nl_upload_source_new(const struct nl_upload_origin *source, struct nl_upload_source **ret);
void nl_upload_source_free(struct nl_upload_source *s);  // NULL is allowed

// Returns the next bytes, and the same ones again until nl_upload_source_sent is called. Returns
// NULL if the data has ended (*ret_end), if the buffer is full until nl_upload_source_kept frees
// space, or if nl_upload_source_error is not 0.
const uint8_t *nl_upload_source_next(struct nl_upload_source *s, size_t *ret_len, bool *ret_end);
// Returns the errno of the last read, which is EAGAIN if no data had arrived yet, or 0.
int nl_upload_source_error(const struct nl_upload_source *s);
void nl_upload_source_sent(struct nl_upload_source *s, size_t len);
uint64_t nl_upload_source_at(const struct nl_upload_source *s);  // offset of the next byte
// Reports that the cluster has safely stored the data before `offset` and will not request it
// again, so that its buffer space can be reused.
void nl_upload_source_kept(struct nl_upload_source *s, uint64_t offset);

// Seeks to `offset`. `sum` is the XXH3 hash of the data before it. Returns NL_OK, NL_EGAP if the
// data is no longer buffered, or NL_EAGAIN if the caller must continue with
// nl_upload_source_seek_on.
int nl_upload_source_seek(struct nl_upload_source *s, uint64_t offset, uint64_t sum);
// Continues a seek. NL_OK: done. NL_EAGAIN: call again. NL_ECORRUPT: the source has changed.
int nl_upload_source_seek_on(struct nl_upload_source *s);

#endif
