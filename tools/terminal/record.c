#include "tools/terminal/record.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>

#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/outfile.h"
#include "common/term/asciicast.h"

struct nl_record {
    struct nl_outfile out;
    bool failed;
    uint64_t begun_ms;
    struct nl_cast_text text;
    struct nl_buf lines;  // formatted but not written yet
};

static uint64_t elapsed_ms(const struct nl_record *r) {
    return nl_clock_mono_ms() - r->begun_ms;
}

static int write_lines(struct nl_record *r, int made) {
    if (made == NL_OK && !r->failed) {
        r->failed = nl_outfile_write(&r->out, r->lines.data, r->lines.len) != NL_OK;
    }
    nl_buf_clear(&r->lines);
    return made != NL_OK ? made : r->failed ? NL_EIO : NL_OK;
}

struct nl_record *nl_record_open(const char *path, uint32_t columns, uint32_t rows,
                                 const char *title) {
    static const struct nl_outfile_options options = {.kind = NL_OUTFILE_NEW};
    struct nl_record *r = calloc(1, sizeof *r);
    if (r == NULL) {
        return NULL;
    }
    if (nl_outfile_open(&r->out, AT_FDCWD, path, &options) != NL_OK) {
        int error = r->out.error;
        nl_outfile_close(&r->out);
        free(r);
        errno = error;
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
    return write_lines(r, nl_cast_output(&r->lines, &r->text, elapsed_ms(r), data, len));
}

int nl_record_size(struct nl_record *r, uint32_t columns, uint32_t rows) {
    return write_lines(r, nl_cast_resize(&r->lines, elapsed_ms(r), columns, rows));
}

int nl_record_close(struct nl_record *r) {
    if (r == NULL) {
        return NL_OK;
    }
    int rv = write_lines(r, nl_cast_output_end(&r->lines, &r->text, elapsed_ms(r)));
    rv = rv == NL_OK ? nl_outfile_commit(&r->out) : rv;
    nl_outfile_close(&r->out);
    nl_buf_close(&r->lines);
    free(r);
    return rv;
}
