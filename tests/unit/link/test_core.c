// Transcripts of the link's core: failover, epochs, refusals, stock servers, tasks.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "tests/unit/link/fixture.h"

#define RUNNING NODELINK__V1__TASK_REF__PHASE__RUNNING
#define FINISHED NODELINK__V1__TASK_REF__PHASE__FINISHED

enum { ABORTED = 10, UNAVAILABLE = 14, UNAUTHENTICATED = 16 };

// ---- connecting ------------------------------------------------------------

static void first_connection(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_advance(&f, 10000);
    fx_expect(&f, "");  // nothing before the supervisor is there
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\nconnect 1 a:1\n");
    fx_headers(&f, 1, true);
    fx_expect(&f, "1: hello last=0\n");
    f.hide_logs = false;
    fx_welcome(&f, 1, 7);
    fx_expect(&f, "save epoch 7\nsave servers\nlog connected\n");
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    assert_int_equal(nl_link_core_epoch(f.core), 7);
    fx_close(&f);
}

static void each_server_once_then_a_pause(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1 c:1");
    fx_attach(&f, 0);
    char tried[3] = {0};
    for (int i = 0; i < 3; i++) {
        assert_int_equal(f.connects, i + 1);
        tried[i] = f.connect_to[0];
        fx_closed(&f, f.call, UNAVAILABLE, "refused");
    }
    assert_true(tried[0] != tried[1] && tried[1] != tried[2] && tried[0] != tried[2]);
    assert_int_equal(f.connects, 3);
    fx_advance(&f, 1001);  // full jitter: at most the first ceiling
    assert_int_equal(f.connects, 4);
    assert_int_equal(f.connect_to[0], tried[0]);
    fx_closed(&f, f.call, UNAVAILABLE, "refused");
    assert_int_equal(f.connects, 5);  // a round goes through without a pause
    fx_close(&f);
}

static void lost_stream_moves_at_once(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_up(&f, 1);
    char was = f.connect_to[0];
    fx_advance_alive(&f, 1, 60000);
    fx_forget(&f);
    fx_closed(&f, f.call, UNAVAILABLE, "gone");
    fx_expect(&f, was == 'a' ? "connect 2 b:1\n" : "connect 2 a:1\n");
    fx_closed(&f, 2, UNAVAILABLE, "gone");
    assert_int_equal(f.connect_to[0], was);  // then the one that dropped us, once
    fx_closed(&f, f.call, UNAVAILABLE, "gone");
    assert_int_equal(f.connects, 3);
    fx_close(&f);
}

// A copied host: each replaces the other's stream, for ever. One registration that was slow looks
// the same, but not three times.
static void copy_of_the_agent_is_said(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    f.hide_logs = false;
    fx_up(&f, 1);
    for (uint64_t epoch = 3; epoch < 9; epoch += 2) {
        assert_null(strstr(f.transcript, "another agent"));
        int before = f.connects;
        fx_closed(&f, f.call, ABORTED, "replaced");
        while (f.connects == before) {
            fx_advance(&f, 100);
        }
        fx_headers(&f, f.call, true);
        fx_welcome(&f, f.call, epoch);
    }
    assert_non_null(strstr(f.transcript, "another agent"));
    fx_close(&f);
}

static void flapping_servers_are_paced(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    f.quiet = true;
    fx_attach(&f, 0);
    uint64_t epoch = 0, begun = f.now_ms;
    for (int i = 0; i < 200; i++) {  // welcomed, and cut at once
        fx_headers(&f, f.call, true);
        fx_welcome(&f, f.call, ++epoch);
        int before = f.connects;
        fx_closed(&f, f.call, UNAVAILABLE, "cut");
        while (f.connects == before) {
            fx_advance(&f, 100);
        }
    }
    assert_true(f.now_ms - begun > 20 * 60 * 1000);  // 100 rounds, mean pause near 30 s
    fx_close(&f);
}

static void unreachable_server_times_out(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_attach(&f, 0);
    uint64_t call = f.call;
    fx_forget(&f);
    fx_advance(&f, 3000);
    fx_expect(&f, "probe 1\n");
    fx_closed(&f, call, 4, "no connection in time");
    assert_int_equal(f.connects, 2);
    fx_close(&f);
}

