// Rules about task output that agents, nodes and clients share. Pure.
#ifndef NODELINK_COMMON_PROTO_OUTPUT_H
#define NODELINK_COMMON_PROTO_OUTPUT_H

#include <nodelink/v1/command.pb-c.h>
#include <stdbool.h>
#include <stdint.h>

// A client acknowledges this much output promptly. Unless the output is streamed, nobody waits for
// the acknowledgement of a smaller rest, because the cluster stores it with the result.
#define NL_OUTPUT_ACK_BYTES (32u * 1024u)

// Follows "stdout" or "stderr" in a result's reason. It is the only sign of a cut that an older
// agent gives, so the text must not change.
#define NL_OUTPUT_CUT_AT " cut at byte "

// Whether the output is for one client only: private tasks and downloads.
bool nl_output_is_streamed(const Nodelink__V1__TaskSpec *spec);
Nodelink__V1__OutputAck nl_output_ack(const uint64_t offset[2]);

// These accept NULL. Cut: the command wrote more than the result's totals. Lost: it was cut, or
// older output was dropped unread. An older agent does not count the bytes.
bool nl_output_was_cut(const Nodelink__V1__TaskResult *result);
bool nl_output_was_lost(const Nodelink__V1__TaskResult *result);
uint64_t nl_output_lost_bytes(const Nodelink__V1__TaskResult *result);

#endif
