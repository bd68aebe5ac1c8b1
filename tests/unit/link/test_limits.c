// Tests of the link's core: task deadlines, output tails of results, attempts, and failed
// allocations.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "tests/unit/link/fixture.h"
#include "tests/unit/no_memory.h"

#define RUNNING NODELINK__V1__TASK_REF__PHASE__RUNNING
#define FINISHED NODELINK__V1__TASK_REF__PHASE__FINISHED

// ---- deadlines -----------------------------------------------------------------

static void a_deadline_to_finish_is_a_timeout(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell_within(&f, 1, "t1", 1, 0, 0, 5000);
    fx_shell_within(&f, 1, "t2", 1, 3000, 0, 5000);
    fx_shell_within(&f, 1, "t3", 1, 7000, 100, 5000);
    fx_shell_within(&f, 1, "t4", 1, 7000, 0, 0);
    fx_expect(&f,
              "sup run t1/1 timeout=5000 finish=5000\nsup run t2/1 timeout=3000 finish=5000\n"
              "sup run t3/1 timeout=5000 start=100 finish=5000\nsup run t4/1 timeout=7000\n");
    // A new supervisor never received the tasks, so they are sent again with the time that remains.
    fx_sup_down(&f);
    fx_advance_alive(&f, 1, 3000);
    fx_forget(&f);
    fx_attach(&f, 0);
    fx_expect(&f,
              "sup attach\nsup run t1/1 timeout=2000 finish=2000\n"
              "sup run t2/1 timeout=2000 finish=2000\n"
              "1: final t3 failure exit=-1 not-started 'not started by its deadline'\n"
              "sup run t4/1 timeout=7000\n");
    fx_close(&f);
}

static void what_was_not_started_in_time_never_is(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_sup_down(&f);
    fx_shell_within(&f, 1, "t", 1, 0, 500, 0);
    fx_advance(&f, 600);
    fx_forget(&f);
    fx_attach(&f, 0);
    fx_expect(&f,
              "sup attach\n1: final t failure exit=-1 not-started 'not started by its deadline'\n");
    fx_shell_within(&f, 1, "t", 1, 0, 500, 0);  // a resent task gets the result and does not run
    fx_expect(&f, "1: final t failure exit=-1 not-started 'not started by its deadline'\n");
    fx_ack(&f, 1, "t");
    fx_close(&f);
}

// ---- tails ---------------------------------------------------------------------

static void a_result_says_where_its_tail_is(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_sup_spool(&f, "t", 30, 100, 0);
    fx_sup_task(&f, "t", FINISHED, 100);
    assert_int_equal(f.tail_base, 30);
    assert_int_equal(f.tail_end, 100);
    fx_shell(&f, 1, "u", 1);
    fx_sup_task(&f, "u", FINISHED, 0);
    assert_int_equal(f.tail_end, 0);
    fx_close(&f);
}

// A task can be too large for one frame even if its command, environment and binds are each within
// their limits.
static void what_no_frame_holds_is_not_started(void **state) {
    (void)state;
    enum { BINDS = 64, BIND_LEN = 2 * 4095 + 1, WORDS = 6, WORD_LEN = 127 * 1024 };
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    static char bind[BIND_LEN + 1], word[WORD_LEN + 1];
    char *binds[BINDS], *words[WORDS];
    memset(bind, 'p', BIND_LEN);
    memset(word, 'w', WORD_LEN);
    bind[0] = bind[BIND_LEN / 2 + 1] = '/';
    bind[BIND_LEN / 2] = ':';
    for (int i = 0; i < BINDS; i++) {
        binds[i] = bind;
    }
    for (int i = 0; i < WORDS; i++) {
        words[i] = word;
    }
    Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
    run.image = "busybox";
    run.binds = binds;
    run.n_binds = BINDS;
    run.command = words;
    run.n_command = WORDS;
    Nodelink__V1__DockerOperation docker = NODELINK__V1__DOCKER_OPERATION__INIT;
    docker.operation_case = NODELINK__V1__DOCKER_OPERATION__OPERATION_RUN;
    docker.run = &run;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    request.task_id = "t";
    request.attempt = 1;
    request.epoch = 1;
    request.task_case = NODELINK__V1__TASK_REQUEST__TASK_DOCKER_OPERATION;
    request.docker_operation = &docker;
    fx_request(&f, 1, &request);
    fx_expect(&f,
              "1: final t failure exit=-1 docker not-started 'the request is larger than 1 MiB, "
              "the most that the agent can pass on'\n");
    fx_close(&f);
}

