#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>

#include "common/base/err.h"
#include "common/config/textfile.h"

static int clean(const char *bytes, size_t len, char **ret) {
    char *copy = malloc(len + 1);
    assert_non_null(copy);
    memcpy(copy, bytes, len);
    copy[len] = '\0';
    return nl_textfile_clean(copy, len, ret);
}

static void forms(void **state) {
    (void)state;
#define FORM(bytes, text) \
    { (bytes), sizeof(bytes) - 1, text }
    static const struct {
        const char *bytes;
        size_t len;
        const char *text;
    } forms[] = {
        FORM("a = 1\nb = 2", "a = 1\nb = 2"),
        FORM("a = 1\r\nb = 2\r\n", "a = 1\nb = 2\n"),
        FORM("a\rb\r", "a\nb\n"),
        FORM("\xef\xbb\xbfkey\xc2\xa0= v\xc3\xa4", "key = v\xc3\xa4"),
        FORM("", ""),
    };
    for (size_t i = 0; i < sizeof forms / sizeof forms[0]; i++) {
        char *text = NULL;
        if (clean(forms[i].bytes, forms[i].len, &text) != NL_OK) {
            fail_msg("form %zu is refused", i);
        }
        assert_string_equal(text, forms[i].text);
        free(text);
    }
}

static void no_text(void **state) {
    (void)state;
    static const struct {
        const char *bytes;
        size_t len;
    } bad[] = {{"ab\0c", 4}, {"\xff\xfex\0", 4}, {"\xfe\xff\0x", 4}, {"x\0y\0", 4}, {"\0x\0y", 4}};
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        char *text = NULL;
        if (clean(bad[i].bytes, bad[i].len, &text) != NL_EINVAL) {
            fail_msg("%zu is taken", i);
        }
    }
}

static void tokens(void **state) {
    (void)state;
    static const struct {
        const char *bytes;
        size_t len;
        const char *text;  // NULL: refused
    } files[] = {
        FORM("ab", "ab"),
        FORM("\xef\xbb\xbfxy\r\n", "xy"),
        FORM("\xff\xfex\0y\0\r\0\n\0", "xy"),
        FORM("\xfe\xff\0x\x20\xac", NULL),
        FORM("\xff\xfe\xe4\0\x3d\xd8\x00\xde", NULL),
        FORM("x\0y\0", "xy"),
        FORM("\0x\0y", "xy"),
        FORM("\0\0\0\0", NULL),
        FORM("x\xe4y\r", "x\xe4y"),
        FORM("\n  xy \t\n\n", "xy"),
        FORM("\xef\xbb\xbf\n", NULL),
        FORM("# comment\nxy\n", NULL),
    };
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        char path[] = "/tmp/nl-token-XXXXXX", *token = NULL;
        int fd = mkstemp(path);
        assert_int_equal(write(fd, files[i].bytes, files[i].len), files[i].len);
        int rv = nl_textfile_read_token(path, &token);
        assert_int_equal(rv, files[i].text != NULL ? NL_OK : NL_EINVAL);
        if (files[i].text != NULL) {
            assert_string_equal(token, files[i].text);
        }
        free(token);
        assert_int_equal(fchmod(fd, 0644), 0);
        assert_int_equal(nl_textfile_read_token(path, &token), NL_EPERM);
        close(fd);
        unlink(path);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(forms), cmocka_unit_test(no_text),
                                       cmocka_unit_test(tokens)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
