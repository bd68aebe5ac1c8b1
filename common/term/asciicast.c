#include "common/term/asciicast.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/json_text.h"
#include "common/base/text.h"

int nl_cast_header(struct nl_buf *out, const struct nl_cast_header *h) {
    int rv = nl_buf_printf(out,
                           "{\"version\": 2, \"width\": %" PRIu32 ", \"height\": %" PRIu32
                           ", \"timestamp\": %" PRIu64 ", \"title\": ",
                           h->columns, h->rows, h->began_ms / 1000);
    rv = rv == NL_OK ? nl_json_append_text(out, h->title) : rv;
    rv = rv == NL_OK ? nl_buf_printf(out, ", \"env\": {\"TERM\": ") : rv;
    rv = rv == NL_OK ? nl_json_append_text(out, h->term) : rv;
    return rv == NL_OK ? nl_buf_printf(out, "}}\n") : rv;
}

static int append_event(struct nl_buf *out, uint64_t ms, char kind, const void *data, size_t len) {
    int rv =
        nl_buf_printf(out, "[%" PRIu64 ".%03u, \"%c\", ", ms / 1000, (unsigned)(ms % 1000), kind);
    rv = rv == NL_OK ? nl_json_append_bytes(out, data, len) : rv;
    return rv == NL_OK ? nl_buf_append(out, "]\n", 2) : rv;
}

int nl_cast_resize(struct nl_buf *out, uint64_t ms, uint32_t columns, uint32_t rows) {
    char text[32];
    int n = snprintf(text, sizeof text, "%" PRIu32 "x%" PRIu32, columns, rows);
    return append_event(out, ms, 'r', text, (size_t)n);
}

int nl_cast_remark(struct nl_buf *out, uint64_t ms, const char *text) {
    return append_event(out, ms, 'm', text, strlen(text));
}

int nl_cast_output(struct nl_buf *out, struct nl_cast_text *t, uint64_t ms, const uint8_t *data,
                   size_t len) {
    struct nl_buf all;
    nl_buf_init(&all, 0);
    int rv = nl_buf_append(&all, t->rest, t->n_rest);
    rv = rv == NL_OK ? nl_buf_append(&all, data, len) : rv;
    if (rv == NL_OK) {
        t->n_rest = all.len - nl_text_whole_len((const char *)all.data, all.len);
        all.len -= t->n_rest;
        if (t->n_rest > 0) {
            memcpy(t->rest, all.data + all.len, t->n_rest);
        }
        rv = all.len > 0 ? append_event(out, ms, 'o', all.data, all.len) : NL_OK;
    }
    nl_buf_close(&all);
    return rv;
}

int nl_cast_output_end(struct nl_buf *out, struct nl_cast_text *t, uint64_t ms) {
    size_t n = t->n_rest;
    t->n_rest = 0;
    return n > 0 ? append_event(out, ms, 'o', t->rest, n) : NL_OK;
}