// ---- attempts ------------------------------------------------------------------

static Nodelink__V1__TaskRequest attempt_of(const char *id, uint32_t attempt) {
    static Nodelink__V1__ShellExecute shell;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    nodelink__v1__shell_execute__init(&shell);
    shell.cmd = "true";
    request.task_id = (char *)id;
    request.attempt = attempt;
    request.epoch = 1;
    request.task_case = NODELINK__V1__TASK_REQUEST__TASK_SHELL_EXECUTE;
    request.shell_execute = &shell;
    return request;
}

static void a_cancel_is_of_one_attempt(void **state) {
    (void)state;
    struct fixture f;
    Nodelink__V1__TaskCancel cancel = NODELINK__V1__TASK_CANCEL__INIT;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    static const uint32_t ORDER[] = {2, 3, 1};
    for (int i = 0; i < 3; i++) {
        Nodelink__V1__TaskRequest request = attempt_of("t", ORDER[i]);
        fx_request(&f, 1, &request);
    }
    fx_expect(&f, "sup run t/2\nsup run t/3\nsup run t/1\n");
    fx_sup_task(&f, "t", FINISHED, 0);  // attempt 1 finishes
    fx_forget(&f);
    for (uint32_t attempt = 0; attempt < 3; attempt++) {
        Nodelink__V1__TaskRequest request = attempt_of("t", attempt);
        request.task_case = NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL;
        request.task_cancel = &cancel;
        fx_request(&f, 1, &request);
        // A cancel with attempt 0 applies to the latest attempt.
        fx_expect(&f, attempt == 1 ? "1: final t completed exit=0 exited\n" : "sup cancel t ''\n");
    }
    fx_close(&f);
}

// ---- defaults, logs ------------------------------------------------------------

static void so_many_tasks_if_nothing_is_set(void **state) {
    (void)state;
    struct fixture f;
    char id[16];
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    f.quiet = true;
    for (int i = 0; i < 16384; i++) {
        snprintf(id, sizeof id, "t%d", i);
        fx_shell(&f, 1, id, 1);
    }
    f.quiet = false;
    assert_int_equal(nl_link_core_tasks(f.core), 16384);
    fx_shell(&f, 1, "more", 1);
    fx_expect(&f,
              "1: final more failure exit=-1 not-started 'the agent has too many tasks (at most "
              "16384)'\n");
    fx_close(&f);
}

// The agent logs at most ten lines about unexpected messages in ten seconds. The next logged line
// reports how many were suppressed.
static void a_server_can_not_fill_the_log(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    f.hide_logs = false;
    for (int i = 0; i < 13; i++) {
        fx_welcome(&f, 1, 5);
        fx_expect(&f, i < 10 ? "log unexpected Welcome message\n" : "");
    }
    fx_advance(&f, 9999);
    fx_forget(&f);
    fx_welcome(&f, 1, 5);
    fx_expect(&f, "");
    fx_advance(&f, 1);
    fx_forget(&f);
    fx_welcome(&f, 1, 5);
    fx_expect(&f, "log unexpected Welcome message:  (4 lines like this were held back)\n");
    fx_close(&f);
}

