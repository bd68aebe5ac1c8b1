#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
// cmocka.h needs the four headers above to be included first.
#include <cmocka.h>
#include <fcntl.h>
#include <sched.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

#include "agent/supervisor/secrets.h"
#include "common/base/err.h"
#include "common/tls/seal.h"

static char dir[64];
static struct sup_secrets secrets;

static int setup(void **state) {
    (void)state;
    snprintf(dir, sizeof dir, "/tmp/nl-secrets-XXXXXX");
    assert_non_null(mkdtemp(dir));
    sup_secrets_open(dir, &secrets);
    return 0;
}

static int teardown(void **state) {
    char key[128];
    (void)state;
    sup_secrets_close(&secrets);
    snprintf(key, sizeof key, "%s/secrets.key", dir);
    unlink(key);
    return rmdir(dir);
}

// Encrypts `value` for the supervisor's current certificate, as a client would.
static struct sup_sealed *sealed_value(const char *value) {
    struct nl_secret secret = {.name = "pw", .value = (const uint8_t *)value, .len = strlen(value)};
    const uint8_t use[NL_SHA256_LEN] = {7};
    uint8_t *data;
    size_t len;
    assert_int_equal(nl_seal(&secrets.certificate, 1, use, &secret, 1, &data, &len), NL_OK);
    struct sup_sealed *sealed = malloc(sizeof *sealed + len);
    memcpy(sealed->use, use, sizeof use);
    memcpy(sealed->data, data, len);
    sealed->len = len;
    free(data);
    return sealed;
}

static void write_value(const char *key, uid_t user, gid_t group) {
    struct sup_sealed *sealed = sealed_value("value");
    char reason[256] = "";
    assert_int_equal(sup_secrets_write(&secrets, key, sealed, user, group, reason), NL_OK);
    free(sealed);
}

static struct stat stat_of(const char *key, const char *name) {
    char path[256];
    struct stat st;
    snprintf(path, sizeof path, "%s/%s/%s", secrets.root, key, name);
    assert_int_equal(stat(path, &st), 0);
    return st;
}

static bool is_there(const char *key) {
    char path[256];
    snprintf(path, sizeof path, "%s/%s", secrets.root, key);
    return access(path, F_OK) == 0;
}

static void files_are_their_users_alone(void **state) {
    (void)state;
    uid_t user = geteuid() == 0 ? 65534 : geteuid();  // only root can change a file's owner
    gid_t group = geteuid() == 0 ? 65534 : getegid();
    write_value("t1.1", user, group);
    struct stat file = stat_of("t1.1", "pw"), folder = stat_of("t1.1", ".");
    assert_int_equal(file.st_mode, S_IFREG | 0400);
    assert_int_equal(file.st_uid, user);
    assert_int_equal(file.st_gid, group);
    assert_int_equal(file.st_size, 5);
    assert_int_equal(folder.st_mode, S_IFDIR | 0700);
    assert_int_equal(folder.st_uid, user);
    sup_secrets_remove(&secrets, "t1.1");
    assert_false(is_there("t1.1"));
}

// Removing a task's secrets also removes files that the task added to the directory, but does not
// follow symbolic links.
static void all_of_it_goes_and_nothing_else(void **state) {
    char path[128];
    (void)state;
    write_value("t1.1", geteuid(), getegid());
    snprintf(path, sizeof path, "%s/t1.1", secrets.root);
    int place = open(path, O_RDONLY | O_DIRECTORY);
    assert_int_equal(mkdirat(place, "a", 0700), 0);
    assert_int_equal(mkdirat(place, "a/b", 0700), 0);
    assert_int_equal(symlinkat(dir, place, "a/b/link"), 0);
    assert_int_equal(fchmodat(place, "a", 0, 0), 0);
    close(place);
    sup_secrets_remove(&secrets, "t1.1");
    assert_false(is_there("t1.1"));
    snprintf(path, sizeof path, "%s/secrets.key", dir);
    assert_int_equal(access(path, F_OK), 0);
}

static void the_next_supervisor_removes_what_is_left(void **state) {
    (void)state;
    write_value("t1.1", geteuid(), getegid());
    char *certificate = strdup(secrets.certificate);
    struct sup_secrets dead = secrets;  // simulate a crash: this instance does not clean up
    sup_secrets_open(dir, &secrets);
    assert_false(is_there("t1.1"));
    assert_string_equal(secrets.certificate, certificate);
    write_value("t1.1", geteuid(), getegid());
    assert_true(is_there("t1.1"));
    sup_secrets_remove(&secrets, "t1.1");
    free(certificate);
    close(dead.root_fd);
    free(dead.key_path);
    free(dead.certificate);
}

static void a_key_that_others_may_read_is_none(void **state) {
    char path[128];
    (void)state;
    snprintf(path, sizeof path, "%s/secrets.key", dir);
    struct sup_sealed *sealed = sealed_value("value");
    char reason[256] = "";
    struct stat st;
    assert_int_equal(stat(path, &st), 0);
    assert_int_equal(st.st_mode, S_IFREG | 0600);
    assert_int_equal(chmod(path, 0644), 0);
    assert_int_equal(sup_secrets_write(&secrets, "t1.1", sealed, 0, 0, reason), NL_EPERM);
    assert_non_null(strstr(reason, path));
    sup_secrets_close(&secrets);
    sup_secrets_open(dir, &secrets);
    assert_null(secrets.certificate);
    // A damaged key file cannot decrypt anything, so the supervisor creates a new key.
    assert_int_equal(chmod(path, 0600), 0);
    assert_int_equal(truncate(path, 700), 0);
    sup_secrets_close(&secrets);
    sup_secrets_open(dir, &secrets);
    assert_non_null(secrets.certificate);
    assert_int_equal(sup_secrets_write(&secrets, "t1.1", sealed, 0, 0, reason), NL_ENOTFOUND);
    assert_non_null(strstr(reason, "run it again with --secret"));
    assert_false(is_there("t1.1"));
    free(sealed);
}

static void a_full_run_directory_is_no_obstacle(void **state) {
    char path[256];
    (void)state;
    if (geteuid() != 0) {
        skip();  // only root can mount
    }
    assert_int_equal(unshare(CLONE_NEWNS), 0);
    assert_int_equal(mount("", "/", NULL, MS_REC | MS_PRIVATE, NULL), 0);
    assert_int_equal(mount("run", "/run", "tmpfs", 0, "size=4k"), 0);
    int junk = open("/run", O_TMPFILE | O_WRONLY, 0600);
    assert_int_equal(write(junk, "x", 1), 1);
    sup_secrets_close(&secrets);
    sup_secrets_open(dir, &secrets);
    write_value("t1.1", geteuid(), getegid());
    assert_int_equal(stat_of("t1.1", "pw").st_size, 5);
    snprintf(path, sizeof path, "%s/t1.1/pw", secrets.spare);
    assert_int_equal(access(path, F_OK), 0);
    sup_secrets_remove(&secrets, "t1.1");
    assert_int_not_equal(access(path, F_OK), 0);
    close(junk);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(files_are_their_users_alone, setup, teardown),
        cmocka_unit_test_setup_teardown(all_of_it_goes_and_nothing_else, setup, teardown),
        cmocka_unit_test_setup_teardown(the_next_supervisor_removes_what_is_left, setup, teardown),
        cmocka_unit_test_setup_teardown(a_key_that_others_may_read_is_none, setup, teardown),
        cmocka_unit_test_setup_teardown(a_full_run_directory_is_no_obstacle, setup, teardown),
    };
    return cmocka_run_group_tests_name("secrets", tests, NULL, NULL);
}
