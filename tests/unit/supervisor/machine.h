// Test driver for the supervisor core. A test sends an event and compares the resulting actions
// with the transcript `want`. Times are monotonic milliseconds and start at 1000.
#ifndef NODELINK_TESTS_UNIT_SUPERVISOR_MACHINE_H
#define NODELINK_TESTS_UNIT_SUPERVISOR_MACHINE_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
// cmocka.h needs the four headers above to be included first.
#include <cmocka.h>
#include <signal.h>
#include <stdio.h>

#include "agent/supervisor/core/core.h"
#include "common/base/buf.h"
#include "common/base/err.h"

#define WALL_MS 1700000000000u  // the wall-clock time at monotonic time 0

struct machine {
    struct sup_core *core;
    struct nl_buf said;
    uint64_t now;
};

extern const uint8_t DIGEST[NL_SHA256_LEN], OTHER_DIGEST[NL_SHA256_LEN];

struct sup_limits limits(void);
void open_with(struct machine *m, const struct sup_limits *l);
int setup(void **state);
int teardown(void **state);
void expect(struct machine *m, const struct sup_event *e, const char *want);
void tick_at(struct machine *m, uint64_t now, const char *want);
struct sup_task *run(struct machine *m, const char *id, uint64_t timeout_ms);
struct sup_task *start(struct machine *m, const char *id, uint64_t timeout_ms);
void finish(struct machine *m, struct sup_task *t);
struct sup_task *restored(struct machine *m, const char *id, enum sup_phase phase, int32_t pid);
void reopen(struct machine *m, struct sup_limits l);
// Submits task "t" and advances it until the core asks to spawn its process.
struct sup_task *admit(struct machine *m, struct sup_event request);
struct sup_task *launch(struct machine *m, struct sup_event request);
void close_pipes(struct machine *m, struct sup_task *t, const char *want);
void writes(struct machine *m, struct sup_task *t, unsigned stream, uint64_t bytes);
void readable(struct machine *m, struct sup_task *t, unsigned stream, const char *want);
// Checks that the core's next deadline is `at`, and that a tick at that time produces `want`. It
// first lets another task's timer expire, which makes the core recompute the deadline.
void wakes_at(struct machine *m, uint64_t at, const char *want);

#define EXPECT(m, want, ...) expect(m, &(struct sup_event){__VA_ARGS__}, want)
#define CANCEL(m, want) EXPECT(m, want, .type = SUP_EV_CANCEL, .id = "t", .attempt = 1)
#define ROWS_OF(rows) (sizeof(rows) / sizeof *(rows))
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

// Entry points of the other test files in this program. Each returns its number of failed tests.
int test_core_time(void);
int test_core_spool(void);
int test_core_memory(void);
int test_core_docker(void);

#endif
