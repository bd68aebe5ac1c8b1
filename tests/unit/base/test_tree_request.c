// A fetch writes only what was requested, whatever the sender answers.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/tree/path.h"
#include "common/tree/request.h"
#include "common/tree/sink.h"
#include "tests/unit/base/tree_folder.h"

#define LIST(...) ((const char *const[]){__VA_ARGS__, NULL})

static void put(struct nl_tree_sink *sink, enum nl_tree_type type, const void *data, size_t len) {
    uint8_t head[NL_TREE_HEAD_LEN];
    nl_tree_put_head(head, type, len);
    nl_tree_sink_write(sink, head, sizeof head);
    nl_tree_sink_write(sink, data, len);
}

// Writes the entry described by `text`, in the form "TYPE NAME [TARGET]". Files have no content.
static void put_entry(struct nl_tree_sink *sink, const char *text) {
    char name[64], target[64] = "";
    uint8_t record[NL_TREE_ENTRY_MAX], end[8 + NL_SHA256_LEN] = {0};
    assert_true(sscanf(text + 2, "%63s %63s", name, target) >= 1);
    const struct nl_tree_entry e = {.type = (enum nl_tree_type)text[0],
                                    .mode = 0777,
                                    .uid = getuid(),
                                    .gid = getgid(),
                                    .name = name,
                                    .target = target,
                                    .owner = "",
                                    .group = ""};
    put(sink, e.type, record, nl_tree_put_entry(record, &e));
    if (e.type == NL_TREE_FILE) {
        nl_sha256_of("", 0, end + 8);
        put(sink, NL_TREE_END, end, sizeof end);
    }
}

// Returns whether the whole answer was accepted.
static bool fetch(const char *const *paths, const char *target, const char *const *answer) {
    struct nl_tree_sink_options o = {.target = target,
                                     .requested = paths,
                                     .preserve = true,
                                     .uid = (uid_t)-1,
                                     .gid = (gid_t)-1,
                                     .out_fd = -1,
                                     .on_note = on_note};
    struct nl_tree_totals totals;
    char error[600];
    while (paths[o.n_requested] != NULL) {
        o.n_requested++;
    }
    struct nl_tree_sink *sink = nl_tree_sink_new(&o, error, sizeof error);
    assert_non_null(sink);
    nl_tree_sink_write(sink, NL_TREE_MAGIC, NL_TREE_MAGIC_LEN);
    for (; *answer != NULL; answer++) {
        put_entry(sink, *answer);
    }
    put(sink, NL_TREE_DONE, "", 0);
    bool ok = nl_tree_sink_end(sink, &totals) == NL_OK && totals.notes == 0;
    nl_tree_sink_free(sink);
    return ok;
}

static void enter_home(void) {
    enter("mkdir -p home/.ssh home/src && echo mine > home/.bashrc && chmod 700 home/.ssh");
}

// Checks that the sender's answer is refused and that nothing outside home/app has changed.
static void expect_refused(const char *path, const char *target, const char *const *answer) {
    enter_home();
    assert_false(fetch(LIST(path), target, answer));
    assert_int_equal(sh("rm -rf home/app && test \"$(find home | LC_ALL=C sort | xargs)\" = "
                        "'home home/.bashrc home/.ssh home/src' && "
                        "test \"$(cat home/.bashrc)\" = mine && "
                        "test $(stat -c %a home/.ssh) = 700"),
                     0);
    leave();
}

static void other_names_are_refused(void **state) {
    (void)state;
    expect_refused("/var/app", "home", LIST("f .bashrc"));
    expect_refused("/var/app", "home", LIST("f app", "f .bashrc"));
    expect_refused("/var/app", "home", LIST("f app", "f app"));
    expect_refused("/var/app", "home", LIST("d apps"));
    expect_refused("/var/app", "home", LIST("f .ssh/authorized_keys"));
    expect_refused("/var/app", "home", LIST("d app", "f .ssh/authorized_keys"));
    expect_refused("/var/app", "home", LIST("d app", "l .bashrc app"));
    expect_refused("/var/app", "home", LIST("d app", "f app/../.bashrc"));
}