static void late_servers_are_tried_side_by_side(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1 c:1");
    fx_attach(&f, 0);
    fx_pass_late(&f, 1);
    fx_pass_late(&f, 2);
    assert_int_equal(f.connects, 3);
    fx_advance(&f, 1000);
    assert_int_equal(f.looked_at, 2);  // there is no fourth one
    fx_forget(&f);
    fx_headers(&f, 2, true);
    fx_expect(&f, "drop 3\ndrop 1\n2: hello last=0\n");
    fx_welcome(&f, 2, 1);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_advance_alive(&f, 2, 60000);
    assert_int_equal(f.connects, 3);
    fx_close(&f);
}

static void late_server_is_waited_for(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1 c:1");
    fx_attach(&f, 0);
    fx_pass_late(&f, 1);
    fx_closed(&f, 2, UNAVAILABLE, "refused");
    fx_closed(&f, 3, UNAVAILABLE, "refused");
    fx_forget(&f);
    fx_advance(&f, 2000);
    fx_expect(&f, "");  // neither a pause nor a new round while it may answer
    fx_advance(&f, 500);
    fx_expect(&f, "probe 1\n");
    fx_closed(&f, 1, 4, "no connection in time");
    assert_int_equal(f.connects, 3);  // the pause begins only now
    fx_advance(&f, 1001);
    assert_int_equal(f.connects, 4);
    fx_close(&f);
}

static void stop_ends_all_attempts(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_attach(&f, 0);
    fx_pass_late(&f, 1);
    fx_forget(&f);
    fx_stop(&f, false);
    fx_expect(&f, "sup stop\ndrop 1\ndrop 2\nexit\n");
    fx_close(&f);
}

static void hung_node_times_out(void **state) {
    (void)state;
    struct fixture f;
    const struct nl_link_core_options options = {.agent_id = "agent-1",
                                                 .version = "1",
                                                 .hostname = "h",
                                                 .os = "o",
                                                 .epoch = 5,
                                                 .backoff_start_ms = 1000,
                                                 .backoff_factor_percent = 150,
                                                 .backoff_cap_ms = 60000,
                                                 .connect_ms = 3000};
    fx_init_with(&f, "a:1 b:1", &options);
    fx_attach(&f, 0);
    fx_advance(&f, 3000);
    fx_call_up(&f, 1);
    fx_forget(&f);
    fx_advance(&f, 5000);  // an agent that knows a cluster doesn't take this for a stock server
    fx_expect(&f, f.connect_to[0] == 'a' ? "drop 1\nconnect 2 a:1\n" : "drop 1\nconnect 2 b:1\n");
    fx_headers(&f, 2, true);
    fx_expect(&f, "2: hello last=5\n");
    fx_advance(&f, 10000);  // no Welcome
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_NONE);
    fx_close(&f);
}

// ---- refusals --------------------------------------------------------------

static void wrong_token_tries_slowly(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_attach(&f, 0);
    fx_forget(&f);
    f.hide_logs = false;
    fx_closed(&f, f.call, UNAUTHENTICATED, "bad token");
    assert_non_null(strstr(f.transcript, "put a valid one into the token file"));
    fx_closed(&f, f.call, UNAUTHENTICATED, "bad token");
    assert_int_equal(f.connects, 2);
    fx_advance(&f, 29000);
    assert_int_equal(f.connects, 2);
    fx_advance(&f, 32000);
    assert_int_equal(f.connects, 3);
    fx_close(&f);
}

static void settings_read_again_end_the_pause(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_closed(&f, f.call, UNAUTHENTICATED, "bad token");
    fx_forget(&f);
    fx_advance(&f, 500);
    fx_expect(&f, "");
    char *servers[] = {"a:1"};
    struct nl_link_event event = {.type = NL_LINK_CONFIG};
    event.config.route.servers = (struct nl_link_strings){servers, 1};
    fx_step(&f, &event);
    fx_expect(&f, "connect 2 a:1\n");
    // What was under way had the old token.
    fx_step(&f, &event);
    fx_closed(&f, f.call, UNAUTHENTICATED, "bad token");
    fx_forget(&f);
    fx_advance(&f, 2000);
    assert_int_equal(f.connects, 3);
    fx_close(&f);
}

