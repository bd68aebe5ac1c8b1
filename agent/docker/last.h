// The last bytes of a stream that went out, to see whether a log still has them at their place: one
// that was cut and grew again is as long as one that is whole, and begins elsewhere. Pure.
#ifndef NODELINK_AGENT_DOCKER_LAST_H
#define NODELINK_AGENT_DOCKER_LAST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum { DK_LAST_BYTES = 20 * 1024 };  // the engine logs a line at its end, or when it has 16 KiB

struct dk_last {
    uint64_t end;                     // of the stream, so far
    size_t len;                       // of data: the bytes before `end`
    uint8_t data[2 * DK_LAST_BYTES];  // at least DK_LAST_BYTES of them, if there were so many
};
// Of what went out before, `data` is the end; it may be empty.
void dk_last_init(struct dk_last *last, uint64_t end, const uint8_t *data, size_t len);
void dk_last_add(struct dk_last *last, const uint8_t *data, size_t len);

enum dk_log {
    DK_LOG_WHOLE,
    DK_LOG_BEHIND,  // the line that came last is not in it yet
    DK_LOG_CUT,
};
struct dk_place {
    uint64_t at;  // of the log, so far
    bool differs;
};
void dk_place_feed(struct dk_place *place, const struct dk_last *last, const uint8_t *data,
                   size_t len);
// Once the log was read up to the time of the last byte.
enum dk_log dk_place_is(const struct dk_place *place, const struct dk_last *last);

#endif
