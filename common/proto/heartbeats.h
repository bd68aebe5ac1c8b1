// The rules of slow heartbeats that nodes and agents share. See "Heartbeats" in
// docs/internals/streams.md.
#ifndef NODELINK_COMMON_PROTO_HEARTBEATS_H
#define NODELINK_COMMON_PROTO_HEARTBEATS_H

#include <nodelink/v1/task.pb-c.h>

// Many proxies close a stream after 60 s without data in one direction. These values keep the
// agent's answers within that time.
#define NL_SLOW_BEAT_MS_MAX 25000
#define NL_SLOW_BEATS_PER_ANSWER 2

// Returns whether a node's message ends the slow heartbeats of its stream.
static inline bool nl_request_is_work(const Nodelink__V1__TaskRequest *request) {
    if (request->control_case == NODELINK__V1__TASK_REQUEST__CONTROL__NOT_SET) {
        return request->task_case != NODELINK__V1__TASK_REQUEST__TASK__NOT_SET;
    }
    return request->control_case != NODELINK__V1__TASK_REQUEST__CONTROL_PING &&
           request->control_case != NODELINK__V1__TASK_REQUEST__CONTROL_PONG;
}

#endif
