// Tests the content of the messages that a session sends to the agent and the commands that it
// proposes.
#include <stdio.h>
#include <string.h>

#include "common/base/err.h"
#include "common/proto/messages.h"
#include "common/proto/upgrade.h"
#include "tests/unit/server/session_rig.h"

static struct rig rig;

static int setup(void **state) {
    (void)state;
    rig_open(&rig, true);
    return 0;
}

static int setup_stock(void **state) {
    (void)state;
    rig_open(&rig, false);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    rig_close(&rig);
    return 0;
}

static void submit(const char *id, Nodelink__V1__TaskSpec *spec) {
    spec->agent_id = nl_message_text("a1");
    assert_int_equal(fx_submit_spec(&rig.fx, id, spec).code, NL_OUTCOME_OK);
    rig_tell_task(&rig, id);
}

// ---- to the agent ----------------------------------------------------------

static void the_welcome(void **state) {
    (void)state;
    for (int beats = 0; beats < 2; beats++) {
        rig_reopen(&rig, true);
        rig.beats = beats != 0;
        rig_active(&rig, 0);
        const Nodelink__V1__Welcome *w = rig.last->welcome;
        assert_int_equal(rig.last->control_case, NODELINK__V1__TASK_REQUEST__CONTROL_WELCOME);
        assert_int_equal(w->epoch, 1);
        assert_string_equal(w->node, "n1");
        assert_string_equal(w->cluster, "c");
        assert_int_equal(w->n_servers, 2);
        assert_string_equal(w->servers[1], "10.0.0.2:7000");
        assert_int_equal(w->ping_interval_ms, 1000);
        assert_int_equal(w->beat_ms, beats ? 450 : 0);
    }
}

static void a_task(void **state) {
    (void)state;
    char *argv[] = {nl_message_text("echo"), nl_message_text("a b")};
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.argv = argv;
    spec.n_argv = 2;
    spec.working_dir = nl_message_text("/srv");
    spec.timeout_ms = 7000;
    spec.kill_grace_ms = 300;
    rig_active(&rig, 0);
    submit("t1", &spec);
    const Nodelink__V1__TaskRequest *frame = rig.last;
    assert_string_equal(frame->agent_id, "a1");
    assert_string_equal(frame->task_id, "t1");
    assert_int_equal(frame->epoch, 1);
    assert_int_equal(frame->attempt, 1);
    assert_int_equal(frame->created_ms, nl_state_task(rig.fx.state, "t1")->created_ms);
    assert_string_equal(frame->shell_execute->cmd, "echo 'a b'");
    assert_string_equal(frame->shell_execute->working_dir, "/srv");
    assert_int_equal(frame->shell_options->n_argv, 2);
    assert_int_equal(frame->shell_options->timeout_ms, 7000);
    assert_int_equal(frame->shell_options->kill_grace_ms, 300);
    assert_int_equal(frame->shell_options->start_within_ms, 0);
}

#define TRACE "00-0af7651916cd43dd8448eb211c80319c-"

static void the_trace(void **state) {
    (void)state;
    char *env[] = {nl_message_text("A=1"), nl_message_text("TRACEPARENTS=2")};
    char *own[] = {nl_message_text("TRACEPARENT=mine")};
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__DockerOperation docker = NODELINK__V1__DOCKER_OPERATION__INIT;
    Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
    spec.cmd = nl_message_text("true");
    spec.traceparent = nl_message_text(TRACE "b7ad6b7169203331-01");
    spec.env = env;
    spec.n_env = 2;
    rig_active(&rig, 0);
    submit("t1", &spec);
    assert_int_equal(rig.last->shell_execute->n_env, 3);
    assert_string_equal(rig.last->shell_execute->env[1], "TRACEPARENTS=2");
    assert_string_equal(rig.last->shell_execute->env[2],
                        "TRACEPARENT=" TRACE "b7ad6b7169203331-01");
    spec.env = own;
    spec.n_env = 1;
    submit("t2", &spec);
    assert_int_equal(rig.last->shell_execute->n_env, 1);
    assert_string_equal(rig.last->shell_execute->env[0], "TRACEPARENT=mine");
    spec.cmd = nl_message_text(NULL);
    spec.n_env = 0;
    spec.docker = &docker;
    docker.operation_case = NODELINK__V1__DOCKER_OPERATION__OPERATION_RUN;
    docker.run = &run;
    run.image = nl_message_text("busybox");
    submit("t3", &spec);
    assert_string_equal(rig.last->docker_operation->run->image, "busybox");
    assert_int_equal(rig.last->docker_operation->run->n_env, 1);
    assert_string_equal(rig.last->docker_operation->run->env[0],
                        "TRACEPARENT=" TRACE "b7ad6b7169203331-01");
    assert_int_equal(nl_state_task(rig.fx.state, "t3")->spec->docker->run->n_env, 0);
}

