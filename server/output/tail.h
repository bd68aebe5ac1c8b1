// Decodes the last bytes of a finished task's output, which the replicated state stores.
#ifndef NODELINK_SERVER_OUTPUT_TAIL_H
#define NODELINK_SERVER_OUTPUT_TAIL_H

#include <stddef.h>
#include <stdint.h>

#include <nodelink/v1/task.pb-c.h>

#include "server/output/output.h"

struct nl_tail {
    uint64_t offset[2];  // offset of data[i] in its stream; indexed by enum nl_stream
    uint8_t *data[2];    // owned
    size_t len[2];
};

// Decodes `tail` into *ret. Returns NL_OK, NL_ECORRUPT if the data is malformed, or NL_ENOMEM.
int nl_tail_open(const Nodelink__V1__OutputTail *tail, struct nl_tail *ret);
void nl_tail_close(struct nl_tail *tail);

#endif
