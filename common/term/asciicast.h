// Writes a terminal recording in the asciicast v2 format (docs.asciinema.org): a header, then one
// line for each piece of output, resize or remark. The functions append whole lines to `out`. They
// fail like nl_buf_append (NL_ENOMEM, NL_ETOOBIG) and may then leave a partial line. Any thread.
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

// In these functions, `ms` is the time since the recording started, and must not decrease.
int nl_cast_resize(struct nl_buf *out, uint64_t ms, uint32_t columns, uint32_t rows);
int nl_cast_remark(struct nl_buf *out, uint64_t ms, const char *text);

// Holds an incomplete UTF-8 character until the rest arrives. Zero it before use.
struct nl_cast_text {
    uint8_t rest[4];
    size_t n_rest;
};
int nl_cast_output(struct nl_buf *out, struct nl_cast_text *text, uint64_t ms, const uint8_t *data,
                   size_t len);
// Flushes an incomplete character at the end of the output.
int nl_cast_output_end(struct nl_buf *out, struct nl_cast_text *text, uint64_t ms);

#endif
