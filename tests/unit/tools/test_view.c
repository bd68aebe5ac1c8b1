#include "tools/core/view.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/proto/messages.h"
#include "tests/unit/no_memory.h"

// Scripts rely on these JSON fields, so none may be removed.
static const char *const TASK_FIELDS[] = {"id",
                                          "agent",
                                          "state",
                                          "exit_code",
                                          "signal",
                                          "attempt",
                                          "stdout_bytes",
                                          "stderr_bytes",
                                          "stdout_sha256",
                                          "stderr_sha256",
                                          "created_ms",
                                          "started_ms",
                                          "finished_ms",
                                          "reason",
                                          "cmd",
                                          "cancel_requested",
                                          "late_results",
                                          "index",
                                          "node",
                                          "stale",
                                          NULL};
static const char *const AGENT_FIELDS[] = {"id",           "state",  "node",    "epoch",
                                           "connected_ms", "labels", "version", NULL};

static void expect_fields(const json_t *object, const char *const *fields) {
    for (; *fields != NULL; fields++) {
        if (json_object_get(object, *fields) == NULL) {
            fail_msg("no field %s", *fields);
        }
    }
}

static void test_pending_task(void **state) {
    (void)state;
    Nodelink__V1__Task task = NODELINK__V1__TASK__INIT;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__ReplyHeader header = NODELINK__V1__REPLY_HEADER__INIT;
    task.id = (char *)"t1";
    task.spec = &spec;
    spec.agent_id = (char *)"a1";
    task.state = NODELINK__V1__TASK_STATE__TASK_PENDING;
    header.index = 17;
    header.node = (char *)"n2";
    json_t *object = nl_json_task(&task, &header);
    expect_fields(object, TASK_FIELDS);
    assert_string_equal(json_string_value(json_object_get(object, "state")), "pending");
    assert_true(json_is_null(json_object_get(object, "exit_code")));
    assert_true(json_is_null(json_object_get(object, "signal")));
    assert_true(json_is_null(json_object_get(object, "stdout_sha256")));
    assert_int_equal(json_integer_value(json_object_get(object, "started_ms")), 0);
    assert_int_equal(json_integer_value(json_object_get(object, "index")), 17);
    json_decref(object);
}

static void test_finished_task(void **state) {
    (void)state;
    uint8_t hash[32] = {0xab};
    Nodelink__V1__Task task = NODELINK__V1__TASK__INIT;
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    task.state = NODELINK__V1__TASK_STATE__TASK_FAILED;
    task.has_result = true;
    task.result = &result;
    result.kind = NODELINK__V1__TASK_RESULT__KIND__EXITED;
    result.exit_code = 3;
    result.started_ms = 99;
    result.stdout_bytes = 5;
    result.stdout_sha256 = (ProtobufCBinaryData){sizeof hash, hash};
    json_t *object = nl_json_task(&task, NULL);
    assert_int_equal(json_integer_value(json_object_get(object, "exit_code")), 3);
    assert_int_equal(json_integer_value(json_object_get(object, "stdout_bytes")), 5);
    assert_int_equal(json_integer_value(json_object_get(object, "started_ms")), 99);
    assert_true(json_is_null(json_object_get(object, "signal")));
    const char *hex = json_string_value(json_object_get(object, "stdout_sha256"));
    assert_int_equal(strlen(hex), 64);
    assert_memory_equal(hex, "ab00", 4);
    json_decref(object);

    result.kind = NODELINK__V1__TASK_RESULT__KIND__SIGNALLED;
    result.signal = 9;
    object = nl_json_task(&task, NULL);
    assert_true(json_is_null(json_object_get(object, "exit_code")));
    assert_int_equal(json_integer_value(json_object_get(object, "signal")), 9);
    json_decref(object);
}

// A command that never ran has no exit code, because 0 would be read as success.
static void test_exit_code_of_what_never_ran(void **state) {
    (void)state;
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    assert_false(nl_result_has_exit_code(NULL));
    result.kind = NODELINK__V1__TASK_RESULT__KIND__NOT_STARTED;
    assert_false(nl_result_has_exit_code(&result));
    result.kind = NODELINK__V1__TASK_RESULT__KIND__CANCELLED;
    assert_false(nl_result_has_exit_code(&result));
    result.started_ms = 99;
    assert_true(nl_result_has_exit_code(&result));
}

