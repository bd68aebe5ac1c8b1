// Tests P16 for a source that changes during a copy: the target is the old file, or one version
// that the source had. NL_SEED repeats one round of the sweep.
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

#include "common/base/err.h"
#include "common/base/fs.h"
#include "common/tree/sink.h"
#include "common/tree/source.h"
#include "tests/unit/base/tree_folder.h"

enum { PAGE = 4096, LEN_MAX = 160 * 1024, ROOM = 2 * LEN_MAX, ROUNDS = 1440, MIB = 1 << 20 };

enum kind { SINGLE, TREE, SPARSE, RESUMED, COMPARED, STREAM, KINDS };
enum change {
    TRUNCATE,
    REWRITE,
    PATCH,             // changes one byte
    PATCH_SAME_MTIME,  // and restores the modification time
    REWRITE_LONGER,
    PATCH_AND_GROW,
    PUNCH,
    // The copy must succeed after the following changes.
    GROW,
    REPLACE,
    DELETE,
    TOUCH,
    NOTHING,
    CHANGES
};

struct content {
    uint8_t bytes[ROOM];
    size_t len;
};

static struct content first, second;  // the source before and after its change
static uint64_t random_state;

// ---- a file system and a clock that the test controls ----------------------

static struct {
    bool active;   // set only while the source runs
    bool frozen;   // all timestamps are in the current tick
    bool settled;  // the clock is a minute ahead of all timestamps
    off_t excess;  // added to the size of every file
} fake;

// NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)
int __real_fstat(int fd, struct stat *st);
int __wrap_fstat(int fd, struct stat *st);
int __real_clock_gettime(clockid_t clock, struct timespec *ret);
int __wrap_clock_gettime(clockid_t clock, struct timespec *ret);
int __wrap_fsync(int fd);

// Waiting for the disk would take most of the sweep's time.
int __wrap_fsync(int fd) {
    (void)fd;
    return 0;
}

int __wrap_fstat(int fd, struct stat *st) {
    int rc = __real_fstat(fd, st);
    if (fake.active && fake.frozen) {
        st->st_ctim = st->st_mtim = (struct timespec){.tv_sec = 1000};
    }
    st->st_size += fake.active ? fake.excess : 0;
    return rc;
}

int __wrap_clock_gettime(clockid_t clock, struct timespec *ret) {
    int rc = __real_clock_gettime(clock, ret);
    if (fake.active && fake.frozen) {
        *ret = (struct timespec){.tv_sec = 1001, .tv_nsec = 5};
    }
    ret->tv_sec += fake.active && fake.settled ? 60 : 0;
    return rc;
}
// NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)

// ---- files -----------------------------------------------------------------

static size_t below(size_t n) {
    random_state = random_state * 6364136223846793005u + 1442695040888963407u;
    return (size_t)(random_state >> 33) % n;
}

static void append_random(struct content *c, size_t len) {
    size_t pattern = below(1u << 30);
    for (size_t i = 0; i < len; i++) {
        c->bytes[c->len++] = (uint8_t)(((pattern + i) * 2654435761u) >> 13 | 1);
    }
}

// Writes into the file in place. Pages of zeros that are new to the file become holes.
static void store(const char *path, const struct content *c, int flags) {
    static const uint8_t zeros[PAGE];
    int fd = open(path, O_WRONLY | O_CREAT | O_CLOEXEC | flags, 0644);
    assert_true(fd >= 0);
    for (size_t at = 0; at < c->len; at += PAGE) {
        size_t n = c->len - at < PAGE ? c->len - at : PAGE;
        if (memcmp(c->bytes + at, zeros, n) != 0) {
            assert_int_equal(pwrite(fd, c->bytes + at, n, (off_t)at), n);
        }
    }
    assert_int_equal(ftruncate(fd, (off_t)c->len), 0);
    close(fd);
}

static void store_text(const char *path, const char *text) {
    static struct content c;
    c.len = strlen(text);
    memcpy(c.bytes, text, c.len);
    store(path, &c, O_EXCL);
}

static bool holds(const char *path, const void *bytes, size_t len) {
    char *data = NULL;
    size_t n = 0;
    assert_int_equal(nl_fs_read(path, ROOM, &data, &n), NL_OK);
    bool same = n == len && memcmp(data, bytes, len) == 0;
    free(data);
    return same;
}

