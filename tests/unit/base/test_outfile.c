// Output files never replace a special file. All special files are created in a temporary folder.
#include <errno.h>
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/base/outfile.h"
#include "tests/unit/base/tree_folder.h"

static struct nl_outfile out;

static int save(const char *path, enum nl_outfile_kind kind) {
    return nl_outfile_save(&out, path, "new", 3, &(struct nl_outfile_options){.kind = kind});
}

static void a_file_changes_only_on_commit(void **state) {
    (void)state;
    const struct nl_outfile_options options = {.kind = NL_OUTFILE_NAMED, .mode = 0640};
    enter("printf old > file");
    for (int commit = 0; commit < 2; commit++) {
        assert_int_equal(nl_outfile_open(&out, AT_FDCWD, "file", &options), NL_OK);
        assert_int_equal(nl_outfile_write(&out, "first try", 9), NL_OK);
        assert_int_equal(nl_outfile_rewind(&out), NL_OK);
        assert_int_equal(nl_outfile_write(&out, "new", 3), NL_OK);
        assert_int_equal(sh("test $(cat file) = old"), 0);
        assert_int_equal(commit ? nl_outfile_commit(&out) : NL_OK, NL_OK);
        nl_outfile_close(&out);
        assert_int_equal(sh("test \"$(ls -A)\" = file"), 0);
    }
    assert_int_equal(sh("test $(cat file) = new && test $(stat -c %a file) = 640"), 0);
    leave();
}

static void own_files_refuse_special_names(void **state) {
    (void)state;
    enter("mkfifo fifo && ln -s fifo link && echo > file");
    assert_int_equal(mknod("socket", S_IFSOCK | 0600, 0), 0);
    static const char *const NAMES[] = {"fifo", "link", "socket"};
    for (size_t i = 0; i < sizeof NAMES / sizeof NAMES[0]; i++) {
        assert_int_equal(nl_fs_write_atomic(NAMES[i], "new", 3, 0600), NL_EEXIST);
        assert_int_equal(nl_outfile_rename("file", NAMES[i]), NL_EEXIST);
    }
    assert_int_equal(save("socket", NL_OUTFILE_NAMED), NL_EEXIST);
    assert_non_null(strstr(nl_outfile_problem(&out), "device, FIFO or socket"));
    assert_int_equal(sh("test -p fifo -a -L link -a -S socket -a $(ls -A | wc -l) = 4"), 0);
    leave();
}

static void a_fifo_that_appears_later_is_kept(void **state) {
    (void)state;
    enter("true");
    assert_int_equal(nl_outfile_open(&out, AT_FDCWD, "name", &(struct nl_outfile_options){0}),
                     NL_OK);
    assert_int_equal(mkfifo("name", 0600), 0);
    assert_int_equal(nl_outfile_commit(&out), NL_EEXIST);
    nl_outfile_close(&out);
    assert_int_equal(sh("test -p name -a \"$(ls -A)\" = name"), 0);
    leave();
}