static void old_epoch_is_refused(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_up(&f, 9);
    fx_closed(&f, f.call, UNAVAILABLE, "gone");
    fx_headers(&f, 2, true);
    fx_forget(&f);
    fx_welcome(&f, 2, 9);
    assert_non_null(strstr(f.transcript, "drop 2\n"));
    assert_int_equal(nl_link_core_epoch(f.core), 9);
    fx_advance(&f, 1001);
    fx_headers(&f, f.call, true);
    fx_welcome(&f, f.call, 10);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_forget(&f);
    fx_shell(&f, f.call, "t", 9);  // of an older owner: no answer, no run
    fx_expect(&f, "");
    fx_shell(&f, f.call, "t", 10);
    fx_expect(&f, "sup run t/1\n");
    fx_close(&f);
}

// The same on the first stream of an agent that has seen no other.
static void old_epoch_is_refused_from_the_start(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_headers(&f, 1, true);
    fx_forget(&f);
    fx_welcome(&f, 1, 0);
    fx_expect(&f, "drop 1\n");
    fx_advance(&f, 1001);
    fx_headers(&f, f.call, true);
    fx_welcome(&f, f.call, 7);
    fx_forget(&f);
    fx_shell(&f, f.call, "t", 6);
    fx_expect(&f, "");
    fx_shell(&f, f.call, "t", 7);
    fx_expect(&f, "sup run t/1\n");
    fx_close(&f);
}

static void epoch_that_is_not_saved_is_not_used(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_attach(&f, 0);
    fx_headers(&f, 1, true);
    Nodelink__V1__Welcome welcome = NODELINK__V1__WELCOME__INIT;
    welcome.epoch = 3;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_WELCOME;
    request.welcome = &welcome;
    fx_request(&f, 1, &request);
    struct nl_link_event event = {.type = NL_LINK_EPOCH_SAVED, .ok = false};
    fx_forget(&f);
    fx_step(&f, &event);
    assert_non_null(strstr(f.transcript, "drop 1\n"));
    assert_int_equal(nl_link_core_epoch(f.core), 0);
    fx_close(&f);
}

// ---- tasks -----------------------------------------------------------------

static void result_is_repeated_until_acknowledged(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_expect(&f, "sup run t/1\n1: started t epoch=1\n1: final t completed exit=0 exited\n");
    for (uint64_t call = 2; call < 5; call++) {
        fx_closed(&f, call - 1, UNAVAILABLE, "gone");
        fx_advance(&f, 60000);
        fx_headers(&f, call, true);
        assert_non_null(strstr(f.transcript, "t/1=finished"));
        fx_forget(&f);
        fx_welcome(&f, call, call);
        assert_non_null(strstr(f.transcript, "final t completed exit=0 exited\n"));
    }
    fx_forget(&f);
    fx_ack(&f, 4, "t");
    fx_expect(&f, "sup forget t\n");
    fx_closed(&f, 4, UNAVAILABLE, "gone");
    fx_advance(&f, 60000);
    fx_headers(&f, 5, true);
    fx_forget(&f);
    fx_welcome(&f, 5, 5);
    assert_null(strstr(f.transcript, "final"));
    fx_close(&f);
}

static int finals(struct fixture *f) {
    int n = 0;
    for (const char *at = f->transcript; (at = strstr(at, ": final ")) != NULL; at++) {
        n++;
    }
    fx_forget(f);
    return n;
}

// Each comes with up to 64 KiB of output: all at once they would fill the stream's outbox.
static void results_go_out_in_a_window(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 70);
    for (int i = 0; i < 70; i++) {
        char id[16];
        snprintf(id, sizeof id, "t%d", i);
        fx_sup_task(&f, id, FINISHED, 0);
    }
    fx_headers(&f, 1, true);
    fx_welcome(&f, 1, 1);
    assert_int_equal(finals(&f), 64);
    fx_ack(&f, 1, "t5");
    fx_expect(&f, "1: final t64 completed exit=0 exited\nsup forget t5\n");
    fx_ack(&f, 1, "t5");  // said again, it makes no room
    fx_expect(&f, "sup forget t5\n");
    fx_shell(&f, 1, "t69", 1);  // who asks for one gets it
    fx_expect(&f, "1: final t69 completed exit=0 exited\n");
    fx_closed(&f, 1, UNAVAILABLE, "gone");
    fx_advance(&f, 60000);
    fx_headers(&f, 2, true);
    fx_welcome(&f, 2, 2);
    assert_int_equal(finals(&f), 64);
    for (int i = 0; i < 70; i++) {
        char id[16];
        snprintf(id, sizeof id, "t%d", i);
        fx_ack(&f, 2, id);
    }
    assert_int_equal(finals(&f), 5);
    assert_int_equal(nl_link_core_tasks(f.core), 0);
    fx_close(&f);
}