static void test_agent(void **state) {
    (void)state;
    Nodelink__V1__Agent agent = NODELINK__V1__AGENT__INIT;
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT;
    Nodelink__V1__Label *labels[] = {&label};
    label.key = (char *)"os";
    label.value = (char *)"linux";
    agent.id = (char *)"a1";
    agent.labels = labels;
    agent.n_labels = 1;
    agent.connection = NODELINK__V1__AGENT_CONNECTION__AGENT_NEVER_CONNECTED;
    json_t *object = nl_json_agent(&agent);
    expect_fields(object, AGENT_FIELDS);
    assert_string_equal(json_string_value(json_object_get(object, "state")), "never_connected");
    assert_true(json_is_null(json_object_get(object, "node")));
    assert_string_equal(json_string_value(json_object_get(json_object_get(object, "labels"), "os")),
                        "linux");
    json_decref(object);
}

static char *shown(const struct nl_field *fields, const void *record) {
    char *text = NULL;
    size_t len = 0;
    FILE *out = open_memstream(&text, &len);
    assert_non_null(out);
    nl_fields_print(fields, record, out);
    fclose(out);
    return text;
}

static void test_lines_of_a_task(void **state) {
    (void)state;
    Nodelink__V1__Task task = NODELINK__V1__TASK__INIT;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    task.id = (char *)"t1";
    task.spec = &spec;
    spec.agent_id = (char *)"a1";
    spec.cmd = (char *)"make all";
    spec.attempts = 3;
    Nodelink__V1__Label note = NODELINK__V1__LABEL__INIT, os = note;
    Nodelink__V1__Label *labels[] = {&note, &os};
    note.key = (char *)"note";
    note.value = (char *)"a,b";
    os.key = (char *)"os";
    spec.labels = labels;
    spec.n_labels = 2;
    spec.submitted_by = (char *)"ann";
    spec.submitted_as = (char *)"operator";
    task.attempt = 2;
    task.state = NODELINK__V1__TASK_STATE__TASK_TIMED_OUT;
    task.created_ms = 1000;
    task.finished_ms = 63000;
    task.finish_deadline_ms = 62000;
    task.has_result = true;
    task.result = &result;
    result.kind = NODELINK__V1__TASK_RESULT__KIND__TIMED_OUT;
    result.signal = 15;
    result.started_ms = 2000;
    result.stdout_bytes = 7;
    char *text = shown(nl_task_fields, &task);
    assert_string_equal(text,
                        "task       t1\n"
                        "agent      a1\n"
                        "state      timed_out\n"
                        "exit       signal 15\n"
                        "attempt    2 of 3\n"
                        "created    1970-01-01T00:00:01Z\n"
                        "started    1970-01-01T00:00:02Z\n"
                        "finished   1970-01-01T00:01:03Z\n"
                        "finish by  1970-01-01T00:01:02Z\n"
                        "took       1m01s\n"
                        "stdout     7 bytes  sha256 -\n"
                        "stderr     0 bytes  sha256 -\n"
                        "command    make all\n"
                        "label      note=a,b\n"
                        "label      os=\n"
                        "by         ann, as operator\n");
    free(text);
}

static void test_lines_of_an_agent(void **state) {
    (void)state;
    Nodelink__V1__Agent agent = NODELINK__V1__AGENT__INIT;
    agent.id = (char *)"a1";
    agent.connection = NODELINK__V1__AGENT_CONNECTION__AGENT_LOST;
    agent.epoch = 4;
    agent.disconnected_ms = 5000;
    agent.capacity = 2;
    char *text = shown(nl_agent_fields, &agent);
    assert_string_equal(text,
                        "agent      a1\n"
                        "state      lost\n"
                        "epoch      4\n"
                        "since      1970-01-01T00:00:05Z\n"
                        "capacity   2 at once\n"
                        "tasks      0 running, 0 submitted, 0 finished\n"
                        "token      none: it can't connect\n");
    free(text);
}

static void test_an_agent_of_two_hosts(void **state) {
    (void)state;
    Nodelink__V1__Agent agent = NODELINK__V1__AGENT__INIT;
    Nodelink__V1__AgentHost one = NODELINK__V1__AGENT_HOST__INIT, two = one,
                            *hosts[] = {&one, &two};
    char text[NL_SHARED_TEXT], longest[300];
    nl_agent_shared_text(&agent, text);
    assert_string_equal(text, "");
    one.hostname = (char *)"web1";
    one.address = (char *)"10.0.0.1:5000";
    two.hostname = (char *)"web\n1";
    two.address = (char *)"10.0.0.2:6000";
    agent.shared_by = hosts;
    agent.n_shared_by = 2;
    char *lines = shown(nl_agent_fields, &agent);
    assert_non_null(strstr(lines,
                           "\nshared     web1 (10.0.0.1:5000) and web\n"
                           "           1 (10.0.0.2:6000) take this id from each other. Next: give "
                           "one of them an id and a state directory of its own "
                           "(docs/guides/hosts.md)\n"));
    free(lines);
    json_t *object = nl_json_agent(&agent);
    const json_t *second = json_array_get(json_object_get(object, "shared_by"), 1);
    assert_string_equal(json_string_value(json_object_get(second, "hostname")), "web\n1");
    assert_string_equal(json_string_value(json_object_get(second, "address")), "10.0.0.2:6000");
    json_decref(object);
    memset(longest, 'x', sizeof longest - 1);
    longest[sizeof longest - 1] = '\0';
    one.hostname = one.address = two.hostname = two.address = longest;
    nl_agent_shared_text(&agent, text);
    assert_non_null(strstr(text, "(docs/guides/hosts.md)"));  // the advice is never truncated
    // This two-byte character crosses the truncation point, so it must be dropped entirely.
    memcpy(longest + 63, "\xc3\xa4", 2);
    nl_agent_shared_text(&agent, text);
    assert_null(strchr(text, '\xc3'));
}

