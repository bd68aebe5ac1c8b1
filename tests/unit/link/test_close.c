// Tests when a reader is told that a command has closed its standard output.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "tests/unit/link/fixture.h"

static void start(struct fixture *f, bool report_close, uint64_t offset, uint64_t credit) {
    Nodelink__V1__OutputOpen open = NODELINK__V1__OUTPUT_OPEN__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    Nodelink__V1__SupSpool spool = NODELINK__V1__SUP_SPOOL__INIT;
    Nodelink__V1__SupTask task = NODELINK__V1__SUP_TASK__INIT;
    fx_init(f, "a:1");
    fx_up(f, 1);
    fx_running(f, "t", 100);
    open.task_id = spool.task_id = task.task_id = "t";
    open.attempt = spool.attempt = task.attempt = 1;
    spool.stdout_end = 100;
    spool.stderr_end = 10;
    spool.stdout_closed = true;
    task.phase = NODELINK__V1__TASK_REF__PHASE__RUNNING;
    task.spool = &spool;
    fx_sup_says(f, &task);
    fx_forget(f);
    open.sub = 9;
    open.stdout_offset = offset;
    open.stderr_offset = offset > 0 ? 10 : 0;
    open.credit = credit;
    open.report_close = report_close;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_OPEN;
    request.output_open = &open;
    fx_request(f, 1, &request);
}

static bool close_was_sent(const struct fixture *f) {
    return f->sent != NULL && f->sent->response->stdout_closed;
}

// Sends all pending output. Returns how many times the close of stdout was reported.
static int send_all(struct fixture *f) {
    struct nl_link_output output;
    int closes = 0;
    while (nl_link_core_output_next(f->core, &output)) {
        fx_output_sent(f);
        closes += close_was_sent(f);
    }
    return closes;
}

static void it_follows_what_was_written_before_it(void **state) {
    (void)state;
    struct fixture f;
    start(&f, true, 0, 109);
    assert_false(close_was_sent(&f));
    assert_int_equal(send_all(&f), 0);
    fx_sup_stderr(&f, "t", 0, 5000);  // later stderr output does not delay the close
    fx_credit(&f, 1, 9, 1);
    assert_int_equal(send_all(&f), 1);
    assert_int_equal(f.sent->response->sub, 9);
    assert_int_equal(f.sent->response->stdout_offset, 100);
    fx_credit(&f, 1, 9, 10000);
    assert_int_equal(send_all(&f), 0);
    fx_close(&f);
}

static void a_reader_that_resumes_at_the_end_gets_it_at_once(void **state) {
    (void)state;
    struct fixture f;
    start(&f, true, 100, 0);
    assert_true(close_was_sent(&f));
    fx_close(&f);
}

static void an_older_node_does_not_get_it(void **state) {
    (void)state;
    struct fixture f;
    start(&f, false, 0, 1000);
    assert_int_equal(send_all(&f), 0);
    fx_close(&f);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(it_follows_what_was_written_before_it),
        cmocka_unit_test(a_reader_that_resumes_at_the_end_gets_it_at_once),
        cmocka_unit_test(an_older_node_does_not_get_it),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
