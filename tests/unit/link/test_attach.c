// Transcripts of the link's core and the supervisor: what an attach brings, what was lost on the
// way, a supervisor that is old, does not answer, or does not come back.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "agent/supervisor/client.h"
#include "common/proto/upgrade.h"
#include "tests/unit/link/fixture.h"

enum { OLD_PROTOCOL = NL_SUP_PROTOCOL_SUPPORTED - 1 };

#define RUNNING NODELINK__V1__TASK_REF__PHASE__RUNNING
#define FINISHED NODELINK__V1__TASK_REF__PHASE__FINISHED

enum { UNAVAILABLE = 14 };

// Else the supervisor would keep its entry and its spool for as long as this link lives.
static void forget_that_was_lost_is_repeated(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_forget(&f);
    fx_ack(&f, 1, "t");
    fx_expect(&f, "sup forget t\n");
    fx_sup_down(&f);
    fx_attach(&f, 1);
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_expect(&f, "sup attach\nsup forget t\n");
    fx_close(&f);
}

// The one that was to be told of it is gone, and its memory, too.
static void acknowledged_result_goes_with_the_journal(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_sup_down(&f);
    fx_ack(&f, 1, "t");
    assert_int_equal(nl_link_core_tasks(f.core), 1);
    fx_forget(&f);
    f.journal_id = "another";
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\n");
    assert_int_equal(nl_link_core_tasks(f.core), 0);
    fx_close(&f);
}

// P2: the supervisor that got the request may have started it, and its journal can't tell any more.
// What no supervisor has got may begin.
static void lost_journal_starts_nothing_again(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "sent", 1);
    fx_sup_down(&f);
    fx_shell(&f, 1, "waits", 1);
    fx_forget(&f);
    f.journal_id = "another";
    fx_attach(&f, 0);
    fx_expect(&f,
              "sup attach\n1: final sent failure exit=-1 lost 'the supervisor's journal is gone'\n"
              "sup run waits/1\n");
    fx_close(&f);
}

static void new_link_finds_its_tasks(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 2);
    fx_sup_task(&f, "run", RUNNING, 10);
    assert_int_equal(f.connects, 1);
    fx_headers(&f, 1, true);  // the Hello waits until the journal is known
    assert_null(strstr(f.transcript, "hello"));
    fx_forget(&f);
    fx_sup_task(&f, "done", FINISHED, 10);
    fx_expect(&f, "1: hello last=0 run/1=running done/1=finished\n");
    fx_welcome(&f, 1, 1);
    fx_expect(&f, "save epoch 1\nsave servers\n1: final done completed exit=0 exited\n");
    fx_close(&f);
}

// A task that changes during an attach is said twice: that must not pass for another task.
static void attach_counts_tasks_not_messages(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_shell(&f, 1, "u", 1);
    fx_sup_task(&f, "u", RUNNING, 0);
    fx_sup_down(&f);
    fx_forget(&f);
    fx_attach(&f, 2);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_expect(&f, "sup attach\n");
    fx_sup_task(&f, "u", RUNNING, 0);
    fx_expect(&f, "1: final t completed exit=0 exited\n");
    fx_close(&f);
}

