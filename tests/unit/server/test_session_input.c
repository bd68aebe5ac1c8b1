// Tests for invalid messages from an agent and for failed registrations.
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/messages.h"
#include "tests/unit/server/session_rig.h"

static struct rig rig;

static int setup(void **state) {
    (void)state;
    rig_open(&rig, true);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    rig_close(&rig);
    return 0;
}

// ---- Hello -----------------------------------------------------------------

static char long_text[258];
static Nodelink__V1__TaskRef ref;
static Nodelink__V1__TaskRef *refs[20001];
static Nodelink__V1__Label label;
static Nodelink__V1__Label *labels[65];

// Fills one field of the Hello to its size limit plus `more`.
static void fill_hello(Nodelink__V1__Hello *hello, int field, size_t more) {
    char **texts[] = {&hello->version, &hello->boot_id, &hello->hostname, &hello->journal_id};
    memset(long_text, 'x', sizeof long_text);
    long_text[256 + more] = '\0';
    nodelink__v1__label__init(&label);
    label.key = nl_message_text("os");
    for (size_t i = 0; i < sizeof labels / sizeof *labels; i++) {
        labels[i] = &label;
    }
    for (size_t i = 0; i < sizeof refs / sizeof *refs; i++) {
        refs[i] = &ref;
    }
    if (field < 4) {
        *texts[field] = long_text;
    } else if (field == 4) {
        hello->labels = labels;
        hello->n_labels = 64 + more;
    } else {
        hello->tasks = refs;
        hello->n_tasks = 20000 + more;
    }
}

static void say_hello(Nodelink__V1__Hello *hello) {
    Nodelink__V1__TaskResponse frame = NODELINK__V1__TASK_RESPONSE__INIT;
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_HELLO;
    frame.hello = hello;
    rig_reopen(&rig, true);
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_frame(&rig, &frame);
}

static void good_ref(void) {
    nodelink__v1__task_ref__init(&ref);
    ref.task_id = nl_message_text("t1");
    ref.attempt = 1;
    ref.phase = NODELINK__V1__TASK_REF__PHASE__RUNNING;
}

static void a_hello_has_bounds(void **state) {
    (void)state;
    good_ref();
    for (int field = 0; field < 6; field++) {
        for (size_t more = 0; more < 2; more++) {
            Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
            fill_hello(&hello, field, more);
            say_hello(&hello);
            rig_expect(&rig, more == 0 ? "register" : "end INVALID_ARGUMENT");
        }
    }
}

static void a_hello_names_tasks_in_full(void **state) {
    (void)state;
    for (int what = 0; what < 5; what++) {
        Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
        Nodelink__V1__TaskRef good, *both[] = {&good, &ref};
        good_ref();
        good = ref;
        if (what == 1) {
            ref.task_id = nl_message_text("");
        } else if (what == 2) {
            ref.attempt = 0;
        } else if (what == 3) {
            ref.phase = NODELINK__V1__TASK_REF__PHASE__PHASE_UNSPECIFIED;
        } else if (what == 4) {
            ref.phase = 3;
        }
        hello.tasks = both;
        hello.n_tasks = 2;
        say_hello(&hello);
        rig_expect(&rig, what == 0 ? "register" : "end INVALID_ARGUMENT");
    }
}

static void a_second_hello_ends_it(void **state) {
    (void)state;
    rig_active(&rig, 0);
    rig_hello(&rig, 0, NULL, NULL);
    rig_expect(&rig, "end INVALID_ARGUMENT");
    rig_reopen(&rig, true);
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_hello(&rig, 0, NULL, NULL);
    rig_hello(&rig, 0, NULL, NULL);  // a second Hello before the registration commits
    rig_expect(&rig, "register; end INVALID_ARGUMENT");
}

// ---- frames ----------------------------------------------------------------

