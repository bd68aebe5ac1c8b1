// Tests how an agent detects a silent node: when it sends pings and when it disconnects.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "tests/unit/link/fixture.h"

enum { BEAT_MS = 2250, LIMIT_MS = BEAT_MS + 2250 };

static void up(struct fixture *f) {
    fx_init(f, "a:1 b:1");
    f->beat_ms = BEAT_MS;
    fx_up(f, 1);
}

static void beat(struct fixture *f, uint64_t call) {
    Nodelink__V1__TaskRequest nothing = NODELINK__V1__TASK_REQUEST__INIT;
    fx_request(f, call, &nothing);
}

static void every_third_beat_is_answered(void **state) {
    (void)state;
    struct fixture f;
    up(&f);
    for (int i = 1; i <= 300; i++) {
        fx_advance(&f, BEAT_MS);
        beat(&f, 1);
        fx_expect(&f, i % 3 == 0 ? "1: nothing\n" : "");
    }
    fx_close(&f);
}

static void node_that_stands_still_is_left_in_time(void **state) {
    (void)state;
    struct fixture f;
    up(&f);
    fx_advance(&f, LIMIT_MS - 1001);
    fx_expect(&f, "");
    fx_advance(&f, 1000);
    fx_expect(&f, "1: ping\n1: ping\n1: ping\n1: ping\n");
    fx_advance(&f, 1);  // after 4.5 s, the agent tries another node immediately
    assert_non_null(strstr(f.transcript, "drop 1\nconnect 2"));
    fx_close(&f);
}

static void node_whose_loop_was_busy_for_two_seconds_stays(void **state) {
    (void)state;
    struct fixture f;
    up(&f);
    for (int i = 0; i < 10; i++) {
        fx_advance(&f, BEAT_MS + 2000);
        beat(&f, 1);
        assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
        assert_int_equal(f.connects, 1);
    }
    fx_close(&f);
}

// A pause of the agent's own process does not count as silence of the node, whenever the pause
// begins.
static void own_pause_is_no_silence(void **state) {
    (void)state;
    for (uint64_t before = 0; before < LIMIT_MS; before += 50) {
        struct fixture f;
        up(&f);
        fx_advance(&f, before);
        f.now_ms += 10000;
        struct nl_link_event event = {.type = NL_LINK_TICK};
        if (before < LIMIT_MS - 250) {
            fx_step(&f, &event);
        }
        beat(&f, 1);  // this heartbeat was waiting in the socket
        assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
        fx_close(&f);
    }
}

static void welcome_again(struct fixture *f, uint64_t epoch) {
    while (nl_link_core_state(f->core) == NL_LINK_NONE) {
        fx_advance(f, 100);  // backoff after both servers were tried
    }
    fx_headers(f, f->call, true);
    fx_welcome(f, f->call, epoch);
    assert_int_equal(nl_link_core_state(f->core), NL_LINK_UP);
}

static uint64_t silent_until_left(struct fixture *f) {
    uint64_t begin_ms = f->now_ms;
    while (nl_link_core_state(f->core) == NL_LINK_UP) {
        fx_advance(f, 50);
    }
    return f->now_ms - begin_ms;
}

// The silence timeout grows after each short-lived stream. On a slow network, one message may take
// longer than the timeout, and reconnecting would not help.
static void patience_grows_until_a_stream_lasts(void **state) {
    (void)state;
    struct fixture f;
    up(&f);
    static const uint64_t limits_ms[] = {4500, 6750, 11250, 20250, 20250};
    for (size_t i = 0; i < 5; i++) {
        assert_int_equal(silent_until_left(&f), limits_ms[i]);
        welcome_again(&f, i + 2);
    }
    for (int i = 0; i < 6; i++) {
        fx_advance(&f, BEAT_MS);
        beat(&f, f.call);
    }
    assert_int_equal(silent_until_left(&f), LIMIT_MS);
    fx_close(&f);
}

static void stream_lasts_from_its_tenth_second_on(void **state) {
    (void)state;
    static const uint64_t last_beat_ms[] = {9999, 10000}, limits_ms[] = {6750, LIMIT_MS};
    for (size_t i = 0; i < 2; i++) {
        struct fixture f;
        up(&f);
        silent_until_left(&f);
        welcome_again(&f, 2);
        uint64_t up_ms = f.now_ms;
        while (f.now_ms + 4000 < up_ms + last_beat_ms[i]) {
            fx_advance(&f, 4000);
            beat(&f, f.call);
        }
        fx_advance(&f, up_ms + last_beat_ms[i] - f.now_ms);
        beat(&f, f.call);
        assert_int_equal(silent_until_left(&f), limits_ms[i]);
        fx_close(&f);
    }
}