static void a_stock_agents_task(void **state) {
    (void)state;
    char *argv[] = {nl_message_text("echo")};
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.argv = argv;
    spec.n_argv = 1;
    rig_active(&rig, 0);
    submit("t1", &spec);
    assert_int_equal(rig.last->epoch, 0);
    assert_int_equal(rig.last->attempt, 0);
    assert_null(rig.last->shell_options);
    assert_string_equal(rig.last->shell_execute->cmd, "echo");
    rig_cancel(&rig, "t1");
    assert_int_equal(rig.last->attempt, 0);
    assert_string_equal(rig.last->task_cancel->reason, "enough");
}

static void expect_cancel(const char *id, uint32_t attempt, const char *reason) {
    assert_int_equal(rig.last->task_case, NODELINK__V1__TASK_REQUEST__TASK_TASK_CANCEL);
    assert_string_equal(rig.last->task_id, id);
    assert_int_equal(rig.last->attempt, attempt);
    assert_string_equal(rig.last->task_cancel->reason, reason);
}

static void why_it_is_cancelled(void **state) {
    (void)state;
    rig_active(&rig, 0);
    rig_submit(&rig, "t1");
    rig_cancel(&rig, "t1");
    expect_cancel("t1", 1, "enough");
    rig_submit(&rig, "t2");
    fx_finish(&rig.fx, "t2", "a1", 1, NODELINK__V1__TASK_RESULT__KIND__EXITED, 0);
    rig_tell_task(&rig, "t2");
    expect_cancel("t2", 1, "the task has ended");
    rig_reopen(&rig, true);
    rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
    rig_hello(&rig, 0, "t3", NULL);  // the cluster does not know t3
    rig_commit(&rig);
    rig_expect(&rig, "register; welcome; cancel t3");
    expect_cancel("t3", 1, "not wanted any more");
}

static void a_stock_agents_timeout(void **state) {
    (void)state;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.cmd = nl_message_text("true");
    rig_active(&rig, 0);
    spec.timeout_ms = 900;
    submit("t1", &spec);
    spec.timeout_ms = 300;  // t2 times out before t1
    submit("t2", &spec);
    spec.timeout_ms = 600;
    submit("t3", &spec);
    rig_expect(&rig, "run t1; run t2; run t3");
    rig_wait(&rig, 299);
    rig_expect(&rig, "");
    rig_wait(&rig, 1);
    rig_expect(&rig, "cancel t2");
    assert_string_equal(rig.last->task_cancel->reason, "timeout");
    rig_wait(&rig, 299);
    rig_expect(&rig, "");
    rig_wait(&rig, 1);
    rig_expect(&rig, "cancel t3");
    rig_wait(&rig, 300);
    rig_expect(&rig, "cancel t1");
}

static void why_it_is_to_move(void **state) {
    (void)state;
    rig_active(&rig, 0);
    rig_event(&rig, &(struct nl_session_event){.kind = NL_SESSION_EV_MOVE, .text = "n2:7000"});
    assert_string_equal(rig.last->drain->reason, "agents are spread over the nodes");
    rig_event(&rig, &(struct nl_session_event){
                        .kind = NL_SESSION_EV_DRAIN, .text = "stopping", .grace_ms = 700});
    assert_string_equal(rig.last->drain->reason, "stopping");
    assert_int_equal(rig.last->drain->n_servers, 0);
}

