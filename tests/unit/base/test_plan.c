// The table of plan fields covers the protocol, and plans get their defaults.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "cluster/state/state.h"
#include "common/proto/plan.h"

typedef Nodelink__V1__RunPlan Plan;
typedef Nodelink__V1__TaskSpec Spec;

static void every_field_of_the_plan_has_one_row(void **state) {
    const ProtobufCMessageDescriptor *plan = &nodelink__v1__run_plan__descriptor;
    (void)state;
    for (unsigned i = 0; i < plan->n_fields; i++) {
        int rows = 0;
        for (const struct nl_plan_field *f = NL_PLAN_FIELDS; f->name != NULL; f++) {
            assert_non_null(nl_plan_member(f));
            assert_in_range(f->version, 0, NL_STATE_RULES);
            rows += strcmp(f->name, plan->fields[i].name) == 0;
        }
        if (rows != 1) {
            fail_msg("RunPlan.%s has %d rows in common/proto/plan.c", plan->fields[i].name, rows);
        }
    }
}

static void defaults_make_a_schedule_safe(void **state) {
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Plan plan = NODELINK__V1__RUN_PLAN__INIT;
    Spec spec = NODELINK__V1__TASK_SPEC__INIT, verify = spec;
    (void)state;
    spec.as_user = (char *)"app";
    spec.working_dir = (char *)"/srv";
    verify.working_dir = (char *)"/";
    plan.spec = &spec;
    plan.verify = &verify;
    schedule.plan = &plan;
    assert_non_null(strstr(nl_schedule_warning(&schedule), "does not stop"));
    plan.reboot = true;
    assert_non_null(strstr(nl_schedule_warning(&schedule), "at the same time"));
    nl_plan_complete(&plan);
    assert_null(nl_schedule_warning(&schedule));
    assert_string_equal(verify.as_user, "app");
    nl_plan_clear_derived(&plan);
    assert_non_null(strstr(nl_schedule_warning(&schedule), "as_user"));
    assert_string_equal(verify.working_dir, "/");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_field_of_the_plan_has_one_row),
        cmocka_unit_test(defaults_make_a_schedule_safe),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
