// Tests the reconciliation of tasks that an agent may have although its Hello does not list them.
// The previous node can still send tasks while the new registration is in flight.
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/messages.h"
#include "tests/unit/no_memory.h"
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

static const struct nl_task *task(const char *id) {
    return nl_state_task(rig.fx.state, id);
}

// Registers the agent's previous stream, which went to another node.
static void earlier_stream(void) {
    fx_register(&rig.fx, (struct fx_hello){.agent = "a1"});
}

// Sends a Hello that lists the given tasks (NULL: none), and commits the registration only now.
static void late_registration(const char *running, const char *finished) {
    rig.last_epoch = 1;
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_hello(&rig, 0, running, finished);
    rig_commit(&rig);
}

static void started_there(const char *id) {
    fx_submit(&rig.fx, id, "a1", "true", 0);
    fx_start(&rig.fx, id, "a1", 1);
}

static void what_runs_goes_on(void **state) {
    (void)state;
    earlier_stream();
    started_there("t1");
    started_there("t2");
    late_registration(NULL, NULL);
    rig_expect(&rig, "register; welcome; ask");
    rig_started(&rig, "t1");
    rig_result(&rig, "t2", 0);
    rig_pong(&rig);
    rig_wait(&rig, 1500);
    rig_commit(&rig);
    rig_expect(&rig, "finish t2; start t1; ack t2");
    assert_int_equal(task("t1")->state, NL_TASK_RUNNING);
    assert_int_equal(task("t2")->state, NL_TASK_COMPLETED);
    rig_result(&rig, "t1", 0);
    rig_commit(&rig);
    assert_int_equal(task("t1")->state, NL_TASK_COMPLETED);
    assert_int_equal(task("t1")->late_results + task("t2")->late_results, 0);
}

static void what_the_agent_does_not_name_is_lost(void **state) {
    (void)state;
    earlier_stream();
    started_there("t1");
    late_registration(NULL, NULL);
    rig_wait(&rig, 900);  // time alone does not decide the task's outcome
    rig_expect(&rig, "register; welcome; ask");
    assert_int_equal(task("t1")->state, NL_TASK_RUNNING);
    rig_pong(&rig);
    rig_expect(&rig, "finish t1");
    rig_commit(&rig);
    assert_int_equal(task("t1")->state, NL_TASK_FAILED);
    assert_string_equal(task("t1")->reason, NL_REASON_NO_RECORD);
}

// An agent has at most 64 unacknowledged results and holds back the rest, so a missing result
// proves nothing at that limit.
static void many_results_hide_others(void **state) {
    (void)state;
    char id[16];
    earlier_stream();
    started_there("last");
    for (int i = 0; i < 64; i++) {
        snprintf(id, sizeof id, "t%d", i);
        started_there(id);
    }
    late_registration(NULL, NULL);
    rig_expect(&rig, "register; welcome; ask");
    for (int i = 0; i < 64; i++) {
        snprintf(id, sizeof id, "t%d", i);
        rig_result(&rig, id, 0);
    }
    rig_pong(&rig);
    assert_int_equal(task("last")->state, NL_TASK_RUNNING);
    rig_commit(&rig);
    rig.text[0] = '\0';
    rig_wait(&rig, 200);
    rig_expect(&rig, "ask");
    rig_result(&rig, "last", 0);
    rig_pong(&rig);
    rig_commit(&rig);
    rig_expect(&rig, "finish last; ack last");
    assert_int_equal(task("last")->state, NL_TASK_COMPLETED);
}

// During reconciliation, the node pings the agent. Only the agent's first pong counts, and later
// pongs do not restart the reconciliation.
static void a_second_answer_is_not_heard(void **state) {
    (void)state;
    char id[16];
    earlier_stream();
    started_there("t1");
    late_registration(NULL, NULL);
    rig_pong(&rig);
    rig_commit(&rig);
    assert_string_equal(task("t1")->reason, NL_REASON_NO_RECORD);
    for (int i = 0; i < 64; i++) {
        snprintf(id, sizeof id, "r%d", i);
        rig_submit(&rig, id);
        rig_result(&rig, id, 0);
    }
    rig_pong(&rig);
    rig_commit(&rig);
    rig.text[0] = '\0';
    rig_wait(&rig, 1000);
    rig_expect(&rig, "");
}

