// Fuzzes the meter of request headers. The first input byte is the size of the pieces, and the rest
// follows the HTTP/2 preface. The result must not depend on the pieces. In what the meter lets
// pass, a separate decoder must find no header block above the limit.
#include <assert.h>
#include <nghttp2/nghttp2.h>
#include <sys/param.h>

#include "common/rpc/interpose/header_meter.h"

struct result {
    enum nl_header_verdict verdict;
    size_t passed, excess;
};

static struct result measure(const uint8_t *data, size_t size, size_t piece) {
    struct nl_header_meter *meter = nl_header_meter_new();
    struct result r = {0};
    r.verdict = nl_header_meter_feed(meter, (const uint8_t *)NGHTTP2_CLIENT_MAGIC,
                                     NGHTTP2_CLIENT_MAGIC_LEN, &r.excess);
    for (size_t at = 0; at < size; at += piece) {
        size_t len = MIN(piece, size - at);
        enum nl_header_verdict verdict = nl_header_meter_feed(meter, &data[at], len, &r.excess);
        assert(r.verdict == NL_HEADERS_OK || verdict == r.verdict);
        r.verdict = verdict;
        r.passed += verdict == NL_HEADERS_OK ? len : 0;
    }
    nl_header_meter_free(meter);
    return r;
}

// Adds the fields to *size. Returns false at an error, where a server would close the connection.
static bool decode(nghttp2_hd_inflater *decoder, const uint8_t *data, size_t len, bool is_last,
                   size_t *size) {
    int flags;
    do {
        nghttp2_nv field;
        flags = 0;
        ssize_t used = nghttp2_hd_inflate_hd2(decoder, &field, &flags, data, len, is_last);
        if (used < 0) {
            return false;
        }
        data += used;
        len -= (size_t)used;
        if ((flags & NGHTTP2_HD_INFLATE_EMIT) != 0) {
            *size += field.namelen + field.valuelen + 32;
        }
    } while ((flags & NGHTTP2_HD_INFLATE_EMIT) != 0);
    if (is_last) {
        nghttp2_hd_inflate_end_headers(decoder);
    }
    return true;
}

static void check_blocks(const uint8_t *data, size_t size) {
    nghttp2_hd_inflater *decoder;
    int rc = nghttp2_hd_inflate_new(&decoder);
    assert(rc == 0);
    size_t decoded = 0, wire = 0, len;
    for (bool ok = true; ok && size >= 9; data += 9 + len, size -= 9 + len) {
        size_t declared = (size_t)data[0] << 16 | (size_t)data[1] << 8 | data[2], skip = 0;
        len = MIN(declared, size - 9);
        if (data[3] == NGHTTP2_HEADERS) {
            decoded = wire = 0;
            skip = (data[4] & NGHTTP2_FLAG_PRIORITY) != 0 ? MIN(len, 5) : 0;
        } else if (data[3] != NGHTTP2_CONTINUATION) {
            continue;
        }
        bool is_last = len == declared && (data[4] & NGHTTP2_FLAG_END_HEADERS) != 0;
        ok = decode(decoder, data + 9 + skip, len - skip, is_last, &decoded);
        wire += 9 + len;
        assert(decoded <= NL_HEADER_BLOCK_BYTES_MAX && wire <= NL_HEADER_BLOCK_BYTES_MAX);
    }
    nghttp2_hd_inflate_del(decoder);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    if (size < 2) {
        return 0;
    }
    struct result whole = measure(data + 1, size - 1, size);
    struct result split = measure(data + 1, size - 1, data[0] + 1u);
    assert(whole.verdict == split.verdict && whole.excess == split.excess);
    check_blocks(data + 1, split.passed);
    return 0;
}
