// Tests the file with the proven connection profile.
#include <limits.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#include "agent/link/profile.h"
#include "common/base/err.h"

static char dir[] = "/tmp/nl-profile-XXXXXX", path[PATH_MAX];
static struct nl_link_profile *saved;

static int save_profile(void **state) {
    (void)state;
    Nodelink__V1__ConnectionProfile values = NODELINK__V1__CONNECTION_PROFILE__INIT;
    values.agent_id = "web-1";
    values.servers = (char *[]){"a:1", "b:1"};
    values.n_servers = 2;
    values.proxy = "http://me@proxy:3128";
    values.proxy_password = "password";
    values.ca = "CA";
    values.connect_timeout_ms = values.welcome_timeout_ms = 1000;
    values.token = "token";
    saved = nl_link_profile_new(&values);
    assert_int_equal(nl_link_profile_save(saved, dir, NL_LINK_PROVEN_FILE), NL_OK);
    return 0;
}

static int delete_profile(void **state) {
    (void)state;
    nl_link_profile_unref(saved);
    nl_link_profile_delete(dir, NL_LINK_PROVEN_FILE);
    return 0;
}

static void is_loaded_only_for_its_agent(void **state) {
    (void)state;
    struct nl_link_settings settings = {.agent_id = "web-1", .state_dir = dir};
    struct nl_link_profile *loaded = nl_link_profile_load_proven(&settings);
    assert_true(nl_link_profile_equal(loaded, saved));
    assert_string_equal(loaded->proxy.address, "proxy:3128");
    nl_link_profile_unref(loaded);
    settings.agent_id = "web-2";
    assert_null(nl_link_profile_load_proven(&settings));
}

static void a_truncated_file_is_ignored(void **state) {
    (void)state;
    struct stat st;
    assert_int_equal(stat(path, &st), 0);
    for (off_t size = st.st_size - 1; size >= 0; size--) {
        assert_int_equal(truncate(path, size), 0);
        assert_null(nl_link_profile_load(dir, NL_LINK_PROVEN_FILE));
    }
}

static void a_file_that_others_can_write_is_ignored(void **state) {
    (void)state;
    assert_int_equal(chmod(path, 0622), 0);
    assert_null(nl_link_profile_load(dir, NL_LINK_PROVEN_FILE));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(is_loaded_only_for_its_agent, save_profile, delete_profile),
        cmocka_unit_test_setup_teardown(a_truncated_file_is_ignored, save_profile, delete_profile),
        cmocka_unit_test_setup_teardown(a_file_that_others_can_write_is_ignored, save_profile,
                                        delete_profile),
    };
    if (mkdtemp(dir) == NULL) {
        return 1;
    }
    snprintf(path, sizeof path, "%s/" NL_LINK_PROVEN_FILE, dir);
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    rmdir(dir);
    return failed;
}
