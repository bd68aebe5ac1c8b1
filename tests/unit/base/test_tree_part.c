// Tests that a killed copy is resumed by the next identical copy, and by no other copy.
#include <setjmp.h>
#include <signal.h>
#include <spawn.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/term/columns.h"
#include "common/tree/place.h"
#include "common/tree/sink.h"
#include "common/tree/source.h"
#include "tests/unit/base/tree_folder.h"

enum { ROOM = 1 << 18, MIB = 1 << 20 };

#define KEY "0123456789abcdefghijklmnop"

static struct nl_tree_sink *sink_to(const char *target, bool take_over) {
    struct nl_tree_sink_options o = {.target = target,
                                     .uid = (uid_t)-1,
                                     .gid = (gid_t)-1,
                                     .out_fd = -1,
                                     .key = KEY,
                                     .take_over = take_over,
                                     .on_note = on_note};
    char error[600] = "";
    struct nl_tree_sink *sink = nl_tree_sink_new(&o, error, sizeof error);
    assert_string_equal(error, "");
    return sink;
}

// Feeds about `most` bytes of the stream to the sink and returns the number sent. Stores the sink's
// result in *ret_rv.
static uint64_t feed(struct nl_tree_sink *sink, const char *from, uint64_t most, int *ret_rv) {
    static uint8_t data[ROOM];
    struct nl_tree_source *source = NULL;
    const struct nl_tree_place *place = nl_tree_sink_place(sink);
    uint64_t sent = 0;
    size_t len;
    assert_int_equal(nl_tree_source_new(&from, 1, NULL, &source), NL_OK);
    if (place != NULL) {
        nl_tree_source_go_on(source, place);
    }
    *ret_rv = NL_OK;
    while (*ret_rv == NL_OK && sent < most &&
           (len = nl_tree_source_read(source, data, sizeof data)) > 0) {
        *ret_rv = nl_tree_sink_write(sink, data, len);
        sent += len;
    }
    nl_tree_source_free(source);
    return sent;
}

// Simulates a killed copy: a child process copies about `most` bytes and exits without cleanup.
static void copy_part(const char *from, const char *to, uint64_t most) {
    pid_t pid = fork();
    assert_true(pid >= 0);
    if (pid == 0) {
        int rv = NL_OK;
        feed(sink_to(to, false), from, most, &rv);
        _exit(rv == NL_OK ? 0 : 1);
    }
    int status = -1;
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
}

static uint64_t copy_rest(const char *from, const char *to, struct nl_tree_totals *ret) {
    struct nl_tree_sink *sink = sink_to(to, false);
    int rv = NL_OK;
    uint64_t sent = feed(sink, from, UINT64_MAX, &rv);
    assert_int_equal(rv, NL_OK);
    assert_int_equal(nl_tree_sink_end(sink, ret), NL_OK);
    nl_tree_sink_free(sink);
    return sent;
}

static void nothing_is_left_over(void) {
    assert_int_equal(sh("test -z \"$(find . -name '*nodelink*')\""), 0);
}

static void a_file_goes_on_where_it_was(void **state) {
    (void)state;
    static const uint64_t CUTS[] = {5 * MIB, 15 * MIB, 30 * MIB - 1000};
    enter("head -c 31457280 /dev/urandom > big && mkdir in");
    for (size_t i = 0; i < sizeof CUTS / sizeof CUTS[0]; i++) {
        struct nl_tree_totals totals;
        copy_part("big", "in", CUTS[i]);
        assert_int_equal(sh("test ! -e in/big"), 0);
        uint64_t sent = copy_rest("big", "in", &totals);
        assert_in_range(sent, 1, 30 * MIB - CUTS[i] + MIB);
        assert_int_equal(totals.bytes, 30 * MIB);
        assert_in_range(totals.resumed, CUTS[i] - MIB, CUTS[i]);
        assert_int_equal(sh("cmp big in/big && rm in/big"), 0);
        nothing_is_left_over();
    }
    // The next copy has nothing to resume and starts from the beginning.
    struct nl_tree_totals totals;
    assert_true(copy_rest("big", "in", &totals) > 30 * MIB);
    assert_int_equal(totals.resumed, 0);
    leave();
}

