// Output made durable beside the supervisor's thread: a large output delays nobody else, and its
// result still comes after it.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
// cmocka needs the four above first
#include <cmocka.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/supervisor/sync.h"
#include "common/base/err.h"
#include "tests/unit/supervisor/harness.h"

// ---- the threads -----------------------------------------------------------

static int temporary_file(void) {
    int fd = open("/tmp", O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    assert_true(fd >= 0);
    assert_int_equal(write(fd, "bytes", 5), 5);
    return fd;
}

static struct sup_sync_job *next_done(struct sup_syncer *s) {
    struct sup_sync_job *job = sup_syncer_take(s);
    while (job == NULL) {
        struct pollfd p = {.fd = sup_syncer_fd(s), .events = POLLIN};
        assert_int_equal(poll(&p, 1, HARNESS_DEADLINE_MS), 1);
        job = sup_syncer_take(s);
    }
    return job;
}

static bool is_open(int fd) {
    return fcntl(fd, F_GETFD) >= 0;
}

static void jobs_come_back(void **state) {
    (void)state;
    struct sup_syncer *s = NULL;
    struct sup_sync_job jobs[40];
    int files[40];
    assert_int_equal(sup_syncer_new(&s), NL_OK);
    assert_null(sup_syncer_take(s));
    for (int i = 0; i < 40; i++) {
        files[i] = temporary_file();
        jobs[i] = (struct sup_sync_job){.files = {-1, files[i]},
                                        .bytes = i % 2 == 0 ? 5 : SUP_SYNC_SMALL_BYTES + 1,
                                        .error = -1};
        sup_syncer_add(s, &jobs[i]);
    }
    unsigned got[40] = {0};
    for (int i = 0; i < 40; i++) {
        struct sup_sync_job *job = next_done(s);
        assert_int_equal(job->error, 0);
        got[job - jobs]++;
    }
    for (int i = 0; i < 40; i++) {
        assert_int_equal(got[i], 1);
        assert_int_equal(jobs[i].files[1], -1);
        assert_false(is_open(files[i]));
    }
    assert_null(sup_syncer_take(s));
    sup_syncer_free(s);
}

// A pipe can't be synced: EINVAL. The file beside it is taken care of all the same.
static void failure_is_said(void **state) {
    (void)state;
    struct sup_syncer *s = NULL;
    int ends[2];
    assert_int_equal(pipe2(ends, O_CLOEXEC), 0);
    assert_int_equal(sup_syncer_new(&s), NL_OK);
    int file = temporary_file();
    struct sup_sync_job job = {.files = {ends[1], file}};
    sup_syncer_add(s, &job);
    assert_ptr_equal(next_done(s), &job);
    assert_int_equal(job.error, EINVAL);
    assert_false(is_open(file));
    close(ends[0]);
    sup_syncer_free(s);
}

static void free_waits(void **state) {
    (void)state;
    struct sup_syncer *s = NULL;
    struct sup_sync_job jobs[20];
    int files[20];
    assert_int_equal(sup_syncer_new(&s), NL_OK);
    for (int i = 0; i < 20; i++) {
        files[i] = temporary_file();
        jobs[i] = (struct sup_sync_job){.files = {files[i], -1}, .bytes = (uint64_t)i << 17};
        sup_syncer_add(s, &jobs[i]);
    }
    sup_syncer_free(s);
    for (int i = 0; i < 20; i++) {
        assert_false(is_open(files[i]));
    }
    sup_syncer_free(NULL);
}

// ---- under a supervisor ----------------------------------------------------
#ifdef NL_FAILPOINTS

enum { LARGE = 3000000 };
#define WRITE_LARGE "head -c 3000000 /dev/zero"

static const char *point_name;

static const char *point(struct harness *h, const char *suffix) {
    static char path[200];
    snprintf(path, sizeof path, "%s/points/%s%s", h->dir, point_name, suffix);
    return path;
}

static void arm(struct harness *h, const char *name, const char *action) {
    point_name = name;
    FILE *f = fopen(point(h, ""), "we");
    assert_non_null(f);
    fputs(action, f);
    assert_int_equal(fclose(f), 0);
}

// The next sync stands still until the file is removed.
static int setup(void **state) {
    struct harness *h = malloc(sizeof *h);
    char dir[100];
    harness_open(h);
    snprintf(dir, sizeof dir, "%s/points", h->dir);
    assert_int_equal(mkdir(dir, 0700), 0);
    arm(h, "exit.before_sync", "stop");
    setenv("NODELINK_FAILPOINT_DIR", dir, 1);
    harness_start(h);
    *state = h;
    return 0;
}

static int teardown(void **state) {
    struct harness *h = *state;
    char suffix[20];
    snprintf(suffix, sizeof suffix, ".%d", (int)h->pid);
    unlink(point(h, suffix));
    harness_close(h);
    free(h);
    return 0;
}

static bool stands(struct harness *h, void *arg) {
    char suffix[20];
    (void)arg;
    snprintf(suffix, sizeof suffix, ".%d", (int)h->pid);
    return access(point(h, suffix), F_OK) == 0;
}

static bool finished(struct harness *h, const char *id) {
    const struct seen *s = harness_seen(h, id);
    return s->task != NULL && s->task->phase == NODELINK__V1__TASK_REF__PHASE__FINISHED;
}

static void large_output_delays_nobody(void **state) {
    struct harness *h = *state;
    char suffix[20];
    harness_shell(h, "large", WRITE_LARGE);
    harness_until(h, stands, NULL, "the sync of the large output");
    for (int i = 0; i < 5; i++) {
        char id[20];
        snprintf(id, sizeof id, "small%d", i);
        harness_shell(h, id, "echo hello; exit 4");
        assert_int_equal(harness_finished(h, id)->exit_code, 4);
        harness_assert_output(h, id, "stdout", "hello\n");
    }
    harness_shell(h, "silent", "exit 5");
    assert_int_equal(harness_finished(h, "silent")->exit_code, 5);
    // Its end is not told before its output is durable, whoever asks.
    harness_cancel(h, "large", "too late");
    harness_shell(h, "after", "exit 6");
    assert_int_equal(harness_finished(h, "after")->exit_code, 6);
    assert_false(finished(h, "large"));
    snprintf(suffix, sizeof suffix, ".%d", (int)h->pid);
    assert_int_equal(unlink(point(h, suffix)), 0);
    const Nodelink__V1__TaskResult *r = harness_finished(h, "large");
    assert_int_equal(r->kind, NODELINK__V1__TASK_RESULT__KIND__EXITED);
    assert_int_equal(r->stdout_bytes, LARGE);
}

static void small_output_does_not_delay_starts(void **state) {
    struct harness *h = *state;
    char suffix[20];
    harness_shell(h, "slow", "echo x");
    harness_until(h, stands, NULL, "the sync of the small output");
    harness_shell(h, "silent", "exit 5");
    assert_int_equal(harness_finished(h, "silent")->exit_code, 5);
    harness_shell(h, "large", WRITE_LARGE);
    assert_int_equal(harness_finished(h, "large")->stdout_bytes, LARGE);
    assert_false(finished(h, "slow"));
    snprintf(suffix, sizeof suffix, ".%d", (int)h->pid);
    assert_int_equal(unlink(point(h, suffix)), 0);
    assert_int_equal(harness_finished(h, "slow")->exit_code, 0);
}

// The result was not recorded, so nobody claims to know it; the bytes are there.
static void killed_while_it_syncs(void **state) {
    struct harness *h = *state;
    harness_shell(h, "large", WRITE_LARGE);
    harness_until(h, stands, NULL, "the sync of the large output");
    harness_kill(h);
    harness_start(h);
    const Nodelink__V1__TaskResult *r = harness_finished(h, "large");
    assert_int_equal(r->kind, NODELINK__V1__TASK_RESULT__KIND__LOST);
    assert_int_equal(r->stdout_bytes, LARGE);
}

// Told to stop: it ends when the output is durable and the result written, not before.
static void stop_waits_for_it(void **state) {
    struct harness *h = *state;
    char suffix[20];
    harness_shell(h, "large", WRITE_LARGE);
    harness_until(h, stands, NULL, "the sync of the large output");
    harness_stop(h, true);
    harness_shell(h, "refused", "true");
    harness_refused(h, "refused");
    assert_false(finished(h, "large"));
    snprintf(suffix, sizeof suffix, ".%d", (int)h->pid);
    assert_int_equal(unlink(point(h, suffix)), 0);
    harness_finished(h, "large");
    assert_int_equal(harness_wait_exit(h), 0);
}

// ---- the journal -----------------------------------------------------------

static void release_sync(struct harness *h) {
    char suffix[20];
    snprintf(suffix, sizeof suffix, ".%d", (int)h->pid);
    assert_int_equal(unlink(point(h, suffix)), 0);
}

static bool has_output(struct harness *h, void *bytes) {
    return harness_seen(h, "chatty")->end[0] >= *(uint64_t *)bytes;
}

// Waits until the supervisor has passed on more output of a running task.
static void loop_turns(struct harness *h) {
    uint64_t bytes = harness_seen(h, "chatty")->end[0] + 6;
    harness_until(h, has_output, &bytes, "output of the running task");
}

// Leaves the task "new" waiting for the sync of its intent.
static void hold_an_intent(struct harness *h) {
    char command[200];
    assert_int_equal(unlink(point(h, "")), 0);
    harness_shell(h, "chatty", "while echo x; do sleep 0.01; done");
    harness_running(h, "chatty");
    arm(h, "journal.sync", "stop");
    snprintf(command, sizeof command, "touch %s", harness_path(h, "started"));
    harness_shell(h, "new", command);
    harness_until(h, stands, NULL, "the sync of the intent");
}

static void a_slow_journal_delays_starts_but_no_output(void **state) {
    struct harness *h = *state;
    hold_an_intent(h);
    harness_shell(h, "later", "exit 7");  // its record needs another sync
    loop_turns(h);
    assert_int_equal(access(harness_path(h, "started"), F_OK), -1);
    assert_null(harness_seen(h, "new")->task);
    assert_null(harness_seen(h, "later")->task);
    release_sync(h);
    assert_int_equal(harness_finished(h, "new")->exit_code, 0);
    assert_int_equal(access(harness_path(h, "started"), F_OK), 0);
    assert_int_equal(harness_finished(h, "later")->exit_code, 7);
}

static void a_cancel_during_the_sync_prevents_the_start(void **state) {
    struct harness *h = *state;
    hold_an_intent(h);
    harness_cancel(h, "new", "not wanted");
    harness_cancel(h, "unknown", "");
    harness_refused(h, "unknown");  // so the first cancel has arrived
    release_sync(h);
    assert_int_equal(harness_finished(h, "new")->kind, NODELINK__V1__TASK_RESULT__KIND__CANCELLED);
    assert_int_equal(access(harness_path(h, "started"), F_OK), -1);
}

static void a_new_link_hears_of_a_task_that_waits_for_the_journal(void **state) {
    struct harness *h = *state;
    assert_int_equal(unlink(point(h, "")), 0);
    arm(h, "journal.sync", "stall:500");
    harness_shell(h, "new", "true");
    harness_until(h, stands, NULL, "the sync of the intent");
    harness_attach(h);
    assert_int_equal(h->attached->tasks, 1);
    assert_int_equal(harness_finished(h, "new")->exit_code, 0);
}

#endif

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(jobs_come_back),
        cmocka_unit_test(failure_is_said),
        cmocka_unit_test(free_waits),
#ifdef NL_FAILPOINTS
        cmocka_unit_test_setup_teardown(large_output_delays_nobody, setup, teardown),
        cmocka_unit_test_setup_teardown(small_output_does_not_delay_starts, setup, teardown),
        cmocka_unit_test_setup_teardown(killed_while_it_syncs, setup, teardown),
        cmocka_unit_test_setup_teardown(stop_waits_for_it, setup, teardown),
        cmocka_unit_test_setup_teardown(a_slow_journal_delays_starts_but_no_output, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_cancel_during_the_sync_prevents_the_start, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_new_link_hears_of_a_task_that_waits_for_the_journal,
                                        setup, teardown),
#endif
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