static void answers(void **state) {
    (void)state;
    Nodelink__V1__TaskResponse frame = NODELINK__V1__TASK_RESPONSE__INIT;
    Nodelink__V1__Ping ping = NODELINK__V1__PING__INIT;
    rig_active(&rig, 0);
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_PING;
    frame.ping = &ping;
    ping.nonce = 77;
    rig_frame(&rig, &frame);
    rig_expect(&rig, "pong");
    assert_int_equal(rig.last->pong->nonce, 77);
    rig_submit(&rig, "t1");
    rig_result(&rig, "t1", 0);
    rig_commit(&rig);
    assert_string_equal(rig.last->result_ack->task_id, "t1");
    assert_int_equal(rig.last->result_ack->attempt, 1);
    assert_false(rig.last->result_ack->late);
}

static void what_can_not_be_sent_ends_the_stream(void **state) {
    (void)state;
    for (int i = 0; i < 2; i++) {
        rig_reopen(&rig, true);
        rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
        rig_hello(&rig, 0, NULL, NULL);
        rig.send_result = i == 0 ? NL_ETOOBIG : NL_ECLOSED;
        rig_commit(&rig);
        rig_expect(&rig, i == 0 ? "register; end INTERNAL" : "register; end UNAVAILABLE");
    }
}

static void what_can_not_be_proposed(void **state) {
    (void)state;
    for (int i = 0; i < 2; i++) {
        rig_reopen(&rig, true);
        rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
        rig.propose_result = i == 0 ? NL_ETOOBIG : NL_EFULL;
        rig_hello(&rig, 0, NULL, NULL);
        rig_expect(&rig, "end UNAVAILABLE");
        assert_string_equal(nl_session_core_why(rig.core),
                            i == 0 ? "the agent's list of tasks is too long for the cluster's log"
                                   : "this node has too many proposals under way; try another");
        rig_kind(&rig, NL_SESSION_EV_GONE);
        assert_true(nl_session_core_finished(rig.core));
    }
    rig_reopen(&rig, true);
    rig_active(&rig, 0);
    rig_submit(&rig, "t1");
    rig.propose_result = NL_EFULL;
    rig_result(&rig, "t1", 0);
    rig.propose_result = NL_OK;
    rig_wait(&rig, 499);
    rig_expect(&rig, "run t1");
    rig_wait(&rig, 1);
    rig_expect(&rig, "finish t1");
}

// ---- to the log ------------------------------------------------------------

static void so_many_are_under_way(void **state) {
    (void)state;
    char id[16];
    rig_active(&rig, 0);
    for (int i = 0; i < 70; i++) {
        snprintf(id, sizeof id, "t%d", i);
        rig_submit(&rig, id);
        rig_result(&rig, id, 0);
    }
    assert_int_equal(rig.n_pending, 64);
    rig_commit(&rig);
    assert_int_equal(rig.n_pending, 6);
    rig_commit(&rig);
    assert_int_equal(nl_state_task(rig.fx.state, "t69")->state, NL_TASK_COMPLETED);
}

static void a_registration(void **state) {
    (void)state;
    static const struct {
        uint64_t last_epoch, next_epoch;
    } ROWS[] = {{0, 1}, {1, 1}, {2, 2}, {3, 4}};  // the cluster has epoch 2 for the agent
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        rig_reopen(&rig, true);
        fx_register(&rig.fx, (struct fx_hello){.agent = "a1"});
        fx_register(&rig.fx, (struct fx_hello){.agent = "a1"});
        rig.last_epoch = ROWS[i].last_epoch;
        rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
        rig_hello(&rig, 5, "t1", "t2");
        const Nodelink__V1__AgentRegister *r = rig.pending[0].command->agent_register;
        assert_string_equal(r->agent_id, "a1");
        assert_string_equal(r->address, "10.1.1.1:5000");
        assert_string_equal(r->journal_id, "journal");
        assert_int_equal(r->capacity, 5);
        assert_int_equal(r->n_tasks, 2);
        assert_true(r->extended);
        assert_int_equal(r->next_epoch, ROWS[i].next_epoch);
    }
}