// The JSON schema lists every field of the record, each with its own schema.
static void test_schemas(void **state) {
    (void)state;
    Nodelink__V1__Task task = NODELINK__V1__TASK__INIT;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    task.spec = &spec;
    json_t *object = nl_json_task(&task, NULL), *schema = nl_fields_schema(nl_task_fields);
    json_t *properties = json_object_get(schema, "properties"), *value;
    const char *key;
    assert_int_equal(json_object_size(object), json_object_size(properties));
    assert_int_equal(json_object_size(object),
                     json_array_size(json_object_get(schema, "required")));
    json_object_foreach(properties, key, value) {
        assert_true(json_is_object(value) && json_object_size(value) > 0);
        assert_non_null(json_object_get(object, key));
    }
    json_decref(object);
    json_decref(schema);
}

static void test_bytes(void **state) {
    (void)state;
    json_t *object = json_object();
    nl_json_set_bytes(object, "a", "text\n", 5);
    nl_json_set_bytes(object, "b", "\xff\x00\x01\x02", 4);
    nl_json_set_bytes(object, "c", NULL, 0);
    assert_string_equal(json_string_value(json_object_get(object, "a")), "text\n");
    assert_string_equal(json_string_value(json_object_get(object, "b_base64")), "/wABAg==");
    assert_string_equal(json_string_value(json_object_get(object, "c")), "");
    json_decref(object);
}

// ---- every field with a value of its own ------------------------------------

// Compares `object` with the JSON text `want`, which uses single quotes in place of double quotes.
static void expect_json(json_t *object, const char *want) {
    char *text = json_dumps(object, JSON_COMPACT);
    for (char *at = text; (at = strchr(at, '"')) != NULL;) {
        *at = '\'';
    }
    assert_string_equal(text, want);
    free(text);
    json_decref(object);
}

static Nodelink__V1__TaskResult result_with(int exit_code, int signal, uint64_t bytes) {
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    result.kind = signal != 0 ? NODELINK__V1__TASK_RESULT__KIND__SIGNALLED
                              : NODELINK__V1__TASK_RESULT__KIND__EXITED;
    result.exit_code = exit_code;
    result.signal = signal;
    result.started_ms = bytes * 1000;
    result.finished_ms = bytes * 1000 + 500;
    result.stdout_bytes = bytes;
    result.stderr_bytes = bytes + 1;
    result.reason = (char *)"why";
    return result;
}

// Calls `check` with a fully populated task that ran twice and whose first result arrived late.
static void with_full_task(void (*check)(Nodelink__V1__Task *task)) {
    uint8_t out[32] = {0xab}, err[32] = {0xcd};
    char *argv[] = {(char *)"make", (char *)"all"};
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__TaskResult last = result_with(0, 0, 70), first = result_with(3, 0, 10);
    Nodelink__V1__TaskResult late = result_with(0, 9, 20);
    Nodelink__V1__AttemptRecord ended = NODELINK__V1__ATTEMPT_RECORD__INIT, lost = ended;
    Nodelink__V1__AttemptRecord *records[] = {&ended, &lost};
    Nodelink__V1__AttemptRecords earlier = NODELINK__V1__ATTEMPT_RECORDS__INIT;
    Nodelink__V1__Task task = NODELINK__V1__TASK__INIT;
    spec.agent_id = (char *)"a1";
    spec.argv = argv;
    spec.n_argv = 2;
    spec.working_dir = (char *)"/srv";
    spec.timeout_ms = 5;
    spec.attempts = 4;
    last.stdout_sha256 = (ProtobufCBinaryData){sizeof out, out};
    last.stderr_sha256 = (ProtobufCBinaryData){sizeof err, err};
    last.processes_left = 2;
    ended.attempt = 1;
    ended.state = NODELINK__V1__TASK_STATE__TASK_FAILED;
    ended.result = &first;
    ended.reason = (char *)"exit 3";
    ended.dispatched_ms = 9000;
    ended.started_ms = 10000;
    ended.finished_ms = 10500;
    lost.attempt = 2;
    lost.state = NODELINK__V1__TASK_STATE__TASK_FAILED;
    lost.reason = (char *)"lost";
    earlier.attempts = records;
    earlier.n_attempts = 2;
    task.id = (char *)"t1";
    task.spec = &spec;
    task.state = NODELINK__V1__TASK_STATE__TASK_COMPLETED;
    task.reason = (char *)"fine";
    task.cancel_requested = true;
    task.has_result = true;
    task.result = &last;
    task.attempt = 3;
    task.earlier = &earlier;
    task.created_ms = 1000;
    task.dispatched_ms = 69000;
    task.finished_ms = 71000;
    task.not_before_ms = 68000;
    task.start_deadline_ms = 90000;
    task.finish_deadline_ms = 95000;
    task.pid = 77;
    task.late_results = 2;
    task.late_result = &late;
    task.late_attempt = 2;
    check(&task);
}

