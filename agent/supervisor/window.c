#include "agent/supervisor/window.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

enum {
    PAGE = 64 * 1024,  // a multiple of every page size
    RING = 12 << 20,   // ring size; part of the protocol with the link process
    REGION = PAGE + 2 * RING,
};
static_assert(RING >= SUP_WINDOW_BYTES_MAX + 3 * SUP_OVERSHOOT_BYTES, "room for a task's end");

static uint64_t ring_file_offset(const struct sup_window *w, unsigned stream, uint64_t offset) {
    return w->number * REGION + PAGE + (uint64_t)stream * RING + offset % RING;
}

// Returns how many of the `len` bytes at `offset` come before the ring wraps around.
static size_t bytes_before_wrap(uint64_t offset, size_t len) {
    size_t room = RING - offset % RING;
    return len < room ? len : room;
}

static void punch_hole(const struct sup_window *w, uint64_t at, size_t len) {
    if (len > 0) {
        (void)fallocate(w->fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, (off_t)at, (off_t)len);
    }
}

// Returns 0 or an errno. Memory cannot hang like a disk, and a short write means that it is full.
static int write_at(const struct sup_window *w, uint64_t at, const void *data, size_t len) {
    ssize_t n = len > 0 ? pwrite(w->fd, data, len, (off_t)at) : 0;
    if (n < 0) {
        return errno;
    }
    return (size_t)n == len ? 0 : ENOMEM;
}

static int write_header(const struct sup_window *w) {
    // A copy, because GCC 12 takes &w->header for its first member and reports an overread.
    const struct sup_window_header header = w->header;
    return write_at(w, w->number * REGION, &header, sizeof header);
}

static uint64_t oldest_stored_offset(const struct sup_window *w, unsigned stream) {
    const struct sup_window_header *h = &w->header;
    return h->base[stream] > h->from[stream] ? h->base[stream] : h->from[stream];
}

static bool has_room(const struct sup_window *w, unsigned stream, uint64_t offset, size_t len) {
    return offset + len - oldest_stored_offset(w, stream) <= RING - PAGE;
}

int sup_windows_create(void) {
    struct rlimit size;  // RLIMIT_FSIZE also limits the offsets in a memory file
    bool unlimited = getrlimit(RLIMIT_FSIZE, &size) == 0 && size.rlim_cur == RLIM_INFINITY;
    return unlimited ? memfd_create("nodelink-output", MFD_CLOEXEC) : -1;
}

int sup_window_open(struct sup_window *w, int fd, const struct sup_task *t) {
    *w = (struct sup_window){.fd = fd, .number = t->window};
    memcpy(w->header.key, t->key, sizeof t->key);
    for (unsigned i = 0; i < 2; i++) {
        w->header.from[i] = t->out[i].window_from;
        w->header.base[i] = t->out[i].base;
    }
    int error = write_header(w);
    w->number = error == 0 ? w->number : 0;
    return error;
}

int sup_window_write(const struct sup_window *w, unsigned stream, uint64_t offset, const void *data,
                     size_t len) {
    if (!has_room(w, stream, offset, len)) {
        return ENOBUFS;
    }
    size_t n = bytes_before_wrap(offset, len);
    int error = write_at(w, ring_file_offset(w, stream, offset), data, n);
    if (error != 0) {
        return error;
    }
    return write_at(w, ring_file_offset(w, stream, 0), (const char *)data + n, len - n);
}

size_t sup_window_splice(const struct sup_window *w, unsigned stream, uint64_t offset, int pipe_fd,
                         size_t len) {
    if (!has_room(w, stream, offset, len)) {
        return 0;
    }
    off64_t at = (off64_t)ring_file_offset(w, stream, offset);
    ssize_t n =
        splice(pipe_fd, NULL, w->fd, &at, bytes_before_wrap(offset, len), SPLICE_F_NONBLOCK);
    return n > 0 ? (size_t)n : 0;
}

int sup_window_read(const struct sup_window *w, unsigned stream, uint64_t offset, void *data,
                    size_t len) {
    for (size_t done = 0; done < len;) {
        ssize_t n = pread(w->fd, (char *)data + done, bytes_before_wrap(offset + done, len - done),
                          (off_t)ring_file_offset(w, stream, offset + done));
        if (n <= 0) {
            return n < 0 ? errno : EIO;
        }
        done += (size_t)n;
    }
    return 0;
}

void sup_window_trim(struct sup_window *w, const struct sup_task *t, bool keep_pages) {
    if (w->number == 0) {
        return;
    }
    w->header.base[0] = t->out[0].base;
    w->header.base[1] = t->out[1].base;
    if (write_header(w) != 0 || keep_pages) {
        return;
    }
    // Free the unused part of each ring, which extends from the newest byte around to the oldest.
    for (unsigned i = 0; i < 2; i++) {
        uint64_t from = (t->out[i].end + PAGE - 1) / PAGE * PAGE;
        size_t len = oldest_stored_offset(w, i) / PAGE * PAGE + RING - from,
               n = bytes_before_wrap(from, len);
        punch_hole(w, ring_file_offset(w, i, from), n);
        punch_hole(w, ring_file_offset(w, i, 0), len - n);
    }
}

void sup_window_close(struct sup_window *w) {
    if (w->number != 0) {
        // free the header first, so that readers see the window close
        punch_hole(w, w->number * REGION, PAGE);
        punch_hole(w, ring_file_offset(w, 0, 0), REGION - PAGE);
        w->number = 0;
    }
}

bool sup_window_load(struct sup_window *w, const char *key) {
    const ssize_t len = sizeof w->header;
    return w->number != 0 &&
           pread(w->fd, &w->header, sizeof w->header, (off_t)(w->number * REGION)) == len &&
           strncmp(w->header.key, key, sizeof w->header.key) == 0;
}