static void repeated_request_is_answered_not_run(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_expect(&f, "sup run t/1\n");
    fx_shell(&f, 1, "t", 1);
    fx_expect(&f, "");
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_expect(&f, "1: started t epoch=1\n");
    fx_shell(&f, 1, "t", 1);
    fx_expect(&f, "1: started t epoch=1\n");
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_expect(&f, "1: final t completed exit=0 exited\n");
    fx_shell(&f, 1, "t", 1);
    fx_expect(&f, "1: final t completed exit=0 exited\n");
    fx_ack(&f, 1, "t");
    fx_forget(&f);
    fx_shell(&f, 1, "t", 1);
    fx_expect(&f, "1: final t completed exit=0 exited\n");
    fx_close(&f);
}

// It looks at every task, so it has its time: other steps neither bring it on nor put it off.
static void housekeeping_is_once_a_second(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_event event = {.type = NL_LINK_TICK};
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_ack(&f, 1, "t");
    uint64_t due_ms = nl_link_core_deadline_ms(f.core);
    assert_int_equal(due_ms, f.now_ms + 1000);
    f.now_ms += 999;
    fx_step(&f, &event);
    assert_int_equal(nl_link_core_deadline_ms(f.core), due_ms);
    f.now_ms += 1;
    fx_step(&f, &event);
    assert_int_equal(nl_link_core_deadline_ms(f.core), due_ms + 1000);
    fx_close(&f);
}

static void so_many_ended_tasks_are_remembered(void **state) {
    (void)state;
    struct fixture f;
    const struct nl_link_core_options options = {
        .agent_id = "agent-1", .version = "1", .hostname = "h", .os = "o", .forgotten_max = 2};
    fx_init_with(&f, "a:1", &options);
    fx_up(&f, 1);
    for (const char *const *id = (const char *const[]){"t1", "t2", "t3", NULL}; *id != NULL; id++) {
        fx_shell(&f, 1, *id, 1);
        fx_sup_task(&f, *id, FINISHED, 0);
        fx_ack(&f, 1, *id);
        fx_advance_alive(&f, 1, 1000);
        fx_forget(&f);
        fx_shell(&f, 1, "t1", 1);  // asked again
        fx_expect(&f, strcmp(*id, "t3") == 0 ? "sup run t1/1\n"
                                             : "1: final t1 completed exit=0 exited\n");
    }
    fx_close(&f);
}

static void cancel_of_what_never_came(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_cancel(&f, 1, "t");
    fx_expect(&f,
              "1: final t failure exit=-1 cancelled cancelled 'cancelled before it was started'\n");
    fx_shell(&f, 1, "t", 1);  // late: it is not started after all
    assert_null(strstr(f.transcript, "sup run"));
    fx_close(&f);
}

static void bad_requests(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    fx_request(&f, 1, &request);
    fx_expect(&f, "");
    request.task_id = "t";
    fx_request(&f, 1, &request);
    fx_expect(&f, "1: final t failure exit=-1 not-started 'a request without a task'\n");
    Nodelink__V1__DockerOperation docker = NODELINK__V1__DOCKER_OPERATION__INIT;
    request.task_case = NODELINK__V1__TASK_REQUEST__TASK_DOCKER_OPERATION;
    request.docker_operation = &docker;
    fx_request(&f, 1, &request);
    assert_non_null(strstr(f.transcript, "1: final t failure exit=-1 docker not-started 'docker:"));
    fx_forget(&f);
    fx_shell(&f, 1, "../t", 1);
    assert_non_null(strstr(f.transcript, "final ../t failure"));
    fx_forget(&f);
    Nodelink__V1__ShellExecute shell = NODELINK__V1__SHELL_EXECUTE__INIT;
    char *env[] = {"novalue"};
    shell.cmd = "true";
    shell.env = env;
    shell.n_env = 1;
    request.task_case = NODELINK__V1__TASK_REQUEST__TASK_SHELL_EXECUTE;
    request.shell_execute = &shell;
    fx_request(&f, 1, &request);
    fx_expect(&f,
              "1: final t failure exit=-1 not-started 'an environment variable is not "
              "KEY=VALUE'\n");
    shell.n_env = 0;
    request.agent_id = "somebody-else";
    fx_request(&f, 1, &request);
    fx_expect(&f, "1: final t failure exit=-1 not-started 'the request is for another agent'\n");
    fx_close(&f);
}

