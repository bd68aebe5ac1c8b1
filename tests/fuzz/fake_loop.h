// A simulated clock and a replacement for libuv's thread pool. Time advances only on request, and
// disk work runs on the loop thread, so an input always produces the same order of events.
#ifndef NODELINK_TESTS_FUZZ_FAKE_LOOP_H
#define NODELINK_TESTS_FUZZ_FAKE_LOOP_H

#include <stdint.h>

void fake_loop_reset(void);  // before uv_loop_init; no job may be pending
void fake_loop_advance(uint64_t ms);
// Queues a job, such as a disk operation or a reply from Raft.
void fake_loop_post(uint64_t delay_ms, void (*run)(void *user), void *user);
// Runs the oldest job. Returns false if there is none, or if it is not due yet.
bool fake_loop_run_job(void);

#endif
