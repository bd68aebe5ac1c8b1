// Tests the agent's list-valued settings, in the forms that people write in a configuration file.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include "agent/link/settings.h"
#include "common/base/err.h"

static void load(const char *line, struct nl_link_settings *ret) {
    char path[] = "/tmp/nl-labels-XXXXXX", *argv[] = {"nodelink-agent", NULL};
    struct nl_config_error error;
    int fd = mkstemp(path);
    assert_true(fd >= 0);
    dprintf(fd, "agent-id = a1\ntoken-file = t\ninsecure = true\nservers = n1:1\n%s\n", line);
    close(fd);
    int rv = nl_link_settings_load(ret, path, 1, argv, &error);
    unlink(path);
    if (rv != NL_OK) {
        fail_msg("%s: %s", line, error.text);
    }
}

static void labels(void **state) {
    static const struct {
        const char *line, *labels;
        bool warns;
    } rows[] = {
        {"label = role=web, rack=7", "<role=web><rack=7>", false},
        {"label = role=web; rack=7", "<role=web><rack=7>", false},
        {"label = role=web;rack=7 ; a=;", "<role=web><rack=7><a=>", false},
        {"label = role=web \track=7", "<role=web><rack=7>", false},
        {"label = note=two words ; rack=7, a=b", "<note=two words><rack=7><a=b>", false},
        {"label = \"a=b, c=d\"", "<a=b><c=d>", false},
        {"label = 'a=b; c=d' # comment", "<a=b><c=d>", false},
        {"label = \"a=b\", 'c=d'", "<a=b><c=d>", false},
        {"label = role=\"web\" rack='7'", "<role=web><rack=7>", false},
        {"label = dsn=\"a; b=c\", n='x #1' # comment", "<dsn=a; b=c><n=x #1>", false},
        {"label = note=it's here # it's a comment", "<note=it's here>", false},
        {"label = url=http://h/?a=b, q=\"a\" b", "<url=http://h/?a=b><q=\"a\" b>", false},
        {"label = role=web ; the web tier", "<role=web ; the web tier>", true},
        {"label = dsn=host=a;port=5", "<dsn=host=a;port=5>", true},
        {"label = note=size is n=3", "<note=size is n=3>", true},
    };
    (void)state;
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        struct nl_link_settings settings;
        char got[200] = "";
        load(rows[i].line, &settings);
        for (size_t k = 0; k < settings.labels.count; k++) {
            snprintf(got + strlen(got), sizeof got - strlen(got), "<%s>", settings.labels.items[k]);
        }
        assert_string_equal(got, rows[i].labels);
        assert_int_equal(strstr(settings.origins.note, "is one label") != NULL, rows[i].warns);
        nl_link_settings_close(&settings);
    }
}

static void task_users(void **state) {
    struct nl_link_settings settings;
    (void)state;
    load("task-users = \"deploy, backup\"", &settings);
    assert_int_equal(settings.task_users.count, 2);
    assert_string_equal(settings.task_users.items[1], "backup");
    nl_link_settings_close(&settings);
    // The author may have meant the text after the semicolon as a comment, so "root" must not
    // become an allowed user.
    load("task-users = deploy ; root", &settings);
    assert_int_equal(settings.task_users.count, 1);
    assert_non_null(strstr(settings.origins.note, "task-users: entry 1 is one user"));
    nl_link_settings_close(&settings);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(labels), cmocka_unit_test(task_users)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
