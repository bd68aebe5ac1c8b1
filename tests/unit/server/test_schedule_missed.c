// Tests which due times of a schedule start a run after the cluster was unavailable.

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "server/jobs/schedule_times.h"

static constexpr uint64_t START_MS = 1800000000000;  // the first due time, at a full hour

#define MISSED(policy) NODELINK__V1__SCHEDULE__MISSED__##policy

// All times are seconds after START_MS.
static const struct outage {
    Nodelink__V1__Schedule__Missed missed;
    const char *cron;
    uint64_t every, now;
    const char *decisions;
    uint64_t next;
} OUTAGES[] = {
    {MISSED(ONCE), "", 3600, 7230, "run 0;", 10800},
    {MISSED(ALL), "", 3600, 7230, "run 0;run 3600;run 7200;", 10800},
    {MISSED(SKIP), "", 3600, 60, "run 0;", 3600},
    {MISSED(SKIP), "", 3600, 61, "skip 0;", 3600},
    {MISSED(SKIP), "", 3600, 7200, "skip 0;run 7200;", 10800},
    {MISSED(SKIP), "", 3600, 7260, "skip 0;run 7200;", 10800},
    {MISSED(SKIP), "", 3600, 7261, "skip 0;", 10800},
    {MISSED(SKIP), "0 * * * *", 0, 7200, "skip 0;run 7200;", 10800},
    {MISSED(SKIP), "0 * * * *", 0, 7260, "skip 0;run 7200;", 10800},
    {MISSED(SKIP), "0 * * * *", 0, 7261, "skip 0;", 10800},
    // Several times are not missed yet. As after a shorter outage, they share one run.
    {MISSED(SKIP), "", 15, 78, "skip 0;run 75;", 90},
    {MISSED(SKIP), "", 1, 86400, "skip 0;run 86400;", 86401},
};

static void check_outage(const struct outage *outage) {
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleRecord record = NODELINK__V1__SCHEDULE_RECORD__INIT;
    uint64_t now_ms = START_MS + outage->now * 1000;
    char decisions[128] = "";
    char error[256];
    schedule.missed = outage->missed;
    schedule.cron = (char *)outage->cron;
    schedule.every_ms = outage->every * 1000;
    record.schedule = &schedule;
    record.next_ms = START_MS;
    while (record.next_ms <= now_ms) {
        struct nl_due due;
        size_t used = strlen(decisions);
        assert_int_equal(nl_schedule_judge(&record, now_ms, &due, error, sizeof error), NL_OK);
        assert_null(due.blocked);
        assert_true(due.next_ms > record.next_ms);
        snprintf(decisions + used, sizeof decisions - used, "%s %u;",
                 due.reason == NULL ? "run" : "skip",
                 (unsigned)((record.next_ms - START_MS) / 1000));
        record.next_ms = due.next_ms;
    }
    assert_string_equal(decisions, outage->decisions);
    assert_int_equal(record.next_ms, START_MS + outage->next * 1000);
}

static void test_outages(void **unused) {
    (void)unused;
    for (size_t i = 0; i < sizeof OUTAGES / sizeof *OUTAGES; i++) {
        check_outage(&OUTAGES[i]);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_outages)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