// The cancel is sent to the agent, because only the agent knows whether the task has started.
static void a_cancel_is_the_agents_to_answer(void **state) {
    (void)state;
    earlier_stream();
    fx_submit(&rig.fx, "t1", "a1", "true", 0);
    fx_cancel(&rig.fx, "t1", "enough");
    late_registration(NULL, NULL);
    rig_expect(&rig, "register; welcome; ask; cancel t1");
    assert_int_equal(task("t1")->state, NL_TASK_DISPATCHED);
    rig_pong(&rig);
    rig_wait(&rig, 1000);
    rig_pong(&rig);
    rig_wait(&rig, 999);
    rig_expect(&rig, "");
    // The node repeats the cancel, because an agent ignores cancels while its supervisor is down.
    rig_wait(&rig, 1);
    rig_expect(&rig, "cancel t1");
    rig_result(&rig, "t1", 0);  // the task finished before the cancel
    rig_commit(&rig);
    rig_expect(&rig, "finish t1; ack t1");
    assert_int_equal(task("t1")->state, NL_TASK_COMPLETED);
}

// The node also leaves the outcome of a cancel to the agent if the cancel is applied together with
// the registration, before the session has examined the task.
static void a_cancel_in_the_turn_of_the_registration(void **state) {
    (void)state;
    earlier_stream();
    fx_submit(&rig.fx, "t1", "a1", "true", 0);
    fx_cancel(&rig.fx, "t1", "enough");
    rig.with_registration = "t1";
    late_registration(NULL, NULL);
    rig.with_registration = NULL;
    rig_expect(&rig, "register; welcome; ask; cancel t1");
    assert_int_equal(task("t1")->state, NL_TASK_DISPATCHED);
}

// A cancel is also repeated if it arrives after the agent has reported its tasks.
static void a_later_cancel_is_repeated_too(void **state) {
    (void)state;
    earlier_stream();
    started_there("t1");
    fx_submit(&rig.fx, "t2", "a1", "true", 0);
    rig.last_epoch = 1;
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_hello(&rig, 1, "t1", NULL);  // capacity 1, so t2 must wait
    rig_commit(&rig);
    rig_cancel(&rig, "t2");
    rig_pong(&rig);
    rig_wait(&rig, 1000);
    rig_pong(&rig);
    rig_expect(&rig, "register; welcome; ask; cancel t2");
    rig_wait(&rig, 1000);
    rig_expect(&rig, "cancel t2");
}

// The cancel of a started task waits until the agent confirms that the task runs, because an agent
// reports any unknown task as cancelled.
static void a_cancel_waits_until_it_is_known_to_run(void **state) {
    (void)state;
    earlier_stream();
    started_there("t1");
    started_there("t2");
    late_registration(NULL, NULL);
    rig_cancel(&rig, "t1");
    rig_cancel(&rig, "t2");
    rig_expect(&rig, "register; welcome; ask");
    rig_started(&rig, "t1");
    rig_expect(&rig, "cancel t1");
    rig_pong(&rig);
    rig_expect(&rig, "finish t2");
    rig_commit(&rig);
    assert_string_equal(task("t2")->reason, NL_REASON_NO_RECORD);
}

static void submit_to_start_within(const char *id, uint64_t ms) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.agent_id = nl_message_text("a1");
    spec.cmd = nl_message_text("true");
    spec.start_within_ms = ms;
    assert_int_equal(fx_submit_spec(&rig.fx, id, &spec).code, NL_OUTCOME_OK);
}

