// The engine itself: too old or too new, another program, away for long, silent.
#include <string.h>

#include "common/base/err.h"
#include "tests/unit/docker/rig.h"

static struct rig r;
static Nodelink__V1__DockerRun run = NODELINK__V1__DOCKER_RUN__INIT;
static Nodelink__V1__DockerOperation operation;
static Nodelink__V1__DockerJob job;

static int tear_down(void **state) {
    (void)state;
    rig_close(&r);
    return 0;
}

static void begin(bool again) {
    rig_close(&r);
    run.image = (char *)"busybox";
    operation = rig_operation(RIG_CASE(RUN), &run);
    job = rig_job(again ? NULL : &operation);
    rig_open(&r, &job);
}

// A run up to where its container's output is followed.
static void begin_running(void) {
    static const struct turn turns[] = {
        HELLO,
        {"GET /containers/json", 200, "[]"},
        {"POST /containers/create", 201, "{\"Id\":\"" RIG_ID "\"}"},
        {"POST /containers/" RIG_ID "/attach", OPEN, ""},
        {"POST /containers/" RIG_ID "/start", 204, ""},
    };
    begin(false);
    rig_talk(&r, turns, RIG_COUNT(turns));
}

static void answer(int status, const char *text) {
    rig_give(&r, DK_EV_REPLY, DK_CONTROL, status, text);
}

static void the_versions_that_both_know(void **state) {
    (void)state;
    static const struct {
        const char *version, *api;  // NULL: it can't be used
    } cases[] = {
        {"{\"ApiVersion\":\"1.41\",\"MinAPIVersion\":\"1.12\"}", "/v1.41"},
        {"{\"ApiVersion\":\"1.51\",\"MinAPIVersion\":\"1.24\"}", "/v1.41"},
        {"{\"ApiVersion\":\"1.52\",\"MinAPIVersion\":\"1.44\"}", "/v1.44"},
        {"{\"ApiVersion\":\"1.30\",\"MinAPIVersion\":\"1.12\"}", "/v1.30"},
        {"{\"ApiVersion\":\"1.25\"}", "/v1.25"},
        {"{\"ApiVersion\":\"1.24\",\"MinAPIVersion\":\"1.12\"}", NULL},
        {"{\"ApiVersion\":\"1.9\"}", NULL},
    };
    for (size_t i = 0; i < RIG_COUNT(cases); i++) {
        begin(false);
        answer(200, cases[i].version);
        if (cases[i].api != NULL) {
            assert_string_equal(r.api, cases[i].api);
        } else {
            rig_ends(&r, (struct ending){NOT_STARTED, 0, "1.25 or later is needed"});
        }
    }
}

static void what_is_no_engine(void **state) {
    (void)state;
    static const struct {
        int status;
        const char *text;
    } cases[] = {{404, RIG_VERSION}, {200, "<html>"}, {200, ""}, {200, "{\"ApiVersion\":1.41}"}};
    for (size_t i = 0; i < RIG_COUNT(cases); i++) {
        begin(false);
        answer(cases[i].status, cases[i].text);
        rig_ends(&r, (struct ending){NOT_STARTED, 0, "not a Docker engine"});
    }
    begin(false);
    rig_give(&r, DK_EV_BROKEN, DK_CONTROL, 0, "Connection refused");
    rig_ends(&r, (struct ending){NOT_STARTED, 0, "Connection refused"});
}

// Its container may run: that is not "not started".
static void an_old_engine_takes_the_place_of_the_one_that_had_the_container(void **state) {
    (void)state;
    static const char *const old = "{\"ApiVersion\":\"1.24\"}";
    begin(true);
    answer(200, old);
    rig_ends(&r, (struct ending){LOST, 0, "1.25 or later is needed"});
    begin_running();
    rig_give(&r, DK_EV_BROKEN, DK_STREAM, 0, "");
    rig_fire(&r);
    answer(200, old);
    rig_ends(&r, (struct ending){LOST, 0, "1.25 or later is needed"});
}

static void refuse_until_it_ends(void) {
    for (int i = 0; i < 10000 && !r.finished; i++) {
        if (r.asked[DK_CONTROL].busy) {
            rig_give(&r, DK_EV_BROKEN, DK_CONTROL, 0, "Connection refused");
        } else {
            rig_fire(&r);
        }
    }
}

static void an_engine_that_stays_away(void **state) {
    (void)state;
    begin_running();
    uint64_t from = r.now_ms;
    rig_give(&r, DK_EV_BROKEN, DK_STREAM, 0, "");
    refuse_until_it_ends();
    rig_ends(&r, (struct ending){LOST, 0, "did not return in time"});
    assert_in_range(r.now_ms - from, 60000, 61000);
    begin(true);
    from = r.now_ms;
    refuse_until_it_ends();
    rig_ends(&r, (struct ending){LOST, 0, "did not return in time"});
    assert_in_range(r.now_ms - from, 60000, 61000);
}

static void a_cancel_does_not_wait_as_long(void **state) {
    (void)state;
    begin_running();
    rig_give(&r, DK_EV_BROKEN, DK_STREAM, 0, "");
    uint64_t from = r.now_ms;
    rig_give(&r, DK_EV_CANCEL, DK_CONTROL, 0, "");
    refuse_until_it_ends();
    rig_ends(&r, (struct ending){LOST, 0, "may not have been stopped"});
    assert_in_range(r.now_ms - from, 0, 11000);
}

// A socket that systemd holds takes connections, and nobody answers.
static void an_engine_that_is_back_and_silent(void **state) {
    (void)state;
    begin_running();
    uint64_t from = r.now_ms;
    rig_give(&r, DK_EV_BROKEN, DK_STREAM, 0, "");
    for (int i = 0; i < 10000 && !r.finished; i++) {
        rig_fire(&r);
    }
    rig_ends(&r, (struct ending){LOST, 0, "did not return in time"});
    assert_in_range(r.now_ms - from, 60000, 61000);
}

static void what_is_not_known_is_not_begun(void **state) {
    (void)state;
    struct dk_op *op = NULL;
    Nodelink__V1__DockerOperation none = NODELINK__V1__DOCKER_OPERATION__INIT;
    job = rig_job(&none);
    assert_int_equal(dk_op_new(&job, &op), NL_EINVAL);
    assert_null(op);
    dk_op_free(NULL);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(the_versions_that_both_know, tear_down),
        cmocka_unit_test_teardown(what_is_no_engine, tear_down),
        cmocka_unit_test_teardown(an_old_engine_takes_the_place_of_the_one_that_had_the_container,
                                  tear_down),
        cmocka_unit_test_teardown(an_engine_that_stays_away, tear_down),
        cmocka_unit_test_teardown(a_cancel_does_not_wait_as_long, tear_down),
        cmocka_unit_test_teardown(an_engine_that_is_back_and_silent, tear_down),
        cmocka_unit_test(what_is_not_known_is_not_begun),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