static void change_source(enum change change) {
    struct stat st;
    assert_int_equal(stat("src/f", &st), 0);
    if (change == TRUNCATE) {
        second.len = below(2) == 0 ? 0 : below(first.len);
    }
    if (change == REWRITE || change == REWRITE_LONGER || change == REPLACE) {
        second.len = below(2) == 0 ? 0 : below(first.len);  // the versions may start alike
        append_random(&second, first.len - second.len);
    }
    if (change == PATCH || change == PATCH_SAME_MTIME || change == PATCH_AND_GROW) {
        second.bytes[below(first.len)] ^= 0x80;
        second.bytes[below(first.len)] ^= 0x40;
    }
    if (change == REWRITE_LONGER || change == PATCH_AND_GROW || change == GROW) {
        append_random(&second, 1 + below(LEN_MAX));
    }
    if (change == PUNCH) {
        size_t at = below(first.len);
        memset(second.bytes + at, 0, first.len - at);
        assert_int_equal(truncate("src/f", (off_t)at), 0);
    }
    if (change == REPLACE || change == DELETE) {
        assert_int_equal(unlink("src/f"), 0);
    }
    if (change == TOUCH) {
        assert_int_equal(utimensat(AT_FDCWD, "src/f", NULL, 0), 0);
    } else if (change != DELETE && change != NOTHING) {
        store("src/f", &second, 0);
    }
    if (change == PATCH_SAME_MTIME) {
        const struct timespec times[] = {st.st_atim, st.st_mtim};
        assert_int_equal(utimensat(AT_FDCWD, "src/f", times, 0), 0);
    }
}

// ---- a copy ----------------------------------------------------------------

struct copy {
    enum kind kind;
    const char *from;
    enum change change;
    size_t change_at;  // the change happens when the source has processed this many bytes
    size_t stop_at;    // if not 0, the copy is interrupted after this many bytes
    bool changed, stale;
    char answer[100];
    struct nl_tree_totals totals;
};

static void on_answer(void *user, const char *answer) {
    struct copy *c = user;
    snprintf(c->answer, sizeof c->answer, "%s", answer);
}

static const char *await_answer(void *user) {
    return ((struct copy *)user)->answer;
}

static struct nl_tree_sink *open_sink(struct copy *c, int out_fd) {
    struct nl_tree_sink_options o = {.target = "out",
                                     .uid = (uid_t)-1,
                                     .gid = (gid_t)-1,
                                     .out_fd = out_fd,
                                     .on_note = on_note,
                                     .on_answer = on_answer,
                                     .user = c};
    char error[600];
    o.key = c->kind == RESUMED ? "0123456789abcdefghijklmnop" : NULL;
    struct nl_tree_sink *sink = nl_tree_sink_new(&o, error, sizeof error);
    assert_non_null(sink);
    return sink;
}

static void transfer(struct copy *c, struct nl_tree_source *source, struct nl_tree_sink *sink) {
    static uint8_t data[NL_TREE_READ_MIN + PAGE];
    struct nl_tree_progress at = {0};
    while (c->stop_at == 0 || at.bytes < c->stop_at) {
        fake.active = true;
        size_t len = nl_tree_source_read(source, data, sizeof data);
        fake.active = false;
        if (len == 0 || nl_tree_sink_write(sink, data, len) != NL_OK) {
            return;
        }
        nl_tree_source_progress(source, &at);
        if (!c->changed && c->change != NOTHING && at.bytes >= c->change_at) {
            c->changed = true;
            change_source(c->change);
        }
    }
    nl_tree_sink_leave(sink);
}

// Returns whether the copy reports success.
static bool run_copy(struct copy *c) {
    struct nl_tree_source *source = NULL;
    int fd = c->kind == STREAM ? open("out/f", O_WRONLY | O_TRUNC | O_CLOEXEC) : -1;
    struct nl_tree_sink *sink = open_sink(c, fd);
    assert_int_equal(nl_tree_source_new(&c->from, 1, NULL, &source), NL_OK);
    if (nl_tree_sink_place(sink) != NULL) {
        fake.active = true;
        nl_tree_source_go_on(source, nl_tree_sink_place(sink));
        fake.active = false;
    }
    if (c->kind == COMPARED) {
        nl_tree_source_compare(source, await_answer, c);
    }
    transfer(c, source, sink);
    int rv = nl_tree_sink_end(sink, &c->totals);
    c->stale = nl_tree_sink_is_stale(sink);
    nl_tree_source_free(source);
    nl_tree_sink_free(sink);
    if (fd >= 0) {
        close(fd);
    }
    return rv == NL_OK && c->totals.notes == 0;
}

