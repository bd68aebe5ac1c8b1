// Subscriptions: offsets, credit, fairness, ends, and what the supervisor is told of readers.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "agent/link/core/subs.h"
#include "tests/unit/link/fixture.h"

#define RUNNING NODELINK__V1__TASK_REF__PHASE__RUNNING
#define FINISHED NODELINK__V1__TASK_REF__PHASE__FINISHED

static void with_task(struct fixture *f, const char *id, uint64_t stdout_end) {
    fx_shell(f, 1, id, 1);
    fx_sup_task(f, id, RUNNING, stdout_end);
    fx_forget(f);
}

static void start(struct fixture *f) {
    fx_init(f, "a:1 b:1");
    fx_up(f, 1);
    with_task(f, "t", 1000);
}

static void expect_chunk(struct fixture *f, uint64_t offset, uint32_t len) {
    struct nl_link_output output;
    assert_true(nl_link_core_output_next(f->core, &output));
    assert_int_equal(output.stream, 0);
    assert_int_equal(output.offset, offset);
    assert_int_equal(output.len, len);
    assert_string_equal(output.spool_dir, "spool/x");
}

static void expect_nothing(struct fixture *f) {
    struct nl_link_output output;
    assert_false(nl_link_core_output_next(f->core, &output));
}

static void follows_growth_within_credit(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_open(&f, 1, 9, "t", 100, 600);
    fx_expect(&f, "output\n");
    expect_chunk(&f, 100, 600);
    uint8_t data[600] = {0};
    struct nl_link_output_frame frame;
    nl_link_core_output_frame(f.core, data, &frame);
    assert_int_equal(frame.response.sub, 9);
    assert_int_equal(frame.response.stdout_offset, 100);
    assert_int_equal(frame.response.shell_execute->stdout.len, 600);
    assert_int_equal(frame.response.epoch, 1);
    expect_chunk(&f, 100, 600);  // asking changes nothing
    fx_output_sent(&f);
    expect_nothing(&f);  // no credit left
    fx_credit(&f, 1, 9, 1000);
    expect_chunk(&f, 700, 300);
    fx_output_sent(&f);
    expect_nothing(&f);
    fx_sup_spool(&f, "t", 0, 1500, 0);
    expect_chunk(&f, 1000, 500);
    fx_output_sent(&f);
    fx_forget(&f);
    fx_sup_task(&f, "t", FINISHED, 1700);
    expect_chunk(&f, 1500, 200);
    fx_forget(&f);
    fx_output_sent(&f);
    fx_expect(&f, "1: end sub=9 complete base=0 total=1700\n");
    fx_close(&f);
}

static void what_is_there_now_has_an_end(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_open_now(&f, 1, 1, "t", 100, 600);
    struct nl_link_output_frame frame;
    nl_link_core_output_frame(f.core, NULL, &frame);
    assert_true(frame.response.now);
    expect_chunk(&f, 100, 600);
    fx_output_sent(&f);
    fx_sup_spool(&f, "t", 0, 1500, 0);  // came later
    fx_forget(&f);
    fx_credit(&f, 1, 1, 1000);
    expect_chunk(&f, 700, 300);
    fx_forget(&f);
    fx_output_sent(&f);
    fx_expect(&f, "1: end sub=1 now base=0 total=1500\n");
    expect_nothing(&f);
    fx_open_now(&f, 1, 2, "t", 1500, 600);
    fx_expect(&f, "1: end sub=2 now base=0 total=1500\n");
    fx_close(&f);
}

static void big_output_goes_in_chunks(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    with_task(&f, "t", 800000);
    fx_open(&f, 1, 1, "t", 0, UINT64_MAX);
    uint64_t at = 0;
    struct nl_link_output output;
    while (nl_link_core_output_next(f.core, &output)) {
        assert_int_equal(output.offset, at);
        assert_in_range(output.len, 1, NL_LINK_CHUNK_BYTES_MAX);
        at += output.len;
        fx_output_sent(&f);
    }
    assert_int_equal(at, 800000);
    fx_credit(&f, 1, 1, UINT64_MAX);  // over the top: no wrap
    fx_close(&f);
}