static void with_foreign_agent(Nodelink__V1__TaskResponse *f) {
    f->agent_id = nl_message_text("a2");
}
static void without_agent(Nodelink__V1__TaskResponse *f) {
    f->agent_id = nl_message_text("");
}
static void without_task(Nodelink__V1__TaskResponse *f) {
    f->task_id = nl_message_text("");
}
static void with_bad_task(Nodelink__V1__TaskResponse *f) {
    f->task_id = nl_message_text("../x");
}
static void with_bad_status(Nodelink__V1__TaskResponse *f) {
    f->status = 99;
}
static void of_another_epoch(Nodelink__V1__TaskResponse *f) {
    f->epoch++;
}
static void without_epoch(Nodelink__V1__TaskResponse *f) {
    f->epoch = 0;
}
static void without_attempt(Nodelink__V1__TaskResponse *f) {
    f->attempt = 0;
}
static void without_kind(Nodelink__V1__TaskResponse *f) {
    f->result->kind = NODELINK__V1__TASK_RESULT__KIND__KIND_UNSPECIFIED;
}
static void with_unknown_kind(Nodelink__V1__TaskResponse *f) {
    f->result->kind = 77;
}
static void with_short_digest(Nodelink__V1__TaskResponse *f) {
    static uint8_t digest[31];
    f->result->stdout_sha256 = (ProtobufCBinaryData){sizeof digest, digest};
}
static void without_result(Nodelink__V1__TaskResponse *f) {
    f->control_case = NODELINK__V1__TASK_RESPONSE__CONTROL__NOT_SET;
}

static void malformed_frames_end_the_stream(void **state) {
    (void)state;
    void (*const spoil[])(Nodelink__V1__TaskResponse *) = {
        with_foreign_agent, without_agent,     without_task,      with_bad_task,
        with_bad_status,    of_another_epoch,  without_epoch,     without_attempt,
        without_kind,       with_unknown_kind, with_short_digest, without_result,
    };
    for (size_t i = 0; i < sizeof spoil / sizeof *spoil; i++) {
        rig_reopen(&rig, true);
        rig_active(&rig, 0);
        rig_submit(&rig, "t1");
        rig.text[0] = '\0';
        Nodelink__V1__TaskResponse frame = NODELINK__V1__TASK_RESPONSE__INIT;
        Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
        result.kind = NODELINK__V1__TASK_RESULT__KIND__EXITED;
        frame.agent_id = nl_message_text("a1");
        frame.task_id = nl_message_text("t1");
        frame.attempt = 1;
        frame.epoch = nl_session_core_epoch(rig.core);
        frame.is_final = true;
        frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT;
        frame.result = &result;
        spoil[i](&frame);
        rig_frame(&rig, &frame);
        if (strcmp(rig.text, "end INVALID_ARGUMENT") != 0) {
            fail_msg("case %zu: %s", i, rig.text);
        }
        assert_int_equal(nl_state_task(rig.fx.state, "t1")->state, NL_TASK_DISPATCHED);
    }
}

// Guarantee P7 (only one node controls an agent at a time) also covers frames without a task. It
// applies from the first registration, which has epoch 1.
static void a_ping_of_another_epoch_ends_the_stream(void **state) {
    (void)state;
    for (uint64_t epoch = 0; epoch < 3; epoch++) {
        rig_reopen(&rig, true);
        rig_active(&rig, 0);
        assert_int_equal(nl_session_core_epoch(rig.core), 1);
        Nodelink__V1__TaskResponse frame = NODELINK__V1__TASK_RESPONSE__INIT;
        Nodelink__V1__Ping ping = NODELINK__V1__PING__INIT;
        frame.agent_id = nl_message_text("a1");
        frame.epoch = epoch;
        frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PING;
        frame.ping = &ping;
        rig_frame(&rig, &frame);
        rig_expect(&rig, epoch == 2 ? "end INVALID_ARGUMENT" : "pong");  // epoch 0 means unset
    }
}

static void the_first_message_must_be_hello(void **state) {
    (void)state;
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_result(&rig, "t1", 0);
    rig_expect(&rig, "end INVALID_ARGUMENT");
}

static void refused_registrations_end_it(void **state) {
    (void)state;
    const struct {
        int result;
        enum nl_outcome_code code;
        const char *text;
    } cases[] = {
        {NL_OK, NL_OUTCOME_BAD_TOKEN, "end UNAUTHENTICATED"},
        {NL_OK, NL_OUTCOME_NO_AGENT, "end UNAUTHENTICATED"},
        {NL_OK, NL_OUTCOME_LIMIT, "end RESOURCE_EXHAUSTED"},
        {NL_OK, NL_OUTCOME_INVALID, "end INVALID_ARGUMENT"},
        {NL_OK, NL_OUTCOME_STALE, "end UNAVAILABLE"},
        {NL_ENOQUORUM, 0, "end UNAVAILABLE"},
        {NL_EUNKNOWN, 0, "end UNAVAILABLE"},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        rig_reopen(&rig, true);
        rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
        rig_hello(&rig, 0, NULL, NULL);
        rig.text[0] = '\0';
        rig_event(&rig, &(struct nl_session_event){.kind = NL_SESSION_EV_REGISTERED,
                                                   .result = cases[i].result,
                                                   .outcome = {cases[i].code, 0}});
        rig_expect(&rig, cases[i].text);
    }
}

