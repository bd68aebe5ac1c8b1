// Rules about task output that agents, nodes and clients share. Pure.
#ifndef NODELINK_COMMON_PROTO_OUTPUT_H
#define NODELINK_COMMON_PROTO_OUTPUT_H

#include <nodelink/v1/command.pb-c.h>
#include <stdint.h>

// A client acknowledges output promptly once it has received this many bytes. Unless the output is
// streamed, nothing waits for a smaller remainder to be acknowledged, because the cluster stores
// the remainder with the result.
#define NL_OUTPUT_ACK_BYTES (32u * 1024u)

// This text follows "stdout" or "stderr" in a result's reason. It is the only way in which an older
// agent reports truncated output, so it must not change.
#define NL_OUTPUT_CUT_AT " cut at byte "

// Whether the output is for one client only: private tasks and downloads.
bool nl_output_is_streamed(const Nodelink__V1__TaskSpec *spec);
Nodelink__V1__OutputAck nl_output_ack(const uint64_t offset[2]);

// Output was cut if the command wrote more than the totals in the result. Output was lost if it was
// cut or if older output was dropped unread. An older agent does not count the lost bytes. `result`
// may be NULL.
bool nl_output_was_cut(const Nodelink__V1__TaskResult *result);
bool nl_output_was_lost(const Nodelink__V1__TaskResult *result);
uint64_t nl_output_lost_bytes(const Nodelink__V1__TaskResult *result);

#endif