static void too_many_tasks_are_refused(void **state) {
    (void)state;
    struct fixture f;
    const struct nl_link_core_options options = {.agent_id = "agent-1",
                                                 .version = "1",
                                                 .hostname = "h",
                                                 .os = "o",
                                                 .tasks_max = 3,
                                                 .backoff_start_ms = 1000,
                                                 .backoff_factor_percent = 150,
                                                 .backoff_cap_ms = 60000,
                                                 .connect_ms = 3000};
    fx_init_with(&f, "a:1", &options);
    fx_up(&f, 1);
    fx_shell(&f, 1, "t1", 1);
    fx_shell(&f, 1, "t2", 1);
    fx_shell(&f, 1, "t3", 1);
    fx_forget(&f);
    fx_shell(&f, 1, "t4", 1);
    fx_expect(
        &f, "1: final t4 failure exit=-1 not-started 'the agent has too many tasks (at most 3)'\n");
    fx_close(&f);
}

// ---- stock servers ---------------------------------------------------------

static void stock_server(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    f.hide_logs = false;
    fx_attach(&f, 0);
    fx_forget(&f);
    fx_headers(&f, 1, false);
    fx_expect(&f, "");
    fx_shell(&f, 1, "t", 0);
    fx_expect(&f, "save servers\nlog connected: a server without the extensions\nsup run t/1\n");
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_expect(&f, "1: in-progress t\n");
    fx_sup_spool(&f, "t", 0, 100, 0);
    fx_expect(&f, "output\n");
    fx_sup_task(&f, "t", FINISHED, 100);  // its result waits for the output
    fx_output_sent(&f);
    fx_expect(&f, "output\n1: final t completed exit=0\n");
    fx_advance(&f, 10000);
    fx_expect(&f, "");
    fx_advance(&f, 10000);  // the stream lived on: it has it
    fx_expect(&f, "sup forget t\n");
    fx_close(&f);
}

static void stock_result_is_sent_again_after_a_break(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_headers(&f, 1, false);
    fx_shell(&f, 1, "t", 0);
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_advance(&f, 5000);
    fx_closed(&f, 1, UNAVAILABLE, "gone");
    fx_advance(&f, 1001);
    fx_forget(&f);
    fx_headers(&f, 2, false);
    fx_expect(&f, "");
    fx_advance(&f, 500);
    fx_expect(&f, "2: final t completed exit=0\n");
    fx_close(&f);
}

// While the host slept the connection may have died, and the result with it.
static void stock_result_is_kept_after_a_sleep(void **state) {
    (void)state;
    struct fixture f;
    struct nl_link_event tick = {.type = NL_LINK_TICK};
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_headers(&f, 1, false);
    fx_shell(&f, 1, "t", 0);
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_forget(&f);
    f.now_ms += 3600000;
    fx_step(&f, &tick);
    fx_expect(&f, "sup release t 0 no-reader\n");  // not "forget"
    fx_advance(&f, 14000);
    fx_expect(&f, "");
    fx_advance(&f, 2000);
    fx_expect(&f, "sup forget t\n");
    fx_close(&f);
}

// Its headers are as empty as a stock server's.
static void refusal_is_no_stock_server(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_headers(&f, 1, false);
    fx_closed(&f, 1, UNAVAILABLE, "no quorum");
    fx_expect(&f, "sup attach\nconnect 1 a:1\n");
    assert_null(nl_link_core_servers(f.core)->last_good);
    fx_close(&f);
}

static void silent_server_is_taken_for_a_stock_one(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_advance(&f, 3000);
    fx_call_up(&f, 1);
    fx_advance(&f, 5000);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_STOCK);
    fx_advance(&f, 3600 * 1000);
    assert_int_equal(f.connects, 1);
    fx_forget(&f);
    fx_headers(&f, 1, false);  // they come with its first task
    fx_shell(&f, 1, "t", 0);
    fx_expect(&f, "sup run t/1\n");
    fx_close(&f);
}

