#include "tests/fuzz/tree_stream.h"

#include <string.h>

#include "common/tree/entry.h"

// Keep sizes and offsets small. A sparse-file hole of 2^60 bytes is valid, but takes very long to
// hash.
enum { HOLE_MAX = 0xfffff };

size_t fuzz_tree_stream(uint8_t out[FUZZ_STREAM_MAX], const uint8_t *data, size_t size) {
    size_t len = NL_TREE_MAGIC_LEN;
    memcpy(out, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN);
    while (size >= 2) {
        size_t body = data[1] < size - 2 ? data[1] : size - 2;
        if (len + NL_TREE_HEAD_LEN + body > FUZZ_STREAM_MAX) {
            break;
        }
        uint8_t *payload = out + len + NL_TREE_HEAD_LEN;
        nl_tree_put_head(out + len, (enum nl_tree_type)data[0], body);
        memcpy(payload, data + 2, body);
        if (body >= 8 && (data[0] == NL_TREE_BYTES || data[0] == NL_TREE_END)) {
            nl_tree_put_u64(payload, nl_tree_get_u64(payload) & HOLE_MAX);
        }
        len += NL_TREE_HEAD_LEN + body;
        data += 2 + body;
        size -= 2 + body;
    }
    return len;
}
