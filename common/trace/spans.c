// Encodes spans as protobuf from back to front, so that a nested message's length is known when its
// length prefix is written.
#include "common/trace/spans.h"

#include <string.h>

#include "common/base/buf.h"

enum { VARINT = 0, FIXED64 = 1, BYTES = 2, FIXED32 = 5 };  // wire types
enum { TEXT_MAX = 256 };

// Protobuf field numbers of the OTLP messages.
enum { REQUEST_RESOURCE_SPANS = 1 };
enum { RESOURCE_SPANS_RESOURCE = 1, RESOURCE_SPANS_SCOPE_SPANS = 2 };
enum { RESOURCE_ATTRIBUTES = 1 };
enum { SCOPE_SPANS_SCOPE = 1, SCOPE_SPANS_SPANS = 2 };
enum { SCOPE_NAME = 1, SCOPE_VERSION = 2 };
enum {
    SPAN_TRACE_ID = 1,
    SPAN_ID = 2,
    SPAN_TRACE_STATE = 3,
    SPAN_PARENT = 4,
    SPAN_NAME = 5,
    SPAN_KIND = 6,
    SPAN_START = 7,
    SPAN_END = 8,
    SPAN_ATTRIBUTES = 9,
    SPAN_LINKS = 13,
    SPAN_STATUS = 15,
    SPAN_FLAGS = 16,
};
enum { LINK_TRACE_ID = 1, LINK_SPAN_ID = 2, LINK_TRACE_STATE = 3, LINK_FLAGS = 6 };
enum { STATUS_MESSAGE = 2, STATUS_CODE = 3 };
enum { KEY_VALUE_KEY = 1, KEY_VALUE_VALUE = 2 };
enum { VALUE_TEXT = 1, VALUE_NUMBER = 3 };

struct writer {
    uint8_t *start, *at, *end;
    bool full;
};

static void prepend_raw(struct writer *w, const void *data, size_t len) {
    if (w->full || (size_t)(w->at - w->start) < len) {
        w->full = true;
        return;
    }
    w->at -= len;
    memcpy(w->at, data, len);
}

static void put_varint(struct writer *w, uint64_t value) {
    uint8_t bytes[10];
    size_t n = 0;
    do {
        bytes[n++] = (uint8_t)((value & 0x7f) | (value > 0x7f ? 0x80 : 0));
        value >>= 7;
    } while (value > 0);
    prepend_raw(w, bytes, n);
}

static void put_tag(struct writer *w, unsigned field, unsigned type) {
    put_varint(w, (uint64_t)field << 3 | type);
}

static void put_number(struct writer *w, unsigned field, uint64_t value) {
    put_varint(w, value);
    put_tag(w, field, VARINT);
}

static void put_fixed(struct writer *w, unsigned field, uint64_t value, size_t len) {
    uint8_t bytes[8] = {0};
    nl_put_little_endian(bytes, value, len);
    prepend_raw(w, bytes, len);
    put_tag(w, field, len == 8 ? FIXED64 : FIXED32);
}

static void put_bytes(struct writer *w, unsigned field, const void *data, size_t len) {
    prepend_raw(w, data, len);
    put_varint(w, len);
    put_tag(w, field, BYTES);
}

static void put_text(struct writer *w, unsigned field, const char *text) {
    size_t len = strnlen(text, TEXT_MAX + 1);
    if (len > TEXT_MAX) {  // cut at a character boundary
        for (len = TEXT_MAX; len > 0 && ((uint8_t)text[len] & 0xc0) == 0x80; len--) {
        }
    }
    put_bytes(w, field, text, len);
}

// Wraps the bytes written since `end` as a nested message in this field.
static void wrap_as_message(struct writer *w, unsigned field, const uint8_t *end) {
    put_varint(w, (uint64_t)(end - w->at));
    put_tag(w, field, BYTES);
}

static void put_attribute(struct writer *w, unsigned field, const struct nl_span_attribute *a) {
    if (a->key == NULL) {
        return;
    }
    const uint8_t *end = w->at;
    if (a->text != NULL) {
        put_text(w, VALUE_TEXT, a->text);
    } else {
        put_number(w, VALUE_NUMBER, (uint64_t)a->number);
    }
    wrap_as_message(w, KEY_VALUE_VALUE, end);
    put_text(w, KEY_VALUE_KEY, a->key);
    wrap_as_message(w, field, end);
}

static void put_status(struct writer *w, const struct nl_span *span) {
    const uint8_t *end = w->at;
    if (span->status == NL_SPAN_UNSET) {
        return;
    }
    put_number(w, STATUS_CODE, span->status);
    if (span->status == NL_SPAN_ERROR && span->why != NULL) {
        put_text(w, STATUS_MESSAGE, span->why);
    }
    wrap_as_message(w, SPAN_STATUS, end);
}