// The node may report "not started by its deadline" only for a task that is known not to have been
// sent.
static void a_deadline_that_passed_on_the_way(void **state) {
    (void)state;
    earlier_stream();
    submit_to_start_within("t1", 1);
    submit_to_start_within("t2", 1);
    uint64_t wall = nl_state_clock_ms(rig.fx.state) + 1000;
    nl_session_core_set_wall(rig.core, rig.now, wall);
    late_registration(NULL, NULL);
    rig_expect(&rig, "register; welcome; ask");
    rig_pong(&rig);
    rig_wait(&rig, 2000);
    assert_int_equal(task("t1")->state, NL_TASK_DISPATCHED);
    rig.text[0] = '\0';
    rig_result(&rig, "t1", 0);  // the supervisor reports the result late
    rig_commit(&rig);
    rig_expect(&rig, "finish t1; ack t1");
    assert_int_equal(task("t1")->state, NL_TASK_COMPLETED);
    for (int i = 0; i < 9; i++) {
        rig_pong(&rig);  // keeps the stream alive
        rig_wait(&rig, 1000);
    }
    rig_commit(&rig);
    assert_int_equal(task("t2")->state, NL_TASK_FAILED);
    assert_string_equal(task("t2")->reason, "not started by its deadline");
}

// A task that the agent reports as started does not miss its start deadline, even if this stream
// never sent it.
static void a_start_that_was_still_on_its_way(void **state) {
    (void)state;
    earlier_stream();
    submit_to_start_within("t1", 1);
    nl_session_core_set_wall(rig.core, rig.now, nl_state_clock_ms(rig.fx.state) + 1000);
    late_registration(NULL, NULL);
    rig_started(&rig, "t1");
    rig_wait(&rig, 20);
    rig_expect(&rig, "register; welcome; ask; start t1");
    rig_commit(&rig);
    for (int i = 0; i < 10; i++) {
        rig_pong(&rig);
        rig_wait(&rig, 1000);
    }
    assert_int_equal(task("t1")->state, NL_TASK_RUNNING);
    rig.text[0] = '\0';
    rig_result(&rig, "t1", 0);
    rig_commit(&rig);
    rig_expect(&rig, "finish t1; ack t1");
    assert_int_equal(task("t1")->state, NL_TASK_COMPLETED);
}

// A task that the cluster has already finished or forgotten is cancelled, unless leave_orphans is
// set.
static void a_start_of_what_is_over(void **state) {
    (void)state;
    for (int leave = 0; leave < 2; leave++) {
        rig_reopen(&rig, true);
        rig.leave_orphans = leave != 0;
        rig_again(&rig);
        earlier_stream();
        fx_submit(&rig.fx, "t1", "a1", "true", 0);
        fx_finish(&rig.fx, "t1", "a1", 1, NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED, 0);
        late_registration(NULL, NULL);
        rig_started(&rig, "t1");
        rig_started(&rig, "forgotten");
        rig_wait(&rig, 20);
        rig_commit(&rig);
        rig_expect(&rig, leave ? "register; welcome; start t1; start forgotten"
                               : "register; welcome; start t1; start forgotten; cancel t1; "
                                 "cancel forgotten");
    }
}

// The previous attempt is cancelled first, because two attempts must not run at the same time.
static void a_start_of_the_attempt_before(void **state) {
    (void)state;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.agent_id = nl_message_text("a1");
    spec.cmd = nl_message_text("true");
    spec.attempts = 2;
    spec.retry_delay_ms = 500;
    earlier_stream();
    assert_int_equal(fx_submit_spec(&rig.fx, "t1", &spec).code, NL_OUTCOME_OK);
    fx_finish(&rig.fx, "t1", "a1", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 1);
    nl_session_core_set_wall(rig.core, rig.now, nl_state_clock_ms(rig.fx.state));
    late_registration(NULL, NULL);
    rig_started(&rig, "t1");
    rig_wait(&rig, 20);
    rig_commit(&rig);
    rig_wait(&rig, 900);
    rig_expect(&rig, "register; welcome; start t1; cancel t1");
    rig_result(&rig, "t1", 1);
    rig_expect(&rig, "finish t1; run t1#2");
}

