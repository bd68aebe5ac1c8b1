// Fuzzes the parser that extracts one file from a stream of files for an HTTP download. The result
// must not depend on how the stream is split or on a slow reader, and a complete file must match
// the reported digest.
#include <assert.h>
#include <string.h>

#include "common/base/crypto.h"
#include "common/tree/plain.h"
#include "tests/fuzz/tree_stream.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { PIECE_MAX = 64 * 1024, FILE_MAX = 4 << 20 };

struct reader {
    uint8_t *file;
    size_t len;
    bool slow, refused;
};

static bool pass(void *user, const void *data, size_t len) {
    struct reader *r = user;
    assert(len <= PIECE_MAX && r->len + len <= FILE_MAX);
    r->refused = r->slow && !r->refused;
    if (!r->refused) {
        memcpy(r->file + r->len, data, len);
        r->len += len;
    }
    return !r->refused;
}

static enum nl_plain_found extract(struct reader *r, const uint8_t *stream, size_t len,
                                   size_t piece) {
    struct nl_plain *plain = nl_plain_new(pass, r);
    enum nl_plain_found found = NL_PLAIN_MORE;
    assert(plain != NULL);
    while (found == NL_PLAIN_FULL || (found == NL_PLAIN_MORE && len > 0)) {
        size_t given = len < piece ? len : piece, taken = 0;
        found = nl_plain_take(plain, stream, given, &taken);
        assert(taken <= given && (found != NL_PLAIN_MORE || taken == given));
        stream += taken;
        len -= taken;
    }
    if (found == NL_PLAIN_WHOLE) {
        uint8_t digest[NL_SHA256_LEN];
        nl_sha256_of(r->file, r->len, digest);
        assert(memcmp(digest, nl_plain_sha256(plain), sizeof digest) == 0);
    } else if (found != NL_PLAIN_MORE) {
        assert(nl_plain_text(plain)[0] != '\0');
    }
    nl_plain_free(plain);
    return found;
}

// The input starts with the size of the pieces that the stream is split into. The rest describes
// the stream's records (see tree_stream.h).
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static uint8_t stream[FUZZ_STREAM_MAX], files[2][FILE_MAX];
    struct reader fast = {.file = files[0]}, slow = {.file = files[1], .slow = true};
    if (size == 0) {
        return 0;
    }
    size_t len = fuzz_tree_stream(stream, data + 1, size - 1);
    enum nl_plain_found found = extract(&fast, stream, len, len);
    assert(extract(&slow, stream, len, data[0] + 1u) == found);
    assert(found != NL_PLAIN_WHOLE ||
           (fast.len == slow.len && memcmp(fast.file, slow.file, fast.len) == 0));
    return 0;
}