static void silent_node_without_beats_is_left_after_three_pings(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_up(&f, 1);
    // The agent sends no ping for this interval, because it received the Welcome during it.
    fx_advance(&f, 5000);
    fx_expect(&f, "");
    fx_advance(&f, 10000);
    fx_expect(&f, "1: ping\n1: ping\n");
    fx_advance(&f, 5000);
    assert_non_null(strstr(f.transcript, "drop 1\nconnect 2"));
    fx_close(&f);
}

static void pause_of_the_process_is_one_interval(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_up(&f, 1);
    fx_advance(&f, 5000);
    f.now_ms += 9999;
    struct nl_link_event event = {.type = NL_LINK_TICK};
    fx_step(&f, &event);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_expect(&f, "1: ping\n1: ping\n");
    fx_close(&f);
}

// After its process was paused for a long time, the agent ignores the requests that were buffered
// meanwhile. The node has closed the stream, and the cluster may have started the task's next
// attempt.
static void what_waits_in_a_stream_given_up_is_not_obeyed(void **state) {
    (void)state;
    for (int beats = 0; beats < 2; beats++) {
        for (int ticks = 0; ticks < 2; ticks++) {
            struct fixture f;
            fx_init(&f, "a:1 b:1");
            f.beat_ms = beats == 1 ? BEAT_MS : 0;
            fx_up(&f, 1);
            fx_advance(&f, 1000);
            f.now_ms += 15000;  // three ping intervals
            struct nl_link_event event = {.type = NL_LINK_TICK};
            if (ticks == 1) {
                fx_step(&f, &event);
            }
            fx_shell(&f, 1, "t", 1);
            assert_null(strstr(f.transcript, "sup run"));
            assert_non_null(strstr(f.transcript, "drop 1\nconnect 2"));
            welcome_again(&f, 2);
            fx_forget(&f);
            fx_shell(&f, f.call, "t", 2);  // the new stream resends tasks that are still needed
            fx_expect(&f, "sup run t/1\n");
            fx_close(&f);
        }
    }
}

// After a pause of the whole agent, the Hello waits briefly for a task that is about to start. The
// supervisor was paused too, and handles the start request when it resumes.
static void start_that_is_under_way_is_waited_for(void **state) {
    (void)state;
    for (int comes = 0; comes < 2; comes++) {
        struct fixture f;
        up(&f);
        fx_shell(&f, 1, "t", 1);
        f.now_ms += 20000;
        struct nl_link_event event = {.type = NL_LINK_TICK};
        fx_step(&f, &event);
        fx_headers(&f, 2, true);
        fx_forget(&f);
        fx_advance(&f, 999);
        fx_expect(&f, "");
        if (comes == 1) {
            fx_sup_task(&f, "t", NODELINK__V1__TASK_REF__PHASE__RUNNING, 0);
            fx_expect(&f, "2: hello last=1 t/1=running\n");
        } else {
            // After one second, the agent sends the Hello anyway, because the start may be stuck in
            // a slow user lookup.
            fx_advance(&f, 1);
            fx_expect(&f, "2: hello last=1\n");
        }
        fx_close(&f);
    }
}

static void welcome_that_waited_too_long_is_not_taken(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1 b:1");
    fx_attach(&f, 0);
    fx_headers(&f, 1, true);
    fx_forget(&f);
    f.now_ms += 20000;
    fx_welcome(&f, 1, 1);
    assert_non_null(strstr(f.transcript, "drop 1\nconnect 2"));
    assert_null(strstr(f.transcript, "save epoch"));
    fx_close(&f);
}

// Sets up an agent that has sent Hello on its first stream and has a long Welcome timeout.
static void opens(struct fixture *f) {
    const struct nl_link_core_options options = {
        .agent_id = "agent-1",
        .version = "1",
        .hostname = "h",
        .os = "o",
        .backoff_start_ms = 1000,
        .backoff_factor_percent = 150,
        .backoff_cap_ms = 60000,
        .connect_ms = 3000,
        .welcome_ms = 60000,
    };
    fx_init_with(f, "a:1 b:1", &options);
    fx_attach(f, 0);
    fx_headers(f, 1, true);
}