static void a_start(void **state) {
    (void)state;
    Nodelink__V1__TaskResponse frame = NODELINK__V1__TASK_RESPONSE__INIT;
    Nodelink__V1__TaskStarted started = NODELINK__V1__TASK_STARTED__INIT;
    rig_active(&rig, 0);
    rig_submit(&rig, "t1");
    started.started_ms = 1234;
    started.pid = 77;
    frame.agent_id = nl_message_text("a1");
    frame.task_id = nl_message_text("t1");
    frame.attempt = 1;
    frame.epoch = 1;
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_STARTED;
    frame.started = &started;
    rig_frame(&rig, &frame);
    rig_wait(&rig, 19);
    rig_expect(&rig, "run t1");
    rig_wait(&rig, 1);
    rig_expect(&rig, "start t1");
    const Nodelink__V1__TaskStart *s = rig.pending[0].command->task_start;
    assert_int_equal(s->started_ms, 1234);
    assert_int_equal(s->pid, 77);
    assert_int_equal(s->epoch, 1);
}

// The node sends a task with secrets only to an agent that supports them. Any other agent would run
// the command without its secrets.
static void secrets_go_only_to_who_can_open_them(void **state) {
    (void)state;
    for (int opens = 0; opens < 2; opens++) {
        Nodelink__V1__TaskResponse frame = NODELINK__V1__TASK_RESPONSE__INIT;
        Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
        rig_reopen(&rig, true);
        rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
        hello.sealing_certificate = nl_message_text(opens == 1 ? "certificate" : "");
        hello.shells = true;
        frame.agent_id = nl_message_text("a1");
        frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_HELLO;
        frame.hello = &hello;
        rig_frame(&rig, &frame);
        rig_commit(&rig);
        rig_expect(&rig, "register; welcome");
        const char *kept = nl_state_agent(rig.fx.state, "a1")->sealing_certificate;
        assert_string_equal(nl_message_text(kept), hello.sealing_certificate);
        Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
        Nodelink__V1__Secrets secrets = NODELINK__V1__SECRETS__INIT;
        uint8_t sealed[] = "sealed";
        spec.agent_id = nl_message_text("a1");
        spec.cmd = nl_message_text("true");
        spec.secrets = &secrets;
        secrets.sealed = (ProtobufCBinaryData){sizeof sealed, sealed};
        assert_int_equal(fx_submit_spec(&rig.fx, "t1", &spec).code, NL_OUTCOME_OK);
        rig_tell_task(&rig, "t1");
        rig_expect(&rig, opens == 1 ? "run t1" : "finish t1");
        if (opens == 1) {
            assert_int_equal(rig.last->shell_options->sealed_secrets.len, sizeof sealed);
        } else {
            const Nodelink__V1__TaskFinish *f = rig.pending[0].command->task_finish;
            assert_int_equal(f->result->kind, NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED);
        }
    }
}

static void an_early_registration_is_repeated(void **state) {
    (void)state;
    for (uint32_t rules = 18; rules <= 19; rules++) {
        Nodelink__V1__TaskResponse frame = NODELINK__V1__TASK_RESPONSE__INIT;
        Nodelink__V1__Hello hello = NODELINK__V1__HELLO__INIT;
        rig_reopen(&rig, true);
        fx_close(&rig.fx);  // a state never returns to an earlier version
        fx_open(&rig.fx, nullptr);
        rig.fx.rules = rules;
        fx_node_up(&rig.fx, 1, 1);
        fx_token(&rig.fx, "a1", 1);
        rig_kind(&rig, NL_SESSION_EV_AUTHORIZED);
        hello.sealing_certificate = nl_message_text("certificate");
        frame.agent_id = nl_message_text("a1");
        frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_HELLO;
        frame.hello = &hello;
        rig_frame(&rig, &frame);
        rig_commit(&rig);
        assert_int_equal(nl_session_core_state(rig.core), NL_SESSION_ACTIVE);
        rig.fx.rules = 19;
        rig_submit(&rig, "t1");
        assert_int_equal(nl_session_core_state(rig.core) == NL_SESSION_CLOSING, rules < 19);
    }
}

