// Checks the contents of streams. The data in each request is replaced with a pattern that depends
// on its offset, so that the receiver notices lost, repeated or misplaced bytes.
#ifndef NODELINK_TESTS_FUZZ_STREAM_CHECKS_H
#define NODELINK_TESTS_FUZZ_STREAM_CHECKS_H

#include "common/base/buf.h"
#include "server/uploads/uploads.h"
#include "tests/fuzz/node.h"

// What all streams of one input share.
struct scenario {
    struct node node;
    char upload_id[NL_UPLOAD_ID_SIZE];  // from the latest UploadReply
    bool compressed_tail;               // the agent sent output that is not the pattern
};

struct stream {
    struct scenario *scenario;
    struct fake_client *client;
    char task_id[NL_STATE_ID_MAX + 1];  // of a WatchTask call without output
    uint64_t next[2];                   // WatchTask: the expected offsets of stdout and stderr
    uint32_t attempt;
    uint64_t uploaded;  // Upload and SendInput: the end of the client's data
    bool confirmed;     // SendInput: a reply has confirmed all requests so far
    bool resumes;       // Upload: the next reply reports how much the node has already stored
    bool complete;      // the node has sent the final message
    struct nl_buf backup;
};

void stream_attach(struct stream *s, struct scenario *scenario, struct fake_client *client);
// Checks the outcome, after the client has read everything and the node has become idle.
void stream_check_outcome(const struct stream *s);
void stream_close(struct stream *s);

#endif