static void expect_pieces(struct fixture *f, const char *pieces) {
    char text[256] = "";
    struct nl_link_output output;
    while (nl_link_core_output_next(f->core, &output)) {
        size_t at = strlen(text);
        snprintf(text + at, sizeof text - at, "%s%u ", output.stream == 0 ? "out" : "err",
                 (unsigned)output.len);
        fx_output_sent(f);
    }
    assert_string_equal(text, pieces);
}

static void both_streams_come_as_they_were_read(void **state) {
    (void)state;
    enum { OUT = 0, ERR = 1 };
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    with_task(&f, "t", 0);
    uint64_t first[] = {2 * 30 + ERR};
    uint64_t second[] = {2 * 5 + OUT, 2 * 6 + ERR, 2 * 7 + OUT}, third[] = {2 * 1 + OUT};
    fx_sup_reads(&f, "t", 0, 30, first, 1);
    fx_sup_reads(&f, "t", 12, 36, second, 3);
    fx_sup_reads(&f, "t", 13, 36, third, 1);
    fx_open(&f, 1, 1, "t", 0, UINT64_MAX);
    expect_pieces(&f, "err30 out5 err6 out8 ");
    fx_open(&f, 1, 2, "t", 3, UINT64_MAX);  // from the middle
    expect_pieces(&f, "err30 out2 err6 out8 ");
    fx_sup_reads(&f, "t", 113, 136, NULL, 0);  // of a supervisor that doesn't say
    expect_pieces(&f, "err100 err100 out100 out100 ");
    for (uint64_t i = 1; i <= 1000; i++) {  // the oldest are forgotten, no byte is
        uint64_t reads[] = {2 * 1 + OUT, 2 * 1 + ERR};
        fx_sup_reads(&f, "t", 113 + i, 136 + i, reads, 2);
    }
    struct nl_link_output output;
    uint64_t sent[2] = {0, 0};
    while (nl_link_core_output_next(f.core, &output)) {
        sent[output.stream] += output.len;
        fx_output_sent(&f);
    }
    assert_true(sent[OUT] == 2 * 1000 && sent[ERR] == 2 * 1000);
    fx_close(&f);
}

static void readers_take_turns(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    with_task(&f, "big", 10000000);
    with_task(&f, "small", 10);
    fx_open(&f, 1, 1, "big", 0, UINT64_MAX);
    fx_open(&f, 1, 2, "small", 0, UINT64_MAX);
    expect_chunk(&f, 0, NL_LINK_CHUNK_BYTES_MAX);
    fx_output_sent(&f);
    expect_chunk(&f, 0, 10);
    fx_output_sent(&f);
    expect_chunk(&f, NL_LINK_CHUNK_BYTES_MAX, NL_LINK_CHUNK_BYTES_MAX);
    fx_close(&f);
}

static void ends(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_open(&f, 1, 1, "unknown", 0, 10);
    fx_expect(&f, "1: end sub=1 gone base=0 total=0\n");
    fx_sup_spool(&f, "t", 500, 1000, 0);
    fx_open(&f, 1, 2, "t", 499, 10);
    fx_expect(&f, "1: end sub=2 gap base=500 total=1000\n");
    fx_open(&f, 1, 3, "t", 500, 10);
    fx_expect(&f, "output\n");
    fx_open(&f, 1, 3, "t", 500, 10);  // the number is taken: ignored
    fx_expect(&f, "");
    struct nl_link_event event = {.type = NL_LINK_OUTPUT_FAILED};
    event.output_failed.message = "input/output error";
    fx_step(&f, &event);
    fx_expect(&f, "1: end sub=3 error base=500 total=1000\n");
    fx_open(&f, 1, 4, "t", 500, 10);
    event.output_failed.gone = true;
    fx_forget(&f);
    fx_step(&f, &event);
    fx_expect(&f, "1: end sub=4 gone base=500 total=1000\n");
    expect_nothing(&f);
    fx_close(&f);
}