// If the output tail in a result does not match the end of the output, the node drops the tail but
// still accepts the result.
static void a_tail(void **state) {
    (void)state;
    static const struct {
        uint64_t out_at;
        uint32_t out_size;
        uint64_t err_at;
        uint32_t err_size;
        bool kept;
    } ROWS[] = {{7, 0, 18, 0, true},  {7, 3, 18, 2, true},   {6, 0, 18, 0, false},
                {7, 0, 17, 0, false}, {0, 11, 18, 0, false}, {7, 0, 0, 21, false},
                {0, 10, 0, 20, true}};
    uint8_t bytes[] = "xyz";
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        Nodelink__V1__TaskResponse frame = NODELINK__V1__TASK_RESPONSE__INIT;
        Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
        Nodelink__V1__OutputTail tail = NODELINK__V1__OUTPUT_TAIL__INIT;
        rig_reopen(&rig, true);
        rig_active(&rig, 0);
        rig_submit(&rig, "t1");
        result.kind = NODELINK__V1__TASK_RESULT__KIND__EXITED;
        result.stdout_bytes = 10;
        result.stderr_bytes = 20;
        tail.stdout = (ProtobufCBinaryData){3, bytes};
        tail.stderr = (ProtobufCBinaryData){2, bytes};
        tail.stdout_offset = ROWS[i].out_at;
        tail.stdout_size = ROWS[i].out_size;
        tail.stderr_offset = ROWS[i].err_at;
        tail.stderr_size = ROWS[i].err_size;
        frame.agent_id = nl_message_text("a1");
        frame.task_id = nl_message_text("t1");
        frame.attempt = 1;
        frame.epoch = 1;
        frame.is_final = true;
        frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT;
        frame.result = &result;
        frame.tail = &tail;
        rig_frame(&rig, &frame);
        rig_expect(&rig, "run t1; finish t1");
        const Nodelink__V1__TaskFinish *f = rig.pending[0].command->task_finish;
        assert_int_equal(f->tail != NULL, ROWS[i].kept);
        assert_int_equal(f->result->stderr_bytes, 20);
        assert_int_equal(f->epoch, 1);
        assert_true(nl_session_core_backlog(rig.core) > 0);
        rig_commit(&rig);
        assert_int_equal(nl_session_core_backlog(rig.core), 0);
    }
}

static void result_with_tail(Nodelink__V1__OutputTail *tail, uint64_t out, uint64_t err) {
    Nodelink__V1__TaskResponse frame = rig_response(&rig, "t1");
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    result.kind = NODELINK__V1__TASK_RESULT__KIND__EXITED;
    result.stdout_bytes = out;
    result.stderr_bytes = err;
    frame.control_case = NODELINK__V1__TASK_RESPONSE__CONTROL_RESULT;
    frame.result = &result;
    frame.tail = tail;
    rig_frame(&rig, &frame);
}

static const Nodelink__V1__TaskFinish *finish_of_t1(void) {
    rig_expect(&rig, "run t1; finish t1");
    return rig.pending[0].command->task_finish;
}

static void a_tail_has_a_bound(void **state) {
    (void)state;
    static uint8_t bytes[NL_STATE_TAIL_MAX];
    for (size_t more = 0; more < 2; more++) {
        Nodelink__V1__OutputTail tail = NODELINK__V1__OUTPUT_TAIL__INIT;
        tail.stdout = (ProtobufCBinaryData){sizeof bytes - 1, bytes};
        tail.stderr = (ProtobufCBinaryData){1 + more, bytes};
        rig_reopen(&rig, true);
        rig_active(&rig, 0);
        rig_submit(&rig, "t1");
        result_with_tail(&tail, tail.stdout.len, tail.stderr.len);
        assert_int_equal(finish_of_t1()->tail != NULL, more == 0);
        assert_int_equal(nl_session_core_backlog(rig.core) > sizeof bytes, more == 0);
    }
}