static void check_full_json(Nodelink__V1__Task *task) {
    expect_json(
        nl_json_task(task, NULL),
        "{'id':'t1','agent':'a1','state':'completed','reason':'fine','wait':null,"
        "'still_running':false,"
        "'docker_note':'',"
        "'cancel_requested':true,"
        "'exit_code':0,'signal':null,'attempt':3,'attempts':4,"
        "'earlier_attempts':[{'attempt':1,'state':'failed','exit_code':3,'signal':null,"
        "'reason':'exit 3','stdout_bytes':10,'stderr_bytes':11,'dispatched_ms':9000,"
        "'started_ms':10000,'finished_ms':10500},{'attempt':2,'state':'failed',"
        "'exit_code':null,'signal':null,'reason':'lost','stdout_bytes':0,'stderr_bytes':0,"
        "'dispatched_ms':0,'started_ms':0,'finished_ms':0}],'created_ms':1000,"
        "'dispatched_ms':69000,'started_ms':70000,'finished_ms':71000,'not_before_ms':68000,"
        "'start_deadline_ms':90000,'finish_deadline_ms':95000,'pid':77,'processes_left':2,'output_"
        "lost':false,'output_lost_bytes':0,'secret_in_output':false,"
        "'stdout_bytes':70,"
        "'stdout_sha256':'ab00000000000000000000000000000000000000000000000000000000000000',"
        "'stderr_bytes':71,"
        "'stderr_sha256':'cd00000000000000000000000000000000000000000000000000000000000000',"
        "'late_results':2,'late_result':{'attempt':2,'exit_code':null,'signal':9,"
        "'reason':'why','stdout_bytes':20,'stderr_bytes':21,'started_ms':20000,"
        "'finished_ms':20500},'cmd':'','held':false,'spec_trimmed':false,'argv':['make','all'],"
        "'working_dir':'/"
        "srv','as_user':'','shell':'','login':false,"
        "'bounds':null,'terminal':false,'private':false,'allow_paused':false,'"
        "timeout_ms':5,'labels':{"
        "},"
        "'secrets':[],"
        "'submitted_by':'','submitted_as':'','job':'','run':''}");
}

static void check_full_lines(Nodelink__V1__Task *task) {
    char *text = shown(nl_task_fields, task);
    assert_string_equal(text,
                        "task       t1\n"
                        "agent      a1\n"
                        "state      completed\n"
                        "reason     fine\n"
                        "cancel     requested\n"
                        "exit       0\n"
                        "attempt    1: failed, exit 3  exit 3\n"
                        "attempt    2: failed, exit -  lost\n"
                        "attempt    3 of 4\n"
                        "created    1970-01-01T00:00:01Z\n"
                        "started    1970-01-01T00:01:10Z\n"
                        "finished   1970-01-01T00:01:11Z\n"
                        "start by   1970-01-01T00:01:30Z\n"
                        "finish by  1970-01-01T00:01:35Z\n"
                        "took       1s\n"
                        "pid        77\n"
                        "left       2 processes in the background\n"
                        "stdout     70 bytes  sha256 "
                        "ab00000000000000000000000000000000000000000000000000000000000000\n"
                        "stderr     71 bytes  sha256 "
                        "cd00000000000000000000000000000000000000000000000000000000000000\n"
                        "late       2, kept as late: they changed nothing\n"
                        "late       exit signal 9, 20 + 21 bytes (attempt 2)\n"
                        "command    make all\n");
    free(text);
}

