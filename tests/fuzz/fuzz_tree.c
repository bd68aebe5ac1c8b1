// Fuzzes the receiver of a stream of files with data from a malicious host. Nothing may be written
// outside the target directory, no temporary file may remain, and completely received files must be
// readable as a stream again.

#include <assert.h>
#include <fnmatch.h>
#include <ftw.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "common/base/err.h"
#include "common/tree/sink.h"
#include "common/tree/source.h"
#include "tests/fuzz/tree_stream.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { RANDOM_LEN = 26 };

static char scratch[64], target[80];

static void remove_scratch(void) {
    rmdir(target);
    rmdir(scratch);
}

// Creates the scratch directory, in memory (/dev/shm) if possible, because the receiver syncs each
// file.
static void make_scratch(void) {
    snprintf(scratch, sizeof scratch, "%s/nl-fuzz-XXXXXX",
             access("/dev/shm", W_OK) == 0 ? "/dev/shm" : "/tmp");
    if (mkdtemp(scratch) == NULL) {
        abort();
    }
    snprintf(target, sizeof target, "%s/in", scratch);
    atexit(remove_scratch);
}

static void on_note(void *user, const char *text) {
    (void)user;
    assert(text != NULL);
}

static size_t n_found;
static const char *const REQUESTED[] = {"/src/a", "/src/*.log"};
static bool is_fetch;  // only what matches REQUESTED may be written

static int look(const char *path, const struct stat *st, int type, struct FTW *at) {
    (void)st;
    (void)type;
    const char *name = path + at->base;
    assert(!is_fetch || at->level != 2 || strcmp(name, "a") == 0 ||
           fnmatch("*.log", name, FNM_PERIOD) == 0);
    n_found += strncmp(path, target, strlen(target)) != 0;
    const char *temporary = strstr(path, ".nodelink-");
    assert(temporary == NULL || strlen(temporary) != strlen(".nodelink-") + RANDOM_LEN);
    return 0;
}

static int erase(const char *path, const struct stat *st, int type, struct FTW *at) {
    (void)st;
    (void)type;
    (void)at;
    return remove(path);
}

static void read_back(void) {
    static uint8_t piece[NL_TREE_READ_MIN];
    const char *path = target;
    struct nl_tree_source *source = NULL;
    assert(nl_tree_source_new(&path, 1, NULL, &source) == NL_OK);
    size_t len;
    do {
        len = nl_tree_source_read(source, piece, sizeof piece);
        assert(len <= sizeof piece);
    } while (len > 0);
    nl_tree_source_free(source);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
    static uint8_t stream[FUZZ_STREAM_MAX];
    struct nl_tree_totals totals;
    char error[600];
    if (scratch[0] == '\0') {
        make_scratch();
    }
    bool preserve = size > 0 && (data[0] & 1) != 0;
    is_fetch = size > 0 && (data[0] & 2) != 0;
    if (mkdir(target, 0700) != 0) {
        abort();
    }
    struct nl_tree_sink_options o = {.target = target,
                                     .preserve = preserve,
                                     .requested = is_fetch ? REQUESTED : NULL,
                                     .n_requested = is_fetch ? 2 : 0,
                                     .uid = (uid_t)-1,
                                     .gid = (gid_t)-1,
                                     .out_fd = -1,
                                     .on_note = on_note};
    struct nl_tree_sink *sink = nl_tree_sink_new(&o, error, sizeof error);
    assert(sink != NULL);
    size_t len = size > 0 ? fuzz_tree_stream(stream, data + 1, size - 1) : 0;
    size_t first = size > 0 ? data[0] * len / 256 : 0;
    int rv = nl_tree_sink_write(sink, stream, first);
    rv = rv == NL_OK ? nl_tree_sink_write(sink, stream + first, len - first) : rv;
    assert(rv == NL_OK || nl_tree_sink_error(sink)[0] != '\0');
    nl_tree_sink_end(sink, &totals);
    nl_tree_sink_free(sink);
    n_found = 0;
    nftw(scratch, look, 16, FTW_PHYS);
    assert(n_found == 1);  // only the scratch directory itself remains
    read_back();
    nftw(target, erase, 16, FTW_PHYS | FTW_DEPTH);
    return 0;
}
