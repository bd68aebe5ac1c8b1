// Tests for file streams: the copy equals the source, and nothing is written outside the target.
#include <setjmp.h>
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
#include "common/tree/attributes.h"
#include "common/tree/entry.h"
#include "common/tree/sink.h"
#include "common/tree/source.h"
#include "tests/unit/base/tree_folder.h"

enum { ROOM = 1 << 20 };

static uid_t owner = (uid_t)-1;  // the owner requested for copied files

static struct nl_tree_sink *sink_to(const char *target, bool preserve) {
    struct nl_tree_sink_options o = {.target = target,
                                     .preserve = preserve,
                                     .uid = owner,
                                     .gid = (gid_t)-1,
                                     .out_fd = -1,
                                     .on_note = on_note};
    char error[600] = "";
    struct nl_tree_sink *sink = nl_tree_sink_new(&o, error, sizeof error);
    assert_string_equal(error, "");
    return sink;
}

// Copies `from` to `to`, `step` bytes at a time.
static struct nl_tree_totals copy_as(const char *from, const char *to, size_t step, bool preserve) {
    static uint8_t data[ROOM];
    struct nl_tree_source *source = NULL;
    struct nl_tree_sink *sink = sink_to(to, preserve);
    struct nl_tree_totals totals;
    size_t len;
    assert_int_equal(nl_tree_source_new(&from, 1, NULL, &source), NL_OK);
    while ((len = nl_tree_source_read(source, data,
                                      step > NL_TREE_READ_MIN ? ROOM : NL_TREE_READ_MIN)) > 0) {
        for (size_t at = 0; at < len; at += step) {
            size_t n = len - at < step ? len - at : step;
            assert_int_equal(nl_tree_sink_write(sink, data + at, n), NL_OK);
        }
    }
    assert_int_equal(nl_tree_sink_end(sink, &totals), NL_OK);
    nl_tree_source_free(source);
    nl_tree_sink_free(sink);
    return totals;
}

static struct nl_tree_totals copy(const char *from, const char *to, size_t step) {
    return copy_as(from, to, step, true);
}

static void a_tree_is_copied(void **state) {
    (void)state;
    enter(
        "mkdir -p a/b/c a/empty && seq 100000 > a/seq && ln -s ../seq a/b/link && ln a/seq a/b/hard"
        " && ln -s /nowhere a/dangling && printf '' > a/b/c/none && chmod 4751 a/seq"
        " && touch -d 2020-01-02 a/seq && truncate -s 3000000 a/hole && printf x >> a/hole"
        " && truncate -s 5000000 a/hole && mkfifo a/pipe && printf '%s' \"$(printf 'a\\nb')\" >"
        " \"a/ new\nline\"");
    static const size_t STEPS[] = {1, 7, 4096, ROOM};
    for (size_t i = 0; i < sizeof STEPS / sizeof STEPS[0]; i++) {
        notes[0] = '\0';
        struct nl_tree_totals totals = copy("a", "out", STEPS[i]);
        assert_int_equal(totals.files + totals.links, 7);
        assert_string_equal(notes, "a/pipe: no file, folder or link\n");
        assert_int_equal(sh("rm a/pipe && diff -r --no-dereference a out && mkfifo a/pipe && "
                            "test $(stat -c %a.%Y out/seq) = $(stat -c %a.%Y a/seq) && "
                            "test out/seq -ef out/b/hard && test $(du -k out/hole | cut -f1) "
                            "-lt 200 && test -z \"$(find out -name '*nodelink*')\" && "
                            "rm -r out"),
                         0);
    }
    leave();
}

static void what_is_there_is_replaced_whole(void **state) {
    (void)state;
    enter("echo new > a && mkdir d && echo old > d/a && chmod 600 d/a && ln d/a d/other");
    copy("a", "d", 100);
    assert_int_equal(sh("test $(cat d/a) = new && test $(cat d/other) = old"), 0);
    copy("a", "d/named", 100);
    assert_int_equal(sh("test $(cat d/named) = new"), 0);
    leave();
}

