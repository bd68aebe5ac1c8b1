#include <fts.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "common/base/clock.h"
#include "common/tree/entry.h"
#include "common/tree/path.h"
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

// The source that is being counted.
struct root {
    char name[NL_TREE_NAME_MAX + 1];  // in the stream
    size_t path_len;
    bool inside;  // see nl_tree_is_excluded
};

static bool is_excluded(const struct nl_tree_excludes *excludes, struct root *root,
                        const FTSENT *e) {
    char name[2 * sizeof root->name];
    if (excludes == NULL || excludes->n == 0) {
        return false;
    }
    if (e->fts_level == FTS_ROOTLEVEL) {
        nl_tree_path_name(e->fts_path, root->name, sizeof root->name);
        root->path_len = strlen(e->fts_path);
        root->inside = nl_tree_path_ends_with_slash(e->fts_path);
        return nl_tree_is_excluded(excludes, root->name, e->fts_info == FTS_D, root->inside);
    }
    const char *rest = e->fts_path + root->path_len;
    snprintf(name, sizeof name, "%s/%.4095s", root->name, rest + strspn(rest, "/"));
    return nl_tree_is_excluded(excludes, name, e->fts_info == FTS_D, root->inside);
}

bool nl_tree_count(const char *const *paths, size_t n, const struct nl_tree_excludes *excludes,
                   uint64_t ms, uint64_t *ret) {
    uint64_t end = nl_clock_mono_ms() + ms;
    char **list = calloc(n + 1, sizeof *list);
    if (list == NULL) {
        return false;
    }
    memcpy(list, paths, n * sizeof *list);
    FTS *tree = fts_open(list, FTS_COMFOLLOW | FTS_PHYSICAL | FTS_NOCHDIR, NULL);
    FTSENT *e = NULL;
    struct root root = {0};
    *ret = 0;
    for (size_t i = 1; tree != NULL && (e = fts_read(tree)) != NULL; i++) {
        if (e->fts_info == FTS_F && !is_excluded(excludes, &root, e)) {
            *ret += count_file_bytes(e);
        } else if (e->fts_info == FTS_D && is_excluded(excludes, &root, e)) {
            fts_set(tree, e, FTS_SKIP);
        }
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
