// Keeps the last forwarded bytes of a stream, to check that the container's log still has them at
// the same offset. Length alone cannot show this, because a log may be truncated and grow again. No
// I/O.
#ifndef NODELINK_AGENT_DOCKER_LAST_H
#define NODELINK_AGENT_DOCKER_LAST_H

#include <stddef.h>
#include <stdint.h>

// The engine logs whole lines or 16 KiB pieces of a line, so this size covers one log record.
enum { DK_LAST_BYTES = 20 * 1024 };

struct dk_last {
    uint64_t end;  // current length of the stream
    size_t len;    // `data` holds this many bytes before `end`
    // Holds at least the last DK_LAST_BYTES bytes, or the whole stream if that is shorter.
    uint8_t data[2 * DK_LAST_BYTES];
};
// Initializes `last` for a stream of `end` bytes. `data` is the tail of the output that was already
// forwarded, and may be empty.
void dk_last_init(struct dk_last *last, uint64_t end, const uint8_t *data, size_t len);
void dk_last_add(struct dk_last *last, const uint8_t *data, size_t len);

enum dk_log {
    DK_LOG_WHOLE,
    DK_LOG_BEHIND,  // the log does not contain the last line yet
    DK_LOG_CUT,
};
struct dk_place {
    uint64_t at;  // bytes of the log read so far
    bool differs;
};
void dk_place_feed(struct dk_place *place, const struct dk_last *last, const uint8_t *data,
                   size_t len);
// Returns whether the container's log is whole, behind or truncated. Call this after reading the
// log up to the timestamp of the last forwarded byte.
enum dk_log dk_place_is(const struct dk_place *place, const struct dk_last *last);

#endif
