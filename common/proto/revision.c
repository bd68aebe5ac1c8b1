#include "common/proto/revision.h"

#include <inttypes.h>
#include <nodelink/v1/command.pb-c.h>
#include <stdio.h>

// A 64-bit FNV-1a checksum. It allocates no memory, so computing it cannot fail.
struct checksum {
    ProtobufCBuffer buffer;  // must be first, because the callback casts it
    uint64_t value;
};

static void add_to_checksum(ProtobufCBuffer *buffer, size_t len, const uint8_t *data) {
    struct checksum *sum = (void *)buffer;
    for (size_t i = 0; i < len; i++) {
        sum->value = (sum->value ^ data[i]) * UINT64_C(0x100000001b3);
    }
}

void nl_revision(const ProtobufCMessage *record, char out[NL_REVISION_SIZE]) {
    struct checksum sum = {{add_to_checksum}, UINT64_C(0xcbf29ce484222325)};
    if (record == NULL) {
        snprintf(out, NL_REVISION_SIZE, "none");
        return;
    }
    if (record->descriptor == &nodelink__v1__schedule_record__descriptor) {
        const Nodelink__V1__ScheduleRecord *r = (const void *)record;
        const uint8_t pause[] = {r->paused != 0, r->held != 0, r->paused_after_hold != 0};
        add_to_checksum(&sum.buffer, sizeof pause, pause);
        record = &r->schedule->base;
    } else if (record->descriptor == &nodelink__v1__notify_target_record__descriptor) {
        record = &((const Nodelink__V1__NotifyTargetRecord *)(const void *)record)->target->base;
    }
    protobuf_c_message_pack_to_buffer(record, &sum.buffer);
    snprintf(out, NL_REVISION_SIZE, "%016" PRIx64, sum.value);
}
