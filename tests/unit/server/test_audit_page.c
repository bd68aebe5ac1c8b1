// Tests how the audit replies of several nodes are merged into one page.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka.h needs the four headers above to be included first.
#include <cmocka.h>
#include <stdio.h>
#include <string.h>

#include "common/json/audit.h"

#define LINE(time, id) "{\"time_ms\":" #time ",\"index\":7,\"id\":\"" id "\"}\n"
#define ENDED(time, id) "{\"time_ms\":" #time ",\"index\":7,\"id\":\"" id "\",\"outcome\":\"x\"}\n"

static void add(struct nl_audit_merge *page, const char *lines, bool truncated) {
    Nodelink__V1__ReadAuditReply reply = NODELINK__V1__READ_AUDIT_REPLY__INIT;
    reply.lines = (ProtobufCBinaryData){strlen(lines), (uint8_t *)(uintptr_t)lines};
    reply.truncated = truncated;
    nl_audit_merge_add(page, &reply);
}

// `ids` lists the lines in order, with "!" after those that have an outcome. Closes the page.
static void expect(struct nl_audit_merge *page, size_t limit, const char *ids, const char *next) {
    json_t *object = nl_audit_merge_page(page, limit);
    const json_t *lines = json_object_get(object, "lines");
    char text[128] = "";
    for (size_t i = 0, len = 0; i < json_array_size(lines); i++) {
        const json_t *line = json_array_get(lines, i);
        const char *id = json_string_value(json_object_get(line, "id"));
        len += (size_t)snprintf(text + len, sizeof text - len, "%s%s%s", i > 0 ? " " : "",
                                id != NULL ? id : "?",
                                json_object_get(line, "outcome") != NULL ? "!" : "");
    }
    assert_string_equal(text, ids);
    assert_string_equal(json_string_value(json_object_get(object, "next_page")), next);
    assert_int_equal(json_is_true(json_object_get(object, "truncated")), next[0] != '\0');
    json_decref(object);
    nl_audit_merge_close(page);
}

static void each_line_appears_once_and_in_order(void **state) {
    struct nl_audit_merge page = {0};
    (void)state;
    add(&page, LINE(1, "1-9") ENDED(2, "2-1") LINE(4, "4-1"), false);
    add(&page, "", false);
    add(&page, LINE(1, "1-10") LINE(2, "2-1") "{\"time_ms\":3}\n" ENDED(4, "4-1") "{\"cut", false);
    expect(&page, 100, "1-9 1-10 2-1! ? 4-1!", "");
}

static void the_page_ends_where_a_reply_was_cut(void **state) {
    struct nl_audit_merge page = {0};
    (void)state;
    add(&page, LINE(1, "a") LINE(5, "e"), true);
    add(&page, LINE(3, "c") LINE(4, "d"), true);
    add(&page, LINE(2, "b"), false);
    expect(&page, 100, "c d e", "3.7.c");
}

static void the_limit_keeps_the_newest_lines(void **state) {
    struct nl_audit_merge page = {0};
    (void)state;
    add(&page, LINE(1, "a") LINE(3, "c"), false);
    add(&page, LINE(2, "b"), false);
    expect(&page, 2, "b c", "2.7.b");
}

// Returns the number of gaps that remain if one node lacks 10 to 20 of kind 0, and the other node
// has the given gap.
static size_t shared_gaps(uint64_t from_ms, uint64_t to_ms, uint32_t kind) {
    struct nl_audit_merge page = {0};
    Nodelink__V1__ReadAuditReply reply = NODELINK__V1__READ_AUDIT_REPLY__INIT;
    Nodelink__V1__AuditGap gap = NODELINK__V1__AUDIT_GAP__INIT, *list = &gap;
    reply.n_gaps = 1;
    reply.gaps = &list;
    gap.from_ms = 10;
    gap.to_ms = 20;
    nl_audit_merge_add(&page, &reply);
    gap.from_ms = from_ms;
    gap.to_ms = to_ms;
    gap.kind = kind;
    nl_audit_merge_add(&page, &reply);
    json_t *object = nl_audit_merge_page(&page, 1);
    size_t n = json_array_size(json_object_get(object, "gaps"));
    json_decref(object);
    nl_audit_merge_close(&page);
    return n;
}

static void a_gap_counts_only_if_every_node_has_it(void **state) {
    (void)state;
    assert_int_equal(shared_gaps(15, 30, 0), 1);
    assert_int_equal(shared_gaps(21, 30, 0), 0);
    assert_int_equal(shared_gaps(0, 9, 0), 0);
    assert_int_equal(shared_gaps(20, 30, 0), 0);
    assert_int_equal(shared_gaps(15, 15, 0), 1);
    assert_int_equal(shared_gaps(10, 20, 1), 1);  // kind 0 includes the other kinds
    assert_int_equal(shared_gaps(10, 20, 99), 0);
}

static void gaps_are_narrowed_to_what_all_nodes_lack(void **state) {
    struct nl_audit_merge merge = {0};
    Nodelink__V1__ReadAuditReply reply = NODELINK__V1__READ_AUDIT_REPLY__INIT;
    Nodelink__V1__AuditGap gap = NODELINK__V1__AUDIT_GAP__INIT, *list = &gap;
    (void)state;
    reply.n_gaps = 1;
    reply.gaps = &list;
    for (uint64_t from_ms = 10; from_ms <= 15; from_ms += 5) {
        gap.from_ms = from_ms;
        gap.to_ms = from_ms + 10;
        nl_audit_merge_add(&merge, &reply);
    }
    assert_int_equal(merge.n_gaps, 1);
    assert_int_equal(merge.gaps[0].from_ms, 15);
    assert_int_equal(merge.gaps[0].to_ms, 20);
    reply.n_gaps = 0;
    nl_audit_merge_add(&merge, &reply);
    assert_int_equal(merge.n_gaps, 0);
    nl_audit_merge_close(&merge);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_line_appears_once_and_in_order),
        cmocka_unit_test(the_page_ends_where_a_reply_was_cut),
        cmocka_unit_test(the_limit_keeps_the_newest_lines),
        cmocka_unit_test(a_gap_counts_only_if_every_node_has_it),
        cmocka_unit_test(gaps_are_narrowed_to_what_all_nodes_lack),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