// Checks what is omitted or substituted for a task that has no spec, start time or result.
static void check_without(Nodelink__V1__Task *task) {
    char text[32];
    task->spec = NULL;
    task->state = NODELINK__V1__TASK_STATE__TASK_DISPATCHED;
    task->attempt = 1;
    task->has_result = false;
    task->earlier = NULL;
    task->late_result = NULL;
    assert_true(nl_task_ran_ms(task) == UINT64_MAX);
    task->started_ms = 71000;
    assert_int_equal(nl_task_ran_ms(task), 0);
    task->started_ms = 71001;
    assert_true(nl_task_ran_ms(task) == UINT64_MAX);
    assert_string_equal(nl_result_exit_text(text, NULL), "-");
    expect_json(
        nl_json_task(task, NULL),
        "{'id':'t1','agent':'','state':'dispatched','reason':'fine','wait':null,"
        "'still_running':false,"
        "'docker_note':'',"
        "'cancel_requested':true,"
        "'exit_code':null,'signal':null,'attempt':1,'earlier_attempts':[],'created_ms':1000,"
        "'dispatched_ms':69000,'started_ms':71001,'finished_ms':71000,'not_before_ms':68000,"
        "'start_deadline_ms':90000,'finish_deadline_ms':95000,'pid':77,'processes_left':0,'output_"
        "lost':false,'output_lost_bytes':0,'secret_in_output':false,"
        "'stdout_bytes':0,"
        "'stdout_sha256':null,'stderr_bytes':0,'stderr_sha256':null,'late_results':2,"
        "'late_result':null}");
    char *lines = shown(nl_task_fields, task);
    assert_string_equal(lines,
                        "task       t1\n"
                        "state      dispatched\n"
                        "reason     fine\n"
                        "cancel     requested\n"
                        "exit       -\n"
                        "attempt    1 of 1\n"
                        "created    1970-01-01T00:00:01Z\n"
                        "started    1970-01-01T00:01:11Z\n"
                        "finished   1970-01-01T00:01:11Z\n"
                        "not before 1970-01-01T00:01:08Z\n"
                        "start by   1970-01-01T00:01:30Z\n"
                        "finish by  1970-01-01T00:01:35Z\n"
                        "took       -\n"
                        "pid        77\n"
                        "late       2, kept as late: they changed nothing\n");
    free(lines);
}

static void test_a_full_task(void **state) {
    (void)state;
    with_full_task(check_full_json);
    with_full_task(check_full_lines);
    with_full_task(check_without);
}

static void test_a_full_agent(void **state) {
    (void)state;
    Nodelink__V1__Agent agent = NODELINK__V1__AGENT__INIT;
    Nodelink__V1__Label os = NODELINK__V1__LABEL__INIT, zone = os;
    Nodelink__V1__Label *labels[] = {&os, &zone};
    char text[64];
    os.key = (char *)"os";
    os.value = (char *)"linux";
    zone.key = (char *)"zone";
    zone.value = (char *)"a";
    agent.id = (char *)"a1";
    agent.connection = NODELINK__V1__AGENT_CONNECTION__AGENT_CONNECTED;
    agent.node = (char *)"n2";
    agent.epoch = 4;
    agent.connected_ms = 3000;
    agent.disconnected_ms = 2000;
    agent.labels = labels;
    agent.n_labels = 2;
    agent.tasks_running = 1;
    agent.tasks_submitted = 3;
    agent.tasks_finished = 2;
    agent.has_token = true;
    agent.extended = true;
    expect_json(nl_json_agent(&agent),
                "{'id':'a1','state':'connected','node':'n2','epoch':4,'connected_ms':3000,"
                "'disconnected_ms':2000,'disconnect_reason':'','paused':'','ephemeral_ms':0,'"
                "hostname':'','address':"
                "'','shared_by':[],'copies':[],'previous_machine':null,"
                "'version':'','outdated':false,'supervisor_version':'','restart_pending':false,"
                "'config_error':'',"
                "'facts':null,'disk_low':false,'disk_error':'',"
                "'labels':{'os':'linux','zone':'a'},"
                "'label_sources':{'os':'agent','zone':'agent'},'capacity':0,'tasks_running':1,"
                "'tasks_submitted':3,'tasks_finished':2,'has_token':true,'sealing_certificate':'',"
                "'extended':true,"
                "'created_ms':0}");
    char *lines = shown(nl_agent_fields, &agent);
    assert_string_equal(lines,
                        "agent      a1\n"
                        "state      connected\n"
                        "node       n2\n"
                        "epoch      4\n"
                        "since      1970-01-01T00:00:03Z\n"
                        "labels     os=linux,zone=a\n"
                        "declared   os,zone (by the agent itself)\n"
                        "tasks      1 running, 3 submitted, 2 finished\n"
                        "token      valid\n");
    free(lines);
    agent.connection = NODELINK__V1__AGENT_CONNECTION__AGENT_DISCONNECTED;
    assert_int_equal(nl_agent_since_ms(&agent), 2000);
    agent.disconnected_ms = 0;
    assert_int_equal(nl_agent_since_ms(&agent), 3000);
    json_t *object = nl_json_agent(&agent);  // "node" is the agent's last node
    assert_string_equal(json_string_value(json_object_get(object, "node")), "n2");
    json_decref(object);
    nl_agent_labels_text(&agent, text, 12);  // the text is truncated to fit
    assert_string_equal(text, "os=linux...");
}

