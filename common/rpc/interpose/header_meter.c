#include "common/rpc/interpose/header_meter.h"

#include <assert.h>
#include <nghttp2/nghttp2.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

enum {
    FRAME_HEAD_BYTES = 9,
    PRIORITY_BYTES = 5,
    FIELD_OVERHEAD = 32,
    // The memory of a field besides its text: in gRPC's batch, in its array for the application,
    // and in the call's copy.
    FIELD_MEMORY = 192,
    // A call is already charged this much memory for its headers.
    USUAL_MEMORY = 4096,
    // Twice the table that clients may use. gRPC's encoder counts a binary value before it converts
    // it to base64, so it can refer to an entry that a table of the exact size has dropped.
    TABLE_BYTES = 8192,
};

enum phase { IN_PREFACE, IN_FRAME_HEAD, IN_PAYLOAD, NOT_HTTP2 };

struct nl_header_meter {
    nghttp2_hd_inflater *decoder;  // NULL until the first header block
    enum nl_header_verdict verdict;
    enum phase phase;
    uint8_t head[FRAME_HEAD_BYTES];
    uint8_t position;  // in the preface or the frame's head
    bool in_block;     // a header block has started and is not complete
    bool ends_block;   // the current frame is the block's last
    // The rest of the current frame: first bytes to skip, then bytes to decode.
    uint32_t skip_bytes, block_bytes;
    // The totals of the current block.
    size_t wire_size, decoded_size, memory, excess;
};

struct nl_header_meter *nl_header_meter_new(void) {
    return calloc(1, sizeof(struct nl_header_meter));
}

void nl_header_meter_free(struct nl_header_meter *meter) {
    if (meter != NULL && meter->decoder != NULL) {
        nghttp2_hd_inflate_del(meter->decoder);
    }
    free(meter);
}

static void count_field(struct nl_header_meter *meter, const nghttp2_nv *field, size_t *excess) {
    size_t text = field->namelen + field->valuelen;
    meter->decoded_size += text + FIELD_OVERHEAD;
    meter->memory += text + FIELD_MEMORY;
    size_t covered = USUAL_MEMORY + meter->wire_size + meter->excess;
    if (meter->memory > covered) {
        *excess += meter->memory - covered;
        meter->excess += meter->memory - covered;
    }
}

static enum nl_header_verdict decode(struct nl_header_meter *meter, const uint8_t *data, size_t len,
                                     bool is_last, size_t *excess) {
    for (;;) {
        nghttp2_nv field;
        int flags = 0;
        ssize_t used = nghttp2_hd_inflate_hd2(meter->decoder, &field, &flags, data, len, is_last);
        if (used == NGHTTP2_ERR_NOMEM) {
            return NL_HEADERS_NO_MEMORY;
        }
        if (used < 0) {
            return NL_HEADERS_MALFORMED;
        }
        data += used;
        len -= (size_t)used;
        if ((flags & NGHTTP2_HD_INFLATE_EMIT) != 0) {
            count_field(meter, &field, excess);
        }
        if (meter->decoded_size > NL_HEADER_BLOCK_BYTES_MAX) {
            return NL_HEADERS_TOO_LARGE;
        }
        if ((flags & NGHTTP2_HD_INFLATE_FINAL) != 0) {
            nghttp2_hd_inflate_end_headers(meter->decoder);
            return NL_HEADERS_OK;
        }
        if ((flags & NGHTTP2_HD_INFLATE_EMIT) == 0 && len == 0) {
            return NL_HEADERS_OK;
        }
    }
}

static enum nl_header_verdict create_decoder(struct nl_header_meter *meter) {
    // The library enlarges its table only for this instruction (RFC 7541, 6.3).
    static const uint8_t SET_TABLE_SIZE[] = {0x3f, 0x80 | ((TABLE_BYTES - 31) & 0x7f),
                                             (TABLE_BYTES - 31) >> 7};
    size_t unused = 0;
    if (nghttp2_hd_inflate_new(&meter->decoder) != 0 ||
        nghttp2_hd_inflate_change_table_size(meter->decoder, TABLE_BYTES) != 0) {
        return NL_HEADERS_NO_MEMORY;
    }
    return decode(meter, SET_TABLE_SIZE, sizeof SET_TABLE_SIZE, true, &unused);
}