// Dropped while it was read, before the supervisor has said so.
static void what_goes_under_a_reader(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_open(&f, 1, 1, "t", 0, UINT64_MAX);
    fx_open(&f, 1, 2, "t", 900, UINT64_MAX);
    fx_forget(&f);
    struct nl_link_event event = {.type = NL_LINK_OUTPUT_DROPPED, .base = {800, 0}};
    fx_step(&f, &event);
    fx_expect(&f, "1: end sub=1 gap base=800 total=1000\noutput\n");
    expect_chunk(&f, 900, 100);
    event.base[0] = 1200;
    fx_forget(&f);
    fx_step(&f, &event);
    fx_expect(&f, "1: end sub=2 gap base=1200 total=1200\n");
    expect_nothing(&f);
    fx_close(&f);
}

static void expect_stderr(struct fixture *f, uint64_t offset, uint32_t len) {
    struct nl_link_output output;
    struct nl_link_output_frame frame;
    uint8_t data[1] = {0};
    assert_true(nl_link_core_output_next(f->core, &output));
    assert_int_equal(output.stream, 1);
    assert_int_equal(output.offset, offset);
    assert_int_equal(output.len, len);
    nl_link_core_output_frame(f->core, data, &frame);
    assert_int_equal(frame.response.shell_execute->stdout.len, 0);
    assert_int_equal(frame.response.shell_execute->stderr.len, len);
    assert_int_equal(frame.response.stderr_offset, offset);
    assert_false(frame.response.now);
}

static void stderr_follows_stdout(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_sup_stderr(&f, "t", 0, 700000);
    fx_open(&f, 1, 9, "t", 0, UINT64_MAX);
    expect_chunk(&f, 0, 1000);
    fx_output_sent(&f);
    expect_stderr(&f, 0, NL_LINK_CHUNK_BYTES_MAX);
    fx_output_sent(&f);
    fx_sup_spool(&f, "t", 0, 1200, 0);
    expect_chunk(&f, 1000, 200);  // in turn
    fx_output_sent(&f);
    expect_stderr(&f, NL_LINK_CHUNK_BYTES_MAX, NL_LINK_CHUNK_BYTES_MAX);
    fx_output_sent(&f);
    expect_stderr(&f, 2 * NL_LINK_CHUNK_BYTES_MAX, 700000 - 2 * NL_LINK_CHUNK_BYTES_MAX);
    fx_forget(&f);
    fx_output_sent(&f);
    expect_nothing(&f);
    fx_credit(&f, 1, 9, 701200);  // all of it has arrived
    fx_expect(&f, "sup release t 1200 stderr 700000\n");
    fx_sup_task(&f, "t", FINISHED, 1200);
    assert_non_null(
        strstr(f.transcript, "end sub=9 complete base=0 total=1200 stderr base=0 total=700000\n"));
    fx_close(&f);
}

static void a_gap_in_stderr(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_sup_stderr(&f, "t", 300, 700);
    fx_open(&f, 1, 1, "t", 0, 10);
    fx_expect(&f, "1: end sub=1 gap base=0 total=1000 stderr base=300 total=700\n");
    fx_close(&f);
}

static void a_reader_may_leave(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_open(&f, 1, 1, "t", 0, 100);
    Nodelink__V1__OutputClose close = NODELINK__V1__OUTPUT_CLOSE__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    close.sub = 1;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_CLOSE;
    request.output_close = &close;
    fx_forget(&f);
    fx_request(&f, 1, &request);
    fx_expect(&f, "");
    expect_nothing(&f);
    fx_advance_alive(&f, 1, 29999);
    assert_null(strstr(f.transcript, "no-reader"));
    fx_advance_alive(&f, 1, 1001);
    assert_non_null(strstr(f.transcript, "sup release t 0 no-reader\n"));
    fx_open(&f, 1, 1, "t", 0, 100);  // its number is free again
    fx_sup_spool(&f, "t", 0, 1000, 100);
    expect_chunk(&f, 0, 100);
    fx_close(&f);
}

static void readers_are_limited(void **state) {
    (void)state;
    struct fixture f;
    const struct nl_link_core_options options = {.agent_id = "agent-1",
                                                 .version = "1",
                                                 .hostname = "h",
                                                 .os = "o",
                                                 .subs_max = 2,
                                                 .backoff_start_ms = 1000,
                                                 .backoff_factor_percent = 150,
                                                 .backoff_cap_ms = 60000,
                                                 .connect_ms = 3000};
    fx_init_with(&f, "a:1", &options);
    fx_up(&f, 1);
    with_task(&f, "t", 0);
    fx_open(&f, 1, 1, "t", 0, 10);
    fx_open(&f, 1, 2, "t", 0, 10);
    fx_forget(&f);
    fx_open(&f, 1, 3, "t", 0, 10);
    fx_expect(&f, "1: end sub=3 error base=0 total=0\n");
    fx_close(&f);
}

