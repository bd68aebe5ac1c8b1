#include "common/proto/output.h"

#include <string.h>

bool nl_output_is_streamed(const Nodelink__V1__TaskSpec *spec) {
    return spec->private_output || strcmp(spec->builtin, "send") == 0;
}

Nodelink__V1__OutputAck nl_output_ack(const uint64_t offset[2]) {
    Nodelink__V1__OutputAck ack = NODELINK__V1__OUTPUT_ACK__INIT;
    ack.stdout_offset = offset[0];
    ack.stderr_offset = offset[1];
    return ack;
}

bool nl_output_was_cut(const Nodelink__V1__TaskResult *result) {
    return result != NULL && (result->stdout_cut_bytes > 0 || result->stderr_cut_bytes > 0 ||
                              strstr(result->reason, "stdout" NL_OUTPUT_CUT_AT) != NULL ||
                              strstr(result->reason, "stderr" NL_OUTPUT_CUT_AT) != NULL);
}

bool nl_output_was_lost(const Nodelink__V1__TaskResult *result) {
    return nl_output_lost_bytes(result) > 0 || nl_output_was_cut(result);
}

uint64_t nl_output_lost_bytes(const Nodelink__V1__TaskResult *result) {
    if (result == NULL) {
        return 0;
    }
    uint64_t bytes = result->stdout_cut_bytes + result->stderr_cut_bytes + result->dropped_bytes;
    return bytes < INT64_MAX ? bytes : INT64_MAX;
}