static void test_a_fleet(void **state) {
    (void)state;
    Nodelink__V1__FleetStatus f = NODELINK__V1__FLEET_STATUS__INIT;
    f.agents_total = 1;
    f.agents_connected = 2;
    f.agents_disconnected = 3;
    f.agents_unreachable = 4;
    f.agents_lost = 5;
    f.tasks_total = 6;
    f.tasks_pending = 7;
    f.tasks_dispatched = 8;
    f.tasks_running = 9;
    f.tasks_unknown = 10;
    f.tasks_terminal = 11;
    f.history_tasks_ms = 13;
    f.history_output_ms = 12;
    f.notify_targets_failing = 14;
    f.notifications_pending = 15;
    f.notifications_failed = 16;
    expect_json(nl_json_fleet(&f),
                "{'agents':{'total':1,'connected':2,'disconnected':3,'unreachable':4,'lost':5,"
                "'outdated':0},"
                "'tasks':{'total':6,'pending':7,'dispatched':8,'running':9,'unknown':10,"
                "'terminal':11},'history':{'tasks_ms':13,'output_ms':12,'oldest_ms':null},"
                "'notifications':{'targets_failing':14,'pending':15,'failed':16}}");
}

static void test_names(void **state) {
    (void)state;
    assert_int_equal(nl_parse_task_state("PENDING"), NODELINK__V1__TASK_STATE__TASK_PENDING);
    assert_int_equal(nl_parse_task_state("cancelled"), NODELINK__V1__TASK_STATE__TASK_CANCELLED);
    assert_int_equal(nl_parse_task_state("gone"), 0);
    assert_string_equal(nl_format_task_state(NODELINK__V1__TASK_STATE__TASK_CANCELLED),
                        "cancelled");
    assert_string_equal(nl_format_task_state(0), "unspecified");
    assert_string_equal(nl_format_task_state(9), "unspecified");
    assert_string_equal(nl_format_connection(0), "unspecified");
}

// ---- common/proto -----------------------------------------------------------

static void test_labels_compared(void **state) {
    (void)state;
    static const char *const TEXTS[] = {"a=b", "c=d", "e=f"};
    static const char *const KEY[] = {"a=b", "x=d", "e=f"}, *const VALUE[] = {"a=b", "c=d", "e=g"};
    static const char *const LONGER[] = {"a=b", "cc=d", "e=f"};
    struct nl_labels labels, other;
    const char *bad = NULL;
    assert_int_equal(nl_labels_parse(TEXTS, 3, &labels, &bad), NL_OK);
    assert_true(nl_labels_are(&labels, TEXTS, 3));
    assert_false(nl_labels_are(&labels, TEXTS, 2));
    assert_false(nl_labels_are(&labels, KEY, 3) || nl_labels_are(&labels, VALUE, 3) ||
                 nl_labels_are(&labels, LONGER, 3));

    assert_true(nl_labels_match(labels.pointers, 3, labels.pointers + 1, 2));
    assert_true(nl_labels_match(labels.pointers, 3, NULL, 0));
    assert_false(nl_labels_match(labels.pointers, 2, labels.pointers + 1, 2));
    assert_int_equal(nl_labels_parse(VALUE, 3, &other, &bad), NL_OK);
    // Only the value of the last label differs.
    assert_false(nl_labels_match(labels.pointers, 3, other.pointers, 3));
    nl_labels_close(&other);
    assert_int_equal(nl_labels_parse(KEY, 3, &other, &bad), NL_OK);
    assert_false(nl_labels_match(labels.pointers, 3, other.pointers, 3));  // one key differs
    assert_true(nl_labels_ok(other.pointers, 3, 3));
    assert_false(nl_labels_ok(other.pointers, 3, 2));
    other.pointers[2]->key = (char *)"no key";
    assert_false(nl_labels_ok(other.pointers, 3, 3));
    nl_labels_close(&other);
    nl_labels_close(&labels);
    assert_true(labels.count == 0 && labels.list == NULL);
}