static void another_journal(void **state) {
    (void)state;
    fx_register(&rig.fx, (struct fx_hello){.agent = "a1", .journal = "before"});
    started_there("ran");
    fx_submit(&rig.fx, "sent", "a1", "true", 0);
    late_registration(NULL, NULL);
    rig_pong(&rig);
    rig_commit(&rig);
    assert_int_equal(task("ran")->state, NL_TASK_FAILED);
    assert_string_equal(task("ran")->reason, NL_REASON_OTHER_JOURNAL);
    // Task "sent" stays unknown for now, because the supervisor may be about to report it as
    // running.
    assert_int_equal(task("sent")->state, NL_TASK_UNKNOWN);
    for (int i = 0; i < 10; i++) {
        rig_pong(&rig);
        rig_wait(&rig, 1000);
    }
    rig_commit(&rig);
    assert_int_equal(task("sent")->state, NL_TASK_FAILED);
    assert_string_equal(task("sent")->reason, NL_REASON_OTHER_JOURNAL);
}

// A task that the Hello lists as running does not count against the agent's capacity if its result
// has already arrived through the agent's previous node.
static void what_has_ended_since_takes_no_place(void **state) {
    (void)state;
    for (int leave = 0; leave < 2; leave++) {
        rig_reopen(&rig, true);
        rig.leave_orphans = leave != 0;
        rig_again(&rig);
        earlier_stream();
        started_there("t1");
        fx_finish(&rig.fx, "t1", "a1", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0);
        rig.last_epoch = 1;
        rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
        rig_hello(&rig, 1, "t1", NULL);
        rig_commit(&rig);
        rig_submit(&rig, "t2");
        rig_expect(&rig, "register; welcome; ack t1; run t2");
    }
}

// The result arrives while the cancel waits for space on the stream. The result is acknowledged
// only after it is committed.
static void a_result_overtakes_its_cancel(void **state) {
    (void)state;
    rig_active(&rig, 0);
    rig_submit(&rig, "t1");
    rig.sends_before_full = 0;
    rig_cancel(&rig, "t1");
    rig_result(&rig, "t1", 0);
    rig.sends_before_full = SIZE_MAX;
    rig_kind(&rig, NL_SESSION_EV_WRITABLE);
    rig_expect(&rig, "run t1; finish t1");
    rig_commit(&rig);
    rig_expect(&rig, "ack t1");
}

static void only_the_answer_to_the_question_counts(void **state) {
    (void)state;
    earlier_stream();
    started_there("t1");
    rig.sends_before_full = 1;
    late_registration(NULL, NULL);
    rig.asked = UINT64_MAX;
    rig_pong(&rig);  // ignored, because the node's ping was not sent yet
    rig.sends_before_full = SIZE_MAX;
    rig_kind(&rig, NL_SESSION_EV_WRITABLE);
    uint64_t question = rig.asked;
    rig_wait(&rig, 2000);
    rig.asked = rig.last->ping->nonce;
    rig_pong(&rig);
    rig_expect(&rig, "register; welcome; ask; ping");
    rig.asked = question;
    rig_pong(&rig);
    rig_expect(&rig, "finish t1");
}

// An agent sends at most 64 unacknowledged results. Results that arrived before the node's ping
// also count toward that limit.
static void results_before_the_question_count(void **state) {
    (void)state;
    char id[16];
    for (int results = 63; results <= 64; results++) {
        rig_reopen(&rig, true);
        earlier_stream();
        started_there("t1");
        rig.sends_before_full = 1;
        late_registration(NULL, NULL);
        for (int i = 0; i < results; i++) {
            snprintf(id, sizeof id, "r%d", i);
            rig_result(&rig, id, 0);
            if (i == 30) {
                rig_commit(&rig);
            }
        }
        rig.sends_before_full = SIZE_MAX;
        rig_kind(&rig, NL_SESSION_EV_WRITABLE);
        rig.text[0] = '\0';
        rig_pong(&rig);
        rig_wait(&rig, 199);
        rig_expect(&rig, results == 63 ? "finish t1" : "");
        rig_wait(&rig, 1);
        rig_expect(&rig, results == 63 ? "" : "ask");
    }
}