static void links_do_not_redirect_writes(void **state) {
    (void)state;
    expect_refused("app", "home", LIST("l app .", "f app/.bashrc"));
    expect_refused("app", "home", LIST("l app .bashrc"));
    expect_refused("app", "home", LIST("d app", "l app/up ..", "f app/up/.bashrc"));
    expect_refused("app", "home", LIST("d app", "l app/up ..", "d app/up", "f app/up/.bashrc"));
    expect_refused("app", "home/app", LIST("d app", "l app/up ..", "f app/up/.bashrc"));
    // A folder's mode is set at the end of the copy. By then the sender has redirected the link
    // app/x to ../.ssh, whose mode must not change.
    expect_refused("app", "home", LIST("d app", "l app/x .", "d app/x", "l app/x ../.ssh"));
}

static void hard_links_stay_within_the_request(void **state) {
    (void)state;
    expect_refused("app", "home", LIST("h app .bashrc"));
    expect_refused("app", "home", LIST("d app", "h app/x .bashrc"));
    expect_refused("app", "home", LIST("d app", "l app/up ..", "h app/x app/up/.bashrc"));
    enter_home();
    assert_false(fetch(LIST("app", "b"), "home", LIST("d app", "l app/x .", "h b app/x")));
    assert_int_equal(sh("test ! -L home/b"), 0);
    leave();
}

static void contents_are_written_only_on_request(void **state) {
    (void)state;
    static const char *const NAMED[] = {"app", "app/", "*", ".*", "?", "[.]", "~app", "/", "a/./b"};
    static const char *const CONTENTS[] = {".", "..", "a/.", "a/../", "", "~", "~/", "~u/.", "*/."};
    for (size_t i = 0; i < sizeof NAMED / sizeof NAMED[0]; i++) {
        expect_refused(NAMED[i], "home", LIST("d .", "f ./.bashrc"));
    }
    expect_refused("app", "home", LIST("d app", "f ./.bashrc"));
    expect_refused("app", "home", LIST("d app", "h app/x ./.bashrc"));
    expect_refused(".", "home", LIST("f .bashrc"));
    expect_refused(".", "home", LIST("f ."));
    expect_refused("..", "home", LIST("d src", "f src/x"));
    expect_refused("~", "home", LIST("d .config"));
    expect_refused(".", "home/app/", LIST("d .", "f ./../.bashrc"));
    expect_refused(".", "home/app/", LIST("d .", "l ./up ..", "f ./up/.bashrc"));
    expect_refused(".", "home/app/", LIST("d .", "l ./up ..", "h ./x ./up/.bashrc"));
    expect_refused(".", "home/app", LIST("d .", "l ./up ..", "f ./up/.bashrc"));
    for (size_t i = 0; i < sizeof CONTENTS / sizeof CONTENTS[0]; i++) {
        enter_home();
        const char *const *answer = LIST("d .", "f ./x", "d ./sub", "h ./sub/y ./x");
        assert_true(fetch(LIST(CONTENTS[i]), "home/src", answer));
        assert_true(fetch(LIST(CONTENTS[i]), "home/new", answer));
        assert_int_equal(sh("cd home && test src/x -ef src/sub/y && test new/x -ef new/sub/y"), 0);
        leave();
    }
}

static void a_pattern_allows_only_its_matches(void **state) {
    (void)state;
    expect_refused("/log/*", "home", LIST("f .bashrc"));
    expect_refused("/log/?bashrc", "home", LIST("f .bashrc"));
    expect_refused("/log/[!a]ssh", "home", LIST("d .ssh"));
    expect_refused("/log/a*", "home", LIST("f app", "f other"));
    expect_refused("/*/app", "home", LIST("f other"));
    expect_refused("/log/a\\*", "home", LIST("f app"));
    expect_refused("/log/*", "home", LIST("l app .bashrc"));
    expect_refused("/log/*", "home", LIST("h app .bashrc"));
    expect_refused("/log/*", "home", LIST("d app", "f src/x"));
    expect_refused("/log/*", "home/app", LIST("f one", "f two"));
    enter_home();
    assert_true(fetch(LIST("*.log", "none*", "plain", "x[1]", "a\\*", ".h*", "*/"), "home",
                      LIST("f a.log", "f b.log", "h c.log a.log", "f plain", "f x[1]", "f a*",
                           "f .hidden", "d dir", "f dir/.x")));
    leave();
}