// Padding is not removed, because gRPC 1.51 does not remove it either. Both decoders must see the
// same bytes.
static enum nl_header_verdict start_frame(struct nl_header_meter *meter) {
    const uint8_t *head = meter->head;
    uint32_t len = (uint32_t)head[0] << 16 | (uint32_t)head[1] << 8 | head[2];
    uint8_t type = head[3], flags = head[4];
    if (meter->in_block != (type == NGHTTP2_CONTINUATION)) {
        return NL_HEADERS_MALFORMED;
    }
    meter->skip_bytes = 0;
    if (type == NGHTTP2_HEADERS) {
        meter->in_block = true;
        meter->wire_size = meter->decoded_size = meter->memory = meter->excess = 0;
        meter->skip_bytes = (flags & NGHTTP2_FLAG_PRIORITY) != 0 ? PRIORITY_BYTES : 0;
    }
    if (!meter->in_block) {
        meter->skip_bytes = len;
        return NL_HEADERS_OK;
    }
    if (len < meter->skip_bytes) {
        return NL_HEADERS_MALFORMED;
    }
    meter->block_bytes = len - meter->skip_bytes;
    meter->ends_block = (flags & NGHTTP2_FLAG_END_HEADERS) != 0;
    meter->wire_size += FRAME_HEAD_BYTES + len;
    if (meter->wire_size > NL_HEADER_BLOCK_BYTES_MAX) {
        return NL_HEADERS_TOO_LARGE;
    }
    return meter->decoder == NULL ? create_decoder(meter) : NL_HEADERS_OK;
}

// The read_ functions return the number of bytes that they used.

static size_t read_preface(struct nl_header_meter *meter, const uint8_t *data, size_t len) {
    static const char PREFACE[] = NGHTTP2_CLIENT_MAGIC;
    size_t n = MIN(len, (size_t)NGHTTP2_CLIENT_MAGIC_LEN - meter->position);
    if (memcmp(data, &PREFACE[meter->position], n) != 0) {
        meter->phase = NOT_HTTP2;  // the server stops at the same byte, and gives its own answer
        return n;
    }
    meter->position = (uint8_t)(meter->position + n);
    if (meter->position == NGHTTP2_CLIENT_MAGIC_LEN) {
        meter->position = 0;
        meter->phase = IN_FRAME_HEAD;
    }
    return n;
}

static size_t read_payload(struct nl_header_meter *meter, const uint8_t *data, size_t len,
                           size_t *excess) {
    uint32_t skipped = (uint32_t)MIN(len, meter->skip_bytes);
    uint32_t decoded = (uint32_t)MIN(len - skipped, meter->block_bytes);
    meter->skip_bytes -= skipped;
    meter->block_bytes -= decoded;
    bool ends_frame = meter->skip_bytes == 0 && meter->block_bytes == 0;
    if (meter->in_block) {
        bool is_last = ends_frame && meter->ends_block;
        meter->verdict = decode(meter, data + skipped, decoded, is_last, excess);
        meter->in_block = !is_last;
    }
    meter->phase = ends_frame ? IN_FRAME_HEAD : IN_PAYLOAD;
    return (size_t)skipped + decoded;
}

static size_t read_frame_head(struct nl_header_meter *meter, const uint8_t *data, size_t len,
                              size_t *excess) {
    size_t n = MIN(len, (size_t)FRAME_HEAD_BYTES - meter->position);
    memcpy(&meter->head[meter->position], data, n);
    meter->position = (uint8_t)(meter->position + n);
    if (meter->position < FRAME_HEAD_BYTES) {
        return n;
    }
    meter->position = 0;
    meter->verdict = start_frame(meter);
    if (meter->verdict != NL_HEADERS_OK) {
        return n;
    }
    // Also without further bytes, because the frame may be empty.
    return n + read_payload(meter, data + n, len - n, excess);
}

enum nl_header_verdict nl_header_meter_feed(struct nl_header_meter *meter, const uint8_t *data,
                                            size_t len, size_t *excess) {
    while (len > 0 && meter->verdict == NL_HEADERS_OK && meter->phase != NOT_HTTP2) {
        size_t used;
        if (meter->phase == IN_PREFACE) {
            used = read_preface(meter, data, len);
        } else if (meter->phase == IN_FRAME_HEAD) {
            used = read_frame_head(meter, data, len, excess);
        } else {
            used = read_payload(meter, data, len, excess);
        }
        assert(used > 0 && used <= len);
        data += used;
        len -= used;
    }
    return meter->verdict;
}
