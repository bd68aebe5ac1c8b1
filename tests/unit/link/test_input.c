// Tests that the link process forwards input and its acknowledgements, and only between the
// supervisor and the active stream.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "tests/unit/link/fixture.h"

static void come(struct fixture *f, uint64_t call, uint64_t epoch) {
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    Nodelink__V1__InputOpen open = NODELINK__V1__INPUT_OPEN__INIT;
    open.sub = 5;
    request.epoch = epoch;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_INPUT_OPEN;
    request.input_open = &open;
    fx_request(f, call, &request);
}

static void taken(struct fixture *f, uint64_t stream, uint64_t bytes) {
    Nodelink__V1__InputTaken message = NODELINK__V1__INPUT_TAKEN__INIT;
    Nodelink__V1__SupInputTaken input = NODELINK__V1__SUP_INPUT_TAKEN__INIT;
    Nodelink__V1__FromSupervisor from = NODELINK__V1__FROM_SUPERVISOR__INIT;
    message.sub = 5;
    message.taken = bytes;
    input.stream = stream;
    input.taken = &message;
    from.body_case = NODELINK__V1__FROM_SUPERVISOR__BODY_INPUT;
    from.input = &input;
    struct nl_link_event event = {.type = NL_LINK_SUP_MESSAGE, .from_sup = &from};
    fx_step(f, &event);
}

static void it_passes_both_ways(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_up(&f, 3);
    come(&f, 1, 3);
    fx_expect(&f, "sup input of 1\n");
    taken(&f, 1, 70);
    fx_expect(&f, "1: input 5 taken 70 end=0 epoch=3\n");
    // The link process drops an acknowledgement for a stream that is not the active one.
    taken(&f, 2, 70);
    fx_expect(&f, "");
    come(&f, 1, 2);  // The link process drops input that carries an outdated epoch.
    fx_expect(&f, "");
    fx_close(&f);
}

static void its_writers_hear_when_a_side_goes(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_up(&f, 3);
    come(&f, 1, 3);
    fx_forget(&f);
    fx_sup_down(&f);
    fx_expect(&f, "1: input 0 taken 0 end=3 epoch=3\n");
    come(&f, 1, 3);  // no supervisor can accept the input
    fx_expect(&f, "1: input 5 taken 0 end=3 epoch=3\n");
    fx_attach(&f, 0);
    fx_forget(&f);
    come(&f, 1, 3);
    fx_expect(&f, "sup input of 1\n");
    fx_closed(&f, 1, 14, "gone");
    assert_non_null(strstr(f.transcript, "sup inputs gone\n"));
    fx_close(&f);
}

static void run_with_input(struct fixture *f, const char *id) {
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    Nodelink__V1__ShellExecute shell = NODELINK__V1__SHELL_EXECUTE__INIT;
    Nodelink__V1__ShellOptions options = NODELINK__V1__SHELL_OPTIONS__INIT;
    shell.cmd = (char *)(uintptr_t) "cat";
    options.input = true;
    request.task_id = (char *)(uintptr_t)id;
    request.epoch = 3;
    request.attempt = 1;
    request.task_case = NODELINK__V1__TASK_REQUEST__TASK_SHELL_EXECUTE;
    request.shell_execute = &shell;
    request.shell_options = &options;
    fx_request(f, 1, &request);
}

static void an_old_supervisor_is_told_of_no_terminal(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 3);
    run_with_input(&f, "t0");
    fx_expect(&f, "sup run t0/1 timeout=0\n");
    fx_sup_down(&f);
    fx_attach_to(&f, 2, 0);
    fx_forget(&f);
    run_with_input(&f, "t1");
    assert_non_null(strstr(f.transcript, "final t1 failure exit=-1 not-started"));
    assert_null(strstr(f.transcript, "sup run"));
    fx_forget(&f);
    fx_shell(&f, 1, "t2", 3);  // needs neither input nor a terminal
    fx_expect(&f, "sup run t2/1\n");
    fx_close(&f);
}

static void writers_are_gone_once(void **state) {
    (void)state;
    enum { MOVED, CUT, AWAY, WAYS };
    for (int way = 0; way < WAYS; way++) {
        struct fixture f;
        fx_init(&f, "a:1 b:1");
        fx_up(&f, 3);
        fx_advance_alive(&f, 1, 10000);
        come(&f, 1, 3);
        fx_drain(&f, 1, NULL, 0);
        fx_headers(&f, 2, true);
        fx_forget(&f);
        // Input on stream 2 is dropped, because the node has not sent its Welcome on that stream
        // yet.
        come(&f, 2, 0);
        fx_expect(&f, "");
        if (way == CUT) {
            fx_closed(&f, 1, 14, "gone");
        } else if (way == AWAY) {
            fx_sup_down(&f);
            fx_attach(&f, 0);
        }
        fx_welcome(&f, 2, 4);
        assert_int_equal(strstr(f.transcript, "sup inputs gone\n") == NULL, way == AWAY);
        fx_forget(&f);
        fx_sup_down(&f);
        fx_expect(&f, "");
        fx_close(&f);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(it_passes_both_ways),
        cmocka_unit_test(its_writers_hear_when_a_side_goes),
        cmocka_unit_test(an_old_supervisor_is_told_of_no_terminal),
        cmocka_unit_test(writers_are_gone_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
