// What a terminal showed, as an asciicast, version 2 (docs.asciinema.org, "asciicast v2"): a
// header, then a line for each piece of output, change of the size, or remark. All that goes to
// `out` are whole lines. NL_ENOMEM, or NL_ETOOBIG: as nl_buf_append; a part of the line may stand
// there then. Any thread.
#ifndef NODELINK_COMMON_TERM_ASCIICAST_H
#define NODELINK_COMMON_TERM_ASCIICAST_H

#include <stddef.h>
#include <stdint.h>

#include "common/base/buf.h"

struct nl_cast_header {
    uint32_t columns, rows;
    uint64_t began_ms;  // wall clock
    const char *title, *term;
};
int nl_cast_header(struct nl_buf *out, const struct nl_cast_header *header);

// Times are ms since the beginning, and never fall.
int nl_cast_resize(struct nl_buf *out, uint64_t ms, uint32_t columns, uint32_t rows);
int nl_cast_remark(struct nl_buf *out, uint64_t ms, const char *text);

// A character that is cut in two waits here for its rest. Zeroed in the beginning.
struct nl_cast_text {
    uint8_t rest[4];
    size_t n_rest;
};
int nl_cast_output(struct nl_buf *out, struct nl_cast_text *text, uint64_t ms, const uint8_t *data,
                   size_t len);
// Nothing comes behind what waits.
int nl_cast_output_end(struct nl_buf *out, struct nl_cast_text *text, uint64_t ms);

#endif
