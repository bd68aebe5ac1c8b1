// LZ4: blocks for bytes that are kept or sent (what doesn't become smaller stays as it is), and
// frames for what is large.
#ifndef NODELINK_COMMON_BASE_LZ4_H
#define NODELINK_COMMON_BASE_LZ4_H

#include <stddef.h>
#include <stdint.h>

// Compresses into out (cap bytes). 0: it does not fit, so with cap < len it would not get smaller.
size_t nl_lz4_pack(const void *data, size_t len, uint8_t *out, size_t cap);
// The inverse, of exactly `size` bytes. NL_OK; NL_ECORRUPT: not a block of that size. Safe with any
// bytes.
int nl_lz4_unpack(const uint8_t *data, size_t len, uint8_t *out, size_t size);

// Bytes that are sent with what they are when unpacked.
struct nl_lz4_piece {
    uint8_t *data;  // owned
    size_t len;
    uint32_t size;  // before packing; 0: as it is
};
// Takes data (malloc), and packs it if that makes it smaller. Without memory it stays as it is.
void nl_lz4_piece_take(struct nl_lz4_piece *piece, uint8_t *data, size_t len);

// Whether these bytes begin as a frame does (LZ4 Frame Format 1.6.1, "Magic Number").
bool nl_lz4_is_frame(const void *data, size_t len);
// One frame, with the content's size and checksum in it. `pause` is called after each megabyte of
// input, for work that is to give way. *ret is owned (malloc). NL_OK or NL_ENOMEM.
int nl_lz4_frame_pack(const void *data, size_t len, void (*pause)(void *user), void *user,
                      uint8_t **ret, size_t *ret_len);
// The inverse; *ret is owned (malloc). NL_ECORRUPT: not one whole frame that says its content's
// size, or another checksum. Safe with any bytes: asks for no more memory than a frame of this
// length can hold.
int nl_lz4_frame_unpack(const uint8_t *data, size_t len, uint8_t **ret, size_t *ret_len);

#endif