// The agent drops a stream that the node has timed out during setup, either because the agent was
// paused or because saving the epoch blocked on the disk.
static void stream_given_up_while_it_opened_is_left(void **state) {
    (void)state;
    for (int disk = 0; disk < 2; disk++) {
        struct fixture f;
        opens(&f);
        fx_advance(&f, 2500);  // a slow Welcome is not a pause of the agent
        if (disk == 1) {
            f.disk_ms = 15000;  // three ping intervals
        } else {
            f.now_ms += 15000;
        }
        fx_welcome(&f, 1, 1);
        fx_shell(&f, 1, "t", 1);
        assert_null(strstr(f.transcript, "sup run"));
        assert_non_null(strstr(f.transcript, "drop 1\nconnect 2"));
        f.disk_ms = 0;
        welcome_again(&f, 2);
        fx_forget(&f);
        fx_shell(&f, f.call, "t", 2);
        fx_expect(&f, "sup run t/1\n");
        fx_close(&f);
    }
}

// A slow Welcome followed by a short pause of the agent must not make the agent drop the stream.
static void slow_welcome_is_no_pause(void **state) {
    (void)state;
    for (uint64_t pause_ms = 0; pause_ms < 10000; pause_ms += 3000) {
        struct fixture f;
        opens(&f);
        fx_advance(&f, 20000);
        f.now_ms += pause_ms;
        fx_welcome(&f, 1, 1);
        assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
        assert_int_equal(strstr(f.transcript, "1: ping") != NULL, pause_ms > 0);
        fx_close(&f);
    }
}

static void pong(struct fixture *f, uint64_t nonce) {
    Nodelink__V1__Pong message = NODELINK__V1__PONG__INIT;
    message.nonce = nonce;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PONG;
    request.pong = &message;
    fx_request(f, 1, &request);
}

// Deadlines are relative to when the node sent the task, so the agent subtracts the time that the
// request was buffered.
static void deadlines_of_what_waited_are_nearer(void **state) {
    (void)state;
    struct fixture f;
    up(&f);
    f.now_ms += BEAT_MS + 1250 + 8000;  // the heartbeat is 8 s late
    fx_shell_within(&f, 1, "t1", 1, 0, 10000, 0);
    fx_expect(&f, "1: ping\nsup run t1/1 timeout=0 start=2000\n");
    fx_shell_within(&f, 1, "t2", 1, 0, 7000, 0);
    fx_expect(&f, "1: final t2 failure exit=-1 not-started 'not started by its deadline'\n");
    // This pong does not answer the latest ping, so the agent still shortens deadlines.
    pong(&f, f.pinged + 1);
    fx_shell_within(&f, 1, "t3", 1, 0, 0, 9000);
    fx_expect(&f, "sup run t3/1 timeout=1000 finish=1000\n");
    pong(&f, f.pinged);
    fx_shell_within(&f, 1, "t4", 1, 0, 7000, 0);
    fx_expect(&f, "sup run t4/1 timeout=0 start=7000\n");
    fx_close(&f);
}

// Buffered heartbeats show when the node sent the requests between them, so a recent request keeps
// its full deadline.
static void beats_in_the_backlog_tell_its_age(void **state) {
    (void)state;
    struct fixture f;
    up(&f);
    f.now_ms += BEAT_MS + 1250 + 8000;
    for (uint64_t waited = 0; waited < 8000; waited += BEAT_MS) {
        beat(&f, 1);
    }
    fx_forget(&f);
    fx_shell_within(&f, 1, "t1", 1, 0, 5000, 0);
    fx_expect(&f, "sup run t1/1 timeout=0 start=5000\n");
    fx_close(&f);
}

static void pings_are_answered(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    Nodelink__V1__Ping ping = NODELINK__V1__PING__INIT;
    ping.nonce = 42;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_PING;
    request.ping = &ping;
    fx_request(&f, 1, &request);
    fx_expect(&f, "1: pong 42\n");
    fx_close(&f);
}