static void a_home_directory_has_the_name_of_its_user(void **state) {
    (void)state;
    expect_refused("~app", "home", LIST("d src", "f src/x"));
    expect_refused("~app", "home", LIST("d apps"));
    expect_refused("~app/x", "home", LIST("d app2"));
    enter_home();
    assert_true(fetch(LIST("~app", "~app/x", "~/y"), "home", LIST("d app", "f x", "f y")));
    assert_true(fetch(LIST("~www-data"), "home/named", LIST("d www", "f www/x")));
    assert_int_equal(sh("test -f home/named/x"), 0);
    leave();
}

static void honest_answers_are_written(void **state) {
    (void)state;
    enter_home();
    assert_true(fetch(LIST("/a/one", "unreadable", "b/dir", "same", "/"), "home",
                      LIST("f one", "d dir", "d dir/sub", "f dir/sub/x", "l dir/out /etc",
                           "h dir/y dir/sub/x", "h same one", "d root")));
    assert_true(fetch(LIST("/home/u/.bashrc"), "home", LIST("f .bashrc")));
    assert_int_equal(sh("ln -s src home/linked"), 0);  // the user's own link is followed
    assert_true(fetch(LIST("linked"), "home", LIST("d linked", "f linked/x")));
    assert_int_equal(sh("cd home && test one -ef same && test dir/y -ef dir/sub/x && "
                        "test -L dir/out && test -f src/x && test ! -s .bashrc"),
                     0);
    leave();
}

static void paths_are_trimmed(void **state) {
    (void)state;
    static const char *const cases[][2] = {{"a/b/", "a/b"}, {"a/b/.//", "a/b/."}, {"/", "/"},
                                           {"/.", "/."},    {"./", "."},          {"a/../", "a/.."},
                                           {"*/", "*/"},    {"-/", "-/"},         {"", ""}};
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        char path[16];
        snprintf(path, sizeof path, "%s", cases[i][0]);
        nl_tree_path_trim(path);
        assert_string_equal(path, cases[i][1]);
    }
}

static void test_a_second_file_with_one_name_is_refused(void **state) {
    static const char *const PATHS[] = {"a/.", "*/*"};
    static const struct {
        enum nl_tree_type type;
        bool accepted;
        const char *name, *target;
        uint64_t stamp;
    } ENTRIES[] = {
        {NL_TREE_DIR, true, ".", "", 0},      {NL_TREE_FILE, true, "./log", "", 1},
        {NL_TREE_DIR, true, "./d", "", 0},    {NL_TREE_LINK, true, "./d/l", "x", 0},
        {NL_TREE_FILE, true, "log", "", 1},   {NL_TREE_HARD, true, "log", "./log", 0},
        {NL_TREE_FILE, false, "log", "", 2},  {NL_TREE_DIR, true, "d", "", 0},
        {NL_TREE_LINK, true, "d/l", "x", 0},  {NL_TREE_LINK, false, "d/l", "y", 0},
        {NL_TREE_FILE, true, "d/log", "", 3},
    };
    (void)state;
    struct nl_tree_request *request = nl_tree_request_new(PATHS, 2, false);
    for (size_t i = 0; i < sizeof ENTRIES / sizeof *ENTRIES; i++) {
        const struct nl_tree_entry entry = {.type = ENTRIES[i].type,
                                            .name = ENTRIES[i].name,
                                            .target = ENTRIES[i].target,
                                            .stamp = ENTRIES[i].stamp};
        assert_int_equal(nl_tree_request_check(request, &entry) == NULL, ENTRIES[i].accepted);
    }
    nl_tree_request_free(request);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_second_file_with_one_name_is_refused),
        cmocka_unit_test(other_names_are_refused),
        cmocka_unit_test(links_do_not_redirect_writes),
        cmocka_unit_test(hard_links_stay_within_the_request),
        cmocka_unit_test(contents_are_written_only_on_request),
        cmocka_unit_test(a_pattern_allows_only_its_matches),
        cmocka_unit_test(a_home_directory_has_the_name_of_its_user),
        cmocka_unit_test(honest_answers_are_written),
        cmocka_unit_test(paths_are_trimmed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
