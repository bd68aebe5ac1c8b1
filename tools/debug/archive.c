#include "tools/debug/archive.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <zlib.h>

#include "common/base/err.h"
#include "common/base/outfile.h"

enum { BLOCK = 512, TAR_MAX = 128 << 20, GZIP = 16 };

// A POSIX ustar file header. Its numbers are stored as octal text.
struct header {
    char name[100], mode[8], uid[8], gid[8], size[12], mtime[12], sum[8], type, link[100];
    char magic[6], version[2], user[32], group[32], major[8], minor[8], prefix[155], rest[12];
};
static_assert(sizeof(struct header) == BLOCK, "a header is one block");

void nl_archive_init(struct nl_archive *archive, uint64_t time_s) {
    nl_buf_init(&archive->tar, TAR_MAX);
    archive->time_s = time_s;
}

void nl_archive_close(struct nl_archive *archive) {
    nl_buf_close(&archive->tar);
}

static void fill_tar_header(struct header *h, const char *name, size_t len, uint64_t time_s) {
    unsigned sum = 0;
    *h = (struct header){.type = '0', .magic = "ustar", .version = {'0', '0'}};
    memcpy(h->name, name, strlen(name));
    snprintf(h->mode, sizeof h->mode, "%07o", 0600u);
    snprintf(h->uid, sizeof h->uid, "%07o", 0u);
    snprintf(h->gid, sizeof h->gid, "%07o", 0u);
    snprintf(h->size, sizeof h->size, "%011llo", (unsigned long long)len & 077777777777);
    snprintf(h->mtime, sizeof h->mtime, "%011llo", (unsigned long long)time_s & 077777777777);
    memset(h->sum, ' ', sizeof h->sum);
    for (size_t i = 0; i < BLOCK; i++) {
        sum += ((const unsigned char *)h)[i];
    }
    snprintf(h->sum, sizeof h->sum, "%06o", sum & 0777777);
}

int nl_archive_add(struct nl_archive *archive, const char *name, const char *data, size_t len) {
    static const char ZEROS[BLOCK];
    struct header header;
    size_t padding = (BLOCK - len % BLOCK) % BLOCK;
    if (strlen(name) >= sizeof header.name) {
        return NL_EINVAL;
    }
    // Reserve first, so that the file is added completely or not at all.
    int rv = nl_buf_reserve(&archive->tar, BLOCK + len + padding);
    if (rv != NL_OK) {
        return rv;
    }
    fill_tar_header(&header, name, len, archive->time_s);
    rv = nl_buf_append(&archive->tar, &header, BLOCK);
    rv = rv == NL_OK && len > 0 ? nl_buf_append(&archive->tar, data, len) : rv;
    return rv == NL_OK && padding > 0 ? nl_buf_append(&archive->tar, ZEROS, padding) : rv;
}

static int gzip_archive(const struct nl_buf *tar, unsigned char **ret, size_t *ret_len) {
    z_stream z = {0};
    if (deflateInit2(&z, Z_DEFAULT_COMPRESSION, Z_DEFLATED, MAX_WBITS + GZIP, 8,
                     Z_DEFAULT_STRATEGY) != Z_OK) {
        return NL_ENOMEM;
    }
    size_t bound = deflateBound(&z, tar->len);
    unsigned char *out = malloc(bound);
    if (out == NULL) {
        deflateEnd(&z);
        return NL_ENOMEM;
    }
    z.next_in = tar->data;
    z.avail_in = (unsigned)tar->len;
    z.next_out = out;
    z.avail_out = (unsigned)bound;
    int rc = deflate(&z, Z_FINISH);
    *ret = out;
    *ret_len = z.total_out;
    deflateEnd(&z);
    return rc == Z_STREAM_END ? NL_OK : NL_EIO;
}

int nl_archive_write(struct nl_archive *archive, const char *path, const char **ret_problem) {
    static const char END[2 * BLOCK];
    unsigned char *data = NULL;
    size_t len = 0;
    int rv = nl_buf_append(&archive->tar, END, sizeof END);
    rv = rv == NL_OK ? gzip_archive(&archive->tar, &data, &len) : rv;
    *ret_problem = nl_strerror(rv);
    if (rv == NL_OK) {
        static const struct nl_outfile_options options = {.kind = NL_OUTFILE_NAMED, .mode = 0600};
        struct nl_outfile out;
        rv = nl_outfile_save(&out, path, data, len, &options);
        *ret_problem = nl_outfile_problem(&out);
    }
    free(data);
    return rv;
}
