#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>
// cmocka needs the four above first
#include <cmocka.h>
#include <math.h>

#include "common/base/err.h"
#include "common/metrics/metrics.h"

struct page {
    struct nl_buf buf;
    struct nl_metrics m;
};

static void page_begin(struct page *p, size_t limit) {
    nl_buf_init(&p->buf, limit);
    nl_metrics_begin(&p->m, &p->buf);
}

static void assert_page(struct page *p, const char *want) {
    assert_int_equal(nl_metrics_end(&p->m), NL_OK);
    assert_int_equal(nl_buf_append(&p->buf, "", 1), NL_OK);
    assert_string_equal((char *)p->buf.data, want);
    nl_buf_close(&p->buf);
}

static void counters_and_gauges(void **state) {
    (void)state;
    struct page p;
    page_begin(&p, 0);
    nl_metrics_family(&p.m, NL_METRICS_COUNTER, "x_total", "How many.");
    nl_metrics_count(&p.m, UINT64_MAX, "reason", "full", NULL);
    nl_metrics_count(&p.m, 0, "reason", "late", "node", "n1", NULL);
    nl_metrics_gauge(&p.m, "y_seconds", "How long.", 0.25);
    nl_metrics_counter(&p.m, "z_total", "Alone.", 7);
    assert_page(&p,
                "# HELP x_total How many.\n# TYPE x_total counter\n"
                "x_total{reason=\"full\"} 18446744073709551615\n"
                "x_total{reason=\"late\",node=\"n1\"} 0\n"
                "# HELP y_seconds How long.\n# TYPE y_seconds gauge\ny_seconds 0.25\n"
                "# HELP z_total Alone.\n# TYPE z_total counter\nz_total 7\n");
}

static void odd_values(void **state) {
    (void)state;
    struct page p;
    page_begin(&p, 0);
    nl_metrics_family(&p.m, NL_METRICS_GAUGE, "g", "Odd.");
    nl_metrics_value(&p.m, (double)NAN, NULL);
    nl_metrics_value(&p.m, (double)INFINITY, "k", "a\"b\\c\nd", NULL);
    nl_metrics_value(&p.m, -(double)INFINITY, NULL);
    nl_metrics_value(&p.m, 1795490000123.0, NULL);
    assert_page(&p,
                "# HELP g Odd.\n# TYPE g gauge\ng NaN\ng{k=\"a\\\"b\\\\c\\nd\"} +Inf\ng -Inf\n"
                "g 1795490000123\n");
}

// Every bucket counts what is at most its bound, and those before it.
static void histograms(void **state) {
    (void)state;
    static struct nl_metrics_histogram h;
    struct page p;
    nl_metrics_observe(&h, 100);
    nl_metrics_observe(&h, 101);
    nl_metrics_observe(&h, 2500);
    nl_metrics_observe(&h, 10000001);
    assert_int_equal(nl_metrics_observed(&h), 4);
    page_begin(&p, 0);
    nl_metrics_family(&p.m, NL_METRICS_HISTOGRAM, "t_seconds", "Times.");
    nl_metrics_times(&p.m, &h, "op", "a", NULL);
    assert_page(&p,
                "# HELP t_seconds Times.\n# TYPE t_seconds histogram\n"
                "t_seconds_bucket{op=\"a\",le=\"0.0001\"} 1\n"
                "t_seconds_bucket{op=\"a\",le=\"0.00025\"} 2\n"
                "t_seconds_bucket{op=\"a\",le=\"0.0005\"} 2\n"
                "t_seconds_bucket{op=\"a\",le=\"0.001\"} 2\n"
                "t_seconds_bucket{op=\"a\",le=\"0.0025\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"0.005\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"0.01\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"0.025\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"0.05\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"0.1\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"0.25\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"0.5\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"1\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"2.5\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"5\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"10\"} 3\n"
                "t_seconds_bucket{op=\"a\",le=\"+Inf\"} 4\n"
                "t_seconds_sum{op=\"a\"} 10.002702\n"
                "t_seconds_count{op=\"a\"} 4\n");
}

// A page that is cut is never taken for a whole one.
static void no_room(void **state) {
    (void)state;
    struct page p;
    page_begin(&p, 40);
    nl_metrics_gauge(&p.m, "a_seconds", "Too long for the page.", 1);
    nl_metrics_gauge(&p.m, "b", "B.", 1);
    assert_int_equal(nl_metrics_end(&p.m), NL_ETOOBIG);
    nl_buf_close(&p.buf);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(counters_and_gauges),
        cmocka_unit_test(odd_values),
        cmocka_unit_test(histograms),
        cmocka_unit_test(no_room),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