// A plain rename would replace special files too, and turn /dev/null into a regular file.
static void only_files_and_links_are_replaced(void **state) {
    (void)state;
    notes[0] = '\0';
    enter(
        "echo new > a && ln -s a link && mkdir -p d/folder && mkfifo d/pipe d/link && ln -s x d/l"
        " && (test $(id -u) != 0 || mknod d/null c 1 3 || rm -f d/null)");
    copy("a", "d/pipe", 100);
    assert_string_equal(notes, "d/pipe: a FIFO has this name\n");
    notes[0] = '\0';
    copy("link", "d", 100);
    assert_string_equal(notes, "d/link: a FIFO has this name\n");
    notes[0] = '\0';
    copy("a", "d/l", 100);
    assert_string_equal(notes, "");
    assert_int_equal(sh("test -p d/pipe && test -p d/link && test -L d/l && cmp a d/x"), 0);
    if (access("d/null", F_OK) == 0) {
        copy("a", "d/null", 100);
        assert_string_equal(notes, "d/null: a device has this name\n");
        assert_int_equal(sh("test -c d/null"), 0);
    }
    leave();
}

// If a file or an unusable link already has a folder's name, the copy reports one note for the
// folder and silently skips its contents.
static void what_has_a_folders_name_is_told(void **state) {
    (void)state;
    enter(
        "mkdir -p a/d a/there a/out/sub/dir b/a/inner other && echo x > a/d/file && echo x > b/a/d "
        "&&"
        " ln -s inner b/a/there && ln -s ../../other b/a/out");
    struct nl_tree_totals totals = copy_as("a", "b", 100, false);
    assert_int_equal(totals.folders, 2);
    assert_int_equal(totals.notes, 2);
    assert_non_null(strstr(notes, "a/d: a file has this name\n"));
    assert_non_null(strstr(notes, "a/out: is a symbolic link that does not lead to a"));
    leave();
}

// A folder's metadata must be set last: creating entries changes its time, and its mode may forbid
// writing.
static void folders_and_links_keep_what_they_had(void **state) {
    (void)state;
    static const char SHOW[] = "(cd %s && find . -printf '%%P %%m %%U %%G %%T@ %%l\\n' | sort)";
    char left[200], right[200], compare[500];
    notes[0] = '\0';
    enter(
        "mkdir -p a/x/y a/x/z a/w && for i in a a/x a/x/y a/x/z a/w; do seq 9 > $i/f; done &&"
        " ln -s f a/x/l && (test $(id -u) != 0 || chown -h 1234:77 a/x/y a/x/l a) &&"
        " chmod 2775 a/x/y && chmod 500 a/w && chmod 555 a/x && "
        " touch -hd 2001-02-03 a/x/l a/x/y a/x/z a/w a/x a");
    snprintf(left, sizeof left, SHOW, "a");
    snprintf(right, sizeof right, SHOW, "b");
    snprintf(compare, sizeof compare, "test \"$%s\" = \"$%s\"", left, right);
    copy("a", "b", ROOM);
    assert_int_equal(sh(compare), 0);
    copy("a", "b/", ROOM);  // copy into an existing folder
    snprintf(right, sizeof right, SHOW, "b/a");
    snprintf(compare, sizeof compare, "test \"$%s\" = \"$%s\"", left, right);
    assert_int_equal(sh(compare), 0);
    assert_string_equal(notes, "");
    if (geteuid() == 0) {
        owner = 1234;
        sh("mkdir -p c/a/x");
        copy_as("a", "c", ROOM, false);
        copy_as("a", "new/", ROOM, false);
        owner = (uid_t)-1;
        assert_int_equal(sh("test \"$(find c ! -uid 1234 | sort | xargs)\" = 'c c/a c/a/x' && "
                            "test -z \"$(find new ! -uid 1234)\""),
                         0);
    }
    assert_int_equal(sh("chmod -R u+w ."), 0);  // only root can empty read-only folders
    leave();
}

