#include "agent/docker/last.h"

#include <string.h>

void dk_last_init(struct dk_last *last, uint64_t end, const uint8_t *data, size_t len) {
    last->end = end - len;
    last->len = 0;
    dk_last_add(last, data, len);
}

void dk_last_add(struct dk_last *last, const uint8_t *data, size_t len) {
    last->end += len;
    if (len >= DK_LAST_BYTES) {
        data += len - DK_LAST_BYTES;
        len = DK_LAST_BYTES;
        last->len = 0;
    } else if (last->len + len > sizeof last->data) {
        memmove(last->data, last->data + last->len - DK_LAST_BYTES, DK_LAST_BYTES);
        last->len = DK_LAST_BYTES;
    }
    if (len > 0) {
        memcpy(last->data + last->len, data, len);
        last->len += len;
    }
}

void dk_place_feed(struct dk_place *place, const struct dk_last *last, const uint8_t *data,
                   size_t len) {
    uint64_t from = last->end - last->len, to = place->at + len;
    from = from > place->at ? from : place->at;
    to = to < last->end ? to : last->end;
    if (from < to) {
        const uint8_t *known = last->data + (last->len - (size_t)(last->end - from));
        place->differs =
            place->differs || memcmp(known, data + (from - place->at), (size_t)(to - from)) != 0;
    }
    place->at += len;
}

enum dk_log dk_place_is(const struct dk_place *place, const struct dk_last *last) {
    uint64_t missing = place->at < last->end ? last->end - place->at : 0;
    if (place->differs || missing > last->len) {
        return DK_LOG_CUT;
    }
    if (missing == 0) {
        return DK_LOG_WHOLE;
    }
    const uint8_t *unlogged = last->data + (last->len - (size_t)missing);
    return memchr(unlogged, '\n', (size_t)missing) == NULL ? DK_LOG_BEHIND : DK_LOG_CUT;
}