static void what_has_ended_meanwhile_is_not_lost(void **state) {
    (void)state;
    enum { ENDED, PRUNED, RETRIED, CASES };
    for (int what = 0; what < CASES; what++) {
        Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
        spec.agent_id = nl_message_text("a1");
        spec.cmd = nl_message_text("true");
        spec.attempts = what == RETRIED ? 2 : 1;
        rig_reopen(&rig, true);
        earlier_stream();
        fx_submit_spec(&rig.fx, "t1", &spec);
        fx_start(&rig.fx, "t1", "a1", 1);
        late_registration(NULL, NULL);
        rig_expect(&rig, "register; welcome; ask");
        fx_finish(&rig.fx, "t1", "a1", 2, NODELINK__V1__TASK_RESULT__KIND__EXITED, 1);
        if (what == PRUNED) {
            fx_prune(&rig.fx, UINT64_MAX, 0, 10);
            assert_null(task("t1"));
        }
        rig_pong(&rig);
        rig_expect(&rig, what == RETRIED ? "run t1#2" : "");
        assert_int_equal(nl_session_core_idle(rig.core), what != RETRIED);
        assert_false(nl_session_core_knows(rig.core, "t1"));
    }
}

// The node concludes that a task never reached the agent only after the agent has answered the ping
// and the supervisor has had ten seconds to report the task.
static void when_a_task_is_known_to_be_unsent(void **state) {
    (void)state;
    static const struct {
        uint64_t answered, withdrawn;
    } ROWS[] = {{0, 10000}, {10000, 10200}, {10300, 10400}};
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        rig_reopen(&rig, true);
        earlier_stream();
        submit_to_start_within("t1", 1);
        nl_session_core_set_wall(rig.core, rig.now, nl_state_clock_ms(rig.fx.state) + 1000);
        late_registration(NULL, NULL);
        rig_wait_alive(&rig, ROWS[i].answered);
        rig_pong(&rig);
        rig_wait_alive(&rig, ROWS[i].withdrawn - ROWS[i].answered - 1);
        rig_expect(&rig, "register; welcome; ask");
        rig_wait(&rig, 1);
        rig_expect(&rig, "finish t1");
    }
}

static void what_nobody_saw_start_is_lost_after_ten_seconds(void **state) {
    (void)state;
    fx_register(&rig.fx, (struct fx_hello){.agent = "a1", .journal = "before"});
    fx_submit(&rig.fx, "t1", "a1", "true", 0);
    late_registration(NULL, NULL);
    rig_pong(&rig);
    rig_wait_alive(&rig, 9999);
    rig_expect(&rig, "register; welcome; ask");
    rig_wait(&rig, 1);
    rig_expect(&rig, "finish t1");
}

// An agent that speaks only the base protocol needs no reconciliation. It has no journal, so no
// node sends it a task twice.
static void a_stock_agent_is_not_asked(void **state) {
    (void)state;
    rig_reopen(&rig, false);
    fx_register(&rig.fx, (struct fx_hello){.agent = "a1", .stock = true});
    fx_disconnect(&rig.fx, "a1", 1);
    fx_submit(&rig.fx, "t1", "a1", "true", 60000);
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig.sends_before_full = 0;
    rig_commit(&rig);
    rig_cancel(&rig, "t1");
    rig_expect(&rig, "register; finish t1");
}

static void a_cancel_in_doubt_ends_with_the_agents_word(void **state) {
    (void)state;
    earlier_stream();
    fx_submit(&rig.fx, "t1", "a1", "true", 0);
    fx_cancel(&rig.fx, "t1", "enough");
    late_registration(NULL, NULL);
    rig_pong(&rig);
    rig_wait_alive(&rig, 4000);
    rig_expect(&rig, "register; welcome; ask; cancel t1; cancel t1; cancel t1");
    rig_started(&rig, "t1");
    rig_wait_alive(&rig, 4000);
    rig_expect(&rig, "start t1");
}

// ---- no memory -------------------------------------------------------------

// Notifies the core of a task change while allocations fail after `n` successes.
static void tell_without_memory(const char *id, long n) {
    const struct nl_session_event event = {.kind = NL_SESSION_EV_TASK, .task = task(id)};
    fail_after = n;
    nl_session_core_step(rig.core, rig.now, &event);
    fail_after = -1;
    rig_kind(&rig, NL_SESSION_EV_TICK);
}