static void a_tree_goes_on_where_it_was(void **state) {
    (void)state;
    enter(
        "mkdir -p a/b a/c in && for i in 1 2 3 4; do head -c 9000000 /dev/urandom > a/b/$i; "
        "for k in $(seq 50); do echo $i.$k > a/c/$i.$k; done; done; ln a/b/1 a/c/hard; "
        "ln -s ../b a/c/link; truncate -s 300M a/hole; mkfifo a/pipe");
    static const uint64_t CUTS[] = {10 * MIB, 20 * MIB, 33 * MIB};
    for (size_t i = 0; i < sizeof CUTS / sizeof CUTS[0]; i++) {
        struct nl_tree_totals totals;
        notes[0] = '\0';
        copy_part("a", "in", CUTS[i]);
        uint64_t sent = copy_rest("a", "in", &totals);
        assert_in_range(sent, 1, 36 * MIB - CUTS[i] + 17 * MIB);
        assert_int_equal(totals.files + totals.links, 4 + 200 + 3);
        assert_string_equal(notes, "a/pipe: no file, folder or link\n");
        assert_int_equal(sh("rm a/pipe && diff -r --no-dereference a in/a && mkfifo a/pipe && "
                            "test in/a/b/1 -ef in/a/c/hard && rm -r in/a"),
                         0);
        nothing_is_left_over();
    }
    leave();
}

// A copy must resume correctly if it was killed after renaming a file to its final name, but before
// recording that progress.
static void a_file_may_have_got_its_name(void **state) {
    (void)state;
    static const char *const TREES[] = {"a", "a/2"};
    for (size_t i = 0; i < 2; i++) {
        struct nl_tree_totals totals;
        enter("mkdir -p a in && for i in 1 2 3; do head -c 9000000 /dev/urandom > a/$i; done");
        copy_part(TREES[i], "in", i == 0 ? 14 * MIB : 7 * MIB);
        // Complete and rename the temporary file, keeping its inode.
        assert_int_equal(sh("f=$(find in -name '.?.nodelink*') && d=$(dirname $f) && "
                            "n=$(basename $f | cut -c 2) && cat a/$n > $f && mv $f $d/$n"),
                         0);
        copy_rest(TREES[i], "in", &totals);
        assert_int_equal(totals.files, i == 0 ? 3 : 1);
        assert_true(totals.resumed >= 9000000);
        assert_int_equal(totals.bytes, i == 0 ? 27000000 : 9000000);
        assert_int_equal(sh(i == 0 ? "diff -r a in/a" : "cmp a/2 in/2"), 0);
        nothing_is_left_over();
        leave();
    }
}

static void one_that_was_changed_begins_anew(void **state) {
    (void)state;
    struct nl_tree_totals totals;
    enter("head -c 20000000 /dev/urandom > big && mkdir in");
    copy_part("big", "in", 10 * MIB);
    // Change the source but keep its size and mtime, so that only the ctime reveals the change.
    assert_int_equal(sh("touch -r big t && printf x | dd of=big conv=notrunc 2>/dev/null && "
                        "touch -r t big"),
                     0);
    assert_true(copy_rest("big", "in", &totals) > 20000000);
    assert_int_equal(totals.resumed, 0);
    assert_int_equal(sh("cmp big in/big"), 0);
    nothing_is_left_over();
    leave();
}

