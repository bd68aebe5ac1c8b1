// Tests for comparing files before a copy and for writing small files in batches.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/tree/compare.h"
#include "common/tree/sink.h"
#include "common/tree/source.h"
#include "tests/unit/base/tree_folder.h"

static struct {
    char answer[1000];
    unsigned rounds;
    // Shell commands to run after the second round of comparison, before file contents are sent.
    const char *before_content;
    size_t reads, bytes;
} seen;

static void on_answer(void *user, const char *answer) {
    (void)user;
    snprintf(seen.answer, sizeof seen.answer, "%s", answer);
}

static const char *await_answer(void *user) {
    (void)user;
    if (++seen.rounds == 2 && seen.before_content != NULL) {
        assert_int_equal(sh(seen.before_content), 0);
        seen.before_content = NULL;
    }
    return seen.answer;
}

static struct nl_tree_sink *open_sink(const char *const *requested, size_t n) {
    struct nl_tree_sink_options o = {.target = "out/",
                                     .requested = requested,
                                     .n_requested = n,
                                     .uid = (uid_t)-1,
                                     .gid = (gid_t)-1,
                                     .out_fd = -1,
                                     .key = "0123456789abcdefghijklmnop",
                                     .on_note = on_note,
                                     .on_answer = on_answer};
    char error[600];
    struct nl_tree_sink *sink = nl_tree_sink_new(&o, error, sizeof error);
    assert_non_null(sink);
    return sink;
}

static int feed(struct nl_tree_sink *sink, const char *const *paths, size_t n) {
    static uint8_t data[256 * 1024];
    struct nl_tree_source *source = NULL;
    int rv = NL_OK;
    seen.rounds = 0;
    seen.reads = seen.bytes = 0;
    assert_int_equal(nl_tree_source_new(paths, n, NULL, &source), NL_OK);
    nl_tree_source_compare(source, await_answer, NULL);
    for (size_t len; rv == NL_OK && (len = nl_tree_source_read(source, data, sizeof data)) > 0;) {
        rv = nl_tree_sink_write(sink, data, len);
        seen.reads++;
        seen.bytes += len;
    }
    nl_tree_source_free(source);
    return rv;
}

static struct nl_tree_totals copy_all(const char *const *paths, size_t n) {
    struct nl_tree_totals totals;
    struct nl_tree_sink *sink = open_sink(paths, n);
    assert_int_equal(feed(sink, paths, n), NL_OK);
    assert_int_equal(nl_tree_sink_end(sink, &totals), NL_OK);
    nl_tree_sink_free(sink);
    assert_int_equal(sh("test -z \"$(find . -name '*nodelink*')\""), 0);
    return totals;
}

static struct nl_tree_totals copy(const char *path) {
    return copy_all(&path, 1);
}

static void a_first_copy_needs_no_digests(void **state) {
    (void)state;
    enter("mkdir a && seq 100000 > a/big && truncate -s 5M a/holes && echo x >> a/holes");
    assert_int_equal(copy("a").unchanged, 0);
    assert_int_equal(seen.rounds, 1);
    assert_int_equal(copy("a").unchanged, 2);
    assert_int_equal(seen.rounds, 2);
    assert_in_range(seen.bytes, 1, 1000);
    assert_int_equal(sh("printf y | dd of=out/a/holes bs=1 seek=99999 conv=notrunc 2>/dev/null"),
                     0);
    assert_int_equal(copy("a").unchanged, 1);
    assert_int_equal(sh("diff -r a out/a"), 0);
    leave();
}

static void a_change_after_the_comparison_is_noticed(void **state) {
    (void)state;
    enter("echo 111 > a && mkdir out && cp a out/ && touch -d 2020-01-02 a out/a");
    seen.before_content = "echo 222 > out/a";
    assert_int_equal(copy("a").files, 0);
    assert_non_null(strstr(notes, "out/a: not copied, because it changed after it was compared"));

    assert_int_equal(sh("cp a out/"), 0);
    seen.before_content = "echo 333 > b && mv b a";
    assert_int_equal(copy("a").unchanged, 0);
    assert_int_equal(sh("cmp a out/a"), 0);
    leave();
}

static void two_sources_with_one_name_are_refused(void **state) {
    (void)state;
    static const char *const PATHS[] = {"first/x", "second/x"};
    enter("mkdir first second out && echo 1 > first/x && echo 22 > second/x && echo 2 > out/x");
    struct nl_tree_sink *sink = open_sink(PATHS, 2);
    assert_int_equal(feed(sink, PATHS, 2), NL_EIO);
    assert_non_null(strstr(nl_tree_sink_error(sink), "has the same name"));
    nl_tree_sink_free(sink);
    leave();
}