// ---- the sweep -------------------------------------------------------------

static void prepare_files(enum kind kind) {
    static const char *const FILES[] = {"src/f", "src/link", "src/other",
                                        "out/f", "out/link", "out/other"};
    for (size_t i = 0; i < sizeof FILES / sizeof FILES[0]; i++) {
        unlink(FILES[i]);
    }
    first.len = 0;
    append_random(&first, LEN_MAX / 2 + below(LEN_MAX / 2));
    if (kind == SPARSE) {
        size_t hole = LEN_MAX / 4, tail = below(2) * 3 * PAGE;
        memset(first.bytes + below(first.len - hole), 0, hole);
        memset(first.bytes + first.len - tail, 0, tail);
    }
    second = first;
    store("src/f", &first, O_EXCL);
    if (kind == COMPARED) {  // the same size, so that the digests are compared
        second.bytes[0] ^= 1;
        store("out/f", &second, O_EXCL);
        second.bytes[0] ^= 1;
    } else {
        store_text("out/f", "old");
    }
    if (kind == TREE) {
        assert_int_equal(link("src/f", "src/link"), 0);
        store_text("src/other", "other");
        store_text("out/link", "old link");
    }
}

static bool holds_a_version(const char *path) {
    return holds(path, first.bytes, first.len) || holds(path, second.bytes, second.len);
}

static bool holds_the_old_file(enum kind kind) {
    static struct content old;
    old = first;
    old.bytes[0] ^= 1;
    return kind == COMPARED ? holds("out/f", old.bytes, old.len) : holds("out/f", "old", 3);
}

// Returns what is wrong with the result of a copy, or NULL.
static const char *find_fault(const struct copy *c, bool ok) {
    // A file that is deleted before its directory is listed is not part of the tree.
    bool unlisted = c->change == DELETE && c->kind == TREE && holds_the_old_file(TREE);
    if (ok && !unlisted &&
        (!holds_a_version("out/f") || (c->kind == TREE && !holds_a_version("out/link")))) {
        return "success, but the target is no version of the source";
    }
    if (c->kind == TREE && !holds("out/other", "other", 5)) {
        return "another file of the tree was not copied";
    }
    if (ok) {
        return NULL;
    }
    if (c->change >= GROW && !(c->change == DELETE && strstr(notes, "No such file") != NULL)) {
        return "a harmless change made the copy fail";
    }
    if (c->change < GROW && strstr(notes, ": it was changed while it was read") == NULL) {
        return "the failure is not explained";
    }
    if (c->kind == TREE) {
        bool link_ok = holds("out/link", "old link", 8) || holds_a_version("out/link");
        return link_ok && (holds_the_old_file(TREE) || holds_a_version("out/f"))
                   ? NULL
                   : "a name of the hard link has the wrong content";
    }
    if (c->kind == STREAM) {
        return strstr(notes, "do not use the output") != NULL ? NULL : "no warning about output";
    }
    return holds_the_old_file(c->kind) ? NULL : "failure, but the old file is gone";
}

static bool run_round(unsigned seed, uint64_t *resumed) {
    struct copy c = {.kind = seed % KINDS, .change = NOTHING};
    random_state = seed;
    fake.frozen = seed / ((unsigned)KINDS * CHANGES) % 2 == 1;
    c.from = c.kind == TREE ? "src/." : "src/f";
    notes[0] = '\0';
    prepare_files(c.kind);
    if (c.kind == RESUMED) {
        c.stop_at = 1 + below(first.len / 2);
        assert_false(run_copy(&c));
        c.stop_at = 0;
    }
    c.change = seed / KINDS % CHANGES;
    c.change_at = below(c.kind == SPARSE ? first.len / 4 : first.len);
    bool ok = run_copy(&c);
    *resumed += c.totals.resumed;
    ok = c.stale ? run_copy(&c) : ok;  // as `nodelink cp` does
    const char *fault = find_fault(&c, ok);
    if (fault != NULL) {
        fail_msg("NL_SEED=%u (kind %d, change %d): %s\n%s", seed, c.kind, c.change, fault, notes);
    }
    assert_true(c.changed || c.change == NOTHING);
    return ok;
}