// For an agent that speaks only the base protocol, the node collects the output tail itself. The
// node does not check that tail, because the result may lack the output totals.
static void a_stock_agents_tail_is_taken_as_it_is(void **state) {
    (void)state;
    uint8_t bytes[] = "xyz";
    Nodelink__V1__OutputTail tail = NODELINK__V1__OUTPUT_TAIL__INIT;
    tail.stdout = (ProtobufCBinaryData){3, bytes};
    rig_reopen(&rig, false);
    rig_active(&rig, 0);
    rig_submit(&rig, "t1");
    rig_final(&rig, "t1", NODELINK__V1__TASK_RESULT__KIND__EXITED, &tail);
    assert_memory_equal(finish_of_t1()->tail->stdout.data, "xyz", 3);
}

static void files_and_recordings_stay_out_of_the_log(void **state) {
    (void)state;
    static const struct {
        const char *builtin;
        uint32_t size;  // decompressed size of the three-byte tail
        bool kept;
    } ROWS[] = {{"send", 0, false},
                {"send", 8, false},
                {"recording", 0, false},
                {"receive", 0, true},
                {"", 8, true}};
    uint8_t bytes[] = "xyz";
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
        Nodelink__V1__OutputTail tail = NODELINK__V1__OUTPUT_TAIL__INIT;
        rig_reopen(&rig, true);
        rig.input = true;
        rig_active(&rig, 0);
        spec.builtin = nl_message_text(ROWS[i].builtin);
        rig_submit_spec(&rig, "t1", spec);
        tail.stdout = tail.stderr = (ProtobufCBinaryData){3, bytes};
        tail.stdout_size = ROWS[i].size;
        tail.stdout_offset = ROWS[i].size != 0 ? 10 - ROWS[i].size : 7;
        result_with_tail(&tail, 10, 3);
        const Nodelink__V1__OutputTail *logged = finish_of_t1()->tail;
        assert_int_equal(logged->stdout.len, ROWS[i].kept ? 3 : 0);
        assert_int_equal(logged->stdout_size, ROWS[i].kept ? ROWS[i].size : 0);
        assert_int_equal(logged->stdout_offset, ROWS[i].kept ? tail.stdout_offset : 10);
        assert_int_equal(logged->stderr.len, 3);
    }
}

static void what_was_never_sent_wrote_nothing(void **state) {
    (void)state;
    static const char OF_NOTHING[] =
        "\xe3\xb0\xc4\x42\x98\xfc\x1c\x14\x9a\xfb\xf4\xc8\x99\x6f\xb9\x24"
        "\x27\xae\x41\xe4\x64\x9b\x93\x4c\xa4\x95\x99\x1b\x78\x52\xb8\x55";
    rig_active(&rig, 1);
    rig_submit(&rig, "t1");
    rig_submit(&rig, "t2");
    rig_cancel(&rig, "t2");
    const Nodelink__V1__TaskResult *result = rig.pending[0].command->task_finish->result;
    assert_string_equal(result->reason, "cancelled before it was sent to the agent");
    assert_memory_equal(result->stdout_sha256.data, OF_NOTHING, 32);
    assert_memory_equal(result->stderr_sha256.data, OF_NOTHING, 32);
}

// The number of Raft proposals in progress is limited. A result that waits because of this limit
// needs no timer, as the node proposes it when another proposal finishes.
static void no_timer_while_so_many_are_under_way(void **state) {
    (void)state;
    char id[16];
    rig_active(&rig, 0);
    for (int i = 0; i < 65; i++) {
        snprintf(id, sizeof id, "t%d", i);
        rig_result(&rig, id, 0);
    }
    assert_int_equal(nl_session_core_deadline(rig.core), rig.now + 2000);  // the next ping
}

// ---- kinds of tasks --------------------------------------------------------