static void test_messages(void **state) {
    (void)state;
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT;
    uint8_t data[16];
    assert_string_equal(nl_message_text(NULL), "");
    assert_string_equal(nl_message_text("x"), "x");
    label.key = (char *)"os";
    label.value = (char *)"linux";
    Nodelink__V1__Label *copy = (void *)nl_message_clone(&label.base);
    assert_string_equal(copy->key, "os");
    assert_string_equal(copy->value, "linux");
    protobuf_c_message_free_unpacked(&copy->base, NULL);
    Nodelink__V1__Label *made = (void *)nl_message_new(label.base.descriptor);
    assert_string_equal(made->key, "");
    protobuf_c_message_free_unpacked(&made->base, NULL);

    size_t len = protobuf_c_message_pack(&label.base, data);
    struct nl_message_cap cap = {.left = 4096};
    copy = (void *)nl_message_unpack(label.base.descriptor, data, len, &cap);
    assert_string_equal(copy->value, "linux");
    assert_true(cap.used > len && cap.left == 4096 - cap.used && !cap.over && !cap.no_memory);
    protobuf_c_message_free_unpacked(&copy->base, NULL);
    size_t used = cap.used;
    cap = (struct nl_message_cap){.left = used};  // exactly the memory that unpacking needs
    copy = (void *)nl_message_unpack(label.base.descriptor, data, len, &cap);
    assert_non_null(copy);
    protobuf_c_message_free_unpacked(&copy->base, NULL);
    cap = (struct nl_message_cap){.left = used - 1};
    assert_null(nl_message_unpack(label.base.descriptor, data, len, &cap));
    assert_true(cap.over && !cap.no_memory);
    cap = (struct nl_message_cap){.left = 4096};
    assert_null(nl_message_unpack(label.base.descriptor, data, len - 1, &cap));  // truncated input
    assert_false(cap.over || cap.no_memory);
}

// Returns whether a plan that contains itself, `depth` messages deep, can be unpacked.
static bool nested_plan_unpacks(size_t depth) {
    Nodelink__V1__RunPlan plans[NL_MESSAGE_DEPTH_MAX + 1];
    uint8_t data[512];
    for (size_t i = 0; i < depth; i++) {
        nodelink__v1__run_plan__init(&plans[i]);
        plans[i].pick = 1;
        plans[i].request = i + 1 < depth ? &plans[i + 1] : NULL;
    }
    size_t len = protobuf_c_message_pack(&plans[0].base, data);
    struct nl_message_cap cap = {.left = 1 << 20};
    ProtobufCMessage *copy = nl_message_unpack(plans[0].base.descriptor, data, len, &cap);
    bool unpacked = copy != NULL;
    protobuf_c_message_free_unpacked(copy, NULL);
    assert_false(cap.over || cap.no_memory);
    return unpacked;
}

static void test_depth_limit(void **state) {
    (void)state;
    assert_true(nested_plan_unpacks(NL_MESSAGE_DEPTH_MAX));
    assert_false(nested_plan_unpacks(NL_MESSAGE_DEPTH_MAX + 1));
}

static void test_no_memory(void **state) {
    (void)state;
    static const char *const TEXTS[] = {"a=b"};
    struct nl_labels labels;
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT;
    const char *bad = NULL;
    only_one = true;
    for (long n = 0; n < 3; n++) {  // fail each of the three allocations in turn
        fail_after = n;
        int rv = nl_labels_parse(TEXTS, 1, &labels, &bad);
        fail_after = -1;
        assert_int_equal(rv, NL_ENOMEM);
        nl_labels_close(&labels);
    }
    only_one = false;
    fail_after = 0;
    const void *copy = nl_message_clone(&label.base);
    struct nl_message_cap cap = {.left = 4096};
    const void *unpacked = nl_message_unpack(label.base.descriptor, NULL, 0, &cap);
    fail_after = -1;
    assert_true(copy == NULL && unpacked == NULL);
    assert_true(cap.no_memory && !cap.over && cap.used == 0);
}

static void test_labels(void **state) {
    (void)state;
    static const char *const GOOD[] = {"a=b", "c=d=e", "f=", "g=\xff"};
    static const char *const BAD[] = {"a=b", "=x"};
    struct nl_labels labels;
    const char *bad = NULL;
    assert_int_equal(nl_labels_parse(GOOD, 4, &labels, &bad), NL_OK);
    assert_string_equal(labels.pointers[1]->key, "c");
    assert_string_equal(labels.pointers[1]->value, "d=e");
    assert_string_equal(labels.pointers[2]->value, "");
    // Invalid UTF-8 is replaced, because protobuf strings must be valid UTF-8.
    assert_string_equal(labels.pointers[3]->value, "?");
    nl_labels_close(&labels);
    assert_int_equal(nl_labels_parse(BAD, 2, &labels, &bad), NL_EINVAL);
    assert_string_equal(bad, "=x");
    nl_labels_close(&labels);
}