static void newer_supervisor(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach_to(&f, NL_SUP_PROTOCOL_VERSION + 1, 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_expect(&f, "sup attach\nconnect 1 a:1\n");
    fx_close(&f);
    fx_init(&f, "a:1");
    fx_attach_to(&f, 1, 0);
    fx_expect(&f, "sup attach\nconnect 1 a:1\n");
    fx_close(&f);
}

static void ask_as(struct fixture *f, const char *id, const char *user) {
    Nodelink__V1__ShellOptions options = NODELINK__V1__SHELL_OPTIONS__INIT;
    options.as_user = (char *)(uintptr_t)user;
    fx_shell_with(f, 1, id, 1, &options);
}

// One of the version before leaves out what it doesn't know, and would run it as its own user; also
// when it comes after the task.
static void other_users_need_a_supervisor_that_knows_them(void **state) {
    (void)state;
    struct fixture f;
    const char *users[] = {"www", "db"};
    struct nl_link_core_options options = {.agent_id = "agent-1",
                                           .version = "1",
                                           .hostname = "h",
                                           .os = "o",
                                           .backoff_start_ms = 1000,
                                           .backoff_factor_percent = 150,
                                           .backoff_cap_ms = 60000,
                                           .task_users = {(char **)(uintptr_t)users, 2}};
    fx_init_with(&f, "a:1", &options);
    fx_up(&f, 1);
    ask_as(&f, "good", "db");
    fx_expect(&f, "sup run good/1 timeout=0\n");
    ask_as(&f, "other", "root");
    assert_non_null(strstr(f.transcript,
                           "final other failure exit=-1 not-started 'this user is not listed in"));
    fx_sup_down(&f);
    ask_as(&f, "early", "www");
    fx_forget(&f);
    fx_attach_to(&f, OLD_PROTOCOL, 0);
    assert_null(strstr(f.transcript, "sup run"));
    assert_non_null(
        strstr(f.transcript, "final early failure exit=-1 not-started 'the agent was upgraded"));
    fx_close(&f);
    options.not_root = true;
    fx_init_with(&f, "a:1", &options);
    fx_up(&f, 1);
    ask_as(&f, "t", "www");
    assert_non_null(
        strstr(f.transcript, "final t failure exit=-1 not-started 'the agent doesn't run as root"));
    fx_close(&f);
}

static void supervisor_that_does_not_answer(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 1);
    fx_forget(&f);
    fx_advance(&f, 10000);
    assert_non_null(strstr(f.transcript, "sup drop\n"));
    fx_sup_down(&f);
    fx_attach(&f, 0);
    fx_forget(&f);
    fx_advance(&f, 20000);
    assert_null(strstr(f.transcript, "sup drop\n"));
    fx_close(&f);
}