enum need { INPUT, TERMINAL, BUILTIN, USER, BOUNDS, NEEDS };

static void submit_in_need(enum need need) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__Terminal terminal = NODELINK__V1__TERMINAL__INIT;
    Nodelink__V1__Bounds bounds = NODELINK__V1__BOUNDS__INIT;
    spec.input = need == INPUT;
    spec.terminal = need == TERMINAL ? &terminal : NULL;
    spec.builtin = nl_message_text(need == BUILTIN ? "send" : "");
    spec.as_user = nl_message_text(need == USER ? "www" : "");
    spec.bounds = need == BOUNDS ? &bounds : NULL;
    rig_submit_spec(&rig, "t1", spec);
}

static void an_agent_gets_only_what_it_knows(void **state) {
    (void)state;
    for (int need = 0; need < NEEDS; need++) {
        for (int input = 0; input < 2; input++) {
            rig_reopen(&rig, true);
            rig.input = input != 0;
            rig.hosts = !rig.input;
            rig_active(&rig, 0);
            submit_in_need((enum need)need);
            if (rig.input != (need < USER)) {
                rig_expect(&rig, "finish t1");
                assert_non_null(strstr(rig.pending[0].command->task_finish->result->reason,
                                       need < USER ? "support standard input" : "support --as"));
                continue;
            }
            rig_expect(&rig, "run t1");
            const Nodelink__V1__ShellOptions *options = rig.last->shell_options;
            assert_int_equal(options->input, need == INPUT);
            assert_int_equal(options->terminal != NULL, need == TERMINAL);
            assert_string_equal(options->builtin, need == BUILTIN ? "send" : "");
            assert_string_equal(options->as_user, need == USER ? "www" : "");
            assert_int_equal(options->bounds != NULL, need == BOUNDS);
        }
    }
}

static void expect_refusal(const char *reason) {
    rig_expect(&rig, "finish t1");
    assert_non_null(strstr(rig.pending[0].command->task_finish->result->reason, reason));
}

static void open_outdated(bool input) {
    rig_reopen(&rig, true);
    rig.version = "0.1.0+abcdef0";
    rig.input = rig.hosts = rig.shells = input;
    rig_active(&rig, 0);
}

static void an_outdated_agent_gets_only_plain_commands(void **state) {
    (void)state;
    for (int need = 0; need < NEEDS; need++) {
        open_outdated(true);
        submit_in_need((enum need)need);
        expect_refusal("agent a1 runs 0.1.0, which accepts only plain commands");
    }
    open_outdated(true);
    rig_submit(&rig, "t1");
    rig_expect(&rig, "run t1");
}

static void an_outdated_agent_gets_its_upgrade(void **state) {
    char *argv[] = {nl_message_text("--"), nl_message_text(NL_UPGRADE_DIR)};
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    (void)state;
    spec.builtin = nl_message_text("receive");
    spec.input = true;
    spec.argv = argv;
    spec.n_argv = 2;
    open_outdated(true);
    rig_submit_spec(&rig, "t1", spec);
    rig_expect(&rig, "run t1");
    open_outdated(false);
    rig_submit_spec(&rig, "t1", spec);
    expect_refusal("cannot receive files");
}

static void recording_follows_the_setting_of_the_moment(void **state) {
    (void)state;
    static bool record;
    rig.record_sessions = &record;
    rig_again(&rig);
    rig_active(&rig, 0);
    rig_submit(&rig, "t1");
    assert_false(rig.last->shell_options->record);
    record = true;
    rig_submit(&rig, "t2");
    assert_true(rig.last->shell_options->record);
}