// The supervisor may drop what nobody needs, and only that.
static void release(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_up(&f, 1);
    with_task(&f, "t", 1000000);
    fx_open(&f, 1, 1, "t", 0, 600000);
    fx_open(&f, 1, 2, "t", 0, 600000);
    fx_forget(&f);
    struct nl_link_output output;
    while (nl_link_core_output_next(f.core, &output)) {
        fx_output_sent(&f);
    }
    fx_forget(&f);
    fx_credit(&f, 1, 1, 500000);  // reader 1 has taken them, reader 2 has not
    assert_null(strstr(f.transcript, "release"));
    fx_forget(&f);
    fx_credit(&f, 1, 2, 400000);
    assert_non_null(strstr(f.transcript, "sup release t 400000\n"));
    fx_closed(&f, 1, 14, "gone");  // the readers come again elsewhere: kept for a while
    fx_advance(&f, 29000);
    assert_null(strstr(f.transcript, "no-reader"));
    fx_advance(&f, 2000);
    assert_non_null(strstr(f.transcript, "sup release t 400000 no-reader\n"));
    fx_close(&f);
}

// A reader of a spool that may be dropped under it waits for the supervisor's word.
static void fence(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_advance_alive(&f, 1, 32000);
    assert_non_null(strstr(f.transcript, "sup release t 0 no-reader\n"));
    fx_sup_spool(&f, "t", 0, 1000, 1);
    fx_forget(&f);
    fx_open(&f, 1, 1, "t", 0, 5000);
    fx_expect(&f, "sup release t 0\n");
    expect_nothing(&f);
    fx_sup_spool(&f, "t", 0, 2000, 1);  // said before it knew of the reader
    expect_nothing(&f);
    fx_sup_spool(&f, "t", 700, 2000, 2);
    fx_expect(&f, "1: end sub=1 gap base=700 total=2000\n");
    fx_open(&f, 1, 2, "t", 700, 5000);
    expect_chunk(&f, 700, 1300);
    fx_close(&f);
}

// What was told before may be done after a second reader has come, and so under it.
static void every_reader_of_what_may_go_is_fenced(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_advance_alive(&f, 1, 32000);  // told: no reader
    fx_open(&f, 1, 1, "t", 0, 5000);
    fx_open(&f, 1, 2, "t", 0, 5000);
    expect_nothing(&f);
    fx_sup_spool(&f, "t", 0, 1000, 2);
    expect_chunk(&f, 0, 1000);
    fx_close(&f);

    start(&f);
    with_task(&f, "u", 600000);
    fx_open(&f, 1, 1, "u", 0, 600000);
    struct nl_link_output output;
    while (nl_link_core_output_next(f.core, &output)) {
        fx_output_sent(&f);
    }
    fx_credit(&f, 1, 1, 600000);  // told: no byte before these is needed
    fx_sup_spool(&f, "u", 0, 600000, 100);
    fx_open(&f, 1, 2, "u", 0, 5000);
    expect_nothing(&f);
    fx_close(&f);
}

static void fence_after_a_new_attach(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_open(&f, 1, 1, "t", 0, 5000);
    expect_chunk(&f, 0, 1000);
    fx_sup_down(&f);
    fx_forget(&f);
    fx_attach(&f, 1);
    fx_sup_task(&f, "t", RUNNING, 1000);
    assert_non_null(strstr(f.transcript, "sup release t 0\n"));
    expect_nothing(&f);
    fx_sup_spool(&f, "t", 0, 1000, 1);
    expect_chunk(&f, 0, 1000);
    fx_close(&f);
}