static void welcome_with_pings(struct fixture *f, uint32_t interval_ms) {
    Nodelink__V1__Welcome welcome = NODELINK__V1__WELCOME__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    struct nl_link_event saved = {.type = NL_LINK_EPOCH_SAVED, .ok = true};
    welcome.epoch = 1;
    welcome.ping_interval_ms = interval_ms;
    request.control_case = NODELINK__V1__TASK_REQUEST__CONTROL_WELCOME;
    request.welcome = &welcome;
    fx_request(f, 1, &request);
    fx_step(f, &saved);
    fx_forget(f);
}

static void ping_interval_has_a_default_and_a_minimum(void **state) {
    (void)state;
    static const struct { uint32_t said, used; } CASES[] = {{0, 10000}, {1, 100}, {101, 101}};
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        struct fixture f;
        fx_init(&f, "a:1");
        fx_attach(&f, 0);
        fx_headers(&f, 1, true);
        welcome_with_pings(&f, CASES[i].said);
        // No ping is due after the first interval, because the Hello and Welcome count as traffic.
        fx_advance(&f, 2 * CASES[i].used - 1);
        fx_expect(&f, "");
        fx_advance(&f, 1);
        fx_expect(&f, "1: ping\n");
        fx_close(&f);
    }
}

static void no_ping_while_both_sides_speak(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_running(&f, "t", 100);
    fx_advance(&f, 5000);
    fx_open(&f, 1, 1, "t", 0, 10);
    fx_output_sent(&f);  // output counts as traffic too
    fx_advance(&f, 5000);
    fx_expect_no(&f, "ping");
    fx_credit(&f, 1, 1, 0);  // only the node sends in this interval
    fx_advance(&f, 5000);
    fx_expect(&f, "1: ping\n");
    fx_advance(&f, 5000);  // only the agent has sent in this interval
    fx_expect(&f, "1: ping\n");
    fx_close(&f);
}

static void pause_begins_at_a_quarter_of_a_second(void **state) {
    (void)state;
    for (uint64_t late = 249; late <= 250; late++) {
        struct fixture f;
        fx_init(&f, "a:1");
        fx_up(&f, 1);
        fx_jump(&f, 5000 + late);
        fx_expect(&f, late == 250 ? "1: ping\n" : "");
        fx_close(&f);
    }
}

static void request_with_an_id_is_no_beat(void **state) {
    (void)state;
    struct fixture f;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    up(&f);
    f.hide_logs = false;
    beat(&f, 1);
    fx_expect(&f, "");
    request.task_id = "t";
    fx_request(&f, 1, &request);
    fx_expect_part(&f, "'a request without a task'\n");
    fx_shell(&f, 1, "", 1);
    fx_expect_part(&f, "log request refused: the task id");
    fx_close(&f);
}

// The time to save the epoch is measured from the Welcome, and excludes the wait for the Welcome.
static void slow_disk_is_no_pause(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 0);
    fx_headers(&f, 1, true);
    fx_advance(&f, 900);
    f.disk_ms = 1200;
    fx_welcome(&f, 1, 1);
    fx_expect_no(&f, "ping");
    fx_close(&f);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_third_beat_is_answered),
        cmocka_unit_test(node_that_stands_still_is_left_in_time),
        cmocka_unit_test(node_whose_loop_was_busy_for_two_seconds_stays),
        cmocka_unit_test(own_pause_is_no_silence),
        cmocka_unit_test(patience_grows_until_a_stream_lasts),
        cmocka_unit_test(stream_lasts_from_its_tenth_second_on),
        cmocka_unit_test(silent_node_without_beats_is_left_after_three_pings),
        cmocka_unit_test(pause_of_the_process_is_one_interval),
        cmocka_unit_test(what_waits_in_a_stream_given_up_is_not_obeyed),
        cmocka_unit_test(start_that_is_under_way_is_waited_for),
        cmocka_unit_test(welcome_that_waited_too_long_is_not_taken),
        cmocka_unit_test(stream_given_up_while_it_opened_is_left),
        cmocka_unit_test(slow_welcome_is_no_pause),
        cmocka_unit_test(deadlines_of_what_waited_are_nearer),
        cmocka_unit_test(beats_in_the_backlog_tell_its_age),
        cmocka_unit_test(pings_are_answered),
        cmocka_unit_test(ping_interval_has_a_default_and_a_minimum),
        cmocka_unit_test(no_ping_while_both_sides_speak),
        cmocka_unit_test(pause_begins_at_a_quarter_of_a_second),
        cmocka_unit_test(request_with_an_id_is_no_beat),
        cmocka_unit_test(slow_disk_is_no_pause),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