// Connection failures are logged at most ten times per minute.
static void failures_do_not_fill_the_log(void **state) {
    (void)state;
    struct fixture f;
    int lines = 0;
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    f.hide_logs = false;
    uint64_t begun = f.now_ms;
    for (int i = 0; f.now_ms < begun + 59999 && i < 1000; i++) {
        fx_forget(&f);
        fx_closed(&f, f.call, 14, "refused");
        lines += strstr(f.transcript, "log connect failed: refused (code 14)\n") != NULL;
        while (nl_link_core_state(f.core) == NL_LINK_NONE) {
            fx_advance(&f, 1);
        }
    }
    assert_int_equal(lines, 10);
    fx_close(&f);
}

// ---- no memory -----------------------------------------------------------------

enum { RUN, CANCEL, OPEN, ACK, HELLO, STOP, KINDS };

static void fill_event(int kind, struct nl_link_event *event, Nodelink__V1__TaskRequest *request) {
    static Nodelink__V1__TaskCancel cancel;
    static Nodelink__V1__OutputOpen open;
    static Nodelink__V1__ResultAck ack;
    nodelink__v1__task_cancel__init(&cancel);
    nodelink__v1__output_open__init(&open);
    nodelink__v1__result_ack__init(&ack);
    *request = attempt_of(kind == RUN ? "new" : "runs", 1);
    *event = (struct nl_link_event){.type = NL_LINK_CALL_MESSAGE, .call = 1, .request = request};
    if (kind == CANCEL) {
        request->task_case = NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL;
        request->task_cancel = &cancel;
    } else if (kind == OPEN) {
        open.sub = open.attempt = 1;
        open.task_id = "runs";
        open.credit = 10;
        request->control_case = NODELINK__V1__TASK_REQUEST__CONTROL_OUTPUT_OPEN;
        request->output_open = &open;
    } else if (kind == ACK) {
        ack.task_id = "ended";
        ack.attempt = 1;
        request->control_case = NODELINK__V1__TASK_REQUEST__CONTROL_RESULT_ACK;
        request->result_ack = &ack;
    } else if (kind == HELLO) {
        *event = (struct nl_link_event){.type = NL_LINK_CALL_HEADERS, .call = 1};
        event->headers.extended = true;
    } else if (kind == STOP) {
        *event = (struct nl_link_event){.type = NL_LINK_STOP};
    }
}

// The core must report every failed allocation, so that the link process exits and restarts with a
// clean state.
static void a_failed_allocation_is_told(void **state) {
    (void)state;
    only_one = true;
    for (int kind = 0; kind < KINDS; kind++) {
        bool failed = true;
        for (long n = 0; failed; n++) {
            struct fixture f;
            struct nl_link_actions actions;
            struct nl_link_event event;
            Nodelink__V1__TaskRequest request;
            fx_init(&f, "a:1");
            if (kind == HELLO) {
                fx_attach(&f, 0);
            } else {
                fx_up(&f, 1);
                fx_shell(&f, 1, "runs", 1);
                fx_sup_task(&f, "runs", RUNNING, 100);
                fx_shell(&f, 1, "ended", 1);
                fx_sup_task(&f, "ended", FINISHED, 100);
            }
            fill_event(kind, &event, &request);
            fail_after = n;
            int rv = nl_link_core_step(f.core, f.now_ms, &event, &actions);
            failed = fail_after < 0;
            fail_after = -1;
            assert_int_equal(rv, failed ? NL_ENOMEM : NL_OK);
            assert_true(failed || n > 0);
            fx_close(&f);
        }
    }
    only_one = false;
}

// ---- requests ------------------------------------------------------------------

static void deadlines_end_at_their_millisecond(void **state) {
    (void)state;
    for (int i = 0; i < 4; i++) {
        struct fixture f;
        bool finish = i / 2 == 1, past = i % 2 == 1;
        fx_init(&f, "a:1");
        fx_up(&f, 1);
        fx_sup_down(&f);
        fx_shell_within(&f, 1, "t", 1, 0, finish ? 0 : 500, finish ? 500 : 0);
        fx_cancel(&f, 1, "t");
        fx_advance(&f, past ? 500 : 499);
        fx_attach(&f, 0);
        assert_int_equal(strstr(f.transcript, "sup cancel") == NULL, past);
        fx_expect_part(&f, past ? "not started by its deadline" : "=1\n");
        fx_close(&f);
    }
}