// No answer would ever lift the fence: the output went meanwhile, or the journal did.
static void reader_of_what_the_supervisor_forgot(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_sup_task(&f, "t", FINISHED, 1000);
    fx_ack(&f, 1, "t");
    fx_open(&f, 1, 3, "t", 0, UINT64_MAX);
    fx_sup_down(&f);
    fx_forget(&f);
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\n1: end sub=3 gone base=0 total=1000\n");
    fx_close(&f);
}

// A stock server knows no readers: it gets all output, in an answer of the request's kind.
static void output_for_a_stock_server(void **state) {
    (void)state;
    for (int docker = 0; docker < 2; docker++) {
        struct fixture f;
        struct nl_link_output_frame frame;
        Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
        Nodelink__V1__DockerOperation operation = NODELINK__V1__DOCKER_OPERATION__INIT;
        Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
        fx_init(&f, "a:1");
        fx_attach(&f, 0);
        fx_headers(&f, 1, false);
        if (docker) {
            run.image = (char *)"busybox";
            operation.operation_case = NODELINK__V1__DOCKER_OPERATION__OPERATION_RUN;
            operation.run = &run;
            request.task_id = (char *)"t";
            request.task_case = NODELINK__V1__TASK_REQUEST__TASK_DOCKER_OPERATION;
            request.docker_operation = &operation;
            fx_request(&f, 1, &request);
        } else {
            fx_shell(&f, 1, "t", 0);
        }
        fx_sup_task(&f, "t", RUNNING, 0);
        fx_sup_spool(&f, "t", 0, 100, 0);
        expect_chunk(&f, 0, 100);
        nl_link_core_output_frame(f.core, NULL, &frame);
        assert_int_equal(frame.response.response_case,
                         docker ? NODELINK__V1__TASK_RESPONSE__RESPONSE_DOCKER_OPERATION
                                : NODELINK__V1__TASK_RESPONSE__RESPONSE_SHELL_EXECUTE);
        fx_close(&f);
    }
}

static void cannot_read(struct fixture *f, bool gone) {
    struct nl_link_event event = {.type = NL_LINK_OUTPUT_FAILED};
    event.output_failed.gone = gone;
    event.output_failed.message = "no such file";
    fx_step(f, &event);
}

enum reader_end { BY_GAP, BY_NOW, BY_COMPLETE, BY_FAILURE, BY_CLOSE, READER_ENDS };

static void come_and_go(struct fixture *f, enum reader_end how) {
    if (how == BY_NOW) {
        fx_open_now(f, 1, 1, "t", 1000, 10);
        return;
    }
    fx_open(f, 1, 1, "t", how == BY_COMPLETE ? 1000 : 0, 10);
    if (how == BY_GAP) {
        fx_sup_spool(f, "t", 1, 1000, 0);
    } else if (how == BY_FAILURE) {
        cannot_read(f, false);
    } else if (how == BY_CLOSE) {
        fx_close_reader(f, 1, 1);
    }
}

static void last_reader_is_missed_after_thirty_seconds(void **state) {
    (void)state;
    for (enum reader_end how = BY_GAP; how < READER_ENDS; how++) {
        struct fixture f;
        start(&f);
        fx_sup_task(&f, "t", how == BY_COMPLETE ? FINISHED : RUNNING, 1000);
        fx_advance_alive(&f, 1, 5000);
        come_and_go(&f, how);
        fx_advance_alive(&f, 1, 29999);
        fx_expect_no(&f, "no-reader");
        fx_advance(&f, 1);
        fx_expect_part(&f, "sup release t 0 no-reader\n");
        fx_sup_task(&f, "t", RUNNING, 1000);
        fx_advance_alive(&f, 1, 40000);
        fx_expect_no(&f, "no-reader");  // once
        fx_close(&f);
    }
}

static void resize_window(struct fixture *f, uint64_t bytes, uint64_t consumed) {
    Nodelink__V1__OutputCredit credit = NODELINK__V1__OUTPUT_CREDIT__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    credit.sub = 1;
    credit.bytes = bytes;
    credit.consumed = consumed;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_CREDIT;
    request.output_credit = &credit;
    fx_request(f, 1, &request);
}

static void a_window_that_changes_releases_only_what_was_consumed(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_sup_spool(&f, "t", 0, 1000000, 0);
    fx_open(&f, 1, 1, "t", 0, 262144);
    fx_output_sent(&f);
    resize_window(&f, 4000000, 100);
    fx_expect_no(&f, "release");
    resize_window(&f, 0, 262144);
    fx_expect(&f, "sup release t 262144\noutput\n");
    fx_close(&f);
}