static void put_flags(struct writer *w, unsigned field, const struct nl_span *span) {
    // Only sampled spans are exported.
    const struct nl_trace trace = {.sampled = true, .random = span->random};
    put_fixed(w, field, nl_trace_flags(&trace), 4);
}

// Unlike put_text, never truncates, because that would leave half a member.
static void put_trace_state(struct writer *w, unsigned field, const struct nl_span *span) {
    if (span->state != NULL && span->state[0] != '\0') {
        put_bytes(w, field, span->state, strlen(span->state));
    }
}

static void put_link(struct writer *w, const struct nl_span *span) {
    const uint8_t *end = w->at;
    if (span->link != NULL) {
        put_flags(w, LINK_FLAGS, span);
        put_trace_state(w, LINK_TRACE_STATE, span);
        put_bytes(w, LINK_SPAN_ID, span->link, NL_SPAN_ID_LEN);
        put_bytes(w, LINK_TRACE_ID, span->trace_id, NL_TRACE_ID_LEN);
        wrap_as_message(w, SPAN_LINKS, end);
    }
}

static size_t get_encoded_bytes(const struct writer *w, const uint8_t **ret) {
    *ret = w->at;
    return w->full ? 0 : (size_t)(w->end - w->at);
}

size_t nl_span_encode(const struct nl_span *span, uint8_t buffer[NL_SPAN_BYTES_MAX],
                      const uint8_t **ret) {
    struct writer w = {buffer, buffer + NL_SPAN_BYTES_MAX, buffer + NL_SPAN_BYTES_MAX, false};
    put_flags(&w, SPAN_FLAGS, span);
    put_status(&w, span);
    put_link(&w, span);
    for (size_t i = span->n_attributes; i > 0; i--) {
        put_attribute(&w, SPAN_ATTRIBUTES, &span->attributes[i - 1]);
    }
    put_fixed(&w, SPAN_END, span->end_ns, 8);
    put_fixed(&w, SPAN_START, span->start_ns, 8);
    put_number(&w, SPAN_KIND, span->kind);
    put_text(&w, SPAN_NAME, span->name);
    if (span->parent != NULL) {
        put_bytes(&w, SPAN_PARENT, span->parent, NL_SPAN_ID_LEN);
    }
    put_trace_state(&w, SPAN_TRACE_STATE, span);
    put_bytes(&w, SPAN_ID, span->id, NL_SPAN_ID_LEN);
    put_bytes(&w, SPAN_TRACE_ID, span->trace_id, NL_TRACE_ID_LEN);
    wrap_as_message(&w, SCOPE_SPANS_SPANS, w.end);
    return get_encoded_bytes(&w, ret);
}

size_t nl_spans_fit(const uint8_t *spans, size_t len, size_t max, uint64_t *ret_count) {
    static_assert(NL_SPAN_BYTES_MAX < 1 << 14, "the length of a span takes at most two bytes");
    size_t at = 0;
    for (*ret_count = 0; at < len; ++*ret_count) {
        const uint8_t *length = spans + at + 1;  // after the tag
        size_t size =
            length[0] < 0x80 ? 2u + length[0] : 3u + (length[0] & 0x7fu) + length[1] * 128u;
        if (at + size > max) {
            break;
        }
        at += size;
    }
    return at;
}

size_t nl_span_head(const struct nl_span_source *source, size_t spans_len,
                    uint8_t buffer[NL_SPAN_HEAD_MAX], const uint8_t **ret) {
    const struct nl_span_attribute resource[] = {
        {"service.name", source->service, 0},
        {"service.version", source->version, 0},
        {"service.instance.id", source->instance, 0},
    };
    struct writer w = {buffer, buffer + NL_SPAN_HEAD_MAX, buffer + NL_SPAN_HEAD_MAX, false};
    put_text(&w, SCOPE_VERSION, source->version);
    put_text(&w, SCOPE_NAME, "nodelink");
    wrap_as_message(&w, SCOPE_SPANS_SCOPE, w.end);
    put_varint(&w, (uint64_t)(w.end - w.at) + spans_len);
    put_tag(&w, RESOURCE_SPANS_SCOPE_SPANS, BYTES);
    const uint8_t *end = w.at;
    for (size_t i = sizeof resource / sizeof resource[0]; i > 0; i--) {
        put_attribute(&w, RESOURCE_ATTRIBUTES, &resource[i - 1]);
    }
    wrap_as_message(&w, RESOURCE_SPANS_RESOURCE, end);
    put_varint(&w, (uint64_t)(w.end - w.at) + spans_len);
    put_tag(&w, REQUEST_RESOURCE_SPANS, BYTES);
    return get_encoded_bytes(&w, ret);
}