static void a_deadline_beyond_the_clock_is_none(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell_within(&f, 1, "t", 1, 0, UINT64_MAX, UINT64_MAX - f.now_ms);
    fx_expect(&f, "sup run t/1 timeout=0\n");
    fx_close(&f);
}

static void a_tail_may_be_of_either_stream(void **state) {
    (void)state;
    static const struct {
        uint64_t out_base, err_base;
        bool tail;
    } CASES[] = {{99, 50, true}, {100, 49, true}, {100, 50, false}};
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        struct fixture f;
        fx_init(&f, "a:1");
        fx_up(&f, 1);
        fx_running(&f, "t", 0);
        fx_sup_spool(&f, "t", CASES[i].out_base, 100, 0);
        fx_sup_stderr(&f, "t", CASES[i].err_base, 50);
        fx_sup_task(&f, "t", FINISHED, 100);
        assert_int_equal(f.sent->tail.spool_dir != NULL, CASES[i].tail);
        fx_close(&f);
    }
}

static void answers_name_their_request_if_its_id_is_valid(void **state) {
    (void)state;
    for (int valid = 0; valid < 2; valid++) {
        struct fixture f;
        Nodelink__V1__TaskRequest request = attempt_of("t", 0);
        request.request_id = valid ? "r-1" : "r 1";
        fx_init(&f, "a:1");
        fx_up(&f, 1);
        fx_request(&f, 1, &request);
        fx_sup_task(&f, "t", RUNNING, 0);
        assert_string_equal(f.sent->response->request_id, valid ? "r-1" : "");
        assert_int_equal(f.sent->response->attempt, 1);
        assert_int_equal(f.sent->response->response_case,
                         NODELINK__V1__TASK_RESPONSE__RESPONSE_SHELL_EXECUTE);
        fx_close(&f);
    }
}

// The cluster forgets old task IDs, so an ID can be reused. Only the supervisor can recognize the
// new task, and only by its creation time.
static void an_acknowledged_id_may_be_used_again(void **state) {
    (void)state;
    static const struct {
        bool acked, attached;
        uint64_t created_ms;
        bool runs;
    } CASES[] = {
        {true, true, 5, true},
        {false, true, 5, false},
        {true, false, 5, false},
        {true, true, 0, false},
    };
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        struct fixture f;
        Nodelink__V1__TaskRequest request = attempt_of("t", 1);
        request.created_ms = CASES[i].created_ms;
        fx_init(&f, "a:1");
        fx_up(&f, 1);
        fx_running(&f, "t", 10);
        fx_sup_task(&f, "t", FINISHED, 10);
        fx_open(&f, 1, 1, "t", 0, 0);
        fx_ack(&f, 1, CASES[i].acked ? "t" : "other");
        if (!CASES[i].attached) {
            fx_sup_down(&f);
        }
        fx_forget(&f);
        fx_request(&f, 1, &request);
        fx_expect(&f, CASES[i].runs ? "1: end sub=1 gone base=0 total=10\nsup run t/1\n"
                                    : "1: final t completed exit=0 exited\n");
        fx_close(&f);
    }
}

static void a_stock_server_knows_no_attempts(void **state) {
    (void)state;
    struct fixture f;
    Nodelink__V1__TaskCancel cancel = NODELINK__V1__TASK_CANCEL__INIT;
    Nodelink__V1__TaskRequest request = attempt_of("t", 3);
    fx_init(&f, "a:1");
    fx_up_stock(&f);
    fx_request(&f, 1, &request);
    request.task_case = NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL;
    request.task_cancel = &cancel;
    fx_request(&f, 1, &request);
    fx_expect(&f, "sup run t/1\nsup cancel t ''\n");
    fx_close(&f);
}