static void why_a_registration_failed(void **state) {
    (void)state;
    static const struct {
        int result;
        enum nl_outcome_code code;
        const char *why;
    } ROWS[] = {{NL_ENOQUORUM, NL_OUTCOME_OK, "the agent could not be registered"},
                {NL_OK, NL_OUTCOME_STALE_BOOT, "this node could not register the agent"}};
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        rig_reopen(&rig, false);
        rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
        rig_event(&rig, &(struct nl_session_event){.kind = NL_SESSION_EV_REGISTERED,
                                                   .result = ROWS[i].result,
                                                   .outcome = {ROWS[i].code, 7}});
        assert_non_null(strstr(nl_session_core_why(rig.core), ROWS[i].why));
        assert_int_equal(nl_session_core_epoch(rig.core), 0);
    }
}

// ---- bounds ----------------------------------------------------------------

static char *text_of(size_t len) {
    static char text[4098];
    memset(text, 'x', len);
    text[len] = '\0';
    return text;
}

static void a_certificate_has_a_bound(void **state) {
    (void)state;
    for (size_t more = 0; more < 2; more++) {
        Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
        hello.sealing_certificate = text_of(1024 + more);
        say_hello(&hello);
        rig_expect(&rig, more == 0 ? "register" : "end INVALID_ARGUMENT");
        assert_int_equal(nl_session_core_state(rig.core),
                         more == 0 ? NL_SESSION_REGISTERING : NL_SESSION_CLOSING);
    }
}

static void a_result_has_bounds(void **state) {
    (void)state;
    static const struct {
        size_t out, err, reason;  // lengths of digests and text
        int beyond_lost;
        bool taken;
    } ROWS[] = {{32, 32, 4096, 0, true},
                {33, 32, 0, 0, false},
                {32, 31, 0, 0, false},
                {0, 0, 4097, 0, false},
                {0, 0, 0, 1, false}};
    static uint8_t digest[33];
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        rig_reopen(&rig, true);
        rig_active(&rig, 0);
        Nodelink__V1__TaskResponse frame = rig_response(&rig, "t1");
        Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
        result.kind = (Nodelink__V1__TaskResult__Kind)(NODELINK__V1__TASK_RESULT__KIND__LOST +
                                                       ROWS[i].beyond_lost);
        result.stdout_sha256 = (ProtobufCBinaryData){ROWS[i].out, digest};
        result.stderr_sha256 = (ProtobufCBinaryData){ROWS[i].err, digest};
        result.reason = text_of(ROWS[i].reason);
        frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT;
        frame.result = &result;
        rig_frame(&rig, &frame);
        rig_expect(&rig, ROWS[i].taken ? "finish t1" : "end INVALID_ARGUMENT");
    }
}

static void the_longest_id_is_like_any(void **state) {
    (void)state;
    const char *id = text_of(NL_STATE_ID_MAX);
    rig_active(&rig, 0);
    rig_submit(&rig, id);
    assert_true(nl_session_core_knows(rig.core, id));
    rig_result(&rig, id, 0);
    rig_commit(&rig);
    assert_int_equal(fx_task_state(&rig.fx, id), NL_TASK_COMPLETED);
    assert_false(nl_session_core_knows(rig.core, text_of(NL_STATE_ID_MAX + 1)));
}

// An agent can't fill this node's memory with tasks that it makes up.
static void a_stream_has_so_many_tasks(void **state) {
    (void)state;
    char id[16];
    rig_active(&rig, 0);
    for (int i = 0; i < 32768; i++) {
        snprintf(id, sizeof id, "t%d", i);
        rig_started(&rig, id);
    }
    rig_expect(&rig, "");
    rig_started(&rig, "more");
    rig_expect(&rig, "end RESOURCE_EXHAUSTED");
}

// ---- frames without a result -----------------------------------------------

static void a_goodbye_ends_it_well(void **state) {
    (void)state;
    rig_active(&rig, 0);
    Nodelink__V1__TaskResponse frame = rig_response(&rig, "");
    Nodelink__V1__Goodbye goodbye = NODELINK__V1__GOODBYE__INIT;
    goodbye.reason = nl_message_text("upgrade");
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_GOODBYE;
    frame.goodbye = &goodbye;
    rig_frame(&rig, &frame);
    rig_expect(&rig, "end OK");
    assert_string_equal(nl_session_core_why(rig.core), "goodbye: upgrade");
}