// If the node cannot withdraw a cancelled task, it ends the stream so that the agent's next stream
// handles the task. Otherwise the task would be stuck.
static void a_withdrawal_without_memory_ends_the_stream(void **state) {
    (void)state;
    for (long n = 0; n < 3; n++) {  // the allocations of the slot, its name and its result
        rig_reopen(&rig, true);
        rig_active(&rig, 1);
        rig_submit(&rig, "t1");
        rig_submit(&rig, "t2");
        fx_cancel(&rig.fx, "t2", "enough");
        tell_without_memory("t2", n);
        rig_expect(&rig, "run t1; end RESOURCE_EXHAUSTED");
        assert_string_equal(nl_session_core_why(rig.core), "this node is out of memory");
        assert_int_equal(task("t2")->state, NL_TASK_DISPATCHED);
    }
}

static void a_cancel_without_memory_ends_the_stream(void **state) {
    (void)state;
    earlier_stream();
    started_there("t1");
    fx_submit(&rig.fx, "t2", "a1", "true", 0);
    rig.last_epoch = 1;
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_hello(&rig, 1, "t1", NULL);
    rig_commit(&rig);
    rig.text[0] = '\0';
    fx_cancel(&rig.fx, "t2", "enough");
    tell_without_memory("t2", 0);
    rig_expect(&rig, "end RESOURCE_EXHAUSTED");
}

static void pause_failing(bool begins) {
    static long kept;
    if (begins) {
        kept = fail_after;
        fail_after = -1;
    } else {
        fail_after = kept;
    }
}

enum { HELLO, RESULT, RESULT_OF_ANOTHER, RUN, RUN_TOO_LARGE, LOSE, COMPARE, STEPS };

static void prepare(int step) {
    rig_reopen(&rig, true);
    rig.own = pause_failing;
    if (step == HELLO) {
        rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    } else if (step == LOSE) {
        earlier_stream();
        started_there("t1");
        late_registration(NULL, NULL);
    } else {
        rig_active(&rig, 0);
        rig_submit(&rig, "t1");
    }
    rig.text[0] = '\0';
}

// Runs one step of the core, with an allocation that fails after `n` successes.
static void fail_in(int step, long n) {
    char *argv[] = {nl_message_text("true")};
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.agent_id = nl_message_text("a1");
    spec.argv = argv;
    spec.n_argv = 1;
    if (step == RUN || step == RUN_TOO_LARGE) {
        fx_submit_spec(&rig.fx, "t2", &spec);
        rig.send_result = step == RUN ? NL_OK : NL_ETOOBIG;
    } else if (step == COMPARE) {
        fx_submit_spec(&rig.fx, "t2", &spec);
        fx_cancel(&rig.fx, "t2", "enough");
    }
    fail_after = n;
    if (step == HELLO) {
        rig_hello(&rig, 0, NULL, NULL);
    } else if (step == RESULT || step == RESULT_OF_ANOTHER) {
        rig_result(&rig, step == RESULT ? "t1" : "t0", 0);
    } else if (step == RUN || step == RUN_TOO_LARGE) {
        rig_tell_task(&rig, "t2");
    } else if (step == LOSE) {
        rig_pong(&rig);
    } else {
        rig_kind(&rig, NL_SESSION_EV_RESTORED);
    }
}

// A failed allocation must end the stream. Otherwise the session would lose a report that the
// cluster needs.
static void no_memory_ends_the_stream(void **state) {
    (void)state;
    only_one = true;
    for (int step = 0; step < STEPS; step++) {
        bool failed = true;
        for (long n = 0; failed; n++) {
            prepare(step);
            fail_in(step, n);
            failed = fail_after < 0;
            fail_after = -1;
            if (failed && strstr(rig.text, "end RESOURCE_EXHAUSTED") == NULL) {
                fail_msg("step %d, allocation %ld: %s", step, n, rig.text);
            }
            assert_true(failed || n > 0);
        }
    }
    only_one = false;
}