static void only_ids_of_a_kibibyte_are_echoed(void **state) {
    (void)state;
    struct fixture f;
    char id[1026] = {0};
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_cancel(&f, 1, id);
    fx_expect(&f, "");
    memset(id, 'x', 1024);
    fx_cancel(&f, 1, id);
    fx_expect_part(&f, "x failure exit=-1 not-started 'a cancel without a valid task id'\n");
    id[1024] = 'x';
    fx_cancel(&f, 1, id);
    fx_expect(&f, "");
    fx_close(&f);
}

static void cancels_do_not_fill_the_table(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_core_options options = fx_options();
    options.tasks_max = 1;
    fx_init_with(&f, "a:1", &options);
    fx_up(&f, 1);
    fx_cancel(&f, 1, "t");
    fx_expect_part(&f, "1: final t failure exit=-1 cancelled");
    fx_cancel(&f, 1, "u");
    fx_expect(&f, "");
    fx_cancel(&f, 1, "t");
    fx_expect_part(&f, "1: final t failure exit=-1 cancelled");
    fx_close(&f);
}

static void docker_is_refused_when_off_or_wrong(void **state) {
    (void)state;
    static const char *const SAID[] = {"docker not-started 'docker: the operation is missing",
                                       "docker not-started 'Docker operations are switched off"};
    Nodelink__V1__DockerOperation docker = NODELINK__V1__DOCKER_OPERATION__INIT;
    for (int off = 0; off < 2; off++) {
        struct fixture f;
        struct nl_link_core_options options = fx_options();
        Nodelink__V1__TaskRequest request = attempt_of("t", 1);
        request.task_case = NODELINK__V1__TASK_REQUEST__TASK_DOCKER_OPERATION;
        request.docker_operation = &docker;
        options.docker_off = off == 1;
        fx_init_with(&f, "a:1", &options);
        fx_up(&f, 1);
        fx_request(&f, 1, &request);
        fx_expect_part(&f, SAID[off]);
        fx_close(&f);
    }
}

static void a_star_allows_any_user(void **state) {
    (void)state;
    struct fixture f;
    char *users[] = {"*"};
    struct nl_link_core_options options = fx_options();
    Nodelink__V1__ShellOptions shell = NODELINK__V1__SHELL_OPTIONS__INIT;
    options.task_users = (struct nl_link_strings){users, 1};
    shell.as_user = "www";
    fx_init_with(&f, "a:1", &options);
    fx_up(&f, 1);
    fx_shell_with(&f, 1, "t", 1, &shell);
    fx_expect(&f, "sup run t/1 timeout=0\n");
    fx_close(&f);
}

// Control frames must not be logged as requests without a task.
static void control_frames_are_no_requests(void **state) {
    (void)state;
    struct fixture f;
    Nodelink__V1__Ping ping = NODELINK__V1__PING__INIT;
    Nodelink__V1__InputClose close = NODELINK__V1__INPUT_CLOSE__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    f.hide_logs = false;
    // The node does not use heartbeats, so an empty frame counts as an invalid request.
    fx_request(&f, 1, &request);
    fx_expect(&f, "log request refused: a request without a task\n");
    fx_advance_alive(&f, 1, 1);
    fx_ack(&f, 1, "t");
    fx_open(&f, 1, 1, "t", 0, 0);
    fx_credit(&f, 1, 1, 1);
    fx_close_reader(&f, 1, 1);
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PING;
    request.ping = &ping;
    fx_request(&f, 1, &request);
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_CLOSE;
    request.input_close = &close;
    fx_request(&f, 1, &request);
    fx_sup_down(&f);
    fx_request(&f, 1, &request);
    fx_expect(&f,
              "1: end sub=1 gone base=0 total=0\n1: pong 0\nsup input of 1\n1: input 0 taken 0 "
              "end=3 epoch=1\n");
    fx_close(&f);
}

// ---- no memory, of other events --------------------------------------------------