// If argv is set, `cmd` is only for display. An agent that speaks only the base protocol runs
// `cmd`, so the node sends it the quoted argv in that field.
static void words_count_more_than_the_command(void **state) {
    (void)state;
    char *argv[] = {nl_message_text("echo"), nl_message_text("a b")};
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    spec.cmd = nl_message_text("for show");
    spec.argv = argv;
    for (int extended = 0; extended < 2; extended++) {
        rig_reopen(&rig, extended != 0);
        rig_active(&rig, 0);
        spec.n_argv = 2;
        rig_submit_spec(&rig, "t1", spec);
        assert_string_equal(rig.last->shell_execute->cmd, extended ? "for show" : "echo 'a b'");
        spec.n_argv = 0;
        rig_submit_spec(&rig, "t2", spec);
        assert_string_equal(rig.last->shell_execute->cmd, "for show");
    }
}

static void other_docker_operations(void **state) {
    (void)state;
    char *command[] = {nl_message_text("ls")};
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__DockerOperation docker = NODELINK__V1__DOCKER_OPERATION__INIT;
    Nodelink__V1__DockerExec exec = NODELINK__V1__DOCKER_EXEC__INIT;
    Nodelink__V1__DockerPull pull = NODELINK__V1__DOCKER_PULL__INIT;
    spec.traceparent = nl_message_text(TRACE "b7ad6b7169203331-01");
    spec.docker = &docker;
    docker.operation_case = NODELINK__V1__DOCKER_OPERATION__OPERATION_EXEC;
    docker.exec = &exec;
    exec.container = nl_message_text("web");
    exec.command = command;
    exec.n_command = 1;
    rig_active(&rig, 0);
    rig_submit_spec(&rig, "t1", spec);
    assert_string_equal(rig.last->docker_operation->exec->container, "web");
    assert_int_equal(rig.last->docker_operation->exec->n_env, 1);
    assert_int_equal(nl_state_task(rig.fx.state, "t1")->spec->docker->exec->n_env, 0);
    docker.operation_case = NODELINK__V1__DOCKER_OPERATION__OPERATION_PULL;
    docker.pull = &pull;
    pull.image = nl_message_text("busybox");
    rig_submit_spec(&rig, "t2", spec);
    rig_expect(&rig, "run t1; run t2");
    assert_string_equal(rig.last->docker_operation->pull->image, "busybox");
}

static void a_wish_to_move_anywhere_has_a_reason(void **state) {
    (void)state;
    rig_active(&rig, 0);
    rig_event(&rig, &(struct nl_session_event){.kind = NL_SESSION_EV_MOVE});
    assert_string_equal(rig.last->drain->reason, "this node asks its agents to move");
}

#define EXTENDED(test) cmocka_unit_test_setup_teardown(test, setup, teardown)
#define STOCK(test) cmocka_unit_test_setup_teardown(test, setup_stock, teardown)

int main(void) {
    const struct CMUnitTest tests[] = {
        EXTENDED(the_welcome),
        EXTENDED(a_task),
        EXTENDED(the_trace),
        STOCK(a_stock_agents_task),
        EXTENDED(why_it_is_cancelled),
        STOCK(a_stock_agents_timeout),
        EXTENDED(why_it_is_to_move),
        EXTENDED(answers),
        EXTENDED(what_can_not_be_sent_ends_the_stream),
        EXTENDED(what_can_not_be_proposed),
        EXTENDED(so_many_are_under_way),
        EXTENDED(a_registration),
        EXTENDED(a_start),
        EXTENDED(secrets_go_only_to_who_can_open_them),
        EXTENDED(an_early_registration_is_repeated),
        EXTENDED(a_tail),
        EXTENDED(a_tail_has_a_bound),
        EXTENDED(a_stock_agents_tail_is_taken_as_it_is),
        EXTENDED(files_and_recordings_stay_out_of_the_log),
        EXTENDED(what_was_never_sent_wrote_nothing),
        EXTENDED(no_timer_while_so_many_are_under_way),
        EXTENDED(an_agent_gets_only_what_it_knows),
        EXTENDED(an_outdated_agent_gets_only_plain_commands),
        EXTENDED(an_outdated_agent_gets_its_upgrade),
        EXTENDED(recording_follows_the_setting_of_the_moment),
        EXTENDED(words_count_more_than_the_command),
        EXTENDED(other_docker_operations),
        EXTENDED(a_wish_to_move_anywhere_has_a_reason),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