static void no_core_without_memory(void **state) {
    (void)state;
    const struct nl_session_config config = {.agent_id = "a1", .address = ""};
    struct nl_session_core *core = NULL;
    fail_after = 0;
    int rv = nl_session_core_new(&config, 0, &core);
    fail_after = -1;
    assert_int_equal(rv, NL_ENOMEM);
    assert_null(core);
    nl_session_core_free(core);
}

// An allocation fails while the node examines one of three kinds of tasks: those listed in the
// Hello, those that need reconciliation, and those from an earlier stream of an agent that speaks
// only the base protocol.
static void a_comparison_without_memory_ends_the_stream(void **state) {
    (void)state;
    for (int what = 0; what < 3; what++) {
        rig_reopen(&rig, what < 2);
        fx_register(&rig.fx, (struct fx_hello){.agent = "a1", .stock = what == 2});
        started_there("t1");
        started_there("t2");
        rig.last_epoch = 1;
        rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
        if (what < 2) {
            rig_hello(&rig, 0, what == 0 ? "t1" : NULL, what == 0 ? "t2" : NULL);
        }
        struct nl_outcome outcome = fx_apply(&rig.fx, rig.pending[0].command);
        rig.own = pause_failing;
        only_one = true;
        fail_after = 0;
        rig_event(&rig,
                  &(struct nl_session_event){.kind = NL_SESSION_EV_REGISTERED, .outcome = outcome});
        only_one = false;
        rig_expect(&rig, "register; end RESOURCE_EXHAUSTED");
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(what_runs_goes_on, setup, teardown),
        cmocka_unit_test_setup_teardown(what_the_agent_does_not_name_is_lost, setup, teardown),
        cmocka_unit_test_setup_teardown(many_results_hide_others, setup, teardown),
        cmocka_unit_test_setup_teardown(a_second_answer_is_not_heard, setup, teardown),
        cmocka_unit_test_setup_teardown(a_cancel_is_the_agents_to_answer, setup, teardown),
        cmocka_unit_test_setup_teardown(a_cancel_in_the_turn_of_the_registration, setup, teardown),
        cmocka_unit_test_setup_teardown(a_later_cancel_is_repeated_too, setup, teardown),
        cmocka_unit_test_setup_teardown(a_cancel_waits_until_it_is_known_to_run, setup, teardown),
        cmocka_unit_test_setup_teardown(a_deadline_that_passed_on_the_way, setup, teardown),
        cmocka_unit_test_setup_teardown(a_start_that_was_still_on_its_way, setup, teardown),
        cmocka_unit_test_setup_teardown(a_start_of_what_is_over, setup, teardown),
        cmocka_unit_test_setup_teardown(a_start_of_the_attempt_before, setup, teardown),
        cmocka_unit_test_setup_teardown(another_journal, setup, teardown),
        cmocka_unit_test_setup_teardown(what_has_ended_since_takes_no_place, setup, teardown),
        cmocka_unit_test_setup_teardown(a_result_overtakes_its_cancel, setup, teardown),
        cmocka_unit_test_setup_teardown(a_withdrawal_without_memory_ends_the_stream, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_cancel_without_memory_ends_the_stream, setup, teardown),
        cmocka_unit_test_setup_teardown(no_memory_ends_the_stream, setup, teardown),
        cmocka_unit_test_setup_teardown(only_the_answer_to_the_question_counts, setup, teardown),
        cmocka_unit_test_setup_teardown(results_before_the_question_count, setup, teardown),
        cmocka_unit_test_setup_teardown(what_has_ended_meanwhile_is_not_lost, setup, teardown),
        cmocka_unit_test_setup_teardown(when_a_task_is_known_to_be_unsent, setup, teardown),
        cmocka_unit_test_setup_teardown(what_nobody_saw_start_is_lost_after_ten_seconds, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_stock_agent_is_not_asked, setup, teardown),
        cmocka_unit_test_setup_teardown(a_cancel_in_doubt_ends_with_the_agents_word, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(no_core_without_memory, setup, teardown),
        cmocka_unit_test_setup_teardown(a_comparison_without_memory_ends_the_stream, setup,
                                        teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
