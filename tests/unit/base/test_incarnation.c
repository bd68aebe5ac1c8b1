#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/text.h"
#include "common/proto/incarnation.h"

#define NODE(...) (&(struct nl_incarnation_claim){__VA_ARGS__})

static const char A[] = "T100000000aaaaaaaaaaaaaaaa", B[] = "T200000000bbbbbbbbbbbbbbbb",
                  C[] = "T300000000cccccccccccccccc", UNDATED[] = "abcdefghijklmnopqrstuvwxyz";

// Agents decide by the record, and nodes by a client's header. Both must agree.
static bool refuses(const struct nl_incarnations *record, const char *id) {
    char header[NL_INCARNATIONS_HEADER_SIZE];
    bool refused = nl_incarnations_refuse(record, NODE(.id = id));
    nl_incarnations_header(record, header);
    assert_int_equal(nl_incarnations_header_refuses(header, id), refused);
    return refused;
}

static void visit(struct nl_incarnations *record, const char *id) {
    assert_false(refuses(record, id));
    nl_incarnations_follow(record, NODE(.id = id));
}

static void test_ids_are_later_than_their_parent(void **state) {
    static const char FUTURE[] = "Tu00000000aaaaaaaaaaaaaaaa";
    char id[NL_INCARNATION_ID_SIZE];
    (void)state;
    nl_incarnation_create("", id);
    assert_true(nl_text_id_ok(id));
    assert_true(nl_incarnation_rank(id) > nl_incarnation_rank(UNDATED));
    assert_true(nl_incarnation_rank(UNDATED) > nl_incarnation_rank(""));
    assert_int_equal(nl_incarnation_rank("Tuesday"), nl_incarnation_rank(UNDATED));
    nl_incarnation_create(FUTURE, id);
    assert_int_equal(nl_incarnation_rank(id), nl_incarnation_rank(FUTURE) + 1);
}

static void test_left_incarnations_are_refused(void **state) {
    struct nl_incarnations record = {0};
    (void)state;
    visit(&record, NL_INCARNATION_FIRST);
    visit(&record, UNDATED);
    visit(&record, A);
    visit(&record, B);
    assert_true(refuses(&record, NL_INCARNATION_FIRST));
    assert_true(refuses(&record, ""));
    assert_true(refuses(&record, UNDATED));
    assert_true(refuses(&record, A));
    assert_false(refuses(&record, B));
    assert_false(nl_incarnations_follow(&record, NODE(.id = B)));
    assert_false(nl_incarnations_follow(&record, NODE(.id = NL_INCARNATION_UNSETTLED)));
}

// B is a restore with a wrong clock, or an abandoned incarnation that the caller has missed.
static void test_an_older_stranger_does_not_lock_out(void **state) {
    struct nl_incarnations record = {0};
    (void)state;
    visit(&record, C);
    visit(&record, B);
    visit(&record, C);
    assert_true(refuses(&record, B));
}

static void test_listed_nodes_are_refused(void **state) {
    struct nl_incarnations record = {0};
    (void)state;
    assert_true(nl_incarnations_follow(&record, NODE(.id = B, .abandoned = "n1 old:7000")));
    assert_false(nl_incarnations_follow(&record, NODE(.id = B)));
    assert_true(nl_incarnations_refuse(&record, NODE(.name = "n1", .address = "balancer:7000")));
    assert_true(nl_incarnations_refuse(&record, NODE(.name = "n2", .address = "old:7000")));
    assert_false(nl_incarnations_refuse(&record, NODE(.name = "n", .address = "old:700")));
    assert_true(nl_incarnations_refuse(&record, NODE(.id = A, .name = "n1")));
    assert_false(nl_incarnations_refuse(&record, NODE(.id = B, .name = "n1")));
    assert_false(nl_incarnations_refuse(&record, NODE(.id = C, .name = "n1")));
    assert_false(nl_incarnations_follow(&record, NODE(.name = "n3")));
    assert_true(nl_incarnations_refuse(&record, NODE(.name = "n1")));
    assert_true(refuses(&record, NL_INCARNATION_FIRST));
}

static void test_the_file_is_bounded_and_has_an_owner(void **state) {
    char dir[] = "/tmp/nl-incarnation-XXXXXX", path[64], ids[40][NL_INCARNATION_ID_SIZE];
    char list[NL_INCARNATIONS_ABANDONED_SIZE] = "";
    struct nl_incarnations record, loaded;
    (void)state;
    assert_non_null(mkdtemp(dir));
    nl_incarnations_load(dir, "me", &record);
    for (int i = 0; i < 40; i++) {
        nl_incarnation_create(record.current, ids[i]);
        visit(&record, ids[i]);
    }
    memset(list, 'x', sizeof list - 1);
    assert_true(nl_incarnations_follow(&record, NODE(.id = ids[39], .abandoned = list)));
    assert_int_equal(nl_incarnations_save(dir, &record), NL_OK);
    nl_incarnations_load(dir, "me", &loaded);
    assert_string_equal(loaded.abandoned, list);
    for (int i = 0; i < 40; i++) {
        assert_int_equal(refuses(&loaded, ids[i]), i < 39 && i >= 39 - NL_INCARNATIONS_LEFT_MAX);
    }
    nl_incarnations_load(dir, "another", &loaded);
    assert_false(refuses(&loaded, NL_INCARNATION_FIRST));

    snprintf(path, sizeof path, "%s/" NL_INCARNATION_FILE, dir);
    static const char DAMAGED[] = "owner me\nincarnations ../x y\n\n \nabandoned";
    assert_int_equal(nl_fs_write_atomic(path, DAMAGED, sizeof DAMAGED - 1, 0600), NL_OK);
    nl_incarnations_load(dir, "me", &loaded);
    assert_string_equal(loaded.current, "");
    assert_int_equal(unlink(path), 0);
    assert_int_equal(rmdir(dir), 0);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_ids_are_later_than_their_parent),
        cmocka_unit_test(test_left_incarnations_are_refused),
        cmocka_unit_test(test_an_older_stranger_does_not_lock_out),
        cmocka_unit_test(test_listed_nodes_are_refused),
        cmocka_unit_test(test_the_file_is_bounded_and_has_an_owner),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
