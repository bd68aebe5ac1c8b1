// The engine's multiplexed stream taken apart: frames of an 8-byte head (stream 0 to 3, three
// zeros, u32 big-endian length) and bytes. Pure: may be fed in any pieces. Source: Docker Engine
// API, "ContainerAttach", stream format.
#ifndef NODELINK_AGENT_DOCKER_MUX_H
#define NODELINK_AGENT_DOCKER_MUX_H

#include <stddef.h>
#include <stdint.h>

enum dk_stream { DK_STDOUT, DK_STDERR, DK_N_STREAMS };
enum { DK_MUX_ERROR_SIZE = 512 };

struct dk_mux {
    uint8_t head[8];
    size_t head_len;  // of the next frame, so far
    uint64_t left;    // bytes of the frame that are still to come
    enum dk_stream stream;
    bool is_error;  // the frame is of stream 3, which carries the engine's own errors
    bool has_error;
    uint8_t error[DK_MUX_ERROR_SIZE];  // the start of these errors
    size_t error_len;
    bool bad;  // what came is no such stream; nothing more is taken
};

// A piece of a stream's bytes, not empty.
typedef void (*dk_mux_take)(void *user, enum dk_stream stream, const uint8_t *data, size_t len);

void dk_mux_init(struct dk_mux *mux);
// NL_OK; NL_ECORRUPT: not the format, and nothing behind it is taken.
int dk_mux_feed(struct dk_mux *mux, const uint8_t *data, size_t len, dk_mux_take take, void *user);
// The stream ended between two frames.
bool dk_mux_whole(const struct dk_mux *mux);

#endif