// Its process hangs, or its disk: the socket is up, and says nothing of a run.
static void supervisor_that_falls_silent(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_advance_alive(&f, 1, 20000);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_forget(&f);
    fx_advance_alive(&f, 1, 60000);  // nothing is asked
    assert_null(strstr(f.transcript, "sup drop\n"));
    fx_shell(&f, 1, "u", 1);
    fx_sup_task(&f, "t", RUNNING, 0);  // of something else
    fx_advance_alive(&f, 1, 30000);
    fx_shell(&f, 1, "v", 1);
    fx_advance_alive(&f, 1, 29000);
    assert_null(strstr(f.transcript, "sup drop\n"));
    fx_advance_alive(&f, 1, 1000);
    assert_non_null(strstr(f.transcript, "sup drop\n"));
    fx_sup_down(&f);
    fx_forget(&f);
    fx_attach(&f, 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_expect(&f, "sup attach\nsup run u/1\nsup run v/1\n");
    fx_close(&f);
}

// The end of a cancelled task may take its whole grace, so that is no sign; the release is answered
// at once by one that is well.
static void supervisor_that_ignores_a_cancel(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_advance_alive(&f, 1, 60000);
    fx_forget(&f);
    fx_cancel(&f, 1, "t");
    assert_non_null(strstr(f.transcript, "sup cancel t 'why not'\nsup release t 0"));
    fx_sup_spool(&f, "t", 0, 0, 100);
    fx_advance_alive(&f, 1, 600000);
    assert_null(strstr(f.transcript, "sup drop\n"));
    fx_sup_down(&f);
    fx_attach(&f, 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_advance_alive(&f, 1, 29999);
    assert_null(strstr(f.transcript, "sup drop\n"));
    fx_advance_alive(&f, 1, 1);
    assert_non_null(strstr(f.transcript, "sup drop\n"));
    fx_close(&f);
}

static void lost_supervisor_gets_the_run_again(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_cancel(&f, 1, "t");
    fx_expect(&f, "sup run t/1\nsup cancel t 'why not'\n");
    fx_sup_down(&f);
    fx_shell(&f, 1, "u", 1);
    fx_expect(&f, "");
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\nsup run t/1\nsup cancel t 'why not'\nsup run u/1\n");
    fx_sup_refused(&f, "u", "disk full");
    fx_expect(&f, "1: final u failure exit=-1 not-started 'disk full'\n");
    fx_ack(&f, 1, "u");
    fx_expect(&f, "");
    fx_close(&f);
}

// The cluster may have given it up since. If it has not, its node asks again.
static void run_of_a_lost_stream_is_forgotten(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_sup_down(&f);
    fx_shell(&f, 1, "t", 1);
    fx_closed(&f, 1, UNAVAILABLE, "gone");
    fx_advance(&f, 2000);
    fx_headers(&f, f.call, true);
    fx_forget(&f);
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\n2: hello last=1\n");
    fx_welcome(&f, 2, 2);
    fx_forget(&f);
    fx_shell(&f, 2, "t", 2);
    fx_expect(&f, "sup run t/1\n");
    fx_close(&f);
}

// It was on its way to the supervisor, and is asked for on the next stream, too.
static void run_asked_for_again_is_not_forgotten(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_closed(&f, 1, UNAVAILABLE, "gone");
    fx_advance(&f, 2000);
    fx_headers(&f, 2, true);
    fx_advance(&f, 1000);  // the Hello waits for its start
    fx_welcome(&f, 2, 2);
    fx_shell(&f, 2, "t", 2);
    fx_sup_down(&f);
    fx_forget(&f);
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\nsup run t/1\n");
    fx_close(&f);
}

static void supervisor_without_its_journal(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_sup_down(&f);
    fx_forget(&f);
    fx_attach(&f, 0);
    fx_expect(&f,
              "sup attach\n1: final t failure exit=-1 lost 'the supervisor's journal is gone'\n");
    fx_close(&f);
}

// How it ended nobody knows; the cluster is told at once, not when the last process is gone.
static void lost_task_is_said_to_be_uncertain(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_sup_down(&f);
    fx_forget(&f);
    fx_attach(&f, 1);
    fx_sup_lost(&f, "t");
    fx_expect(&f, "sup attach\n1: uncertain t status=0 'supervisor lost'\n");
    fx_sup_lost(&f, "t");
    fx_expect(&f, "");
    fx_closed(&f, 1, UNAVAILABLE, "gone");
    fx_advance(&f, 1001);
    fx_headers(&f, 2, true);
    fx_forget(&f);
    fx_welcome(&f, 2, 2);  // its Hello said running
    assert_non_null(strstr(f.transcript, "2: uncertain t status=0 'supervisor lost'\n"));
    assert_null(strstr(f.transcript, "started"));
    fx_forget(&f);
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_expect(&f, "2: final t completed exit=0 exited\n");
    fx_close(&f);
}

static void supervisor_that_does_not_come_back(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    f.hide_logs = true;
    fx_sup_down(&f);
    fx_advance_alive(&f, 1, 9999);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_forget(&f);
    fx_advance(&f, 1);
    fx_expect(&f, "1: ping\n1: goodbye\nleave 1\n");  // so that the cluster can say why
    fx_sup_down(&f);                                  // another one, that could not start either
    fx_advance(&f, 3600 * 1000);
    fx_expect(&f, "");
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\nconnect 2 a:1\n");
    fx_headers(&f, 2, true);
    fx_welcome(&f, 2, 2);
    assert_int_equal(nl_link_core_state(f.core), NL_LINK_UP);
    fx_close(&f);
}

static void attach_has_ten_seconds(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_attach(&f, 2);
    fx_sup_task(&f, "t", RUNNING, 0);
    assert_false(nl_link_core_attached(f.core));
    fx_advance(&f, 9999);
    fx_expect_no(&f, "sup drop");
    fx_advance(&f, 1);
    fx_expect(&f, "sup drop\n");
    fx_sup_down(&f);
    fx_attach(&f, 1);
    fx_sup_task(&f, "t", RUNNING, 0);
    assert_true(nl_link_core_attached(f.core));
    fx_close(&f);
}

static void what_came_while_it_was_away_is_passed_on(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_running(&f, "runs", 0);
    fx_running(&f, "acked", 0);
    fx_sup_task(&f, "acked", FINISHED, 0);
    fx_sup_down(&f);
    fx_forget(&f);
    fx_attach(&f, 2);
    fx_ack(&f, 1, "acked");
    fx_cancel(&f, 1, "runs");
    fx_cancel(&f, 1, "unknown");  // the supervisor may know it yet
    fx_sup_task(&f, "runs", RUNNING, 0);
    fx_expect(&f, "sup attach\n");
    fx_sup_task(&f, "acked", FINISHED, 0);
    fx_expect(&f, "sup cancel runs 'why not'\nsup release runs 0\nsup forget acked\n");
    assert_int_equal(nl_link_core_tasks(f.core), 1);
    fx_close(&f);
}

static void result_outlives_the_journal(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_running(&f, "t", 100);
    fx_sup_task(&f, "t", FINISHED, 100);
    fx_sup_down(&f);
    fx_forget(&f);
    f.journal_id = "another";
    f.hide_logs = false;
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\nlog the supervisor has another journal: another\n");
    fx_shell(&f, 1, "t", 1);
    fx_expect(&f, "1: final t completed exit=0 exited\n");
    assert_null(f.sent->tail.spool_dir);
    fx_advance_alive(&f, 1, 32000);
    fx_ack(&f, 1, "t");
    fx_expect_no(&f, "sup ");  // it knows nothing of it
    assert_int_equal(nl_link_core_tasks(f.core), 0);
    fx_shell(&f, 1, "u", 1);
    fx_sup_down(&f);
    fx_attach(&f, 0);  // this journal is whole
    fx_expect(&f, "sup run u/1\nsup attach\nsup run u/1\n");
    fx_close(&f);
}

static void lost_journal_is_remembered_over_a_broken_attach(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    f.journal_id = "another";
    fx_sup_down(&f);
    fx_attach(&f, 1);
    fx_sup_down(&f);
    fx_attach(&f, 0);
    fx_expect_part(&f, "1: final t failure exit=-1 lost");
    fx_close(&f);
}

static void forgotten_task_is_told_only_when_asked_for(void **state) {
    (void)state;
    struct fixture f;
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    result.kind = NODELINK__V1__TASK_RESULT__KIND__EXITED;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "asked", 1);
    fx_sup_ended(&f, "asked", &result, true);
    fx_expect(&f, "sup run asked/1\n1: final asked completed exit=0 exited\n");
    fx_running(&f, "ran", 0);
    fx_sup_ended(&f, "ran", &result, true);
    fx_sup_down(&f);
    fx_attach(&f, 1);
    fx_sup_ended(&f, "old", &result, true);
    fx_expect(&f, "sup attach\n");
    assert_int_equal(nl_link_core_tasks(f.core), 0);
    fx_close(&f);
}

// Readers may come for so long, whoever forgot it.
static void forgotten_task_is_kept_for_an_hour(void **state) {
    (void)state;
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    for (int acked = 0; acked < 2; acked++) {
        struct fixture f;
        fx_init(&f, "a:1");
        fx_up(&f, 1);
        fx_sup_ended(&f, "t", &result, !acked);
        if (acked) {
            fx_ack(&f, 1, "t");
        }
        f.quiet = true;
        fx_advance_alive(&f, 1, 3599999);
        f.quiet = false;
        fx_open(&f, 1, 1, "t", 0, 10);
        fx_expect_part(&f, "end sub=1 complete");
        fx_advance(&f, 1);
        fx_open(&f, 1, 2, "t", 0, 10);
        fx_expect_part(&f, "end sub=2 gone");
        fx_close(&f);
    }
}

static void words_that_make_no_sense_change_nothing(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_running(&f, "t", 0);
    fx_sup_refused(&f, "t", "it runs");
    fx_sup_refused(&f, "unknown", "no");
    fx_sup_spool(&f, "unknown", 0, 10, 0);
    fx_sup_ended(&f, "t", NULL, false);
    fx_ack(&f, 1, "t");
    fx_ack(&f, 1, "unknown");
    fx_expect(&f, "");
    fx_sup_task(&f, "t", FINISHED, 0);
    fx_expect(&f, "1: final t completed exit=0 exited\n");
    Nodelink__V1__TaskResult other = NODELINK__V1__TASK_RESULT__INIT;
    fx_sup_ended(&f, "t", &other, false);
    fx_sup_task(&f, "t", RUNNING, 0);
    fx_shell(&f, 1, "t", 1);
    fx_expect(&f, "1: final t completed exit=0 exited\n");
    fx_close(&f);
}

// Secrets are sealed for the key that the last Hello named.
static void another_key_is_said_by_a_new_stream(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    f.certificate = "old";
    fx_up(&f, 1);
    fx_sup_down(&f);
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\n");
    fx_sup_down(&f);
    f.certificate = "new";
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\nconnect 2 a:1\n");
    fx_headers(&f, 2, true);
    assert_string_equal(f.sent->response->hello->sealing_certificate, "new");
    fx_close(&f);
}

enum feature { PLAIN, SECRETS, INPUT, TERMINAL, BOUNDS, LABEL, COPY, UPGRADE };

static void ask_with(struct fixture *f, enum feature feature) {
    Nodelink__V1__ShellOptions options = NODELINK__V1__SHELL_OPTIONS__INIT;
    Nodelink__V1__Terminal terminal = NODELINK__V1__TERMINAL__INIT;
    Nodelink__V1__Bounds bounds = NODELINK__V1__BOUNDS__INIT;
    uint8_t sealed[1] = {0};
    options.sealed_secrets = (ProtobufCBinaryData){feature == SECRETS, sealed};
    options.input = feature == INPUT;
    options.terminal = feature == TERMINAL ? &terminal : NULL;
    options.bounds = feature == BOUNDS ? &bounds : NULL;
    char *context[] = {(char *)"NODELINK_LABEL_A=1"};
    char *argv[] = {(char *)"--", (char *)(feature == UPGRADE ? NL_UPGRADE_DIR : "/tmp/")};
    options.context_env = context;
    options.n_context_env = feature == LABEL;
    options.administrator = options.health_check = options.record = true;
    if (feature == COPY || feature == UPGRADE) {
        options.builtin = (char *)"receive";
        options.input = true;
        options.argv = argv;
        options.n_argv = 2;
    }
    fx_shell_with(f, 1, "t", 1, &options);
}

static void an_old_supervisor_gets_only_plain_commands(void **state) {
    (void)state;
    static const struct {
        enum feature feature;
        uint32_t version;
        bool runs;
    } CASES[] = {
        {PLAIN, 1, true},
        {UPGRADE, 1, false},
        {UPGRADE, 4, true},
        {COPY, OLD_PROTOCOL, false},
        {SECRETS, OLD_PROTOCOL, false},
        {INPUT, OLD_PROTOCOL, false},
        {TERMINAL, OLD_PROTOCOL, false},
        {BOUNDS, OLD_PROTOCOL, false},
        {LABEL, OLD_PROTOCOL, false},
        {SECRETS, NL_SUP_PROTOCOL_SUPPORTED, true},
        {TERMINAL, NL_SUP_PROTOCOL_SUPPORTED, true},
    };
    for (size_t i = 0; i < sizeof CASES / sizeof *CASES; i++) {
        struct fixture f;
        fx_init(&f, "a:1");
        fx_attach_to(&f, CASES[i].version, 0);
        fx_headers(&f, 1, true);
        fx_welcome(&f, 1, 1);
        ask_with(&f, CASES[i].feature);
        fx_expect_part(&f, CASES[i].runs ? "sup run t/1" : "accepts only plain commands");
        fx_close(&f);
    }
}

// The link process keeps no record of the attempt, and reports no result for it.
static void only_a_new_supervisor_clears_earlier_attempts(void **state) {
    (void)state;
    Nodelink__V1__TaskCancel cancel = NODELINK__V1__TASK_CANCEL__INIT;
    Nodelink__V1__TaskRequest request = NODELINK__V1__TASK_REQUEST__INIT;
    request.task_id = "t";
    request.attempt = 2;
    request.created_ms = 7;
    request.task_case = NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL;
    request.task_cancel = &cancel;
    for (uint32_t version = OLD_PROTOCOL; version <= NL_SUP_PROTOCOL_SUPPORTED; version++) {
        struct fixture f;
        fx_init(&f, "a:1");
        fx_attach_to(&f, version, 0);
        fx_headers(&f, 1, true);
        fx_welcome(&f, 1, 1);
        fx_expect_no(&f, "sup cancel");
        fx_request(&f, 1, &request);
        fx_expect(&f, version != OLD_PROTOCOL ? "sup cancel t ''\n" : "");
        fx_close(&f);
    }
}

// It says other things, and so has thirty seconds more; then it says nothing.
static void supervisor_that_leaves_a_run_unanswered(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_shell(&f, 1, "t", 1);
    fx_sup_spool(&f, "other", 0, 0, 0);
    fx_advance_alive(&f, 1, 59999);
    fx_expect_no(&f, "sup drop");
    fx_advance(&f, 1);
    fx_expect_part(&f, "sup drop\n");
    fx_close(&f);
}

static void answered_supervisor_owes_nothing(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up(&f, 1);
    fx_running(&f, "cancelled", 0);
    fx_running(&f, "ended", 0);
    fx_running(&f, "unread", 0);  // its release is not waited for
    fx_cancel(&f, 1, "cancelled");
    fx_cancel(&f, 1, "ended");
    fx_sup_spool(&f, "cancelled", 0, 0, 2);
    fx_sup_task(&f, "ended", FINISHED, 0);
    fx_advance_alive(&f, 1, 100000);
    fx_expect_no(&f, "sup drop");
    fx_close(&f);
}

static void stock_run_waits_for_the_supervisor_over_streams(void **state) {
    (void)state;
    struct fixture f;
    fx_init(&f, "a:1");
    fx_up_stock(&f);
    fx_sup_down(&f);
    fx_shell(&f, 1, "t", 0);
    fx_closed(&f, 1, UNAVAILABLE, "gone");
    fx_attach(&f, 0);
    fx_expect(&f, "sup attach\nsup run t/1\n");
    fx_close(&f);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(forget_that_was_lost_is_repeated),
        cmocka_unit_test(acknowledged_result_goes_with_the_journal),
        cmocka_unit_test(lost_journal_starts_nothing_again),
        cmocka_unit_test(new_link_finds_its_tasks),
        cmocka_unit_test(attach_counts_tasks_not_messages),
        cmocka_unit_test(newer_supervisor),
        cmocka_unit_test(other_users_need_a_supervisor_that_knows_them),
        cmocka_unit_test(supervisor_that_does_not_answer),
        cmocka_unit_test(supervisor_that_falls_silent),
        cmocka_unit_test(supervisor_that_ignores_a_cancel),
        cmocka_unit_test(lost_supervisor_gets_the_run_again),
        cmocka_unit_test(run_of_a_lost_stream_is_forgotten),
        cmocka_unit_test(run_asked_for_again_is_not_forgotten),
        cmocka_unit_test(supervisor_without_its_journal),
        cmocka_unit_test(lost_task_is_said_to_be_uncertain),
        cmocka_unit_test(supervisor_that_does_not_come_back),
        cmocka_unit_test(attach_has_ten_seconds),
        cmocka_unit_test(what_came_while_it_was_away_is_passed_on),
        cmocka_unit_test(result_outlives_the_journal),
        cmocka_unit_test(lost_journal_is_remembered_over_a_broken_attach),
        cmocka_unit_test(forgotten_task_is_told_only_when_asked_for),
        cmocka_unit_test(forgotten_task_is_kept_for_an_hour),
        cmocka_unit_test(words_that_make_no_sense_change_nothing),
        cmocka_unit_test(another_key_is_said_by_a_new_stream),
        cmocka_unit_test(an_old_supervisor_gets_only_plain_commands),
        cmocka_unit_test(only_a_new_supervisor_clears_earlier_attempts),
        cmocka_unit_test(supervisor_that_leaves_a_run_unanswered),
        cmocka_unit_test(answered_supervisor_owes_nothing),
        cmocka_unit_test(stock_run_waits_for_the_supervisor_over_streams),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
