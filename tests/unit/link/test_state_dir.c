// The epoch on the disk: it must be there after a crash, and on a disk that is full. And when the
// certificate there is renewed.
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#include "agent/link/renewal.h"
#include "agent/link/state_dir.h"
#include "common/base/clock.h"
#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/tls/generate.h"

static char path[64], file[80];
static struct nl_link_dir dir;

static void open_again(void) {
    char why[200];
    nl_link_dir_close(&dir);
    assert_int_equal(nl_link_dir_open(path, &dir, why, sizeof why), NL_OK);
}

static int setup(void **state) {
    (void)state;
    snprintf(path, sizeof path, "/tmp/nl-state-XXXXXX");
    assert_non_null(mkdtemp(path));
    snprintf(file, sizeof file, "%s/epoch", path);
    dir = (struct nl_link_dir){.lock_fd = -1};
    open_again();
    return 0;
}

static int teardown(void **state) {
    (void)state;
    char lock[80];
    snprintf(lock, sizeof lock, "%s/link.pid", path);
    nl_link_dir_close(&dir);
    unlink(file);
    unlink(lock);
    return rmdir(path);
}

static void expect_epoch(uint64_t want) {
    uint64_t epoch = 12345;
    open_again();
    assert_int_equal(nl_link_dir_load_epoch(&dir, &epoch), NL_OK);
    assert_int_equal(epoch, want);
}

static void save(uint64_t epoch) {
    assert_int_equal(nl_link_dir_save_epoch(&dir, epoch), NL_OK);
}

static void write_file(const char *text) {
    assert_int_equal(nl_fs_write_atomic(file, text, strlen(text), 0600), NL_OK);
}

// A new file, or a longer one, would need a block that a full disk does not have.
static void saved_in_place(void **state) {
    (void)state;
    expect_epoch(0);
    save(1);
    struct stat before, after;
    assert_int_equal(stat(file, &before), 0);
    for (uint64_t epoch = 2; epoch < 9; epoch++) {
        save(epoch);
        assert_int_equal(stat(file, &after), 0);
        assert_int_equal(after.st_ino, before.st_ino);
        assert_int_equal(after.st_size, before.st_size);
        assert_int_equal(after.st_blocks, before.st_blocks);
        expect_epoch(epoch);
    }
}

// Where the file has this epoch as its text.
static long place_of(const char *epoch) {
    char *text = NULL;
    size_t len = 0;
    assert_int_equal(nl_fs_read(file, 65536, &text, &len), NL_OK);
    char *at = memmem(text, len, epoch, strlen(epoch));
    assert_non_null(at);
    long place = at - text;
    free(text);
    return place;
}

static void damage(long place) {
    FILE *f = fopen(file, "r+b");
    assert_non_null(f);
    assert_int_equal(fseek(f, place, SEEK_SET), 0);
    assert_int_equal(fputc('9', f), '9');
    assert_int_equal(fclose(f), 0);
}

// A write that a crash cut short was not acted on: the one before it counts.
static void torn_write(void **state) {
    (void)state;
    save(1001);
    save(1002);
    save(1003);
    damage(place_of("1003\n"));
    expect_epoch(1002);
    save(1004);  // over the damaged one
    damage(place_of("1004\n"));
    expect_epoch(1002);
    damage(place_of("1002\n"));
    uint64_t epoch = 0;
    open_again();
    assert_int_equal(nl_link_dir_load_epoch(&dir, &epoch), NL_ECORRUPT);
}

static void file_of_an_earlier_version(void **state) {
    (void)state;
    write_file("60\n");
    expect_epoch(60);
    save(61);
    expect_epoch(61);
    save(62);
    expect_epoch(62);
    write_file("many\n");
    uint64_t epoch = 0;
    assert_int_equal(nl_link_dir_load_epoch(&dir, &epoch), NL_ECORRUPT);
}

static void removed_while_it_is_used(void **state) {
    (void)state;
    save(7);
    save(8);
    unlink(file);
    save(9);
    expect_epoch(9);
}

enum { DAYS = 90, DAY_S = 86400, DAY_MS = 86400000 };

// Of a certificate that a node makes whose clock says that.
static uint64_t due_in(int64_t days_from_now) {
    const struct nl_tls_order order = {
        .name = "agent web-1",
        .days = DAYS,
        .now_s = (uint64_t)((int64_t)(nl_clock_wall_ms() / 1000) + days_from_now * DAY_S)};
    struct nl_tls_pair pair;
    char text[200];
    assert_int_equal(nl_tls_generate(&order, NULL, &pair, text, sizeof text), NL_OK);
    write_file(pair.cert);
    nl_tls_pair_free(&pair);
    return nl_link_renewal_due_in(file);
}

static void a_certificate_is_due(void **state) {
    (void)state;
    assert_in_range(due_in(0), 59ull * DAY_MS, 60ull * DAY_MS);
    assert_in_range(due_in(-50), 9ull * DAY_MS, 10ull * DAY_MS);
    assert_int_equal(due_in(-61), 0);
    assert_int_equal(due_in(-365), 0);
    assert_int_equal(due_in(365), 0);  // no node lets it in with that one
}

int main(void) {
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(saved_in_place),
        TEST(torn_write),
        TEST(file_of_an_earlier_version),
        TEST(removed_while_it_is_used),
        TEST(a_certificate_is_due),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
