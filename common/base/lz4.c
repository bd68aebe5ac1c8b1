#include "common/base/lz4.h"

#include <limits.h>
#include <lz4.h>
#include <lz4frame.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"

// Not worth a call.
enum { PACK_BYTES_MIN = 256 };

size_t nl_lz4_pack(const void *data, size_t len, uint8_t *out, size_t cap) {
    if (len == 0 || len > LZ4_MAX_INPUT_SIZE || cap > INT_MAX) {
        return 0;
    }
    int n = LZ4_compress_default(data, (char *)out, (int)len, (int)cap);
    return n > 0 ? (size_t)n : 0;
}

int nl_lz4_unpack(const uint8_t *data, size_t len, uint8_t *out, size_t size) {
    if (len > INT_MAX || size > INT_MAX) {
        return NL_ECORRUPT;
    }
    int n = LZ4_decompress_safe((const char *)data, (char *)out, (int)len, (int)size);
    return n >= 0 && (size_t)n == size ? NL_OK : NL_ECORRUPT;
}

void nl_lz4_piece_take(struct nl_lz4_piece *piece, uint8_t *data, size_t len) {
    *piece = (struct nl_lz4_piece){.data = data, .len = len};
    uint8_t *packed = len >= PACK_BYTES_MIN && len <= UINT32_MAX ? malloc(len) : NULL;
    size_t n = packed != NULL ? nl_lz4_pack(data, len, packed, len - 1) : 0;
    if (n == 0) {
        free(packed);
        return;
    }
    free(data);
    *piece = (struct nl_lz4_piece){.data = packed, .len = n, .size = (uint32_t)len};
}

// ---- frames ----

#define PIECE ((size_t)1 << 20)
// No block of LZ4 grows by more (lz4's doc/lz4_Block_format.md, a length is a sum of 255s).
#define RATIO_MAX 255
static const uint8_t MAGIC[4] = {0x04, 0x22, 0x4d, 0x18};

bool nl_lz4_is_frame(const void *data, size_t len) {
    return len >= sizeof MAGIC && memcmp(data, MAGIC, sizeof MAGIC) == 0;
}

struct packing {
    LZ4F_cctx *context;
    LZ4F_preferences_t how;
    uint8_t *out;
    size_t len, cap;
};

static bool packed(struct packing *p, size_t n) {
    p->len += LZ4F_isError(n) ? 0 : n;
    return !LZ4F_isError(n);
}

static bool pack_pieces(struct packing *p, const uint8_t *data, size_t len,
                        void (*pause)(void *user), void *user) {
    // Unused pages take no memory, whereas growing the buffer would copy them.
    p->cap =
        LZ4F_HEADER_SIZE_MAX + LZ4F_compressBound(len, &p->how) + LZ4F_compressBound(0, &p->how);
    p->out = malloc(p->cap);
    if (p->out == NULL || !packed(p, LZ4F_compressBegin(p->context, p->out, p->cap, &p->how))) {
        return false;
    }
    for (size_t at = 0; at < len; at += PIECE) {
        size_t n = len - at < PIECE ? len - at : PIECE;
        if (!packed(p, LZ4F_compressUpdate(p->context, p->out + p->len, p->cap - p->len, data + at,
                                           n, NULL))) {
            return false;
        }
        pause(user);
    }
    return packed(p, LZ4F_compressEnd(p->context, p->out + p->len, p->cap - p->len, NULL));
}

int nl_lz4_frame_pack(const void *data, size_t len, void (*pause)(void *user), void *user,
                      uint8_t **ret, size_t *ret_len) {
    struct packing p = {.how = LZ4F_INIT_PREFERENCES};
    p.how.frameInfo.contentSize = len;
    p.how.frameInfo.contentChecksumFlag = LZ4F_contentChecksumEnabled;
    p.how.frameInfo.blockSizeID = LZ4F_max256KB;
    if (LZ4F_isError(LZ4F_createCompressionContext(&p.context, LZ4F_VERSION))) {
        return NL_ENOMEM;
    }
    bool done = pack_pieces(&p, data, len, pause, user);
    LZ4F_freeCompressionContext(p.context);
    if (!done) {
        free(p.out);
        return NL_ENOMEM;
    }
    *ret = p.out;
    *ret_len = p.len;
    return NL_OK;
}

static int unpack_content(LZ4F_dctx *context, const uint8_t *data, size_t len, uint8_t **ret,
                          size_t *ret_len) {
    LZ4F_frameInfo_t info;
    size_t n = len;
    size_t hint = LZ4F_getFrameInfo(context, &info, data, &n);
    if (LZ4F_isError(hint) || info.contentSize == 0 || info.contentSize / RATIO_MAX > len) {
        return NL_ECORRUPT;
    }
    size_t size = (size_t)info.contentSize, room = size, rest = len - n;
    uint8_t *out = malloc(size);
    if (out == NULL) {
        return NL_ENOMEM;
    }
    hint = LZ4F_decompress(context, out, &room, data + n, &rest, NULL);
    if (hint != 0 || room != size || n + rest != len) {
        free(out);
        return NL_ECORRUPT;
    }
    *ret = out;
    *ret_len = size;
    return NL_OK;
}

int nl_lz4_frame_unpack(const uint8_t *data, size_t len, uint8_t **ret, size_t *ret_len) {
    LZ4F_dctx *context;
    if (!nl_lz4_is_frame(data, len)) {
        return NL_ECORRUPT;
    }
    if (LZ4F_isError(LZ4F_createDecompressionContext(&context, LZ4F_VERSION))) {
        return NL_ENOMEM;
    }
    int rv = unpack_content(context, data, len, ret, ret_len);
    LZ4F_freeDecompressionContext(context);
    return rv;
}