// The copy of a growing file, such as a log, includes its initial size. The copy must neither fail
// nor follow the growth forever.
static void one_that_grows_is_what_it_was(void **state) {
    (void)state;
    static uint8_t data[NL_TREE_READ_MIN];
    const char *from = "log";
    struct nl_tree_source *source = NULL;
    struct nl_tree_totals totals;
    enter("seq 10000 > log && cp log before && mkdir in");
    struct nl_tree_sink *sink = sink_to("in", false);
    assert_int_equal(nl_tree_source_new(&from, 1, NULL, &source), NL_OK);
    for (size_t len; (len = nl_tree_source_read(source, data, sizeof data)) > 0;) {
        assert_int_equal(nl_tree_sink_write(sink, data, len), NL_OK);
        assert_int_equal(len > NL_TREE_MAGIC_LEN ? sh("seq 10000 >> log") : 0, 0);
    }
    assert_int_equal(nl_tree_sink_end(sink, &totals), NL_OK);
    nl_tree_source_free(source);
    nl_tree_sink_free(sink);
    assert_string_equal(notes, "");
    assert_int_equal(sh("cmp -n $(wc -c <before) in/log before && cmp -n $(wc -c <in/log) in/log "
                        "log && ! cmp -s in/log log"),
                     0);
    leave();
}

// Writes one record with its payload to the sink and expects the result `want`.
static void say(struct nl_tree_sink *sink, enum nl_tree_type type, const void *data, size_t len,
                int want) {
    uint8_t head[NL_TREE_HEAD_LEN];
    nl_tree_put_head(head, type, len);
    int rv = nl_tree_sink_write(sink, head, sizeof head);
    assert_int_equal(rv == NL_OK ? nl_tree_sink_write(sink, data, len) : rv, want);
}

static void say_entry(struct nl_tree_sink *sink, enum nl_tree_type type, const char *name,
                      const char *target, int want) {
    static uint8_t payload[NL_TREE_ENTRY_MAX];
    struct nl_tree_entry e = {
        .type = type, .mode = 0644, .name = name, .target = target, .owner = "", .group = ""};
    say(sink, type, payload, nl_tree_put_entry(payload, &e), want);
}

static void nothing_leads_out(void **state) {
    (void)state;
    static const char *const BAD[] = {"../x", "/x", "a/../../x", "a//x", ".",
                                      "..",   "",   "a/./x",     "a/"};
    for (size_t i = 0; i < sizeof BAD / sizeof BAD[0]; i++) {
        enter("mkdir in");
        struct nl_tree_sink *sink = sink_to("in", false);
        assert_int_equal(nl_tree_sink_write(sink, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN), NL_OK);
        say_entry(sink, NL_TREE_FILE, BAD[i], "", NL_EIO);
        nl_tree_sink_free(sink);
        assert_int_equal(sh("test \"$(find .)\" = \"$(printf '.\\n./in')\""), 0);
        leave();
    }
}

static void a_link_leads_nobody_out(void **state) {
    (void)state;
    uint8_t end[8 + NL_SHA256_LEN] = {0};
    enter("mkdir in out in/deep && ln -s ../out in/there && ln -s deep in/inner");
    struct nl_tree_sink *sink = sink_to("in", false);
    struct nl_tree_totals totals;
    nl_sha256_of("", 0, end + 8);
    nl_tree_sink_write(sink, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN);
    say_entry(sink, NL_TREE_FILE, "there/evil", "", NL_OK);  // through an existing link
    say(sink, NL_TREE_END, end, sizeof end, NL_OK);
    say_entry(sink, NL_TREE_LINK, "mine", "../out", NL_OK);  // a link from the stream itself
    say_entry(sink, NL_TREE_DIR, "mine/evil", "", NL_OK);
    say_entry(sink, NL_TREE_FILE, "inner/good", "", NL_OK);
    say(sink, NL_TREE_END, end, sizeof end, NL_OK);
    say(sink, NL_TREE_DONE, "", 0, NL_OK);
    assert_int_equal(nl_tree_sink_end(sink, &totals), NL_OK);
    nl_tree_sink_free(sink);
    assert_non_null(strstr(notes, "there/evil: its folder leads out of the target"));
    assert_non_null(strstr(notes, "mine/evil: its folder leads out of the target"));
    assert_int_equal(sh("test -z \"$(ls out)\" && test -f in/deep/good"), 0);
    leave();
}