static void what_was_changed_here_is_not_gone_on_with(void **state) {
    (void)state;
    static const char *const CHANGES[] = {
        // Only the digest can reveal this change to the partial file.
        "f=$(find in -name '.big*') && printf x | dd of=$f conv=notrunc 2>/dev/null",
        "rm $(ls in/a/first/[1-3] | head -n 1)",
    };
    for (size_t i = 0; i < 2; i++) {
        struct nl_tree_totals totals;
        int rv = NL_OK;
        enter(
            "mkdir -p a in && head -c 20000000 /dev/urandom > a/big && mkdir a/first && "
            "for i in 1 2 3; do head -c 9000000 /dev/urandom > a/first/$i; done");
        copy_part(i == 0 ? "a/big" : "a", "in", i == 0 ? 10 * MIB : 44 * MIB);
        assert_int_equal(sh(CHANGES[i]), 0);
        struct nl_tree_sink *sink = sink_to("in", false);
        assert_non_null(nl_tree_sink_place(sink));
        feed(sink, i == 0 ? "a/big" : "a", UINT64_MAX, &rv);
        assert_int_equal(rv, NL_EIO);
        assert_true(nl_tree_sink_is_stale(sink));
        nl_tree_sink_free(sink);
        nothing_is_left_over();
        copy_rest(i == 0 ? "a/big" : "a", "in", &totals);
        assert_int_equal(totals.resumed, 0);
        assert_int_equal(sh(i == 0 ? "cmp a/big in/big" : "diff -r a in/a"), 0);
        leave();
    }
}

// While the first copy is still running, a second copy runs independently and does not resume it.
static void two_at_once_are_two_copies(void **state) {
    (void)state;
    struct nl_tree_totals totals;
    int pipes[2], rv = NL_OK;
    char c = 0;
    enter("head -c 20000000 /dev/urandom > big && mkdir in");
    assert_int_equal(pipe(pipes), 0);
    pid_t pid = fork();
    if (pid == 0) {
        feed(sink_to("in", false), "big", 10 * MIB, &rv);
        _exit(write(pipes[1], "x", 1) == 1 && pause() == 0);
    }
    assert_int_equal(read(pipes[0], &c, 1), 1);
    struct nl_tree_sink *sink = sink_to("in", false);
    assert_null(nl_tree_sink_place(sink));
    feed(sink, "big", UINT64_MAX, &rv);
    assert_int_equal(nl_tree_sink_end(sink, &totals), NL_OK);
    nl_tree_sink_free(sink);
    assert_int_equal(totals.resumed, 0);
    assert_int_equal(sh("cmp big in/big && test -n \"$(find in -name '.big*')\""), 0);
    // A copy that is allowed to take over terminates the first copy and resumes it.
    sink = sink_to("in", true);
    assert_int_equal(waitpid(pid, NULL, 0), pid);
    assert_non_null(nl_tree_sink_place(sink));
    nl_tree_sink_free(sink);
    copy_rest("big", "in", &totals);
    assert_in_range(totals.resumed, 9 * MIB, 10 * MIB);
    nothing_is_left_over();
    close(pipes[0]);
    close(pipes[1]);
    leave();
}

static void a_place_is_a_text(void **state) {
    (void)state;
    char text[NL_TREE_PLACE_TEXT_MAX], long_one[300];
    struct nl_tree_place place = {.entries = UINT64_MAX, .offset = INT64_MAX}, back;
    memset(place.digest, 0xab, sizeof place.digest);
    nl_tree_place_print(&place, text);
    assert_true(nl_tree_place_parse(text, &back));
    assert_memory_equal(&place, &back, sizeof place);
    memset(long_one, '1', sizeof long_one);
    long_one[sizeof long_one - 1] = '\0';
    static const char *const BAD[] = {"", ":", "::", "1:2", "1:2:ab", "x:2:", "-1:0:"};
    for (size_t i = 0; i < sizeof BAD / sizeof BAD[0]; i++) {
        assert_false(nl_tree_place_parse(BAD[i], &back));
        assert_int_equal(back.entries, 0);
    }
    assert_false(nl_tree_place_parse(long_one, &back));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_file_goes_on_where_it_was),
        cmocka_unit_test(a_tree_goes_on_where_it_was),
        cmocka_unit_test(a_file_may_have_got_its_name),
        cmocka_unit_test(one_that_was_changed_begins_anew),
        cmocka_unit_test(what_was_changed_here_is_not_gone_on_with),
        cmocka_unit_test(two_at_once_are_two_copies),
        cmocka_unit_test(a_place_is_a_text),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