static void a_named_fifo_receives_the_output(void **state) {
    (void)state;
    char got[16] = "";
    enter("mkfifo fifo && ln -s fifo link && echo > file");
    int reader = open("fifo", O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    assert_int_equal(save("fifo", NL_OUTFILE_NAMED), NL_OK);
    assert_int_equal(save("link", NL_OUTFILE_NEW), NL_OK);
    assert_int_equal(nl_outfile_open_stream(&out, "link"), NL_OK);
    assert_int_equal(nl_outfile_write(&out, "!", 1), NL_OK);
    assert_int_not_equal(nl_outfile_rewind(&out), NL_OK);
    nl_outfile_close(&out);
    assert_int_equal(read(reader, got, sizeof got - 1), 7);
    assert_string_equal(got, "newnew!");
    close(reader);
    static const char *const OTHERS[] = {"file", "missing", ".", "fifo/"};
    for (size_t i = 0; i < sizeof OTHERS / sizeof OTHERS[0]; i++) {
        assert_int_equal(nl_outfile_open_stream(&out, OTHERS[i]), NL_ENOTFOUND);
        nl_outfile_close(&out);
    }
    assert_int_equal(sh("test -p fifo -a -L link"), 0);
    leave();
}

// Device files are not replaced. The test's block device has the number 0, which has no driver, so
// an accidental write cannot damage a disk.
static void devices_are_kept(void **state) {
    (void)state;
    enter("true");
    if (mknod("null", S_IFCHR | 0600, makedev(1, 3)) != 0 ||
        mknod("disk", S_IFBLK | 0600, makedev(0, 0)) != 0) {
        leave();
        skip();
    }
    bool usable = sh("exec 2>&-; echo > null") == 0;  // false on a nodev mount
    assert_int_equal(save("null", NL_OUTFILE_NAMED), usable ? NL_OK : NL_EPERM);
    assert_int_equal(save("null", NL_OUTFILE_OWN), NL_EEXIST);
    assert_int_equal(save("disk", NL_OUTFILE_NAMED), NL_EEXIST);
    assert_int_equal(sh("test -c null -a -b disk"), 0);
    leave();
}

// The test uses a symbolic link to /proc/self/fd/N, which is how /dev/stdout works.
static void a_descriptor_is_written_at_its_position(void **state) {
    (void)state;
    char target[40];
    enter("true");
    int fd = open("file", O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    snprintf(target, sizeof target, "/proc/self/fd/%d", fd);
    assert_int_equal(symlink(target, "stdout"), 0);
    assert_int_equal(write(fd, "a", 1), 1);
    assert_int_equal(save("stdout", NL_OUTFILE_NAMED), NL_OK);
    assert_int_equal(write(fd, "z", 1), 1);
    close(fd);
    assert_int_equal(sh("test -L stdout -a $(cat file) = anewz"), 0);
    leave();
}

static void links_are_followed_only_for_named_files(void **state) {
    (void)state;
    enter(
        "mkdir d && printf old > d/real && ln -s real d/inner && ln -s d/inner named && "
        "ln -s d/real own && ln -s d/created dangling && ln -s loop loop");
    assert_int_equal(save("own", NL_OUTFILE_OWN), NL_OK);
    assert_int_equal(sh("test ! -L own -a $(cat d/real) = old"), 0);
    assert_int_equal(save("named", NL_OUTFILE_NEW), NL_EEXIST);
    assert_int_equal(save("named", NL_OUTFILE_NAMED), NL_OK);
    assert_int_equal(save("dangling", NL_OUTFILE_NAMED), NL_OK);
    assert_int_equal(sh("test -L named -a -L dangling -a $(cat d/real d/created) = newnew"), 0);
    assert_int_not_equal(save("loop", NL_OUTFILE_NAMED), NL_OK);
    assert_int_equal(out.error, ELOOP);
    assert_int_not_equal(save("d", NL_OUTFILE_NAMED), NL_OK);
    assert_int_equal(out.error, EISDIR);
    leave();
}

static void other_users_cannot_redirect_the_output(void **state) {
    (void)state;
    if (geteuid() != 0) {
        skip();
    }
    enter(
        "mkdir -m 1777 tmp && printf old > file && ln -s ../file tmp/link && mkfifo tmp/fifo && "
        "chown -h 1 tmp/link tmp/fifo");
    assert_int_equal(save("tmp/link", NL_OUTFILE_NAMED), NL_EPERM);
    assert_int_equal(save("tmp/fifo", NL_OUTFILE_NAMED), NL_EPERM);
    assert_int_equal(sh("test -L tmp/link -a -p tmp/fifo -a $(cat file) = old"), 0);
    leave();
}

static void the_longest_name_works(void **state) {
    (void)state;
    char name[NAME_MAX + 2] = "";
    enter("true");
    memset(name, 'x', NAME_MAX);
    assert_int_equal(save(name, NL_OUTFILE_OWN), NL_OK);
    name[NAME_MAX] = 'x';
    assert_int_equal(save(name, NL_OUTFILE_OWN), NL_EINVAL);
    leave();
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_file_changes_only_on_commit),
        cmocka_unit_test(own_files_refuse_special_names),
        cmocka_unit_test(a_fifo_that_appears_later_is_kept),
        cmocka_unit_test(a_named_fifo_receives_the_output),
        cmocka_unit_test(devices_are_kept),
        cmocka_unit_test(a_descriptor_is_written_at_its_position),
        cmocka_unit_test(links_are_followed_only_for_named_files),
        cmocka_unit_test(other_users_cannot_redirect_the_output),
        cmocka_unit_test(the_longest_name_works),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
