// Tests for parsing a subcommand's own flags mixed with configuration flags.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/config/command.h"

struct settings {
    char *name;
    bool verbose;
};

static const struct nl_config_key keys[] = {
    {.key = "name", .type = NL_CONFIG_STRING, .offset = offsetof(struct settings, name)},
    {"verbose", NL_CONFIG_BOOL, offsetof(struct settings, verbose), .short_flag = 'v'},
    {0},
};

static void subcommand_flags(void **state) {
    (void)state;
    struct own {
        bool yes;
        struct nl_config_list others;
    } own = {0};
    static const struct nl_config_key flags[] = {
        {"yes", NL_CONFIG_BOOL, offsetof(struct own, yes), .short_flag = 'y'},
        {"others", NL_CONFIG_LIST, offsetof(struct own, others), .min = 1},
        {0},
    };
    const char *operand = NULL;
    const struct nl_config_command command = {flags, &own, &operand};
    struct settings s = {0};
    struct nl_config_error e;
    int argi = 0;
    char *mixed[] = {"p", "--others", "a,b", "-v", "file", "-y", "--name", "-y", "--others=c", "x"};
    assert_int_equal(nl_config_load_command(&command, keys, &s, NULL, 10, mixed, &argi, NULL, &e),
                     NL_OK);
    assert_true(own.yes && s.verbose && own.others.count == 3 && argi == 9);
    assert_string_equal(operand, "file");
    assert_string_equal(s.name, "-y");
    char *empty[] = {"p", "--others="}, *unknown[] = {"p", "--no"};
    assert_int_equal(nl_config_load_command(&command, keys, &s, NULL, 2, empty, &argi, NULL, &e),
                     NL_EINVAL);
    assert_int_equal(nl_config_load_command(&command, keys, &s, NULL, 2, unknown, &argi, NULL, &e),
                     NL_EINVAL);
    char file[] = "/tmp/nl-config-XXXXXX";
    int fd = mkstemp(file);
    // A subcommand's own flag, such as --yes, must be refused in a configuration file.
    assert_int_equal(write(fd, "yes = true\n", 11), 11);
    close(fd);
    assert_int_equal(nl_config_load_command(&command, keys, &s, file, 1, mixed, &argi, NULL, &e),
                     NL_EINVAL);
    assert_non_null(strstr(e.text, ":1: no such setting"));
    unlink(file);
    nl_config_close(flags, &own);
    nl_config_close(keys, &s);
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(subcommand_flags)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
