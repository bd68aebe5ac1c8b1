#include "common/trace/spans.h"

#include <otlp.pb-c.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"

enum { TEXT_MAX = 256, ATTRIBUTES_MAX = 32 };

// The memory of a repeated KeyValue field.
struct attributes {
    Nlotlp__KeyValue *list[ATTRIBUTES_MAX], pairs[ATTRIBUTES_MAX];
    Nlotlp__AnyValue values[ATTRIBUTES_MAX];
};

static ProtobufCBinaryData as_bytes(const void *data, size_t len) {
    return (ProtobufCBinaryData){data != nullptr ? len : 0, (uint8_t *)data};
}

static ProtobufCBinaryData truncate_text(const char *text) {
    size_t len = strnlen(text, TEXT_MAX + 1);
    return as_bytes(text, len > TEXT_MAX ? nl_text_whole_len(text, TEXT_MAX) : len);
}

// Returns the length of out->list.
static size_t convert_attributes(const struct nl_span_attribute *attributes, size_t count,
                                 struct attributes *out) {
    size_t n = 0;
    for (size_t i = 0; i < count; i++) {
        const struct nl_span_attribute *a = &attributes[i];
        if (a->key == nullptr) {
            continue;
        }
        Nlotlp__AnyValue *value = &out->values[n];
        nlotlp__any_value__init(value);
        if (a->text != nullptr) {
            value->value_case = NLOTLP__ANY_VALUE__VALUE_TEXT;
            value->text = truncate_text(a->text);
        } else {
            value->value_case = NLOTLP__ANY_VALUE__VALUE_NUMBER;
            value->number = a->number;
        }
        nlotlp__key_value__init(&out->pairs[n]);
        out->pairs[n].key = truncate_text(a->key);
        out->pairs[n].value = value;
        out->list[n] = &out->pairs[n];
        n++;
    }
    return n;
}

size_t nl_span_encode(const struct nl_span *span, uint8_t buffer[NL_SPAN_BYTES_MAX]) {
    if (span->n_attributes > ATTRIBUTES_MAX) {
        return 0;
    }
    struct attributes attributes;
    Nlotlp__Span m = NLOTLP__SPAN__INIT;
    Nlotlp__Link link = NLOTLP__LINK__INIT;
    Nlotlp__SpanStatus status = NLOTLP__SPAN_STATUS__INIT;
    Nlotlp__ScopeSpans element = NLOTLP__SCOPE_SPANS__INIT;
    m.trace_id = link.trace_id = as_bytes(span->trace_id, NL_TRACE_ID_LEN);
    m.trace_state = link.trace_state = (char *)span->state;
    // Only sampled spans are exported.
    m.flags = link.flags =
        nl_trace_flags(&(struct nl_trace){.sampled = true, .random = span->random});
    m.span_id = as_bytes(span->id, NL_SPAN_ID_LEN);
    m.parent_span_id = as_bytes(span->parent, NL_SPAN_ID_LEN);
    m.name = truncate_text(span->name);
    m.kind = span->kind;
    m.start_time_unix_nano = span->start_ns;
    m.end_time_unix_nano = span->end_ns;
    m.n_attributes = convert_attributes(span->attributes, span->n_attributes, &attributes);
    m.attributes = attributes.list;
    link.span_id = as_bytes(span->link, NL_SPAN_ID_LEN);
    m.link = span->link != nullptr ? &link : nullptr;
    status.code = span->status;
    if (span->status == NL_SPAN_ERROR && span->why != nullptr) {
        status.message = truncate_text(span->why);
    }
    m.status = span->status != NL_SPAN_UNSET ? &status : nullptr;
    element.span = &m;
    if (nlotlp__scope_spans__get_packed_size(&element) > NL_SPAN_BYTES_MAX) {
        return 0;
    }
    return nlotlp__scope_spans__pack(&element, buffer);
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

static int append_message(struct nl_buf *out, const ProtobufCMessage *message) {
    int rv = nl_buf_reserve(out, protobuf_c_message_get_packed_size(message));
    if (rv == NL_OK) {
        out->len += protobuf_c_message_pack(message, out->data + out->len);
    }
    return rv;
}

int nl_spans_request(const struct nl_span_source *source, const uint8_t *spans, size_t len,
                     struct nl_buf *out) {
    const struct nl_span_attribute service[] = {
        {"service.name", source->service, 0},
        {"service.version", source->version, 0},
        {"service.instance.id", source->instance, 0},
    };
    struct attributes attributes;
    struct nl_buf scope_spans = {};
    Nlotlp__Scope scope = NLOTLP__SCOPE__INIT;
    Nlotlp__ScopeSpans head = NLOTLP__SCOPE_SPANS__INIT;
    Nlotlp__Resource resource = NLOTLP__RESOURCE__INIT;
    Nlotlp__ResourceSpans resource_spans = NLOTLP__RESOURCE_SPANS__INIT;
    Nlotlp__Request request = NLOTLP__REQUEST__INIT;
    scope.name = (char *)"nodelink";
    scope.version = truncate_text(source->version);
    head.scope = &scope;
    int rv = append_message(&scope_spans, &head.base);
    rv = rv == NL_OK ? nl_buf_append(&scope_spans, spans, len) : rv;
    resource.n_attributes =
        convert_attributes(service, sizeof service / sizeof service[0], &attributes);
    resource.attributes = attributes.list;
    resource_spans.resource = &resource;
    resource_spans.scope_spans = as_bytes(scope_spans.data, scope_spans.len);
    request.resource_spans = &resource_spans;
    rv = rv == NL_OK ? append_message(out, &request.base) : rv;
    nl_buf_close(&scope_spans);
    return rv;
}
