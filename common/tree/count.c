#include <fts.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/clock.h"
#include "common/tree/source.h"

enum { LOOK_EVERY = 64 };

// Returns a file's size, or its allocated bytes if those are fewer. source.c counts in the same
// way.
static uint64_t count_file_bytes(const FTSENT *e) {
    if (e->fts_info != FTS_F) {
        return 0;
    }
    uint64_t taken = (uint64_t)e->fts_statp->st_blocks * 512;
    uint64_t size = (uint64_t)e->fts_statp->st_size;
    return taken < size ? taken : size;
}

bool nl_tree_count(const char *const *paths, size_t n, uint64_t ms, uint64_t *ret) {
    uint64_t end = nl_clock_mono_ms() + ms;
    char **list = calloc(n + 1, sizeof *list);
    if (list == NULL) {
        return false;
    }
    memcpy(list, paths, n * sizeof *list);
    FTS *tree = fts_open(list, FTS_COMFOLLOW | FTS_PHYSICAL | FTS_NOCHDIR, NULL);
    const FTSENT *e = NULL;
    *ret = 0;
    for (size_t i = 1; tree != NULL && (e = fts_read(tree)) != NULL; i++) {
        *ret += count_file_bytes(e);
        if (i % LOOK_EVERY == 0 && nl_clock_mono_ms() > end) {
            break;
        }
    }
    bool all = tree != NULL && e == NULL;
    if (tree != NULL) {
        fts_close(tree);
    }
    free(list);
    return all;
}
