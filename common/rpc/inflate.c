// Decompresses messages. gRPC 1.51 inflates a whole message before it checks the size limit, so 1
// MiB can become 1 GiB. Servers therefore disable that and inflate here, in pieces, up to the limit
// for uncompressed messages.

#include <grpc/byte_buffer.h>
#include <stdlib.h>
#include <zlib.h>

#include "common/rpc/internal.h"

#define FIRST_PIECE 4096u
#define GZIP_ONLY 16  // zlib flag: expect a gzip header instead of a zlib header

struct output {
    uint8_t *data;
    size_t len, room, max;
};

// Grows the buffer to at most one byte over the limit, which is enough to detect an overflow.
static int grow_output(struct output *out) {
    if (out->len > out->max) {
        return NL_ETOOBIG;
    }
    size_t room = out->room < FIRST_PIECE / 2 ? FIRST_PIECE : out->room * 2;
    room = room > out->max ? out->max + 1 : room;
    uint8_t *data = realloc(out->data, room);
    if (data == NULL) {
        return NL_ENOMEM;
    }
    out->data = data;
    out->room = room;
    return NL_OK;
}

// Consumes the slice. Sets *ended at the end of the compressed stream.
static int inflate_slice(z_stream *z, const grpc_slice *slice, struct output *out, bool *ended) {
    z->next_in = (Bytef *)(uintptr_t)GRPC_SLICE_START_PTR(*slice);
    z->avail_in = (uInt)GRPC_SLICE_LENGTH(*slice);
    while (!*ended) {
        int error = out->len == out->room ? grow_output(out) : NL_OK;
        if (error != NL_OK) {
            return error;
        }
        z->next_out = out->data + out->len;
        z->avail_out = (uInt)(out->room - out->len);
        int rc = inflate(z, Z_NO_FLUSH);
        out->len = out->room - z->avail_out;
        if (rc == Z_MEM_ERROR) {
            return NL_ENOMEM;
        }
        if (rc != Z_OK && rc != Z_STREAM_END && rc != Z_BUF_ERROR) {
            return NL_EINVAL;
        }
        *ended = rc == Z_STREAM_END;
        if (z->avail_in == 0 && z->avail_out > 0) {
            break;
        }
    }
    return z->avail_in == 0 ? NL_OK : NL_EINVAL;
}

static int inflate_slices(const grpc_slice_buffer *in, bool is_gzip, struct output *out) {
    z_stream z = {0};
    if (inflateInit2(&z, is_gzip ? MAX_WBITS + GZIP_ONLY : MAX_WBITS) != Z_OK) {
        return NL_ENOMEM;
    }
    int error = NL_OK;
    bool ended = false;
    for (size_t i = 0; i < in->count && error == NL_OK; i++) {
        error = inflate_slice(&z, &in->slices[i], out, &ended);
    }
    inflateEnd(&z);
    if (error == NL_OK && out->len > out->max) {
        return NL_ETOOBIG;
    }
    return error == NL_OK && !ended ? NL_EINVAL : error;
}

int nl_rpc_inflate(grpc_byte_buffer **buffer, size_t bytes_max) {
    const grpc_slice_buffer *in = &(*buffer)->data.raw.slice_buffer;
    grpc_compression_algorithm how = (*buffer)->data.raw.compression;
    // An empty message needs no decompression, even if it is marked as compressed.
    if (how == GRPC_COMPRESS_NONE || in->length == 0) {
        return NL_OK;
    }
    struct output out = {.max = bytes_max};
    int error = inflate_slices(in, how == GRPC_COMPRESS_GZIP, &out);
    if (error != NL_OK) {
        free(out.data);
        return error;
    }
    grpc_slice slice = grpc_slice_new(out.data, out.len, free);
    grpc_byte_buffer_destroy(*buffer);
    *buffer = grpc_raw_byte_buffer_create(&slice, 1);
    grpc_slice_unref(slice);
    return NL_OK;
}