static void a_query_for_an_unrequested_name_is_refused(void **state) {
    (void)state;
    const char *requested = "log", *sent = "secret";
    enter("mkdir out && echo guess > secret && cp secret out/");
    struct nl_tree_sink *sink = open_sink(&requested, 1);
    assert_int_equal(feed(sink, &sent, 1), NL_EIO);
    assert_non_null(strstr(nl_tree_sink_error(sink), "it was not requested"));
    assert_int_equal(seen.rounds, 0);
    nl_tree_sink_free(sink);
    leave();
}

// File i matches if i % 3 != 0. Returns the number of files that the sender treats as matching.
static size_t count_matches(size_t limit, const char *other_answer) {
    enum { FILES = 1000 };
    struct nl_tree_comparison comparison = {0};
    struct nl_tree_answer answer;
    char name[32];
    size_t n = 0;
    nl_tree_answer_init(&answer, limit);
    for (size_t i = 0; i < FILES; i++) {
        snprintf(name, sizeof name, "%zu", i);
        assert_true(nl_tree_comparison_add(&comparison, name, i, true));
        nl_tree_answer_add(&answer, i % 3 != 0);
    }
    nl_tree_comparison_apply(&comparison, nl_tree_answer_end(&answer));
    nl_tree_comparison_apply(&comparison, other_answer);
    for (size_t i = 0; i < FILES; i++) {
        snprintf(name, sizeof name, "%zu", i);
        bool matches = nl_tree_comparison_find(&comparison, name, i) != NULL;
        assert_false(matches && i % 3 == 0);
        assert_null(nl_tree_comparison_find(&comparison, name, i + 1));
        n += matches;
    }
    nl_tree_answer_close(&answer);
    nl_tree_comparison_close(&comparison);
    return n;
}

static void a_file_must_match_in_every_answer(void **state) {
    (void)state;
    static const char *const NONE[] = {"", "0", "x", "-5", ",1000", "0,99999999999999999999999"};
    assert_int_equal(count_matches(NL_TREE_ANSWER_MAX, "1000"), 666);
    assert_int_equal(count_matches(NL_TREE_ANSWER_MAX, "3,3,3"), 4);
    assert_in_range(count_matches(100, "1000"), 1, 50);
    for (size_t i = 0; i < sizeof NONE / sizeof NONE[0]; i++) {
        assert_int_equal(count_matches(NL_TREE_ANSWER_MAX, NONE[i]), 0);
    }
}

// Small files are written in batches. The test creates more directories than one batch keeps open.
static void small_files_share_messages(void **state) {
    (void)state;
    enter(
        "mkdir a && cd a && seq 600 | xargs mkdir && for i in $(seq 600); do echo $i > $i/f; "
        "echo $i > f$i; done");
    assert_int_equal(copy("a").files, 1200);
    assert_in_range(seen.reads, 1, 10);
    assert_int_equal(sh("diff -r a out/a"), 0);
    assert_int_equal(copy("a").unchanged, 1200);
    leave();
}

static void waiting_files_do_not_have_their_names(void **state) {
    (void)state;
    const char *path = "a";
    enter("mkdir -p a out/a && for i in $(seq 100); do echo new > a/$i; echo old > out/a/$i; done");
    struct nl_tree_sink *sink = open_sink(NULL, 0);
    assert_int_equal(feed(sink, &path, 1), NL_OK);
    assert_int_equal(
        sh("test \"$(cat out/a/* | uniq)\" = old && test $(ls -A out/a | wc -l) = 200"), 0);
    nl_tree_sink_free(sink);
    assert_int_equal(
        sh("test \"$(cat out/a/* | uniq)\" = old && test $(ls -A out/a | wc -l) = 100"), 0);
    leave();
}

static void only_abandoned_temporary_files_are_deleted(void **state) {
    (void)state;
    enter(
        "mkdir -p a/b out/a/b && cd out/a/b && k=.nodelink-$(printf %026d 0) && "
        "touch -d 2020-01-02 .old$k && touch .waiting$k && touch -m -d 2020-01-02 .waiting$k");
    const char *path = "a";
    struct nl_tree_sink *sink = open_sink(NULL, 0);
    assert_int_equal(feed(sink, &path, 1), NL_OK);
    nl_tree_sink_free(sink);
    assert_int_equal(sh("test \"$(ls -A out/a/b | cut -d. -f2)\" = waiting"), 0);
    leave();
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_first_copy_needs_no_digests),
        cmocka_unit_test(a_change_after_the_comparison_is_noticed),
        cmocka_unit_test(two_sources_with_one_name_are_refused),
        cmocka_unit_test(a_query_for_an_unrequested_name_is_refused),
        cmocka_unit_test(a_file_must_match_in_every_answer),
        cmocka_unit_test(small_files_share_messages),
        cmocka_unit_test(waiting_files_do_not_have_their_names),
        cmocka_unit_test(only_abandoned_temporary_files_are_deleted),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
