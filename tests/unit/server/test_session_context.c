// Labels reach an agent that lacks ShellOptions.context_env, or the task does not start. A task
// with stored input waits until the node has that input.
#include <string.h>

#include "common/proto/messages.h"
#include "server/agents/session_slots.h"
#include "tests/unit/server/session_rig.h"

static struct rig rig;

static int setup(void **state) {
    Nodelink__V1__Label label = NODELINK__V1__LABEL__INIT, *labels[] = {&label};
    Nodelink__V1__AgentLabel change = NODELINK__V1__AGENT_LABEL__INIT;
    (void)state;
    rig_open(&rig, true);
    rig.input = true;
    label.key = nl_message_text("zone");
    label.value = nl_message_text("eu");
    change.agent_id = nl_message_text("a1");
    change.labels = labels;
    change.n_labels = 1;
    fx_expect(fx_do(&rig.fx, AGENT_LABEL, &change), NL_OUTCOME_OK);
    rig_active(&rig, 0);
    rig.text[0] = '\0';
    return 0;
}

static int teardown(void **state) {
    (void)state;
    rig_close(&rig);
    return 0;
}

static void test_older_agent_gets_plain_variables(void **state) {
    char *env[] = {(char *)"A=1"};
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    (void)state;
    spec.cmd = nl_message_text("echo $NODELINK_LABEL_ZONE");
    spec.env = env;
    spec.n_env = 1;
    rig_submit_spec(&rig, "t1", spec);
    rig_expect(&rig, "run t1");
    assert_int_equal(rig.last->shell_execute->n_env, 2);
    assert_string_equal(rig.last->shell_execute->env[0], "NODELINK_LABEL_ZONE=eu");
    assert_string_equal(rig.last->shell_execute->env[1], "A=1");
}

static bool is_stored(void *user, const struct nl_task *task) {
    (void)task;
    return *(bool *)user;
}

static void test_task_waits_for_its_input(void **state) {
    bool stored = false;
    const struct nl_input_check check = {.is_stored = is_stored, .user = &stored};
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    (void)state;
    rig.core->config.input_check = &check;
    spec.input = true;
    spec.upload = nl_message_text("1-upload");
    rig_submit_spec(&rig, "t1", spec);
    rig_submit(&rig, "t2");
    rig_wait_alive(&rig, 2000);
    assert_null(strstr(rig.text, "run t1"));
    assert_non_null(strstr(rig.text, "run t2"));
    stored = true;
    rig_wait_alive(&rig, 1000);
    assert_non_null(strstr(rig.text, "run t1"));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_older_agent_gets_plain_variables, setup, teardown),
        cmocka_unit_test_setup_teardown(test_task_waits_for_its_input, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
