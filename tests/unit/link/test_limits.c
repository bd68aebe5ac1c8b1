// Deadlines of tasks, where the tail of a result is, attempts, and no memory.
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
    // To another supervisor, which never got them: what is left counts.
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
    fx_shell_within(&f, 1, "t", 1, 0, 500, 0);  // sent again: answered, not run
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

// Command, environment and binds may each be within their limits.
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
    fx_sup_task(&f, "t", FINISHED, 0);  // the first
    fx_forget(&f);
    for (uint32_t attempt = 0; attempt < 3; attempt++) {
        Nodelink__V1__TaskRequest request = attempt_of("t", attempt);
        request.task_case = NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL;
        request.task_cancel = &cancel;
        fx_request(&f, 1, &request);
        // None is named: the latest.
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

// Ten lines in ten seconds, and then how many there would have been.
static void a_server_can_not_fill_the_log(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    f.hide_logs = false;
    for (int i = 0; i < 13; i++) {
        fx_welcome(&f, 1, 5);
        fx_expect(&f, i < 10 ? "log welcome out of turn\n" : "");
    }
    fx_advance(&f, 9999);
    fx_forget(&f);
    fx_welcome(&f, 1, 5);
    fx_expect(&f, "");
    fx_advance(&f, 1);
    fx_forget(&f);
    fx_welcome(&f, 1, 5);
    fx_expect(&f, "log welcome out of turn:  (4 lines like this were held back)\n");
    fx_close(&f);
}

// The same of servers that refuse, in a minute.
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

// Whatever could not be noted or said is told: the program ends, and the next one begins anew.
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
    };
    return cmocka_run_group_tests_name("limits", tests, NULL, NULL);
}
