// Tests the detection of low memory, using fake /proc and /sys files.
#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <cmocka.h>

#include "server/base/memory.h"

static char root[32];

static int start(void **state) {
    (void)state;
    snprintf(root, sizeof root, "/tmp/nl-memory-XXXXXX");
    return mkdtemp(root) == NULL;
}

static int remove_one(const char *path, const struct stat *st, int type, struct FTW *ftw) {
    (void)st, (void)type, (void)ftw;
    return remove(path);
}

static int finish(void **state) {
    (void)state;
    return nftw(root, remove_one, 8, FTW_DEPTH | FTW_PHYS);
}

static bool is_low_with(const char *name, const char *text) {
    char path[200];
    snprintf(path, sizeof path, "%s/%s", root, name);
    for (char *p = path + strlen(root); (p = strchr(p + 1, '/')) != NULL; *p = '/') {
        *p = '\0';
        (void)mkdir(path, 0700);
    }
    FILE *file = fopen(path, "we");
    assert_non_null(file);
    fputs(text, file);
    assert_int_equal(fclose(file), 0);
    return nl_memory_is_low(root);
}

static void of_the_machine(void **state) {
    (void)state;
    assert_false(nl_memory_is_low(root));
    assert_false(is_low_with("proc/meminfo", "MemTotal:  1000000 kB\nMemFree: 1 kB\n"));
    assert_false(is_low_with("proc/meminfo", "MemTotal:  1000000 kB\nMemAvailable: 100000 kB\n"));
    assert_true(is_low_with("proc/meminfo", "MemTotal:  1000000 kB\nMemAvailable:  99999 kB\n"));
    assert_false(is_low_with("proc/meminfo", "MemTotal: 64000000 kB\nMemAvailable: 300000 kB\n"));
}

static void of_a_parent_cgroup(void **state) {
    (void)state;
    assert_false(is_low_with("proc/self/cgroup", "1:cpu:/x\n0::/a/b\n"));
    assert_false(is_low_with("sys/fs/cgroup/a/b/memory.max", "max\n"));
    assert_false(is_low_with("sys/fs/cgroup/a/memory.max", "1000\n"));
    assert_true(is_low_with("sys/fs/cgroup/a/memory.current", "990\n"));
    assert_false(is_low_with("sys/fs/cgroup/a/memory.stat", "inactive_file 50\nactive_file 50\n"));
    assert_true(is_low_with("sys/fs/cgroup/a/memory.high", "500\n"));
}

static void of_a_container(void **state) {
    (void)state;
    assert_false(is_low_with("proc/self/cgroup", "0::/\n"));
    assert_false(is_low_with("sys/fs/cgroup/memory.current", "990\n"));
    assert_true(is_low_with("sys/fs/cgroup/memory.max", "1000\n"));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(of_the_machine, start, finish),
        cmocka_unit_test_setup_teardown(of_a_parent_cgroup, start, finish),
        cmocka_unit_test_setup_teardown(of_a_container, start, finish),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