static void release_is_worth_a_quarter_of_a_mebibyte(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_sup_spool(&f, "t", 0, 1000000, 0);
    fx_open(&f, 1, 1, "t", 0, 262144);
    fx_output_sent(&f);
    fx_credit(&f, 1, 1, 262143);
    fx_expect_no(&f, "release");
    fx_credit(&f, 1, 1, 1);
    fx_expect(&f, "sup release t 262144\noutput\n");
    fx_sup_spool(&f, "t", 0, 1000000, 1);
    fx_forget(&f);
    fx_open(&f, 1, 2, "t", 262144, 10);  // what it needs was kept
    fx_expect(&f, "output\n");
    fx_open(&f, 1, 3, "t", 262143, 10);
    fx_expect(&f, "sup release t 262143\n");
    fx_close(&f);
}

static void reader_of_released_stderr_is_fenced(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    with_task(&f, "t", 0);
    fx_sup_stderr(&f, "t", 0, 262144);
    fx_open(&f, 1, 1, "t", 0, 262144);
    fx_output_sent(&f);
    fx_credit(&f, 1, 1, 262144);
    fx_sup_spool(&f, "t", 0, 0, 1);
    fx_forget(&f);
    fx_open(&f, 1, 2, "t", 0, 10);
    fx_expect(&f, "sup release t 0\n");
    fx_sup_spool(&f, "t", 0, 0, 2);
    expect_stderr(&f, 0, 10);
    fx_close(&f);
}

// An earlier link may have said that nobody reads.
static void first_reader_after_an_attach_is_fenced(void **state) {
    (void)state;
    for (int early = 0; early < 2; early++) {
        struct fixture f;
        start(&f);
        fx_sup_down(&f);
        fx_attach(&f, 1);
        fx_sup_task(&f, "t", RUNNING, 1000);
        if (early) {
            fx_sup_down(&f);
            fx_open(&f, 1, 1, "t", 0, 10);
            fx_sup_spool(&f, "t", 0, 1000, 0);
            expect_nothing(&f);
            fx_attach(&f, 1);
            fx_sup_task(&f, "t", RUNNING, 1000);
        } else {
            fx_open(&f, 1, 1, "t", 0, 10);
        }
        fx_expect_part(&f, "sup release t 0\n");
        expect_nothing(&f);
        fx_sup_spool(&f, "t", 0, 1000, 1);
        fx_credit(&f, 1, 1, 0);
        fx_expect(&f, "output\noutput\n");
        fx_close(&f);
    }
}

static void reader_of_an_acknowledged_task(void **state) {
    (void)state;
    struct fixture f;
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    start(&f);
    fx_sup_task(&f, "t", FINISHED, 1000);
    fx_ack(&f, 1, "t");
    fx_open(&f, 1, 1, "t", 0, 10);
    fx_sup_down(&f);
    fx_attach(&f, 1);
    fx_sup_ended(&f, "t", &result, true);
    fx_expect_part(&f, "sup attach\nsup release t 0\n");
    expect_nothing(&f);
    fx_sup_spool(&f, "t", 0, 1000, 1);
    expect_chunk(&f, 0, 10);
    fx_closed(&f, 1, 14, "gone");
    expect_nothing(&f);
    fx_headers(&f, 2, true);
    fx_welcome(&f, 2, 2);
    fx_open(&f, 2, 1, "t", 5, 10);
    expect_chunk(&f, 5, 10);
    fx_close(&f);
}

static void reader_of_what_is_never_started_is_told(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_shell(&f, 1, "u", 1);
    fx_open(&f, 1, 1, "u", 0, 10);
    fx_sup_refused(&f, "u", "no room");
    fx_expect_part(&f, "'no room'\n1: end sub=1 complete base=0 total=0\n");
    fx_sup_down(&f);
    fx_attach(&f, 1);
    fx_sup_task(&f, "t", RUNNING, 1000);
    fx_open(&f, 1, 2, "u", 0, 10);  // no supervisor would lift a fence
    fx_expect(&f, "sup attach\n1: end sub=2 complete base=0 total=0\n");
    fx_close(&f);
}