static void what_is_damaged_or_cut_off_is_not_made(void **state) {
    (void)state;
    uint8_t end[8 + NL_SHA256_LEN] = {3}, bytes[11] = {[8] = 'a', 'b', 'c'};
    struct nl_tree_totals totals;
    enter("mkdir in && echo old > in/a");
    struct nl_tree_sink *sink = sink_to("in", false);
    nl_tree_sink_write(sink, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN);
    say_entry(sink, NL_TREE_FILE, "a", "", NL_OK);
    say(sink, NL_TREE_BYTES, bytes, sizeof bytes, NL_OK);
    say(sink, NL_TREE_END, end, sizeof end, NL_OK);  // the digest does not match
    assert_non_null(strstr(notes, "a: the received data does not match the source (SHA-256)"));
    say_entry(sink, NL_TREE_FILE, "b", "", NL_OK);
    say(sink, NL_TREE_BYTES, bytes, sizeof bytes, NL_OK);
    assert_int_equal(nl_tree_sink_end(sink, &totals), NL_EIO);
    assert_non_null(strstr(nl_tree_sink_error(sink), "cut off"));
    nl_tree_sink_free(sink);
    assert_int_equal(sh("test \"$(ls -A in)\" = a && test $(cat in/a) = old"), 0);
    sink = sink_to("in", false);
    assert_int_equal(nl_tree_sink_write(sink, "#!/bin/sh\n", 10), NL_EIO);
    nl_tree_sink_free(sink);
    leave();
}

static void mode_and_owner_are_read(void **state) {
    static const char *const bad[] = {"", "8", "u+x", "-1", " 7", "0x1", "17777", "644 "};
    mode_t mode = 0;
    uid_t uid = 7;
    gid_t gid = 7;
    (void)state;
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        assert_false(nl_tree_parse_mode(bad[i], &mode));
    }
    assert_true(nl_tree_parse_mode("04755", &mode) && mode == 04755);
    assert_true(nl_tree_parse_owner(":5", &uid, &gid) && uid == 7 && gid == 5);
    assert_true(nl_tree_parse_owner("root:", &uid, &gid) && uid == 0 && gid == 5);
    assert_true(nl_tree_parse_owner("12:root", &uid, &gid) && uid == 12 && gid == 0);
    assert_false(nl_tree_parse_owner("nobody-here", &uid, &gid));
    assert_false(nl_tree_parse_owner("4294967296", &uid, &gid));  // must not wrap around to root
    assert_false(nl_tree_parse_owner("4294967295", &uid, &gid));  // (uid_t)-1 is not a user
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_tree_is_copied),
        cmocka_unit_test(folders_and_links_keep_what_they_had),
        cmocka_unit_test(what_is_there_is_replaced_whole),
        cmocka_unit_test(only_files_and_links_are_replaced),
        cmocka_unit_test(what_has_a_folders_name_is_told),
        cmocka_unit_test(one_that_grows_is_what_it_was),
        cmocka_unit_test(nothing_leads_out),
        cmocka_unit_test(a_link_leads_nobody_out),
        cmocka_unit_test(what_is_damaged_or_cut_off_is_not_made),
        cmocka_unit_test(mode_and_owner_are_read),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
