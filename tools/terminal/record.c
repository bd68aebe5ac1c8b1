#include "tools/terminal/record.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/term/asciicast.h"

struct nl_record {
    FILE *file;
    uint64_t begun_ms;
    struct nl_cast_text text;
    struct nl_buf lines;  // made, and not written yet
};

static uint64_t age(const struct nl_record *r) {
    return nl_clock_mono_ms() - r->begun_ms;
}

static int write_lines(struct nl_record *r, int made) {
    if (made == NL_OK) {
        fwrite(r->lines.data, 1, r->lines.len, r->file);
    }
    nl_buf_clear(&r->lines);
    return made != NL_OK ? made : ferror(r->file) ? NL_EIO : NL_OK;
}

struct nl_record *nl_record_open(const char *path, uint32_t columns, uint32_t rows,
                                 const char *title) {
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    struct nl_record *r = fd >= 0 ? calloc(1, sizeof *r) : NULL;
    if (r == NULL || (r->file = fdopen(fd, "w")) == NULL) {
        int kept = errno;
        free(r);
        if (fd >= 0) {
            close(fd);
        }
        errno = kept;
        return NULL;
    }
    const char *term = getenv("TERM");
    const struct nl_cast_header header = {.columns = columns,
                                          .rows = rows,
                                          .began_ms = nl_clock_wall_ms(),
                                          .title = title,
                                          .term = term != NULL ? term : ""};
    r->begun_ms = nl_clock_mono_ms();
    write_lines(r, nl_cast_header(&r->lines, &header));
    return r;
}

int nl_record_output(struct nl_record *r, const uint8_t *data, size_t len) {
    return write_lines(r, nl_cast_output(&r->lines, &r->text, age(r), data, len));
}

int nl_record_size(struct nl_record *r, uint32_t columns, uint32_t rows) {
    return write_lines(r, nl_cast_resize(&r->lines, age(r), columns, rows));
}

int nl_record_close(struct nl_record *r) {
    if (r == NULL) {
        return NL_OK;
    }
    int rv = write_lines(r, nl_cast_output_end(&r->lines, &r->text, age(r)));
    rv = fclose(r->file) != 0 ? NL_EIO : rv;
    nl_buf_close(&r->lines);
    free(r);
    return rv;
}