static void ends_say_whose_they_are_and_why(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_open(&f, 1, 7, "t", 0, 10);
    cannot_read(&f, false);
    assert_string_equal(f.sent->response->output_end->message, "no such file");
    assert_string_equal(f.sent->response->task_id, "t");
    assert_int_equal(f.sent->response->sub, 7);
    fx_expect(&f, "output\n1: end sub=7 error base=0 total=1000\n");
    f.quiet = true;
    for (uint64_t sub = 1; sub <= 1024; sub++) {
        fx_open(&f, 1, sub, "t", 0, 0);
        assert_null(f.sent);
    }
    fx_open(&f, 1, 1025, "t", 0, 0);
    assert_string_equal(f.sent->response->output_end->message, "the agent has too many readers");
    fx_close(&f);
}

static void driver_is_woken_once_a_step(void **state) {
    (void)state;
    struct fixture f;
    start(&f);
    fx_open(&f, 1, 1, "t", 1000, 10);
    fx_open(&f, 1, 2, "t", 1000, 10);
    fx_sup_spool(&f, "t", 0, 1001, 0);
    fx_expect(&f, "output\n");
    fx_close(&f);
}

// ---- to a stock server -----------------------------------------------------

static void start_stock(struct fixture *f, uint64_t stdout_end) {
    fx_init(f, "a:1");
    fx_up_stock(f);
    fx_running(f, "t", stdout_end);
}

static void stock_server_goes_on_behind_a_gap(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_event dropped = {.type = NL_LINK_OUTPUT_DROPPED, .base = {400, 0}};
    start_stock(&f, 1000);
    f.hide_logs = false;
    fx_step(&f, &dropped);
    fx_expect(&f, "log output was dropped before a stock server could take it: t\noutput\n");
    expect_chunk(&f, 400, 600);
    fx_output_sent(&f);
    fx_sup_stderr(&f, "t", 30, 50);
    struct nl_link_output output;
    assert_true(nl_link_core_output_next(f.core, &output));
    assert_int_equal(output.stream, 1);
    assert_int_equal(output.offset, 30);
    fx_output_sent(&f);
    expect_nothing(&f);
    fx_close(&f);
}

static void stock_result_goes_without_output_that_cannot_be_read(void **state) {
    (void)state;
    struct fixture f;
    start_stock(&f, 1000);
    fx_sup_stderr(&f, "t", 0, 50);
    fx_sup_task(&f, "t", FINISHED, 1000);
    fx_forget(&f);
    cannot_read(&f, true);
    fx_expect(&f, "1: final t completed exit=0\n");
    assert_null(f.sent->tail.spool_dir);
    fx_close(&f);
}

static void next_stock_stream_gets_the_rest_before_the_result(void **state) {
    (void)state;
    for (int stream = 0; stream < 2; stream++) {
        struct fixture f;
        struct nl_link_output output;
        start_stock(&f, 100);
        fx_output_sent(&f);
        fx_closed(&f, 1, 14, "gone");
        fx_sup_stderr(&f, "t", 0, stream == 1 ? 20 : 0);
        fx_sup_task(&f, "t", FINISHED, stream == 0 ? 120 : 100);
        fx_advance(&f, 1000);
        fx_headers(&f, 2, false);
        fx_advance(&f, 500);
        fx_expect(&f, "connect 2 a:1\noutput\n");
        assert_true(nl_link_core_output_next(f.core, &output));
        assert_int_equal(output.stream, stream);
        assert_int_equal(output.len, 20);
        fx_output_sent(&f);
        fx_expect(&f, "2: final t completed exit=0\n");
        fx_close(&f);
    }
}

static void what_was_pushed_is_released(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_output_frame frame;
    start_stock(&f, 300000);
    nl_link_core_output_frame(f.core, NULL, &frame);
    assert_int_equal(frame.response.attempt, 0);  // it knows no such field
    fx_output_sent(&f);
    fx_expect(&f, "sup release t 262144\noutput\n");
    fx_close(&f);
}

