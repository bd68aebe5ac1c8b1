#include "tools/output/spool.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/io.h"

enum {
    PIECE = 64 << 10,
    PIECE_LEAST = 4 << 10,
    HELD_MAX = 16 << 20,  // total bytes in memory
};

struct nl_spool {
    int fd;  // -1 until the file is needed
    uint32_t places;
    uint32_t *idle;  // indexes of the free blocks in the file
    size_t n_idle, idle_room;
    size_t held;
};

struct nl_spool *nl_spool_new(void) {
    struct nl_spool *spool = calloc(1, sizeof *spool);
    if (spool != NULL) {
        spool->fd = -1;
    }
    return spool;
}

void nl_spool_free(struct nl_spool *spool) {
    if (spool != NULL && spool->fd >= 0) {
        close(spool->fd);
    }
    free(spool != NULL ? spool->idle : NULL);
    free(spool);
}

// Prefers /var/tmp, because /tmp is often in memory.
int nl_spool_file(void) {
    const char *const folders[] = {getenv("TMPDIR"), "/var/tmp", "/tmp"};
    int fd = -1;
    for (size_t i = 0; fd < 0 && i < 3; i++) {
        char path[4096];
        if (folders[i] == NULL || *folders[i] == '\0') {
            continue;
        }
        fd = open(folders[i], O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
        if (fd < 0 &&
            (size_t)snprintf(path, sizeof path, "%s/nodelink-XXXXXX", folders[i]) < sizeof path) {
            fd = mkostemp(path, O_CLOEXEC);
            if (fd >= 0) {
                unlink(path);
            }
        }
    }
    return fd;
}

// Moves the buffered output to the file.
static int flush_to_file(struct nl_spool *spool, struct nl_kept *kept) {
    if (spool->fd < 0 && (spool->fd = nl_spool_file()) < 0) {
        kept->broken = true;
        return nl_err_from_errno(errno);
    }
    // Double the array's capacity whenever its length reaches a power of two.
    if ((kept->n_pieces & (kept->n_pieces - 1)) == 0) {
        size_t room = kept->n_pieces == 0 ? 1 : 2 * kept->n_pieces;
        struct nl_kept_piece *pieces = realloc(kept->pieces, room * sizeof *pieces);
        if (pieces == NULL) {
            kept->broken = true;
            return NL_ENOMEM;
        }
        kept->pieces = pieces;
    }
    uint32_t place = spool->n_idle > 0 ? spool->idle[--spool->n_idle] : spool->places++;
    kept->pieces[kept->n_pieces++] = (struct nl_kept_piece){place, (uint32_t)kept->last.len};
    int rv = nl_pwrite_all(spool->fd, kept->last.data, kept->last.len, (off_t)place * PIECE)
                 ? NL_OK
                 : nl_err_from_errno(errno);
    spool->held -= kept->last.len;
    nl_buf_close(&kept->last);
    kept->broken = rv != NL_OK;
    kept->n_pieces -= kept->broken;
    return rv;
}

int nl_spool_add(struct nl_spool *spool, struct nl_kept *kept, const uint8_t *data, size_t len) {
    int rv = NL_OK;
    if (kept->broken || len == 0) {
        return NL_OK;
    }
    if (kept->hash == NULL && (kept->hash = nl_sha256_new()) == NULL) {
        kept->broken = true;
        return NL_ENOMEM;
    }
    nl_sha256_update(kept->hash, data, len);
    while (rv == NL_OK && len > 0) {
        size_t room = PIECE - kept->last.len, part = len < room ? len : room;
        rv = nl_buf_append(&kept->last, data, part);
        if (rv != NL_OK) {
            kept->broken = true;
            return rv;
        }
        data += part;
        len -= part;
        kept->bytes += part;
        spool->held += part;
        if (kept->last.len == PIECE ||
            (kept->last.len >= PIECE_LEAST && spool->held > 2 * HELD_MAX)) {
            rv = flush_to_file(spool, kept);
        }
    }
    return rv;
}

int nl_spool_end(struct nl_spool *spool, struct nl_kept *kept) {
    if (kept->hash != NULL) {
        nl_sha256_peek(kept->hash, kept->sha256);
        nl_sha256_free(kept->hash);
        kept->hash = NULL;
    }
    return kept->last.len > 0 && spool->held > HELD_MAX ? flush_to_file(spool, kept) : NL_OK;
}

static int read_at(int fd, uint8_t *data, size_t len, off_t at) {
    while (len > 0) {
        ssize_t n = pread(fd, data, len, at);
        if (n == 0 || (n < 0 && errno != EINTR)) {
            return n == 0 ? NL_EIO : nl_err_from_errno(errno);
        }
        if (n > 0) {
            data += n;
            len -= (size_t)n;
            at += n;
        }
    }
    return NL_OK;
}

int nl_spool_read(struct nl_spool *spool, const struct nl_kept *kept,
                  int (*each)(void *user, const uint8_t *data, size_t len), void *user) {
    uint8_t *data = kept->n_pieces > 0 ? malloc(PIECE) : NULL;
    int rv = kept->n_pieces > 0 && data == NULL ? NL_ENOMEM : NL_OK;
    for (size_t i = 0; rv == NL_OK && i < kept->n_pieces; i++) {
        const struct nl_kept_piece *piece = &kept->pieces[i];
        rv = read_at(spool->fd, data, piece->len, (off_t)piece->place * PIECE);
        rv = rv == NL_OK ? each(user, data, piece->len) : rv;
    }
    free(data);
    return rv == NL_OK && kept->last.len > 0 ? each(user, kept->last.data, kept->last.len) : rv;
}

static int append_up_to_limit(void *user, const uint8_t *data, size_t len) {
    struct nl_buf *to = user;
    size_t room = to->limit - to->len;
    int rv = nl_buf_append(to, data, len < room ? len : room);
    return rv == NL_OK && len >= room ? NL_EFULL : rv;
}

int nl_spool_begin(struct nl_spool *spool, const struct nl_kept *kept, struct nl_buf *out) {
    int rv = nl_spool_read(spool, kept, append_up_to_limit, out);
    return rv == NL_EFULL ? NL_OK : rv;
}

void nl_spool_drop(struct nl_spool *spool, struct nl_kept *kept) {
    size_t most = spool->n_idle + kept->n_pieces;
    if (most > spool->idle_room) {
        uint32_t *idle = realloc(spool->idle, 2 * most * sizeof *idle);
        spool->idle = idle != NULL ? idle : spool->idle;
        spool->idle_room = idle != NULL ? 2 * most : spool->idle_room;
    }
    for (size_t i = 0; i < kept->n_pieces && spool->n_idle < spool->idle_room; i++) {
        spool->idle[spool->n_idle++] = kept->pieces[i].place;
    }
    spool->held -= kept->last.len;
    nl_sha256_free(kept->hash);
    nl_buf_close(&kept->last);
    free(kept->pieces);
    *kept = (struct nl_kept){0};
}
