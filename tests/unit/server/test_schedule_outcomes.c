// Tests how a node reports the state machine's decision about a schedule to the client.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka.h needs the four headers above to be included first.
#include <cmocka.h>

#include "server/control/config/prepare.h"

static void assert_refused(enum nl_outcome_code outcome, enum nl_rpc_code code, const char *text) {
    struct nl_problem problem = {0};
    assert_false(nl_schedule_accepted("nightly", (struct nl_outcome){.code = outcome}, &problem));
    assert_int_equal(problem.code, code);
    assert_string_equal(problem.text, text);
}

static void a_refused_schedule_is_not_reported_as_saved(void **state) {
    (void)state;
    assert_refused(NL_OUTCOME_LIMIT, NL_RPC_RESOURCE_EXHAUSTED,
                   "failed: schedule nightly is refused (limit): there are at most 20000 "
                   "schedules in a cluster; remove some");
    assert_refused(NL_OUTCOME_INVALID, NL_RPC_INVALID_ARGUMENT,
                   "failed: schedule nightly is refused (invalid)");
    assert_refused(NL_OUTCOME_NO_TASK, NL_RPC_NOT_FOUND, "no schedule is called nightly");
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_refused_schedule_is_not_reported_as_saved),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