static void the_target_is_old_or_one_version(void **state) {
    (void)state;
    const char *only = getenv("NL_SEED");
    unsigned failed[KINDS][CHANGES] = {{0}};
    uint64_t resumed = 0;
    enter("mkdir src out");
    if (only != NULL) {
        run_round((unsigned)strtoul(only, NULL, 10), &resumed);
        leave();
        return;
    }
    for (unsigned seed = 0; seed < ROUNDS; seed++) {
        failed[seed % KINDS][seed / KINDS % CHANGES] += run_round(seed, &resumed) ? 0 : 1;
    }
    // Each harmful change must have happened in the middle of each kind of copy.
    for (size_t kind = 0; kind < KINDS; kind++) {
        assert_true(failed[kind][TRUNCATE] > 0 && failed[kind][REWRITE] > 0);
    }
    assert_true(resumed > 0);
    assert_int_equal(sh("test -z \"$(find . -name '*nodelink*')\""), 0);
    leave();
}

// ---- single cases ----------------------------------------------------------

static uint64_t count_bytes_read(void) {
    char *text = NULL;
    size_t len = 0;
    assert_int_equal(nl_fs_read("/proc/self/io", PAGE, &text, &len), NL_OK);
    uint64_t bytes = strtoull(text + strlen("rchar: "), NULL, 10);
    free(text);
    return bytes;
}

static void an_unchanged_file_is_read_once(void **state) {
    (void)state;
    struct copy c = {.from = "big", .change = NOTHING};
    enter("head -c 4194304 /dev/urandom >big && mkdir out");
    fake.settled = true;
    uint64_t before = count_bytes_read();
    assert_true(run_copy(&c));
    assert_in_range(count_bytes_read() - before, 4 * MIB, 4 * MIB + MIB / 4);
    assert_int_equal(sh("cmp big out/big"), 0);
    leave();
}

// The second read of a large file is split over several calls, and skips holes like the first.
static void a_large_sparse_log_is_verified(void **state) {
    (void)state;
    struct copy c = {.from = "big", .change = NOTHING};
    enter("echo start >big && truncate -s 70M big && echo end >>big && mkdir out");
    fake.frozen = true;
    uint64_t before = count_bytes_read();
    assert_true(run_copy(&c));
    assert_in_range(count_bytes_read() - before, 0, 8 * MIB);
    assert_int_equal(sh("cmp big out/big"), 0);
    leave();
}

static void files_with_a_wrong_size_are_copied(void **state) {
    (void)state;
    static const char *const PATHS[] = {"/proc/version", "/proc/sys/kernel/ostype",
                                        "/proc/sys/kernel/random/uuid",  // differs for each read
                                        "/sys/devices/system/cpu/online"};
    enter("seq 1000 >short && mkdir out");
    for (size_t i = 0; i < 2 * (sizeof PATHS / sizeof PATHS[0]); i++) {
        struct copy c = {.from = PATHS[i / 2], .change = NOTHING};
        fake.frozen = i % 2 == 0;
        assert_true(run_copy(&c));
    }
    assert_int_equal(sh("cmp /proc/version out/version && grep -qx Linux out/ostype && "
                        "test $(wc -c <out/uuid) = 37 && "
                        "cat /sys/devices/system/cpu/online | cmp - out/online"),
                     0);
    fake.settled = true;
    fake.excess = 100;
    assert_true(run_copy(&(struct copy){.from = "short", .change = NOTHING}));
    assert_int_equal(sh("cmp -n $(wc -c <short) short out/short"), 0);
    leave();
}

static int reset_fakes(void **state) {
    (void)state;
    memset(&fake, 0, sizeof fake);
    return 0;
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(the_target_is_old_or_one_version, reset_fakes),
        cmocka_unit_test_setup(an_unchanged_file_is_read_once, reset_fakes),
        cmocka_unit_test_setup(a_large_sparse_log_is_verified, reset_fakes),
        cmocka_unit_test_setup(files_with_a_wrong_size_are_copied, reset_fakes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