static void a_core_is_made_whole_or_not_at_all(void **state) {
    (void)state;
    char *labels[] = {"role=db"};
    struct nl_link_core_options options = fx_options();
    options.labels = (struct nl_link_strings){labels, 1};
    options.last_good = "a:1";
    only_one = true;
    bool failed = true;
    for (long n = 0; failed; n++) {
        struct nl_link_core *core = NULL;
        fail_after = n;
        int rv = nl_link_core_new(&options, &core);
        failed = fail_after < 0;
        fail_after = -1;
        assert_int_equal(rv, failed ? NL_ENOMEM : NL_OK);
        assert_int_equal(core == NULL, failed);
        nl_link_core_free(core);
    }
    only_one = false;
}

enum { FIRST_ACTION, NEW_TASK, PUSH, UNKNOWN_CANCEL, OTHER_KINDS };

static struct nl_link_event other_event(struct fixture *f, int kind) {
    static Nodelink__V1__SupTask task = NODELINK__V1__SUP_TASK__INIT;
    static Nodelink__V1__FromSupervisor message = NODELINK__V1__FROM_SUPERVISOR__INIT;
    static Nodelink__V1__TaskRequest request;
    struct nl_link_event event = {.type = NL_LINK_SUP_MESSAGE, .from_sup = &message};
    if (kind == FIRST_ACTION) {
        return (struct nl_link_event){.type = NL_LINK_SUP_UP};
    }
    if (kind == PUSH) {
        fx_up_stock(f);
    } else {
        fx_up(f, 1);
    }
    if (kind == UNKNOWN_CANCEL) {
        fill_event(CANCEL, &event, &request);
    } else {
        task.task_id = task.spool_dir = "t";
        task.phase = RUNNING;
        message.body_case = NODELINK__V1__FROM_SUPERVISOR__BODY_TASK;
        message.task = &task;
    }
    return event;
}

static void a_failed_allocation_is_told_of_other_events(void **state) {
    (void)state;
    only_one = true;
    for (int kind = 0; kind < OTHER_KINDS; kind++) {
        bool failed = true;
        for (long n = 0; failed; n++) {
            struct fixture f;
            struct nl_link_actions actions;
            fx_init(&f, "a:1 b:1");
            struct nl_link_event event = other_event(&f, kind);
            fail_after = n;
            int rv = nl_link_core_step(f.core, f.now_ms, &event, &actions);
            failed = fail_after < 0;
            fail_after = -1;
            assert_int_equal(rv, failed ? NL_ENOMEM : NL_OK);
            assert_true(failed || n > 0);
            fx_close(&f);
        }
    }
    only_one = false;
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_deadline_to_finish_is_a_timeout),
        cmocka_unit_test(what_was_not_started_in_time_never_is),
        cmocka_unit_test(a_result_says_where_its_tail_is),
        cmocka_unit_test(what_no_frame_holds_is_not_started),
        cmocka_unit_test(a_cancel_is_of_one_attempt),
        cmocka_unit_test(so_many_tasks_if_nothing_is_set),
        cmocka_unit_test(a_server_can_not_fill_the_log),
        cmocka_unit_test(failures_do_not_fill_the_log),
        cmocka_unit_test(a_failed_allocation_is_told),
        cmocka_unit_test(deadlines_end_at_their_millisecond),
        cmocka_unit_test(a_deadline_beyond_the_clock_is_none),
        cmocka_unit_test(a_tail_may_be_of_either_stream),
        cmocka_unit_test(answers_name_their_request_if_its_id_is_valid),
        cmocka_unit_test(an_acknowledged_id_may_be_used_again),
        cmocka_unit_test(a_stock_server_knows_no_attempts),
        cmocka_unit_test(only_ids_of_a_kibibyte_are_echoed),
        cmocka_unit_test(cancels_do_not_fill_the_table),
        cmocka_unit_test(docker_is_refused_when_off_or_wrong),
        cmocka_unit_test(a_star_allows_any_user),
        cmocka_unit_test(control_frames_are_no_requests),
        cmocka_unit_test(a_core_is_made_whole_or_not_at_all),
        cmocka_unit_test(a_failed_allocation_is_told_of_other_events),
    };
    return cmocka_run_group_tests_name("limits", tests, NULL, NULL);
}