static void push_is_fenced_like_a_reader(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 1);
    fx_sup_task(&f, "t", RUNNING, 100);
    fx_headers(&f, 1, false);
    fx_advance(&f, 500);
    fx_expect_part(&f, "1: in-progress t\nsup release t 0\n");
    expect_nothing(&f);
    fx_sup_spool(&f, "t", 0, 100, 1);
    expect_chunk(&f, 0, 100);
    fx_close(&f);
}

// While one stream is all there is, its reads say nothing; later ones follow what came before.
static void order_begins_with_the_second_stream(void **state) {
    (void)state;
    enum { OUT = 0, ERR = 1 };
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    with_task(&f, "t", 0);
    uint64_t alone[] = {2 * 10 + ERR}, both[] = {2 * 3 + OUT, 2 * 4 + ERR};
    fx_sup_reads(&f, "t", 0, 10, alone, 1);
    fx_sup_reads(&f, "t", 20, 30, NULL, 0);
    fx_sup_reads(&f, "t", 23, 34, both, 2);
    fx_open(&f, 1, 1, "t", 0, UINT64_MAX);
    expect_pieces(&f, "out20 err30 out3 err4 ");
    fx_close(&f);
}

static void order_of_the_last_reads_is_kept(void **state) {
    (void)state;
    enum { OUT = 0, ERR = 1 };
    for (uint64_t pairs = 31; pairs <= 32; pairs++) {
        struct fixture f;
        uint64_t reads[] = {2 * 1 + OUT, 2 * 1 + ERR}, last[] = {2 * 1 + OUT, 2 * 1 + OUT};
        fx_init(&f, "a:1");
        fx_up(&f, 1);
        with_task(&f, "t", 0);
        for (uint64_t i = 1; i <= pairs; i++) {
            fx_sup_reads(&f, "t", i, i, reads, 2);
        }
        fx_sup_reads(&f, "t", pairs + 2, pairs, last, 2);
        fx_open(&f, 1, 1, "t", 0, 100);
        expect_chunk(&f, 0, pairs == 31 ? 1 : 16);  // with the 64th the older half goes
        fx_close(&f);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(follows_growth_within_credit),
        cmocka_unit_test(what_is_there_now_has_an_end),
        cmocka_unit_test(big_output_goes_in_chunks),
        cmocka_unit_test(readers_take_turns),
        cmocka_unit_test(ends),
        cmocka_unit_test(what_goes_under_a_reader),
        cmocka_unit_test(stderr_follows_stdout),
        cmocka_unit_test(a_gap_in_stderr),
        cmocka_unit_test(a_reader_may_leave),
        cmocka_unit_test(readers_are_limited),
        cmocka_unit_test(release),
        cmocka_unit_test(both_streams_come_as_they_were_read),
        cmocka_unit_test(fence),
        cmocka_unit_test(every_reader_of_what_may_go_is_fenced),
        cmocka_unit_test(fence_after_a_new_attach),
        cmocka_unit_test(reader_of_what_the_supervisor_forgot),
        cmocka_unit_test(output_for_a_stock_server),
        cmocka_unit_test(last_reader_is_missed_after_thirty_seconds),
        cmocka_unit_test(release_is_worth_a_quarter_of_a_mebibyte),
        cmocka_unit_test(a_window_that_changes_releases_only_what_was_consumed),
        cmocka_unit_test(reader_of_released_stderr_is_fenced),
        cmocka_unit_test(first_reader_after_an_attach_is_fenced),
        cmocka_unit_test(reader_of_an_acknowledged_task),
        cmocka_unit_test(reader_of_what_is_never_started_is_told),
        cmocka_unit_test(ends_say_whose_they_are_and_why),
        cmocka_unit_test(driver_is_woken_once_a_step),
        cmocka_unit_test(stock_server_goes_on_behind_a_gap),
        cmocka_unit_test(stock_result_goes_without_output_that_cannot_be_read),
        cmocka_unit_test(next_stock_stream_gets_the_rest_before_the_result),
        cmocka_unit_test(what_was_pushed_is_released),
        cmocka_unit_test(push_is_fenced_like_a_reader),
        cmocka_unit_test(order_begins_with_the_second_stream),
        cmocka_unit_test(order_of_the_last_reads_is_kept),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