static void frames_without_control(void **state) {
    (void)state;
    static const char BAD[] = "end INVALID_ARGUMENT";
    static const struct {
        const char *agent, *task, *then;
        uint64_t sub;
        bool beats, final, output;
    } ROWS[] = {
        {"", "", "", .beats = true},  // a reply to a heartbeat
        {"", "", BAD, .beats = false},
        {"", "", BAD, .beats = true, .final = true},
        {"", "", BAD, .beats = true, .output = true},
        {"a1", "t1", "start t1", .beats = true},
        {"a1", "t1", "start t1", .output = true},
        {"a1", "other", "", .output = true},       // output does not add a task to this stream
        {"", "t1", "", .sub = 1, .output = true},  // output for a subscription
        {"", "t1", BAD, .output = true},
    };
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        rig_reopen(&rig, true);
        rig.beats = ROWS[i].beats;
        rig_active(&rig, 0);
        rig_submit(&rig, "t1");
        rig_expect(&rig, "run t1");
        Nodelink__V1__TaskResponse frame = rig_response(&rig, ROWS[i].task);
        Nodelink__V1__ShellExecuteResponse output = NODELINK__V1__SHELL_EXECUTE_RESPONSE__INIT;
        frame.agent_id = nl_message_text(ROWS[i].agent);
        frame.status = NODELINK__V1__TASK_RESPONSE__STATUS__IN_PROGRESS;
        frame.sub = ROWS[i].sub;
        frame.is_final = ROWS[i].final;
        if (ROWS[i].output) {
            frame.response_case = NODELINK__V1__TASK_RESPONSE__RESPONSE_SHELL_EXECUTE;
            frame.shell_execute = &output;
        }
        rig_frame(&rig, &frame);
        rig_wait(&rig, 20);
        rig_expect(&rig, ROWS[i].then);
    }
}

static void what_is_for_readers_and_writers_is_passed_over(void **state) {
    (void)state;
    rig_active(&rig, 0);
    Nodelink__V1__TaskResponse frame = rig_response(&rig, "");
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_OUTPUT_END;
    rig_frame(&rig, &frame);
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_INPUT_TAKEN;
    rig_frame(&rig, &frame);
    rig_expect(&rig, "");
}

static void a_stock_agents_progress_is_its_start(void **state) {
    (void)state;
    static const struct {
        const char *task, *then;
        Nodelink__V1__TaskResponse__Status status;
        bool final;
    } ROWS[] = {
        {"t1", "run t1; start t1", NODELINK__V1__TASK_RESPONSE__STATUS__IN_PROGRESS, false},
        {"other", "run t1", NODELINK__V1__TASK_RESPONSE__STATUS__IN_PROGRESS, false},
        {"t1", "run t1", NODELINK__V1__TASK_RESPONSE__STATUS__UNKNOWN, false},
        // A final frame answers a cancel, unless the code around the session core has converted it
        // to a result. The core therefore takes no action.
        {"t1", "run t1", NODELINK__V1__TASK_RESPONSE__STATUS__COMPLETED, true},
    };
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        rig_reopen(&rig, false);
        rig_active(&rig, 0);
        rig_submit(&rig, "t1");
        Nodelink__V1__TaskResponse frame = rig_response(&rig, ROWS[i].task);
        frame.status = ROWS[i].status;
        frame.is_final = ROWS[i].final;
        rig_frame(&rig, &frame);
        rig_wait(&rig, 20);
        rig_expect(&rig, ROWS[i].then);
    }
}

#define TEST(test) cmocka_unit_test_setup_teardown(test, setup, teardown)

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(a_hello_has_bounds),
        TEST(a_hello_names_tasks_in_full),
        TEST(a_second_hello_ends_it),
        TEST(malformed_frames_end_the_stream),
        TEST(a_ping_of_another_epoch_ends_the_stream),
        TEST(the_first_message_must_be_hello),
        TEST(refused_registrations_end_it),
        TEST(why_a_registration_failed),
        TEST(a_certificate_has_a_bound),
        TEST(a_result_has_bounds),
        TEST(the_longest_id_is_like_any),
        TEST(a_stream_has_so_many_tasks),
        TEST(a_goodbye_ends_it_well),
        TEST(frames_without_control),
        TEST(what_is_for_readers_and_writers_is_passed_over),
        TEST(a_stock_agents_progress_is_its_start),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
