// Metadata: what came in, as strings; what goes out, as slices.
//
// A lookup treats hyphens and underscores as equal, because some agents send only underscores.

#include <stdlib.h>
#include <string.h>

#include "common/config/value.h"
#include "common/proto/incarnation.h"
#include "common/rpc/internal.h"

// Twice as many as fit into the size limit for metadata. gRPC 1.51 can deliver millions to a
// client, and searching them would block the loop.
enum { HEADERS_MAX = 1024 };

char *nl_rpc_text(const void *data, size_t len) {
    char *text = malloc(len + 1);
    if (text != NULL) {
        memcpy(text, data, len);
        text[len] = '\0';
    }
    return text;
}

char *nl_rpc_slice_text(grpc_slice slice) {
    return nl_rpc_text(GRPC_SLICE_START_PTR(slice), GRPC_SLICE_LENGTH(slice));
}

static char *copy_slice(char *to, grpc_slice slice) {
    memcpy(to, GRPC_SLICE_START_PTR(slice), GRPC_SLICE_LENGTH(slice));
    to += GRPC_SLICE_LENGTH(slice);
    *to++ = '\0';
    return to;
}

struct nl_rpc_headers *nl_rpc_headers_copy(const grpc_metadata_array *array) {
    if (array->count > HEADERS_MAX) {
        return NULL;
    }
    size_t size = sizeof(struct nl_rpc_headers) + array->count * sizeof(struct nl_rpc_metadata);
    for (size_t i = 0; i < array->count; i++) {
        size += GRPC_SLICE_LENGTH(array->metadata[i].key) + 1;
        size += GRPC_SLICE_LENGTH(array->metadata[i].value) + 1;
    }
    struct nl_rpc_headers *headers = malloc(size);
    if (headers == NULL) {
        return NULL;
    }
    headers->count = array->count;
    char *to = (char *)&headers->list[array->count];
    for (size_t i = 0; i < array->count; i++) {
        headers->list[i].key = to;
        to = copy_slice(to, array->metadata[i].key);
        headers->list[i].value = to;
        to = copy_slice(to, array->metadata[i].value);
    }
    return headers;
}

struct nl_rpc_headers *nl_rpc_headers_of(const struct nl_rpc_metadata *metadata) {
    size_t count = 0, size = sizeof(struct nl_rpc_headers);
    for (; metadata[count].key != NULL; count++) {
        size += sizeof *metadata + strlen(metadata[count].key) + strlen(metadata[count].value) + 2;
    }
    struct nl_rpc_headers *headers = malloc(size);
    if (headers == NULL) {
        return NULL;
    }
    headers->count = count;
    char *to = (char *)&headers->list[count];
    for (size_t i = 0; i < count; i++) {
        headers->list[i].key = to;
        to = stpcpy(to, metadata[i].key) + 1;
        headers->list[i].value = to;
        to = stpcpy(to, metadata[i].value) + 1;
    }
    return headers;
}

static bool is_same_key(const char *a, const char *b) {
    while (*a != '\0' && (*a == *b || (*a == '-' && *b == '_') || (*a == '_' && *b == '-'))) {
        a++;
        b++;
    }
    return *a == *b;
}

const char *nl_rpc_headers_get(const struct nl_rpc_headers *headers, const char *key) {
    for (size_t i = 0; headers != NULL && i < headers->count; i++) {
        if (is_same_key(headers->list[i].key, key)) {
            return headers->list[i].value;
        }
    }
    return NULL;
}

char *nl_rpc_call_metadata_list(const struct nl_rpc_call *call, const char *key) {
    const struct nl_rpc_headers *headers = call->headers;
    size_t size = 0;
    for (size_t i = 0; headers != NULL && i < headers->count; i++) {
        if (is_same_key(headers->list[i].key, key)) {
            size += strlen(headers->list[i].value) + 1;
        }
    }
    char *list = size > 0 ? malloc(size) : NULL, *end = list;
    if (list == NULL) {
        return NULL;
    }
    for (size_t i = 0; i < headers->count; i++) {
        if (is_same_key(headers->list[i].key, key)) {
            end = stpcpy(end, headers->list[i].value);
            *end++ = ',';
        }
    }
    list[size - 1] = '\0';
    return list;
}

uint64_t nl_rpc_trailers_retry_ms(const grpc_metadata_array *trailers) {
    uint64_t ms = 0;
    for (size_t i = 0; i < trailers->count; i++) {
        char text[24] = "";
        grpc_slice value = trailers->metadata[i].value;
        if (grpc_slice_str_cmp(trailers->metadata[i].key, NL_RPC_RETRY_KEY) == 0 &&
            GRPC_SLICE_LENGTH(value) < sizeof text) {
            memcpy(text, GRPC_SLICE_START_PTR(value), GRPC_SLICE_LENGTH(value));
            ms = nl_parse_u64(text, &ms) == NL_OK ? ms : 0;
        }
    }
    return ms;
}