static void stock_refusals_say_why(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_headers(&f, 1, false);
    fx_forget(&f);
    fx_shell(&f, 1, "bad id", 0);
    assert_non_null(strstr(f.transcript, "final bad id failure exit=-1 stderr='the task id"));
    fx_forget(&f);
    fx_cancel(&f, 1, "none");
    fx_expect(&f, "1: final none failure exit=0\n");
    fx_shell(&f, 1, "t", 0);
    fx_forget(&f);
    fx_sup_refused(&f, "t", "no room");
    fx_expect(&f, "1: final t failure exit=-1 stderr='no room'\n");
    fx_close(&f);
}

// ---- stop, settings --------------------------------------------------------

static void stop_says_goodbye(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_stop(&f, false);
    fx_expect(&f, "sup stop\n1: goodbye\nleave 1\nexit\n");
    assert_int_equal(nl_link_core_deadline_ms(f.core), UINT64_MAX);
    fx_closed(&f, 1, 0, "");
    fx_expect(&f, "");
    fx_close(&f);
}

static void stop_in_every_state(void **state) {
    (void)state;
    for (int stage = 0; stage < 6; stage++) {
        struct fixture f;
        fx_init(&f, "a:1 b:1");
        if (stage >= 1) {
            fx_attach(&f, 0);
        }
        if (stage == 2) {
            fx_closed(&f, f.call, UNAVAILABLE, "gone");
        }
        if (stage >= 3) {
            fx_headers(&f, f.call, true);
        }
        if (stage >= 4) {
            fx_welcome(&f, f.call, 1);
        }
        if (stage == 5) {
            fx_drain(&f, f.call, NULL, 0);
        }
        fx_forget(&f);
        fx_stop(&f, false);
        assert_non_null(strstr(f.transcript, "exit\n"));
        fx_close(&f);
    }
}

static void quit_waits_for_the_tasks(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_forget(&f);
    fx_stop(&f, true);
    fx_expect(&f, "sup stop kill\n");
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_expect(&f, "1: final t completed exit=0 exited\n");
    fx_sup_down(&f);
    fx_expect(&f, "1: goodbye\nleave 1\nexit\n");
    fx_close(&f);
}

static void quit_waits_for_results_held_back(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 65);
    for (int i = 0; i < 65; i++) {
        char id[16];
        snprintf(id, sizeof id, "t%d", i);
        fx_sup_task(&f, id, FINISHED, 0);
    }
    fx_headers(&f, 1, true);
    fx_welcome(&f, 1, 1);
    fx_stop(&f, true);
    fx_forget(&f);
    fx_sup_down(&f);
    fx_expect(&f, "");
    fx_ack(&f, 1, "t0");
    fx_expect(&f, "1: final t64 completed exit=0 exited\n1: goodbye\nleave 1\nexit\n");
    fx_close(&f);
}

static void quit_does_not_wait_for_ever(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_stop(&f, true);
    fx_advance(&f, 21000);
    assert_non_null(strstr(f.transcript, "exit\n"));
    fx_close(&f);
}

static void new_labels_are_said_by_a_new_stream(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    char *servers[] = {"a:1"}, *labels[] = {"role=db"};
    struct nl_link_event event = {.type = NL_LINK_CONFIG};
    event.config.route.servers = (struct nl_link_strings){servers, 1};
    event.config.labels = (struct nl_link_strings){labels, 1};
    fx_step(&f, &event);
    fx_expect(&f, "connect 2 a:1\n");
    fx_headers(&f, 2, true);
    fx_expect(&f, "2: hello last=1 role:db\n");
    fx_closed(&f, 1, 10, "replaced");  // the node may be faster than its Welcome
    fx_welcome(&f, 2, 2);
    fx_expect(&f, "save epoch 2\n");
    fx_step(&f, &event);
    fx_expect(&f, "");
    fx_close(&f);
}

static void set_label(struct fixture *f, char *label) {
    char *servers[] = {"a:1"};
    struct nl_link_event event = {.type = NL_LINK_CONFIG};
    event.config.route.servers = (struct nl_link_strings){servers, 1};
    event.config.labels = (struct nl_link_strings){&label, 1};
    fx_step(f, &event);
}

