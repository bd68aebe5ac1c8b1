// Tests converting results and tasks to the messages that the supervisor sends to the link process
// and stores in its journal.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
// cmocka.h needs the four headers above to be included first.
#include <cmocka.h>

#include "agent/supervisor/core/convert.h"
#include "common/base/err.h"

static struct sup_result full_result(void) {
    struct sup_result r = {.kind = SUP_KIND_SIGNALLED,
                           .exit_code = 3,
                           .signal = 9,
                           .bytes = {10, 20},
                           .sha256 = {{1}, {2}},
                           .sha256_known = {true, true},
                           .started_wall_ms = 30,
                           .finished_wall_ms = 40,
                           .user_us = 50,
                           .system_us = 60,
                           .max_rss_kb = 70,
                           .processes_left = 80,
                           .reason = "why"};
    return r;
}

static void a_result_goes_and_comes_back(void **state) {
    (void)state;
    Nodelink__V1__DockerOperationResponse docker = NODELINK__V1__DOCKER_OPERATION_RESPONSE__INIT;
    struct sup_result from = full_result(), to;
    struct sup_result_message m;
    uint8_t packed[1000], again[1000];
    docker.exit_code = 5;
    from.docker_said = true;
    from.docker_len = (uint16_t)nodelink__v1__docker_operation_response__pack(&docker, from.docker);
    sup_result_to_message(&from, &m);
    assert_int_equal(m.message.docker->exit_code, 5);
    assert_int_equal(sup_result_from_message(&m.message, &to), NL_OK);
    size_t len = nodelink__v1__task_result__pack(&m.message, packed);
    sup_result_message_close(&m);
    assert_null(m.docker);
    sup_result_to_message(&to, &m);
    assert_int_equal(nodelink__v1__task_result__pack(&m.message, again), len);
    assert_memory_equal(packed, again, len);
    assert_true(to.bytes[0] == 10 && to.bytes[1] == 20 && to.sha256[1][0] == 2);
    assert_int_equal(to.processes_left, 80);
    sup_result_message_close(&m);
    from.docker_said = from.sha256_known[1] = false;
    sup_result_to_message(&from, &m);
    assert_null(m.message.docker);
    assert_int_equal(m.message.stdout_sha256.len, 32);
    assert_int_equal(m.message.stderr_sha256.len, 0);
    assert_int_equal(sup_result_from_message(&m.message, &to), NL_OK);
    assert_true(to.sha256_known[0] && !to.sha256_known[1] && !to.docker_said);
}

static void results_that_make_no_sense(void **state) {
    (void)state;
    char reason[sizeof(((struct sup_result *)NULL)->reason) + 1];
    memset(reason, 'r', sizeof reason);
    for (int what = 0; what < 8; what++) {
        struct sup_result from = full_result(), to;
        struct sup_result_message m;
        sup_result_to_message(&from, &m);
        Nodelink__V1__TaskResult *r = &m.message;
        reason[sizeof reason - (what == 0 ? 2 : 1)] = '\0';
        switch (what) {
            case 0:  // the longest valid reason; case 1 is one byte longer
            case 1:
                r->reason = reason;
                break;
            case 2:
                r->kind = NODELINK__V1__TASK_RESULT__KIND__LOST;
                break;
            case 3:
                r->kind = NODELINK__V1__TASK_RESULT__KIND__LOST + 1;
                break;
            case 4:
                r->kind = NODELINK__V1__TASK_RESULT__KIND__KIND_UNSPECIFIED;
                break;
            case 5:
                r->kind = (Nodelink__V1__TaskResult__Kind)-1;
                break;
            case 6:
                r->stdout_sha256.len = 31;
                break;
            default:
                r->stderr_sha256.len = 31;
        }
        bool good = what == 0 || what == 2;
        assert_int_equal(sup_result_from_message(r, &to), good ? NL_OK : NL_EINVAL);
        reason[sizeof reason - 2] = 'r';
    }
}

