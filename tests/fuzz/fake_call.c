#include "tests/fuzz/fake_call.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "common/base/err.h"
#include "common/base/text.h"
#include "common/rpc/reason.h"

void fuzz_require(bool condition, const char *text) {
    if (!condition) {
        fprintf(stderr, "not so: %s\n", text);
        abort();
    }
}

void *fuzz_alloc(size_t size) {
    void *memory = calloc(1, size);
    if (memory == NULL) {
        abort();
    }
    return memory;
}

void fake_call_check(const struct nl_rpc_call *call) {
    fuzz_require(call->replies + call->ends == 1, "a call is answered once");
    fuzz_require(call->refs == 0, "a call that was answered is let go");
}

// What is sent must be a message that anybody can read.
static void check_message(const ProtobufCMessage *message) {
    size_t len = protobuf_c_message_get_packed_size(message);
    uint8_t *data = malloc(len > 0 ? len : 1);
    ProtobufCMessage *again = NULL;
    fuzz_require(data != NULL && protobuf_c_message_pack(message, data) == len, "it packs");
    fuzz_require(nl_rpc_unpack(message->descriptor, data, len, 64 << 20, &again) == 0,
                 "it unpacks");
    nl_rpc_message_free(again);
    free(data);
}

// The real call is freed when it is closed and has no reference.
static void check_alive(const struct nl_rpc_call *call) {
    fuzz_require(!call->closed || call->refs > 0, "a released call is not used");
}

void nl_rpc_call_ref(struct nl_rpc_call *call) {
    check_alive(call);
    call->refs++;
}

void nl_rpc_call_unref(struct nl_rpc_call *call) {
    fuzz_require(call->refs > 0, "a reference is given back once");
    call->refs--;
}

void nl_rpc_call_reply(struct nl_rpc_call *call, const ProtobufCMessage *message) {
    nl_rpc_call_send(call, message);
    call->replies++;
}

int nl_rpc_call_send(struct nl_rpc_call *call, const ProtobufCMessage *message) {
    size_t bytes = protobuf_c_message_get_packed_size(message) + 1;
    check_alive(call);
    check_message(message);
    if (call->cancelled || call->replies + call->ends > 0) {
        return NL_ECLOSED;
    }
    if (call->queued_bytes > 0 && call->queued_bytes + bytes > call->queue_bytes_max) {
        call->full = true;
        return NL_EFULL;
    }
    if (call->on_send != NULL) {
        call->on_send(call->client, message);
    }
    call->queued_bytes += call->stalled ? bytes : 0;
    call->messages++;
    return NL_OK;
}

void nl_rpc_call_finish(struct nl_rpc_call *call, enum nl_rpc_code code, const char *message) {
    fuzz_require(message == NULL || nl_text_utf8_ok(message, strlen(message)),
                 "the status is UTF-8");
    fuzz_require(code != NL_RPC_INTERNAL, "no input is an internal error");
    check_alive(call);
    call->code = code;
    call->ends++;
}

void nl_rpc_call_cancel(struct nl_rpc_call *call) {
    call->cancelled = true;
}

void nl_rpc_call_set_handler(struct nl_rpc_call *call, const struct nl_rpc_handler *handler,
                             void *user) {
    call->handler = handler;
    call->user = user;
}

const char *nl_rpc_call_metadata(const struct nl_rpc_call *call, const char *key) {
    for (size_t i = 0; i < 4 && call->keys[i] != NULL; i++) {
        if (strcmp(call->keys[i], key) == 0) {
            return call->values[i];
        }
    }
    return NULL;
}

char *nl_rpc_call_metadata_list(const struct nl_rpc_call *call, const char *key) {
    const char *value = nl_rpc_call_metadata(call, key);
    return value != NULL ? strdup(value) : NULL;
}

const char *nl_rpc_call_peer(const struct nl_rpc_call *call) {
    return call->peer;
}

void nl_rpc_call_set_retry(struct nl_rpc_call *call, uint64_t ms) {
    (void)call, (void)ms;
}

void nl_rpc_call_set_reason(struct nl_rpc_call *call, enum nl_rpc_reason reason) {
    (void)call, (void)reason;
}

// Only a node with an audit log observes calls, and the targets have none.
void nl_rpc_call_observe(struct nl_rpc_call *call, struct nl_rpc_observer *observer) {
    (void)call, (void)observer;
    fuzz_require(false, "no call is observed");
}

struct nl_rpc_observer *nl_rpc_call_observer(const struct nl_rpc_call *call) {
    (void)call;
    return NULL;
}

void nl_rpc_call_known(struct nl_rpc_call *call) {
    (void)call;
}

const char *nl_rpc_call_method(const struct nl_rpc_call *call) {
    return call->method != NULL ? call->method : "/nodelink.v1.Fuzz/Call";
}

uint64_t nl_rpc_call_time_left_ms(const struct nl_rpc_call *call) {
    return call->time_left_ms;
}

bool nl_rpc_call_is_closed(const struct nl_rpc_call *call) {
    check_alive(call);
    return call->closed || call->cancelled;
}

size_t nl_rpc_call_queued_bytes(const struct nl_rpc_call *call) {
    return call->queued_bytes;
}

void nl_rpc_call_pause(struct nl_rpc_call *call) {
    check_alive(call);
    call->paused = true;
}

void nl_rpc_call_resume(struct nl_rpc_call *call) {
    check_alive(call);
    call->paused = false;
}

const char *nl_rpc_code_name(enum nl_rpc_code code) {
    (void)code;
    return "CODE";
}