static bool is_legal(grpc_slice key, grpc_slice value) {
    return grpc_header_key_is_legal(key) && !grpc_is_binary_header(key) &&
           grpc_header_nonbin_value_is_legal(value);
}

int nl_rpc_outgoing_init(struct nl_rpc_outgoing *out, const struct nl_rpc_metadata *metadata) {
    *out = (struct nl_rpc_outgoing){0};
    size_t count = 0;
    while (metadata != NULL && metadata[count].key != NULL) {
        count++;
    }
    if (count == 0) {
        return NL_OK;
    }
    grpc_metadata *list = calloc(count, sizeof *list);
    if (list == NULL) {
        return NL_ENOMEM;
    }
    bool legal = true;
    for (size_t i = 0; i < count; i++) {
        list[i].key = grpc_slice_from_copied_string(metadata[i].key);
        list[i].value = grpc_slice_from_copied_string(metadata[i].value);
        legal = legal && is_legal(list[i].key, list[i].value);
    }
    *out = (struct nl_rpc_outgoing){.count = count, .list = list};
    if (!legal) {
        nl_rpc_outgoing_close(out);
        return NL_EINVAL;
    }
    return NL_OK;
}

int nl_rpc_outgoing_add(struct nl_rpc_outgoing *out, const char *key, const char *value) {
    grpc_metadata *list = realloc(out->list, (out->count + 1) * sizeof *list);
    if (list == NULL) {
        return NL_ENOMEM;
    }
    list[out->count++] = (grpc_metadata){.key = grpc_slice_from_copied_string(key),
                                         .value = grpc_slice_from_copied_string(value)};
    out->list = list;
    return NL_OK;
}

void nl_rpc_outgoing_close(struct nl_rpc_outgoing *out) {
    for (size_t i = 0; i < out->count; i++) {
        grpc_slice_unref(out->list[i].key);
        grpc_slice_unref(out->list[i].value);
    }
    free(out->list);
    *out = (struct nl_rpc_outgoing){0};
}

// ---- the reason of an error (reason.h) -------------------------------------

// These names are part of the protocol.
static const char *const REASONS[] = {
    [NL_RPC_REASON_OTHER] = "other",
    [NL_RPC_REASON_NO_TOKEN] = "no-token",
    [NL_RPC_REASON_NO_CERTIFICATE] = "no-certificate",
    [NL_RPC_REASON_PEER_REFUSED] = "peer-refused",
    [NL_RPC_REASON_NODE_ABANDONED] = "node-abandoned",
    [NL_RPC_REASON_FORWARD_FAILED] = "forward-failed",
    [NL_RPC_REASON_FORWARD_UNREACHABLE] = "forward-unreachable",
    [NL_RPC_REASON_MAYBE_UNTRACKED] = "maybe-untracked",
};
enum { N_REASONS = sizeof REASONS / sizeof REASONS[0] };
static const char REASON_KEY[] = "nodelink-reason";

grpc_metadata nl_rpc_reason_trailer(enum nl_rpc_reason reason) {
    bool has_name = (size_t)reason < N_REASONS && REASONS[reason] != NULL;
    const char *name = REASONS[has_name ? reason : NL_RPC_REASON_OTHER];
    return (grpc_metadata){.key = grpc_slice_from_static_string(REASON_KEY),
                           .value = grpc_slice_from_static_string(name)};
}

static enum nl_rpc_reason parse_reason(grpc_slice name) {
    for (size_t i = NL_RPC_REASON_OTHER; i < N_REASONS; i++) {
        if (grpc_slice_str_cmp(name, REASONS[i]) == 0) {
            return (enum nl_rpc_reason)i;
        }
    }
    return NL_RPC_REASON_OTHER;
}

void nl_rpc_reason_take(struct nl_rpc_call *call) {
    for (size_t i = 0; i < call->recv_trailers.count; i++) {
        const grpc_metadata *trailer = &call->recv_trailers.metadata[i];
        if (grpc_slice_str_cmp(trailer->key, REASON_KEY) == 0) {
            call->reason = parse_reason(trailer->value);
        }
    }
}

void nl_rpc_call_set_reason(struct nl_rpc_call *call, enum nl_rpc_reason reason) {
    pthread_mutex_lock(&call->mutex);
    call->reason = reason;
    pthread_mutex_unlock(&call->mutex);
}

enum nl_rpc_reason nl_rpc_call_reason(const struct nl_rpc_call *call,
                                      const struct nl_rpc_status *status) {
    if (call == NULL) {
        return NL_RPC_REASON_UNREPORTED;
    }
    // No poller writes the reason once the call has ended.
    if (call->reason != NL_RPC_REASON_UNREPORTED || !call->has_early_status) {
        return call->reason;
    }
    // An early status has no trailers, but only a node sends one.
    bool is_abandoned = status->code == NL_RPC_UNAVAILABLE &&
                        strstr(status->message, NL_INCARNATION_LEFT_TEXT) != NULL;
    return is_abandoned ? NL_RPC_REASON_NODE_ABANDONED : NL_RPC_REASON_OTHER;
}
