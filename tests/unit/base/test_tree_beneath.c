// The fallback for kernels without openat2 gives the same results as the kernel.
#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>
// cmocka needs setjmp.h, stdarg.h, stddef.h and stdint.h first
#include <cmocka.h>

#include "common/tree/beneath.h"
#include "tests/unit/base/tree_folder.h"

static bool old_kernel;

long __real_syscall(long number, ...);

long __wrap_syscall(long number, long a, long b, long c, long d) {
    if (old_kernel && number == SYS_openat2) {
        errno = ENOSYS;
        return -1;
    }
    return __real_syscall(number, a, b, c, d);
}

// Returns the directory's inode number, or the negative errno.
static int64_t resolve(int root, const char *path, bool old) {
    struct stat st;
    old_kernel = old;
    int fd = nl_tree_open_beneath(root, path);
    if (fd < 0) {
        return -errno;
    }
    assert_int_equal(fstat(fd, &st), 0);
    close(fd);
    return (int64_t)st.st_ino;
}

static int lowest_free_fd(void) {
    int fd = dup(STDERR_FILENO);
    close(fd);
    return fd;
}

static void every_path_of_four_parts(void **state) {
    (void)state;
    static const char *const PARTS[] = {"",     ".",  "..",       "d",    "file", "missing",
                                        "deep", "up", "absolute", "loop", "back", "chain"};
    enum { N = sizeof PARTS / sizeof *PARTS };
    enter(
        "mkdir -p root/d/d/d && for at in root root/d root/d/d; do (cd $at && touch file && "
        "ln -s d/d deep && ln -s .. up && ln -s $PWD/d absolute && ln -s loop loop && "
        "ln -s ../root/d back && ln -s deep/../d/ chain) done");
    int root = open("root", O_RDONLY | O_DIRECTORY);
    int free_fd = lowest_free_fd();
    assert_true(resolve(root, "chain", true) > 0);
    assert_int_equal(resolve(root, "back", true), -EXDEV);
    for (int i = 0; i < N * N * N * N; i++) {
        char path[64];
        snprintf(path, sizeof path, "%s/%s/%s/%s", PARTS[i % N], PARTS[i / N % N],
                 PARTS[i / N / N % N], PARTS[i / N / N / N]);
        int64_t kernel = resolve(root, path, false), ours = resolve(root, path, true);
        if (kernel != ours) {
            fail_msg("%s: %lld instead of %lld", path, (long long)ours, (long long)kernel);
        }
    }
    assert_int_equal(lowest_free_fd(), free_fd);
    close(root);
    leave();
}

static void links_of_others_in_shared_directories(void **state) {
    (void)state;
    if (geteuid() != 0) {
        skip();
    }
    enter(
        "mkdir -m 1777 tmp && mkdir d && ln -s ../d tmp/ours && ln -s ../d tmp/theirs && "
        "chown -h 4242 tmp/theirs");
    int root = open(".", O_RDONLY | O_DIRECTORY);
    assert_int_equal(resolve(root, "tmp/ours", true), resolve(root, "d", true));
    assert_int_equal(resolve(root, "tmp/theirs", true), -EACCES);
    close(root);
    leave();
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(every_path_of_four_parts),
                                       cmocka_unit_test(links_of_others_in_shared_directories)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