// The new stream has said the old ones by then, and takes the place of the one before it.
static void labels_change_while_the_stream_does(void **state) {
    (void)state;
    for (int breaks = 0; breaks < 2; breaks++) {
        struct fixture f;
        fx_init(&f, "a:1");
        fx_up(&f, 1);
        set_label(&f, "role=db");
        fx_headers(&f, 2, true);
        fx_forget(&f);
        set_label(&f, "role=web");
        if (breaks == 1) {
            fx_closed(&f, 1, 10, "replaced");
        }
        fx_welcome(&f, 2, 2);
        assert_int_equal(f.call, 3);
        fx_forget(&f);
        fx_headers(&f, 3, true);
        fx_expect(&f, "3: hello last=2 role:web\n");
        fx_welcome(&f, 3, 3);
        fx_advance_alive(&f, 3, 20000);
        assert_int_equal(f.connects, 3);
        fx_close(&f);
    }
}

static void settings_change_before_the_welcome(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_headers(&f, 1, true);
    fx_forget(&f);
    char *servers[] = {"b:1"};
    struct nl_link_event event = {.type = NL_LINK_CONFIG};
    event.config.route.servers = (struct nl_link_strings){servers, 1};
    fx_step(&f, &event);
    fx_expect(&f, "connect 2 b:1\n");
    fx_welcome(&f, 1, 1);
    fx_headers(&f, 2, true);
    fx_welcome(&f, 2, 2);
    assert_non_null(strstr(f.transcript, "1: goodbye\nleave 1\n"));
    fx_close(&f);
}

static void settings_change(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    char *servers[] = {"b:1"}, *labels[] = {"role=db", "rack=7"};
    struct nl_link_event event = {.type = NL_LINK_CONFIG};
    event.config.route.servers = (struct nl_link_strings){servers, 1};
    event.config.labels = (struct nl_link_strings){labels, 2};
    fx_step(&f, &event);
    fx_expect(&f, "connect 2 b:1\n");  // its server is no longer wanted: make before break
    fx_headers(&f, 2, true);
    fx_expect(&f, "2: hello last=1 role:db rack:7\n");
    fx_welcome(&f, 2, 2);
    fx_expect(&f, "save epoch 2\nsave servers\n1: goodbye\nleave 1\n");
    fx_close(&f);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(first_connection),
        cmocka_unit_test(each_server_once_then_a_pause),
        cmocka_unit_test(lost_stream_moves_at_once),
        cmocka_unit_test(copy_of_the_agent_is_said),
        cmocka_unit_test(flapping_servers_are_paced),
        cmocka_unit_test(unreachable_server_times_out),
        cmocka_unit_test(late_servers_are_tried_side_by_side),
        cmocka_unit_test(late_server_is_waited_for),
        cmocka_unit_test(stop_ends_all_attempts),
        cmocka_unit_test(hung_node_times_out),
        cmocka_unit_test(wrong_token_tries_slowly),
        cmocka_unit_test(settings_read_again_end_the_pause),
        cmocka_unit_test(old_epoch_is_refused),
        cmocka_unit_test(old_epoch_is_refused_from_the_start),
        cmocka_unit_test(epoch_that_is_not_saved_is_not_used),
        cmocka_unit_test(result_is_repeated_until_acknowledged),
        cmocka_unit_test(results_go_out_in_a_window),
        cmocka_unit_test(repeated_request_is_answered_not_run),
        cmocka_unit_test(housekeeping_is_once_a_second),
        cmocka_unit_test(so_many_ended_tasks_are_remembered),
        cmocka_unit_test(cancel_of_what_never_came),
        cmocka_unit_test(bad_requests),
        cmocka_unit_test(too_many_tasks_are_refused),
        cmocka_unit_test(stock_server),
        cmocka_unit_test(stock_result_is_sent_again_after_a_break),
        cmocka_unit_test(stock_result_is_kept_after_a_sleep),
        cmocka_unit_test(refusal_is_no_stock_server),
        cmocka_unit_test(silent_server_is_taken_for_a_stock_one),
        cmocka_unit_test(stock_refusals_say_why),
        cmocka_unit_test(stop_says_goodbye),
        cmocka_unit_test(stop_in_every_state),
        cmocka_unit_test(quit_waits_for_the_tasks),
        cmocka_unit_test(quit_waits_for_results_held_back),
        cmocka_unit_test(quit_does_not_wait_for_ever),
        cmocka_unit_test(settings_change),
        cmocka_unit_test(settings_change_before_the_welcome),
        cmocka_unit_test(new_labels_are_said_by_a_new_stream),
        cmocka_unit_test(labels_change_while_the_stream_does),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
