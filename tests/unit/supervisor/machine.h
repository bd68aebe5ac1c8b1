// The supervisor's core for golden transcripts: an event goes in, and `want` is what it has to ask
// for then. Times are monotonic ms, from 1000 on.
#ifndef NODELINK_TESTS_UNIT_SUPERVISOR_MACHINE_H
#define NODELINK_TESTS_UNIT_SUPERVISOR_MACHINE_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
// cmocka needs the four above first
#include <cmocka.h>
#include <signal.h>
#include <stdio.h>

#include "agent/supervisor/core/core.h"
#include "common/base/buf.h"
#include "common/base/err.h"

#define WALL_MS 1700000000000u  // when the monotonic clock began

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
// Task "t", until its process is asked for.
struct sup_task *admit(struct machine *m, struct sup_event request);
struct sup_task *launch(struct machine *m, struct sup_event request);
void close_pipes(struct machine *m, struct sup_task *t, const char *want);
void writes(struct machine *m, struct sup_task *t, unsigned stream, uint64_t bytes);
void readable(struct machine *m, struct sup_task *t, unsigned stream, const char *want);
// The driver sleeps until the deadline, which is found anew whenever another timer is due.
void wakes_at(struct machine *m, uint64_t at, const char *want);

#define EXPECT(m, want, ...) expect(m, &(struct sup_event){__VA_ARGS__}, want)
#define CANCEL(m, want) EXPECT(m, want, .type = SUP_EV_CANCEL, .id = "t", .attempt = 1)
#define ROWS_OF(rows) (sizeof(rows) / sizeof *(rows))
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

// The other files of the program; each returns how many of its tests failed.
int test_core_time(void);
int test_core_spool(void);
int test_core_memory(void);
int test_core_docker(void);

#endif