static void a_task_as_a_message(void **state) {
    static struct sup_task task = {
        .id = "t", .key = "t.1", .attempt = 1, .pid = 77, .started_wall_ms = 99};
    struct sup_task *t = &task;
    struct sup_task_message said;
    (void)state;
    t->epoch = 6;
    t->out[0].base = 1;
    t->out[0].end = 2;
    t->out[1].base = 3;
    t->out[1].end = 4;
    t->result.exit_code = 3;
    static const struct {
        enum sup_phase phase;
        bool lost, finished, forgotten, says_lost, has_spool;
    } ROWS[] = {
        {SUP_RUNNING, false, false, false, false, true},
        {SUP_RECORDING, true, false, false, true, true},
        {SUP_FINISHED, true, true, false, false, true},
        {SUP_FORGOTTEN, false, true, true, false, true},
        {SUP_SPENT, false, true, true, false, false},
    };
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        t->phase = ROWS[i].phase;
        t->why = ROWS[i].lost ? SUP_WHY_LOST : SUP_WHY_NONE;
        sup_task_to_message(t, &said);
        const Nodelink__V1__SupTask *s = &said.message;
        assert_string_equal(s->task_id, "t");
        assert_true(s->attempt == 1 && s->epoch == 6 && s->pid == 77 && !s->docker);
        assert_int_equal(s->started_ms, t->started_wall_ms);
        assert_true(s->spool->stdout_base == 1 && s->spool->stdout_end == 2);
        assert_true(s->spool->stderr_base == 3 && s->spool->stderr_end == 4);
        assert_int_equal(s->phase == NODELINK__V1__TASK_REF__PHASE__FINISHED, ROWS[i].finished);
        assert_int_equal(s->result != NULL, ROWS[i].finished);
        assert_int_equal(s->forgotten, ROWS[i].forgotten);
        assert_int_equal(s->lost, ROWS[i].says_lost);
        assert_string_equal(s->spool_dir, ROWS[i].has_spool ? "spool/t.1" : "");
        sup_task_message_close(&said);
    }
}

static void a_docker_response_is_kept_if_it_fits(void **state) {
    (void)state;
    static uint8_t bytes[SUP_DOCKER_RESPONSE_MAX];
    enum { FITS = SUP_DOCKER_RESPONSE_MAX - 3 };  // the tag and length take 3 bytes
    static const size_t ROWS[][2] = {{0, 0}, {FITS, SUP_DOCKER_RESPONSE_MAX}, {FITS + 1, 0}};
    for (size_t i = 0; i < sizeof ROWS / sizeof *ROWS; i++) {
        Nodelink__V1__DockerOperationResponse docker =
            NODELINK__V1__DOCKER_OPERATION_RESPONSE__INIT;
        Nodelink__V1__TaskResult m = NODELINK__V1__TASK_RESULT__INIT;
        struct sup_result to;
        docker.stdout = (ProtobufCBinaryData){ROWS[i][0], bytes};
        m.kind = NODELINK__V1__TASK_RESULT__KIND__EXITED;
        m.docker = &docker;
        assert_int_equal(sup_result_from_message(&m, &to), NL_OK);
        assert_true(to.docker_said);
        assert_int_equal(to.docker_len, ROWS[i][1]);
    }
}

static void a_docker_task_goes_over_the_wire(void **state) {
    (void)state;
    static struct sup_task task = {
        .id = "t", .key = "t.1", .attempt = 1, .phase = SUP_FINISHED, .docker = SUP_DOCKER};
    struct sup_task_message said = {0};
    uint8_t packed[1000];
    task.result = full_result();
    task.result.docker_said = true;
    sup_task_to_message(&task, &said);
    size_t len = nodelink__v1__sup_task__pack(&said.message, packed);
    sup_task_message_close(&said);
    assert_null(said.result.docker);
    Nodelink__V1__SupTask *got = nodelink__v1__sup_task__unpack(NULL, len, packed);
    assert_true(got->docker && !got->lost);
    assert_string_equal(got->spool->task_id, "t");
    assert_string_equal(got->result->reason, "why");
    assert_non_null(got->result->docker);
    nodelink__v1__sup_task__free_unpacked(got, NULL);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_result_goes_and_comes_back),
        cmocka_unit_test(results_that_make_no_sense),
        cmocka_unit_test(a_task_as_a_message),
        cmocka_unit_test(a_docker_response_is_kept_if_it_fits),
        cmocka_unit_test(a_docker_task_goes_over_the_wire),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