static void test_lists_of_labels(void **state) {
    (void)state;
    static const char *const TEXTS[] = {"a=b,c=d", "e=f"}, *const ALONE[] = {"a=b", "c=d", "e=f"};
    static const char *const BAD[] = {"a=b", "c=d,"};
    struct nl_labels labels;
    const char *bad = NULL;
    assert_int_equal(nl_labels_parse_lists(TEXTS, 2, &labels, &bad), NL_OK);
    assert_true(nl_labels_are(&labels, ALONE, 3));
    nl_labels_close(&labels);
    assert_int_equal(nl_labels_parse_lists(BAD, 2, &labels, &bad), NL_EINVAL);
    assert_string_equal(bad, "c=d,");
    nl_labels_close(&labels);
    // Unlike nl_labels_parse_lists, nl_labels_parse does not split at commas.
    assert_int_equal(nl_labels_parse(TEXTS, 1, &labels, &bad), NL_OK);
    assert_string_equal(labels.pointers[0]->value, "b,c=d");
    nl_labels_close(&labels);
}

static void expect_line(const Nodelink__V1__Task *task, const char *line, bool there) {
    char *lines = shown(nl_task_fields, task);
    if ((strstr(lines, line) != NULL) != there) {
        fail_msg("%s\"%s\" in\n%s", there ? "no " : "", line, lines);
    }
    free(lines);
}

static void test_what_a_task_may_do_on_its_host(void **state) {
    (void)state;
    static const char *const lines[] = {" deploy\n", "\nsecret     one\nsecret     two\n",
                                        "\njob        backup\n", " ann, as operator\n"};
    char *names[] = {(char *)"one", (char *)"two"};
    Nodelink__V1__Task task = NODELINK__V1__TASK__INIT;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__Secrets secrets = NODELINK__V1__SECRETS__INIT;
    task.spec = &spec;
    secrets.names = names;
    secrets.n_names = 2;
    spec.secrets = &secrets;
    spec.as_user = (char *)"deploy";
    spec.job = (char *)"backup";
    spec.submitted_by = (char *)"ann";
    spec.submitted_as = (char *)"operator";
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        expect_line(&task, lines[i], true);
    }
    json_t *object = nl_json_task(&task, NULL);
    expect_json(json_incref(json_object_get(object, "secrets")), "['one','two']");
    json_decref(object);
}

static void test_bounds_of_a_task(void **state) {
    (void)state;
    Nodelink__V1__Task task = NODELINK__V1__TASK__INIT;
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__Bounds bounds = NODELINK__V1__BOUNDS__INIT;
    task.spec = &spec;
    expect_line(&task, "bounds", false);
    spec.bounds = &bounds;
    bounds.processes = 7;
    expect_line(&task, "\nbounds     processes 7\n", true);
    bounds.processes = 0;
    bounds.cpu_millis = 1500;
    bounds.memory_bytes = 2 << 20;
    expect_line(&task, "\nbounds     memory 2 MiB cpus 1.5\n", true);
    json_t *object = nl_json_task(&task, NULL);
    expect_json(json_incref(json_object_get(object, "bounds")),
                "{'memory_bytes':2097152,'cpu_millis':1500,'processes':0}");
    json_decref(object);
}

static void test_no_exit_code_is_a_dash(void **state) {
    (void)state;
    char text[32];
    Nodelink__V1__TaskResult result = NODELINK__V1__TASK_RESULT__INIT;
    result.kind = NODELINK__V1__TASK_RESULT__KIND__LOST;
    assert_string_equal(nl_result_exit_text(text, &result), "-");
    assert_string_equal(nl_result_exit_text(text, NULL), "-");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_pending_task),
        cmocka_unit_test(test_finished_task),
        cmocka_unit_test(test_exit_code_of_what_never_ran),
        cmocka_unit_test(test_agent),
        cmocka_unit_test(test_lines_of_a_task),
        cmocka_unit_test(test_lines_of_an_agent),
        cmocka_unit_test(test_an_agent_of_two_hosts),
        cmocka_unit_test(test_schemas),
        cmocka_unit_test(test_bytes),
        cmocka_unit_test(test_a_full_task),
        cmocka_unit_test(test_a_full_agent),
        cmocka_unit_test(test_a_fleet),
        cmocka_unit_test(test_names),
        cmocka_unit_test(test_labels),
        cmocka_unit_test(test_lists_of_labels),
        cmocka_unit_test(test_labels_compared),
        cmocka_unit_test(test_messages),
        cmocka_unit_test(test_depth_limit),
        cmocka_unit_test(test_no_memory),
        cmocka_unit_test(test_what_a_task_may_do_on_its_host),
        cmocka_unit_test(test_bounds_of_a_task),
        cmocka_unit_test(test_no_exit_code_is_a_dash),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
